//! Records the members that have ever started, to detect a member that has lost its data.
//!
//! The current membership is part of Raft, not of this state. A record outlives the membership,
//! because an id that was used must not be reused with an empty data directory.

use super::limits::{ADDRESS_BYTES_MAX, MEMBERS_SEEN_MAX, NAME_BYTES_MAX};
use super::refusal::Refusal;
use super::text;
use codis_proto::meta::v1 as pb;
use pb::RefusalCode as Code;

pub(super) fn started(data: &mut pb::State, change: &pb::MemberStarted) -> Result<(), Refusal> {
    Refusal::unless(change.id != 0, Code::Malformed, || {
        "the command names no member: report it".into()
    })?;
    text::check_text("member's version", &change.version, NAME_BYTES_MAX)?;
    let (zone, machine) = (change.zone.clone(), change.machine.clone());
    text::check_text("member's zone", &zone, NAME_BYTES_MAX)?;
    text::check_text("member's machine", &machine, ADDRESS_BYTES_MAX)?;
    let seen = &mut data.members_seen;
    let room = seen.contains_key(&change.id) || seen.len() < MEMBERS_SEEN_MAX;
    Refusal::unless(room, Code::LimitReached, || {
        format!(
            "this group has had {MEMBERS_SEEN_MAX} members, the most that it can tell apart: \
             restore a backup into a new group before adding more"
        )
    })?;
    let (version, start_unix_ms) = (change.version.clone(), change.start_unix_ms);
    seen.insert(change.id, pb::MemberRecord { version, start_unix_ms, zone, machine });
    Ok(())
}
