//! The commands of a replication stream, with their offsets.
//!
//! A master sends every write that it has run as an array of bulk strings. It adds `SELECT` when
//! the database changes, `MULTI` and `EXEC` around transactions, and its own `PING` and `REPLCONF
//! GETACK *`. This module returns all of them. Every byte counts towards the offset.

use std::ops::Range;

/// The maximum length of a header line. Redis's `PROTO_INLINE_MAX_SIZE` is larger, but no number is
/// that long.
const HEADER_BYTES_MAX: usize = 32;
/// The maximum number of arguments, as in Redis (`INT_MAX`).
const ARGS_MAX: u64 = i32::MAX as u64;
/// Longer arguments are not kept, unless [`CommandStream::with_argument_bytes_max`] sets another
/// limit. This is Redis's default limit for a string, 512 MB.
pub const ARGUMENT_BYTES_MAX: u64 = 512 << 20;
/// A buffer larger than this is released once it is empty.
const IDLE_BUFFER_BYTES_MAX: usize = 1 << 20;

/// The stream contains bytes that no master sends. The connection cannot be used any more.
#[derive(Debug, Clone, PartialEq, Eq, thiserror::Error)]
#[error(
    "the replication stream is damaged after offset {offset}: expected {expected}, got '{got}'"
)]
pub struct StreamError {
    /// The offset after the last complete command.
    pub offset: u64,
    /// What was expected.
    pub expected: &'static str,
    /// The first bytes that were received instead, escaped.
    pub got: String,
}

/// One command of the stream.
#[derive(Debug, Clone, Copy)]
pub struct Command<'a> {
    bytes: &'a [u8],
    args: &'a [Argument],
    /// The offset after the command, which a replica acknowledges once it has applied the command.
    pub offset: u64,
}

#[derive(Debug, Clone)]
struct Argument {
    /// Its position in the buffer; empty if it was not kept.
    span: Range<usize>,
    /// Its length in the stream, in bytes.
    len: u64,
}

impl<'a> Command<'a> {
    /// The number of arguments, including the command's name. Never 0.
    #[must_use]
    #[expect(clippy::len_without_is_empty, reason = "a command has at least its name")]
    pub fn len(&self) -> usize {
        self.args.len()
    }

    /// Argument `i`; 0 is the command's name. Empty if it was too long to be kept: see
    /// [`Self::is_kept`].
    ///
    /// # Panics
    ///
    /// If there is no such argument.
    #[must_use]
    pub fn arg(&self, i: usize) -> &'a [u8] {
        &self.bytes[self.args[i].span.clone()]
    }

    /// The command's name, as the master wrote it.
    #[must_use]
    pub fn name(&self) -> &'a [u8] {
        self.arg(0)
    }

    /// Whether the command has this name, ignoring case.
    #[must_use]
    pub fn is(&self, name: &str) -> bool {
        self.name().eq_ignore_ascii_case(name.as_bytes())
    }

    /// All arguments, starting with the command's name.
    pub fn args(&self) -> impl ExactSizeIterator<Item = &'a [u8]> + Clone + use<'a> {
        let bytes = self.bytes;
        self.args.iter().map(move |arg| &bytes[arg.span.clone()])
    }

    /// Whether every argument is available. Arguments over the limit are skipped, to limit the
    /// memory. Such a command cannot be repeated, but its keys can be read from the master.
    #[must_use]
    pub fn is_whole(&self) -> bool {
        (0..self.len()).all(|i| self.is_kept(i))
    }

    /// Whether argument `i` is available, rather than skipped for its length.
    ///
    /// # Panics
    ///
    /// If there is no such argument.
    #[must_use]
    pub fn is_kept(&self, i: usize) -> bool {
        self.args[i].span.len() as u64 == self.args[i].len
    }

    /// The length of argument `i` in the stream, in bytes, even if it was not kept.
    ///
    /// # Panics
    ///
    /// If there is no such argument.
    #[must_use]
    pub fn arg_len(&self, i: usize) -> u64 {
        self.args[i].len
    }

    /// The command in RESP, as the master sent it, unless an argument was skipped.
    #[must_use]
    pub fn as_resp(&self) -> &'a [u8] {
        self.bytes
    }
}

/// Parses a replication stream. [`Self::feed`] adds bytes in pieces of any size. Then
/// [`Self::next`] returns the complete commands.
#[derive(Debug, Clone)]
pub struct CommandStream {
    buffer: Vec<u8>,
    /// The start of the current command in the buffer.
    start: usize,
    /// How much of it has been parsed, relative to `start`.
    position: usize,
    /// Its arguments so far, relative to `start`.
    args: Vec<Argument>,
    /// How many arguments are missing; `None` before the command's header.
    missing: Option<u64>,
    /// How many bytes of a skipped argument are still to come, including its line end.
    skipping: u64,
    /// How many bytes of this command were skipped.
    skipped: u64,
    /// The offset after the last command that was returned.
    offset: u64,
    /// The offset after all data that was added.
    received: u64,
    argument_bytes_max: u64,
    /// Whether lines that begin with `#` may stand between commands.
    has_comments: bool,
}

impl CommandStream {
    /// Creates a stream whose first byte follows `offset`.
    ///
    /// After a snapshot, that is the offset in `+FULLRESYNC id offset`. After `PSYNC id n` and
    /// `+CONTINUE`, it is `n - 1`, because a replica requests the first byte that it lacks.
    #[must_use]
    pub fn new(offset: u64) -> Self {
        Self {
            buffer: Vec::new(),
            start: 0,
            position: 0,
            args: Vec::new(),
            missing: None,
            skipping: 0,
            skipped: 0,
            offset,
            received: offset,
            argument_bytes_max: ARGUMENT_BYTES_MAX,
            has_comments: false,
        }
    }

    /// Skips arguments longer than this many bytes; see [`Command::is_whole`].
    #[must_use]
    pub fn with_argument_bytes_max(mut self, bytes: u64) -> Self {
        self.argument_bytes_max = bytes;
        self
    }

    /// Skips lines between commands that begin with `#`. Servers write the time in this way to
    /// append-only files (`aof-timestamp-enabled`), but never to replicas.
    #[must_use]
    pub fn with_comments(mut self) -> Self {
        self.has_comments = true;
        self
    }

    /// The offset after the last command that was returned. A broken link can continue from here.
    #[must_use]
    pub fn offset(&self) -> u64 {
        self.offset
    }

    /// The offset after all data that was added, including commands that were not returned yet.
    #[must_use]
    pub fn received(&self) -> u64 {
        self.received
    }

    /// How many bytes are buffered: commands that were not taken yet, and the start of the next
    /// one.
    #[must_use]
    pub fn buffered(&self) -> usize {
        self.buffer.len() - self.start
    }

    /// Whether the incomplete command at the end has a damaged length, and was not merely cut off:
    /// its last argument has the start of another command in it, or is longer than the limit.
    #[must_use]
    pub fn hides_commands(&self) -> bool {
        let rest = &self.buffer[self.start + self.position..];
        let begins_command = |line: &[u8]| {
            let digits = line.iter().skip(1).take_while(|byte| byte.is_ascii_digit()).count();
            line.starts_with(b"*") && digits > 0 && line[1 + digits..].starts_with(b"\r\n$")
        };
        let mut line_ends = rest.windows(2).enumerate().filter(|(_, pair)| pair == b"\r\n");
        // The first line is the argument's length, after which a value may begin like a command.
        line_ends.next();
        self.skipping > 0 || line_ends.any(|(at, _)| begins_command(&rest[at + 2..]))
    }

    /// Adds data from the master. Take all commands before you add more, or the buffer grows.
    pub fn feed(&mut self, mut bytes: &[u8]) {
        self.received += bytes.len() as u64;
        if self.skipping > 0 {
            let len = bytes.len().min(usize::try_from(self.skipping).unwrap_or(usize::MAX));
            self.skipping -= len as u64;
            bytes = &bytes[len..];
        }
        if self.start > 0 {
            self.buffer.drain(..self.start);
            self.start = 0;
            if self.buffer.is_empty() && self.buffer.capacity() > IDLE_BUFFER_BYTES_MAX {
                self.buffer = Vec::new();
            }
        }
        self.buffer.extend_from_slice(bytes);
    }

    /// The next complete command, or `None` if more data is needed.
    ///
    /// # Errors
    ///
    /// The bytes are not what a master sends. Every further call returns the same error.
    #[expect(
        clippy::should_implement_trait,
        reason = "a command borrows from the stream, as no iterator's item may"
    )]
    pub fn next(&mut self) -> Result<Option<Command<'_>>, StreamError> {
        if !self.read()? {
            return Ok(None);
        }
        let end = self.start + self.position;
        self.offset += self.position as u64 + self.skipped;
        let bytes = &self.buffer[self.start..end];
        self.start = end;
        self.position = 0;
        self.skipped = 0;
        self.missing = None;
        Ok(Some(Command { bytes, args: &self.args, offset: self.offset }))
    }

    /// Continues to parse until a command is complete (`true`) or more data is needed.
    fn read(&mut self) -> Result<bool, StreamError> {
        while self.missing.is_none() {
            self.args.clear();
            // A master sends empty lines to keep a link alive while it prepares a snapshot. They
            // count towards the offset too.
            let rest = &self.buffer[self.start..];
            let empty = rest.iter().take_while(|byte| **byte == b'\n').count();
            self.start += empty;
            self.offset += empty as u64;
            if self.has_comments && self.buffer.get(self.start) == Some(&b'#') {
                let line = &self.buffer[self.start..];
                let Some(end) = line.iter().position(|byte| *byte == b'\n') else {
                    return Ok(false);
                };
                self.start += end + 1;
                self.offset += end as u64 + 1;
                continue;
            }
            let Some((count, len)) =
                self.header(b'*', "the number of a command's arguments", ARGS_MAX)?
            else {
                return Ok(false);
            };
            self.position = len;
            if count > 0 {
                self.missing = Some(count);
            } else {
                self.start += len;
                self.offset += len as u64;
                self.position = 0;
            }
        }
        while self.missing != Some(0) {
            if self.skipping > 0 || !self.read_argument()? {
                return Ok(false);
            }
            self.missing = self.missing.map(|missing| missing - 1);
        }
        Ok(self.skipping == 0)
    }

    /// Parses one argument. Returns `false` if more data is needed.
    fn read_argument(&mut self) -> Result<bool, StreamError> {
        let Some((len, header)) =
            self.header(b'$', "the length of an argument", i64::MAX as u64)?
        else {
            return Ok(false);
        };
        let start = self.position + header;
        if len > self.argument_bytes_max {
            self.position = start;
            self.args.push(Argument { span: start..start, len });
            self.skip(len + 2);
            return Ok(true);
        }
        let end = start + len as usize;
        let Some(line_end) = self.buffer[self.start..].get(end..end + 2) else {
            return Ok(false);
        };
        if line_end != b"\r\n" {
            return Err(self.fault(end, "the end of an argument"));
        }
        self.args.push(Argument { span: start..end, len });
        self.position = end + 2;
        Ok(true)
    }

    /// Drops `len` bytes at the current position, including bytes that have not arrived yet.
    fn skip(&mut self, len: u64) {
        let from = self.start + self.position;
        let here = (self.buffer.len() - from).min(usize::try_from(len).unwrap_or(usize::MAX));
        self.buffer.drain(from..from + here);
        self.skipping = len - here as u64;
        self.skipped += len;
    }

    /// Parses `<kind><number>\r\n` at the current position. Returns the number and the length of
    /// the line.
    fn header(
        &self,
        kind: u8,
        what: &'static str,
        max: u64,
    ) -> Result<Option<(u64, usize)>, StreamError> {
        let rest = &self.buffer[self.start + self.position..];
        let Some(first) = rest.first() else {
            return Ok(None);
        };
        let fault = || Err(self.fault(self.position, what));
        if *first != kind {
            return fault();
        }
        let mut value: u64 = 0;
        for (i, byte) in rest.iter().enumerate().skip(1) {
            match byte {
                b'0'..=b'9' if i < HEADER_BYTES_MAX => {
                    let digit = u64::from(byte - b'0');
                    match value.checked_mul(10).and_then(|value| value.checked_add(digit)) {
                        Some(next) if next <= max => value = next,
                        _ => return fault(),
                    }
                }
                b'\r' if i > 1 => {
                    return match rest.get(i + 1) {
                        Some(b'\n') => Ok(Some((value, i + 2))),
                        Some(_) => fault(),
                        None => Ok(None),
                    };
                }
                _ => return fault(),
            }
        }
        Ok(None)
    }

    #[cold]
    fn fault(&self, position: usize, expected: &'static str) -> StreamError {
        let rest = &self.buffer[self.start + position..];
        let got = rest[..rest.len().min(HEADER_BYTES_MAX)].escape_ascii().to_string();
        StreamError { offset: self.offset, expected, got }
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    /// A transaction as a master sends it, in database 3, with a value that looks like a command.
    const STREAM: &[u8] = b"*2\r\n$6\r\nSELECT\r\n$1\r\n3\r\n*1\r\n$5\r\nMULTI\r\n\
        *3\r\n$3\r\nset\r\n$1\r\nk\r\n$12\r\n*1\r\n$4\r\nPING\r\n*2\r\n$3\r\nDEL\r\n$0\r\n\r\n*1\r\n$4\r\nEXEC\r\n\
        *3\r\n$8\r\nREPLCONF\r\n$6\r\nGETACK\r\n$1\r\n*\r\n";

    type Read = (Vec<Vec<u8>>, u64);

    fn take(stream: &mut CommandStream, into: &mut Vec<Read>) {
        while let Some(command) = stream.next().expect("the stream is sound") {
            assert!(command.is_whole());
            into.push((command.args().map(<[u8]>::to_vec).collect(), command.offset));
        }
    }

    fn whole(offset: u64) -> Vec<Read> {
        let mut stream = CommandStream::new(offset);
        stream.feed(STREAM);
        let mut commands = Vec::new();
        take(&mut stream, &mut commands);
        assert_eq!(stream.offset(), offset + STREAM.len() as u64);
        assert_eq!(stream.received(), stream.offset());
        assert_eq!(stream.buffered(), 0);
        commands
    }

    #[test]
    fn commands_come_in_order_each_with_its_end_offset() {
        let commands = whole(1000);
        let names: Vec<_> =
            commands.iter().map(|(args, _)| String::from_utf8_lossy(&args[0])).collect();
        assert_eq!(names, ["SELECT", "MULTI", "set", "DEL", "EXEC", "REPLCONF"]);
        assert_eq!(commands[0].1, 1000 + 23);
        assert_eq!(commands[1].1, 1000 + 23 + 15);
        assert_eq!(commands[2].0[2], b"*1\r\n$4\r\nPING");
        assert_eq!(commands[3].0[1], b"");
    }

    #[test]
    fn pieces_of_any_size_read_the_same() {
        for size in 1..STREAM.len() {
            let mut stream = CommandStream::new(7);
            let mut commands = Vec::new();
            for piece in STREAM.chunks(size) {
                stream.feed(piece);
                take(&mut stream, &mut commands);
            }
            assert_eq!(commands, whole(7), "pieces of {size} bytes");
        }
    }

    #[test]
    fn empty_lines_and_empty_commands_count_towards_the_offset() {
        let mut stream = CommandStream::new(0);
        stream.feed(b"\n\n*0\r\n\n*1\r\n$4\r\nPING\r\n");
        let command = stream.next().expect("sound").expect("complete");
        assert!(command.is("ping"));
        assert_eq!(command.offset, 7 + 14);
        assert_eq!(command.as_resp(), b"*1\r\n$4\r\nPING\r\n");
    }

    #[test]
    fn an_argument_over_the_limit_is_skipped_and_the_others_are_kept() {
        let bytes =
            b"*4\r\n$4\r\nMSET\r\n$1\r\na\r\n$9\r\n123456789\r\n$1\r\nb\r\n*1\r\n$4\r\nPING\r\n";
        for size in 1..=bytes.len() {
            let mut stream = CommandStream::new(0).with_argument_bytes_max(8);
            let mut seen = Vec::new();
            for piece in bytes.chunks(size) {
                stream.feed(piece);
                assert!(stream.buffered() <= 40 + size);
                while let Some(command) = stream.next().expect("sound") {
                    if command.is("MSET") {
                        assert!(!command.is_whole());
                        assert_eq!((command.arg(1), command.arg(3)), (&b"a"[..], &b"b"[..]));
                        assert_eq!((command.arg(2), command.arg_len(2)), (&b""[..], 9));
                        assert_eq!([1, 2, 3].map(|i| command.is_kept(i)), [true, false, true]);
                    }
                    seen.push(command.offset);
                }
            }
            assert_eq!(
                seen,
                [bytes.len() as u64 - 14, bytes.len() as u64],
                "pieces of {size} bytes"
            );
        }
    }

    #[test]
    fn an_invalid_stream_is_a_permanent_error() {
        for (bytes, expected) in [
            (&b"PING\r\n"[..], "the number of a command's arguments"),
            (b"*x\r\n", "the number of a command's arguments"),
            (b"*\r\n", "the number of a command's arguments"),
            (b"*-1\r\n", "the number of a command's arguments"),
            (b"*2147483648\r\n", "the number of a command's arguments"),
            (b"*1\r\n:1\r\n", "the length of an argument"),
            (b"*1\r\n$99999999999999999999\r\n", "the length of an argument"),
            (b"*1\r\n$1\rx", "the length of an argument"),
            (b"*1\r\n$1\r\nabc", "the end of an argument"),
        ] {
            let mut stream = CommandStream::new(5);
            stream.feed(bytes);
            let error = stream.next().map(|_| ()).expect_err("damaged");
            assert_eq!((error.offset, error.expected), (5, expected), "{}", bytes.escape_ascii());
            stream.feed(b"*1\r\n$4\r\nPING\r\n");
            assert_eq!(stream.next().map(|_| ()).expect_err("damaged").expected, expected);
        }
    }
}
