//! The end of the handshake of a restricted user's connection; see
//! [`crate::engine::core::servers::user`].

use crate::resp::read;

/// A server was asked to create a user, and to log the connection in as that user.
#[derive(Debug)]
pub(crate) struct PendingLogin {
    /// How many replies are missing: to MULTI, to each rule, to EXEC and to AUTH.
    missing: usize,
    /// For each rule, whether the server has to accept it.
    needed: Vec<bool>,
}

impl PendingLogin {
    pub(crate) fn new(needed: Vec<bool>) -> Self {
        Self { missing: needed.len() + 3, needed }
    }

    /// Handles the next reply. Returns whether it was the last, or the error that ends the login.
    /// No later reply may be awaited then: Redis 7.2 omits that of a failed AUTH in a pipeline.
    pub(crate) fn take<'a>(&mut self, reply: &'a [u8]) -> Result<bool, &'a [u8]> {
        self.missing -= 1;
        let of_rules = read::elements(reply).into_iter().flatten().zip(&self.needed);
        let relevant = of_rules.filter_map(|(answer, needed)| needed.then_some(answer));
        match relevant.chain([reply]).find(|answer| read::error(answer).is_some()) {
            Some(error) => Err(error),
            None => Ok(self.missing == 0),
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    /// What the last of these replies means. The server must accept the first of two rules.
    fn after<'a>(replies: &[&'a str]) -> Result<bool, &'a [u8]> {
        let mut login = PendingLogin::new(vec![true, false]);
        replies.iter().try_fold(false, |_, reply| login.take(reply.as_bytes()))
    }

    #[test]
    fn a_login_succeeds_only_if_the_server_accepts_all_relevant_rules() {
        const QUEUED: &str = "+QUEUED\r\n";
        const OK: &str = "+OK\r\n";
        const NO: &str = "-ERR no\r\n";
        let exec = "*2\r\n+OK\r\n-ERR unknown command or category\r\n";
        assert_eq!(after(&[OK, QUEUED, QUEUED, exec]), Ok(false));
        assert_eq!(after(&[OK, QUEUED, QUEUED, exec, OK]), Ok(true));
        assert_eq!(after(&[OK, QUEUED, QUEUED, "*2\r\n-ERR no\r\n+OK\r\n"]), Err(NO.as_bytes()));
        assert_eq!(after(&[OK, NO]), Err(NO.as_bytes()));
        assert_eq!(after(&[OK, QUEUED, QUEUED, exec, NO]), Err(NO.as_bytes()));
    }
}
