//! Commands that cluster clients send to every master, expecting each to answer for its own part.
//!
//! The first node answers for the whole product, and the others have nothing. Parts by slot would
//! make every proxy read all keys, and a client that does not know a new proxy would miss that
//! one's part. The first node is the oldest, so every client knows it.

use super::Modes;
use super::cluster::key_slot;
use crate::command::{FanOut, ids};
use crate::engine::core::{Call, Core};
use crate::peers::View;
use crate::resp::{Request, encode, write};

/// How long the former first node goes on answering for everything, in microseconds. A client that
/// asks one node after another at that moment gets keys twice, instead of none.
const OVERLAP_US: u64 = 100_000;

/// How a node runs a command that concerns every server.
pub(crate) enum Part<'a> {
    /// As this kind of fan-out.
    Run(FanOut),
    /// With these arguments instead.
    RunAs(Vec<&'a [u8]>),
    /// Not at all: this is the reply.
    Reply(Vec<u8>),
}

fn is_first(view: &View) -> bool {
    view.nodes.first() == view.node.as_ref()
}

impl Modes {
    pub(super) fn hand_over_first(&mut self, core: &Core, old: &View) {
        if old.node.is_some() && is_first(old) {
            self.first_until_us = core.now_us + OVERLAP_US;
        }
    }

    /// The part of this node in a command of the cluster port.
    pub(crate) fn part<'a>(&self, core: &Core, call: Call<'a>, what: FanOut) -> Part<'a> {
        let Call { id, request, .. } = call;
        let view = &self.view;
        let is_first = is_first(view) || core.now_us < self.first_until_us;
        if is_first && view.nodes.len() <= 1 && !view.redirects {
            return Part::Run(what);
        }
        let has_channel = |arg| view.owner(key_slot(request.arg(arg))) == view.node.as_ref();
        let is_append = || request.len() == 4 && request.arg(3).eq_ignore_ascii_case(b"append");
        match id {
            // Another proxy may have just done the same on the same servers.
            ids::FUNCTION_LOAD if request.len() == 3 => {
                Part::RunAs(vec![b"FUNCTION", b"LOAD", b"REPLACE", request.arg(2)])
            }
            ids::FUNCTION_RESTORE if request.len() == 3 || is_append() => {
                Part::RunAs(vec![b"FUNCTION", b"RESTORE", request.arg(2), b"REPLACE"])
            }
            ids::FUNCTION_DELETE | ids::BGSAVE | ids::BGREWRITEAOF => Part::Run(FanOut::Repeated),
            // Some clients ask only the node that has the channel's slot.
            ids::PUBSUB_SHARDNUMSUB if request.len() == 2 || has_channel(2) => Part::Run(what),
            ids::PUBSUB_SHARDNUMSUB => Part::Reply(no_subscribers(request)),
            _ if is_first => Part::Run(what),
            // A scan that has begun goes on at any proxy.
            ids::SCAN if request.arg(1).iter().all(|digit| *digit == b'0') => {
                Part::Reply(b"*2\r\n$1\r\n0\r\n*0\r\n".to_vec())
            }
            ids::KEYS | ids::PUBSUB_CHANNELS | ids::PUBSUB_SHARDCHANNELS => {
                Part::Reply(b"*0\r\n".to_vec())
            }
            ids::DBSIZE | ids::PUBSUB_NUMPAT => Part::Reply(encode::integer(0)),
            ids::PUBSUB_NUMSUB => Part::Reply(no_subscribers(request)),
            _ => Part::Run(what),
        }
    }
}

/// The reply to PUBSUB NUMSUB with 0 for each channel.
fn no_subscribers(request: &Request<'_>) -> Vec<u8> {
    let mut out = Vec::new();
    write::array(&mut out, 2 * (request.len() - 2));
    for arg in 2..request.len() {
        write::bulk(&mut out, request.arg(arg));
        write::integer(&mut out, 0);
    }
    out
}
