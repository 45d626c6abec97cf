//! Determines which keys a command of the replication stream may have changed.
//!
//! Naming too many keys is better than too few: an extra key is only copied once more.

use codis_replication::{Command, Writes};

/// What a command may have changed.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(super) enum Touched<'a> {
    /// A key in a database.
    Key(u32, &'a [u8]),
    /// All keys of a database are gone.
    Database(u32),
    /// More keys than can be named: all databases, or two that were swapped.
    Everything,
    /// Function libraries.
    Functions,
}

/// Reports what `command` may have changed. `database` is the current one of the stream; SELECT
/// changes it.
pub(super) fn touched<'a>(
    command: &Command<'a>,
    database: &mut u32,
    mut tell: impl FnMut(Touched<'a>),
) {
    if command.is("SELECT") {
        match (command.len() > 1).then(|| number(command.arg(1))).flatten() {
            Some(number) => *database = number,
            None => tell(Touched::Everything),
        }
        return;
    }
    let writes = Writes::of(command.name());
    match writes {
        Writes::Databases if command.is("FLUSHDB") => tell(Touched::Database(*database)),
        Writes::Databases | Writes::Anything => tell(Touched::Everything),
        Writes::Functions => tell(Touched::Functions),
        _ => {}
    }
    let arg = |at| command.arg(at);
    writes.visit(command.len(), arg, |key, elsewhere| {
        match elsewhere.map_or(Some(*database), |at| number(arg(at))) {
            Some(database) if command.is_kept(key) => tell(Touched::Key(database, arg(key))),
            // An argument that was skipped for its length is most likely a value here.
            _ if matches!(writes, Writes::Script | Writes::Unknown) => {}
            _ => tell(Touched::Everything),
        }
    });
}

fn number(text: &[u8]) -> Option<u32> {
    std::str::from_utf8(text).ok()?.parse().ok()
}

#[cfg(test)]
mod tests {
    use codis_replication::CommandStream;

    use super::*;
    use crate::redis::request;
    use crate::redis::resp;

    /// The reported changes of a command as `database:key`.
    fn said(line: &str, database: &mut u32) -> String {
        let mut bytes = Vec::new();
        resp::encode(&request(&line.split(' ').collect::<Vec<_>>()), &mut bytes);
        let mut stream = CommandStream::new(0).with_argument_bytes_max(16);
        stream.feed(&bytes);
        let command = stream.next().expect("it is sound").expect("it is whole");
        let mut said = Vec::new();
        touched(&command, database, |what| {
            said.push(match what {
                Touched::Key(of, key) => format!("{of}:{}", String::from_utf8_lossy(key)),
                Touched::Database(of) => format!("{of}:*"),
                Touched::Everything => "everything".to_owned(),
                Touched::Functions => "functions".to_owned(),
            });
        });
        said.join(" ")
    }

    #[test]
    fn the_keys_that_a_command_may_have_changed_are_named() {
        let mut database = 0;
        for (line, expected) in [
            ("SET a 1", "0:a"),
            ("hset h f v", "0:h"),
            ("SELECT 3", ""),
            ("DEL a b", "3:a 3:b"),
            ("MSET a 1 b 2", "3:a 3:b"),
            ("MULTI", ""),
            ("LMOVE from to LEFT RIGHT", "3:from 3:to"),
            ("SORT k BY w_* STORE there", "3:there"),
            ("GEORADIUS k 1 1 9 m STOREDIST there", "3:there"),
            ("MOVE a 7", "3:a 7:a"),
            ("COPY a b", "3:b"),
            ("COPY a b DB 9 REPLACE", "9:b"),
            ("COPY a b REPLACE DB 9", "9:b"),
            ("EVAL script 2 a b argument", "3:a 3:b 3:argument"),
            ("BITOP AND to x y", "3:to"),
            ("XGROUP CREATE s g 0", "3:s"),
            ("FLUSHDB", "3:*"),
            ("FLUSHALL", "everything"),
            ("FUNCTION LOAD code", "functions"),
            ("SWAPDB 0 1", "everything"),
            ("NEW.COMMAND a 1 b", "3:a 3:1 3:b"),
            ("SELECT 0", ""),
            ("INCR a", "0:a"),
            ("SET a a-value-that-was-skipped", "0:a"),
            ("SET a-key-that-was-skipped 1", "everything"),
            ("MOVE a-key-that-was-skipped 7", "everything everything"),
            ("EVAL script 1 a a-value-that-was-skipped", "0:a"),
        ] {
            assert_eq!(said(line, &mut database), expected, "{line}");
        }
    }
}
