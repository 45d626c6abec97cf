//! Requests as sent by clients: arrays of bulk strings, and inline lines.
//!
//! [`parse`] parses one request in place. The state of an incomplete request is kept in its
//! [`Progress`]. So a request of 100 MB or of a million arguments is parsed only once, however many
//! pieces it arrives in. All error texts are those of Redis 7.

use super::LINE_BYTES_MAX;
use std::rc::Rc;

/// The position of an argument in its request's bytes.
#[derive(Debug, Clone, Copy, PartialEq, Eq, Default)]
pub struct Span {
    /// Offset of its first byte.
    pub start: u32,
    /// Its length in bytes.
    pub len: u32,
}

/// One complete request, in place.
#[derive(Debug, Clone, Copy)]
pub struct Request<'a> {
    /// The bytes that the spans index.
    pub bytes: &'a [u8],
    /// The arguments, starting with the command's name; never empty.
    pub args: &'a [Span],
    /// A buffer with nothing but this request, which can be passed on instead of a copy.
    pub buffer: Option<&'a Rc<Vec<u8>>>,
}

impl<'a> Request<'a> {
    /// The request with these arguments in `bytes`.
    #[inline]
    #[must_use]
    pub fn new(bytes: &'a [u8], args: &'a [Span]) -> Self {
        Self { bytes, args, buffer: None }
    }

    /// The number of arguments, including the command's name.
    #[inline]
    #[must_use]
    pub fn len(&self) -> usize {
        self.args.len()
    }

    /// Whether there are no arguments. This is never the case for a request from the parser.
    #[inline]
    #[must_use]
    pub fn is_empty(&self) -> bool {
        self.args.is_empty()
    }

    /// Argument `i`; 0 is the command's name.
    #[inline]
    #[must_use]
    pub fn arg(&self, i: usize) -> &'a [u8] {
        let span = self.args[i];
        &self.bytes[span.start as usize..][..span.len as usize]
    }

    /// `count` arguments from `first` on, as the client wrote them, including headers and line
    /// ends. `first` must not be 0.
    #[inline]
    #[must_use]
    pub fn raw(&self, first: usize, count: usize) -> &'a [u8] {
        let end = |i: usize| {
            let span = self.args[i];
            span.start as usize + span.len as usize + 2
        };
        &self.bytes[end(first - 1)..end(first + count - 1)]
    }

    /// [`Request::raw`] for each `count` arguments from `first` on.
    #[inline]
    pub fn raw_runs(&self, first: usize, count: usize) -> impl Iterator<Item = &'a [u8]> {
        let end = |span: &Span| span.start as usize + span.len as usize + 2;
        let (bytes, mut start) = (self.bytes, end(&self.args[first - 1]));
        self.args[first..].chunks_exact(count).map(move |run| {
            let end = end(&run[run.len() - 1]);
            &bytes[std::mem::replace(&mut start, end)..end]
        })
    }
}

/// The limits on the requests of a session.
#[derive(Debug, Clone, Copy)]
pub struct Limits {
    /// The longest bulk string, in bytes. Values below 99 have the same effect as 99.
    pub bulk_bytes_max: u64,
    /// The largest number of arguments.
    pub args_max: i64,
    /// The largest request, in bytes; at most `u32::MAX`, because spans are 32 bits wide.
    pub request_bytes_max: usize,
    /// Whether the session has yet to authenticate, which changes the error texts.
    pub unauthenticated: bool,
}

impl Limits {
    /// Redis's limit on the count of a request's arguments (`INT_MAX`).
    pub const ARGS_MAX: i64 = i32::MAX as i64;
    /// The limit on the count of a request's arguments before AUTH.
    pub const UNAUTHENTICATED_ARGS_MAX: i64 = 10;
    /// Redis's limit on a bulk string before AUTH, in bytes.
    pub const UNAUTHENTICATED_BULK_BYTES_MAX: u64 = 16 * 1024;

    /// Limits for parsing a request of this size again that was accepted before.
    pub(crate) fn of(bytes: usize) -> Self {
        Self {
            bulk_bytes_max: bytes as u64,
            args_max: Self::ARGS_MAX,
            request_bytes_max: bytes,
            unauthenticated: false,
        }
    }
}

/// The result of parsing.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub enum Parsed {
    /// A request of this many bytes; its arguments are in the progress.
    Complete(usize),
    /// An empty request of this many bytes, to be skipped (`*0`, or an empty line).
    Empty(usize),
    /// An inline request: a line of this many bytes, its line end included.
    Inline(usize),
    /// More bytes are needed.
    Incomplete,
    /// The bytes are not RESP. The session gets this error and is closed.
    Invalid(ProtocolError),
}

/// A protocol error by a client, with Redis's error text.
#[derive(Debug, Clone, Copy, PartialEq, Eq, thiserror::Error)]
pub enum ProtocolError {
    /// The count after `*` is not a number or is too large.
    #[error("Protocol error: invalid multibulk length")]
    MultibulkLength,
    /// The count after `*` is too large for a session that must authenticate first.
    #[error("Protocol error: unauthenticated multibulk length")]
    UnauthenticatedMultibulkLength,
    /// The line after `*` is too long.
    #[error("Protocol error: too big mbulk count string")]
    MultibulkLine,
    /// The length after `$` is not a number or is too large.
    #[error("Protocol error: invalid bulk length")]
    BulkLength,
    /// The length after `$` is too large for a session that must authenticate first.
    #[error("Protocol error: unauthenticated bulk length")]
    UnauthenticatedBulkLength,
    /// The line after `$` is too long.
    #[error("Protocol error: too big bulk count string")]
    BulkLine,
    /// An argument starts with this byte instead of `$`. [`Self::text`] contains the byte
    /// unchanged.
    #[error("Protocol error: expected '$', got '{}'", .0.escape_ascii())]
    ExpectedBulk(u8),
    /// An inline request is too long.
    #[error("Protocol error: too big inline request")]
    InlineLine,
    /// An inline request with a quote that does not close.
    #[error("Protocol error: unbalanced quotes in request")]
    UnbalancedQuotes,
    /// The whole request is larger than the limit on a session's buffered input.
    #[error("Protocol error: request is greater than session_input_max")]
    RequestBytes,
}

impl ProtocolError {
    /// The error as sent to clients, without the leading `-ERR ` and the line end.
    #[must_use]
    pub fn text(&self) -> Vec<u8> {
        match self {
            Self::ExpectedBulk(byte) => {
                let shown = if matches!(byte, b'\r' | b'\n') { b' ' } else { *byte };
                [&b"Protocol error: expected '$', got '"[..], &[shown], b"'"].concat()
            }
            other => other.to_string().into_bytes(),
        }
    }
}

/// The state of parsing an incomplete request.
#[derive(Debug, Default, Clone)]
pub struct Progress {
    /// The arguments parsed so far, relative to the request's first byte.
    pub args: Vec<Span>,
    /// How many bytes have been parsed.
    position: usize,
    /// How many arguments are missing.
    missing: u32,
    /// Whether the header (`*n`) has been parsed.
    started: bool,
}

impl Progress {
    /// Resets the progress but keeps the memory of `args`.
    #[inline]
    pub fn clear(&mut self) {
        self.args.clear();
        self.position = 0;
        self.missing = 0;
        self.started = false;
    }

    /// Whether the request's header has been parsed.
    #[inline]
    #[must_use]
    pub fn is_started(&self) -> bool {
        self.started
    }

    /// The smallest possible size of the whole request, in bytes, if it is worth reserving memory
    /// for; otherwise 0.
    #[must_use]
    pub fn bytes_expected(&self, bytes: &[u8], limits: &Limits) -> usize {
        if self.missing == 0 {
            return 0;
        }
        match number_line(&bytes[self.position.min(bytes.len())..]) {
            Line::Number(len, header) if len > 0 && len as u64 <= limits.bulk_bytes_max => {
                self.position + header + len as usize + 2
            }
            _ => 0,
        }
    }
}

enum Line {
    /// The number, and the length of its line including the type byte and the line end.
    Number(i64, usize),
    /// The line is incomplete.
    Incomplete,
    /// The line is not `<type><number>\r\n`.
    NotANumber,
}

/// Parses `<type>digits\r\n` at the start of `bytes`. The caller checks the type byte. As in Redis,
/// any byte after `\r` counts as `\n`.
#[inline(always)]
fn number_line(bytes: &[u8]) -> Line {
    // Nearly every number has one or two digits.
    if let Some(&[_, first, second, third]) = bytes.first_chunk::<4>() {
        let first = first.wrapping_sub(b'0');
        if first <= 9 && second == b'\r' {
            return Line::Number(i64::from(first), 4);
        }
        let second = second.wrapping_sub(b'0');
        if (1..=9).contains(&first) && second <= 9 && third == b'\r' && bytes.len() > 4 {
            return Line::Number(i64::from(first * 10 + second), 5);
        }
    }
    number_line_long(bytes)
}

/// [`number_line`] for up to nine digits.
#[cold]
#[inline(never)]
fn number_line_long(bytes: &[u8]) -> Line {
    let mut value: i64 = 0;
    for i in 1..bytes.len().min(11) {
        let digit = bytes[i].wrapping_sub(b'0');
        if digit <= 9 {
            if i == 2 && value == 0 {
                return number_line_slow(bytes);
            }
            value = value * 10 + i64::from(digit);
        } else if bytes[i] == b'\r' && i > 1 && i + 1 < bytes.len() {
            return Line::Number(value, i + 2);
        } else {
            return number_line_slow(bytes);
        }
    }
    number_line_slow(bytes)
}

#[cold]
fn number_line_slow(bytes: &[u8]) -> Line {
    let Some(end) = memchr::memchr(b'\r', bytes) else {
        return Line::Incomplete;
    };
    if end + 1 >= bytes.len() {
        return Line::Incomplete;
    }
    match bytes.get(1..end).and_then(strict_integer) {
        Some(value) => Line::Number(value, end + 2),
        None => Line::NotANumber,
    }
}

/// Parses a decimal integer like Redis's `string2ll`: no plus sign, no leading zeros, no spaces.
#[must_use]
pub fn strict_integer(text: &[u8]) -> Option<i64> {
    let (negative, digits) = match text {
        [b'-', digits @ ..] => (true, digits),
        digits => (false, digits),
    };
    let leading_zero = digits.first() == Some(&b'0') && text.len() > 1;
    if digits.is_empty() || digits.len() > 19 || leading_zero {
        return None;
    }
    // Nineteen digits fit into an unsigned 64-bit number.
    let mut value: u64 = 0;
    for byte in digits {
        let digit = byte.wrapping_sub(b'0');
        if digit > 9 {
            return None;
        }
        value = value * 10 + u64::from(digit);
    }
    if negative { 0_i64.checked_sub_unsigned(value) } else { i64::try_from(value).ok() }
}

/// Parses one request from the start of `bytes` and continues where `progress` left off.
///
/// `bytes` must start with the same bytes in each call until the request is complete. The caller
/// then takes the arguments from `progress` and clears it.
#[inline(always)]
pub fn parse(bytes: &[u8], progress: &mut Progress, limits: &Limits) -> Parsed {
    if !progress.started {
        match bytes.first() {
            None => return Parsed::Incomplete,
            Some(b'*') => {}
            Some(_) => return parse_inline(bytes),
        }
        match number_line(bytes) {
            Line::Number(count, len) => {
                if count > limits.args_max {
                    return Parsed::Invalid(
                        if limits.unauthenticated && count <= Limits::ARGS_MAX {
                            ProtocolError::UnauthenticatedMultibulkLength
                        } else {
                            ProtocolError::MultibulkLength
                        },
                    );
                }
                if count <= 0 {
                    return Parsed::Empty(len);
                }
                progress.started = true;
                progress.position = len;
                progress.missing = count as u32;
            }
            Line::Incomplete if bytes.len() > LINE_BYTES_MAX && !line_is_whole(bytes) => {
                return Parsed::Invalid(ProtocolError::MultibulkLine);
            }
            Line::Incomplete => return Parsed::Incomplete,
            Line::NotANumber => return Parsed::Invalid(ProtocolError::MultibulkLength),
        }
    }
    parse_arguments(bytes, progress, limits)
}

#[inline(always)]
fn parse_arguments(bytes: &[u8], progress: &mut Progress, limits: &Limits) -> Parsed {
    let mut position = progress.position;
    let mut missing = progress.missing;
    let end_max = bytes.len().min(limits.request_bytes_max);
    let parsed = loop {
        if missing == 0 {
            (progress.position, progress.missing) = (position, 0);
            return Parsed::Complete(position);
        }
        let rest = &bytes[position..];
        let (len, header) = match short_bulk_header(rest) {
            Some(found) => found,
            None => match bulk_header(rest, limits) {
                Ok(found) => found,
                Err(parsed) => break parsed,
            },
        };
        let end = position + header + len + 2;
        if end > end_max {
            break beyond_the_end(end, limits);
        }
        progress.args.push(Span { start: (position + header) as u32, len: len as u32 });
        missing -= 1;
        position = end;
    };
    progress.position = position;
    progress.missing = missing;
    parsed
}

/// The result for a request with an argument that ends at `end`, behind the bytes or the limit.
#[cold]
fn beyond_the_end(end: usize, limits: &Limits) -> Parsed {
    match end > limits.request_bytes_max {
        true => Parsed::Invalid(ProtocolError::RequestBytes),
        false => Parsed::Incomplete,
    }
}

/// Parses `$digits\r\n` with one or two digits, which covers nearly all headers. Such lengths are
/// below any limit. `None` means that [`bulk_header`] has to decide.
#[inline(always)]
fn short_bulk_header(rest: &[u8]) -> Option<(usize, usize)> {
    // A header with its argument, even an empty one, is longer than this.
    let &[kind, first, second, third, _] = rest.first_chunk::<5>()?;
    let first = first.wrapping_sub(b'0');
    if kind != b'$' || first > 9 {
        return None;
    }
    if second == b'\r' {
        return Some((usize::from(first), 4));
    }
    let second = second.wrapping_sub(b'0');
    (first > 0 && second <= 9 && third == b'\r').then(|| (usize::from(first * 10 + second), 5))
}

/// Parses any header of an argument. Returns the argument's length and the length of the header.
#[cold]
#[inline(never)]
fn bulk_header(rest: &[u8], limits: &Limits) -> Result<(usize, usize), Parsed> {
    let (len, header) = match number_line(rest) {
        Line::Number(len, header) if rest[0] == b'$' => (len, header),
        line => return Err(bulk_header_fault(rest, &line)),
    };
    if len < 0 || len as u64 > limits.bulk_bytes_max {
        return Err(Parsed::Invalid(bulk_length_fault(len, limits)));
    }
    Ok((len as usize, header))
}

/// The result for an argument's header that is not `$<number>\r\n`.
#[cold]
fn bulk_header_fault(rest: &[u8], line: &Line) -> Parsed {
    // Redis searches for the end of the line before it checks the first byte.
    if matches!(line, Line::Incomplete) {
        if rest.len() > LINE_BYTES_MAX && !line_is_whole(rest) {
            return Parsed::Invalid(ProtocolError::BulkLine);
        }
        return Parsed::Incomplete;
    }
    match rest.first() {
        Some(b'$') => Parsed::Invalid(ProtocolError::BulkLength),
        Some(&other) => Parsed::Invalid(ProtocolError::ExpectedBulk(other)),
        None => Parsed::Incomplete,
    }
}

#[cold]
fn bulk_length_fault(len: i64, limits: &Limits) -> ProtocolError {
    if limits.unauthenticated && len > Limits::UNAUTHENTICATED_BULK_BYTES_MAX as i64 {
        ProtocolError::UnauthenticatedBulkLength
    } else {
        ProtocolError::BulkLength
    }
}

/// Whether only the `\n` after a `\r` is missing.
fn line_is_whole(bytes: &[u8]) -> bool {
    memchr::memchr(b'\r', bytes).is_some()
}

#[cold]
fn parse_inline(bytes: &[u8]) -> Parsed {
    match memchr::memchr(b'\n', bytes) {
        Some(end) => Parsed::Inline(end + 1),
        None if bytes.len() > LINE_BYTES_MAX => Parsed::Invalid(ProtocolError::InlineLine),
        None => Parsed::Incomplete,
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    const LIMITS: Limits = Limits {
        bulk_bytes_max: 512 << 20,
        args_max: Limits::ARGS_MAX,
        request_bytes_max: 1 << 30,
        unauthenticated: false,
    };

    fn whole(bytes: &[u8]) -> (Parsed, Vec<Vec<u8>>) {
        let mut progress = Progress::default();
        let parsed = parse(bytes, &mut progress, &LIMITS);
        let request = Request::new(bytes, &progress.args);
        (parsed, (0..request.len()).map(|i| request.arg(i).to_vec()).collect())
    }

    #[test]
    fn an_array_of_bulk_strings_is_read_in_place() {
        let bytes = b"*3\r\n$3\r\nSET\r\n$1\r\nk\r\n$0\r\n\r\nrest";
        let (parsed, args) = whole(bytes);
        assert_eq!(parsed, Parsed::Complete(bytes.len() - 4));
        assert_eq!(args, [b"SET".to_vec(), b"k".to_vec(), b"".to_vec()]);
    }

    #[test]
    fn the_raw_bytes_of_arguments_are_those_between_their_neighbours() {
        let bytes = b"*4\r\n$4\r\nMSET\r\n$1\r\nk\r\n$11\r\nhello world\r\n$0\r\n\r\n";
        let mut progress = Progress::default();
        assert_eq!(parse(bytes, &mut progress, &LIMITS), Parsed::Complete(bytes.len()));
        let request = Request::new(bytes, &progress.args);
        assert_eq!(request.raw(1, 1), b"$1\r\nk\r\n");
        assert_eq!(request.raw(1, 2), b"$1\r\nk\r\n$11\r\nhello world\r\n");
        assert_eq!(request.raw(3, 1), b"$0\r\n\r\n");
    }

    #[test]
    fn integers_are_read_to_the_ends_of_their_range() {
        for (text, value) in [
            ("0", Some(0)),
            ("-1", Some(-1)),
            ("9223372036854775807", Some(i64::MAX)),
            ("-9223372036854775808", Some(i64::MIN)),
            ("9223372036854775808", None),
            ("-9223372036854775809", None),
            ("-0", None),
            ("+1", None),
            ("01", None),
            ("-", None),
            ("1a", None),
        ] {
            assert_eq!(strict_integer(text.as_bytes()), value, "{text}");
        }
    }

    #[test]
    fn a_request_in_pieces_is_read_as_if_it_came_whole() {
        let bytes = b"*3\r\n$3\r\nSET\r\n$12\r\nkey\r\n$5\r\nabc\r\n$0\r\n\r\n";
        for step in 1..bytes.len() {
            let mut progress = Progress::default();
            let mut end = 0;
            loop {
                end = (end + step).min(bytes.len());
                match parse(&bytes[..end], &mut progress, &LIMITS) {
                    Parsed::Incomplete => assert!(end < bytes.len(), "step {step}"),
                    parsed => {
                        assert_eq!(parsed, Parsed::Complete(bytes.len()), "step {step}");
                        assert_eq!(end, bytes.len());
                        assert_eq!(progress.args.len(), 3);
                        break;
                    }
                }
            }
        }
    }

    #[test]
    fn every_protocol_error_has_its_own_message() {
        for (bytes, words) in [
            (&b"*abc\r\n"[..], "invalid multibulk length"),
            (b"*\r\n", "invalid multibulk length"),
            (b"*01\r\n", "invalid multibulk length"),
            (b"*+1\r\n", "invalid multibulk length"),
            (b"*2147483648\r\n", "invalid multibulk length"),
            (b"*99999999999999999999\r\n", "invalid multibulk length"),
            (b"*1\r\n$-1\r\n", "invalid bulk length"),
            (b"*1\r\n$x\r\n", "invalid bulk length"),
            (b"*1\r\n$536870913\r\n", "invalid bulk length"),
            (b"*1\r\n:1\r\n", "expected '$', got ':'"),
            (b"*1\r\n3\r\n", "expected '$', got '3'"),
            (b"*1\r\n\r\n", "expected '$', got '\\r'"),
        ] {
            let (Parsed::Invalid(error), _) = whole(bytes) else {
                panic!("accepted {}", bytes.escape_ascii())
            };
            assert_eq!(error.to_string(), format!("Protocol error: {words}"));
        }
        let long = [b"*".to_vec(), b"1".repeat(LINE_BYTES_MAX + 1)].concat();
        assert_eq!(whole(&long).0, Parsed::Invalid(ProtocolError::MultibulkLine));
        let long = [b"*1\r\n$".to_vec(), b"1".repeat(LINE_BYTES_MAX + 1)].concat();
        assert_eq!(whole(&long).0, Parsed::Invalid(ProtocolError::BulkLine));
        let long = b"x".repeat(LINE_BYTES_MAX + 1);
        assert_eq!(whole(&long).0, Parsed::Invalid(ProtocolError::InlineLine));
    }

    #[test]
    fn before_auth_the_limits_are_lower() {
        let limits = Limits {
            bulk_bytes_max: Limits::UNAUTHENTICATED_BULK_BYTES_MAX,
            args_max: Limits::UNAUTHENTICATED_ARGS_MAX,
            unauthenticated: true,
            ..LIMITS
        };
        let one = |bytes: &[u8]| parse(bytes, &mut Progress::default(), &limits);
        assert_eq!(one(b"*10\r\n"), Parsed::Incomplete);
        assert_eq!(one(b"*11\r\n"), Parsed::Invalid(ProtocolError::UnauthenticatedMultibulkLength));
        assert_eq!(one(b"*1\r\n$16384\r\n"), Parsed::Incomplete);
        assert_eq!(
            one(b"*1\r\n$16385\r\n"),
            Parsed::Invalid(ProtocolError::UnauthenticatedBulkLength)
        );
    }

    #[test]
    fn empty_arrays_and_lines_are_skipped() {
        assert_eq!(whole(b"*0\r\n").0, Parsed::Empty(4));
        assert_eq!(whole(b"*-1\r\nx").0, Parsed::Empty(5));
        assert_eq!(whole(b"\r\nPING\r\n").0, Parsed::Inline(2));
        assert_eq!(whole(b"PING\nrest").0, Parsed::Inline(5));
        assert_eq!(whole(b"PING").0, Parsed::Incomplete);
    }
}
