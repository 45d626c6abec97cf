//! FLUSHDB and FLUSHALL at one of several nodes, which must leave the keys of the others.
//!
//! No server knows the nodes' slots. So the node scans all groups, in the same passes as
//! [SCAN](super::scan), and deletes its keys page by page. Like any write, it goes on if its client
//! leaves. Nobody then hears of its end, so all later writes on this proxy wait for it.

use super::cursor::{Cursor, Pass};
use super::scan::{is_in, is_shown, scanned};
use super::{Fan, FanOuts, Part, Work, answer_now, held_back};
use crate::cluster_slots::Share;
use crate::command::{FanOut, ids};
use crate::engine::core::connections::shared_claims::Publication;
use crate::engine::core::{Call, Core, Flags, Flow, Lane};
use crate::engine::features::fanout::group_of;
use crate::ids::SessionId;
use crate::resp::{encode, read, write};
use std::collections::BTreeSet;

/// COUNT of each step. A server needs about a millisecond for it.
const PAGE_KEYS: &[u8] = b"1000";

/// How long a step waits before it checks again whether it can run, in microseconds.
const RETRY_US: u64 = 50_000;

/// The client may have flushed other nodes, or be about to, with other slots.
const FLUSH_OF_OTHER_SHARE: &str = "CLUSTERDOWN the nodes have changed during this flush, and some \
                                    keys are left: read CLUSTER SLOTS, and flush all nodes again";

/// Such a flush.
#[derive(Debug, Default)]
pub(super) struct Purge {
    share: Share,
    is_async: bool,
    step: Step,
    /// The databases that are left. The first one is being scanned.
    databases: BTreeSet<u16>,
    /// Where the next page begins; `None` at the start of a database.
    cursor: Option<Cursor>,
    /// It exists once the client has left.
    claim: Option<Publication>,
}

/// The present question.
#[derive(Debug, Default, Clone, Copy, PartialEq, Eq)]
enum Step {
    /// All masters, which databases have keys.
    #[default]
    Databases,
    Scan,
    Delete,
}

/// The databases in a reply to INFO.
fn databases_in(reply: &[u8]) -> impl Iterator<Item = u16> {
    let lines = read::text(reply).unwrap_or_default().split(|byte| *byte == b'\n');
    lines.filter_map(|line| {
        str::from_utf8(line).ok()?.strip_prefix("db")?.split_once(':')?.0.parse().ok()
    })
}

impl FanOuts {
    /// Runs a flush of valid syntax for the keys in these slots.
    pub(super) fn purge(&mut self, core: &mut Core, call: Call<'_>, share: Share) -> Flow {
        let Call { session, id, request } = call;
        if share == Share::NONE {
            return answer_now(core, session, id, b"+OK\r\n");
        }
        let is_async = request.len() == 2 && request.arg(1).eq_ignore_ascii_case(b"async");
        let work = Work::Purge(Purge { share, is_async, ..Purge::default() });
        let info = encode::request(&[b"INFO", b"keyspace"]);
        let flow = self.ask_all(core, session, id, work, &[&info]);
        if core.has_left(session) {
            self.claim_purge(core, session);
        }
        flow
    }

    /// Makes later writes wait for the flush of a client that has left, if it has one running.
    pub(crate) fn claim_purge(&mut self, core: &mut Core, session: SessionId) {
        for (_, fan) in self.fans.iter_mut().filter(|(_, fan)| fan.session == session) {
            if let Work::Purge(purge) = &mut fan.work {
                purge.claim.get_or_insert_with(|| core.claim_everything());
            }
        }
    }

    /// Handles the replies to a step.
    pub(super) fn on_purged(
        &mut self,
        core: &mut Core,
        fan: u32,
        mut purge: Purge,
        parts: &[Part],
    ) {
        if let Some(failed) = parts.iter().find(|part| read::error(&part.reply).is_some()) {
            return self.end_fan(core, fan, &failed.reply);
        }
        let Fan { session, command: id, lane, .. } = self.fans[fan as usize];
        match purge.step {
            Step::Databases if id == ids::FLUSHDB => purge.databases = [lane.database].into(),
            Step::Databases => {
                let all = parts.iter().flat_map(|part| databases_in(&part.reply));
                purge.databases = all.filter(|it| *it < core.settings.databases).collect();
            }
            // The page is read again, because its keys may be elsewhere now.
            Step::Scan if must_wait(core, session) => {}
            Step::Scan => return self.delete_page(core, fan, purge, &parts[0]),
            Step::Delete => {}
        }
        self.read_page(core, fan, purge);
    }

    /// Asks for the next page, or ends the flush.
    pub(super) fn read_page(&mut self, core: &mut Core, fan: u32, mut purge: Purge) {
        if core.node_share.slots() != purge.share.slots() {
            return self.end_fan(core, fan, &encode::error(FLUSH_OF_OTHER_SHARE));
        }
        let Some(&database) = purge.databases.first() else {
            return self.end_fan(core, fan, b"+OK\r\n");
        };
        let Fan { session, lane, .. } = self.fans[fan as usize];
        if !core.is_open(session) {
            return self.end_fan(
                core,
                fan,
                &encode::error("ERR the flush is incomplete: repeat it"),
            );
        }
        let found = match purge.cursor {
            Some(cursor) => self.group_at(core, database, cursor),
            None => self.next_group(core, database, Pass::full(core.routes.topology.epoch), 0),
        };
        let Some((cursor, master)) = found else {
            (_, purge.cursor) = (purge.databases.pop_first(), None);
            return self.read_page(core, fan, purge);
        };
        let backend = core.lane_to(master.server, Lane { database, ..lane });
        let is_down = !core.backends[backend].takes_requests();
        if is_down && core.failover_deadline(backend).is_none() {
            return self.end_fan(core, fan, &encode::error(&core.down_text(backend)));
        }
        self.fans[fan as usize].work =
            Work::Purge(Purge { step: Step::Scan, cursor: Some(cursor), ..purge });
        if is_down || must_wait(core, session) {
            return self.suspend(core, fan, RETRY_US);
        }
        let position = cursor.server.to_string();
        let request = encode::request(&[b"SCAN", position.as_bytes(), b"COUNT", PAGE_KEYS]);
        self.put(core, fan, master.number, backend, &request);
    }

    fn delete_page(&mut self, core: &mut Core, fan: u32, mut purge: Purge, page: &Part) {
        let (Some((server, keys)), Some(cursor), Some(&database)) =
            (scanned(&page.reply), purge.cursor, purge.databases.first())
        else {
            let error = encode::error("ERR a server sent an invalid reply to SCAN");
            return self.end_fan(core, fan, &error);
        };
        let (topology, group) = (&core.routes.topology, group_of(core, page.group));
        let is_own =
            |key: &&[u8]| is_in(purge.share, key) && is_shown(topology, group, database, key);
        let keys: Vec<&[u8]> = keys.filter(is_own).collect();
        let master = core.masters().into_iter().find(|master| master.number == page.group);
        let lane = Lane { database, ..self.fans[fan as usize].lane };
        let backend = master.filter(|_| !keys.is_empty()).map(|it| core.lane_to(it.server, lane));
        if backend.is_some_and(|backend| !core.backends[backend].takes_requests()) {
            return self.read_page(core, fan, purge);
        }
        purge.cursor = match server {
            0 => self.next_group(core, database, cursor.pass, cursor.group).map(|next| next.0),
            server => Some(Cursor { server, ..cursor }),
        };
        if purge.cursor.is_none() {
            purge.databases.pop_first();
        }
        let Some(backend) = backend else { return self.read_page(core, fan, purge) };
        let mut request = Vec::new();
        write::array(&mut request, 1 + keys.len());
        write::bulk(&mut request, if purge.is_async { b"UNLINK" } else { b"DEL" });
        request.extend(keys.concat());
        self.fans[fan as usize].work = Work::Purge(Purge { step: Step::Delete, ..purge });
        self.put(core, fan, page.group, backend, &request);
    }
}

/// Whether writes are held, or it is unknown which process a cursor belongs to.
fn must_wait(core: &Core, session: SessionId) -> bool {
    core.sessions.get(session).is_some_and(|target| target.flags.contains(Flags::HELD))
        || held_back(core, ids::FLUSHDB, FanOut::FlushDb).is_some()
        || core.restart_unnamed_until().is_some()
}
