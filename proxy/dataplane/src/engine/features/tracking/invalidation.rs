//! Prepares a server's invalidation messages for clients.

use crate::engine::core::is_reserved;
use crate::resp::{read, write};
use std::borrow::Cow;

/// What comes before the keys.
const START: &[u8] = b">2\r\n$10\r\ninvalidate\r\n";

/// Removes reserved keys from a server's push message, because clients do not know about them. With
/// BCAST, a server reports every key that changes. Returns `None` if no keys are left.
pub(super) fn without_reserved(push: &[u8]) -> Option<Cow<'_, [u8]>> {
    // It invalidates all keys, or is another kind of message.
    let Some(keys) = read::invalidated(push) else { return Some(Cow::Borrowed(push)) };
    let clients: Vec<&[u8]> = keys.iter().copied().filter(|key| !is_reserved(key)).collect();
    if clients.is_empty() {
        return None;
    }
    if clients.len() == keys.len() {
        return Some(Cow::Borrowed(push));
    }
    let mut left = START.to_vec();
    write::array(&mut left, clients.len());
    for key in clients {
        write::bulk(&mut left, key);
    }
    Some(Cow::Owned(left))
}

#[cfg(test)]
mod tests {
    use super::*;

    fn invalidation(keys: &[&str]) -> Vec<u8> {
        let mut push = b">2\r\n$10\r\ninvalidate\r\n".to_vec();
        write::array(&mut push, keys.len());
        for key in keys {
            write::bulk(&mut push, key.as_bytes());
        }
        push
    }

    #[test]
    fn invalidations_name_client_keys_and_no_reserved_keys() {
        let told: [(&[&str], &[&str]); 6] = [
            (&["k"], &["k"]),
            (&["k", "__codis_", "a b\r\n"], &["k", "__codis_", "a b\r\n"]),
            (&["k", "__codis_wait__", "l"], &["k", "l"]),
            (&["__codis_copy__", "k"], &["k"]),
            (&["__codis_fence__"], &[]),
            (&["__codis_mover__", "__codis_copy__"], &[]),
        ];
        for (named, left) in told {
            let push = invalidation(named);
            let expected = (!left.is_empty()).then(|| invalidation(left));
            assert_eq!(without_reserved(&push).as_deref(), expected.as_deref(), "{named:?}");
        }
    }

    #[test]
    fn a_message_without_keys_is_passed_on() {
        for push in [
            crate::engine::features::tracking::INVALIDATE_ALL,
            b">2\r\n$10\r\ninvalidate\r\n*2\r\n$1\r\nk\r\n_\r\n",
            b">2\r\n$4\r\nnews\r\n$1\r\nx\r\n",
            b">0\r\n",
        ] {
            assert_eq!(without_reserved(push).as_deref(), Some(push), "{}", push.escape_ascii());
        }
    }
}
