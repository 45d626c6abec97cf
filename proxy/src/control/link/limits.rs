//! Divides this proxy's share of the users' limits among its shards, and reports their demand to
//! the leader.

use super::Shared;
use crate::control::state::State;
use codis_dataplane::messages::ShardMessage;
use codis_dataplane::users::CentralUsers;
use codis_member::users::shares;
use codis_proto::link::v1::{Demand, Shares, UserDemand};
use std::sync::Arc;
use std::time::Duration;
use tokio::time::sleep;

/// The time between divisions: usually, and at least.
const PERIOD: Duration = Duration::from_millis(250);
const PERIOD_MIN: Duration = Duration::from_millis(10);

/// Divides the limits for as long as the process runs. It sleeps while no user has any.
pub(super) async fn divide(state: Arc<State>, shared: Arc<Shared>) {
    let (mut topology, mut granted) = (state.topologies(), shared.shares.subscribe());
    // What the last division was made from.
    let (mut last, mut period) = (None, PERIOD);
    loop {
        let users = topology.borrow_and_update().users.clone();
        if users.limited().next().is_none() {
            shared.shares.send_replace(Shares::default());
            shared.demand.send_if_modified(|old| !std::mem::take(old).users.is_empty());
            last = None;
            if topology.changed().await.is_err() {
                return;
            }
            continue;
        }
        // Without the demand of every shard, the shares stay.
        let demands = state.shards.ask_all(ShardMessage::Demand).await.complete().ok();
        let inputs = demands.map(|demands| (users, granted.borrow_and_update().clone(), demands));
        if let Some(inputs) = inputs.filter(|inputs| last.as_ref() != Some(inputs)) {
            let (users, own, demands) = last.insert(inputs);
            let (demand, of_shards) = division(users, own, demands);
            for (shard, shares) in of_shards.into_iter().enumerate() {
                // An error means that the shard has ended.
                let _ = state.shards.tell(shard, ShardMessage::Shares(shares));
            }
            // Free connections move in two steps: they are taken back, and then given.
            let is_moving = |(name, user): (&String, &UserDemand)| {
                let own = own.users.get(name).map(|share| share.connections);
                user.connections_waiting > 0
                    || own.is_some_and(|own| user.connections_allowed > own.max(user.connections))
            };
            period = if demand.users.iter().any(is_moving) { 2 * PERIOD_MIN } else { PERIOD };
            shared.demand.send_if_modified(|old| std::mem::replace(old, demand) != *old);
        }
        sleep(PERIOD_MIN).await;
        tokio::select! {
            () = sleep(period - PERIOD_MIN) => {}
            () = state.short.notified() => {}
            _ = granted.changed() => {}
            _ = topology.changed() => {}
        }
    }
}

/// The proxy's demand, and the shares of each shard.
fn division(users: &CentralUsers, granted: &Shares, shards: &[Demand]) -> (Demand, Vec<Shares>) {
    let (mut all, mut of_shards) = (Demand::default(), vec![Shares::default(); shards.len()]);
    for (name, limits) in users.limited() {
        let own = granted.users.get(name).copied();
        let own = own.unwrap_or_else(|| shares::equal(limits, users.proxies()));
        let demand = |shard: &Demand| shard.users.get(name).copied().unwrap_or_default();
        let mut demands: Vec<UserDemand> = shards.iter().map(demand).collect();
        let divided = shares::divide(own, &demands);
        for ((shard, demand), share) in of_shards.iter_mut().zip(&mut demands).zip(divided) {
            shard.users.insert(name.to_owned(), share);
            demand.connections_allowed = demand.connections_allowed.max(share.connections);
        }
        let mut sum = shares::sum(&demands);
        sum.connections_allowed = sum.connections_allowed.max(own.connections);
        all.users.insert(name.to_owned(), sum);
    }
    (all, of_shards)
}
