//! Commands that cluster clients send to every master, expecting each to answer for its own part.
//!
//! A node owns the keys and the shard channels in its slots, and the subscribers that are connected
//! to it. Functions and snapshots belong to the servers, which all nodes share. So a request about
//! them arrives once per node, and must not fail because it has run before.

use super::Modes;
use super::libraries::Library;
use super::redirect::moved;
use crate::cluster_slots::{Share, key_slot, pattern_slot};
use crate::command::{FanOut, ids, is_option};
use crate::engine::core::{Call, Core, Flags};
use crate::engine::features::fanout::SCAN_OF_OTHER_SHARE;
use crate::ids::SessionId;
use crate::resp::{Protocol, Request, encode, write};

/// redis-py reads the slots again after this class of errors, and repeats the request. Other
/// libraries pass it to the application.
const OLD_VIEW: &str = "CLUSTERDOWN the nodes have changed, so this client may miss some slots: \
                        read CLUSTER SLOTS, and ask again";

/// The same before a flush.
const OTHER_KEYS: &str = "CLUSTERDOWN a node has failed, so this one may have keys that the client \
                          expects elsewhere: read CLUSTER SLOTS, and flush again";

/// How a node runs a command that concerns every server.
pub(crate) enum Part {
    /// As this kind of fan-out, for the keys or shard channels in these slots.
    Run(FanOut, Share),
    /// Unless another node has just run it.
    RunOnce,
    /// By counting the subscribers of this proxy.
    Count,
    /// Not at all: this is the reply.
    Reply(Vec<u8>),
    /// Not at all: this is the error.
    Refuse(String),
}

impl Modes {
    /// The part of this node in a command of the cluster port.
    pub(crate) fn part(&mut self, core: &Core, call: Call<'_>, what: FanOut) -> Part {
        let Call { id, request, .. } = call;
        if !self.view.has_other_nodes() {
            return Part::Run(what, Share::ALL);
        }
        match id {
            ids::FUNCTION_LOAD | ids::FUNCTION_RESTORE | ids::FUNCTION_DELETE => Part::RunOnce,
            // A server says what is wrong with it.
            ids::PUBSUB_CHANNELS | ids::PUBSUB_SHARDCHANNELS if request.len() > 3 => {
                Part::Run(what, Share::ALL)
            }
            ids::SCAN if !is_first_page(request) => self.part_of_later_page(core, call),
            ids::SCAN
            | ids::KEYS
            | ids::DBSIZE
            | ids::RANDOMKEY
            | ids::FLUSHDB
            | ids::FLUSHALL
            | ids::PUBSUB_CHANNELS
            | ids::PUBSUB_NUMPAT
            | ids::PUBSUB_NUMSUB
            | ids::PUBSUB_SHARDCHANNELS
            | ids::PUBSUB_SHARDNUMSUB => self.own_part(core, call, what),
            _ => Part::Run(what, Share::ALL),
        }
    }

    /// The error for a flush that must not run or be queued.
    #[cold]
    pub(crate) fn refusal_of_flush(
        &mut self,
        core: &Core,
        session: SessionId,
    ) -> Option<&'static str> {
        let flags = core.sessions[session].flags;
        // Only a flush of all slots runs in one step.
        if flags.contains(Flags::MULTI) && !self.view.share.is_all() {
            return Some(
                "ERR one of several nodes cannot be flushed in a transaction: send the flush alone",
            );
        }
        let is_due =
            !flags.contains(Flags::REPLAYING) && self.outdated.take_missed_failure(session);
        is_due.then_some(OTHER_KEYS)
    }

    fn own_part(&mut self, core: &Core, call: Call<'_>, what: FanOut) -> Part {
        let Call { session, id, .. } = call;
        let (library, share) =
            (Library::of(&core.sessions[session]), self.share_for(core, session));
        let named = slots_named(call);
        // Some clients send such a request only to the node that has the slot.
        if let Some(slot) = self.outdated.take_lost_slot(session, &named, share) {
            let follows = library.follows_patterns && self.may_follow(core, session, slot);
            return Part::Refuse(if follows { moved(&self.view, slot) } else { OLD_VIEW.into() });
        }
        // Without a leader, the client may read the slots from a node that still has the old ones.
        let is_final = self.view.is_current || !self.redirects.is_settling(core);
        if named.is_empty()
            && !library.needs_cover
            && self.outdated.tell((session, library), &self.view, is_final)
        {
            return Part::Refuse(OLD_VIEW.to_owned());
        }
        if matches!(id, ids::PUBSUB_CHANNELS | ids::PUBSUB_NUMPAT | ids::PUBSUB_NUMSUB) {
            return Part::Count;
        }
        let share = match named[..] {
            [slot] if share.has(slot) => Share::ALL,
            [_] => Share::NONE,
            _ => share,
        };
        match nothing(call, core.sessions[session].protocol).filter(|_| share == Share::NONE) {
            Some(reply) => Part::Reply(reply),
            None => Part::Run(what, share),
        }
    }

    /// The slots that this node answers for to a session.
    fn share_for(&self, core: &Core, session: SessionId) -> Share {
        let library = Library::of(&core.sessions[session]);
        let tail =
            self.outdated.uncovered(session, library, &self.view).filter(|_| library.needs_cover);
        tail.map_or(self.view.share, |tail| self.view.share.covering(tail))
    }

    fn part_of_later_page(&self, core: &Core, call: Call<'_>) -> Part {
        match self.share_for(core, call.session) {
            // The node had the pattern's slot when the scan began, and any node can end it.
            _ if !slots_named(call).is_empty() => Part::Run(FanOut::Scan, Share::ALL),
            Share::NONE => Part::Refuse(SCAN_OF_OTHER_SHARE.to_owned()),
            share => Part::Run(FanOut::Scan, share),
        }
    }
}

fn is_first_page(request: &Request<'_>) -> bool {
    request.arg(1).iter().all(|digit| *digit == b'0')
}

/// The slots that a request is about; none if it may be about all.
fn slots_named(Call { id, request, .. }: Call<'_>) -> Vec<u16> {
    let pattern = match id {
        ids::PUBSUB_SHARDNUMSUB => {
            return (2..request.len()).map(|at| key_slot(request.arg(at))).collect();
        }
        ids::KEYS => Some(1),
        ids::PUBSUB_SHARDCHANNELS if request.len() == 3 => Some(2),
        ids::SCAN => {
            let values = (3..request.len()).step_by(2);
            values.rev().find(|at| is_option(request.arg(at - 1), b"match"))
        }
        _ => None,
    };
    Vec::from_iter(pattern.and_then(|at| pattern_slot(request.arg(at))))
}

/// The reply of a node that has nothing, if the request only reads.
fn nothing(Call { id, request, .. }: Call<'_>, protocol: Protocol) -> Option<Vec<u8>> {
    Some(match id {
        ids::SCAN => b"*2\r\n$1\r\n0\r\n*0\r\n".to_vec(),
        ids::KEYS | ids::PUBSUB_CHANNELS | ids::PUBSUB_SHARDCHANNELS => b"*0\r\n".to_vec(),
        ids::DBSIZE | ids::PUBSUB_NUMPAT => encode::integer(0),
        ids::RANDOMKEY => encode::null(protocol),
        ids::PUBSUB_NUMSUB | ids::PUBSUB_SHARDNUMSUB => {
            let mut out = Vec::new();
            write::array(&mut out, 2 * (request.len() - 2));
            for at in 2..request.len() {
                write::bulk(&mut out, request.arg(at));
                write::integer(&mut out, 0);
            }
            out
        }
        _ => return None,
    })
}
