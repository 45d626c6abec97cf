//! What a member can tell without a leader.

use codis_client::{Value, request};
use codis_conventions::info::fields;
use codis_problems::ToReason as _;
use codis_proto::admin::v1 as api;
use codis_raft::node::unix_ms;
use futures_util::future::join_all;
use tonic::{Request, Status};

use super::{members, settings, view};
use crate::server::serving::Serving;

pub(super) async fn get(
    serving: &Serving,
    _: Request<api::GetLocalViewRequest>,
) -> Result<api::LocalView, Status> {
    let data = serving.node.read_stale(|state| state.data().clone()).await?;
    let servers = data.groups.values().flat_map(|group| &group.servers);
    let asked = Vec::from_iter(servers.map(|server| facts(serving, &server.address)));
    let facts = view::Facts::from_iter(join_all(asked).await);
    let status = api::Status {
        product: data.product.clone(),
        cluster: data.cluster,
        epoch: data.epoch,
        fence_epoch: data.fence_epoch,
        members: Some(members::members(&serving.node.status().await?, &members::versions(&data))),
        groups: Some(api::Groups { groups: view::listed_groups(&data, &facts) }),
        slots: Some(view::slots(&data)),
        proxies: Some(view::proxies(&data, |_| (false, 0, None))),
        ..api::Status::default()
    };
    Ok(api::LocalView { status: Some(status), settings: Some(settings::all(&data)) })
}

async fn facts(serving: &Serving, address: &str) -> (String, api::ServerFacts) {
    let mut facts = api::ServerFacts { unix_ms: unix_ms(), ..api::ServerFacts::default() };
    match serving.servers.read(address, vec![request(&["INFO"])]).await {
        Ok(replies) => {
            let all = fields(replies.first().and_then(Value::text).unwrap_or_default());
            facts.info = all.map(|(name, value)| (name.to_owned(), value.to_owned())).collect();
        }
        Err(error) => {
            (facts.error, facts.error_code) = (error.to_string(), Some(error.to_reason().into()))
        }
    }
    (address.to_owned(), facts)
}
