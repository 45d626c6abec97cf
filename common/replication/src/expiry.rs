//! Where commands have times to live.

/// What expires.
#[derive(Debug, Clone, Copy, PartialEq, Eq, Hash)]
pub enum Subject {
    /// A whole key.
    Key,
    /// Fields of a hash, or members of a set.
    Fields,
}

/// The time that a command sets.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub struct Time {
    /// What it is for.
    pub subject: Subject,
    /// The position of the argument.
    pub at: usize,
    /// Its value in milliseconds.
    pub ms: u64,
    /// It counts from the arrival of the command. Servers before Redis 7.0 replicate such times.
    pub is_relative: bool,
    /// The argument is in seconds.
    pub is_in_seconds: bool,
}

impl Time {
    /// The time of a command, if it has one that is not negative.
    pub fn of<'a>(args: impl Iterator<Item = &'a [u8]> + Clone) -> Option<Self> {
        /// Each option, and the commands that take the same kind of time.
        const KINDS: [(&str, &[&str], bool, bool); 4] = [
            ("PXAT", &["PEXPIREAT", "HPEXPIREAT", "SPEXPIREAT"], false, false),
            ("EXAT", &["EXPIREAT"], false, true),
            ("PX", &["PEXPIRE", "PSETEX"], true, false),
            ("EX", &["EXPIRE", "SETEX"], true, true),
        ];
        let name = args.clone().next()?;
        let options = |from: usize| args.clone().enumerate().skip(from);
        let (at, is_relative, is_in_seconds) = if is(name, "RESTORE") {
            (2, !options(4).any(|(_, word)| is(word, "ABSTTL")), false)
        } else if is_any(name, &["SET", "GETEX", "HSETEX"]) {
            let options = options(if is(name, "SET") { 3 } else { 2 });
            options.take_while(|(_, word)| !is(word, "FIELDS")).find_map(|(at, word)| {
                let kind = KINDS.iter().find(|kind| is(word, kind.0))?;
                Some((at + 1, kind.2, kind.3))
            })?
        } else {
            KINDS.iter().find(|kind| is_any(name, kind.1)).map(|kind| (2, kind.2, kind.3))?
        };
        // For RESTORE, 0 means no time.
        let time = str::from_utf8(args.clone().nth(at)?).ok()?.parse::<u64>().ok();
        let time = time.filter(|time| *time > 0 || !is(name, "RESTORE"))?;
        let has_fields = is_any(name, &["HPEXPIREAT", "SPEXPIREAT", "HSETEX"]);
        let subject = if has_fields { Subject::Fields } else { Subject::Key };
        let ms = time.saturating_mul(if is_in_seconds { 1000 } else { 1 });
        Some(Self { subject, at, ms, is_relative, is_in_seconds })
    }

    /// In milliseconds since 1970, if the command arrives at `arrival_ms`.
    #[must_use]
    pub fn absolute_ms(self, arrival_ms: u64) -> u64 {
        self.ms.saturating_add(if self.is_relative { arrival_ms } else { 0 })
    }
}

fn is(argument: &[u8], word: &str) -> bool {
    argument.eq_ignore_ascii_case(word.as_bytes())
}

fn is_any(argument: &[u8], words: &[&str]) -> bool {
    words.iter().any(|word| is(argument, word))
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn the_time_of_a_command_is_found_in_every_notation() {
        use Subject::{Fields, Key};
        for (line, expected) in [
            ("EXPIRE k 100", Some((Key, 100_000, true))),
            ("setex k 100 v", Some((Key, 100_000, true))),
            ("SET k v NX px 100", Some((Key, 100, true))),
            ("GETEX k EX 100", Some((Key, 100_000, true))),
            ("RESTORE k 100 v REPLACE", Some((Key, 100, true))),
            ("RESTORE k 100 v ABSTTL", Some((Key, 100, false))),
            ("PEXPIREAT k 100 GT", Some((Key, 100, false))),
            ("SET k EX PXAT 100", Some((Key, 100, false))),
            ("HPEXPIREAT k 100 FIELDS 1 f", Some((Fields, 100, false))),
            ("HSETEX k FNX PXAT 100 FIELDS 1 f v", Some((Fields, 100, false))),
            ("HSETEX k FIELDS 1 PXAT 100", None),
            ("SET k EX", None),
            ("GETEX k PERSIST", None),
            ("RESTORE k 0 v", None),
        ] {
            let time = Time::of(line.split(' ').map(str::as_bytes));
            assert_eq!(time.map(|it| (it.subject, it.ms, it.is_relative)), expected, "{line}");
        }
    }
}
