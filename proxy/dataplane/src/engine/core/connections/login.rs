//! The end of the handshake of a restricted user's connection: it creates the user on the server,
//! and logs in. See [`crate::engine::core::servers::user`].

use crate::resp::{read, write};
use crate::users::{Rules, ServerUser};

/// A login that has not ended. Other connections must never see a user with only some of its rules.
#[derive(Debug)]
pub(crate) struct PendingLogin {
    user: ServerUser,
    step: Step,
}

/// What the next reply is for.
#[derive(Debug)]
enum Step {
    /// One ACL SETUSER with all rules. It fails if the server lacks a command that they name.
    AllRules,
    /// A transaction with one per rule, which a full Redis 6.2 or 7.0 refuses.
    EachRule { missing: usize },
    /// AUTH. It is sent alone, because Redis 8 omits the reply to a failed one in a pipeline.
    Auth,
}

fn set_user(out: &mut Vec<u8>, name: &str, rules: &[Rules]) {
    let mut words: Vec<&[u8]> = vec![b"ACL", b"SETUSER", name.as_bytes()];
    words.extend(rules.iter().flat_map(|rules| &rules.words).map(Vec::as_slice));
    write::request(out, &words);
}

impl PendingLogin {
    /// Writes the first request to `out`.
    pub(crate) fn begin(user: ServerUser, out: &mut Vec<u8>) -> Self {
        set_user(out, &user.name, &user.rules);
        Self { user, step: Step::AllRules }
    }

    /// Handles the next reply, and writes any further requests to `out`. Returns whether the
    /// connection is logged in, or the error that ends the login.
    pub(crate) fn take<'a>(
        &mut self,
        reply: &'a [u8],
        out: &mut Vec<u8>,
    ) -> Result<bool, &'a [u8]> {
        let ServerUser { name, password, rules } = &self.user;
        let of_rules = read::elements(reply).into_iter().flatten().zip(rules);
        let relevant = of_rules.filter_map(|(answer, rules)| rules.needed.then_some(answer));
        let error = relevant.chain([reply]).find(|answer| read::error(answer).is_some());
        self.step = match (&self.step, error) {
            (Step::AllRules, Some(_)) => {
                write::request(out, &[b"MULTI"]);
                rules.chunks(1).for_each(|rule| set_user(out, name, rule));
                write::request(out, &[b"EXEC"]);
                Step::EachRule { missing: rules.len() + 2 }
            }
            (_, Some(error)) => return Err(error),
            (Step::AllRules | Step::EachRule { missing: 1 }, None) => {
                write::request(out, &[b"AUTH", name.as_bytes(), password.as_bytes()]);
                Step::Auth
            }
            (Step::EachRule { missing }, None) => Step::EachRule { missing: missing - 1 },
            (Step::Auth, None) => return Ok(true),
        };
        Ok(false)
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    /// What the last of these replies means. The server must accept the first of two rules.
    fn after<'a>(replies: &[&'a str]) -> Result<bool, &'a [u8]> {
        let rules = [true, false].map(|needed| Rules { words: Vec::new(), needed }).into();
        let user = ServerUser { name: "app".into(), password: "secret".into(), rules };
        let out = &mut Vec::new();
        let mut login = PendingLogin::begin(user, out);
        replies.iter().try_fold(false, |_, reply| login.take(reply.as_bytes(), out))
    }

    #[test]
    fn a_login_succeeds_only_if_the_server_accepts_all_relevant_rules() {
        const QUEUED: &str = "+QUEUED\r\n";
        const OK: &str = "+OK\r\n";
        const NO: &str = "-ERR no\r\n";
        assert_eq!((after(&[OK]), after(&[OK, OK])), (Ok(false), Ok(true)));
        assert_eq!(after(&[OK, NO]), Err(NO.as_bytes()));
        let (first, second) = ("*2\r\n-ERR no\r\n+OK\r\n", "*2\r\n+OK\r\n-ERR no\r\n");
        assert_eq!(after(&[NO, OK, QUEUED, QUEUED, second]), Ok(false));
        assert_eq!(after(&[NO, OK, QUEUED, QUEUED, second, OK]), Ok(true));
        assert_eq!(after(&[NO, OK, QUEUED, QUEUED, first]), Err(NO.as_bytes()));
        assert_eq!(after(&[NO, OK, NO]), Err(NO.as_bytes()));
    }
}
