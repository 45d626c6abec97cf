//! FUNCTION LOAD, RESTORE and DELETE at one of several nodes.
//!
//! A cluster client sends these to every node, and all nodes share the servers. So the request
//! succeeds at one node, and the others find the work done. They must reply as if they had done it,
//! and still fail a request that has not succeeded anywhere.
//!
//! So a success leaves a *receipt* at the first master, and each node accepts a receipt once. The
//! receipts are scripts with only a comment. Unlike keys, these need no free memory, and no move,
//! backup or count of keys sees them. Their numbers begin anew each minute, so that a node finds
//! the latest one among a few.

use super::libraries::on_loaded;
use super::{FanOuts, Part, Work};
use crate::command::{CommandId, FanOut, ids};
use crate::engine::core::{Call, Core, Flow};
use crate::peers::{Endpoint, View};
use crate::resp::{encode, read};
use codis_service::hex::hex;
use sha1::{Digest, Sha1};
use std::ops::Range;

/// How many numbers of receipts a minute has.
const NUMBERS_PER_MINUTE: u64 = 16;

/// A client may send to all nodes at once, so the receipt may come after the error. It is looked
/// for after this pause, for this long at most; in microseconds.
const LOOK_PAUSE_US: u64 = 25_000;
const LOOK_WITHIN_US: u64 = 500_000;

/// Such a request.
#[derive(Debug, Default)]
pub(super) struct Once {
    /// Identifies the request and the nodes, because one that joins later has nothing to repeat.
    digest: String,
    node: String,
    step: Step,
    /// The reply if the request has succeeded, here or at another node.
    success: Vec<u8>,
    /// The servers' error, if none has run it for this node.
    error: Option<Vec<u8>>,
    until_us: u64,
}

/// The present question.
#[derive(Debug, Default, Clone, PartialEq, Eq)]
enum Step {
    /// The request itself, to all masters.
    #[default]
    Run,
    /// Which of the receipts with these numbers exist.
    Look(Range<u64>),
    Write,
}

impl Once {
    /// The script that records the success with this number, or that this node has accepted it.
    fn receipt(&self, number: u64, is_own: bool) -> String {
        let node = if is_own { &self.node } else { "any" };
        format!("-- Codis: request {} has succeeded, {number}, at node {node}", self.digest)
    }
}

/// The reply that a server would have given, if its error says that the work is already done.
fn as_success(id: CommandId, reply: &[u8]) -> Option<Vec<u8>> {
    let rest = reply.strip_prefix(b"-ERR Library ")?;
    let existing = rest.strip_suffix(b" already exists\r\n");
    match id {
        ids::FUNCTION_LOAD => Some(encode::bulk(existing?.strip_prefix(b"'")?.strip_suffix(b"'")?)),
        _ => (existing.is_some() || rest == b"not found\r\n").then(|| b"+OK\r\n".to_vec()),
    }
}

impl FanOuts {
    /// Runs such a request at a node.
    pub(crate) fn run_once(&mut self, core: &mut Core, call: Call<'_>, view: &View) -> Flow {
        let Call { session, id, request } = call;
        if let Some(flow) = super::wait_to_begin(core, call, FanOut::Alike) {
            return flow;
        }
        let nodes: String = view.nodes.iter().map(Endpoint::id).collect();
        let digest = hex(&Sha1::new_with_prefix(nodes).chain_update(request.bytes).finalize());
        let node = view.node.as_ref().map(Endpoint::id).unwrap_or_default();
        let once = Once { digest, node, ..Once::default() };
        match id {
            ids::FUNCTION_DELETE => {
                self.ask_all(core, session, id, Work::Once(once), &[request.bytes])
            }
            _ => self.try_libraries(core, call, Work::Once(once)),
        }
    }

    /// Handles the replies to a step.
    pub(super) fn on_once(&mut self, core: &mut Core, fan: u32, mut once: Once, parts: &[Part]) {
        match once.step.clone() {
            Step::Run => {
                let id = self.fans[fan as usize].command;
                let success = |part: &Part| match read::error(&part.reply) {
                    None => Some(part.reply.clone()),
                    Some(_) => as_success(id, &part.reply),
                };
                if let Some(failed) = parts.iter().find(|part| success(part).is_none()) {
                    let reply = on_loaded(core, failed.reply.clone());
                    return self.end_fan(core, fan, &reply);
                }
                once.success = on_loaded(core, success(&parts[0]).unwrap_or_default());
                let has_failed = parts.iter().all(|part| read::error(&part.reply).is_some());
                once.error = has_failed.then(|| parts[0].reply.clone());
                once.until_us = core.now_us + LOOK_WITHIN_US;
                self.look_for_receipts(core, fan, once);
            }
            Step::Look(numbers) => self.on_receipts(core, fan, once, numbers, &parts[0].reply),
            Step::Write => self.end_fan(core, fan, &once.success),
        }
    }

    /// Asks for the receipts of three minutes, because clocks differ.
    pub(super) fn look_for_receipts(&mut self, core: &mut Core, fan: u32, mut once: Once) {
        let first = (core.unix_us() / 60_000_000).saturating_sub(1) * NUMBERS_PER_MINUTE;
        let numbers = first..first + 3 * NUMBERS_PER_MINUTE;
        let receipts =
            numbers.clone().flat_map(|at| [false, true].map(|own| once.receipt(at, own)));
        let names: Vec<String> = receipts.map(|receipt| hex(&Sha1::digest(receipt))).collect();
        let mut words: Vec<&[u8]> = vec![b"SCRIPT", b"EXISTS"];
        words.extend(names.iter().map(String::as_bytes));
        once.step = Step::Look(numbers);
        self.ask_first_master(core, fan, once, &[encode::request(&words)]);
    }

    fn on_receipts(
        &mut self,
        core: &mut Core,
        fan: u32,
        mut once: Once,
        numbers: Range<u64>,
        reply: &[u8],
    ) {
        let found = read::elements(reply).into_iter().flatten();
        let found: Vec<bool> = found.map(|exists| read::integer(exists) == Some(1)).collect();
        let latest = numbers.clone().zip(found.as_chunks::<2>().0).filter(|(_, it)| it[0]).last();
        let last = numbers.end - 1;
        let receipts = match (&once.error, latest) {
            (None, latest) => {
                let first = numbers.start + NUMBERS_PER_MINUTE;
                let next = latest.map_or(first, |(number, _)| (number + 1).clamp(first, last));
                vec![once.receipt(next, true), once.receipt(next, false)]
            }
            // When the numbers are used up, the last receipt is accepted any number of times.
            (Some(_), Some((number, found))) if !found[1] || number == last => {
                vec![once.receipt(number, true)]
            }
            (Some(error), _) if core.now_us >= once.until_us => {
                return self.end_fan(core, fan, error);
            }
            (Some(_), _) => {
                self.fans[fan as usize].work = Work::Once(once);
                return self.suspend(core, fan, LOOK_PAUSE_US);
            }
        };
        (once.step, once.error) = (Step::Write, None);
        let load = |receipt: &String| encode::request(&[b"SCRIPT", b"LOAD", receipt.as_bytes()]);
        self.ask_first_master(core, fan, once, &receipts.iter().map(load).collect::<Vec<_>>());
    }

    /// If that master is down, the reply is what the servers have said.
    fn ask_first_master(&mut self, core: &mut Core, fan: u32, once: Once, requests: &[Vec<u8>]) {
        let first = core.masters().first().map(|master| master.number);
        let mut is_up = false;
        for request in requests {
            is_up = self.put_to_masters(core, fan, |group| Some(group) == first, request);
        }
        match is_up {
            true => self.fans[fan as usize].work = Work::Once(once),
            false => self.end_fan(core, fan, once.error.as_ref().unwrap_or(&once.success)),
        }
    }
}
