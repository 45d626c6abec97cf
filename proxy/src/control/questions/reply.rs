//! Writes replies.

use codis_dataplane::resp::{Protocol, write};

/// `+OK`
pub(super) fn ok() -> Vec<u8> {
    b"+OK\r\n".to_vec()
}

/// `-line`. Line breaks in it become spaces, because they would end the reply.
pub(super) fn error(line: &str) -> Vec<u8> {
    let line = line.replace(['\r', '\n'], " ");
    format!("-{line}\r\n").into_bytes()
}

/// `:number`
pub(super) fn integer(number: u64) -> Vec<u8> {
    format!(":{number}\r\n").into_bytes()
}

/// A text reply.
pub(super) fn verbatim(text: &str, protocol: Protocol) -> Vec<u8> {
    let mut reply = Vec::with_capacity(text.len() + 20);
    write::verbatim(&mut reply, protocol, text.as_bytes());
    reply
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn an_error_stays_one_line_whatever_it_quotes() {
        assert_eq!(error("ERR no 'a\r\n+OK'"), b"-ERR no 'a  +OK'\r\n");
    }

    #[test]
    fn each_kind_is_written_as_in_redis() {
        assert_eq!(ok(), b"+OK\r\n");
        assert_eq!(integer(12), b":12\r\n");
        assert_eq!(verbatim("", Protocol::Resp2), b"$0\r\n\r\n");
        assert_eq!(verbatim("", Protocol::Resp3), b"=4\r\ntxt:\r\n");
        let mut reply = Vec::new();
        write::array(&mut reply, 1);
        write::bulk(&mut reply, b"a\r\n");
        assert_eq!(reply, b"*1\r\n$3\r\na\r\n\r\n");
    }
}
