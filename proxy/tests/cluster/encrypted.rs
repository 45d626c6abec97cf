//! Tests a group whose members have certificates from one CA. Members, operator and proxies only
//! use TLS.

use crate::authority::{Authority, Identity};
use crate::bed::{PROXY, meta, operator};
use codis_testbed::{
    Admin, Member, MemberGroup, MemberOptions, Proxy, ProxyOptions, Redis, Value, eventually,
};
use std::path::Path;

/// Gives the member a certificate from this CA, and makes it trust the CA.
fn certify(authority: &Authority, name: &str, member: MemberOptions) -> MemberOptions {
    let Identity { certificate, key } = authority.sign(name);
    member
        .set(&format!("tls_certificate = {certificate:?}"))
        .set(&format!("tls_key = {key:?}"))
        .set(&format!("tls_ca = {:?}", authority.ca()))
}

fn start_group(authority: &Authority) -> MemberGroup {
    let founders = MemberOptions::founders(&meta(), 3).into_iter().enumerate();
    let certified = founders.map(|(i, member)| certify(authority, &format!("member{i}"), member));
    MemberGroup::start(certified.collect())
}

fn operator_of(authority: &Authority, group: &MemberGroup) -> Admin {
    operator(&group.addresses()).with_ca(&authority.ca())
}

#[test]
fn members_proxies_and_operators_work_together_over_tls() {
    let authority = Authority::new();
    let mut group = start_group(&authority);
    let admin = operator_of(&authority, &group);
    let redis = Redis::start();
    admin.run("group create --gid 1");
    admin.run(&format!("group add --gid 1 --addr {}", redis.address()));
    admin.run("slots assign --beg 0 --end 1023 --gid 1");
    let options = ProxyOptions::following(Path::new(PROXY), &group.addresses())
        .set(&format!("meta_tls_ca = {:?}", authority.ca()));
    let proxy = Proxy::start(&options);
    let mut client = proxy.client();
    eventually("the proxy serves", || client.run("SET a b") == Value::ok());
    // This includes the leader, so the other members elect a new one over TLS connections.
    for (gid, member) in (10..).zip(&mut group.members) {
        member.kill();
        admin.run(&format!("group create --gid {gid}"));
        member.restart();
    }
    admin.run("slots offline --beg 0 --end 1023 --confirm");
    eventually("the proxy follows", || client.run("GET a").error().is_some());
}

#[test]
#[ignore = "runs in make test-full"]
fn a_client_that_does_not_trust_the_ca_gets_an_error() {
    let authority = Authority::new();
    let other = Authority::new();
    let group = start_group(&authority);
    operator_of(&authority, &group).run("group create --gid 1");
    let said = operator(&group.addresses()).with_ca(&other.ca()).refused("--timeout 1 group list");
    assert!(said.contains("certificate"), "{said}");
    let said = operator(&group.addresses()).refused("--timeout 1 group list");
    assert!(said.contains("--tls-ca"), "{said}");
    let options = ProxyOptions::following(Path::new(PROXY), &group.addresses())
        .set(&format!("meta_tls_ca = {:?}", other.ca()));
    let proxy = Proxy::launch(&options);
    eventually("the proxy says why", || proxy.process().printed().contains("certificate"));
    let plain = Proxy::launch(&ProxyOptions::following(Path::new(PROXY), &group.addresses()));
    eventually("it is told what to set", || plain.process().printed().contains("meta_tls_ca"));
}

#[test]
fn a_member_with_a_foreign_certificate_cannot_join() {
    let authority = Authority::new();
    let mut group = start_group(&authority);
    let admin = operator_of(&authority, &group);
    admin.run("group create --gid 1");
    // The same member with a certificate that the others do not trust.
    let stranger = Authority::new();
    let mut options = group.members[2].options().clone();
    options.data_dir = Some(group.members[2].data_dir());
    options.config = String::new();
    group.members[2].kill();
    let impostor = Member::start(certify(&stranger, "stranger", options));
    admin.run("group create --gid 2");
    group.members[1].kill();
    let said = admin.refused("--timeout 3 group create --gid 3");
    assert!(!said.is_empty());
    drop(impostor);
    group.members[1].restart();
    admin.run("group create --gid 4");
}

#[test]
fn renewed_files_replace_certificates_and_the_ca_and_status_names_an_expired_one() {
    let (old, new) = (Authority::new(), Authority::new());
    let mut group = start_group(&old);
    let Identity { certificate, key } = old.sign_until("proxy", 2001);
    let options = ProxyOptions::following(Path::new(PROXY), &group.addresses())
        .set(&format!("meta_tls_ca = {:?}", old.ca()))
        .set(&format!("proxy_tls_addr = '127.0.0.1:{}'", codis_testbed::free_port()))
        .set(&format!("proxy_tls_certificate = {certificate:?}\nproxy_tls_key = {key:?}"));
    let proxy = Proxy::start(&options.shards(1));
    let status = |admin: &Admin| admin.try_run("status").out;
    let admin = operator_of(&old, &group);
    eventually("it is named", || status(&admin).contains("has expired at 2001-01-01"));
    let sample = "expiry_timestamp_seconds{setting=\"proxy_tls_certificate\"} 978307200";
    assert!(proxy.admin("/metrics").body.contains(sample));

    let names = ["member0", "member1", "member2", "proxy"];
    let files = names.map(|name| new.sign(name)).map(|it| [it.certificate, it.key]);
    for file in files.into_iter().flatten().chain([new.ca()]) {
        let name = file.file_name().expect("it has a name");
        std::fs::copy(&file, old.ca().with_file_name(name)).expect("it is copied");
    }
    // The others make new connections to it, and it to them.
    group.members[0].restart();
    group.members[1].kill();
    admin.run("group create --gid 1");
    eventually("the proxy has reported", || {
        let said = status(&admin);
        said.contains("online") && !said.contains("certificate")
    });
}
