//! Waits until copies are stored as safely as required before the slots are handed over.

use codis_conventions::shell::word;
use std::time::Duration;

use codis_conventions::info::Replication;
use codis_conventions::reserved::{ACKS_KEY, COUNT_ACKS};
use codis_proto::meta::v1 as pb;
use codis_state::maintenance;
use codis_state::{in_sync, own_replicas};
use futures_util::future::join_all;

use super::link::{CALL_MAX, Link, visit_replica};
use super::plan::{self, Durability, GroupMaster, Rules};
use super::trouble::{Trouble, unfit};
use super::{Member, Mover, Servers};
use crate::server::is_incomplete;
use codis_client::{Connection, Net, Request, Value, request};

/// The timeout of one WAIT on the target, and the limit for all of them.
const WAIT_EACH: Duration = Duration::from_millis(100);
const WAIT_MAX: Duration = Duration::from_secs(2);

/// What must have the copies before the slots are handed over.
#[derive(Clone, Copy, PartialEq, Eq)]
enum Safe {
    /// The target's append-only file.
    InAof,
    /// One of the replicas of the target's group.
    AtReplica,
    /// This many replicas, because clients were told that their writes are on as many.
    AtReplicas(u32),
}

/// What a move to the group has to wait for.
fn needed(rules: &Rules, target: &GroupMaster) -> impl Iterator<Item = Safe> {
    // A stronger level includes the weaker ones: a failover does not read the file.
    let in_aof = (rules.durability == Durability::Aof).then_some(Safe::InAof);
    let by_setting = rules.durability != Durability::None && target.has_replicas;
    let at_replicas = match target.acks {
        0 => by_setting.then_some(Safe::AtReplica),
        acks => Some(Safe::AtReplicas(acks)),
    };
    in_aof.into_iter().chain(at_replicas)
}

/// Whether a move to the group has to wait for anything.
pub(super) fn is_needed(rules: &Rules, target: &GroupMaster) -> bool {
    needed(rules, target).next().is_some()
}

impl<M: Member, S: Servers, N: Net> Mover<'_, M, S, N> {
    /// Waits until everything that the target has received so far is safe there.
    pub(super) async fn settle(
        &self,
        link: &mut Link<N::Connection>,
        rules: &Rules,
        target: &GroupMaster,
    ) -> Result<(), Trouble> {
        for safe in needed(rules, target) {
            self.settle_there(link, rules, target, safe).await?;
        }
        Ok(())
    }

    /// The same, but only for its replicas.
    pub(super) async fn settle_on_replicas(
        &self,
        link: &mut Link<N::Connection>,
        rules: &Rules,
        target: &GroupMaster,
    ) -> Result<(), Trouble> {
        for safe in needed(rules, target).filter(|safe| *safe != Safe::InAof) {
            self.settle_there(link, rules, target, safe).await?;
        }
        Ok(())
    }

    /// Whether enough of a group's own replicas have run everything up to `receipt`. WAIT also
    /// counts replicas outside the group, and those that skip commands.
    pub(super) async fn is_on_own_replicas(
        &self,
        master: &Link<N::Connection>,
        target: &GroupMaster,
        receipt: &pb::Receipt,
    ) -> Result<bool, Trouble> {
        let group = target.group;
        if self.expected_replica(group).await?.is_none() {
            return Ok(true);
        }
        let servers =
            self.member.read_stale(move |state| plan::replica_records(state, group)).await?;
        let has_all = async |server: &pb::Server| {
            let mut link = visit_replica(self.net, server, self.password).await?;
            let info = link.info(&["replication", "stats"]).await?;
            let replication = &info.replication;
            // Before Redis 4.0 there is no replication id.
            let is_same = [replication.id.as_deref().unwrap_or_default(), ""]
                .contains(&&*receipt.replication_id);
            match is_incomplete(&info, server) {
                true => Err(unfit!(link, ReplicaSkipped {})),
                false if is_same && replication.data_offset() >= Some(receipt.offset) => Ok(true),
                false if replication.is_linked() => Ok(false),
                false => Err(unfit!(link, ReplicaUnlinked {})),
            }
        };
        let answers = join_all(servers.iter().map(has_all)).await;
        let wanted = target.acks.max(1) as usize;
        if answers.iter().flatten().count() < wanted {
            let failure = answers.into_iter().find_map(Result::err);
            return Err(failure.unwrap_or_else(|| unfit!(master, TooFewReplicas {})));
        }
        Ok(answers.iter().filter(|answer| **answer == Ok(true)).count() >= wanted)
    }

    /// A replica that a group should have online. A server that was only added, and has never been
    /// made a replica, has never protected the group's data.
    pub(super) async fn expected_replica(&self, group: u32) -> Result<Option<String>, Trouble> {
        let counts = |server: &&pb::Server| {
            server.has_followed || server.deposed.is_some() || server.sync.is_some()
        };
        let first = move |state: &pb::State| {
            Some(state.groups.get(&group)?.servers.iter().skip(1).find(counts)?.address.clone())
        };
        Ok(self.member.read_stale(first).await?)
    }

    /// Makes a write, so that the next WAIT covers all earlier writes of any connection.
    pub(super) fn marker(&self) -> Request {
        request(&["EVAL", COUNT_ACKS, "1", ACKS_KEY])
    }

    async fn settle_there(
        &self,
        link: &mut Link<N::Connection>,
        rules: &Rules,
        target: &GroupMaster,
        safe: Safe,
    ) -> Result<(), Trouble> {
        let count_min = if let Safe::AtReplicas(count) = safe { count as usize } else { 1 };
        let group = target.group;
        let own = move |state: &pb::State| match safe {
            Safe::InAof => None,
            // A replica that joins the in-sync set later gets these keys first.
            Safe::AtReplica if in_sync::awaited_acks(state, state.groups.get(&group)?) == 0 => {
                own_replicas::all_of(state.groups.get(&group)?)
            }
            Safe::AtReplica | Safe::AtReplicas(_) => {
                own_replicas::of(state, state.groups.get(&group)?)
            }
        };
        let distance = self.distance([target.address.as_str()].into_iter());
        let most = distance.barrier(WAIT_MAX.min(rules.deadline));
        let until = self.net.now() + most;
        let (mut wait, mut outside) = (Wait::after(self.marker()), 0);
        loop {
            let own = self.member.read_stale(own).await?;
            let (counted, listed) = match safe {
                Safe::InAof => (wait.for_file(link, WAIT_EACH).await?, Vec::new()),
                _ => wait.for_replicas(link, count_min + outside, WAIT_EACH).await?,
            };
            let online = listed.len();
            outside = own.map_or(0, |own| own_replicas::outside(&own, listed, counted));
            if counted >= count_min + outside {
                return Ok(());
            }
            if safe == Safe::AtReplica && online <= outside {
                let Some(replica) = self.expected_replica(group).await? else { return Ok(()) };
                let address = replica.clone();
                let is_away = move |state: &pb::State| maintenance::has_server(state, &address);
                return Err(match self.member.read_stale(is_away).await? {
                    true => unfit!(link, ReplicaInMaintenance { replica }),
                    false => unfit!(link, NoReplicaOnline { group, quoted: word(&replica) }),
                });
            }
            if self.net.now() >= until {
                let time = format!("{most:.1?}");
                return Err(match safe {
                    Safe::InAof => unfit!(link, AofLate { time }),
                    Safe::AtReplica => unfit!(link, ReplicasLate { time }),
                    Safe::AtReplicas(_) if online < count_min => unfit!(link, TooFewReplicas {}),
                    Safe::AtReplicas(_) => unfit!(link, AcksLate { time }),
                });
            }
        }
    }
}

/// A wait for what a server has received so far, in several short requests.
pub(super) struct Wait {
    marker: Option<Request>,
    /// An offset of the server that includes the marker.
    offset: Option<u64>,
}

impl Wait {
    /// Takes the result of [`Mover::marker`].
    pub(super) fn after(marker: Request) -> Self {
        Self { marker: Some(marker), offset: None }
    }

    async fn ask<C: Connection>(
        &mut self,
        link: &mut Link<C>,
        requests: Vec<Request>,
        timeout: Duration,
    ) -> Result<Vec<Value>, Trouble> {
        let requests = self.marker.take().into_iter().chain(requests).collect();
        link.all_well_in(0, requests, CALL_MAX + timeout).await
    }

    /// 1 if it is in the append-only file within `timeout`.
    async fn for_file<C: Connection>(
        &mut self,
        link: &mut Link<C>,
        timeout: Duration,
    ) -> Result<usize, Trouble> {
        let wait = request(&["WAITAOF", "1", "0", &timeout.as_millis().to_string()]);
        Ok(count(self.ask(link, vec![wait], timeout).await?.pop()))
    }

    /// How many replicas have it within `timeout`, and the names and offsets of the online ones.
    pub(super) async fn for_replicas<C: Connection>(
        &mut self,
        link: &mut Link<C>,
        wanted: usize,
        timeout: Duration,
    ) -> Result<(usize, Vec<(String, u64)>), Trouble> {
        let wait = request(&["WAIT", &wanted.to_string(), &timeout.as_millis().to_string()]);
        let mut answers =
            self.ask(link, vec![wait, request(&["INFO", "replication"])], timeout).await?;
        let info = Replication::parse(&answers.pop().map(Value::into_text).unwrap_or_default());
        // Before Redis 7.2, each WAIT also waits for the writes that other clients have made since
        // the last one. A distant replica of a busy master never has these in time.
        self.offset = self.offset.or(info.offset.filter(|offset| *offset > 0));
        let listed = info.acknowledged();
        let has_it = listed.iter().filter(|(_, has)| self.offset.is_some_and(|it| *has >= it));
        Ok((count(answers.pop()).max(has_it.count()), listed))
    }
}

/// The first count in the answer of WAIT, or of WAITAOF, where it is the server itself.
fn count(answer: Option<Value>) -> usize {
    let count = match answer {
        Some(Value::Array(counts)) => counts.first().and_then(Value::integer),
        answer => answer.as_ref().and_then(Value::integer),
    };
    count.and_then(|count| usize::try_from(count).ok()).unwrap_or(0)
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_replica_that_is_still_syncing_is_not_online() {
        let followers = |info: &str| Replication::parse(info).online_replicas().count();
        let info = |state: &str| {
            format!(
                "role:master\r\nconnected_slaves:1\r\nslave0:ip=10.0.0.3,port=1,state={state},offset=0,lag=0\r\n"
            )
        };
        assert_eq!(followers(&info("online")), 1);
        assert_eq!(followers(&info("send_bulk")), 0);
        assert_eq!(followers("role:master\r\nconnected_slaves:0\r\n"), 0);
        assert_eq!(followers(&info("online").replace("port=1", "port=0")), 0, "it copies keys");
    }

    #[test]
    fn the_servers_own_file_counts_for_waitaof() {
        let both =
            |own, others| Some(Value::Array(vec![Value::Integer(own), Value::Integer(others)]));
        assert_eq!((count(both(1, 0)), count(both(0, 2))), (1, 0));
        assert_eq!((count(Some(Value::Integer(2))), count(Some(Value::Nil))), (2, 0));
    }
}
