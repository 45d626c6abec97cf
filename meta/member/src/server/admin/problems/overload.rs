//! Servers that proxies report as overloaded.

use codis_problems::{Problem, problem, role};
use codis_proto::admin::v1 as api;
use codis_proto::link::v1::{LoadShare, Overload};

use super::groups;
use crate::load;

/// Below this share of a server's time, the requests of proxies do not explain its late replies.
const OWN_PER_MILLE_MIN: u32 = 200;

/// One problem for each such server.
pub(super) fn overloaded(status: &api::Status) -> Vec<Problem> {
    let proxies = status.proxies.iter().flat_map(|all| &all.proxies).filter(|it| it.connected);
    let reports = proxies.flat_map(|proxy| &proxy.stats).flat_map(|stats| &stats.overloads);
    let problem = |Overload { address: server, waiting, commands, clients }| {
        let (group, place) = groups(status).find_map(|group| {
            Some((group.gid, group.servers.iter().position(|it| it.addr == server)?))
        })?;
        let role = role(place == 0);
        if commands.iter().map(|it| it.per_mille).sum::<u32>() < OWN_PER_MILLE_MIN {
            return Some(problem!(ServerSlow { role, server, group }));
        }
        let (commands, clients) = (listed(&commands).to_uppercase(), listed(&clients));
        Some(problem!(ServerOverloaded { role, server, group, waiting, commands, clients }))
    };
    load::overloads(reports).into_iter().filter_map(problem).collect()
}

/// For example, `lpos (93 %), del (2 %)`.
fn listed(shares: &[LoadShare]) -> String {
    let one = |it: &LoadShare| format!("{} ({} %)", it.name, it.per_mille.div_ceil(10).min(100));
    shares.iter().map(one).collect::<Vec<_>>().join(", ")
}
