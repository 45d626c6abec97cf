//! The states of a server, what it really has in each, and what Redis reports about it.

use codis_problems::Reason;
use codis_proto::meta::v1 as pb;

use crate::failover::decide::tests::seen;
use crate::failover::observe::Answer;
use crate::server::{Observation, ServerError};

/// The second in which the master fails. Each second has one tick, and this many bytes of writes.
pub(super) const END_S: u64 = 100;
pub(super) const BYTES_PER_S: u64 = 1000;

/// The writes that a server really has.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(super) enum Writes {
    None,
    /// All up to this second.
    All(u64),
    /// The same, without the commands that it does not know.
    Some(u64),
}

impl Writes {
    pub(super) fn until_s(self) -> u64 {
        match self {
            Writes::None => 0,
            Writes::All(second) | Writes::Some(second) => second,
        }
    }

    /// The second up to which it lacks nothing.
    pub(super) fn whole_s(self) -> u64 {
        if let Writes::All(second) = self { second } else { 0 }
    }
}

#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(super) enum State {
    /// Its master has lost power, so its link is still up.
    Linked,
    Disconnected,
    /// In a full sync, which Redis 6.2 reports without an offset.
    Receiving,
    Loading,
    Silent,
    /// It was restarted, and follows nobody.
    FromSnapshot,
    FromAppendOnlyFile,
    /// The same without persistence, from the file that a sync has left.
    FromSyncFile,
}

#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(super) struct ServerCase {
    pub(super) writes: Writes,
    pub(super) state: State,
    pub(super) has_tick: bool,
    pub(super) priority: u32,
}

/// Every state of a replica.
pub(super) fn replicas() -> Vec<ServerCase> {
    use State::*;
    let mut all = vec![
        ServerCase::new(Writes::None, FromSnapshot),
        ServerCase::new(Writes::All(50), FromSyncFile),
    ];
    for state in
        [Linked, Disconnected, Receiving, Loading, Silent, FromSnapshot, FromAppendOnlyFile]
    {
        for second in [END_S, END_S - 5, END_S - 50] {
            let plain = ServerCase::new(Writes::All(second), state);
            all.extend([
                plain,
                ServerCase { has_tick: false, ..plain },
                ServerCase { priority: 0, ..plain },
                ServerCase { writes: Writes::Some(second), ..plain },
            ]);
        }
    }
    all
}

/// Every state of a master after its failure.
pub(super) fn masters() -> Vec<ServerCase> {
    use State::*;
    let dated = [
        ServerCase::new(Writes::All(END_S), Silent),
        ServerCase::new(Writes::All(END_S), Loading),
        ServerCase::new(Writes::All(END_S), FromAppendOnlyFile),
        ServerCase::new(Writes::All(END_S - 3), FromSnapshot),
        ServerCase::new(Writes::All(END_S - 20), FromSnapshot),
    ];
    let caches = [Silent, FromSnapshot].map(|state| ServerCase::new(Writes::None, state));
    [&dated[..], &dated.map(|one| ServerCase { has_tick: false, ..one }), &caches].concat()
}

impl ServerCase {
    fn new(writes: Writes, state: State) -> ServerCase {
        ServerCase { writes, state, has_tick: true, priority: 100 }
    }

    pub(super) fn is_restarted(self) -> bool {
        matches!(self.state, State::FromSnapshot | State::FromAppendOnlyFile | State::FromSyncFile)
    }

    pub(super) fn answers(self) -> bool {
        !matches!(self.state, State::Silent | State::Loading)
    }

    /// What the state has about it as a replica.
    pub(super) fn record(self, address: &str) -> pb::Server {
        let offset = self.writes.until_s() * BYTES_PER_S;
        let position =
            pb::Receipt { group: 1, run_id: "first".into(), replication_id: "x".into(), offset };
        pb::Server {
            address: address.to_owned(),
            run_id: "first".to_owned(),
            has_followed: true,
            in_step: self.is_restarted() || self.writes.until_s() + 30 >= END_S,
            restarted: self.is_restarted(),
            incomplete: matches!(self.writes, Writes::Some(_)),
            unsaved: (self.state == State::FromSyncFile).then_some(position),
            ..pb::Server::default()
        }
    }

    pub(super) fn answer(self, address: &str) -> Answer {
        let ServerCase { writes, state, has_tick, priority } = self;
        let (offset, down_s) = (writes.until_s() * BYTES_PER_S, END_S - writes.until_s());
        let restarted = format!("role:master run_id:second master_replid:{address}");
        let follows = format!(
            "role:slave run_id:first master_host:m master_port:1 master_replid:x \
             master_repl_offset:{offset} slave_repl_offset:{offset} slave_priority:{priority} \
             repl_backlog_first_byte_offset:{}",
            offset.saturating_sub(10 * BYTES_PER_S)
        );
        let loaded = format!(
            "{restarted} aof_enabled:0 master_repl_offset:{offset} master_replid2:x \
             second_repl_offset:{}",
            offset + 1
        );
        let info = match state {
            State::Silent => {
                return Err(ServerError::Silent {
                    address: address.into(),
                    why: Reason::quote("away"),
                });
            }
            State::Loading => {
                return Ok(Observation {
                    marks: None,
                    ..seen(0, &format!("{restarted} loading:1"))
                });
            }
            _ if writes == Writes::None => {
                return Ok(seen(0, &format!("{restarted} aof_enabled:0 save:\"\"")));
            }
            State::Linked => format!("{follows} master_link_status:up"),
            State::Disconnected => follows,
            State::Receiving => format!(
                "{follows} slave_repl_offset:1 master_sync_in_progress:1 \
                 master_link_down_since_seconds:{down_s}"
            ),
            State::FromSnapshot => format!("{loaded} save:300\t100"),
            State::FromSyncFile => format!("{loaded} save:\"\""),
            State::FromAppendOnlyFile => format!("{restarted} aof_enabled:1"),
        };
        let tick = if has_tick { writes.until_s() } else { 0 };
        Ok(Observation { group: 1, ..seen(tick, &format!("{info} db0:keys=9")) })
    }
}
