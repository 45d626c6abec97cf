//! The content of open web pages, as server-sent events. `http/page/stream.rs` sends them.
//!
//! Updates are computed once a second, or when the topology changes, and shared by all open pages.
//! The first page that requests the next update computes it, while the others wait for the result.
//! Nothing is computed while no page is open. A page first gets the overview (`full`), then the
//! details and all later changes (`patch`). Each update is compressed only once.
//!
//! Other members get the updates from the leader. If the leader is gone, pages show that, and
//! continue with the next leader.
//!
//! - `document` is what the pages show, and `patch` computes what has changed.
//! - `hour` keeps the load of the last hour.
//! - `leader` sends the requests of other members to the leader.

mod document;
mod hour;
mod leader;
mod patch;

use std::collections::BTreeMap;
use std::sync::{Arc, OnceLock};
use std::time::Duration;

use axum::body::Bytes;
use codis_proto::admin::v1 as api;
use codis_proto::meta::v1::Topology;
use codis_proto::meta::v1::command::Change;
use flate2::{Compress, Compression, FlushCompress};
use serde::{Deserialize, Serialize};
use serde_json::Value;
use tokio::sync::{Mutex, watch};
use tokio::task::JoinSet;
use tokio::time::{Instant, sleep_until};
use tonic::Status;

use crate::json;
use crate::load::Meter;
use crate::server::link::Links;
use crate::transport::Peers;
use codis_raft::node::{Node, unix_ms};
use codis_reconcile::Operations;
use hour::{Hour, Sources};

pub(super) use document::INFO_FIELDS;
pub(super) use leader::{FRAME_PATH, HOUR_PATH, MEMBER_HEADER};

/// The interval between updates, and the minimum interval if the topology changes.
const PERIOD: Duration = Duration::from_secs(1);
const PERIOD_MIN: Duration = Duration::from_millis(150);

/// Large products are updated less often: the pause is this many times the time that an update took
/// to compute, up to a limit. The second number is for changes of the topology.
const REST: u32 = 200;
const REST_OF_CHANGE: u32 = 20;
const PERIOD_MAX: Duration = Duration::from_secs(5);

/// The header of a gzip stream without a name and a time.
pub(super) const GZIP_HEAD: [u8; 10] = [0x1f, 0x8b, 8, 0, 0, 0, 0, 0, 0, 255];

/// The content of open pages.
pub(super) struct Live {
    hour: Arc<Hour>,
    /// Locked by the page that waits for the next update, or computes it.
    latest: Mutex<Latest>,
    /// The latest frame, and when it is too old for a newly opened page.
    current: parking_lot::Mutex<(Arc<Frame>, Instant)>,
}

/// The latest update, and what is needed to compute the next one.
struct Latest {
    node: Node,
    peers: Peers,
    frame: Arc<Frame>,
    /// When the frame was made, when the next one is due, and when it is if the topology changes.
    made: Instant,
    due: Instant,
    soon: Instant,
    /// The time that it took to build the document.
    took: Duration,
    meter: Meter,
    topology: watch::Receiver<Arc<Topology>>,
    /// The number of the leader's frame that this one was made from; 0 if there was none.
    of_leader: u64,
}

/// The content of the pages at one point in time. Everything else is computed when the first page
/// needs it.
pub(super) struct Frame {
    /// Starts at a random number in each process, then increases by one.
    pub(super) number: u64,
    document: Arc<Value>,
    /// The document of the previous frame.
    before: Arc<Value>,
    patch: OnceLock<Value>,
    patch_event: OnceLock<Event>,
    overview_event: OnceLock<Event>,
    details_event: OnceLock<Event>,
}

/// A frame, in the form that members send to each other.
#[derive(Serialize, Deserialize)]
pub(super) struct Told {
    number: u64,
    /// Whether `document` is the whole document, not a patch.
    full: bool,
    document: Value,
}

/// A server-sent event.
pub(super) struct Event {
    pub(super) plain: Bytes,
    /// A piece of a deflate stream that does not depend on earlier pieces.
    pub(super) packed: Bytes,
}

impl Event {
    fn new(name: &str, data: &impl Serialize) -> Self {
        // Writing JSON to memory cannot fail.
        let data = serde_json::to_string(data).unwrap_or_default();
        let plain = format!("event: {name}\ndata: {data}\n\n").into_bytes();
        let mut packed = Vec::with_capacity(plain.len() / 2 + 128);
        let mut deflate = Compress::new(Compression::fast(), false);
        let mut done = 0;
        // Compression in memory cannot fail, given enough room. Each round adds room until the
        // flushed data fits.
        loop {
            packed.reserve(plain.len() / 2 + 128);
            let flushed = deflate.compress_vec(&plain[done..], &mut packed, FlushCompress::Sync);
            done = usize::try_from(deflate.total_in()).unwrap_or(usize::MAX);
            if flushed.is_err() || (done >= plain.len() && packed.len() < packed.capacity()) {
                break;
            }
        }
        Self { plain: plain.into(), packed: packed.into() }
    }
}

impl Frame {
    fn after(before: &Self, document: Value) -> Self {
        Self::new(before.number + 1, document, Arc::clone(&before.document))
    }

    fn new(number: u64, document: Value, before: Arc<Value>) -> Self {
        Self {
            number,
            document: Arc::new(document),
            before,
            patch: OnceLock::new(),
            patch_event: OnceLock::new(),
            overview_event: OnceLock::new(),
            details_event: OnceLock::new(),
        }
    }

    /// The difference to the previous frame.
    fn patch(&self) -> &Value {
        self.patch.get_or_init(|| patch::between(&self.before, &self.document))
    }

    /// Whether a page that has seen the frame `seen` needs the whole document.
    pub(super) fn is_new_to(&self, seen: u64) -> bool {
        seen.wrapping_add(1) != self.number
    }

    /// The event that updates a page which has seen the frame `seen`. If the frame is new to the
    /// page, [`Self::details`] has to follow.
    pub(super) fn event(&self, seen: u64) -> &Event {
        match self.is_new_to(seen) {
            true => {
                self.overview_event.get_or_init(|| Event::new("full", &overview(&self.document)))
            }
            false => self.patch_event.get_or_init(|| Event::new("patch", self.patch())),
        }
    }

    /// The event with the details of groups and proxies.
    pub(super) fn details(&self) -> &Event {
        self.details_event.get_or_init(|| Event::new("patch", &details(&self.document)))
    }

    /// The same update for another member.
    pub(super) fn for_member(&self, seen: u64) -> Told {
        let full = self.is_new_to(seen);
        let document = if full { &*self.document } else { self.patch() };
        Told { number: self.number, full, document: document.clone() }
    }
}

/// The fields whose details the overview does not need.
const DETAILED: [&str; 2] = ["groups", "proxies"];

/// The part of a document that the overview needs. `part` marks it.
fn overview(document: &Value) -> Value {
    let fields = document.as_object().into_iter().flatten();
    let plain = fields.filter(|(name, _)| !DETAILED.contains(&name.as_str()));
    let plain = plain.map(|(name, value)| (name.clone(), value.clone()));
    let groups = document.get("groups").and_then(Value::as_object).map(|groups| {
        let order = |group: &Value| group.get("order").map(|order| ("order", order.clone()));
        groups
            .iter()
            .map(|(gid, group)| (gid.clone(), order(group).into_iter().collect::<Value>()))
            .collect()
    });
    let groups = groups.map(|groups: Value| ("groups".to_owned(), groups));
    plain.chain(groups).chain([("part".to_owned(), Value::Bool(true))]).collect()
}

/// The patch that completes an [`overview`].
fn details(document: &Value) -> BTreeMap<&str, &Value> {
    let known = DETAILED.into_iter().filter_map(|name| Some((name, document.get(name)?)));
    known.chain([("part", &Value::Null)]).collect()
}

impl Live {
    /// Starts to collect the samples of the last hour, until `tasks` is dropped.
    pub(super) fn start(
        node: &Node,
        peers: &Peers,
        servers: &Arc<dyn Operations>,
        links: &Arc<Links>,
        tasks: &mut JoinSet<()>,
    ) -> Arc<Self> {
        let hour = Arc::new(Hour::default());
        let topology = node.topology();
        let (servers, links) = (Arc::clone(servers), Arc::clone(links));
        let sources = Sources { node: node.clone(), peers: peers.clone(), servers, links };
        tasks.spawn(Arc::clone(&hour).keep(sources));
        let first = Frame::new(fastrand::u64(1..1 << 52), Value::Null, Arc::default());
        let (frame, now) = (Arc::new(first), Instant::now());
        let meter = Meter::default();
        let current = parking_lot::Mutex::new((Arc::clone(&frame), now));
        let latest = Latest {
            node: node.clone(),
            peers: peers.clone(),
            frame,
            made: now,
            due: now,
            soon: now,
            took: Duration::ZERO,
            meter,
            topology,
            of_leader: 0,
        };
        Arc::new(Self { hour, latest: Mutex::new(latest), current })
    }

    /// Whether a page that opens now would find no frame, and none is being computed.
    pub(super) fn is_idle(&self) -> bool {
        self.news(0).is_none() && self.latest.try_lock().is_ok()
    }

    /// The samples of the last hour after a point in time.
    pub(super) fn hour_after(&self, after: u64) -> BTreeMap<u64, hour::Sample> {
        self.hour.after(after)
    }

    /// The frame after `seen`, as soon as it is due. `status` gets the product's status. It runs
    /// only if this call has to compute the frame on the leader.
    pub(super) async fn next(
        &self,
        seen: u64,
        status: impl Future<Output = Result<api::Status, Status>>,
    ) -> Arc<Frame> {
        if let Some(frame) = self.news(seen) {
            return frame;
        }
        let mut latest = self.latest.lock().await;
        // Another page may have computed it in the meantime.
        if let Some(frame) = self.news(seen) {
            return frame;
        }
        latest.wait().await;
        latest.make(status, &self.hour).await;
        let frame = Arc::clone(&latest.frame);
        *self.current.lock() = (Arc::clone(&frame), latest.made + PERIOD_MAX + PERIOD);
        frame
    }

    /// The latest frame, if a page that has seen the frame `seen` can show it now.
    fn news(&self, seen: u64) -> Option<Arc<Frame>> {
        let current = self.current.lock();
        let (frame, stale) = &*current;
        (frame.number != seen && Instant::now() < *stale).then(|| Arc::clone(frame))
    }
}

impl Latest {
    /// Waits until the next frame is due.
    async fn wait(&mut self) {
        let (soon, due) = (self.soon, self.due);
        tokio::select! {
            () = sleep_until(due) => {}
            _ = self.topology.changed() => sleep_until(soon.min(due)).await,
        }
    }

    async fn make(
        &mut self,
        status: impl Future<Output = Result<api::Status, Status>>,
        hour: &Hour,
    ) {
        self.topology.mark_unchanged();
        let leads = self.node.standing().borrow().leads;
        let made = match leads {
            true => self.look(status, hour).await,
            false => self.ask_leader().await,
        };
        // Nothing below waits, so the elapsed time is a part of the update's cost.
        let started = Instant::now();
        let (mut document, trouble) = match made {
            Ok(document) => (document, None),
            Err(status) => (Value::clone(&self.frame.document), Some(status)),
        };
        if !document.is_object() {
            document = Value::Object(serde_json::Map::new());
        }
        document["me"] = self.node.id().into();
        document["asks_password"] = (!self.peers.token().guard().is_open()).into();
        let is_well = trouble.is_none();
        if let Some(trouble) = trouble {
            // The document still has the data from before the failure.
            document["trouble"] = trouble.message().into();
            // A list, because a document has no null.
            let problem = codis_problems::attached(&trouble);
            document["trouble_problems"] = problem.iter().map(json::of_problem).collect();
        }
        let has_readers = self.made.elapsed() < PERIOD_MAX + PERIOD;
        self.frame = Arc::new(Frame::after(&self.frame, document));
        if has_readers {
            self.frame.patch();
        }
        self.made = Instant::now();
        let cost = std::mem::take(&mut self.took) + started.elapsed();
        self.soon = self.made + (cost * REST_OF_CHANGE).clamp(PERIOD_MIN, PERIOD);
        self.due = match is_well && !leads {
            // The leader already delays its reply until there is news.
            true => self.made,
            false => self.made + (cost * REST).clamp(PERIOD, PERIOD_MAX),
        };
    }

    /// Builds the document on the leader, from its own data.
    async fn look(
        &mut self,
        status: impl Future<Output = Result<api::Status, Status>>,
        hour: &Hour,
    ) -> Result<Value, Status> {
        let status = status.await?;
        let started = Instant::now();
        let is_first_reading = self.meter.is_new();
        let proxies = status.proxies.iter().flat_map(|proxies| &proxies.proxies);
        self.meter.read_connected(proxies);
        let mut document = document::of(&status, &self.meter);
        let hour = hour.after(0);
        if let Some((_, latest)) = hour.last_key_value().filter(|_| is_first_reading) {
            // Rates need two readings of the counters. Until then, show the latest sample of the
            // last hour.
            document["load"] = serde_json::json!(latest);
        }
        let hour = serde_json::to_value(hour);
        document["hour"] = hour.map_err(|error| Status::internal(error.to_string()))?;
        let history = self.node.history(0);
        // The charts mark them: the time in seconds, and the group.
        let failovers = history.iter().filter_map(|accepted| match &accepted.command.change {
            Some(Change::GroupFailover(it)) => {
                Some([accepted.command.time_unix_ms / 1000, it.group.into()])
            }
            _ => None,
        });
        let recent: Vec<[u64; 2]> =
            failovers.filter(|[at, _]| at + 3600 > unix_ms() / 1000).collect();
        if !recent.is_empty() {
            document["failovers"] = serde_json::json!(recent);
        }
        document["at"] = (unix_ms() / 1000).into();
        document["changes"] = history.last().map_or(0, |change| change.index).into();
        (self.of_leader, self.took) = (0, started.elapsed());
        Ok(document)
    }

    async fn ask_leader(&mut self) -> Result<Value, Status> {
        let (node, peers) = (&self.node, &self.peers);
        let answer = leader::ask(node, peers, FRAME_PATH, self.of_leader).await?;
        let told: Told = serde_json::from_slice(&answer).map_err(|error| {
            Status::unavailable(format!("the leader's answer cannot be read: {error}"))
        })?;
        self.of_leader = told.number;
        if told.full {
            return Ok(told.document);
        }
        let mut document = Value::clone(&self.frame.document);
        if let Some(fields) = document.as_object_mut() {
            fields.remove("trouble");
            fields.remove("trouble_problems");
        }
        patch::apply(&mut document, told.document);
        Ok(document)
    }
}

#[cfg(test)]
mod tests {
    use std::io::Read as _;

    use flate2::read::GzDecoder;
    use serde_json::json;

    use super::*;

    #[test]
    fn separately_compressed_events_form_one_stream() {
        let long: Vec<u64> = (0..20_000).map(|_| fastrand::u64(..)).collect();
        let events = [json!({"a": 1}), json!(long), json!({})].map(|data| Event::new("x", &data));
        let mut stream = GZIP_HEAD.to_vec();
        events.iter().for_each(|event| stream.extend(&event.packed[..]));
        let plain: Vec<u8> = events.iter().flat_map(|event| event.plain.to_vec()).collect();
        let mut read = vec![0; plain.len()];
        GzDecoder::new(&stream[..]).read_exact(&mut read).expect("all of it is there");
        assert!(read == plain, "it is what was packed");
    }

    #[test]
    fn a_page_with_the_previous_frame_gets_a_patch_and_others_get_everything() {
        let first = Frame::new(7, json!({"a": 1, "b": 2}), Arc::default());
        let second = Frame::after(&first, json!({"a": 1, "b": 3}));
        assert_eq!(&second.event(7).plain[..], b"event: patch\ndata: {\"b\":3}\n\n");
        for seen in [0, 6, 8, 9] {
            assert!(second.event(seen).plain.starts_with(b"event: full\n"), "{seen}");
        }
    }

    #[test]
    fn a_page_has_the_whole_document_after_two_events() {
        let server = json!({"keys": 5});
        let document = json!({
            "epoch": 3,
            "groups": {"1": {"order": ["a:1"], "servers": {"a:1": server}}, "2": {}},
            "proxies": {"token": {"id": 1}},
        });
        let mut page = overview(&document);
        assert_eq!(page["groups"]["1"], json!({"order": ["a:1"]}));
        assert_eq!((&page["proxies"], &page["part"]), (&Value::Null, &json!(true)));
        patch::apply(&mut page, json!(details(&document)));
        assert_eq!(page, document);
        let empty = json!({"epoch": 3});
        let mut page = overview(&empty);
        patch::apply(&mut page, json!(details(&empty)));
        assert_eq!(page, empty);
    }
}
