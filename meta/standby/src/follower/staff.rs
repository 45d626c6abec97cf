//! Finds servers for the groups of the primary that the standby lacks.

use std::collections::BTreeSet;
use std::convert::Infallible;
use std::sync::Arc;
use std::time::Duration;

use codis_proto::meta::v1 as pb;
use codis_proto::standby::v1::supply::Heartbeat;
use codis_service::address::host_port;
use futures_util::future::join_all;
use pb::pairing_change::{Staff, Step};
use tokio::time::sleep;

use super::Session;
use super::model::servers_of;
use super::server::Inspected;
use crate::context::Context;
use crate::{Result, StandbyError};

/// How often the groups are compared, and how often while servers are lacking.
const LOOK_EVERY: Duration = Duration::from_millis(50);
const LOOK_EVERY_LACKING: Duration = Duration::from_millis(500);

pub(super) async fn run(session: Arc<Session>) -> Result<Infallible> {
    let (context, mut primary) = (&session.context, Heartbeat::default());
    loop {
        if let Some(heartbeat) = &session.model.lock().heartbeat {
            primary.clone_from(heartbeat);
        }
        let state = context.state();
        let lacks = |group: &u32| servers_of(&state, *group).is_empty();
        let mut missing = Vec::from_iter(primary.groups.keys().copied().filter(lacks));
        missing.sort_by_key(|group| !primary.owners.contains(group));
        let mut is_staffed = false;
        for step in steps(context, &state, &primary, &missing).await {
            match context.step(Step::Staff(step)).await {
                Err(StandbyError::Refused(_)) => continue,
                stepped => is_staffed = stepped.map(|_| true)?,
            }
            break;
        }
        if !is_staffed {
            let pause = if missing.is_empty() { LOOK_EVERY } else { LOOK_EVERY_LACKING };
            session.model.lock().unstaffed = missing;
            sleep(pause).await;
        }
    }
}

/// The ways to give the first of the `missing` groups servers, the best one first.
async fn steps(
    context: &Context,
    state: &pb::State,
    primary: &Heartbeat,
    missing: &[u32],
) -> Vec<Staff> {
    let Some(&group) = missing.first() else { return Vec::new() };
    let is_first_copy = context.pairing().moment.is_none();
    let is_unused = |it: &&pb::Group| {
        let has_slots = state.slots.iter().any(|slot| slot.group == it.id);
        !it.servers.is_empty()
            && !primary.groups.contains_key(&it.id)
            && (is_first_copy || !has_slots)
    };
    let unused = state.groups.values().filter(is_unused);
    let mut steps =
        Vec::from_iter(unused.map(|it| Staff { group, from_group: it.id, spares: Vec::new() }));
    let spares = empty_spares(context, state).await;
    // Each missing group gets one before any gets more.
    let count = spares.len().div_ceil(missing.len()).min(primary.groups[&group] as usize);
    let spares = spread(spares, count);
    steps.extend((!spares.is_empty()).then_some(Staff { group, from_group: 0, spares }));
    steps
}

async fn empty_spares(context: &Context, state: &pb::State) -> Vec<String> {
    let usable = state.spares.iter().filter(|(_, it)| !it.leaves && it.former.is_none());
    let if_empty = async |address: String| {
        let is_empty = Inspected::at(context, &address).await.is_ok_and(|it| it.keys() == 0);
        is_empty.then_some(address)
    };
    join_all(usable.map(|(address, _)| if_empty(address.clone())))
        .await
        .into_iter()
        .flatten()
        .collect()
}

/// Takes `count` servers, on different hosts as far as possible.
fn spread(mut servers: Vec<String>, count: usize) -> Vec<String> {
    let mut hosts = BTreeSet::new();
    let mut is_first =
        |it: &mut String| hosts.insert(host_port(it).map_or("", |it| it.0).to_owned());
    let firsts = Vec::from_iter(servers.extract_if(.., &mut is_first));
    firsts.into_iter().chain(servers).take(count).collect()
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn the_servers_of_a_group_share_a_host_only_if_they_must() {
        let servers = || ["a:1", "a:2", "b:1"].map(str::to_owned).to_vec();
        assert_eq!(spread(servers(), 2), ["a:1", "b:1"]);
        assert_eq!(spread(servers(), 3), ["a:1", "b:1", "a:2"]);
    }
}
