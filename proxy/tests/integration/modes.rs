//! The cluster port, the Sentinel port and the PROXY protocol of a proxy without a metadata group.

use crate::cluster::Cluster;
use crate::users::{OPERATOR, set_as_operator};
use codis_testbed::{
    Client, ProxyOptions, Redis, RedisOptions, Value, eventually, free_port, sized,
};

/// A proxy that also listens on the setting `key`, and the port.
fn with_port(key: &str, settings: &str) -> (Cluster, u16) {
    let port = free_port();
    let listens = format!("{key} = \"127.0.0.1:{port}\"");
    (Cluster::with(|options| options.set(&listens).set(settings).set(OPERATOR)), port)
}

fn connect(port: u16) -> Client {
    Client::connect(("127.0.0.1", port))
}

fn error(client: &mut Client, line: &str) -> String {
    let reply = client.run(line);
    reply.error().unwrap_or_else(|| panic!("{line}: {reply:?} is no error"))
}

fn texts(reply: &Value) -> Vec<String> {
    let text = |item: &Value| match item {
        Value::Integer(number) => number.to_string(),
        other => other.text(),
    };
    reply.items().iter().map(text).collect()
}

#[test]
fn the_ordinary_port_refuses_cluster_and_sentinel_as_redis_does_and_names_the_setting() {
    let (cluster, redis) = (Cluster::start(), Redis::start());
    for (line, setting) in [
        ("CLUSTER SLOTS", "proxy_cluster_addr"),
        ("CLUSTER MEET 127.0.0.1 1", "proxy_cluster_addr"),
        ("CLUSTER HELP", "proxy_cluster_addr"),
        ("ASKING", "proxy_cluster_addr"),
        ("SENTINEL masters", "proxy_sentinel_addr"),
    ] {
        let (ours, theirs) = (error(&mut cluster.client(), line), error(&mut redis.client(), line));
        assert!(ours.starts_with(&theirs) && ours.contains(setting), "{ours} for {theirs}");
    }
    assert!(cluster.client().run("INFO").text().contains("cluster_enabled:0\r\n"));
}

#[test]
fn a_single_proxy_is_a_cluster_of_one_node_at_its_announced_address() {
    let settings = "proxy_cluster_announce = \"cache.example:7000\"\nsession_auth = \"secret\"";
    let (_cluster, port) = with_port("proxy_cluster_addr", settings);
    let mut client = connect(port);
    assert!(error(&mut client, "CLUSTER SLOTS").starts_with("NOAUTH"));
    assert!(client.run("HELLO 2 AUTH default secret").items().contains(&Value::bulk("cluster")));
    let id = client.run("CLUSTER MYID").text();
    assert_eq!(id.len(), 40);
    let node = [Value::bulk("cache.example"), Value::Integer(7000), Value::bulk(&id)];
    let node = Value::Array([&node[..], &[Value::Array(Vec::new())]].concat());
    let range = Value::Array(vec![Value::Integer(0), Value::Integer(16_383), node]);
    assert_eq!(client.run("CLUSTER SLOTS"), Value::Array(vec![range]));
    assert_eq!(
        client.run("CLUSTER NODES").text(),
        format!("{id} cache.example:7000@0 myself,master - 0 0 1 connected 0-16383\n")
    );
    let shards = client.run("CLUSTER SHARDS");
    let [_, slots, _, nodes] = shards.items()[0].items() else { panic!("{shards:?}") };
    assert_eq!(texts(slots), ["0", "16383"]);
    assert_eq!(
        texts(&nodes.items()[0]).join(" "),
        format!(
            "id {id} port 7000 ip cache.example endpoint cache.example role master \
             replication-offset 0 health online"
        )
    );
    assert!(texts(&client.run("CLUSTER HELP")).concat().contains("KEYSLOT"));
    assert!(client.run("CLUSTER INFO").text().starts_with("cluster_state:ok\r\n"));
    let info = client.run("INFO").text();
    assert!(info.contains("cluster_enabled:1\r\n") && info.contains("redis_mode:cluster\r\n"));
    assert_eq!(texts(&client.run("CONFIG GET cluster-enabled")), ["cluster-enabled", "yes"]);
    assert_eq!(client.pipeline(&["READONLY", "ASKING", "MSET a 1 b 2"]), vec![Value::ok(); 3]);
    assert_eq!(client.run("DBSIZE").integer(), 2);
    assert!(error(&mut client, "CLUSTER MEET 127.0.0.1 1").contains("not supported"));
}

#[test]
fn keys_have_the_slots_of_redis_cluster() {
    let (_cluster, port) = with_port("proxy_cluster_addr", "");
    let args = vec!["--cluster-enabled".to_owned(), "yes".to_owned()];
    let node = Redis::start_with(RedisOptions { args, ..RedisOptions::default() });
    let (mut ours, mut theirs) = (connect(port), node.client());
    for key in ["", "123456789", "a{b}c", "{}x", "a{}{b}", "a{{b}}", "a{b", "键", "}{a}"] {
        let request = ["CLUSTER", "KEYSLOT", key];
        assert_eq!(ours.call(&request), theirs.call(&request), "{key}");
    }
}

#[test]
fn the_sentinel_port_names_the_proxy_and_serves_no_data() {
    let (cluster, port) = with_port("proxy_sentinel_addr", "");
    let (mut client, mut data) = (connect(port), cluster.client());
    let name = texts(&data.run("CONFIG GET product_name")).remove(1);
    let master = texts(&client.call(&["SENTINEL", "get-master-addr-by-name", &name]));
    assert_eq!(master.join(":"), cluster.address());
    let fields = client.call(&["SENTINEL", "MASTER", &name]);
    assert_eq!(texts(&fields)[..6], ["name", &name, "ip", &master[0], "port", &master[1]]);
    assert_eq!(client.run("SENTINEL MASTERS").items(), [fields]);
    for list in ["REPLICAS", "SLAVES", "SENTINELS"] {
        assert_eq!(client.call(&["SENTINEL", list, &name]), Value::Array(Vec::new()));
    }
    assert_eq!(client.run("SENTINEL get-master-addr-by-name other"), Value::NullArray);
    assert_eq!(error(&mut client, "SENTINEL MASTER other"), "ERR No such master with that name");
    assert_eq!(client.run("ROLE").items()[0].text(), "sentinel");
    let hello = client.run("HELLO 3");
    assert!(hello.items().contains(&Value::bulk("sentinel")));
    let version = format!("redis_version:{}\r\n", hello.items()[3].text());
    assert!(connect(port).run("INFO server").text().contains(&version), "{version}");
    // Neither a login nor a change of the users opens it.
    assert_eq!(client.run("AUTH default any"), Value::ok());
    for password in ["x", ""] {
        set_as_operator(&mut data, "session_auth", password);
    }
    for line in ["GET a", "MULTI", "RESET", "CONFIG GET *", "SLOTSRESTORE a 0 b"] {
        assert!(error(&mut client, line).starts_with("ERR unknown command"), "{line}");
    }
    for line in ["PUBLISH a b", "CLIENT LIST", "CLIENT PAUSE 1000", "ACL LIST", "SHUTDOWN"] {
        assert!(error(&mut client, line).contains("not supported on the Sentinel port"), "{line}");
    }
}

#[test]
fn the_password_of_the_sentinel_port_opens_only_that_port() {
    let (cluster, port) = with_port("proxy_sentinel_addr", "proxy_sentinel_auth = \"watch\"");
    let mut client = connect(port);
    for line in ["SENTINEL MASTERS", "SUBSCRIBE +switch-master", "ROLE", "HELLO 3"] {
        assert!(error(&mut client, line).starts_with("NOAUTH"), "{line}");
    }
    assert!(error(&mut client, "AUTH wrong").starts_with("WRONGPASS"));
    assert_eq!(client.run("AUTH watch"), Value::ok());
    assert_eq!(texts(&client.run("SUBSCRIBE +sdown")), ["subscribe", "+sdown", "1"]);
    assert!(error(&mut client, "SENTINEL MASTERS").starts_with("ERR Can't execute 'sentinel'"));
    assert_eq!(texts(&client.run("UNSUBSCRIBE")), ["unsubscribe", "+sdown", "0"]);
    assert_eq!(client.run("SENTINEL MASTERS").items().len(), 1);
    set_as_operator(&mut cluster.client(), "session_auth", "data");
    assert_eq!(connect(port).run("AUTH data"), Value::ok());
    assert!(error(&mut cluster.client(), "AUTH watch").starts_with("WRONGPASS"));
}

/// A header of version 2 for TCP over IPv4 from 192.0.2.7:4000, with padding of this length.
fn header_v2(padding: u16) -> Vec<u8> {
    let mut header = b"\r\n\r\n\0\r\nQUIT\n\x21\x11".to_vec();
    header.extend((15 + padding).to_be_bytes());
    header.extend([192, 0, 2, 7, 192, 0, 2, 1, 0x0f, 0xa0, 0, 1, 0x04]);
    header.extend(padding.to_be_bytes());
    header.extend(vec![0; padding.into()]);
    header
}

#[test]
fn a_load_balancer_names_the_client_in_either_version_of_the_proxy_protocol() {
    let cluster = Cluster::with(|options| {
        options.set("proxy_protocol_from = [\"127.0.0.0/8\"]\nprotected_mode = false")
    });
    let mut clients = Vec::new();
    for (header, address) in [
        (b"PROXY TCP4 192.0.2.9 192.0.2.1 5000 1\r\n".to_vec(), "192.0.2.9:5000"),
        (b"PROXY TCP6 2001:db8::9 2001:db8::1 5000 1\r\n".to_vec(), "[2001:db8::9]:5000"),
        (header_v2(0), "192.0.2.7:4000"),
        (header_v2(2000), "192.0.2.7:4000"),
        (b"PROXY UNKNOWN\r\n".to_vec(), "127.0.0.1:"),
    ] {
        // The header arrives in two parts, and the first request together with the second.
        let (mut client, (start, rest)) = (cluster.client(), header.split_at(9));
        client.send(start);
        client.send([rest, b"CLIENT INFO\r\n"].concat());
        let line = client.read().text();
        assert!(line.contains(&format!(" addr={address}")), "{line}");
        clients.push(client);
    }
    assert!(clients[4].run("CLIENT LIST").text().contains(" addr=192.0.2.9:5000 "));
    assert_eq!(clients[4].run("CLIENT KILL ADDR 192.0.2.9:5000").integer(), 1);
    assert!(clients[0].is_closed());

    let mut without = cluster.client();
    without.send("SET a 1\r\n");
    assert!(without.is_closed());
    let info = |client: &mut Client| client.run("INFO").text();
    eventually("it is counted", || info(&mut clients[4]).contains("cut_proxy_protocol:1\r\n"));
    assert!(clients[4].run("GET a").is_null());
}

/// The first line of the admin port's answer to these bytes and a health check.
fn health_after(cluster: &mut Cluster, header: &[u8]) -> String {
    let mut client = Client::connect(cluster.proxy().admin_address());
    client
        .send([header, b"GET /healthz HTTP/1.1\r\nHost: a\r\nConnection: close\r\n\r\n"].concat());
    String::from_utf8_lossy(&client.read_to_end()).lines().next().unwrap_or_default().to_owned()
}

#[test]
fn a_load_balancer_may_send_the_header_with_health_checks_and_with_late_first_bytes() {
    let mut cluster = Cluster::with(|options| {
        options.set("proxy_protocol_from = [\"127.0.0.0/8\"]\nprotected_mode = false")
    });
    let (mut late, mut unused) = (cluster.client(), cluster.client());
    let local = b"\r\n\r\n\0\r\nQUIT\n\x20\0\0\0".to_vec();
    for header in [local, header_v2(600), b"PROXY UNKNOWN\r\n".to_vec(), Vec::new()] {
        eventually("it is healthy", || health_after(&mut cluster, &header) == "HTTP/1.1 200 OK");
    }
    // A header that has begun may take 5 s.
    std::thread::sleep(std::time::Duration::from_millis(5500));
    late.send([&header_v2(0)[..], b"CLIENT INFO\r\n"].concat());
    assert!(late.read().text().contains(" addr=192.0.2.7:4000 "));
    cluster.proxy().process().terminate();
    assert!(unused.is_closed());
    assert!(cluster.proxy().process_mut().wait().success(), "a silent connection delays no stop");
}

#[test]
fn nobody_but_a_load_balancer_can_name_a_client() {
    let mut cluster = Cluster::with(|options| options.set("proxy_protocol_from = [\"192.0.2.1\"]"));
    let mut client = cluster.client();
    client.send("PROXY TCP4 192.0.2.9 192.0.2.1 5000 1\r\n");
    assert!(client.read().error().is_some_and(|text| text.starts_with("ERR unknown command")));
    assert!(client.run("CLIENT INFO").text().contains(" addr=127.0.0.1:"));
    assert_eq!(health_after(&mut cluster, b"PROXY UNKNOWN\r\n"), "HTTP/1.1 400 Bad Request");
}

#[test]
fn a_header_without_an_end_is_refused() {
    let cluster = Cluster::with(|options| {
        options.set("proxy_protocol_from = [\"127.0.0.0/8\"]\nprotected_mode = false")
    });
    let mut oversized = header_v2(0);
    oversized[14..16].fill(0xff);
    let endless = [&b"PROXY TCP4 "[..], &[b'1'; 200]].concat();
    // The proxy waits 5 s for a header that has only begun.
    for header in [endless, oversized].into_iter().chain(sized(None, Some(b"PROXY ".to_vec()))) {
        let mut client = cluster.client();
        client.send(&header);
        assert!(client.is_closed(), "{}", header.escape_ascii());
    }
}

#[test]
fn the_cluster_port_has_the_users_and_the_limit_of_clients_of_the_ordinary_port() {
    let port = free_port();
    let cluster = Cluster::with(|options| {
        let tables =
            "[[users]]\nname = 'app'\nno_password = true\ncommands = '+get'\nkeys = ['a*']\n";
        let options = options.set(&format!("proxy_cluster_addr = '127.0.0.1:{port}'")).shards(1);
        ProxyOptions { tables: tables.to_owned(), ..options }
    });
    let (mut ordinary, mut client) = (cluster.client(), connect(port));
    assert_eq!(client.run("AUTH app any"), Value::ok());
    assert!(client.run("GET a").is_null());
    for line in ["GET b", "SET a 1"] {
        assert!(error(&mut client, line).starts_with("NOPERM"), "{line}");
    }
    assert_eq!(ordinary.run("CONFIG SET maxclients 2"), Value::ok());
    let refusal = connect(port).read().error();
    assert_eq!(refusal.as_deref(), Some("ERR max number of clients reached"));
}
