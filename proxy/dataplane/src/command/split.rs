//! Requests that servers can each run for their own keys: MGET, MSET and their relatives.

use super::{CommandId, Route, ids, is_option};
use crate::resp::request::strict_integer;
use crate::resp::{Request, write};
use std::iter::StepBy;
use std::ops::Range;

/// How to combine the replies to the parts of a split command.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub enum Split {
    /// Values in the order of the keys.
    Mget,
    /// Alternating keys and values; replies `OK`.
    Mset,
    /// The sum of the integers.
    Sum,
    /// Alternating keys and values; replies 1 if every part does, or else 0.
    Msetex,
}

impl Split {
    /// The number of arguments per key, including the key.
    #[inline]
    const fn stride(self) -> usize {
        match self {
            Self::Mset | Self::Msetex => 2,
            Self::Mget | Self::Sum => 1,
        }
    }

    /// A request of [`Route::Split`], whose arguments all belong to keys. `None` if its last key
    /// lacks one.
    #[inline]
    #[must_use]
    pub fn of(self, request: &Request<'_>) -> Option<Splittable> {
        Splittable::new(self, 1..request.len(), self.stride())
    }
}

/// The arguments of a request that can be split by its keys.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub struct Splittable {
    /// How the replies are combined.
    pub split: Split,
    /// The first key. If it is not argument 1, that one is the number of keys.
    first: usize,
    /// The first argument after those of the keys. Every part gets the arguments from here on.
    end: usize,
    /// The number of arguments per key, including the key.
    stride: usize,
}

impl Splittable {
    #[inline]
    fn new(split: Split, of_keys: Range<usize>, stride: usize) -> Option<Self> {
        let fits = !of_keys.is_empty() && of_keys.len().is_multiple_of(stride);
        fits.then_some(Self { split, first: of_keys.start, end: of_keys.end, stride })
    }

    /// `None` if the request is malformed, or if its parts would not mean the same as the whole.
    #[must_use]
    pub fn of(id: CommandId, request: &Request<'_>) -> Option<Self> {
        let command = id.command();
        match (command.route, command.name) {
            (Route::Split(split), _) => split.of(request),
            _ if id == ids::MSETEX => {
                let pairs = msetex_pairs(request)?;
                let is_plain = only_expires(request, pairs.end);
                Self::new(Split::Msetex, pairs, 2).filter(|_| is_plain)
            }
            // JSON.MSET is not among these: it changes nothing if one of its paths is wrong.
            (Route::Keys, "json.mget") => Self::new(Split::Mget, 1..request.len() - 1, 1),
            (Route::Keys, "ts.madd") => Self::new(Split::Mget, 1..request.len(), 3),
            _ => None,
        }
    }

    /// The positions of the keys.
    #[inline]
    pub fn keys(self) -> StepBy<Range<usize>> {
        (self.first..self.end).step_by(self.stride)
    }

    /// The encoded arguments of the key with this index.
    #[inline(always)]
    #[must_use]
    pub fn of_key<'a>(self, request: &Request<'a>, key: usize) -> &'a [u8] {
        request.raw(self.first + key * self.stride, self.stride)
    }

    /// The same for one key after the other. The arguments after the keys may follow.
    #[inline]
    pub fn of_keys<'a>(self, request: &Request<'a>) -> impl Iterator<Item = &'a [u8]> {
        request.raw_runs(self.first, self.stride)
    }

    /// How many arguments a part with this many keys has, including the command's name.
    #[inline]
    #[must_use]
    pub fn part_len(self, request: &Request<'_>, keys: usize) -> usize {
        self.first + keys * self.stride + request.len() - self.end
    }

    /// The encoded argument between the name and the keys of a part with this many keys, if any.
    #[inline]
    #[must_use]
    pub fn before_keys(self, keys: usize) -> Option<Vec<u8>> {
        (self.first > 1).then(|| {
            let mut out = Vec::new();
            write::bulk(&mut out, keys.to_string().as_bytes());
            out
        })
    }

    /// The encoded arguments after the keys of every part, if any.
    #[inline]
    #[must_use]
    pub fn after_keys<'a>(self, request: &Request<'a>) -> Option<&'a [u8]> {
        (self.end < request.len()).then(|| request.raw(self.end, request.len() - self.end))
    }
}

/// The positions of the keys and values of `MSETEX numkeys key value ...`. `None` if it has not as
/// many as it says.
pub(super) fn msetex_pairs(request: &Request<'_>) -> Option<Range<usize>> {
    let count = usize::try_from(strict_integer(request.arg(1))?).ok()?;
    (1..=(request.len() - 2) / 2).contains(&count).then(|| 2..2 + 2 * count)
}

/// Whether the options from `at` on only say when keys expire. NX and XX are about all keys at
/// once, and so may be an option of a later release.
fn only_expires(request: &Request<'_>, mut at: usize) -> bool {
    while at < request.len() {
        let is = |word: &str| is_option(request.arg(at), word.as_bytes());
        at += match () {
            () if is("keepttl") => 1,
            () if ["ex", "px", "exat", "pxat"].into_iter().any(is) => 2,
            () => return false,
        };
    }
    true
}
