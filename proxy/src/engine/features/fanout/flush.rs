//! FLUSHDB and FLUSHALL: remove all keys of all groups.
//!
//! A master with save points writes a snapshot within FLUSHALL, when the reserved keys are gone
//! too. Without its tick, that snapshot would lose against any older one of a replica. So SAVE
//! follows, which takes no time on an empty server.

use super::merge::Rule;
use super::{FanOuts, Part, Work};
use crate::command::FanOut;
use crate::engine::core::servers::flush::flush_request;
use crate::engine::core::{Call, Core, Flow};
use crate::resp::{encode, read};

/// FLUSHALL kills a running snapshot, but the server refuses SAVE until its next timer has noticed
/// that. SAVE is repeated after this pause, for this long at most; in microseconds.
const SAVE_PAUSE_US: u64 = 50_000;
const SAVE_WITHIN_US: u64 = 2_000_000;

/// A FLUSHALL that has run.
#[derive(Debug, Default)]
pub(super) struct Saving {
    reply: Vec<u8>,
    /// The groups whose masters have yet to save.
    groups: Vec<u16>,
    until_us: u64,
}

impl FanOuts {
    /// Runs FLUSHDB or FLUSHALL.
    pub(super) fn flush(&mut self, core: &mut Core, call: Call<'_>, what: FanOut) -> Flow {
        let Call { session, id, request } = call;
        let Some(bytes) = flush_request(core.sessions[session].database, what, request) else {
            return core.reject(session, id, "ERR syntax error");
        };
        if what == FanOut::FlushDb {
            return self.ask_all(core, session, id, Work::Merge(Rule::Alike), &[&bytes]);
        }
        let points = encode::request(&[b"CONFIG", b"GET", b"save"]);
        self.ask_all(core, session, id, Work::FlushAll, &[&bytes, &points])
    }

    /// Continues FLUSHALL. Each master has answered the flush, and CONFIG GET.
    pub(super) fn on_flushed(&mut self, core: &mut Core, fan: u32, parts: Vec<Part>) {
        let lane = self.fans[fan as usize].lane;
        let (mut flushes, mut saves) = (Vec::new(), Vec::new());
        let mut parts = parts.into_iter();
        while let (Some(flush), Some(points)) = (parts.next(), parts.next()) {
            let points = read::field(&points.reply, b"save").and_then(read::text);
            if read::error(&flush.reply).is_none() && points.is_some_and(|it| !it.is_empty()) {
                saves.push(flush.group);
            }
            flushes.push(flush);
        }
        let reply = Rule::Alike.merge(&flushes, lane.protocol);
        let until_us = core.now_us + SAVE_WITHIN_US;
        self.save(core, fan, Saving { reply, groups: saves, until_us });
    }

    /// Asks the masters that have yet to save.
    pub(super) fn save(&mut self, core: &mut Core, fan: u32, saving: Saving) {
        for master in core.masters().into_iter().filter(|it| saving.groups.contains(&it.number)) {
            let backend = core.lane_to(master.server, self.fans[fan as usize].lane);
            if core.backends[backend].takes_requests() {
                self.put(core, fan, master.number, backend, &encode::request(&[b"SAVE"]));
            }
        }
        match self.fans[fan as usize].parts.missing() {
            0 => self.end_fan(core, fan, &saving.reply),
            _ => self.fans[fan as usize].work = Work::Saving(saving),
        }
    }

    /// Handles the replies to SAVE. As in Redis, a snapshot that fails does not fail the flush.
    pub(super) fn on_saved(&mut self, core: &mut Core, fan: u32, saving: Saving, parts: &[Part]) {
        let is_early = |part: &&Part| part.reply.starts_with(b"-ERR Background save already");
        let groups: Vec<u16> = parts.iter().filter(is_early).map(|part| part.group).collect();
        if groups.is_empty() || core.now_us >= saving.until_us {
            return self.end_fan(core, fan, &saving.reply);
        }
        self.fans[fan as usize].work = Work::Saving(Saving { groups, ..saving });
        self.suspended.push((fan, core.now_us));
        core.wake_parked_at(core.now_us + SAVE_PAUSE_US);
    }
}
