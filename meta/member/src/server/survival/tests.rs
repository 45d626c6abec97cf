use codis_reconcile::{Observation, Polled};

use super::*;

/// A product whose processes are given as `machine` or `machine=zone`.
struct Product {
    data: pb::State,
    poll: BTreeMap<String, Polled>,
    surroundings: Surroundings,
}

fn sites(list: &str) -> impl Iterator<Item = (&str, String)> {
    let split = list.split_whitespace().map(|it| it.split_once('=').unwrap_or((it, "")));
    split.map(|(machine, zone)| (machine, zone.to_owned()))
}

fn product(groups: &[&str], members: &str, proxies: &str) -> Product {
    let mut data = pb::State { version: codis_state::VERSION, ..Default::default() };
    let (mut poll, mut surroundings) = (BTreeMap::new(), Surroundings::default());
    for (id, list) in (1..).zip(groups) {
        let mut servers = Vec::new();
        for (machine, datacenter) in sites(list) {
            let address = format!("{machine}:{id}{}", servers.len());
            let seen = Observation::of_info("role:slave\nmaster_link_status:up");
            poll.insert(address.clone(), seen.into());
            servers.push(pb::Server { address, datacenter, in_step: true, ..Default::default() });
        }
        let mut group = pb::Group { id, servers, ..Default::default() };
        group.in_sync = Some(codis_state::in_sync::of_replicas_in_step(&data, &group));
        data.groups.insert(id, group);
        data.slots.push(pb::Slot { group: id, ..Default::default() });
    }
    for (id, (machine, zone)) in (1..).zip(sites(members)) {
        surroundings.voters.insert(id, Some(format!("{machine}:1")));
        data.members_seen.insert(id, pb::MemberRecord { zone, ..Default::default() });
    }
    for (machine, datacenter) in sites(proxies) {
        let mut proxy =
            pb::Proxy { proxy_addr: format!("{machine}:2"), datacenter, ..Default::default() };
        proxy.set_presence(pb::Presence::Online);
        data.proxies.insert(machine.to_owned(), proxy);
    }
    Product { data, poll, surroundings }
}

impl Product {
    fn survival(&self) -> api::Survival {
        self.surroundings.survival(&self.data, &self.poll).expect("it has slots")
    }

    fn set(&mut self, name: &str, value: &str) {
        self.data.settings.insert(name.to_owned(), value.to_owned());
    }
}

#[test]
fn the_line_names_the_smallest_losses_that_are_not_survived() {
    let any = "Survives the loss of any one machine";
    let line = |groups, members, proxies| product(groups, members, proxies).survival().text;
    assert_eq!(line(&["a b"], "a b c", "a b"), any);
    assert_eq!(line(&["a=e b=w"], "a b c=n", "a b"), format!("{any} or zone"));
    assert_eq!(
        line(&["a=e b=w", "b=w c=e", "a=e c=E"], "a b c", "a b"),
        format!("{any}; not of zone e (group 3, and 2 of 3 members)")
    );
    assert_eq!(
        line(&["a=e b=w"], "a b c", "a b"),
        format!("{any}; unknown for zones, because c has none")
    );
    assert_eq!(
        line(&["a=e b=w", "c=e c=e"], "a b c", "b"),
        "Does not survive the loss of machine b (all proxies), nor of machine c (group 2)"
    );
    assert!(line(&["a", "b", "c", "d", "e"], "a", "").ends_with("(group 3), nor of 2 more"));
}

#[test]
fn only_what_works_now_counts() {
    let fatal = |change: fn(&mut Product)| {
        let mut product = product(&["a b"], "a b c", "a b");
        change(&mut product);
        Vec::from_iter(product.survival().fatal.into_iter().map(|it| it.machine))
    };
    assert_eq!(fatal(|it| drop(it.poll.remove("b:11"))), ["a"]);
    assert_eq!(fatal(|it| drop(it.poll.remove("a:10"))), [""]);
    assert_eq!(fatal(|it| drop(it.surroundings.voters.insert(3, None))), ["a", "b"]);
    assert_eq!(fatal(|it| it.set("failover_after", "0")), ["a"]);
    assert_eq!(fatal(|it| it.set("write_acks", "1")), ["a", "b"]);
    let never_master = |it: &mut Product| {
        it.poll.get_mut("b:11").expect("a replica").last.info.replication.priority = Some(0);
    };
    assert_eq!(fatal(never_master), ["a"]);
}

#[test]
fn a_master_and_the_only_replica_with_a_confirmed_write_must_not_share_a_machine() {
    let mut product = product(&["a a b c"], "a b c", "a b");
    for acks in ["auto", "1"] {
        product.set("write_acks", acks);
        assert_eq!(product.survival().text, "Does not survive the loss of machine a (group 1)");
    }
    product.set("write_acks", "0");
    assert!(product.survival().any_machine);
}

#[test]
fn a_product_whose_last_proxy_is_gone_survives_nothing() {
    for presence in [pb::Presence::Lost, pb::Presence::Stopped] {
        let mut product = product(&["a=e b=w"], "a b c=n", "a b");
        product.data.proxies.values_mut().for_each(|proxy| proxy.set_presence(presence));
        let survival = product.survival();
        assert_eq!(survival.text, "Has a failure now (all proxies)");
        assert_eq!((survival.any_machine, survival.any_zone), (false, Some(false)));
        let planned = product.surroundings.survival_after(&product.data, &|_| None);
        assert!(planned.expect("it has slots").any_machine);
    }
}
