//! The bytes of a persisted topology.
//!
//! ```text
//! 8 bytes   "CODTOPO" and a digit, the format version
//! 4 bytes   CRC-32 (IEEE) of the rest, little-endian
//! rest      a `Body`, encoded by prost
//! ```
//!
//! Format 2 has users. A release that would ignore them must not serve the topology.
//!
//! The version is that of the whole directory. Later formats keep this frame and the field of
//! `Writer`, so that every release can say which one a directory needs.

use codis_dataplane::topology::{NotATopology, from_group};
use codis_proto::meta::v1 as pb;
use codis_service::release::{self, NewerFormat};
use prost::Message;

const MAGIC: &[u8; 8] = b"CODTOPO2";
const MAGIC_WITHOUT_USERS: &[u8; 8] = b"CODTOPO1";
const FORMAT_AT: usize = MAGIC.len() - 1;
const FORMAT: u32 = (MAGIC[FORMAT_AT] - b'0') as u32;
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
    #[error("it is not a persisted topology")]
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

/// One more field of [`Body`]. It is decoded alone, because the others may have a later format.
#[derive(Clone, PartialEq, Message)]
struct Writer {
    /// The name of the release that wrote the file; empty in files of the first two releases.
    #[prost(string, tag = "5")]
    release: String,
}

/// Checks that `bytes` are not a file of a later format. Damage is left to [`decode`].
///
/// # Errors
/// They are.
pub(super) fn check_format(bytes: &[u8]) -> Result<(), NewerFormat> {
    let digit = bytes.strip_prefix(&MAGIC[..FORMAT_AT]).and_then(<[u8]>::first);
    let found = digit.and_then(|digit| char::from(*digit).to_digit(10)).unwrap_or(FORMAT);
    if found <= FORMAT {
        return Ok(());
    }
    let writer = Writer::decode(bytes.get(HEAD_BYTES..).unwrap_or_default()).unwrap_or_default();
    Err(NewerFormat { found, supported: FORMAT, written_by: writer.release })
}

/// Encodes a topology.
pub(super) fn encode(persisted: PersistedTopology) -> Vec<u8> {
    let PersistedTopology { cluster, product, persisted_unix_ms, topology } = persisted;
    let magic = if topology.users.is_empty() { MAGIC_WITHOUT_USERS } else { MAGIC };
    let mut body =
        Body { cluster, product, persisted_unix_ms, topology: Some(topology) }.encode_to_vec();
    body.extend(Writer { release: release::NAME.to_owned() }.encode_to_vec());
    let crc = crc32fast::hash(&body).to_le_bytes();
    [magic, &crc[..], &body].concat()
}

/// Decodes the output of [`encode`].
///
/// # Errors
/// The bytes are not a persisted topology, or are damaged.
pub(super) fn decode(bytes: &[u8]) -> Result<PersistedTopology, Damage> {
    let body = bytes.get(HEAD_BYTES..).ok_or(Damage::Format)?;
    let (magic, crc) = bytes[..HEAD_BYTES].split_at(MAGIC.len());
    if magic != MAGIC && magic != MAGIC_WITHOUT_USERS {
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
