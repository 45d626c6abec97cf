//! Limits how often a client may guess the password over HTTP.

use std::collections::BTreeMap;
use std::net::IpAddr;
use std::time::Duration;

use parking_lot::Mutex;
use tokio::time::Instant;

use crate::auth::Guard;

/// How many wrong passwords an address may send per period. Further attempts are refused without a
/// check.
const TRIES_MAX: u32 = 20;
const TRIES_PERIOD: Duration = Duration::from_secs(60);

/// How many addresses with wrong passwords are tracked.
const ADDRESSES_MAX: usize = 1024;

/// Wrong passwords per client address: how many, and when the first one came.
#[derive(Debug, Default)]
pub(super) struct Tries(Mutex<BTreeMap<IpAddr, (u32, Instant)>>);

/// The result of a password check.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(super) enum PasswordCheck {
    /// The password is correct.
    Right,
    /// The password is wrong.
    Wrong,
    /// Not checked, because the address has sent too many wrong passwords.
    TooMany,
}

impl Tries {
    /// Checks a password that came from `from`.
    pub(super) fn judge(&self, guard: &Guard, password: &[u8], from: IpAddr) -> PasswordCheck {
        self.count(guard.knows(password), from)
    }

    /// The same for a password that has been compared already.
    pub(super) fn count(&self, is_right: bool, from: IpAddr) -> PasswordCheck {
        let now = Instant::now();
        let mut wrong = self.0.lock();
        wrong.retain(|_, (_, since)| now - *since < TRIES_PERIOD);
        if wrong.get(&from).is_some_and(|(count, _)| *count >= TRIES_MAX) {
            return PasswordCheck::TooMany;
        }
        if is_right {
            return PasswordCheck::Right;
        }
        if wrong.len() >= ADDRESSES_MAX && !wrong.contains_key(&from) {
            return PasswordCheck::TooMany;
        }
        let (count, _) = wrong.entry(from).or_insert((0, now));
        *count += 1;
        tracing::warn!("a client at {from} sent a wrong password over HTTP");
        PasswordCheck::Wrong
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::auth::Token;

    #[tokio::test(start_paused = true)]
    async fn an_address_that_guesses_is_not_listened_to_for_a_while() {
        let (tries, guard) =
            (Tries::default(), Token::new("secret").expect("fit for a header").guard());
        let (guesses, other) = (IpAddr::from([10, 0, 0, 1]), IpAddr::from([10, 0, 0, 2]));
        for _ in 0..TRIES_MAX {
            assert_eq!(tries.judge(&guard, b"guess", guesses), PasswordCheck::Wrong);
        }
        assert_eq!(tries.judge(&guard, b"secret", guesses), PasswordCheck::TooMany);
        assert_eq!(tries.judge(&guard, b"secret", other), PasswordCheck::Right);
        tokio::time::advance(TRIES_PERIOD).await;
        assert_eq!(tries.judge(&guard, b"secret", guesses), PasswordCheck::Right);
    }
}
