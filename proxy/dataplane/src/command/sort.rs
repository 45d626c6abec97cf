//! The options of SORT, and the keys that its patterns name.

use super::{CommandId, ids, is_option};
use crate::resp::Request;
use crate::resp::request::strict_integer;

/// A pattern of BY or GET that names a key for each element: `weight_*` or `user:*->name`.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub struct Pattern<'a> {
    /// The pattern without its field.
    pub keys: &'a [u8],
    /// The field, if the keys are hashes.
    pub field: Option<&'a [u8]>,
    /// The index of the `*` that an element replaces.
    star: usize,
}

impl<'a> Pattern<'a> {
    /// Parses a pattern. Returns `None` if it names no keys, as `#` and `nosort` do.
    #[must_use]
    pub fn parse(text: &'a [u8]) -> Option<Self> {
        // Redis searches the pattern as a C string.
        let searched = &text[..memchr::memchr(0, text).unwrap_or(text.len())];
        let star = memchr::memchr(b'*', searched)?;
        let arrow = memchr::memmem::find(&searched[star..], b"->").map(|at| star + at);
        Some(match arrow.filter(|arrow| arrow + 2 < searched.len()) {
            Some(arrow) => Self { keys: &text[..arrow], field: Some(&text[arrow + 2..]), star },
            None => Self { keys: text, field: None, star },
        })
    }

    /// What all its keys start with.
    #[must_use]
    pub fn prefix(&self) -> &'a [u8] {
        &self.keys[..self.star]
    }

    /// The key that it names for an element.
    #[must_use]
    pub fn key(&self, element: &[u8]) -> Vec<u8> {
        [self.prefix(), element, &self.keys[self.star + 1..]].concat()
    }
}

/// What SORT compares.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub enum By<'a> {
    /// The elements themselves.
    Elements,
    /// Nothing: the elements keep their order.
    Nothing,
    /// The values of other keys.
    Weights(Pattern<'a>),
}

/// A valid call of SORT or SORT_RO.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct Sort<'a> {
    /// The command's name, as the client sent it.
    pub name: &'a [u8],
    /// The sorted key.
    pub key: &'a [u8],
    /// What it compares.
    pub by: By<'a>,
    /// The words ASC, DESC and ALPHA.
    pub order: Vec<&'a [u8]>,
    /// The offset and the count of LIMIT. A negative count means all elements.
    pub limit: (i64, i64),
    /// The argument of each GET.
    pub gets: Vec<&'a [u8]>,
    /// The key of STORE.
    pub store: Option<&'a [u8]>,
}

impl<'a> Sort<'a> {
    /// Parses a request as Redis does. Returns `None` for other commands, and for invalid options.
    #[must_use]
    pub fn parse(id: CommandId, request: &Request<'a>) -> Option<Self> {
        if !matches!(id, ids::SORT | ids::SORT_RO) {
            return None;
        }
        let mut words = (0..request.len()).map(|at| request.arg(at));
        let mut sort = Self {
            name: words.next()?,
            key: words.next()?,
            by: By::Elements,
            order: Vec::new(),
            limit: (0, -1),
            gets: Vec::new(),
            store: None,
        };
        while let Some(word) = words.next() {
            let is = |option: &str| is_option(word, option.as_bytes());
            if is("asc") || is("desc") || is("alpha") {
                sort.order.push(word);
            } else if is("limit") {
                sort.limit = (strict_integer(words.next()?)?, strict_integer(words.next()?)?);
            } else if is("store") && id == ids::SORT {
                sort.store = Some(words.next()?);
            } else if is("get") {
                sort.gets.push(words.next()?);
            } else if is("by") {
                // One BY without a `*` disables sorting, whatever other ones say.
                let weights = Pattern::parse(words.next()?).filter(|_| sort.by != By::Nothing);
                sort.by = weights.map_or(By::Nothing, By::Weights);
            } else {
                return None;
            }
        }
        Some(sort)
    }

    /// The patterns that name keys: that of BY, then those of GET.
    pub fn patterns(&self) -> impl Iterator<Item = Pattern<'a>> {
        let weights = match self.by {
            By::Weights(pattern) => Some(pattern),
            By::Elements | By::Nothing => None,
        };
        weights.into_iter().chain(self.gets.iter().filter_map(|get| Pattern::parse(get)))
    }
}

/// The patterns in the BY and GET options of a SORT, each with the option's name.
#[must_use]
pub fn sort_patterns<'a>(request: &Request<'a>) -> Vec<(&'static str, &'a [u8])> {
    let mut patterns = Vec::new();
    let mut i = 2;
    while i < request.len() {
        let is = |word: &str| is_option(request.arg(i), word.as_bytes());
        if let Some(option) = ["BY", "GET"].into_iter().find(|option| is(option))
            && i + 1 < request.len()
        {
            patterns.push((option, request.arg(i + 1)));
        }
        i += match () {
            () if is("limit") => 3,
            () if is("store") || is("by") || is("get") => 2,
            () => 1,
        };
    }
    patterns
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_pattern_names_a_key_and_a_field_as_in_redis() {
        for (text, expected) in [
            ("w_*", Some(("w_E", None))),
            ("*:*", Some(("E:*", None))),
            ("h_*_x->f->g", Some(("h_E_x", Some("f->g")))),
            ("a->b*", Some(("a->bE", None))),
            ("h_*->", Some(("h_E->", None))),
            ("h_*\0->f", Some(("h_E\0->f", None))),
            ("w\0*", None),
            ("h->f", None),
            ("#", None),
        ] {
            let found = Pattern::parse(text.as_bytes()).map(|one| (one.key(b"E"), one.field));
            let expected = expected.map(|(key, field)| (key.into(), field.map(str::as_bytes)));
            assert_eq!(found, expected, "{text:?}");
        }
    }
}
