//! Tests which topology a proxy starts with.

use super::super::testing::*;
use super::super::*;
use super::nobody;
use crate::control::Signal;
use crate::control::aside::Aside;
use codis_dataplane::config::Embedded;
use codis_dataplane::topology::SlotState;
use std::future::pending;
use tokio::sync::mpsc;
use tonic::Status as Rpc;

/// Far longer than any test should wait.
const LONG: Duration = Duration::from_secs(60);

/// Long enough to find that nobody listens.
const SHORT: Duration = Duration::from_millis(100);

/// A control thread that receives no real signals.
fn thread() -> Signals {
    let runtime = tokio::runtime::Builder::new_current_thread().enable_all().build();
    let (sender, signals) = mpsc::unbounded_channel();
    let aside = Aside::start().expect("a thread");
    Signals { runtime: runtime.expect("a runtime"), aside, sender, signals }
}

fn serves(begin: Begin) -> Arc<Topology> {
    match begin {
        Begin::Serve(topology) => topology,
        other => panic!("it does not serve: {other:?}"),
    }
}

#[test]
fn a_proxy_begins_with_the_groups_topology_and_not_with_the_persisted_one() {
    let mut thread = thread();
    let mut proxy = thread.runtime.block_on(async {
        let mut member = Member::start().await;
        let proxy = Proxy::start(&[&member.address], Some(persisted(topology(3, 1))));
        tokio::spawn(async move {
            let _open = member.welcome(&topology(4, 2)).await;
            pending::<()>().await;
        });
        proxy
    });
    let begun = serves(thread.first_topology(&mut proxy.link, LONG, pending()));
    assert_eq!(begun.epoch, 4);
}

#[test]
fn a_proxy_whose_group_is_down_starts_with_the_persisted_topology_and_keeps_running() {
    let mut thread = thread();
    let member = nobody();
    let kept = Some(persisted(topology(3, 1)));
    let mut proxy = thread.runtime.block_on(async { Proxy::start(&[&member], kept) });
    let begun = serves(thread.first_topology(&mut proxy.link, SHORT, pending()));
    assert_eq!(begun.epoch, 3);
    assert_ne!(begun.slots[0].state, SlotState::Offline);
    thread.runtime.block_on(async {
        let address = member.parse().expect("an address");
        let mut member = Member::start_at(address).await;
        member.call().await.refuse(Rpc::failed_precondition("no such product"));
        let (register, _stream) = member.welcome(&topology(5, 1)).await;
        assert_eq!(register.epoch, 3);
        proxy.receives(5).await;
    });
}

#[test]
fn a_proxy_without_group_and_persisted_topology_begins_with_every_slot_offline() {
    let mut thread = thread();
    let mut proxy = thread.runtime.block_on(async { Proxy::start(&[&nobody()], None) });
    let begun = serves(thread.first_topology(&mut proxy.link, SHORT, pending()));
    assert_eq!(*begun, Topology::offline());
}

#[test]
fn a_proxy_that_is_refused_does_not_begin() {
    let mut thread = thread();
    let mut proxy = thread.runtime.block_on(async {
        let mut member = Member::start().await;
        let proxy = Proxy::start(&[&member.address], Some(persisted(topology(3, 1))));
        tokio::spawn(async move {
            member.call().await.refuse(Rpc::unauthenticated("the token is wrong"));
            pending::<()>().await;
        });
        proxy
    });
    let begin = thread.first_topology(&mut proxy.link, LONG, pending());
    let Begin::Refused(reason) = begin else { panic!("it begins: {begin:?}") };
    assert!(reason.contains("the token is wrong"), "{reason}");
}

/// A refusal that waiting does not end, by a rule of the group's state.
fn refused_by(rule: &'static str) -> Rpc {
    let mut status = Rpc::failed_precondition(rule);
    status.metadata_mut().insert("codis-refusal", rule.parse().expect("a value"));
    status
}

/// A proxy with a member inside and a persisted topology.
fn with_member_inside(link: LinkConfig) -> Proxy {
    let meta = Embedded { embedded: true, ..Embedded::default() };
    let config = ProxyConfig { meta, ..ProxyConfig::default() };
    Proxy::start_with(link, Some(persisted(topology(3, 1))), config)
}

#[test]
fn a_proxy_with_an_embedded_member_waits_offline_for_the_backup_of_its_group() {
    let mut thread = thread();
    let mut proxy = thread.runtime.block_on(async {
        let mut member = Member::start().await;
        let proxy = with_member_inside(link_to(&[&member.address]));
        tokio::spawn(async move {
            loop {
                member.call().await.refuse(refused_by("PRODUCT_MISMATCH"));
            }
        });
        proxy.status(|status| status.last_refusal.contains("PRODUCT_MISMATCH")).await;
        proxy
    });
    let begun = serves(thread.first_topology(&mut proxy.link, SHORT, pending()));
    assert_eq!(*begun, Topology::offline());
}

#[test]
fn an_embedded_proxy_starts_with_the_persisted_topology_if_a_group_that_refused_it_is_down() {
    let mut thread = thread();
    let mut proxy = thread.runtime.block_on(async {
        let mut member = Member::start().await;
        let proxy = with_member_inside(link_to(&[&member.address]));
        let mut barred = proxy.link.shared.barred.subscribe();
        member.call().await.refuse(refused_by("PRODUCT_MISMATCH"));
        assert!(barred.wait_for(Option::is_some).await.is_ok());
        drop(member);
        assert!(barred.wait_for(Option::is_none).await.is_ok());
        proxy
    });
    let begun = serves(thread.first_topology(&mut proxy.link, SHORT, pending()));
    assert_eq!(begun.epoch, 3);
}

#[test]
fn a_proxy_with_an_embedded_member_exits_if_no_backup_would_help_or_another_one_serves() {
    for (is_successor, refusal) in [
        (false, Rpc::unauthenticated("the token is wrong")),
        (false, refused_by("PROXY_TOO_OLD")),
        (true, refused_by("PRODUCT_MISMATCH")),
    ] {
        let mut thread = thread();
        let mut proxy = thread.runtime.block_on(async {
            let mut member = Member::start().await;
            let link = LinkConfig { is_successor, ..link_to(&[&member.address]) };
            let proxy = with_member_inside(link);
            tokio::spawn(async move {
                member.call().await.refuse(refusal);
                pending::<()>().await;
            });
            proxy
        });
        let begin = thread.first_topology(&mut proxy.link, LONG, pending());
        assert!(matches!(begin, Begin::Refused(_)), "{begin:?}");
    }
}

#[test]
fn a_proxy_whose_embedded_member_fails_does_not_start() {
    let mut thread = thread();
    let mut proxy = thread.runtime.block_on(async { Proxy::start(&[&nobody()], None) });
    let failed = std::future::ready("its log is damaged".to_string());
    let begin = thread.first_topology(&mut proxy.link, LONG, failed);
    assert_eq!(begin, Begin::Refused("its log is damaged".into()));
}

#[test]
fn a_signal_ends_the_wait_and_a_hangup_does_not() {
    let mut thread = thread();
    let mut proxy = thread.runtime.block_on(async { Proxy::start(&[&nobody()], None) });
    for signal in [Signal::Reload, Signal::End] {
        thread.sender.send(signal).expect("it is heard");
    }
    assert_eq!(thread.first_topology(&mut proxy.link, LONG, pending()), Begin::End);
    assert_eq!(thread.signals.try_recv(), Ok(Signal::Reload), "the control plane reopens the log");
}
