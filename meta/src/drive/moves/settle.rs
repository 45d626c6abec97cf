//! Waits until copies are stored as safely as required before the slots are handed over.

use std::time::Duration;

use codis_conventions::reserved::{ACKS_KEY, COUNT_ACKS, WAIT_KEY};

use super::link::{CALL_MAX, Link};
use super::plan::{Durability, Place, Rules};
use super::trouble::Trouble;
use super::{Member, Mover, Servers};
use crate::drive::redis::{Net, Value, request};

/// The timeout of one WAIT on the target, and the limit for all of them.
const WAIT_MS: &str = "100";
const WAIT_MAX: Duration = Duration::from_secs(2);

/// For this long, a target without a connected replica is treated as having none.
const ALONE: Duration = Duration::from_secs(1);

/// What must have the copies before the slots are handed over.
#[derive(Clone, Copy, PartialEq, Eq)]
enum Safe {
    /// The target's append-only file.
    InAof,
    /// One of the target's replicas, unless all are gone.
    AtReplica,
    /// This many replicas, because clients were told that their writes are on as many.
    AtReplicas(u32),
}

/// What a move to the group has to wait for.
fn needed(rules: &Rules, target: &Place) -> impl Iterator<Item = Safe> {
    let by_setting = match rules.durability {
        Durability::Replica => (target.has_replicas && target.acks == 0).then_some(Safe::AtReplica),
        Durability::Aof => Some(Safe::InAof),
        Durability::None => None,
    };
    let by_acks = (target.acks > 0).then_some(Safe::AtReplicas(target.acks));
    by_setting.into_iter().chain(by_acks)
}

/// Whether a move to the group has to wait for anything.
pub(super) fn is_needed(rules: &Rules, target: &Place) -> bool {
    needed(rules, target).next().is_some()
}

impl<M: Member, S: Servers, N: Net> Mover<'_, M, S, N> {
    /// Waits until everything that the target has received so far is safe there. Until the given
    /// moment, which is updated, it is treated as having no replicas.
    pub(super) async fn settle(
        &self,
        (link, alone_until): (&mut Link<N::Connection>, &mut Duration),
        rules: &Rules,
        target: &Place,
    ) -> Result<(), Trouble> {
        for safe in needed(rules, target) {
            self.settle_there((&mut *link, &mut *alone_until), rules, target, safe).await?;
        }
        Ok(())
    }

    async fn settle_there(
        &self,
        (link, alone_until): (&mut Link<N::Connection>, &mut Duration),
        rules: &Rules,
        target: &Place,
        safe: Safe,
    ) -> Result<(), Trouble> {
        if safe == Safe::AtReplica && self.net.now() < *alone_until {
            return Ok(());
        }
        // Proxies of cluster version 1 do not hide the other key from clients.
        let key = if self.hosts.is_v1 { WAIT_KEY } else { ACKS_KEY };
        let marker = request(&["EVAL", COUNT_ACKS, "1", key]);
        let count_min = if let Safe::AtReplicas(count) = safe { count } else { 1 };
        let wait = match safe {
            Safe::InAof => request(&["WAITAOF", "1", "0", WAIT_MS]),
            _ => request(&["WAIT", &count_min.to_string(), WAIT_MS]),
        };
        let most = WAIT_MAX.min(rules.deadline);
        let until = self.net.now() + most;
        let mut asked = vec![marker, wait.clone()];
        loop {
            let answer = link.all_well_in(0, asked, CALL_MAX).await?.pop();
            if count(answer) >= i64::from(count_min) {
                return Ok(());
            }
            if safe == Safe::AtReplica && !has_online_replica(link).await? {
                *alone_until = self.net.now() + ALONE;
                return Ok(());
            }
            if self.net.now() >= until {
                let (what, why) = match safe {
                    Safe::InAof => ("its append-only file", "migration_durability"),
                    Safe::AtReplica => ("its replicas", "migration_durability"),
                    Safe::AtReplicas(_) => ("enough replicas", "write_acks"),
                };
                return Err(Trouble::Unfit(format!(
                    "{} has received keys, but {what} did not catch up within {most:?} ({why})",
                    target.address
                )));
            }
            asked = vec![wait.clone()];
        }
    }
}

/// The first count in the answer of WAIT, or of WAITAOF, where it is the server itself.
fn count(answer: Option<Value>) -> i64 {
    match answer {
        Some(Value::Array(counts)) => counts.first().and_then(Value::integer).unwrap_or(0),
        answer => answer.as_ref().and_then(Value::integer).unwrap_or(0),
    }
}

async fn has_online_replica<C: crate::drive::redis::Connection>(
    link: &mut Link<C>,
) -> Result<bool, Trouble> {
    let info = link.all_well(vec![request(&["INFO", "replication"])]).await?.pop();
    let info = info.and_then(Value::into_bytes).unwrap_or_default();
    Ok(is_followed(&String::from_utf8_lossy(&info)))
}

/// Whether there is a replica that has the data. Processes that copy keys follow the server too,
/// but report no port.
fn is_followed(info: &str) -> bool {
    let is_one = |line: &str| {
        line.starts_with("slave") && line.contains("state=online") && !line.contains("port=0,")
    };
    info.lines().any(is_one)
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_replica_that_is_still_syncing_is_not_waited_for() {
        let info = |state: &str| {
            format!(
                "role:master\r\nconnected_slaves:1\r\nslave0:ip=10.0.0.3,port=1,state={state},offset=0,lag=0\r\n"
            )
        };
        assert!(is_followed(&info("online")));
        assert!(!is_followed(&info("send_bulk")));
        assert!(!is_followed("role:master\r\nconnected_slaves:0\r\n"));
        assert!(!is_followed(&info("online").replace("port=1", "port=0")), "it copies keys");
    }

    #[test]
    fn the_servers_own_file_counts_for_waitaof() {
        let both =
            |own, others| Some(Value::Array(vec![Value::Integer(own), Value::Integer(others)]));
        assert_eq!((count(both(1, 0)), count(both(0, 2))), (1, 0));
        assert_eq!((count(Some(Value::Integer(2))), count(Some(Value::Nil))), (2, 0));
    }
}
