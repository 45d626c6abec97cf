//! The web page: its stream, the calls of its scripts, and access control.

use codis_member::server::ANSWER_BYTES_MAX;
use codis_problems::Reason;
use codis_proto::admin::v1 as api;
use codis_proto::meta::v1 as pb;
use pb::command::Change;
use serde_json::{Value, json};
use tokio::io::{AsyncBufReadExt as _, AsyncReadExt as _, AsyncWriteExt as _, BufReader};
use tokio::net::TcpStream;

use crate::member::{Member, Options, PRODUCT, eventually};

/// An HTTP response.
struct Answer {
    status: u16,
    head: String,
    body: String,
}

impl Answer {
    fn json(&self) -> Value {
        serde_json::from_str(&self.body).unwrap_or_else(|_| panic!("JSON: {}", self.body))
    }
}

/// Sends a request, and returns the connection for reading the response.
async fn begin(address: &str, line: &str, headers: &[&str], body: &str) -> BufReader<TcpStream> {
    let mut stream = TcpStream::connect(address).await.expect("the port is open");
    let headers: String = headers.iter().map(|header| format!("{header}\r\n")).collect();
    // HTTP/1.0, so that the response is not chunked.
    let request = format!(
        "{line} HTTP/1.0\r\nHost: {address}\r\n{headers}Content-Length: {}\r\n\r\n{body}",
        body.len()
    );
    stream.write_all(request.as_bytes()).await.expect("it is taken");
    BufReader::new(stream)
}

async fn send(address: &str, line: &str, headers: &[&str], body: &str) -> Answer {
    let stream = begin(address, line, headers, body).await;
    let mut text = String::new();
    let mut stream = stream.take(ANSWER_BYTES_MAX as u64);
    stream.read_to_string(&mut text).await.expect("text");
    let (head, body) = text.split_once("\r\n\r\n").expect("a head and a body");
    let status = head.split(' ').nth(1).and_then(|word| word.parse().ok()).expect("a status");
    Answer { status, head: head.to_owned(), body: body.to_owned() }
}

const JSON: &str = "Content-Type: application/json";

/// Makes a call in the same way as the page.
async fn call(member: &Member, method: &str, body: Value) -> Answer {
    let line = format!("POST /api/admin/{method}");
    send(&member.address, &line, &[JSON], &body.to_string()).await
}

/// An open page.
struct Page {
    events: BufReader<TcpStream>,
    document: Value,
}

impl Page {
    async fn open(member: &Member) -> Self {
        let mut events = begin(&member.address, "GET /api/live", &[], "").await;
        let mut line = String::new();
        while line != "\r\n" {
            line.clear();
            events.read_line(&mut line).await.expect("a head");
        }
        Self { events, document: Value::Null }
    }

    /// Reads the next event. Returns its name, or none if the stream has ended.
    async fn next(&mut self) -> Option<String> {
        let mut lines = Vec::new();
        loop {
            let mut line = String::new();
            if self.events.read_line(&mut line).await.ok()? == 0 {
                return None;
            }
            match line.trim_end() {
                "" => break,
                line => lines.push(line.to_owned()),
            }
        }
        let name = lines[0].strip_prefix("event: ").expect("a name").to_owned();
        let data = lines[1].strip_prefix("data: ").expect("data");
        let data: Value = serde_json::from_str(data).expect("JSON");
        match name.as_str() {
            "full" => self.document = data,
            "patch" => merge(&mut self.document, data),
            other => panic!("an event named {other}"),
        }
        Some(name)
    }

    /// Follows the stream until `condition` holds for the document.
    async fn until(&mut self, what: &str, condition: impl Fn(&Value) -> bool) {
        for _ in 0..200 {
            self.next().await.expect("the stream goes on");
            if condition(&self.document) {
                return;
            }
        }
        panic!("{what} is not shown: {}", self.document);
    }
}

/// Applies a merge patch, RFC 7396.
fn merge(target: &mut Value, patch: Value) {
    let Value::Object(patch) = patch else {
        *target = patch;
        return;
    };
    for (name, value) in patch {
        if value.is_null() {
            target.as_object_mut().expect("an object").remove(&name);
        } else {
            merge(&mut target[name.as_str()], value);
        }
    }
}

#[tokio::test(flavor = "multi_thread")]
async fn a_page_gets_its_data_while_another_waits_for_news() {
    let member = Member::alone().await;
    // News may come at the wrong moment, but not each time.
    for _ in 0..3 {
        let mut first = Page::open(&member).await;
        assert_eq!(first.next().await.as_deref(), Some("full"));
        assert_eq!(first.next().await.as_deref(), Some("patch"), "the details");
        let second = async { Page::open(&member).await.next().await };
        tokio::select! {
            biased;
            _ = first.next() => {}
            event = second => return assert_eq!(event.as_deref(), Some("full")),
        }
    }
    panic!("the second page had to wait for the news of the first");
}

#[tokio::test(flavor = "multi_thread")]
async fn a_browser_gets_the_page_and_others_the_list_of_pages() {
    let member = Member::alone().await;
    let accept = "Accept: text/html,application/xhtml+xml,*/*;q=0.8";
    let page = send(&member.address, "GET /", &[accept], "").await;
    assert_eq!(page.status, 200);
    assert!(page.body.starts_with("<!doctype html>"), "{}", page.body);
    assert!(page.head.contains("script-src 'sha256-"), "{}", page.head);
    let tag = page.head.lines().find_map(|line| line.strip_prefix("etag: ")).expect("a tag");
    let known = format!("If-None-Match: {tag}");
    assert_eq!(send(&member.address, "GET /", &[accept, &known], "").await.status, 304);
    let list = send(&member.address, "GET /", &["Accept: */*"], "").await;
    assert!(list.body.contains("/metrics"), "{}", list.body);
    assert_eq!(send(&member.address, "GET /assets/icon.svg", &[], "").await.status, 200);
    assert_eq!(send(&member.address, "GET /assets/main.js", &[], "").await.status, 404);
}

#[tokio::test(flavor = "multi_thread")]
async fn scripts_can_make_every_admin_call_at_any_member() {
    let members = Member::group(2).await;
    let create = json!({"command": {"group_create": {"group": 3}}});
    let changed = call(&members[1], "Change", create.clone()).await;
    assert_eq!(changed.status, 200, "{}", changed.body);
    assert!(changed.json()["index"].as_u64() > Some(0), "{}", changed.body);
    let groups = call(&members[1], "ListGroups", json!({})).await.json();
    assert_eq!(groups["groups"][0]["gid"], 3);

    let refused = call(&members[1], "Change", create).await;
    assert_eq!(refused.status, 409);
    let error = refused.json();
    assert_eq!(
        (&error["code"], &error["refusal"]),
        (&"ALREADY_EXISTS".into(), &"GROUP_EXISTS".into())
    );
    assert_eq!(call(&members[0], "NoSuchMethod", json!({})).await.status, 404);
    assert_eq!(call(&members[0], "Restore", json!({})).await.status, 404);
    for (body, words) in [
        (json!({"command": {"group_create": {"god": 3}}}), "god"),
        (json!({}), "has no change"),
        // Only a leader may do this.
        (json!({"command": {"hour_passed": {"hours": 3}}}), "cannot be requested on its own"),
    ] {
        let wrong = call(&members[0], "Change", body).await;
        assert_eq!(wrong.status, 400);
        assert!(wrong.body.contains(words), "{}", wrong.body);
    }
}

#[tokio::test(flavor = "multi_thread")]
async fn a_streaming_call_returns_lines_with_its_error_last() {
    let member = Member::alone().await;
    member.make_group(1, &["a:1", "b:1"]).await;
    let body = json!({"addr": "b:1"}).to_string();
    let mut lines =
        begin(&member.address, "POST /api/admin/SyncServer", &[JSON], &body).await.lines();
    while !lines.next_line().await.expect("a head").expect("a head").is_empty() {}
    let waiting = lines.next_line().await.expect("a line").expect("it goes on");
    assert!(waiting.contains("PHASE_WAITING"), "{waiting}");
    let look = |state: &codis_state::State| state.data().order_last;
    let order = member.node.read_stale(look).await.expect("it runs");
    let address = "b:1".to_owned();
    let advance = pb::GroupSyncAdvance { address: address.clone(), order };
    member.make(Change::GroupSyncAdvance(advance)).await;
    let failure_code = Some(Reason::quote("no room").into());
    let finish = pb::GroupSyncFinish { address, order, failure_code, ..Default::default() };
    member.make(Change::GroupSyncFinish(finish)).await;
    let mut last = waiting;
    while let Some(line) = lines.next_line().await.expect("lines") {
        last = line;
    }
    let error: Value = serde_json::from_str(&last).expect("JSON");
    assert_eq!(error["error"], "b:1 was not synced: no room");
    assert_eq!(error["code"], "FAILED_PRECONDITION");
}

#[tokio::test(flavor = "multi_thread")]
async fn the_history_says_who_has_changed_what() {
    let members = Member::group(2).await;
    let create = json!({"command": {"group_create": {"group": 1}}, "call": {"operator": "li"}});
    call(&members[0], "Change", create).await;
    let call_by_tool = Some(api::Call { operator: "wang@ops\n1".into(), ..api::Call::default() });
    let create = Change::GroupCreate(pb::GroupCreate { group: 2 });
    let create = api::ChangeRequest::new(call_by_tool, create);
    members[0].admin().change(create).await.expect("created");
    eventually("the other member has applied both", async || {
        let has = |state: &codis_state::State| state.data().groups.len() == 2;
        members[1].node.read_stale(has).await == Ok(true)
    })
    .await;
    let history = call(&members[1], "GetHistory", json!({})).await.json();
    let changes = history["changes"].as_array().expect("a list");
    let [.., first, second] = &changes[..] else { panic!("{history}") };
    assert_eq!(first["command"]["group_create"]["group"], 1);
    assert_eq!(first["text"], "group 1 is created");
    assert_eq!(first["command"]["operator"], "li (127.0.0.1, web page)");
    assert_eq!(second["command"]["operator"], "wang@ops1");
    let after = json!({"after": first["index"]});
    let newer = call(&members[1], "GetHistory", after).await.json();
    assert_eq!(newer["changes"], json!([second]));
}

#[tokio::test(flavor = "multi_thread")]
async fn with_a_password_the_page_asks_for_it_once_and_then_uses_a_session() {
    let member = Member::alone_with(Options { auth: "secret", ..Options::default() }).await;
    let status = async |headers: &[&str]| {
        let headers = [&[JSON], headers].concat();
        send(&member.address, "POST /api/admin/GetMembers", &headers, "{}").await.status
    };
    let log_in = async |password: &str| {
        let body = json!({ "password": password }).to_string();
        send(&member.address, "POST /api/session", &[JSON], &body).await
    };
    assert_eq!(status(&[]).await, 401);
    assert_eq!(send(&member.address, "GET /api/live", &[], "").await.status, 401);
    assert_eq!(log_in("guess").await.status, 401);
    let opened = log_in("secret").await;
    assert_eq!(opened.status, 204);
    let cookie = opened.head.lines().find_map(|line| line.strip_prefix("set-cookie: "));
    let cookie = cookie.expect("a cookie");
    assert!(cookie.contains("HttpOnly; SameSite=Strict"), "{cookie}");
    let cookie = format!("Cookie: {}", cookie.split(';').next().expect("a pair"));
    assert_eq!(status(&[&cookie]).await, 200);
    assert_eq!(status(&[&cookie[..cookie.len() - 1]]).await, 401);
    // printf 'any:secret' | base64
    assert_eq!(status(&["Authorization: Basic YW55OnNlY3JldA=="]).await, 200);
    assert_eq!(status(&["Authorization: Bearer secret"]).await, 200);
    assert_eq!(status(&["Authorization: Bearer secre"]).await, 401);
    assert_eq!(status(&[&cookie, "Sec-Fetch-Site: cross-site"]).await, 403, "another site's page");
}

#[tokio::test(flavor = "multi_thread")]
async fn an_open_page_gets_the_whole_document_and_then_changes() {
    let member = Member::alone().await;
    let mut page = Page::open(&member).await;
    assert_eq!(page.next().await.as_deref(), Some("full"));
    assert_eq!(page.document["product"], PRODUCT);
    assert_eq!(page.document["slots"], json!([[0, 1023, 0]]));
    member.make_group(1, &["a:1"]).await;
    let slots = Some(pb::SlotRange { first: 0, last: 9 });
    member.make(Change::SlotsAssign(pb::SlotsAssign { slots, group: 1 })).await;
    page.until("the group with its slots", |document| document["groups"]["1"]["slots"] == 10).await;
    assert_eq!(page.document["slots"], json!([[0, 9, 1], [10, 1023, 0]]));
    assert_eq!(page.next().await.as_deref(), Some("patch"), "only what is new is sent");
    let mut second = Page::open(&member).await;
    assert_eq!(second.next().await.as_deref(), Some("full"));
    assert_eq!(second.next().await.as_deref(), Some("patch"));
    assert_eq!(second.document["groups"], page.document["groups"]);
}

#[tokio::test(flavor = "multi_thread")]
async fn a_page_at_a_follower_keeps_working_when_the_leader_dies() {
    let mut members = Member::group(3).await;
    members[0].make_group(1, &["a:1"]).await;
    let mut page = Page::open(&members[1]).await;
    page.until("what the leader sees", |document| {
        document["groups"]["1"]["servers"]["a:1"]["role"] == "master"
    })
    .await;
    assert_eq!(page.document["me"], members[1].node.id());
    let old = page.document["members"]["leader"].clone();
    drop(members.remove(0));
    page.until("another leader", |document| {
        document["members"]["leader"] != old && document.get("trouble").is_none()
    })
    .await;
}

#[tokio::test(flavor = "multi_thread")]
async fn open_pages_end_when_the_port_closes() {
    let mut member = Member::alone().await;
    let mut page = Page::open(&member).await;
    page.next().await;
    member.close();
    while page.next().await.is_some() {}
}
