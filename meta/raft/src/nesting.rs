//! Bounds the nesting of Raft's messages before `protobuf` decodes them.
//!
//! `protobuf` 2 skips unknown groups by unbounded recursion (RUSTSEC-2024-0437), and `raft-engine`
//! needs its types. So `prost`, which has a limit, reads the bytes first. Its types here have only
//! the fields of `eraftpb.proto` that are messages.

use prost::Message;

#[derive(Message)]
pub(crate) struct OfMessage {
    #[prost(message, repeated, tag = "7")]
    entries: Vec<()>,
    #[prost(message, tag = "9")]
    snapshot: Option<OfSnapshot>,
}

#[derive(Message)]
struct OfSnapshot {
    #[prost(message, tag = "2")]
    metadata: Option<OfMetadata>,
}

#[derive(Message)]
struct OfMetadata {
    #[prost(message, tag = "1")]
    conf_state: Option<()>,
}

#[derive(Message)]
pub(crate) struct OfConfChange {
    #[prost(message, repeated, tag = "2")]
    changes: Vec<()>,
}

/// Decodes a message whose nested messages are those of `Shape`; `None` if it is damaged.
pub(crate) fn decode<Shape: Message + Default, T: protobuf::Message>(bytes: &[u8]) -> Option<T> {
    Shape::decode(bytes).ok()?;
    T::parse_from_bytes(bytes).ok()
}

#[cfg(test)]
mod tests {
    use super::*;
    use raft::eraftpb;

    /// Unknown groups of this depth, inside the fields with these numbers.
    fn nested(depth: usize, path: &[u32]) -> Vec<u8> {
        let groups = [[0xa3, 6].repeat(depth), [0xa4, 6].repeat(depth)].concat();
        path.iter().rev().fold(groups, |inner, field| {
            let mut outer = Vec::new();
            prost::encoding::bytes::encode(*field, &inner, &mut outer);
            outer
        })
    }

    #[test]
    fn deep_groups_are_refused_in_every_nested_message() {
        for (depth, is_good) in [(0, true), (200_000, false)] {
            for path in [&[][..], &[7], &[9], &[9, 2], &[9, 2, 1]] {
                let message = decode::<OfMessage, eraftpb::Message>(&nested(depth, path));
                assert_eq!(message.is_some(), is_good, "{path:?}");
            }
            let change = decode::<OfConfChange, eraftpb::ConfChangeV2>(&nested(depth, &[2]));
            assert_eq!(change.is_some(), is_good);
        }
    }
}
