//! Which servers are ready, and which may stop.

use codis_standby::Mirrored;

use super::super::world::Next;
use super::super::{handover, stops};
use super::*;

/// One group with slots. Each word is a server, the master first. Its letters say that it is in
/// step (`i`), down (`d`), stopping (`s`), released (`r`), in maintenance (`m`), kept (`k`), or
/// writing its log (`w`).
fn product(words: &str, write_acks: u32) -> Product {
    let mut product = Product::new(1, 0);
    let mut group = pb::Group { id: 1, write_acks: Some(write_acks), ..Default::default() };
    let mut maintenance = pb::Maintenance::default();
    for (place, word) in words.split(' ').enumerate() {
        let address = format!("s{place}:1");
        let role = if place == 0 { "master" } else { "slave\nmaster_link_status:up" };
        let log = u8::from(word.contains('w'));
        let info = format!("role:{role}\nrun_id:run\naof_rewrite_in_progress:{log}");
        let title = if word.contains('s') { "codis-asks codis-stopping=run" } else { "codis-asks" };
        let mut polled = Polled::from(Observation::of_info(&info).with_title(title));
        if word.contains('d') {
            let why = Reason::quote("refused");
            polled.error = Some(ServerError::Silent { address: address.clone(), why });
            polled.down_since = Some(at(0));
        }
        product.facts.insert(address.clone(), polled);
        maintenance.servers.extend(word.contains('m').then(|| address.clone()));
        let deposed = word.contains('k').then(|| pb::Deposed { kept: true, ..Default::default() });
        let in_step = word.contains('i');
        group.servers.push(pb::Server { address, in_step, deposed, ..Default::default() });
    }
    group.in_sync = Some(codis_state::in_sync::of_replicas_in_step(&product.data, &group));
    product.data.groups.insert(1, group);
    product.data.maintenances.insert("machine".to_owned(), maintenance);
    product
}

fn with_world<T>(
    product: &Product,
    standby: Option<&Mirrored>,
    ask: impl Fn(&World<'_>) -> T,
) -> T {
    let (Product { data, facts, looks }, shunned) = (product, &BTreeSet::new());
    ask(&World { data, facts, looks, machines: &Machines::default(), shunned, now: at(0), standby })
}

/// For each server: `R` if it is ready, and `S` if it may stop.
fn answers(words: &str, write_acks: u32, is_standby: bool) -> String {
    let product = product(words, write_acks);
    let servers = &product.data.groups[&1].servers;
    let run = |it: &pb::Server| product.facts[&it.address].last.stored_run_id().to_owned();
    let in_step =
        servers.iter().filter(|it| it.in_step).map(|it| (it.address.clone(), run(it))).collect();
    let standby = is_standby.then(|| Mirrored { in_step, ..Default::default() });
    with_world(&product, standby.as_ref(), |world| {
        let mut next = Next::default();
        let released = words.split(' ').zip(servers).filter(|(word, _)| word.contains('r'));
        stops::answer(world, &mut released.map(|(_, it)| it.address.clone()).collect(), &mut next);
        let word = |server: &pb::Server| {
            let own = next.steps.iter().find_map(|step| match step {
                Step::Answer { address, answer, .. } if *address == server.address => Some(*answer),
                _ => None,
            });
            let own = own.unwrap_or_default();
            ["-", "R", "S", "RS"][usize::from(own.is_ready) + 2 * usize::from(own.may_stop)]
        };
        Vec::from_iter(servers.iter().map(word)).join(" ")
    })
}

#[test]
fn a_server_may_stop_when_its_group_serves_without_it_or_never_could() {
    for (words, write_acks, wanted) in [
        ("x i x", 0, "R R -"),
        ("x is", 0, "R RS"),
        ("s i", 0, "R R"),
        ("s is", 0, "R RS"),
        ("s d", 0, "R -"),
        ("s", 0, "RS"),
        ("sw", 0, "R"),
        ("d is", 0, "- -"),
        ("x sk", 0, "R -"),
        ("x is is", 0, "R RS RS"),
        ("x is is", 1, "R RS R"),
        ("x is isr", 1, "R R RS"),
        ("x is d", 1, "R R -"),
        ("x is im", 1, "R R R"),
        ("x s d", 1, "R S -"),
        ("x is", 1, "R RS"),
    ] {
        assert_eq!(answers(words, write_acks, false), wanted, "{words}, write_acks {write_acks}");
    }
}

#[test]
fn a_server_of_a_standby_may_stop_when_another_serves_the_reads() {
    for (words, wanted) in
        [("i is", "R RS"), ("is i", "R R"), ("is x", "R -"), ("x is", "- R"), ("s s", "- -")]
    {
        assert_eq!(answers(words, 1, true), wanted, "{words}");
    }
}

#[test]
fn a_maintenance_is_refused_if_the_other_servers_are_too_few() {
    for (words, write_acks, wanted) in [
        ("m i", 0, None),
        ("m im", 0, Some("StopLeavesNoServer")),
        ("x im", 1, Some("StopLeavesTooFewReplicas")),
        ("m i i", 1, None),
    ] {
        let product = product(words, write_acks);
        let found = with_world(&product, None, |world| {
            stops::obstacle(world, &world.data.groups[&1], &|it| world.is_leaving(&it.address))
        });
        assert_eq!(found.map(|it| it.code).as_deref(), wanted, "{words}");
    }
}

#[test]
fn a_master_in_maintenance_hands_over_to_a_replica_that_stays() {
    with_world(&product("m im is i", 0), None, |world| {
        let (mut next, mut wanted) = (Next::default(), Next::default());
        handover::next(world, &mut next);
        wanted.promote(&world.data.groups[&1], &world.data.groups[&1].servers[3]);
        assert_eq!(next.steps, wanted.steps);
    });
}

#[test]
fn no_spare_replaces_a_server_in_maintenance_and_none_in_maintenance_is_used() {
    for (away, used) in [("r1:1", 0), ("spare:1", 0), ("other:1", 1)] {
        let mut product = Product::new(1, 1);
        product.spare("spare:1", "west", facts("7.0.15", 100));
        let maintenance = pb::Maintenance { servers: vec![away.to_owned()], ..Default::default() };
        product.data.maintenances.insert(away.to_owned(), maintenance);
        assert_eq!(product.healed(10 * MINUTE_MS).0.len(), used, "{away}");
    }
}

#[test]
fn a_restarted_server_of_a_standby_is_not_ready_by_what_its_last_run_had() {
    let product = product("- -", 0);
    let group = &product.data.groups[&1];
    let server = &group.servers[1];
    let run = product.facts[&server.address].last.stored_run_id();
    for (known, expected) in [(run, true), ("an earlier run", false)] {
        let in_step = [(server.address.clone(), known.to_owned())].into();
        let standby = Mirrored { in_step, ..Default::default() };
        let found =
            with_world(&product, Some(&standby), |world| stops::is_ready(world, group, server));
        assert_eq!(found, expected, "{known}");
    }
}
