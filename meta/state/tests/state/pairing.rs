use crate::changes::{CLUSTER, assign, sync};
use crate::cluster::{Cluster, address};
use codis_proto::meta::v1 as pb;
use codis_state::losses;
use codis_state::pairing::{access, holds, layout_of, phase};
use fastrand::Rng;
use pb::RefusalCode as Code;
use pb::command::Change;
use pb::data_loss::Extent;
use pb::pairing::Phase;
use pb::pairing_change::{Empty, Follow, Heard, Incomplete, Promote, Promoted};
use pb::pairing_change::{Release, Serve, Staff, Step};

const OTHER: u64 = CLUSTER + 1;

fn step(step: Step) -> Change {
    Change::PairingChange(pb::PairingChange { step: Some(step), pairing_id: 0 })
}

fn peer() -> pb::Peer {
    pb::Peer { product: "other".to_owned(), cluster: OTHER, ..Default::default() }
}

/// A moment with these offsets, by group.
fn moment(offsets: &[(u32, u64)]) -> pb::Moment {
    let at = |offset| pb::StreamPosition { replication_id: "a".to_owned(), offset };
    let positions = offsets.iter().map(|(group, offset)| (*group, at(*offset))).collect();
    pb::Moment { unix_ms: 1, positions, ..Default::default() }
}

fn release(after: u64, offsets: &[(u32, u64)], is_last: bool) -> Change {
    let moment = Some(moment(offsets));
    step(Step::Release(Release { after, moment, is_last, ..Default::default() }))
}

fn heard(generation: u64, moment: Option<pb::Moment>) -> Change {
    let (cluster, generation) = (OTHER, Some(generation));
    step(Step::Heard(Heard { cluster, generation, moment, members: Vec::new() }))
}

fn primary() -> Cluster {
    let mut cluster = Cluster::with_groups(3);
    cluster.ok(step(Step::Accept(peer())));
    cluster
}

fn standby() -> Cluster {
    let mut cluster = Cluster::with_groups(3);
    cluster.ok(step(Step::Follow(Follow { peer: Some(peer()), ..Default::default() })));
    cluster
}

/// Any step, with the servers and groups of a state.
pub(crate) fn draw(rng: &mut Rng, data: &pb::State) -> Change {
    let known = data.pairing.clone().unwrap_or_default();
    let [one, other] = [(); 2].map(|()| format!("10.0.0.{}:6379", rng.u8(1..14)));
    let runs = |address: String| [(address, "run".to_owned())].into();
    step(match rng.u8(..15) {
        0 => Step::Follow(Follow { peer: Some(peer()), ..Default::default() }),
        1 => Step::Accept(peer()),
        2 => Step::Forget(Empty {}),
        3 => return heard(known.generation + rng.u64(..2), known.moment),
        4 => {
            Step::Staff(Staff { group: rng.u32(1..7), from_group: rng.u32(..5), spares: vec![one] })
        }
        5 | 6 => {
            let mut layout = layout_of(data, data);
            layout.slots[0].group = rng.u32(..5);
            let (after, moment, layout) = (known.releases, Some(moment(&[(1, 1)])), Some(layout));
            let is_last = rng.u8(..8) == 0;
            Step::Release(Release { after, moment, layout, is_last, ..Default::default() })
        }
        7 => Step::Serve(Serve { runs: runs(one), reached: known.releases }),
        8 => Step::Incomplete(Incomplete { address: one, is_incomplete: rng.bool() }),
        9 => Step::BeginYield(Empty {}),
        10 if rng.bool() => Step::AbortYield("why".to_owned()),
        10 | 11 => Step::EndYield(moment(&[(1, 1)])),
        12 => Step::Promote(Promote { is_partial: rng.bool() }),
        13 => Step::Hold(rng.u64(..=data.loss_id_last)),
        _ => {
            let (outdated, masters, replicas) = (vec![one.clone()], runs(one), runs(other));
            Step::Promoted(Promoted { masters, replicas, outdated, ..Default::default() })
        }
    })
}

#[test]
fn a_primary_that_has_yielded_follows_only_a_successor_with_all_its_writes() {
    // Group 3 has no slots, and the successor has a group 4 without any.
    for (offsets, is_exact, wanted) in [
        ([(1, 10), (2, 20), (4, 5)], true, pb::Access::Standby),
        ([(1, 10), (2, 20), (4, 5)], false, pb::Access::Switching),
        ([(1, 10), (2, 19), (3, 30)], true, pb::Access::Switching),
    ] {
        let (mut west, mut east) = (primary(), standby());
        west.ok(step(Step::BeginYield(Empty {})));
        west.ok(step(Step::EndYield(moment(&[(1, 9), (2, 20)]))));
        west.ok(release(0, &[(1, 10), (2, 20), (3, 30)], false));
        east.ok(release(0, &offsets, true));
        assert_eq!(access(east.state.data()), pb::Access::Switching);
        east.ok(step(Step::Promoted(Promoted { is_exact, ..Default::default() })));
        assert_eq!(access(east.state.data()), pb::Access::ReadWrite);
        let promoted = east.state.data().pairing.clone().unwrap();
        west.ok(heard(promoted.generation, promoted.moment));
        assert_eq!(access(west.state.data()), wanted);
    }
}

#[test]
fn a_promotion_keeps_leftovers_until_their_owners_show_the_moment() {
    let mut east = Cluster::with_groups(3);
    east.ok(assign(0, 511, 1));
    east.ok(assign(512, 1023, 2));
    east.ok(step(Step::Follow(Follow { peer: Some(peer()), ..Default::default() })));
    east.ok(release(0, &[(1, 10)], true));
    let outdated = vec![address(2, 1), address(3, 1)];
    east.ok(step(Step::Promoted(Promoted { outdated, ..Default::default() })));
    for (slot, wanted) in [(0, (1, "a", 10)), (1023, (2, "", 0))] {
        let pb::Slot { leftovers_at, receipt, .. } = east.slot(slot).clone();
        let pb::Receipt { group, replication_id, offset, .. } = receipt.unwrap();
        assert_eq!((leftovers_at, (group, &*replication_id, offset)), (vec![3], wanted));
    }
}

#[test]
fn only_a_server_that_was_silent_at_an_exact_promotion_has_missed_it() {
    for is_exact in [true, false] {
        let mut east = standby();
        east.ok(release(0, &[(1, 10), (2, 20)], true));
        let replicas = [(address(2, 2), "run".to_owned())].into();
        east.ok(step(Step::Promoted(Promoted { is_exact, replicas, ..Default::default() })));
        let [silent, heard] = [1, 2].map(|group| east.group(group).servers[1].clone());
        assert_eq!((silent.has_missed_promotion, silent.has_followed), (is_exact, false));
        assert!(!heard.has_missed_promotion);
    }
}

#[test]
fn a_standby_refuses_imports_and_restores() {
    for token in [1, 2] {
        let begin = crate::changes::import(pb::import_change::Step::Begin, token, &[]);
        assert!(standby().refused(pb::RefusalCode::Standby, begin).contains("at its primary"));
    }
}

#[test]
fn a_primary_stops_writing_only_for_a_later_promotion() {
    let mut cluster = primary();
    cluster.ok(heard(0, None));
    assert_eq!(access(cluster.state.data()), pb::Access::ReadWrite);
    cluster.ok(heard(2, None));
    assert_eq!(phase(cluster.state.data()), Phase::Deposed);
    assert_eq!(access(cluster.state.data()), pb::Access::ReadOnly);
    cluster.refused(Code::StandbyPhase, step(Step::Forget(Empty {})));
}

#[test]
fn a_standby_has_one_sequence_of_moments_and_none_after_its_promotion() {
    let (mut cluster, promote) = (standby(), step(Step::Promote(Promote { is_partial: false })));
    cluster.refused(Code::Standby, sync(&address(1, 2)));
    cluster.refused(Code::StandbyPhase, promote.clone());
    cluster.ok(release(0, &[(1, 10)], false));
    cluster.refused(Code::StandbyPhase, release(0, &[(1, 11)], false));
    cluster.ok(promote);
    cluster.refused(Code::StandbyPhase, release(1, &[(1, 11)], false));
}

#[test]
fn a_moment_has_the_id_of_the_last_loss_only_from_cluster_version_6_on() {
    for (version, expected) in [(5, None), (6, Some(7))] {
        let (mut cluster, offsets) = (Cluster::bare(), moment(&[]));
        let moment = Some(pb::Moment { loss_id_last: Some(7), ..offsets });
        let follow = Step::Follow(Follow { peer: Some(peer()), ..Default::default() });
        let release = Step::Release(Release { moment, ..Default::default() });
        for change in [crate::changes::product("demo"), step(follow), step(release)] {
            cluster.apply(&pb::Command { version, ..cluster.command(change) });
        }
        let stored = cluster.state.data().pairing.clone().and_then(|it| it.moment);
        assert_eq!(stored.expect("it is released").loss_id_last, expected);
    }
}

#[test]
fn a_standby_takes_the_settings_that_applications_notice() {
    use codis_state::pairing::settings;
    let set = |name: &str, value: &str| {
        Change::SettingsSet(pb::SettingsSet { values: [(name.into(), value.into())].into() })
    };
    let (mut west, mut east) = (primary(), standby());
    west.ok(set("write_acks", "1"));
    west.ok(set("failover_after", "9s"));
    let of_west = settings::of(west.state.data());
    let (moment, given) = (Some(moment(&[])), Some(of_west.clone()));
    east.ok(step(Step::Release(Release { moment, settings: given, ..Default::default() })));
    let differences = settings::differences(&of_west, &settings::of(east.state.data()));
    let texts = Vec::from_iter(differences.iter().map(|note| &note.text));
    assert!(texts.is_empty(), "{texts:?}");
    east.refused(Code::Standby, set("write_acks", "2"));
    assert!(!east.state.data().settings.contains_key("failover_after"));
}

/// Records a loss of group 1, which is a cache.
fn lose(cluster: &mut Cluster, extent: Extent, tick: u64) {
    let (server, extent) = (address(1, 1), extent.into());
    let loss = pb::DataLoss { group: 1, server, extent, tick, expires: true, ..Default::default() };
    let run_id = format!("run{}", cluster.state.data().loss_id_last);
    let restart = pb::MasterRestarted { loss: Some(loss), run_id, has_all_data: false };
    cluster.ok(Change::MasterRestarted(restart));
}

fn acknowledge(cluster: &mut Cluster, ids: &[u64]) {
    cluster.ok(Change::LossesAcknowledge(pb::LossesAcknowledge { ids: ids.to_vec() }));
}

/// A moment just after the pairing, whose gap in the record has the id 1.
fn first_copy() -> pb::Moment {
    pb::Moment { loss_id_last: Some(1), ..Default::default() }
}

/// The ids of the listed losses, and of those that may hold the standby back.
fn loss_ids(cluster: &Cluster) -> [Vec<u64>; 2] {
    let data = cluster.state.data();
    let mut of_standby = Vec::from_iter(holds::after(data, &first_copy()).map(|loss| loss.id));
    of_standby.sort_unstable();
    [data.losses.iter().map(|loss| loss.id).collect(), of_standby]
}

#[test]
fn an_acknowledgement_releases_only_a_standby_that_was_known_to_be_held() {
    let mut cluster = primary();
    (0..3).for_each(|_| lose(&mut cluster, Extent::All, 0));
    acknowledge(&mut cluster, &[2, 3, 4]);
    acknowledge(&mut cluster, &[2, 3, 4]);
    assert_eq!(loss_ids(&cluster), [vec![], vec![2, 3, 4]]);
    cluster.ok(step(Step::Hold(3)));
    assert_eq!(loss_ids(&cluster), [vec![3], vec![2, 3, 4]]);
    acknowledge(&mut cluster, &[3]);
    cluster.ok(step(Step::Hold(3)));
    assert_eq!(loss_ids(&cluster), [vec![], vec![4]]);
}

#[test]
fn no_clock_releases_a_standby() {
    let mut cluster = primary();
    (0..2).for_each(|_| lose(&mut cluster, Extent::All, 0));
    cluster.ok(step(Step::Hold(2)));
    for hours in 1..=30 {
        cluster.ok(Change::HourPassed(pb::HourPassed { hours }));
    }
    assert_eq!(loss_ids(&cluster), [vec![2], vec![2, 3]]);
    cluster.ok(step(Step::Hold(0)));
    cluster.ok(Change::HourPassed(pb::HourPassed { hours: 31 }));
    assert_eq!(loss_ids(&cluster), [vec![], vec![2, 3]]);
}

#[test]
fn a_new_pairing_knows_that_it_lacks_the_losses_of_an_earlier_one() {
    let mut cluster = primary();
    lose(&mut cluster, Extent::All, 0);
    acknowledge(&mut cluster, &[2]);
    cluster.ok(step(Step::Forget(Empty {})));
    cluster.ok(step(Step::Accept(peer())));
    assert_eq!(loss_ids(&cluster), [vec![], vec![3]]);
}

#[test]
fn losses_that_find_no_room_still_hold_back_each_standby_that_they_would_have() {
    let mut rng = Rng::with_seed(1);
    let (mut cluster, mut all) = (primary(), Vec::new());
    for id in 2..=80 {
        let extent = rng.choice([Extent::All, Extent::Unknown, Extent::SkippedCommands]);
        lose(&mut cluster, extent.expect("there is a choice"), rng.u64(..1000));
        all.extend(cluster.state.data().losses.last().cloned());
        match rng.u8(..4) {
            0 => acknowledge(&mut cluster, &[id]),
            1 => drop(cluster.ok(step(Step::Hold(id)))),
            _ => {}
        }
        let kept = Vec::from_iter(holds::after(cluster.state.data(), &first_copy()));
        assert!(kept.len() <= 2 * losses::LISTED_MAX);
        for loss in &all {
            let later = || kept.iter().filter(|other| other.id >= loss.id);
            assert!(later().any(|other| other.tick <= loss.tick), "{loss:?}");
            let has_holes = |loss: &pb::DataLoss| loss.extent() == Extent::SkippedCommands;
            assert!(!has_holes(loss) || later().any(|other| has_holes(other)), "{loss:?}");
        }
    }
}
