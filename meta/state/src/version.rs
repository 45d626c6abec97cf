//! The cluster version: which rules apply to a command.
//!
//! It is part of the state, so all members agree on it at every index of the log. It rises only
//! when every member and every proxy supports the new one. Until then, members decide and store
//! exactly as the older release does, which can therefore take their place again.
//!
//! **To change a rule**, or to add a change, a field of the state or a setting: if [`VERSION`] has
//! been released, raise it. Then make the new behaviour depend on `data.version`, and let
//! [`convert`] adapt the state. `tests/state/released.rs` replays logs of each released version,
//! and fails if one has another result.

use codis_proto::meta::v1 as pb;
use pb::RefusalCode as Code;
use pb::command::Change;
use prost::Message;

use crate::compatibility::{self, Compatibility};
use crate::refusal::Refusal;
use crate::{State, losses, old_versions};

/// The rules of release 0.1.
pub const V1: u32 = 1;
/// The rules of release 0.2.
pub const V2: u32 = 2;
/// The rules of release 0.3.
pub const V3: u32 = 3;
/// The rules of release 0.4.
pub const V4: u32 = 4;
/// The rules of release 0.5.
pub const V5: u32 = 5;
/// The rules of release 0.6.
pub const V6: u32 = 6;
/// The highest cluster version that this release supports. It is not released yet.
pub const VERSION: u32 = 6;

/// What to do about a change that needs a higher cluster version.
pub(crate) const FINISH_UPGRADE: &str =
    "finish the upgrade of all members and proxies first (`codis-admin status` lists them)";

/// Refuses a change of this version under an older one. `what` says what cannot be done.
pub(crate) fn need(data: &pb::State, version: u32, what: &str) -> Result<(), Refusal> {
    Refusal::unless(data.version >= version, Code::UnsupportedVersion, || {
        format!("{what} yet: {FINISH_UPGRADE}")
    })
}

/// A version as commands and snapshots have it. The release of version 2 did not raise the number.
#[must_use]
pub fn stored(version: u32) -> u32 {
    if version == V2 { V1 } else { version }
}

/// The version in an encoded command or snapshot, as it is [`stored`]; 0 if it cannot be read.
#[must_use]
pub fn in_bytes(bytes: &[u8]) -> u32 {
    #[derive(Message)]
    struct Versioned {
        #[prost(uint32, tag = "1")]
        version: u32,
    }
    Versioned::decode(bytes).map_or(0, |read| read.version)
}

/// Names a release that can read a state: that of the member which started last.
pub(crate) fn release_of(data: &pb::State) -> String {
    match data.members_seen.values().max_by_key(|member| member.start_unix_ms) {
        Some(member) => format!("release {}", member.version.escape_debug()),
        None => "the release that wrote it".to_owned(),
    }
}

/// The version whose rules apply to a command.
pub(crate) fn of_command(data: &pb::State, command: &pb::Command) -> u32 {
    match &command.change {
        Some(Change::VersionRaise(_)) if !data.product.is_empty() => {
            data.version.max(command.version)
        }
        _ if !data.product.is_empty() => data.version,
        _ if command.version > V1 => command.version,
        // Only the release of version 2 creates products with placement rules.
        Some(Change::ProductCreate(create)) if !create.placement.is_empty() => V2,
        _ => V1,
    }
}

/// Refuses a command that expects other rules than the group has agreed on.
pub(crate) fn check(data: &pb::State, command: &pb::Command) -> Result<(), Refusal> {
    Refusal::unless(command.version != 0, Code::Malformed, || {
        "the command names no version: report it".into()
    })?;
    let agreed = stored(of_command(data, command).min(VERSION));
    Refusal::unless(command.version <= agreed, Code::UnsupportedVersion, || {
        format!(
            "the command is of version {}, but the group agreed on {agreed}: {FINISH_UPGRADE}",
            command.version
        )
    })
}

/// Makes a change by the rules that apply to it. Returns the id of the proxy that registered.
pub(crate) fn make(
    data: &mut pb::State,
    command: &pb::Command,
    change: &Change,
) -> Result<u64, Refusal> {
    let (before, version) = (data.version, of_command(data, command));
    if let Change::VersionRaise(_) = change {
        return raise(data, version).map(|()| 0);
    }
    data.version = version;
    let made = old_versions::make(data, change, command.time_unix_ms);
    if made.is_err() {
        data.version = before;
    }
    made
}

fn raise(data: &mut pb::State, version: u32) -> Result<(), Refusal> {
    if data.version == V1 && version > V1 {
        old_versions::v1::refuse_barriers(data)?;
    }
    convert(data, version);
    Ok(())
}

/// Adapts a state to the rules of a higher version.
pub(crate) fn convert(data: &mut pb::State, version: u32) {
    if data.version == V1 && version > V1 {
        old_versions::v1::convert(data);
    }
    if data.version < V5 && version >= V5 {
        losses::convert(data);
    }
    if data.version < version && version >= V6 {
        // Its default rises with the version.
        let release = Compatibility::of(data).release();
        data.settings.insert(compatibility::SETTING.to_owned(), release.to_owned());
    }
    data.version = version;
}

impl State {
    /// The cluster version.
    #[must_use]
    pub fn version(&self) -> u32 {
        self.data.version
    }

    /// Whether the rules allow a higher version at this moment.
    #[must_use]
    pub fn may_raise(&self) -> bool {
        self.data.version > V1 || old_versions::v1::refuse_barriers(&self.data).is_ok()
    }

    /// Makes a command of this release readable for every member of the group.
    ///
    /// # Errors
    /// Some members may not know the change.
    pub fn stamp(&self, command: &mut pb::Command) -> Result<(), Refusal> {
        command.proposer_version = VERSION;
        command.version = match &command.change {
            Some(Change::VersionRaise(_)) => VERSION,
            Some(Change::ProductCreate(_)) if self.data.product.is_empty() => VERSION,
            _ => stored(self.data.version),
        };
        let rules = match &command.change {
            Some(Change::PlacementEdit(edit)) => &edit.add[..],
            Some(Change::GoalSet(set)) => {
                let placement = set.goal.as_ref().and_then(|goal| goal.placement.as_ref());
                placement.map_or(&[][..], |placement| &placement.rules)
            }
            _ => &[],
        };
        // Older members would store such a rule as one for keys without a hash tag.
        if rules.iter().any(|rule| rule.whole) {
            need(&self.data, V5, "a whole database cannot be placed")?;
        }
        // Older members would refuse these as malformed, and newer ones by their version.
        if let Some(
            Change::ImportChange(_)
            | Change::EvictionAllow(_)
            | Change::MaintenanceBegin(_)
            | Change::MaintenanceEnd(_),
        ) = command.change
        {
            need(&self.data, V6, "this change cannot be made")?;
        }
        // A member that has not received the state yet does not know the version.
        let is_v1 = self.data.version == V1 && !self.data.product.is_empty();
        match &mut command.change {
            Some(change) if is_v1 => old_versions::v1::write(change),
            _ => Ok(()),
        }
    }
}
