//! ACL LOG: the requests and logins that were refused lately.

use crate::clients;
use crate::engine::Engine;
use crate::engine::core::{Core, Event, Flags};
use crate::ids::SessionId;
use codis_proto::link::v1::{AclLogEntry, ReadAclLog};
use std::collections::VecDeque;

/// The most entries, as Redis's `acllog-max-len` is by default.
pub const ENTRIES_MAX: usize = 128;

/// As in Redis, a refusal joins one of this many newest entries, if that is less than a minute old.
const JOINED_AMONG: usize = 10;
const JOINED_WITHIN_US: u64 = 60_000_000;

/// How much of a key or a name is kept.
const TEXT_BYTES_MAX: usize = 256;

/// The entries of one shard, or of several, the newest first.
#[derive(Debug, Default)]
pub struct AclLog(VecDeque<AclLogEntry>);

impl AclLog {
    /// The newest `count` entries of several logs together.
    #[must_use]
    pub fn merged(logs: impl IntoIterator<Item = AclLogEntry>, count: u32) -> Vec<AclLogEntry> {
        let (mut all, mut log) = (Vec::from_iter(logs), Self::default());
        all.sort_by_key(|entry| entry.updated_unix_us);
        all.into_iter().for_each(|entry| log.add(entry));
        log.0.into_iter().take(count as usize).collect()
    }

    fn add(&mut self, mut new: AclLogEntry) {
        let is_alike = |old: &AclLogEntry| {
            (&old.reason, &old.context, &old.object, &old.username)
                == (&new.reason, &new.context, &new.object, &new.username)
                && old.updated_unix_us + JOINED_WITHIN_US > new.created_unix_us
        };
        let alike = self.0.iter().take(JOINED_AMONG).position(is_alike);
        if let Some(old) = alike.and_then(|place| self.0.remove(place)) {
            new.count += old.count;
            new.created_unix_us = new.created_unix_us.min(old.created_unix_us);
        }
        self.0.push_front(new);
        self.0.truncate(ENTRIES_MAX);
    }
}

/// Logs what was refused to a session that is, or claims to be, `username`.
#[cold]
pub(crate) fn deny(core: &mut Core, session: SessionId, username: &[u8], what: (&str, &[u8])) {
    let (reason, object) = what;
    let kept = |text: &[u8]| text[..text.len().min(TEXT_BYTES_MAX)].to_vec();
    let is_queued = core.sessions[session].flags.contains(Flags::MULTI);
    let entry = AclLogEntry {
        count: 1,
        reason: reason.to_owned(),
        context: if is_queued { "multi" } else { "toplevel" }.to_owned(),
        object: kept(object),
        username: kept(username),
        client_info: String::new(),
        created_unix_us: core.unix_us(),
        updated_unix_us: core.unix_us(),
    };
    core.emit(Event::Denied(session, Box::new(entry)));
}

impl Engine {
    pub(in crate::engine) fn log_denied(&mut self, session: SessionId, entry: AclLogEntry) {
        if self.core.sessions.contains(session) {
            let mut client_info = clients::line(&self.client_info(session));
            client_info.truncate(client_info.floor_char_boundary(4 * TEXT_BYTES_MAX));
            self.acl_log.add(AclLogEntry { client_info, ..entry });
        }
    }

    /// The newest entries of this shard.
    pub fn acl_log(&mut self, read: ReadAclLog) -> Vec<AclLogEntry> {
        let entries = self.acl_log.0.iter().take(read.count as usize).cloned().collect();
        if read.reset {
            self.acl_log.0.clear();
        }
        entries
    }
}
