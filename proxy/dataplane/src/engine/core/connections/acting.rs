//! The user that a connection is logged in as, for [`crate::engine::core::servers::user`].

use crate::resp::read;
use codis_conventions::text::without_arguments;

/// The user that a connection is logged in as.
#[derive(Debug, Default, Clone, PartialEq, Eq)]
pub(crate) enum Acting {
    /// The proxy's own user.
    #[default]
    Own,
    /// The server was asked to create a user and to log the connection in as that user.
    Asked {
        /// How many replies are missing.
        missing: usize,
        /// For each rule, whether the server has to accept it.
        needed: Vec<bool>,
        /// The first relevant error.
        refusal: Option<String>,
    },
    /// A user of the proxy, with the same restrictions.
    User,
    /// The proxy's own user, because the server did not accept the user, for this reason.
    Refused(String),
}

impl Acting {
    /// Handles the next reply: to MULTI, to each rule, to EXEC and to AUTH. Returns whether it was
    /// the last.
    pub(crate) fn take(&mut self, reply: &[u8]) -> bool {
        let Self::Asked { missing, needed, refusal } = self else { return true };
        *missing -= 1;
        let told = |reply: &[u8]| {
            Some(without_arguments(&String::from_utf8_lossy(read::error(reply)?)).to_owned())
        };
        let mut error = told(reply);
        if *missing == 1
            && let Some(answers) = read::elements(reply)
        {
            let mut answers = answers.zip(needed.iter()).filter(|(_, needed)| **needed);
            error = answers.find_map(|(answer, _)| told(answer));
        }
        if refusal.is_none() {
            *refusal = error;
        }
        if *missing > 0 {
            return false;
        }
        *self = match refusal.take() {
            None => Self::User,
            Some(refusal) => Self::Refused(refusal),
        };
        true
    }
}
