//! Reads the topology of a running dashboard of Codis 3.2, from its page `/topom`.

use axum::http::{Request, StatusCode};
use codis_state::limits::SLOT_COUNT;
use codis_state::ranges;
use serde::Deserialize;
use serde_json::Value;
use std::time::Duration;

/// The longest page that is read, and how long that may take.
const PAGE_BYTES_MAX: usize = 256 << 20;
const PAGE_TIMEOUT: Duration = Duration::from_secs(30);

/// What a dashboard has, as far as it is taken over.
#[derive(Debug, PartialEq, Eq)]
pub(crate) struct Topology {
    pub(crate) product: String,
    pub(crate) groups: Vec<Group>,
    /// The group of each slot; 0 if it is offline.
    pub(crate) slots: Vec<u32>,
    pub(crate) sentinels: Vec<String>,
}

#[derive(Debug, PartialEq, Eq, Deserialize)]
pub(crate) struct Group {
    pub(crate) id: u32,
    /// The master is the first.
    #[serde(deserialize_with = "list")]
    pub(crate) servers: Vec<Server>,
}

#[derive(Debug, PartialEq, Eq, Deserialize)]
pub(crate) struct Server {
    #[serde(rename = "server")]
    pub(crate) addr: String,
    #[serde(default)]
    pub(crate) datacenter: String,
    #[serde(rename = "replica_group", default)]
    pub(crate) replica_reads: bool,
}

/// Go writes an empty list as null.
fn list<'a, D: serde::Deserializer<'a>, T: Deserialize<'a>>(from: D) -> Result<Vec<T>, D::Error> {
    Option::deserialize(from).map(Option::unwrap_or_default)
}

/// Asks a dashboard. The error says why its topology cannot be taken over now.
pub(crate) async fn fetch(dashboard: &str) -> Result<Topology, String> {
    let page = async {
        let answer = codis_service::http::send(dashboard, Request::get("/topom"), Vec::new()).await;
        let (head, body) = answer.map_err(|error| error.to_string())?.into_parts();
        if head.status != StatusCode::OK {
            return Err(format!("it answers {}", head.status));
        }
        let body = axum::body::to_bytes(body, PAGE_BYTES_MAX).await.map_err(|it| it.to_string())?;
        serde_json::from_slice::<Value>(&body).map_err(|error| error.to_string())
    };
    let late = |_| format!("no answer within {PAGE_TIMEOUT:?}");
    let page = tokio::time::timeout(PAGE_TIMEOUT, page).await.map_err(late).flatten();
    read(&page.map_err(|why| format!("cannot read http://{dashboard}/topom: {why}"))?)
}

fn read(page: &Value) -> Result<Topology, String> {
    let odd = |what: &str| format!("this is not a dashboard of Codis 3: its page lacks {what}");
    let product =
        page["model"]["product_name"].as_str().ok_or_else(|| odd("the product's name"))?;
    let (stats, is_set) =
        (&page["stats"], |state: &Value| state.as_str().is_some_and(|it| !it.is_empty()));
    let listed = stats["slots"].as_array().filter(|slots| slots.len() == SLOT_COUNT);
    let (mut slots, mut moving) = (Vec::new(), Vec::new());
    for (number, slot) in (0..).zip(listed.ok_or_else(|| odd("1024 slots"))?) {
        let group = slot["group_id"].as_u64().filter(|_| slot["id"] == number);
        slots.push(
            group.and_then(|it| u32::try_from(it).ok()).ok_or_else(|| odd("a slot's group"))?,
        );
        moving.extend(is_set(&slot["action"]["state"]).then_some(number));
    }
    if !moving.is_empty() {
        let moving = ranges(moving);
        return Err(format!(
            "Codis is moving slots {moving}: wait until it has finished, or cancel the moves"
        ));
    }
    let models = &stats["group"]["models"];
    let mut all = models.as_array().into_iter().flatten();
    if let Some(group) = all.find(|group| is_set(&group["promoting"]["state"])) {
        return Err(format!(
            "Codis is changing the master of group {}: wait for the end",
            group["id"]
        ));
    }
    let mut groups: Vec<Group> = list(models).map_err(|error| odd(&format!("groups ({error})")))?;
    for server in groups.iter_mut().flat_map(|group| &mut group.servers) {
        server.addr = codis_state::server_address(&server.addr).map_err(|it| it.message)?;
    }
    let has_servers = |id: &u32| groups.iter().any(|it| it.id == *id && !it.servers.is_empty());
    if let Some(id) = slots.iter().find(|id| **id != 0 && !has_servers(id)) {
        return Err(format!("group {id} has slots, but no server: correct that in the dashboard"));
    }
    // Sentinels change masters without the dashboard, and its proxies follow them.
    for group in &groups {
        let named = stats["sentinels"]["masters"][group.id.to_string()].as_str();
        let first = group.servers.first().map(|server| &server.addr);
        if let Some((named, first)) =
            named.zip(first).filter(|(it, first)| !it.eq_ignore_ascii_case(first))
        {
            return Err(format!(
                "the sentinels have made {named} the master of group {}, but the dashboard has \
                 {first}: promote {named} there first",
                group.id
            ));
        }
    }
    let sentinels = list(&stats["sentinels"]["model"]["servers"]).unwrap_or_default();
    Ok(Topology { product: product.to_owned(), groups, slots, sentinels })
}
