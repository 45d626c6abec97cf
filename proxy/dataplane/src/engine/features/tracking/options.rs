//! The options of CLIENT TRACKING, with the rules and error texts of Redis.

use crate::resp::request::strict_integer;
use crate::resp::{Request, encode};

const SYNTAX: &str = "ERR syntax error";
pub(super) const NO_CLIENT: &str = "ERR The client ID you want redirect to does not exist";

/// The options of a client that uses tracking.
#[derive(Debug, Default, Clone, PartialEq, Eq)]
pub(super) struct Options {
    pub(super) bcast: bool,
    pub(super) optin: bool,
    pub(super) optout: bool,
    pub(super) noloop: bool,
    /// The client that gets the invalidations instead of this one.
    pub(super) redirect: Option<u64>,
    /// Sorted. With BCAST there is at least one. An empty one stands for all keys and is the only
    /// one.
    pub(super) prefixes: Vec<Vec<u8>>,
}

/// The result of CLIENT TRACKING ON.
#[derive(Debug, PartialEq, Eq)]
pub(super) struct Asked {
    /// All options that are now in force.
    pub(super) options: Options,
    /// The options for a server that already has the previous ones.
    pub(super) added: Options,
}

impl Options {
    /// Parses `CLIENT TRACKING ON|OFF [options]`. Returns `None` for OFF.
    ///
    /// # Errors
    /// Redis's error text if the options are invalid. `present` are the options in force.
    pub(super) fn read(
        request: &Request<'_>,
        present: Option<&Self>,
    ) -> Result<Option<Asked>, String> {
        let asked = Self::parse(request)?;
        match &request.arg(2).to_ascii_lowercase()[..] {
            b"on" => {
                let added = asked.clone();
                asked.joined(present).map(|options| Some(Asked { options, added }))
            }
            b"off" => Ok(None),
            _ => Err(SYNTAX.into()),
        }
    }

    fn parse(request: &Request<'_>) -> Result<Self, String> {
        let mut asked = Self::default();
        let mut i = 3;
        while i < request.len() {
            let more = i + 1 < request.len();
            match &request.arg(i).to_ascii_lowercase()[..] {
                b"redirect" if more => {
                    i += 1;
                    let id = strict_integer(request.arg(i))
                        .ok_or("ERR value is not an integer or out of range")?;
                    if asked.redirect.is_some() {
                        return Err(
                            "ERR A client can only redirect to a single other client".into()
                        );
                    }
                    let id = u64::try_from(id).ok().filter(|id| *id > 0);
                    asked.redirect = Some(id.ok_or(NO_CLIENT)?);
                }
                b"bcast" => asked.bcast = true,
                b"optin" => asked.optin = true,
                b"optout" => asked.optout = true,
                b"noloop" => asked.noloop = true,
                b"prefix" if more => {
                    i += 1;
                    asked.prefixes.push(request.arg(i).to_vec());
                }
                _ => return Err(SYNTAX.into()),
            }
            i += 1;
        }
        Ok(asked)
    }

    /// Combines the options with those in force, if they are compatible.
    fn joined(mut self, present: Option<&Self>) -> Result<Self, String> {
        if !self.bcast && !self.prefixes.is_empty() {
            return Err("ERR PREFIX option requires BCAST mode to be enabled".into());
        }
        if present.is_some_and(|present| present.bcast != self.bcast) {
            return Err(
                "ERR You can't switch BCAST mode on/off before disabling tracking for this \
                        client, and then re-enabling it with a different mode."
                    .into(),
            );
        }
        if self.bcast && (self.optin || self.optout) {
            return Err("ERR OPTIN and OPTOUT are not compatible with BCAST".into());
        }
        if self.optin && self.optout {
            return Err("ERR You can't specify both OPTIN mode and OPTOUT mode".into());
        }
        let switches =
            |present: &Self| (self.optin && present.optout) || (self.optout && present.optin);
        if present.is_some_and(switches) {
            return Err(
                "ERR You can't switch OPTIN/OPTOUT mode before disabling tracking for this \
                        client, and then re-enabling it with a different mode."
                    .into(),
            );
        }
        if self.bcast {
            let kept = present.map_or(&[][..], |present| &present.prefixes);
            check_overlaps(&self.prefixes, kept)?;
            if self.prefixes.is_empty() {
                self.prefixes.push(Vec::new());
            }
            self.prefixes.extend_from_slice(kept);
            self.prefixes.sort();
            self.prefixes.dedup();
            if self.prefixes.first().is_some_and(Vec::is_empty) {
                self.prefixes.truncate(1);
            }
        }
        Ok(self)
    }

    /// The request that sets these options on a server. `receiver` is the client id of the
    /// connection that receives the invalidations instead.
    pub(super) fn request(&self, receiver: Option<i64>) -> Vec<u8> {
        let mut args: Vec<&[u8]> = vec![b"CLIENT", b"TRACKING", b"ON"];
        let receiver = receiver.map(|id| id.to_string());
        if let Some(id) = &receiver {
            args.extend([&b"REDIRECT"[..], id.as_bytes()]);
        }
        for (wanted, word) in [
            (self.bcast, &b"BCAST"[..]),
            (self.optin, b"OPTIN"),
            (self.optout, b"OPTOUT"),
            (self.noloop, b"NOLOOP"),
        ] {
            if wanted {
                args.push(word);
            }
        }
        for prefix in self.prefixes.iter().filter(|prefix| !prefix.is_empty()) {
            args.extend([&b"PREFIX"[..], prefix]);
        }
        encode::request(&args)
    }
}

/// Checks that no prefix is the beginning of another one. Those in force do not overlap with each
/// other.
fn check_overlaps(asked: &[Vec<u8>], kept: &[Vec<u8>]) -> Result<(), String> {
    let mut all: Vec<(&[u8], usize)> =
        asked.iter().chain(kept).zip(0..).map(|(prefix, place)| (&prefix[..], place)).collect();
    all.sort_unstable();
    // In sorted order, everything between a prefix and a longer one also begins with that prefix.
    let Some(pair) = all.windows(2).find(|pair| pair[1].0.starts_with(pair[0].0)) else {
        return Ok(());
    };
    let (first, second) =
        if pair[0].1 < pair[1].1 { (pair[0], pair[1]) } else { (pair[1], pair[0]) };
    let which = if second.1 < asked.len() { "another provided" } else { "an existing" };
    let shown = |prefix: &[u8]| String::from_utf8_lossy(prefix).into_owned();
    Err(format!(
        "ERR Prefix '{}' overlaps with {which} prefix '{}'. Prefixes for a single client must not \
         overlap.",
        shown(first.0),
        shown(second.0)
    ))
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::resp::Span;

    fn read(line: &str, present: Option<&Options>) -> Result<Option<Asked>, String> {
        let mut args = Vec::new();
        let mut start = 0;
        for word in line.split(' ') {
            args.push(Span { start, len: word.len() as u32 });
            start += word.len() as u32 + 1;
        }
        Options::read(&Request::new(line.as_bytes(), &args), present)
    }

    #[test]
    fn the_server_gets_the_options_that_the_client_asked_for() {
        for (line, told) in [
            ("client tracking on", "CLIENT TRACKING ON"),
            ("client tracking ON optin NOLOOP", "CLIENT TRACKING ON OPTIN NOLOOP"),
            ("client tracking on optout", "CLIENT TRACKING ON OPTOUT"),
            ("client tracking on bcast", "CLIENT TRACKING ON BCAST"),
            (
                "client tracking on prefix b bcast prefix a",
                "CLIENT TRACKING ON BCAST PREFIX a PREFIX b",
            ),
        ] {
            let Asked { options, .. } = read(line, None).expect(line).expect("it is ON");
            let expected = encode::request(&told.split(' ').map(str::as_bytes).collect::<Vec<_>>());
            assert_eq!(options.request(None), expected, "{line}");
        }
        let redirected = read("client tracking on redirect 7 noloop", None).expect("fine");
        let told = redirected.expect("it is ON").options.request(Some(31));
        let told = String::from_utf8(told).expect("text");
        assert!(told.contains("$8\r\nREDIRECT\r\n$2\r\n31\r\n$6\r\nNOLOOP"), "{told}");
        assert_eq!(read("client tracking on redirect 0", None), Err(NO_CLIENT.into()));
        assert!(read("client tracking on redirect 1 redirect 2", None).is_err());
        assert_eq!(read("client tracking off noloop", None), Ok(None));
    }

    #[test]
    fn prefixes_are_added_to_those_in_force_unless_they_overlap() {
        let first = read("client tracking on bcast prefix a", None).expect("fine").expect("ON");
        let first = first.options;
        let both = read("client tracking on bcast prefix b", Some(&first)).expect("fine");
        let both = both.expect("ON");
        assert_eq!(both.options.prefixes, [b"a".to_vec(), b"b".to_vec()]);
        let told = String::from_utf8(both.added.request(None)).expect("text");
        assert!(told.ends_with("$6\r\nPREFIX\r\n$1\r\nb\r\n"), "the new one alone: {told}");
        assert!(read("client tracking on bcast prefix ab", Some(&first)).is_err());
        assert!(read("client tracking on bcast prefix x prefix xy", None).is_err());
    }

    #[test]
    fn all_keys_include_those_with_a_prefix() {
        let on = |line, present| read(line, present).expect("fine").expect("ON").options;
        let some = on("client tracking on bcast prefix a", None);
        let all = on("client tracking on bcast", Some(&some));
        assert_eq!(all, on("client tracking on bcast", None));
        assert_eq!(all, on("client tracking on bcast", Some(&all)));
    }
}
