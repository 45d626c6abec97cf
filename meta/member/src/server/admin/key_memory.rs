//! The memory that keys use, by database and pattern, from a sample of one server of each group.

use std::collections::BTreeMap;

use codis_problems::{Notes as _, Problem, problem};
use codis_proto::admin::v1 as api;
use codis_proto::meta::v1 as pb;
use codis_reconcile::OperationError;
use codis_reconcile::moves::{KeyChoice, KeyFigures, KeyUsage};
use codis_state::placement::{Placement, parent_prefix};
use codis_state::placement_rules::groups_with_slots;
use futures_util::{StreamExt as _, stream};
use tonic::{Request, Status};

use super::owners::KeyOwners;
use super::{groups, view};
use crate::load::shown;
use crate::server::serving::Serving;

/// About how many names are read in all, and how many of each group at least. So the time does not
/// grow with the keys.
const NAMES_MAX: f64 = 1e6;
const NAMES_MIN: u64 = 5000;

/// How many servers are read at a time.
const SERVERS_MAX: usize = 16;

/// A pattern with less than this part of both the keys and the bytes joins a shorter one.
const SHARE_MIN: f64 = 0.002;

/// A replica that is further behind may lack keys, in milliseconds.
const LAG_MS_MAX: u64 = 5000;

pub(super) async fn estimate(
    serving: &Serving,
    _: Request<api::EstimateMemoryRequest>,
) -> Result<api::MemoryEstimate, Status> {
    let _alone = serving.measuring.lock().await;
    let facts = groups::facts(serving).await?;
    let data = serving.node.read(|state| state.data().clone()).await?;
    let owners = KeyOwners::of(&data);
    let placement = Placement::of(&owners.rules).map_err(Status::internal)?;
    let groups =
        Vec::from_iter(groups_with_slots(&data).iter().filter_map(|id| data.groups.get(id)));
    let keys = |group: &pb::Group| {
        let known = group.servers.iter().filter_map(|server| facts.get(&server.address));
        known.map(|facts| facts.keys).max().unwrap_or(0) as f64
    };
    let total = groups.iter().map(|group| keys(group)).sum::<f64>().max(1.0);
    let reads = Vec::from_iter(groups.iter().map(|group| {
        // The counts may be from before a bulk load.
        let share = (keys(group) / total).max(1.0 / groups.len() as f64);
        let names_max = ((NAMES_MAX * share) as u64).max(NAMES_MIN);
        let owned = Vec::from_iter(owners.groups.iter().map(|owner| *owner == group.id));
        let (placement, facts) = (&placement, &*facts);
        async move {
            read(serving, group, facts, KeyChoice { placement, owned: &owned, names_max }).await
        }
    }));
    let (mut estimate, mut prefixes) = (api::MemoryEstimate::default(), Prefixes::new());
    for found in stream::iter(reads).buffered(SERVERS_MAX).collect::<Vec<_>>().await {
        match found {
            Ok((server, usage)) => {
                estimate.keys_read += usage.keys_read;
                estimate.keys_measured += usage.keys_measured;
                estimate.used_memory_bytes += usage.used_bytes;
                estimate.servers.push(server.to_owned());
                usage.prefixes.into_iter().for_each(|(key, more)| add(&mut prefixes, key, more));
            }
            Err(problem) => estimate.note(*problem),
        }
    }
    let mut databases = Prefixes::new();
    prefixes.iter().for_each(|(key, more)| add(&mut databases, (key.0, Vec::new()), *more));
    estimate.patterns = listed(without_small(prefixes, &databases));
    estimate.databases = listed(databases);
    Ok(estimate)
}

/// Reads a replica that is up to date, or else the master.
async fn read<'a>(
    serving: &Serving,
    group: &'a pb::Group,
    facts: &view::Facts,
    choice: KeyChoice<'_>,
) -> Result<(&'a str, KeyUsage), Box<Problem>> {
    let master = group.servers.first().map_or("", |master| &master.address);
    let is_current = |server: &&pb::Server| {
        let is_linked = |it: &api::ServerFacts| {
            it.master_link_up && it.master_addr.eq_ignore_ascii_case(master) && it.problem.is_none()
        };
        let facts = facts.get(&server.address);
        !server.incomplete && facts.is_some_and(|it| is_linked(it) && it.lag_ms < LAG_MS_MAX)
    };
    if let Some(replica) = group.servers.iter().skip(1).find(is_current)
        && let Ok(usage) = serving.servers.key_usage(&replica.address, choice).await
    {
        return Ok((&replica.address, usage));
    }
    let usage = serving.servers.key_usage(master, choice).await;
    let missing = |reason: OperationError| {
        Box::new(problem!(ServerNotRead { server: master, group: group.id, reason }))
    };
    Ok((master, usage.map_err(missing)?))
}

/// By database and prefix.
type Prefixes = BTreeMap<(u32, Vec<u8>), KeyFigures>;

fn add(prefixes: &mut Prefixes, key: (u32, Vec<u8>), more: KeyFigures) {
    prefixes.entry(key).or_default().iter_mut().zip(more).for_each(|(sum, more)| *sum += more);
}

/// Names that are not known as ids make a prefix each. These add up in the prefix before them.
fn without_small(mut prefixes: Prefixes, databases: &Prefixes) -> Prefixes {
    let totals = [0, 1].map(|figure| databases.values().map(|it| it[figure].value).sum::<f64>());
    let mut kept = Prefixes::new();
    // A prefix is sorted before all longer ones.
    while let Some(((database, prefix), figures)) = prefixes.pop_last() {
        let is_small = |figure: usize| figures[figure].value < SHARE_MIN * totals[figure];
        match is_small(0) && is_small(1) && !prefix.is_empty() {
            true => add(&mut prefixes, (database, parent_prefix(&prefix).to_vec()), figures),
            false => add(&mut kept, (database, prefix), figures),
        }
    }
    kept
}

/// The largest first.
fn listed(prefixes: Prefixes) -> Vec<api::memory_estimate::Usage> {
    let one = |((database, prefix), figures): ((u32, Vec<u8>), KeyFigures)| {
        let [keys, bytes, lasting_keys] = figures.map(|it| it.value.round() as u64);
        let [keys_error, bytes_error, lasting_keys_error] =
            figures.map(|it| (2.0 * it.variance.sqrt()).round() as u64);
        let pattern = shown(&[&prefix[..], b"*"].concat(), usize::MAX);
        api::memory_estimate::Usage {
            database,
            pattern,
            bytes,
            bytes_error,
            keys,
            keys_error,
            lasting_keys,
            lasting_keys_error,
        }
    };
    let mut all = Vec::from_iter(prefixes.into_iter().map(one));
    all.sort_by_key(|usage| std::cmp::Reverse(usage.bytes));
    all
}

#[cfg(test)]
mod tests {
    use super::*;
    use codis_reconcile::moves::Estimate;

    #[test]
    fn many_small_patterns_join_the_one_before_them_and_leave_its_siblings() {
        let figures = |value| [Estimate { value, variance: 0.0 }; 3];
        let pages = (0..900).map(|page| (format!("shop:page:p{page}:"), 1.0));
        let all = pages.chain([("shop:order:".to_owned(), 100.0)]);
        let all = all.map(|(prefix, value)| ((0, prefix.into_bytes()), figures(value))).collect();
        let found = listed(without_small(all, &[((0, Vec::new()), figures(1000.0))].into()));
        let found = Vec::from_iter(found.iter().map(|usage| (&*usage.pattern, usage.bytes)));
        assert_eq!(found, [("shop:page:*", 900), ("shop:order:*", 100)]);
    }
}
