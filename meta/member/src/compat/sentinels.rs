//! Redis Sentinel in Codis's JSON. The sentinels are queried when the page is requested.

use std::collections::BTreeMap;

use api::admin_server::Admin as _;
use codis_proto::admin::v1 as api;
use futures_util::future::join_all;
use serde::Serialize;
use tonic::{Request, Status};

use super::shapes::RemoteError;
use crate::server::serving::{Services, Serving};
use codis_raft::node::unix_ms;
use codis_reconcile::{OperationResult, SentinelSeen};

/// The fields that SENTINEL MASTERS and SENTINEL SLAVES report about a server.
type Fields = BTreeMap<String, String>;

#[derive(Default, Serialize)]
pub(super) struct Sentinels {
    model: Model,
    stats: BTreeMap<String, Stats>,
    /// The master of each group, according to most sentinels.
    masters: BTreeMap<u32, String>,
}

#[derive(Default, Serialize)]
struct Model {
    #[serde(skip_serializing_if = "Vec::is_empty")]
    servers: Vec<String>,
    out_of_sync: bool,
}

#[derive(Serialize)]
struct Stats {
    #[serde(skip_serializing_if = "BTreeMap::is_empty")]
    stats: Fields,
    #[serde(skip_serializing_if = "Option::is_none")]
    error: Option<RemoteError>,
    #[serde(skip_serializing_if = "BTreeMap::is_empty")]
    sentinel: BTreeMap<String, Monitored>,
    unixtime: u64,
}

/// A master with its replicas, as a sentinel reports them.
#[derive(Serialize)]
pub(super) struct Monitored {
    master: Fields,
    #[serde(skip_serializing_if = "Vec::is_empty")]
    slaves: Vec<Fields>,
}

impl Sentinels {
    /// Queries the sentinels that are listed in the leader's status.
    pub(super) async fn of(services: &Services, status: &api::Status) -> Result<Self, Status> {
        let servers = status.sentinels.clone();
        if servers.is_empty() {
            return Ok(Self::default());
        }
        let listed = services.list_sentinels(Request::new(api::ListSentinelsRequest {})).await?;
        let mut sentinels = listed.into_inner().sentinels.into_iter();
        let out_of_sync = sentinels.any(|sentinel| !sentinel.trouble.is_empty());
        let serving = services.begun()?;
        let seen = join_all(servers.iter().map(|one| serving.servers.observe_sentinel(one))).await;
        let masters = elected(seen.iter().flatten(), &runs(status));
        let stats = servers.iter().cloned().zip(seen.into_iter().map(Stats::of)).collect();
        Ok(Self { model: Model { servers, out_of_sync }, stats, masters })
    }
}

impl Stats {
    fn of(seen: OperationResult<SentinelSeen>) -> Self {
        let unixtime = unix_ms() / 1000;
        match seen {
            Ok(seen) => {
                let sentinel = masters(&seen);
                Self { stats: seen.info, error: None, sentinel, unixtime }
            }
            Err(why) => {
                let error = Some(RemoteError::new(why));
                Self { stats: Fields::new(), error, sentinel: BTreeMap::new(), unixtime }
            }
        }
    }
}

/// The addresses of the servers by their run ids.
fn runs<'a>(status: &'a api::Status) -> BTreeMap<String, &'a str> {
    let groups = status.groups.iter().flat_map(|groups| &groups.groups);
    let servers = groups.flat_map(|group| &group.servers);
    let run = |server: &'a api::Server| {
        let run = codis_reconcile::info_of(server.facts.as_ref()?).process.run_id?;
        Some((run, server.addr.as_str()))
    };
    servers.filter_map(run).collect()
}

/// The master of each group according to most sentinels, with the address that the group uses for
/// it.
fn elected<'a>(
    sentinels: impl Iterator<Item = &'a SentinelSeen>,
    runs: &BTreeMap<String, &str>,
) -> BTreeMap<u32, String> {
    let mut votes = BTreeMap::<u32, BTreeMap<String, usize>>::new();
    for (name, master) in sentinels.flat_map(|sentinel| &sentinel.masters) {
        let field = |name: &str| master.get(name).map_or("", String::as_str);
        let group = name.rsplit_once('-').and_then(|(_, group)| group.parse().ok());
        let Some(group) = group else { continue };
        let address = runs.get(field("runid")).map(|address| (*address).to_owned());
        let address = address.unwrap_or_else(|| format!("{}:{}", field("ip"), field("port")));
        *votes.entry(group).or_default().entry(address).or_default() += 1;
    }
    let winner = |votes: BTreeMap<String, usize>| votes.into_iter().max_by_key(|(_, count)| *count);
    votes.into_iter().filter_map(|(group, votes)| Some((group, winner(votes)?.0))).collect()
}

/// Queries a sentinel of the product. Other addresses are refused.
pub(super) async fn look(serving: &Serving, addr: &str) -> Result<SentinelSeen, Status> {
    let address = addr.to_owned();
    let known = serving.node.read(move |state| state.data().sentinels.contains_key(&address));
    if !known.await? {
        let why = format!("{addr:?} is not a sentinel of this product: see the list of sentinels");
        return Err(Status::not_found(why));
    }
    serving.servers.observe_sentinel(addr).await.map_err(Status::unavailable)
}

/// The masters with their replicas, by name.
pub(super) fn masters(seen: &SentinelSeen) -> BTreeMap<String, Monitored> {
    let one = |(name, master): (&String, &Fields)| {
        let slaves = seen.replicas.get(name).cloned().unwrap_or_default();
        (name.clone(), Monitored { master: master.clone(), slaves })
    };
    seen.masters.iter().map(one).collect()
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn the_master_of_a_group_is_the_one_that_most_sentinels_name() {
        let seen = |port: &str, run: &str| {
            let fields = [("ip", "10.0.0.1"), ("port", port), ("runid", run)];
            let master = fields.map(|(name, value)| (name.to_owned(), value.to_owned())).into();
            let masters = [("my-demo-7".to_owned(), master)].into();
            SentinelSeen { masters, ..SentinelSeen::default() }
        };
        let seen = [seen("1", "a"), seen("2", "b"), seen("2", "b")];
        let by = |runs: &[(&'static str, &'static str)]| {
            elected(seen.iter(), &runs.iter().map(|(run, at)| (run.to_string(), *at)).collect())
        };
        assert_eq!(by(&[]), [(7, "10.0.0.1:2".to_owned())].into());
        assert_eq!(by(&[("b", "redis-b:2")]), [(7, "redis-b:2".to_owned())].into());
    }
}
