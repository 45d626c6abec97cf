//! The bytes of a persisted topology.
//!
//! ```text
//! 8 bytes   "CODTOPO1", whose last byte is the format version
//! 4 bytes   CRC-32 (IEEE) of the rest, little-endian
//! rest      a `Body`, encoded by prost
//! ```

use crate::topology::{NotATopology, from_group};
use codis_proto::meta::v1 as pb;
use prost::Message;

const MAGIC: &[u8; 8] = b"CODTOPO1";
const HEAD_BYTES: usize = MAGIC.len() + size_of::<u32>();

/// A topology of the metadata group, with its origin.
#[derive(Debug, Clone, PartialEq)]
pub struct PersistedTopology {
    /// The id of the metadata group that it came from.
    pub cluster: u64,
    /// The product that the metadata group manages.
    pub product: String,
    /// When it was persisted, in milliseconds since 1970.
    pub persisted_unix_ms: u64,
    /// The topology as the group sent it.
    pub topology: pb::Topology,
}

/// Why a file is not a persisted topology.
#[derive(Debug, Clone, PartialEq, Eq, thiserror::Error)]
pub enum Damage {
    /// It does not start with the magic bytes.
    #[error("it is not a persisted topology, or it has the format of another release")]
    Format,
    /// Its checksum is wrong.
    #[error("it is truncated or damaged")]
    Checksum,
    /// It cannot be decoded, though the checksum is right.
    #[error("it cannot be decoded: {0}")]
    Body(String),
    /// It contradicts itself.
    #[error("it holds an invalid topology: {0}")]
    Topology(#[from] NotATopology),
}

/// The encoded message. Fields may be added, but never removed or changed.
#[derive(Clone, PartialEq, Message)]
struct Body {
    #[prost(fixed64, tag = "1")]
    cluster: u64,
    #[prost(string, tag = "2")]
    product: String,
    #[prost(uint64, tag = "3")]
    persisted_unix_ms: u64,
    #[prost(message, optional, tag = "4")]
    topology: Option<pb::Topology>,
}

/// Encodes a topology.
pub(super) fn encode(persisted: PersistedTopology) -> Vec<u8> {
    let PersistedTopology { cluster, product, persisted_unix_ms, topology } = persisted;
    let body =
        Body { cluster, product, persisted_unix_ms, topology: Some(topology) }.encode_to_vec();
    let crc = crc32fast::hash(&body).to_le_bytes();
    [MAGIC, &crc[..], &body].concat()
}

/// Decodes the output of [`encode`].
///
/// # Errors
/// The bytes are not a persisted topology, or are damaged.
pub(super) fn decode(bytes: &[u8]) -> Result<PersistedTopology, Damage> {
    let body = bytes.get(HEAD_BYTES..).ok_or(Damage::Format)?;
    let (magic, crc) = bytes[..HEAD_BYTES].split_at(MAGIC.len());
    if magic != MAGIC {
        return Err(Damage::Format);
    }
    if crc32fast::hash(body).to_le_bytes() != crc {
        return Err(Damage::Checksum);
    }
    let body = Body::decode(body).map_err(|error| Damage::Body(error.to_string()))?;
    let Body { cluster, product, persisted_unix_ms, topology } = body;
    let topology = topology.ok_or_else(|| Damage::Body("it holds no topology".into()))?;
    from_group(&topology, "")?;
    Ok(PersistedTopology { cluster, product, persisted_unix_ms, topology })
}
