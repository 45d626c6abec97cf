//! The cluster version: which rules apply to a command.
//!
//! It is part of the state, so all members agree on it at every index of the log. It rises only
//! when every member and every proxy supports the new one. Until then, members decide and store
//! exactly as the previous release does, which can therefore take their place again.
//!
//! Only this crate compares versions. Other crates ask [`is_upgraded`], and never act on a state
//! that is older than [`PREVIOUS`]: the [migration](crate::migration) raises it first.
//!
//! **To change a rule**, or to add a change, a field of the state or a setting: if [`VERSION`] has
//! been released, raise it. Then write the new rule, and put the old behaviour and the conversion
//! of the state into the migration. `tests/state/released.rs` replays a log of each released
//! version, and fails if one has another result.

use codis_proto::meta::v1 as pb;
use pb::RefusalCode as Code;
use pb::command::Change;
use prost::Message;

use crate::refusal::Refusal;
use crate::{State, migration};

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
/// The rules of release 0.7.
pub const V7: u32 = 7;

/// The highest cluster version that this release supports. It is not released yet.
pub const VERSION: u32 = V7;
/// The version of the previous release, whose programs can run beside those of this one.
pub const PREVIOUS: u32 = VERSION - 1;

/// What to do about a change that needs a higher cluster version.
pub(crate) const FINISH_UPGRADE: &str =
    "finish the upgrade of all members and proxies first (`codis-admin status` lists them)";

/// Whether the upgrade has finished, so that no program of the previous release takes part.
#[must_use]
pub fn is_upgraded(data: &pb::State) -> bool {
    data.version == VERSION
}

/// Refuses a program that is too old for a product with the `agreed` version. `supported` is the
/// program's highest version, and `program` names it.
///
/// # Errors
/// The step that the operator has to take.
pub fn check_program(program: &str, supported: u32, agreed: u32) -> Result<(), String> {
    if supported < PREVIOUS {
        return Err(format!(
            "{program} is older than release 0.{PREVIOUS}, and cannot run beside release \
             0.{VERSION}: stop all members and proxies, then start them with release 0.{VERSION}"
        ));
    }
    if supported < agreed {
        return Err(format!(
            "{program} runs release 0.{supported}, but the product has been upgraded to cluster \
             version {agreed}: start it with release 0.{agreed}"
        ));
    }
    Ok(())
}

/// Like [`check_program`], for a proxy that registers.
pub(crate) fn check_proxy(register: &pb::ProxyRegister, agreed: u32) -> Result<(), Refusal> {
    check_program("the proxy", register.protocol, agreed)
        .map_err(|why| Refusal::new(Code::ProxyTooOld, why))
}

/// The version in an encoded command or snapshot; 0 if it cannot be read.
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
        _ if data.product.is_empty() => migration::version_of_new_product(command),
        Some(Change::VersionRaise(_)) => data.version.max(command.version),
        _ => data.version,
    }
}

/// Refuses a command that expects other rules than the group has agreed on.
pub(crate) fn check(data: &pb::State, command: &pb::Command) -> Result<(), Refusal> {
    Refusal::unless(command.version != 0, Code::Malformed, || {
        "the command names no version: report it".into()
    })?;
    let agreed = migration::stored_version(of_command(data, command).min(VERSION));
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
    if let Change::VersionRaise(raise) = change {
        return migration::raise(data, raise, version).map(|()| 0);
    }
    data.version = version;
    let made = migration::make(data, change, command.time_unix_ms);
    if made.is_err() {
        data.version = before;
    }
    made
}

impl State {
    /// The cluster version.
    #[must_use]
    pub fn version(&self) -> u32 {
        self.data.version
    }

    /// Whether the state is older than the previous release. Nothing may act on such a state
    /// before a [`Change::VersionRaise`] has converted it.
    #[must_use]
    pub fn needs_migration(&self) -> bool {
        self.data.version < PREVIOUS && !self.data.product.is_empty()
    }

    /// Makes a command of this release readable for every member of the group.
    ///
    /// # Errors
    /// The change registers a proxy that is too old.
    pub fn stamp(&self, command: &mut pb::Command) -> Result<(), Refusal> {
        command.proposer_version = VERSION;
        command.version = match &command.change {
            Some(Change::VersionRaise(_)) => VERSION,
            Some(Change::ProductCreate(_)) if self.data.product.is_empty() => VERSION,
            _ => self.data.version,
        };
        if let Some(Change::ProxyRegister(register)) = &command.change {
            // The rules of the previous version would accept it.
            check_proxy(register, self.data.version)?;
        }
        if let Some(Change::VersionRaise(raise)) = &mut command.change {
            raise.undone_moves = self.undone_moves();
        }
        if let Some(change) = &mut command.change {
            migration::reasons::write(command.version, change);
        }
        Ok(())
    }
}
