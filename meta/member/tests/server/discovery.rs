//! How clients find proxies.

use std::net::Ipv4Addr;

use codis_member::server::dns::{Dns, Sockets};
use codis_proto::admin::v1 as api;
use codis_proto::link::v1::{Stats, proxy_message};
use codis_proto::meta::v1 as pb;
use codis_testbed::http_get;
use simple_dns::rdata::RData;
use simple_dns::{CLASS, Name, Packet, PacketFlag, QCLASS, QTYPE, Question, RCODE, TYPE};
use tokio::io::{AsyncReadExt, AsyncWriteExt};
use tokio::net::{TcpStream, UdpSocket};

use crate::link::{Proxy, register};
use crate::member::{Member, PRODUCT, eventually};

async fn proxy_at(member: &Member, token: &str, proxy_addr: &str) -> Proxy {
    let register = pb::ProxyRegister { proxy_addr: proxy_addr.to_owned(), ..register(token) };
    let proxy = Proxy::connect(member, register).await.expect("it is taken in");
    proxy.say(proxy_message::Body::Stats(Stats::default())).await;
    proxy
}

/// The addresses on the page, in their order.
async fn found(member: &Member) -> Vec<String> {
    let address = member.address.clone();
    let page = tokio::task::spawn_blocking(move || http_get(&address, "/discovery"));
    let page = page.await.expect("it did not panic");
    assert_eq!(page.status, 200, "{}", page.body);
    let page: serde_json::Value = serde_json::from_str(&page.body).expect("JSON");
    assert_eq!(page["product"], PRODUCT);
    let proxies = page["proxies"].as_array().expect("a list").iter();
    proxies.map(|proxy| proxy["addr"].as_str().expect("a text").to_owned()).collect()
}

#[tokio::test(flavor = "multi_thread")]
async fn every_member_names_the_proxies_that_clients_should_connect_to() {
    let members = Member::group(2).await;
    let one = proxy_at(&members[0], "one", "10.0.0.1:19000").await;
    let _two = proxy_at(&members[0], "two", "10.0.0.2:19000").await;
    for member in &members {
        let both = async || found(member).await == ["10.0.0.1:19000", "10.0.0.2:19000"];
        eventually("both are found", both).await;
    }
    let draining = Stats { draining: true, ..Stats::default() };
    one.say(proxy_message::Body::Stats(draining)).await;
    for member in &members {
        let other = async || found(member).await == ["10.0.0.2:19000"];
        eventually("one that ends is not found", other).await;
    }
}

fn question(name: &str, kind: TYPE) -> Vec<u8> {
    let mut packet = Packet::new_query(7);
    packet.set_flags(PacketFlag::RECURSION_DESIRED);
    let name = Name::new(name).expect("a name");
    packet.questions.push(Question::new(name, QTYPE::TYPE(kind), QCLASS::CLASS(CLASS::IN), false));
    packet.build_bytes_vec().expect("it can be written")
}

#[tokio::test(flavor = "multi_thread")]
async fn proxies_are_found_by_dns() {
    let member = Member::alone().await;
    let _one = proxy_at(&member, "one", "10.0.0.1:19000").await;
    let two = proxy_at(&member, "two", "10.0.0.2:19001").await;
    let tls = Stats { proxy_tls_addr: "10.0.0.2:19002".to_owned(), ..Stats::default() };
    two.say(proxy_message::Body::Stats(tls)).await;
    let sockets = Sockets::bind("127.0.0.1:0").await.expect("a free port");
    let address = sockets.address().expect("it is bound");
    tokio::spawn(Dns::new(member.services.clone(), PRODUCT, "Codis.").serve(sockets));
    let client = UdpSocket::bind("127.0.0.1:0").await.expect("a free port");
    client.connect(address).await.expect("a UDP socket can be connected");
    let ask = async |name: &str, kind: TYPE| {
        client.send(&question(name, kind)).await.expect("sent");
        let mut answer = vec![0; 2048];
        let len = client.recv(&mut answer).await.expect("an answer");
        answer.truncate(len);
        answer
    };
    let addresses = |answer: &[u8]| {
        let packet = Packet::parse(answer).expect("a message");
        assert!(packet.has_flags(PacketFlag::RESPONSE | PacketFlag::AUTHORITATIVE_ANSWER));
        let address = |data: &RData<'_>| match data {
            RData::A(a) => Ipv4Addr::from_bits(a.address).to_string(),
            RData::SRV(srv) => format!("{}:{}", srv.target, srv.port),
            RData::NS(server) => server.0.to_string(),
            RData::SOA(zone) => zone.mname.to_string(),
            other => panic!("{other:?} was not asked for"),
        };
        let mut all: Vec<String> =
            packet.answers.iter().map(|record| address(&record.rdata)).collect();
        all.sort();
        all
    };
    for name in ["DEMO.codis", "primary.demo.codis"] {
        assert_eq!(addresses(&ask(name, TYPE::A).await), ["10.0.0.1", "10.0.0.2"]);
    }
    assert_eq!(
        addresses(&ask("_redis._tcp.demo.codis", TYPE::SRV).await),
        ["one.demo.codis:19000", "two.demo.codis:19001"]
    );
    eventually("the port for TLS is known", async || {
        addresses(&ask("_rediss._tcp.demo.codis", TYPE::SRV).await) == ["tls-two.demo.codis:19002"]
    })
    .await;
    for host in ["two.demo.codis", "tls-two.demo.codis"] {
        assert_eq!(addresses(&ask(host, TYPE::A).await), ["10.0.0.2"], "{host}");
    }
    for kind in [TYPE::SOA, TYPE::NS] {
        assert_eq!(addresses(&ask("demo.codis", kind).await), ["ns.demo.codis"]);
    }
    assert_eq!(addresses(&ask("ns.demo.codis", TYPE::A).await), ["127.0.0.1"]);
    for (name, code) in [
        ("_tcp.demo.codis", RCODE::NoError),
        ("_udp.demo.codis", RCODE::NameError),
        ("demo.codis", RCODE::NoError),
        ("three.demo.codis", RCODE::NameError),
        ("a.b.demo.codis", RCODE::NameError),
        ("example.org", RCODE::Refused),
    ] {
        let answer = ask(name, TYPE::AAAA).await;
        let packet = Packet::parse(&answer).expect("a message");
        assert_eq!((packet.rcode(), packet.answers.len()), (code, 0), "{name}");
        assert!(packet.has_flags(PacketFlag::RECURSION_DESIRED), "{name}");
        assert_eq!(packet.name_servers.len(), usize::from(code != RCODE::Refused), "{name}");
    }

    let mut twice = question("demo.codis", TYPE::A);
    twice.extend_from_within(12..);
    twice[5] = 2;
    client.send(&twice).await.expect("sent");
    let mut answer = [0; 512];
    let len = client.recv(&mut answer).await.expect("an answer");
    let packet = Packet::parse(&answer[..len]).expect("a message");
    assert_eq!((packet.id(), packet.rcode()), (7, RCODE::FormatError));

    let mut stream = TcpStream::connect(address).await.expect("it listens on TCP, too");
    let question = question("demo.codis", TYPE::A);
    stream.write_u16(u16::try_from(question.len()).expect("short")).await.expect("sent");
    stream.write_all(&question).await.expect("sent");
    let len = stream.read_u16().await.expect("an answer");
    let mut answer = vec![0; usize::from(len)];
    stream.read_exact(&mut answer).await.expect("the whole answer");
    assert_eq!(addresses(&answer), ["10.0.0.1", "10.0.0.2"]);

    let peer = Some(pb::Peer { product: PRODUCT.into(), cluster: 1, ..Default::default() });
    let step =
        pb::pairing_change::Step::Follow(pb::pairing_change::Follow { peer, ..Default::default() });
    let follow = pb::PairingChange { step: Some(step), pairing_id: 1 };
    member.node.step(pb::command::Change::PairingChange(follow)).await.expect("it may follow");
    eventually("a standby sends resolvers to their next server", async || {
        let answer = ask("primary.demo.codis", TYPE::A).await;
        Packet::parse(&answer).expect("a message").rcode() == RCODE::ServerFailure
    })
    .await;
    assert_eq!(addresses(&ask("demo.codis", TYPE::A).await), ["10.0.0.1", "10.0.0.2"]);
}

#[tokio::test(flavor = "multi_thread")]
async fn a_leader_that_a_proxy_has_not_reported_to_gives_no_list() {
    let member = Member::alone().await;
    let register = pb::ProxyRegister { proxy_addr: "127.0.0.1:19000".into(), ..register("one") };
    let proxy = Proxy::connect(&member, register).await.expect("it is taken in");
    let ask = async || member.admin().find_proxies(api::FindProxiesRequest {}).await;
    let early = ask().await.expect_err("it may serve other machines with TLS only");
    assert!(early.message().contains("not heard from proxy one yet"), "{early}");
    let tls = Stats { proxy_tls_addr: "10.0.0.1:19001".to_owned(), ..Stats::default() };
    proxy.say(proxy_message::Body::Stats(tls)).await;
    eventually("it is listed with its address for TLS", async || {
        let found = ask().await.map(|found| found.into_inner().proxies);
        found.is_ok_and(|found| found[0].tls_addr == "10.0.0.1:19001")
    })
    .await;
}
