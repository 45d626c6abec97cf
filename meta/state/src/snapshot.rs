//! Snapshots: converts the whole state to bytes and back.

use super::{State, VERSION, invariants, migration};
use codis_proto::meta::v1 as pb;
use prost::Message;

/// Why a snapshot was refused. Nothing has been changed.
#[derive(Debug, Clone, PartialEq, Eq, thiserror::Error)]
pub enum SnapshotError {
    /// The bytes are not a snapshot.
    #[error("the snapshot cannot be read ({0}): it is damaged or not one of a metadata group")]
    Unreadable(String),
    /// A newer release wrote it, with rules that this one does not know.
    #[error(
        "the snapshot has cluster version {found}, but this release supports up to {VERSION}: \
         upgrade this member to {release}"
    )]
    Version {
        /// The snapshot's version.
        found: u32,
        /// The release that can read it.
        release: String,
    },
    /// It can be parsed, but no sequence of commands leads to this state.
    #[error("the snapshot contradicts itself ({0}): it is damaged; use one of another member")]
    Broken(String),
}

impl State {
    /// Encodes the whole state. Equal states have equal bytes, on every member.
    #[must_use]
    pub fn snapshot(&self) -> Vec<u8> {
        // Two concatenated messages are parsed as one message with the fields of both.
        let remembered = pb::State { remembered: self.retries.to_list(), ..pb::State::default() };
        let data = migration::to_stored(&self.data);
        let mut bytes = Vec::with_capacity(data.encoded_len() + remembered.encoded_len());
        data.encode_raw(&mut bytes);
        remembered.encode_raw(&mut bytes);
        bytes
    }

    /// Decodes a state that [`snapshot`](Self::snapshot) encoded.
    ///
    /// # Errors
    /// See [`SnapshotError`].
    pub fn from_snapshot(bytes: &[u8]) -> Result<Self, SnapshotError> {
        let data = pb::State::decode(bytes)
            .map_err(|error| SnapshotError::Unreadable(error.to_string()))?;
        if data.version > VERSION {
            let release = super::version::release_of(&data);
            return Err(SnapshotError::Version { found: data.version, release });
        }
        let data = migration::from_stored(data);
        invariants::check(&data).map_err(SnapshotError::Broken)?;
        Ok(Self::of(data))
    }

    /// Replaces this state with that of a snapshot.
    ///
    /// # Errors
    /// Like [`from_snapshot`](Self::from_snapshot). This state is then unchanged.
    pub fn restore(&mut self, bytes: &[u8]) -> Result<(), SnapshotError> {
        *self = Self::from_snapshot(bytes)?;
        Ok(())
    }
}
