//! Codis's own tools against a member: requests exactly as sent by codis-fe, codis-admin,
//! codis-proxy and codis-ha.

use std::sync::Arc;

use codis_member::config::HttpCompat;
use codis_problems::Reason;
use codis_proto::admin::v1 as api;
use codis_proto::meta::v1 as pb;
use codis_reconcile::SentinelSeen;
use codis_service::logging::{Level, Logging};
use codis_testbed::{HttpAnswer, http_request};
use pb::command::Change;
use serde_json::{Value, json};
use tokio::io::{AsyncReadExt as _, AsyncWriteExt as _};
use tokio::net::TcpListener;

use crate::member::{Member, Options, eventually};

/// `printf 'Codis-XAuth-[demo]' | sha256sum | cut -c1-32`
const X: &str = "c32db19baf104a834a2d07a99c55a19a";

type Headers = &'static [(&'static str, &'static str)];

/// Additional headers that codis-admin sends.
const GO: Headers = &[("User-Agent", "Go-http-client/1.1"), ("Accept-Encoding", "gzip")];

async fn send(
    member: &Member,
    method: &'static str,
    path: &str,
    headers: Headers,
    body: &str,
) -> HttpAnswer {
    let (address, path) = (member.address.clone(), path.replace("/X", &format!("/{X}")));
    let body = body.to_owned();
    let answer = move || http_request(&address, method, &path, headers, &body);
    tokio::task::spawn_blocking(answer).await.expect("it did not panic")
}

/// Makes a change, given its path below /api/topom.
async fn put(member: &Member, path: &str) -> HttpAnswer {
    send(member, "PUT", &format!("/api/topom/{path}"), GO, "").await
}

async fn get(member: &Member, path: &str) -> HttpAnswer {
    send(member, "GET", path, GO, "").await
}

fn json(answer: &HttpAnswer) -> Value {
    assert!(answer.head.contains("content-type: application/json; charset=utf-8"), "{answer:?}");
    serde_json::from_str(&answer.body).unwrap_or_else(|error| panic!("{error}: {answer:?}"))
}

/// The cause in an error reply of Codis's format.
fn cause(answer: &HttpAnswer) -> String {
    assert_eq!(answer.status, 800, "{answer:?}");
    let error = json(answer);
    assert_eq!(error["Stack"], Value::Null);
    error["Cause"].as_str().expect("a text").to_owned()
}

async fn state(member: &Member) -> pb::State {
    member.node.read(|state| state.data().clone()).await.expect("it runs")
}

/// Whether the slots from `first` on belong to these groups.
fn are_on(state: &pb::State, first: usize, groups: &[u32]) -> bool {
    state.slots[first..].iter().zip(groups).all(|(slot, group)| slot.group == *group)
}

/// The group that a slot is moving to; 0 for none.
fn target(state: &pb::State, slot: usize) -> u32 {
    state.slots[slot].action.as_ref().map_or(0, |action| action.target)
}

fn setting(state: &pb::State, name: &str) -> String {
    state.settings.get(name).cloned().unwrap_or_default()
}

/// The path of a change, the body that codis-admin sends, and a condition that holds afterwards.
type Step = (&'static str, &'static str, fn(&pb::State) -> bool);

/// All changes that need only the member, in an order that works.
const STEPS: &[Step] = &[
    ("group/create/X/1", "", |state| state.groups.contains_key(&1)),
    ("group/create/X/2", "", |state| state.groups.contains_key(&2)),
    ("group/create/X/9999", "", |state| state.groups.contains_key(&9999)),
    ("group/remove/X/9999", "", |state| !state.groups.contains_key(&9999)),
    ("group/add/X/1/127.0.0.1:7001", "", |state| state.groups[&1].servers.len() == 1),
    ("group/add/X/1/127.0.0.1:7002/rack-2", "", |state| {
        state.groups[&1].servers[1].datacenter == "rack-2"
    }),
    ("group/add/X/2/127.0.0.1:7003", "", |state| state.groups[&2].servers.len() == 1),
    (
        "slots/assign/X",
        r#"[{"id": 0, "group_id": 1, "action": {}}, {"id": 1, "group_id": 1, "action": {}},
            {"id": 2, "group_id": 2, "action": {}}, {"id": 4, "group_id": 1, "action": {}}]"#,
        |state| are_on(state, 0, &[1, 1, 2, 0, 1, 0]),
    ),
    ("slots/assign/X/offline", r#"[{"id": 4, "group_id": 0, "action": {}}]"#, |state| {
        are_on(state, 0, &[1, 1, 2, 0, 0, 0])
    }),
    // Offline slots have no keys to move.
    ("slots/action/create-range/X/3/20/1", "", |state| are_on(state, 3, &[1; 18])),
    ("slots/action/create/X/0/2", "", |state| target(state, 0) == 2 && target(state, 1) == 0),
    ("slots/action/create-some/X/1/2/2", "", |state| {
        [0, 1, 3, 4].map(|slot| target(state, slot)) == [2, 2, 2, 0]
    }),
    ("slots/action/create-some/X/2/1/500", "", |state| target(state, 2) == 1),
    ("slots/action/create-some/X/0/2/3", "", |state| are_on(state, 20, &[1, 2, 2, 2, 0])),
    ("slots/action/create-range/X/10/12/2", "", |state| {
        [9, 10, 11, 12, 13].map(|slot| target(state, slot)) == [0, 2, 2, 2, 0]
    }),
    ("slots/action/remove/X/10", "", |state| target(state, 10) == 0 && target(state, 11) == 2),
    ("slots/action/interval/X/5000", "", |state| setting(state, "migration_interval") == "5ms"),
    ("slots/action/interval/X/9000000", "", |state| setting(state, "migration_interval") == "1s"),
    ("slots/action/disabled/X/1", "", |state| setting(state, "migration_disabled") == "true"),
    ("slots/action/disabled/X/0", "", |state| setting(state, "migration_disabled") != "true"),
    ("group/replica-groups/X/1/127.0.0.1:7002/1", "", |state| {
        state.groups[&1].servers[1].replica_reads && !state.groups[&1].servers[0].replica_reads
    }),
    ("group/replica-groups-all/X/1", "", |state| {
        state.groups.values().flat_map(|group| &group.servers).all(|server| server.replica_reads)
    }),
    ("group/replica-groups-all/X/0", "", |state| {
        state.groups.values().flat_map(|group| &group.servers).all(|server| !server.replica_reads)
    }),
    ("group/action/create/X/127.0.0.1:7002", "", |state| {
        state.groups[&1].servers[1].sync.is_some()
    }),
    ("group/action/remove/X/127.0.0.1:7002", "", |state| {
        state.groups[&1].servers[1].sync.is_none()
    }),
    ("group/resync/X/1", "", |_| true),
    ("group/resync-all/X", "", |_| true),
    ("group/del/X/1/127.0.0.1:7002", "", |state| state.groups[&1].servers.len() == 1),
    ("sentinels/add/X/127.0.0.1:26379", "", |state| state.sentinels.len() == 1),
    ("sentinels/del/X/127.0.0.1:26379/0", "", |state| state.sentinels.is_empty()),
    ("sentinels/resync-all/X", "", |_| true),
    ("reload/X", "", |_| true),
];

#[tokio::test(flavor = "multi_thread")]
async fn every_change_of_the_dashboard_is_made_as_codis_tools_ask_for_it() {
    let member = Member::alone().await;
    for (path, body, holds) in STEPS {
        let before = state(&member).await;
        let wrong = path.replace("/X", &format!("/{}", "0".repeat(32)));
        let answer = send(&member, "PUT", &format!("/api/topom/{wrong}"), GO, body).await;
        assert!(cause(&answer).starts_with("invalid xauth, please check product name"), "{path}");
        assert_eq!(state(&member).await.groups, before.groups, "{path}");
        // With the query string that codis-fe adds.
        let call = format!("/api/topom/{path}?forward=demo");
        let answer = send(&member, "PUT", &call, GO, body).await;
        assert_eq!((answer.status, json(&answer)), (200, "OK".into()), "{path}: {answer:?}");
        assert!(holds(&state(&member).await), "{path}");
    }
}

#[tokio::test(flavor = "multi_thread")]
async fn every_page_of_the_dashboard_is_there_as_codis_tools_ask_for_it() {
    let member = Member::alone().await;
    member.make_group(1, &["a:1"]).await;
    // With the query string that codis-fe adds.
    let page = async |path: &str| json(&get(&member, &format!("{path}?forward=demo")).await);
    let whole = page("/topom").await;
    let model = page("/api/topom/model").await;
    // X is derived from this name.
    assert_eq!(model["product_name"], "demo");
    assert_eq!((&page("/topom/model").await, &whole["model"]), (&model, &model));
    assert_eq!(page("/topom/stats").await["slots"], whole["stats"]["slots"]);
    assert_eq!(page("/api/topom/stats/X").await["slots"], whole["stats"]["slots"]);
    let slots = page("/topom/slots").await;
    assert_eq!(slots.as_array().map(Vec::len), Some(1024));
    assert_eq!(page("/api/topom/slots/X").await, slots);
    assert_eq!(page("/api/topom/xping/X").await, "OK");
    for name in ["xping", "stats", "slots"] {
        let answer = get(&member, &format!("/api/topom/{name}/{}", "0".repeat(32))).await;
        assert!(cause(&answer).starts_with("invalid xauth"), "{name}");
    }
}

#[tokio::test(flavor = "multi_thread")]
async fn the_history_names_who_made_a_change_with_codis_tools() {
    let member = Member::alone().await;
    const FORWARDED: Headers = &[("X-Forwarded-For", "10.0.0.7")];
    let answer = send(&member, "PUT", "/api/topom/group/create/X/1", FORWARDED, "").await;
    assert_eq!(answer.status, 200);
    let history = member.node.history(0);
    let last = history.last().expect("it has the change");
    assert_eq!(last.command.operator, "127.0.0.1 for 10.0.0.7, Codis's HTTP interface");
}

#[tokio::test(flavor = "multi_thread")]
async fn a_change_that_is_refused_has_codis_status_and_the_reason() {
    let member = Member::alone().await;
    let answer = put(&member, "slots/rebalance/X/0").await;
    assert!(cause(&answer).contains("no group has a server"), "{answer:?}");
    member.make_group(1, &["a:1", "b:1"]).await;
    let slots = Some(pb::SlotRange { first: 0, last: 9 });
    member.make(Change::SlotsAssign(pb::SlotsAssign { slots, group: 1 })).await;
    for (path, words) in [
        ("group/create/X/0", "9999"),
        ("group/create/X/one", "a group cannot be \"one\""),
        ("group/create/X/1", "exists"),
        ("group/remove/X/1", "group 1"),
        ("group/resync/X/7", "there is no group 7"),
        ("group/add/X/1/a:1", "a:1"),
        ("group/del/X/1/a:1", "a:1"),
        ("group/promote/X/1/c:1", "c:1"),
        ("group/action/create/X/c:1", "c:1"),
        ("group/action/remove/X/b:1", "nothing to cancel"),
        ("slots/action/create/X/1024/1", "are not slots"),
        ("slots/action/create-range/X/9/1/1", "are not slots"),
        ("slots/action/create-range/X/0/4/1", "is on group 1 already"),
        ("slots/action/remove/X/5", "have no action"),
        ("slots/assign/X", "the body is not a list of slots"),
        ("sentinels/del/X/127.0.0.1:26379/1", "is not a sentinel"),
        ("proxy/remove/X/nobody/1", "there is no proxy \"nobody\""),
        ("proxy/reinit/X/nobody", "there is no proxy \"nobody\""),
        ("proxy/create/X/127.0.0.1:1", "no proxy answers at \"127.0.0.1:1\""),
        ("proxy/online/X/127.0.0.1:1", "no proxy answers at \"127.0.0.1:1\""),
        ("loglevel/X/LOUD", "\"LOUD\" is not a log level"),
    ] {
        let answer = put(&member, path).await;
        let cause = cause(&answer);
        assert!(cause.contains(words), "{path}: {cause}");
    }
    for path in ["group/explode/X/1", "explode/X", "group"] {
        let answer = put(&member, path).await;
        assert_eq!(answer.status, 404, "{path}");
        assert!(answer.head.contains("content-type: text/plain"), "{answer:?}");
    }
    assert_eq!(get(&member, "/api/topom/explode/X").await.status, 404);
}

#[tokio::test(flavor = "multi_thread")]
async fn a_rebalance_shows_its_plan_first_and_gives_offline_slots_to_groups() {
    let member = Member::alone().await;
    member.make_group(1, &["a:1"]).await;
    member.make_group(2, &["b:1"]).await;
    let plan = json(&put(&member, "slots/rebalance/X/0").await);
    assert_eq!(plan.as_object().expect("an object").len(), 1024);
    assert_eq!((&plan["0"], &plan["511"], &plan["512"]), (&1.into(), &1.into(), &2.into()));
    assert!(state(&member).await.slots.iter().all(|slot| slot.group == 0), "it is a plan");
    assert_eq!(json(&put(&member, "slots/rebalance/X/1").await), plan);
    let of_two = async || state(&member).await.slots.iter().filter(|slot| slot.group == 2).count();
    assert_eq!(of_two().await, 512);
    assert_eq!(json(&put(&member, "slots/rebalance/X/1").await), json!({}));
    member.make_group(3, &["c:1"]).await;
    let plan = json(&put(&member, "slots/rebalance/X/1").await);
    assert_eq!(plan.as_object().expect("an object").len(), 341);
    let state = state(&member).await;
    assert!(plan.as_object().expect("an object").iter().all(|(slot, group)| {
        target(&state, slot.parse().expect("a slot")) == 3 && *group == 3
    }));
}

#[tokio::test(flavor = "multi_thread")]
async fn a_promotion_call_returns_when_the_promotion_is_over() {
    let member = Member::alone().await;
    member.make_group(1, &["a:1", "b:1"]).await;
    for done in [false, true] {
        // There is no driver here, so the test advances the change itself.
        let driven = async {
            let promotion = async || state(&member).await.groups[&1].promotion.clone();
            eventually("it has begun", async || promotion().await.is_some()).await;
            let epoch = promotion().await.expect("it has begun").epoch;
            let group = 1;
            if !done {
                let reason_code = Some(Reason::quote("b:1 is too far behind").into());
                let abort =
                    pb::GroupPromoteAbort { group, epoch, reason_code, ..Default::default() };
                return drop(member.make(Change::GroupPromoteAbort(abort)).await);
            }
            let masters = [(1, "a:1".to_owned())].into();
            let fence = pb::FenceAdvance { epoch, masters, ..Default::default() };
            member.make(Change::FenceAdvance(fence)).await;
            for step in [pb::PromoteStep::Prepared, pb::PromoteStep::Finished] {
                let step = step.into();
                let advance = pb::GroupPromoteAdvance { group, epoch, step, ..Default::default() };
                member.make(Change::GroupPromoteAdvance(advance)).await;
            }
            let finish = pb::GroupPromoteFinish { group, epoch, ..Default::default() };
            member.make(Change::GroupPromoteFinish(finish)).await;
        };
        let (answer, ()) = tokio::join!(put(&member, "group/promote/X/1/b:1"), driven);
        let master = state(&member).await.groups[&1].servers[0].address.clone();
        match done {
            true => assert_eq!((json(&answer), master.as_str()), ("OK".into(), "b:1")),
            false => {
                assert!(cause(&answer).contains("b:1 is too far behind"), "{answer:?}");
                assert_eq!(master, "a:1");
            }
        }
    }
}

#[tokio::test(flavor = "multi_thread")]
async fn a_change_sent_to_a_follower_is_made_too() {
    let members = Member::group(3).await;
    for path in ["group/create/X/1", "group/add/X/1/a:1", "slots/rebalance/X/1"] {
        let answer = put(&members[1], path).await;
        assert_eq!(answer.status, 200, "{path}: {answer:?}");
    }
    assert!(state(&members[0]).await.slots.iter().all(|slot| slot.group == 1));
}

/// A fake admin interface of a proxy, with one request per connection. Returns the requests that it
/// receives.
async fn proxy(token: &'static str) -> (String, tokio::sync::mpsc::UnboundedReceiver<String>) {
    let listener = TcpListener::bind("127.0.0.1:0").await.expect("a free port");
    let address = listener.local_addr().expect("it is bound").to_string();
    let (asked, requests) = tokio::sync::mpsc::unbounded_channel();
    tokio::spawn(async move {
        while let Ok((mut stream, _)) = listener.accept().await {
            let mut request = Vec::new();
            let last = |request: &[u8]| match request.starts_with(b"PUT /api/proxy/follow/") {
                true => &b"]}"[..],
                false => b"\r\n\r\n",
            };
            while !request.ends_with(last(&request)) {
                if stream.read_buf(&mut request).await.expect("it is read") == 0 {
                    break;
                }
            }
            let request = String::from_utf8(request).expect("text");
            let line = request.lines().next().unwrap_or_default().to_owned();
            let (status, body) = match line.starts_with("GET") {
                true => (200, json!({"token": token, "product_name": "demo"}).to_string()),
                // Like a proxy of Codis 3.2, it cannot follow a metadata group.
                false if line.contains("/follow/") => (404, String::new()),
                false => (200, "\"OK\"".to_owned()),
            };
            let len = body.len();
            let answer = format!("HTTP/1.1 {status} -\r\nContent-Length: {len}\r\n\r\n{body}");
            stream.write_all(answer.as_bytes()).await.expect("it is answered");
            if asked.send(line).is_err() {
                return;
            }
        }
    });
    (address, requests)
}

async fn register(member: &Member, token: &str, admin_addr: &str) {
    let register = pb::ProxyRegister {
        product: "demo".into(),
        protocol: codis_state::VERSION,
        token: token.into(),
        admin_addr: admin_addr.into(),
        proxy_addr: "127.0.0.1:19000".into(),
        proto_type: "tcp4".into(),
        process: 7,
        epoch: member.epoch().await,
        ..Default::default()
    };
    member.make(Change::ProxyRegister(register)).await;
}

#[tokio::test(flavor = "multi_thread")]
async fn a_proxy_is_found_where_it_has_registered_and_is_ended_before_it_is_removed() {
    let member = Member::alone_with(Options {
        auth: "secret",
        http_compat: HttpCompat::Open,
        ..Options::default()
    })
    .await;
    let (address, mut requests) = proxy("p1").await;
    for call in ["create", "online"] {
        let answer = put(&member, &format!("proxy/{call}/X/{address}")).await;
        assert!(cause(&answer).contains("start it with --meta="), "{answer:?}");
        assert_eq!(requests.recv().await.expect("asked"), "GET /api/proxy/model HTTP/1.1");
        let follow = "PUT /api/proxy/follow/d79bc0375f3f997a0912104edf9f4749 HTTP/1.1";
        assert_eq!(requests.recv().await.expect("asked"), follow);
    }
    register(&member, "p1", &address).await;
    for path in [format!("proxy/create/X/{address}"), format!("proxy/online/X/{address}")] {
        assert_eq!(json(&put(&member, &path).await), "OK", "{path}");
        requests.recv().await.expect("asked");
    }
    // It has acknowledged the current epoch at its registration, and then its own registration.
    let ack = pb::proxy_ack::Acked { process: 7, epoch: member.epoch().await, start_unix_ms: 0 };
    member.make(Change::ProxyAck(pb::ProxyAck { proxies: [("p1".to_owned(), ack)].into() })).await;
    assert_eq!(json(&put(&member, "proxy/reinit/X/p1").await), "OK");
    let ended = async {
        // printf 'Codis-XAuth-[demo]-[secret]-[p1]' | sha256sum | cut -c1-32
        let shutdown = "PUT /api/proxy/shutdown/d79bc0375f3f997a0912104edf9f4749 HTTP/1.1";
        assert_eq!(requests.recv().await.expect("asked"), shutdown);
        let offline =
            pb::ProxyOffline { token: "p1".into(), stopped: true, process: 7, start_unix_ms: 0 };
        member.make(Change::ProxyOffline(offline)).await;
    };
    let (answer, ()) = tokio::join!(put(&member, "proxy/remove/X/p1/0"), ended);
    assert_eq!(json(&answer), "OK");
    assert!(state(&member).await.proxies.is_empty());
    register(&member, "gone", "127.0.0.1:1").await;
    let answer = put(&member, "proxy/remove/X/gone/0").await;
    assert!(cause(&answer).contains("could not be shut down"), "{answer:?}");
    assert_eq!(json(&put(&member, "proxy/remove/X/gone/1").await), "OK");
    assert!(state(&member).await.proxies.is_empty());
}

#[tokio::test(flavor = "multi_thread")]
async fn the_level_of_the_log_is_set() {
    let member = Member::alone().await;
    let dir = tempfile::tempdir().expect("a directory");
    let path = dir.path().join("log");
    let _logging = Logging::start(Some(&path), Level::Error).expect("no other test starts it");
    assert!(!tracing::enabled!(tracing::Level::DEBUG));
    assert_eq!(json(&put(&member, "loglevel/X/DEBUG").await), "OK");
    assert!(tracing::enabled!(tracing::Level::DEBUG));
    assert_eq!(json(&put(&member, "loglevel/X/ERROR").await), "OK");
}

#[tokio::test(flavor = "multi_thread")]
async fn info_of_servers_and_sentinels_is_available_at_the_codis_urls() {
    let member = Member::alone().await;
    member.make_group(1, &["a:1", "b:1"]).await;
    let info = json(&get(&member, "/api/topom/group/info/b:1").await);
    let expected = json!({"redis_version": "7.0.15", "master_addr": "a:1"});
    assert_eq!(info, expected);
    for path in ["group/info/c:1", "sentinels/info/s:1", "sentinels/info/s:1/monitored"] {
        let answer = get(&member, &format!("/api/topom/{path}")).await;
        assert!(cause(&answer).contains("see the list of"), "{path}: no stranger is connected to");
    }
    for address in ["s:1", "s:2"] {
        member.make(Change::SentinelAdd(pb::SentinelAdd { address: address.into() })).await;
    }
    let fields = |pairs: &[(&str, &str)]| {
        pairs.iter().map(|(name, value)| ((*name).to_owned(), (*value).to_owned())).collect()
    };
    let master = fields(&[("ip", "10.0.0.1"), ("port", "1"), ("runid", "r")]);
    let seen = SentinelSeen {
        info: fields(&[("sentinel_masters", "1")]),
        masters: [("demo-1".to_owned(), master)].into(),
        replicas: [("demo-1".to_owned(), vec![fields(&[("port", "2")])])].into(),
    };
    let known = |trouble: &str| {
        let one = |addr: &str| api::Sentinel {
            addr: addr.into(),
            trouble: trouble.into(),
            ..Default::default()
        };
        Arc::new(["s:1", "s:2"].map(|addr| (addr.to_owned(), one(addr))).into())
    };
    member.servers.sentinels_seen.lock().insert("s:1".to_owned(), seen);
    *member.servers.sentinels.lock() = known("");
    assert_eq!(
        json(&get(&member, "/api/topom/sentinels/info/s:1").await),
        json!({"sentinel_masters": "1"})
    );
    let monitored = json!({"demo-1": {
        "master": {"ip": "10.0.0.1", "port": "1", "runid": "r"},
        "slaves": [{"port": "2"}],
    }});
    let path = "/api/topom/sentinels/info/s:1/monitored";
    assert_eq!(json(&get(&member, path).await), monitored);
    let sentinels = async || json(&get(&member, "/topom/stats").await)["sentinels"].clone();
    let shown = sentinels().await;
    assert_eq!(shown["model"], json!({"servers": ["s:1", "s:2"], "out_of_sync": false}));
    assert_eq!(shown["masters"], json!({"1": "10.0.0.1:1"}));
    assert_eq!(shown["stats"]["s:1"]["sentinel"], monitored);
    let error = json!({"Cause": "s:2 does not answer", "Stack": null});
    assert_eq!(shown["stats"]["s:2"]["error"], error);
    *member.servers.sentinels.lock() = known("it watches nothing");
    assert_eq!(sentinels().await["model"]["out_of_sync"], true);
    assert!(cause(&put(&member, "sentinels/resync-all/X").await).contains("it watches nothing"));
}

#[tokio::test(flavor = "multi_thread")]
async fn a_server_or_proxy_that_is_down_has_an_error_that_codis_tools_can_read() {
    let member = Member::alone().await;
    member.make_group(1, &["a:1", "b:1"]).await;
    register(&member, "p1", "127.0.0.1:1").await;
    let offline =
        pb::ProxyOffline { token: "p1".into(), process: 7, stopped: false, start_unix_ms: 0 };
    member.make(Change::ProxyOffline(offline)).await;
    let facts = api::ServerFacts { error: "refused".into(), ..Default::default() };
    member.servers.show("a:1", facts);
    let stats = json(&get(&member, "/api/topom/stats/X").await);
    let down = &stats["group"]["stats"]["a:1"];
    assert_eq!(*down, json!({"error": {"Cause": "refused", "Stack": null}, "unixtime": 0}));
    assert_eq!(stats["group"]["stats"]["b:1"]["stats"]["master_addr"], "a:1");
    let proxy = &stats["proxy"]["stats"]["p1"];
    assert_eq!(proxy["error"]["Stack"], Value::Null);
    assert!(proxy["error"]["Cause"].as_str().expect("a text").contains("not connected"));
}

async fn with_password(http_compat: HttpCompat) -> Member {
    Member::alone_with(Options { auth: "secret", http_compat, ..Options::default() }).await
}

#[tokio::test(flavor = "multi_thread")]
async fn changes_need_the_products_password_where_there_is_one() {
    let member = with_password(HttpCompat::Auto).await;
    let path = "/api/topom/group/create/X/1";
    // printf 'me:wrong' | base64; printf 'me:secret' | base64
    const WRONG: Headers = &[("Authorization", "Basic bWU6d3Jvbmc=")];
    const RIGHT: Headers = &[("Authorization", "Basic bWU6c2VjcmV0")];
    for headers in [GO, WRONG] {
        let answer = send(&member, "PUT", path, headers, "").await;
        assert_eq!(answer.status, 401);
        assert!(answer.head.contains("www-authenticate: Basic realm="), "{answer:?}");
        assert!(answer.body.contains("send product_auth by HTTP Basic"), "{answer:?}");
    }
    assert!(state(&member).await.groups.is_empty());
    for path in ["/topom", "/api/topom/xping/X", "/api/topom/stats/X"] {
        assert_eq!(get(&member, path).await.status, 200, "{path} only reads");
    }
    assert_eq!(send(&member, "PUT", path, RIGHT, "").await.status, 200);
    assert_eq!(state(&member).await.groups.len(), 1);
}

#[tokio::test(flavor = "multi_thread")]
async fn changes_need_no_password_where_the_interface_is_open() {
    let member = with_password(HttpCompat::Open).await;
    assert_eq!(put(&member, "group/create/X/1").await.status, 200);
}

#[tokio::test(flavor = "multi_thread")]
async fn a_disabled_interface_only_answers_that_it_is_disabled() {
    let member = with_password(HttpCompat::Off).await;
    const RIGHT: Headers = &[("Authorization", "Basic bWU6c2VjcmV0")];
    let answer = send(&member, "PUT", "/api/topom/group/create/X/1", RIGHT, "").await;
    assert!(cause(&answer).contains("is disabled"), "{answer:?}");
    assert!(cause(&get(&member, "/topom").await).contains("is disabled"));
    assert!(state(&member).await.groups.is_empty());
    assert_eq!(get(&member, "/healthz").await.status, 200);
}

#[tokio::test(flavor = "multi_thread")]
async fn pages_of_other_web_sites_change_nothing() {
    let member = Member::alone().await;
    let path = "/api/topom/group/create/X/1";
    const OTHERS: &[Headers] = &[
        &[("Origin", "http://evil.example")],
        &[("Origin", "null")],
        &[("Origin", "http://fe:9090"), ("Host", "fe:9090"), ("Sec-Fetch-Site", "cross-site")],
        &[("Origin", "http://fe:9090"), ("Host", "fe:9090"), ("Sec-Fetch-Site", "same-site")],
    ];
    for headers in OTHERS {
        let answer = send(&member, "PUT", path, headers, "").await;
        assert_eq!(answer.status, 403, "{headers:?}");
        assert!(answer.body.contains("nothing was changed"), "{answer:?}");
    }
    // DNS rebinding: a name of another site that resolves to this machine.
    let port = member.address.rsplit_once(':').expect("host:port").1;
    let host: &'static str = format!("evil.example:{port}").leak();
    let origin: &'static str = format!("http://{host}").leak();
    let rebound: Headers = vec![("Host", host), ("Origin", origin)].leak();
    let answer = send(&member, "PUT", path, rebound, "").await;
    assert_eq!((answer.status, state(&member).await.groups.len()), (403, 0), "{answer:?}");
    // A request that codis-fe forwards for its own page.
    const FE: Headers = &[("Host", "fe.example:9090"), ("Origin", "http://fe.example:9090")];
    assert_eq!(send(&member, "PUT", path, FE, "").await.status, 200);
}

#[tokio::test(flavor = "multi_thread")]
async fn a_late_proxy_does_not_keep_slots_from_being_assigned() {
    let member = Member::alone().await;
    member.make_group(1, &["a:1"]).await;
    member.make_group(2, &["b:1"]).await;
    // It acknowledges nothing, like a proxy with a full disk.
    let proxy = crate::link::Proxy::connect(&member, crate::link::register("p")).await;
    let _proxy = proxy.expect("it is taken in");
    let all = async || state(&member).await.slots.iter().all(|slot| slot.group != 0);
    tokio::select! {
        answer = put(&member, "slots/rebalance/X/1") => panic!("slots are left out: {answer:?}"),
        () = eventually("every slot has a group", all) => {}
    }
}

#[tokio::test(flavor = "multi_thread")]
async fn a_page_does_not_wait_for_a_former_leader_that_hangs() {
    let members = Member::group(3).await;
    let (release, held) = std::sync::mpsc::channel::<()>();
    let (began, hangs) = tokio::sync::oneshot::channel();
    let node = members[0].node.clone();
    // Blocks the member's thread, as a disk that does not answer would.
    let hung = tokio::spawn(async move {
        let block = move |_: &codis_state::State| {
            let _ = began.send(());
            let _ = held.recv();
        };
        node.read_stale(block).await
    });
    hangs.await.expect("it hangs");
    let answer = get(&members[1], "/topom/stats").await;
    assert!([200, 800].contains(&answer.status), "{answer:?}");
    drop(release);
    hung.await.expect("it did not panic").expect("it runs");
}
