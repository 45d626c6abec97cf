//! Finds the parts of a product, as it is now or as a plan leaves it.

use std::collections::{BTreeMap, BTreeSet};
use std::sync::Arc;

use codis_problems::{Problem, problem};
use codis_proto::admin::v1 as api;
use codis_proto::meta::v1 as pb;
use codis_raft::node::{Gone, Node};
use codis_reconcile::{Machines, Observation, Polled};
use codis_service::names::Names;
use codis_state::in_sync::{self, Membership};
use codis_state::settings::{self, Setting};
use codis_state::spares::members;

use super::{Kind, Part, Process, judge};
use crate::server::serving::Serving;

/// The last answer of a server, by its address.
pub(in crate::server) type Facts<'a> = &'a dyn Fn(&str) -> Option<&'a Observation>;

/// What the leader knows about the processes that are no servers.
#[derive(Debug, Default)]
pub(in crate::server) struct Surroundings {
    pub(in crate::server) machines: Machines,
    /// The voters, each with its address if it works.
    pub(super) voters: BTreeMap<u64, Option<String>>,
    pub(super) silent_sentinels: BTreeSet<String>,
}

/// The addresses of members, proxies and sentinels.
async fn addresses(node: &Node) -> Result<Vec<String>, Gone> {
    let mut all: Vec<String> = node
        .read_stale(|state| {
            let proxies = state.data().proxies.values().map(|it| &it.proxy_addr);
            proxies.chain(state.data().sentinels.keys()).cloned().collect()
        })
        .await?;
    all.extend(node.status().await?.addresses.into_values());
    Ok(all)
}

/// Resolves the host names among these addresses while this member leads.
pub(in crate::server) async fn follow_names(node: Node, names: Arc<Names>) {
    let in_use = async || {
        let leads = node.standing().borrow().leads;
        if leads { addresses(&node).await.unwrap_or_default() } else { Vec::new() }
    };
    names.follow(in_use).await;
}

impl Surroundings {
    pub(in crate::server) async fn of(serving: &Serving) -> Result<Self, Gone> {
        let mut machines = Machines::polled(&serving.servers.polled());
        for address in addresses(&serving.node).await? {
            let known = serving.hosts.known(&address);
            let first = known.iter().min_by_key(|it| it.is_ipv6());
            first.inspect(|it| machines.learn(&address, it.ip()));
        }
        let raft = serving.node.status().await?;
        let (members, proxies) = serving
            .node
            .read_stale(|state| {
                let proxies = state.data().proxies.values();
                let proxies = proxies.map(|it| (it.token.clone(), it.proxy_addr.clone()));
                (state.data().members_seen.clone(), Vec::from_iter(proxies))
            })
            .await?;
        for (id, address) in &raft.addresses {
            members.get(id).inspect(|member| machines.announce(address, &member.machine));
        }
        for (token, address) in proxies {
            let (.., stats) = serving.links.seen_briefly(&token);
            stats.inspect(|stats| machines.announce(&address, &stats.machine));
        }
        let works = |id: &u64| *id == raft.id || raft.progress.get(id).is_some_and(|it| it.active);
        let address = |id: &u64| raft.addresses.get(id).cloned().unwrap_or_default();
        let voters = raft.voters.iter().map(|id| (*id, works(id).then(|| address(id)))).collect();
        let sentinels = serving.servers.sentinels();
        let silent = sentinels.iter().filter(|(_, it)| !it.trouble.is_empty());
        let silent_sentinels = silent.map(|(address, _)| address.clone()).collect();
        Ok(Self { machines, voters, silent_sentinels })
    }

    /// The members, the proxies if any has registered, and the sentinels.
    fn parts(&self, data: &pb::State) -> Vec<Part> {
        let process = |address: &str, zone: &str| Process {
            machine: self.machines.of(address).to_owned(),
            zone: zone.to_owned(),
            can_lead: true,
        };
        let part = |kind, processes, needed| Part { kind, processes, needed: (needed, needed) };
        let zone = |id| data.members_seen.get(id).map_or("", |it| &it.zone);
        let voters =
            self.voters.iter().filter_map(|(id, it)| Some(process(it.as_ref()?, zone(id))));
        let all = self.voters.len();
        let mut parts = vec![part(Kind::Members(all), voters.collect(), all / 2 + 1)];
        let online = data.proxies.values().filter(|it| it.presence() == pb::Presence::Online);
        let proxies: Vec<_> = online.map(|it| process(&it.proxy_addr, &it.datacenter)).collect();
        parts.extend((!data.proxies.is_empty()).then(|| part(Kind::Proxies, proxies, 1)));
        if !data.sentinels.is_empty() {
            let quorum = settings::number(data, Setting::SentinelQuorum) as usize;
            let working = data.sentinels.keys().filter(|it| !self.silent_sentinels.contains(*it));
            let processes = working.map(|address| process(address, "")).collect();
            parts.push(part(Kind::Sentinels, processes, quorum.max(data.sentinels.len() / 2 + 1)));
        }
        parts
    }

    /// Why the members, proxies or sentinels cannot do without a machine while `others` are down.
    pub(in crate::server) fn need(
        &self,
        data: &pb::State,
        (machine, others): (&str, &[&str]),
    ) -> Vec<Problem> {
        let is_lost = |it: &Process| it.machine == machine || others.contains(&&*it.machine);
        let mut parts = self.parts(data);
        parts.retain(|part| part.processes.iter().any(|it| it.machine == machine));
        let problem = |part: &Part| {
            let count = part.fails_with(is_lost)?;
            Some(match part.kind {
                Kind::Members(total) => problem!(StopLeavesNoMajority { count, total }),
                Kind::Sentinels => problem!(StopLeavesNoQuorum { count }),
                Kind::Proxies | Kind::Group(_) => problem!(StopLeavesNoProxy {}),
            })
        };
        parts.iter().filter_map(problem).collect()
    }

    /// What the product survives with the servers that work now.
    pub(in crate::server) fn survival(
        &self,
        data: &pb::State,
        poll: &BTreeMap<String, Polled>,
    ) -> Option<api::Survival> {
        let facts = |address: &str| poll.get(address).map(|polled| &polled.last);
        let works = |group: &pb::Group, server: &pb::Server| {
            let membership = in_sync::membership(&in_sync::of(data, group), &server.address);
            let is_whole = membership == Membership::Member && !server.incomplete;
            let is_master = group.servers[0].address == server.address;
            poll.get(&server.address).is_some_and(|polled| match is_master {
                true => polled.is_serving(),
                false => is_whole && polled.answer().is_some_and(Observation::is_linked),
            })
        };
        let ids = data.slots.iter().map(|slot| slot.group).collect();
        judge_with(groups((data, ids), &facts, &self.machines, works), self.parts(data))
    }

    /// What it survives at the end of a plan.
    pub(in crate::server) fn survival_after(
        &self,
        after: &pb::State,
        facts: Facts<'_>,
    ) -> Option<api::Survival> {
        let mut others = self.parts(after);
        // Proxies that are all down would hide what the plan does.
        others.retain(|part| part.kind != Kind::Proxies || !part.processes.is_empty());
        judge_with(planned(after, facts, &self.machines), others)
    }
}

/// A product without slots has nothing to lose.
fn judge_with(groups: Vec<Part>, others: Vec<Part>) -> Option<api::Survival> {
    (!groups.is_empty()).then(|| judge([groups, others].concat()))
}

/// What the product survives now. Only the leader knows that.
pub(in crate::server) async fn now(serving: &Serving) -> Result<Option<api::Survival>, Gone> {
    let (surroundings, poll) = (Surroundings::of(serving).await?, serving.servers.polled());
    serving.node.read_stale(move |state| surroundings.survival(state.data(), &poll)).await
}

/// The groups that have slots after all moves, as if all their servers worked.
pub(super) fn planned(data: &pb::State, facts: Facts<'_>, machines: &Machines) -> Vec<Part> {
    let home = |slot: &pb::Slot| slot.action.as_ref().map_or(slot.group, |it| it.target);
    groups((data, data.slots.iter().map(home).collect()), facts, machines, |_, _| true)
}

/// The groups with these ids. `works` gets a server with its group.
fn groups(
    (data, ids): (&pb::State, BTreeSet<u32>),
    facts: Facts<'_>,
    machines: &Machines,
    works: impl Fn(&pb::Group, &pb::Server) -> bool,
) -> Vec<Part> {
    let fails_over =
        settings::number(data, Setting::FailoverAfter) > 0 || !data.sentinels.is_empty();
    let part = |group: &pb::Group| {
        let working = group.servers.iter().enumerate().filter(|(_, it)| works(group, it));
        let mut processes: Vec<_> = working
            .map(|(at, it)| Process {
                machine: machines.of(&it.address).to_owned(),
                zone: it.datacenter.clone(),
                can_lead: at == 0
                    || fails_over && facts(&it.address).is_none_or(Observation::may_be_master),
            })
            .collect();
        // Its failover has not ended, and may never do so.
        if group.servers.first().is_none_or(|master| !works(group, master)) {
            processes.clear();
        }
        let acks = settings::write_acks(data, group) as usize;
        let own = group.servers.iter().filter_map(|it| facts(&it.address)?.min_replicas()).max();
        let needed = 1 + acks.max(own.unwrap_or(0) as usize);
        // A failover must find one of the replicas that have confirmed the last write.
        let witnesses = match in_sync::acks(data, group) as usize {
            0 => 0,
            // With `auto`, a replica that does not work has left the in-sync set.
            1 if acks == 0 => processes.len().saturating_sub(1),
            acks => members(group).count().saturating_sub(acks),
        };
        Part { kind: Kind::Group(group.id), processes, needed: (needed, needed.max(witnesses)) }
    };
    ids.iter().filter_map(|id| data.groups.get(id)).map(part).collect()
}
