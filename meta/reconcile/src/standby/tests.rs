//! The rules for a standby's servers, on every combination of a few conditions.

use std::sync::Arc;

use codis_conventions::reserved::StandbyLabel;
use codis_proto::meta::v1 as pb;
use pb::StreamPosition;
use pb::pairing_change::Promoted;
use tokio::time::Instant;

use super::promotion::choice;
use super::{Condition, Facts, Journal, Mirror};
use crate::failover::gate;
use crate::failover::observe::{self, Question};
use crate::server::{Marks, Observation};

const ADDRESSES: [&str; 3] = ["a:1", "b:1", "c:1"];

fn at(id: &str, offset: u64) -> StreamPosition {
    StreamPosition { replication_id: id.to_owned(), offset }
}

/// It has the history `a` from offset 50 up to this position.
struct Stream(StreamPosition);

impl Journal for Stream {
    fn released(&self, _: u32) -> Option<&StreamPosition> {
        Some(&self.0)
    }

    fn continues(&self, _: u32, position: &StreamPosition) -> bool {
        position.replication_id == "a" && (50..=self.0.offset).contains(&position.offset)
    }

    fn snapshot_format(&self, _: u32) -> Option<u16> {
        None
    }
}

/// A standby with the cluster id 7, whose group 1 has all slots, at offset 100.
fn state(is_partial: bool) -> pb::State {
    let server = |address: &str| pb::Server { address: address.into(), ..Default::default() };
    let group = pb::Group { id: 1, servers: ADDRESSES.map(server).into(), ..Default::default() };
    let moment = Some(pb::Moment { positions: [(1, at("a", 100))].into(), ..Default::default() });
    pb::State {
        cluster: 7,
        groups: [(1, group)].into(),
        slots: vec![pb::Slot { group: 1, ..Default::default() }],
        pairing: Some(pb::Pairing { moment, is_partial, ..Default::default() }),
        ..Default::default()
    }
}

fn conditions() -> Vec<Condition> {
    let fed = |id, offset| Facts { position: at(id, offset), has_keys: true, ..Facts::default() };
    let all = [
        fed("a", 100),
        fed("a", 70),
        fed("a", 20),
        fed("b", 300),
        Facts { has_keys: false, ..fed("c", 0) },
        Facts { has_skipped: true, ..fed("a", 100) },
        Facts { is_cut_off: true, ..fed("a", 70) },
        Facts { is_promoted: true, ..fed("a", 100) },
        Facts { excess: Some((2, 1)), ..fed("a", 100) },
    ];
    all.map(Condition::Fed).into_iter().chain([Condition::Silent, Condition::Loading]).collect()
}

#[test]
fn reads_and_promotions_use_only_servers_with_the_released_history() {
    let all = conditions();
    for (number, is_partial) in (0..all.len().pow(3)).flat_map(|it| [(it, false), (it, true)]) {
        let (state, mut mirror) = (state(is_partial), Mirror::new(Stream(at("a", 100))));
        for (place, address) in (0..).zip(ADDRESSES) {
            let condition = all[number / all.len().pow(place) % all.len()].clone();
            mirror.servers.insert(address.into(), (Instant::now(), condition));
        }
        let fed = Vec::from_iter(mirror.fed(&state, 1));
        let is_exact = |it: &Facts| it.position == at("a", 100) && !it.has_skipped;
        let is_usable = |it: &Facts| is_exact(it) || it.position == at("a", 70);
        let reader = mirror.reader(&state, 1).map(|(_, facts)| is_usable(facts));
        assert_eq!(reader, fed.iter().any(|it| is_usable(it.1)).then_some(true), "{fed:?}");

        let has_exact = fed.iter().any(|it| is_exact(it.1));
        let catches_up = fed.iter().any(|(_, it)| is_usable(it) && !it.is_cut_off);
        let chosen = choice(&mirror, &state, false);
        assert_eq!(chosen.is_some(), has_exact || is_partial && !catches_up, "{fed:?}");
        for chosen in chosen.into_iter().flat_map(|(all, _)| all) {
            let (master, mut step) = (&chosen.servers[0].1, Promoted::default());
            assert_eq!(is_exact(master), has_exact, "{fed:?}");
            assert_eq!(master.is_promoted, fed.iter().any(|it| it.1.is_promoted), "{fed:?}");
            chosen.add_to(&mut step);
            for (_, synced) in fed.iter().filter(|it| step.replicas.contains_key(it.0)) {
                let (own, other) = (&master.position, &synced.position);
                let is_older =
                    own.replication_id == other.replication_id && own.offset >= other.offset;
                assert!(
                    has_exact || !synced.has_keys || is_older && !master.has_skipped,
                    "{fed:?}"
                );
            }
        }
    }
}

#[test]
fn the_gate_gives_up_only_keys_that_are_a_free_copy_or_that_an_operator_has_named() {
    let mut state = state(false);
    state.slots.push(pb::Slot { group: 2, ..Default::default() });
    let label = |cluster, group| Some(StandbyLabel { cluster, group });
    let facts = observe::Facts::new(Arc::default(), Instant::now(), 0);
    for (keys, label, named, wanted) in [
        (0, None, "", "twin"),
        (5, None, "", "refused"),
        (5, None, "former", "refused"),
        (5, None, "run", "identity"),
        (5, label(7, 1), "", "twin"),
        (5, label(7, 3), "", "twin"),
        (5, label(7, 2), "", "refused"),
        (5, label(8, 1), "", "refused"),
    ] {
        let seen = Observation::with_fields(&format!("run_id:run db0:keys={keys},expires=0"));
        let seen = Observation { labels: [label, None], marks: Some(Marks::default()), ..seen };
        let server = pb::Server { expendable_run: named.into(), ..Default::default() };
        let next = match gate::replaceable(&state, (1, &server), &seen, &facts) {
            Err(Question::Twin(_)) => "twin",
            Err(Question::Identity { .. }) => "identity",
            Ok(Some(Err(_))) => "refused",
            other => panic!("{other:?}"),
        };
        assert_eq!(next, wanted, "{keys} {label:?} {named}");
    }
}
