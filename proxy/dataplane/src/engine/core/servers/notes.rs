//! The channels on servers that tell how many subscribers the shards of all proxies have.
//!
//! A server has one subscription per shard, however many clients of the shard are subscribed. So a
//! shard with several subscribers also subscribes to a *note*: a channel whose name contains their
//! number. Nothing is published there. PUBSUB NUMSUB adds up the notes, and PUBSUB CHANNELS leaves
//! them out.

use crate::command::{CommandId, ids};
use crate::resp::{Request, encode};

/// The prefix of notes.
const START: &str = "__codis_subscribers__:";

/// Whether a channel is a note.
pub(crate) fn is_note(channel: &[u8]) -> bool {
    channel.starts_with(START.as_bytes())
}

/// Shard channels (SSUBSCRIBE) have their own namespace.
fn letter(sharded: bool) -> char {
    if sharded { 's' } else { 'c' }
}

/// The note of one shard. `shard` identifies it among all shards.
pub(crate) fn note(sharded: bool, channel: &[u8], count: usize, shard: &str) -> Vec<u8> {
    let head = format!("{START}{}:{}:", letter(sharded), channel.len());
    [head.as_bytes(), channel, format!(":{count}:{shard}").as_bytes()].concat()
}

/// The channel of a note, and its number of subscribers.
pub(crate) fn read_note(name: &[u8]) -> Option<(&[u8], u64)> {
    let number = |text: &[u8]| std::str::from_utf8(text).ok()?.parse::<u64>().ok();
    let rest = name.strip_prefix(START.as_bytes())?.get(2..)?;
    let (length, rest) = rest.split_at_checked(memchr::memchr(b':', rest)?)?;
    let length = usize::try_from(number(length)?).ok()?;
    let (channel, rest) = rest.get(1..)?.split_at_checked(length)?;
    let count = rest.strip_prefix(b":")?.split(|byte| *byte == b':').next()?;
    Some((channel, number(count)?))
}

/// The pattern that matches the notes about these channels.
fn notes_of(sharded: bool, channels: &[&[u8]]) -> Vec<u8> {
    let mut pattern = format!("{START}{}:", letter(sharded)).into_bytes();
    if let [channel] = channels {
        pattern.extend_from_slice(format!("{}:", channel.len()).as_bytes());
        for byte in *channel {
            if b"*?[\\".contains(byte) {
                pattern.push(b'\\');
            }
            pattern.push(*byte);
        }
        pattern.push(b':');
    }
    pattern.push(b'*');
    pattern
}

/// The request for the notes that PUBSUB NUMSUB or SHARDNUMSUB needs.
pub(crate) fn ask_for_notes(id: CommandId, request: &Request<'_>) -> Vec<u8> {
    let sharded = id == ids::PUBSUB_SHARDNUMSUB;
    let channels: Vec<&[u8]> = (2..request.len()).map(|at| request.arg(at)).collect();
    encode::request(&[b"PUBSUB", b"CHANNELS", &notes_of(sharded, &channels)])
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_note_yields_its_channel_and_its_count_for_any_channel_name() {
        for channel in [&b"news"[..], b"a:b:c", b"", b"7:x:3", b"*[?]\\"] {
            let name = note(false, channel, 12, "token:1:0");
            assert!(is_note(&name));
            assert_eq!(read_note(&name), Some((channel, 12)), "{}", channel.escape_ascii());
        }
        for other in [&b"news"[..], b"__codis_subscribers__:", b"__codis_subscribers__:c:9:ab:1:"] {
            assert_eq!(read_note(other), None);
        }
    }

    #[test]
    fn the_pattern_for_one_channel_matches_no_other() {
        let pattern = notes_of(true, &[b"a*"]);
        assert_eq!(pattern, b"__codis_subscribers__:s:2:a\\*:*");
        assert_eq!(notes_of(false, &[b"a", b"b"]), b"__codis_subscribers__:c:*");
    }
}
