//! FLUSHDB and FLUSHALL: remove all keys of all groups.
//!
//! A master with save points writes a snapshot within FLUSHALL, when the reserved keys are gone
//! too. Without its tick, that snapshot would lose against any older one of a replica. So SAVE
//! follows, which takes no time on an empty server.

use super::merge::Rule;
use super::{FanOuts, Part, Work};
use crate::cluster_slots::Share;
use crate::command::{FanOut, ids};
use crate::engine::core::servers::flush::flush_request;
use crate::engine::core::{Call, Core, Flow};
use crate::ids::SessionId;
use crate::resp::{encode, read};

/// FLUSHALL kills a running snapshot, but the server refuses SAVE until its next timer has noticed
/// that. SAVE is repeated after this pause, for this long at most; in microseconds.
const SAVE_PAUSE_US: u64 = 50_000;
const SAVE_WITHIN_US: u64 = 2_000_000;

const SAVE_POINTS: &[u8] = b"*3\r\n$6\r\nCONFIG\r\n$3\r\nGET\r\n$4\r\nsave\r\n";

/// A FLUSHALL that has run.
#[derive(Debug, Default)]
pub(super) struct Saving {
    reply: Vec<u8>,
    /// The groups whose masters have yet to save.
    groups: Vec<u16>,
    until_us: u64,
    /// It has run in a transaction, which has counted the call.
    is_counted: bool,
}

impl FanOuts {
    /// Runs FLUSHDB or FLUSHALL.
    pub(super) fn flush(
        &mut self,
        core: &mut Core,
        call: Call<'_>,
        what: FanOut,
        share: Share,
    ) -> Flow {
        let Call { session, id, request } = call;
        let database = core.sessions[session].database;
        let Some(bytes) = flush_request(database, what, request) else {
            return core.reject(session, id, "ERR syntax error");
        };
        let flow = match what {
            _ if !share.is_all() => self.purge(core, call, share),
            FanOut::FlushDb => self.ask_all(core, session, id, Work::Merge(Rule::Alike), &[&bytes]),
            _ => self.ask_all(core, session, id, Work::FlushAll(None), &[&bytes, SAVE_POINTS]),
        };
        if flow == Flow::Next && share != Share::NONE {
            core.note_flush(session, (id, database));
        }
        flow
    }

    /// Follows up on a FLUSHALL that has run in a transaction, and then passes on its reply.
    pub(crate) fn after_flush(&mut self, core: &mut Core, session: SessionId, reply: Vec<u8>) {
        let fan = self.begin(core, session, ids::FLUSHALL, Work::FlushAll(Some(reply)));
        if !self.put_to_masters(core, fan, |_| true, SAVE_POINTS) {
            self.on_fan_answered(core, fan);
        }
    }

    /// Continues FLUSHALL. Each master has answered the flush, unless its `reply` is known, and
    /// CONFIG GET.
    pub(super) fn on_flushed(
        &mut self,
        core: &mut Core,
        fan: u32,
        reply: Option<Vec<u8>>,
        parts: Vec<Part>,
    ) {
        let (mut flushes, mut groups) = (Vec::new(), Vec::new());
        let mut parts = parts.into_iter();
        loop {
            let flush = if reply.is_none() { parts.next() } else { None };
            let Some(Part { group, reply: points }) = parts.next() else { break };
            let points = read::field(&points, b"save").and_then(read::text);
            let has_run = flush.as_ref().is_none_or(|it| read::error(&it.reply).is_none());
            if has_run && points.is_some_and(|it| !it.is_empty()) {
                groups.push(group);
            }
            flushes.extend(flush);
        }
        let protocol = self.fans[fan as usize].lane.protocol;
        let is_counted = reply.is_some();
        let reply = reply.unwrap_or_else(|| Rule::Alike.merge(&flushes, protocol));
        let until_us = core.now_us + SAVE_WITHIN_US;
        self.save(core, fan, Saving { reply, groups, until_us, is_counted });
    }

    /// Sends a request to those masters of the chosen groups that are up. Returns whether any is.
    pub(super) fn put_to_masters(
        &mut self,
        core: &mut Core,
        fan: u32,
        is_chosen: impl Fn(u16) -> bool,
        request: &[u8],
    ) -> bool {
        for master in core.masters().into_iter().filter(|it| is_chosen(it.number)) {
            let backend = core.lane_to(master.server, self.fans[fan as usize].lane);
            if core.backends[backend].takes_requests() {
                self.put(core, fan, master.number, backend, request);
            }
        }
        self.fans[fan as usize].parts.missing() > 0
    }

    /// Asks the masters that have yet to save.
    pub(super) fn save(&mut self, core: &mut Core, fan: u32, saving: Saving) {
        let request = encode::request(&[b"SAVE"]);
        match self.put_to_masters(core, fan, |group| saving.groups.contains(&group), &request) {
            true => self.fans[fan as usize].work = Work::Saving(saving),
            false => self.end_flush(core, fan, &saving),
        }
    }

    fn end_flush(&mut self, core: &mut Core, fan: u32, saving: &Saving) {
        self.end_fan(core, fan, &saving.reply);
        core.command_stats(ids::FLUSHALL).calls -= u64::from(saving.is_counted);
    }

    /// Handles the replies to SAVE. As in Redis, a snapshot that fails does not fail the flush.
    pub(super) fn on_saved(&mut self, core: &mut Core, fan: u32, saving: Saving, parts: &[Part]) {
        let is_early = |part: &&Part| part.reply.starts_with(b"-ERR Background save already");
        let groups: Vec<u16> = parts.iter().filter(is_early).map(|part| part.group).collect();
        if groups.is_empty() || core.now_us >= saving.until_us {
            return self.end_flush(core, fan, &saving);
        }
        self.fans[fan as usize].work = Work::Saving(Saving { groups, ..saving });
        self.suspend(core, fan, SAVE_PAUSE_US);
    }
}
