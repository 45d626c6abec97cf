//! The product's status for tools of Codis.
//!
//! codis-ha removes proxies and shuts down servers that this status calls broken. So the status
//! must not report a passing state: a new leader that has not seen everybody yet, or a change of a
//! master.

use std::time::Duration;

use codis_proto::admin::v1 as api;
use codis_proto::meta::v1::Presence;
use tokio::time::{Instant, sleep};
use tonic::{Request, Status};

use crate::server::serving::Serving;
use crate::server::{admin, forward};

/// How long a caller waits for a passing state to end, and how often it is checked.
const WAIT_MAX: Duration = Duration::from_secs(3);
const PERIOD: Duration = Duration::from_millis(100);

/// A state that should pass soon.
#[derive(Debug, PartialEq, Eq)]
enum Passing {
    /// The leader has not heard from this server or proxy yet.
    Unseen(String),
    /// The replicas of a group do not follow its new master yet.
    Changing,
}

/// The leader's status, once nothing in it is about to change by itself.
///
/// # Errors
/// The leader does not answer, or has not heard from every server and proxy yet.
pub(super) async fn status(serving: &Serving) -> Result<api::Status, Status> {
    let until = Instant::now() + WAIT_MAX;
    loop {
        let status = latest(serving).await?;
        let passing = passing(&status);
        match passing {
            None => return Ok(status),
            Some(_) if Instant::now() < until => sleep(PERIOD).await,
            // It does not pass: an operator has to see it.
            Some(Passing::Changing) => return Ok(status),
            Some(Passing::Unseen(whom)) => {
                return Err(Status::unavailable(format!(
                    "the leader has not heard from {whom} yet: try again"
                )));
            }
        }
    }
}

/// The leader's current status.
pub(super) async fn latest(serving: &Serving) -> Result<api::Status, Status> {
    let request = Request::new(api::GetStatusRequest::default());
    match forward::route(serving, request)? {
        forward::Route::Here(request) => admin::status::get(serving, request).await,
        forward::Route::Leader(mut leader, request) => {
            let answer = forward::reply(serving.node.standing(), leader.get_status(request));
            Ok(answer.await?.into_inner())
        }
    }
}

fn passing(status: &api::Status) -> Option<Passing> {
    let groups = status.groups.as_ref().map_or(&[][..], |groups| &groups.groups);
    let servers = groups.iter().flat_map(|group| &group.servers);
    if let Some(server) = servers.into_iter().find(|server| server.facts.is_none()) {
        return Some(Passing::Unseen(server.addr.clone()));
    }
    let proxies = status.proxies.as_ref().map_or(&[][..], |proxies| &proxies.proxies);
    let is_unseen = |proxy: &&api::Proxy| {
        let model = proxy.model.as_ref();
        let is_online = model.is_some_and(|model| model.presence() == Presence::Online);
        is_online && (!proxy.connected || proxy.stats.is_none())
    };
    if let Some(proxy) = proxies.iter().find(is_unseen) {
        let token = proxy.model.as_ref().map_or("", |model| &model.token);
        return Some(Passing::Unseen(format!("proxy {token}")));
    }
    groups.iter().any(is_changing).then_some(Passing::Changing)
}

/// Whether the servers of a group do not have their roles yet.
fn is_changing(group: &api::Group) -> bool {
    let Some((master, replicas)) = group.servers.split_first() else { return false };
    let answers =
        |server: &api::Server| server.facts.clone().filter(|facts| facts.error.is_empty());
    let follows = |server: &api::Server| {
        answers(server).is_none_or(|facts| facts.master_addr.eq_ignore_ascii_case(&master.addr))
    };
    let leads = answers(master).is_none_or(|facts| facts.role == "master");
    group.promotion.is_some() || !leads || !replicas.iter().all(follows)
}

#[cfg(test)]
mod tests {
    use codis_proto::meta::v1 as pb;

    use super::*;

    fn server(addr: &str, role: &str, master: &str) -> api::Server {
        let facts = api::ServerFacts {
            role: role.into(),
            master_addr: master.into(),
            ..api::ServerFacts::default()
        };
        api::Server { addr: addr.into(), facts: Some(facts), ..api::Server::default() }
    }

    fn status(servers: Vec<api::Server>) -> api::Status {
        let group = api::Group { gid: 1, servers, ..api::Group::default() };
        let model = pb::Proxy { token: "t".into(), ..pb::Proxy::default() };
        let stats = Some(codis_proto::link::v1::Stats::default());
        let proxy =
            api::Proxy { model: Some(model), connected: true, stats, ..api::Proxy::default() };
        api::Status {
            groups: Some(api::Groups { groups: vec![group] }),
            proxies: Some(api::Proxies { proxies: vec![proxy], leaving: Vec::new() }),
            ..api::Status::default()
        }
    }

    #[test]
    fn a_healthy_product_is_shown_at_once() {
        let sound = status(vec![server("a:1", "master", ""), server("b:1", "slave", "a:1")]);
        assert_eq!(passing(&sound), None);
    }

    #[test]
    fn a_new_leader_reports_no_problems_before_it_has_polled_every_server() {
        let unseen = api::Server { addr: "b:1".into(), ..api::Server::default() };
        let early = status(vec![server("a:1", "master", ""), unseen]);
        assert_eq!(passing(&early), Some(Passing::Unseen("b:1".into())));
        let mut early = status(vec![server("a:1", "master", "")]);
        let proxy = &mut early.proxies.as_mut().expect("there are some").proxies[0];
        proxy.connected = false;
        let model = proxy.model.as_mut().expect("it has one");
        model.presence = Presence::Lost.into();
        assert_eq!(passing(&early), None, "it is known to be gone");
        let proxy = &mut early.proxies.as_mut().expect("there are some").proxies[0];
        proxy.model.as_mut().expect("it has one").presence = Presence::Online.into();
        assert_eq!(passing(&early), Some(Passing::Unseen("proxy t".into())));
    }

    #[test]
    fn replicas_that_do_not_follow_the_new_master_yet_are_not_shown_as_broken() {
        let changed = status(vec![server("b:1", "master", ""), server("c:1", "slave", "a:1")]);
        assert_eq!(passing(&changed), Some(Passing::Changing));
        let mut dead = server("c:1", "slave", "a:1");
        dead.facts.as_mut().expect("it has some").error = "no answer".into();
        assert_eq!(passing(&status(vec![server("b:1", "master", ""), dead])), None);
    }
}
