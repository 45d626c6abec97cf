//! Decides which replica replaces a master, and whether a restarted master has less data than a
//! replica.

use std::cmp::{Ordering, Reverse};

use super::lineage::{compare, lead};
use crate::drive::server::Seen;

/// How many ticks a replica may lack that has run all the time. One that lacks more for long is no
/// longer `in_step`.
const BEHIND_MAX: u64 = 30;

/// A master that is down.
#[derive(Debug, Clone, Copy)]
pub(super) struct Gone {
    /// The last tick that it reached; 0 if this leader does not know.
    pub(super) tick: u64,
}

/// The default priority of a replica, as in Redis.
const PRIORITY: u64 = 100;

/// A server that may become the master.
#[derive(Debug, Clone)]
pub(super) struct Contender {
    pub(super) address: String,
    pub(super) datacenter: String,
    /// It kept up with its master for as long as both were seen.
    pub(super) in_step: bool,
    /// It has been in step before, so its data belongs to the group.
    pub(super) has_followed: bool,
    /// It was replaced as master, and does not follow its successor yet.
    pub(super) deposed: bool,
    /// The epoch of that failover, until it has been synced; 0 if there was none.
    pub(super) replaced_at: u64,
    /// The tick of its successor at that time.
    pub(super) successor_tick: u64,
    /// It was chosen as the new master before, and may have stopped following for that: its tick at
    /// that time, or 0.
    pub(super) spare: Option<u64>,
    /// It follows the group's master, or tries to. A new server must also have copied its data.
    pub(super) follows: bool,
    /// It is being synced, or waits for that.
    pub(super) syncs: bool,
    /// It is being synced, and may have all data already.
    pub(super) copies: bool,
    /// Its last sync has failed, or it could not follow a new master.
    pub(super) failed: bool,
    /// It was restarted since it last followed the master, and may lack data that it had before.
    pub(super) restarted: bool,
    /// Its current state, or why there is none.
    pub(super) seen: Result<Seen, String>,
}

impl Default for Contender {
    fn default() -> Self {
        Self {
            address: String::new(),
            datacenter: String::new(),
            in_step: false,
            has_followed: false,
            deposed: false,
            replaced_at: 0,
            successor_tick: 0,
            spare: None,
            follows: false,
            syncs: false,
            copies: false,
            failed: false,
            restarted: false,
            seen: Err("it has not been queried".to_owned()),
        }
    }
}

impl Contender {
    /// Its state if it can replace a master that is down, or else why it cannot.
    fn fit(&self, master: &Gone) -> Result<&Seen, String> {
        let seen = self.whole()?;
        if seen.has_lost_tick() {
            let follows = !seen.is_master() && !self.syncs || self.spare.is_some();
            return match self.has_kept_up() && follows {
                true => Ok(seen),
                false => Err("it has lost its tick, so the age of its data is unknown".to_owned()),
            };
        }
        let is_spare = self.spare.is_some_and(|tick| {
            let is_known = tick > 0 || !self.restarted;
            is_known && seen.tick >= tick
        });
        // A restarted server follows nobody unless its configuration file says so. It was in step
        // until then.
        let is_alone = (seen.is_master() || self.syncs) && !is_spare;
        let lacks = master.tick > seen.tick || master.tick == 0;
        // One that has been restarted may have an old snapshot, even if it knows its master. One
        // that has just come back may have everything before it counts as in step.
        let must_be_recent = self.restarted || !self.in_step;
        let behind_max = if must_be_recent { 1 } else { BEHIND_MAX };
        let is_behind = master.tick > seen.tick.saturating_add(behind_max)
            || must_be_recent && master.tick == 0;
        let wrong = if self.deposed {
            "it was the master before, and has yet to be synced"
        } else if !self.in_step && (is_behind || !self.has_own_data()) {
            "it never caught up with its master, or was too far behind it"
        } else if is_alone && lacks {
            "it had stopped following its master, and lacks the newest writes"
        } else if is_behind && !is_spare {
            "it was restarted or cut off, and lacks the newest writes"
        } else {
            return Ok(seen);
        };
        Err(wrong.to_owned())
    }

    /// Whether the state shows that its data is recent, whatever its tick says.
    fn has_kept_up(&self) -> bool {
        self.in_step && !self.restarted && !self.deposed
    }

    /// Whether its data belongs to the group. A server that was added recently may have the ticks
    /// of another group.
    fn has_own_data(&self) -> bool {
        self.in_step || self.has_followed || self.follows
    }

    /// Its state if it may become the master with its data, or else why it may not.
    fn whole(&self) -> Result<&Seen, String> {
        let seen = self.filled()?;
        if priority(seen) == 0 {
            return Err("its replica-priority is 0".to_owned());
        }
        Ok(seen)
    }

    /// Its state if it has data that can be compared, or else why it has none.
    fn filled(&self) -> Result<&Seen, String> {
        let seen = self.seen.as_ref().map_err(Clone::clone)?;
        let wrong = if seen.marks.is_none() {
            "it is loading its data"
        } else if seen.is_copying() || seen.tick == 0 && !seen.has_lost_tick() {
            "it was copying its master's data, and does not have all of it"
        } else {
            return Ok(seen);
        };
        Err(wrong.to_owned())
    }

    /// Why it may have confirmed writes that `best` lacks.
    fn may_have_more(&self, best: &Seen, master: &Gone) -> Option<String> {
        let seen = match &self.seen {
            Ok(seen) => seen,
            Err(why) => return self.may_be_fit().then(|| why.clone()),
        };
        // A replica that has come back confirms writes before it counts as in step, but none before
        // it has all data.
        let has_all = (self.copies || self.has_own_data()) && self.filled().is_ok();
        if self.deposed || !self.in_step && !has_all {
            return None;
        }
        if let Err(why) = self.filled() {
            return Some(why);
        }
        let may_have_had_more = master.tick == 0 || seen.tick + 1 < master.tick.max(best.tick);
        if self.in_step && self.restarted && may_have_had_more {
            return Some("it was restarted, and may lack data that it had before".to_owned());
        }
        let Some(order) = compare(seen, best) else {
            return Some("a tick is lost, and they have no common history".to_owned());
        };
        order.is_gt().then(|| match self.fit(master) {
            Ok(_) => "it has more data".to_owned(),
            Err(why) => format!("it has more data, but {why}"),
        })
    }

    /// Whether it may turn out to have more data than the others once it answers. While it is being
    /// synced, it may have received all data, and confirmed writes. So may one that follows, but
    /// cannot be cut off.
    fn may_be_fit(&self) -> bool {
        let confirms = (self.in_step || self.follows) && !self.deposed || self.copies;
        confirms && self.seen.is_err() || self.loads()
    }

    /// Whether a server has the data of the one that replaced it as master.
    fn has_successor(&self, master: &Seen, contenders: &[Contender]) -> bool {
        let mut seen = contenders.iter().filter_map(|one| one.seen.as_ref().ok()).chain([master]);
        // The order alone proves nothing: a leader may have written it on a server that had just
        // lost its data.
        seen.any(|other| {
            other.order() > self.replaced_at && other.tick >= self.successor_tick.max(1)
        })
    }

    /// Whether it was replaced as master, and does not answer now that its successor has lost its
    /// data. It may be the only one with the latest writes of that time.
    fn is_missed(&self, master: &Seen, contenders: &[Contender]) -> bool {
        self.replaced_at > 0 && self.seen.is_err() && !self.has_successor(master, contenders)
    }

    /// Whether it is loading data of the group.
    pub(super) fn loads(&self) -> bool {
        let loads = self.seen.as_ref().is_ok_and(|seen| seen.marks.is_none());
        (self.in_step || self.has_followed) && !self.deposed && loads
    }
}

fn priority(seen: &Seen) -> u64 {
    seen.info("slave_priority").parse().unwrap_or(PRIORITY)
}

/// Returns the contender that has the most of the master's writes, or why none is fit. Ties are
/// decided by the master's data center, then by the lowest `replica-priority`.
pub(super) fn choose<'a>(
    contenders: &'a [Contender],
    datacenter: &str,
    master: &Gone,
) -> Result<(&'a Contender, &'a Seen), String> {
    let fit = contenders.iter().filter_map(|one| Some((one, one.fit(master).ok()?)));
    best(fit, datacenter).ok_or_else(|| match contenders {
        [] => {
            "the group has no replica: start the master again. If its data is gone for good, give \
             its slots to another group, where they begin empty: `codis-admin slots offline`, then \
             `slots assign`"
                .to_owned()
        }
        _ => {
            let why =
                |one: &Contender| Some(format!("{}: {}", one.address, one.fit(master).err()?));
            let why: Vec<String> = contenders.iter().filter_map(why).collect();
            let advice = match contenders.iter().any(|one| one.seen.is_ok()) {
                true => {
                    "Start the master again, or choose a replica with `codis-admin group promote \
                     --gid N --addr A --force`, which may lose writes"
                }
                false => "Start one of these servers, or the master",
            };
            format!("no replica can replace it ({}). {advice}", why.join("; "))
        }
    })
}

/// The replica that someone else has made the master, if there is exactly one. A restarted server
/// may be a master too, because it has forgotten whom it followed.
pub(super) fn promoted_outside<'a>(
    contenders: &'a [Contender],
    master: &Gone,
) -> Option<(&'a Contender, &'a Seen)> {
    let stays = |one: &&Contender| {
        let is_known = one.in_step && !one.restarted && !one.failed;
        is_known && !one.deposed && one.spare.is_none() && !one.syncs
    };
    let known = contenders.iter().filter(stays).filter_map(|one| Some((one, one.filled().ok()?)));
    let mut masters = known.clone().filter(|(_, seen)| seen.is_master());
    let (one, seen) = masters.next().filter(|_| masters.next().is_none())?;
    let newest = match master.tick {
        // A new leader does not know how far the master came.
        0 if contenders.iter().any(Contender::may_be_fit) => return None,
        0 => known.map(|(_, seen)| seen.tick).max()?,
        tick => tick,
    };
    (seen.tick >= newest).then_some((one, seen))
}

/// Checks that `best` has every write that `acks` replicas have confirmed. That is not certain if
/// at least `acks` replicas may have more data.
pub(super) fn has_confirmed(
    best: &Seen,
    contenders: &[Contender],
    (acks, master): (u32, &Gone),
) -> Result<(), String> {
    let doubt =
        |one: &Contender| Some(format!("{}: {}", one.address, one.may_have_more(best, master)?));
    let doubts: Vec<String> = contenders.iter().filter_map(doubt).collect();
    if doubts.len() < acks.max(1) as usize || acks == 0 {
        return Ok(());
    }
    Err(format!(
        "a confirmed write (write_acks is {acks}) may be on a server that cannot be compared ({}). \
         Start it again, or choose a replica with `codis-admin group promote --gid N --addr A \
         --force`, which may lose such writes",
        doubts.join("; ")
    ))
}

/// How many servers may turn out to have more data than the others, and than the master, once they
/// answer.
pub(super) fn silent(master: &Seen, contenders: &[Contender]) -> usize {
    contenders.iter().filter(|one| one.may_be_fit() || one.is_missed(master, contenders)).count()
}

/// Whether a replica that has been away for long may have more than a master that has lost data.
/// `known` is the last tick that the master had reached; 0 if this leader does not know.
pub(super) fn misses_replica(master: &Seen, known: u64, contenders: &[Contender]) -> bool {
    // A replica that has run all the time shows how far the master came.
    let shows = |one: &Contender| {
        let seen = one.seen.as_ref().ok().filter(|seen| !seen.is_linked_to(master));
        let has_no_more = |seen: &Seen| (1..=master.tick).contains(&seen.tick);
        one.in_step && !one.restarted && seen.is_some_and(has_no_more)
    };
    let is_unknown = known == 0 && !contenders.iter().any(shows);
    // A replica that is not in step any more has missed as many ticks.
    let has_lost = is_unknown || master.tick == 0 || master.tick + BEHIND_MAX < known;
    let is_away = |one: &Contender| one.has_followed && one.replaced_at == 0 && one.seen.is_err();
    has_lost && contenders.iter().any(is_away)
}

/// The contender with the most writes, then the nearest, then the preferred one.
fn best<'a>(
    fit: impl Iterator<Item = (&'a Contender, &'a Seen)>,
    datacenter: &str,
) -> Option<(&'a Contender, &'a Seen)> {
    let better = |one: &(&Contender, &Seen), other: &(&Contender, &Seen)| {
        let taste = |(contender, seen): &(&Contender, &Seen)| {
            (contender.datacenter == datacenter, Reverse(priority(seen)))
        };
        let by_data = compare(one.1, other.1)
            .unwrap_or_else(|| one.0.has_kept_up().cmp(&other.0.has_kept_up()));
        // If nothing distinguishes them, the first of the list wins.
        by_data.then_with(|| taste(one).cmp(&taste(other))).then(Ordering::Greater)
    };
    fit.reduce(|one, other| if better(&one, &other).is_ge() { one } else { other })
}

/// What to do with a restarted master.
#[derive(Debug)]
pub(super) enum Restarted<'a> {
    /// Let it in: no replica has more data.
    LetIn,
    /// Replace it with this replica, which has more data.
    Replace(&'a Contender, &'a Seen),
    /// Wait: a replica that may have more data does not answer, cannot be compared, or must not
    /// become the master.
    Wait,
}

/// Compares a restarted master with its replicas. With `waits`, it waits for replicas that do not
/// answer and may have more data.
pub(super) fn restarted<'a>(
    master: &Seen,
    (contenders, datacenter): (&'a [Contender], &str),
    waits: bool,
) -> Restarted<'a> {
    if waits && silent(master, contenders) > 0 {
        return Restarted::Wait;
    }
    // The master's data is known, so any replica with more data is better, however much it lacks.
    let own = contenders.iter().filter(|one| one.has_own_data() || one.deposed);
    // A replaced master may have written more to the history that it has in common with the others.
    // But it lacks everything since, which servers with a later order have.
    let lacks_successor = |one: &Contender| {
        let order = one.seen.as_ref().map_or(0, Seen::order);
        one.replaced_at > 0 && order <= one.replaced_at && one.has_successor(master, contenders)
    };
    let own = own.filter(|one| !lacks_successor(one));
    let filled = own.filter_map(|one| Some((one, one.filled().ok()?)));
    let judged: Vec<_> = filled.map(|one| (one, has_more(one, master))).collect();
    if judged.iter().any(|(_, more)| more.is_none()) {
        return Restarted::Wait;
    }
    let more = judged.into_iter().filter(|(_, more)| *more == Some(true));
    let more: Vec<_> = more.map(|(one, _)| one).collect();
    let whole = more.iter().copied().filter(|(one, _)| one.whole().is_ok());
    match best(whole, datacenter) {
        Some((best, seen)) => Restarted::Replace(best, seen),
        // A replica that must never become the master would copy the master's data.
        None if !more.is_empty() => Restarted::Wait,
        None => Restarted::LetIn,
    }
}

/// Whether a replica has more data than a restarted master. `None` if that is unknown.
fn has_more((one, replica): (&Contender, &Seen), master: &Seen) -> Option<bool> {
    // The replica has already copied the master's data, so there is nothing left to save.
    if replica.is_linked_to(master) {
        return Some(false);
    }
    match compare(replica, master) {
        Some(Ordering::Greater) => Some(true),
        Some(Ordering::Less) => Some(false),
        // Both are within the same second, and have the same confirmed writes. An append-only file
        // has every write that was answered, but a snapshot may not.
        Some(Ordering::Equal) => {
            Some(lead(replica, master).is_none() && master.info("aof_enabled") != "1")
        }
        // It would also have replaced the master if that had stayed down.
        None => one.has_kept_up().then_some(true),
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::drive::info::parse;
    use crate::drive::server::Marks;

    fn seen(tick: u64, info: &str) -> Seen {
        let facts = parse(&info.replace(' ', "\r\n"));
        Seen { facts, tick, marks: Some(Marks::default()), ..Seen::default() }
    }

    fn replica(address: &str, tick: u64, info: &str) -> Contender {
        let seen = Ok(seen(tick, &format!("role:slave {info}")));
        Contender { address: address.to_owned(), in_step: true, seen, ..Contender::default() }
    }

    const GONE: Gone = Gone { tick: 7 };

    fn chosen(contenders: &[Contender]) -> Option<&str> {
        choose(contenders, "here", &GONE).ok().map(|(best, _)| best.address.as_str())
    }

    #[test]
    fn the_replica_with_most_of_the_writes_is_chosen_then_the_nearest_then_the_preferred() {
        let plain = |address| replica(address, 7, "master_replid:x slave_repl_offset:50");
        let near = |address| Contender { datacenter: "here".to_owned(), ..plain(address) };
        let more = replica("d", 7, "master_replid:x slave_repl_offset:51");
        let preferred = replica("c", 7, "master_replid:x slave_repl_offset:50 slave_priority:1");
        assert_eq!(chosen(&[near("a"), plain("b"), more]), Some("d"));
        assert_eq!(chosen(&[plain("a"), near("b"), preferred.clone()]), Some("b"));
        assert_eq!(chosen(&[plain("a"), plain("b"), preferred]), Some("c"));
        assert_eq!(chosen(&[plain("a"), plain("b")]), Some("a"));
        let stranger = |tick| replica("s", tick, "master_replid:y slave_repl_offset:9999");
        assert_eq!(chosen(&[plain("a"), stranger(6)]), Some("a"), "offsets do not compare");
        assert_eq!(chosen(&[plain("a"), stranger(8)]), Some("s"));
    }

    #[test]
    fn a_master_that_lost_its_data_misses_a_replica_that_was_away_for_long() {
        let seen_none = Err("away".to_owned());
        let away = Contender { has_followed: true, seen: seen_none, ..Contender::default() };
        let misses = |tick, known, one: &Contender| {
            misses_replica(&seen(tick, "role:master"), known, std::slice::from_ref(one))
        };
        assert_eq!([0, 69, 70].map(|tick| misses(tick, 100, &away)), [true, true, false]);
        assert!(misses(70, 0, &away), "nobody knows how far the master came");
        let witness = replica("b", 70, "");
        assert!(!misses_replica(&seen(70, "role:master"), 0, &[away.clone(), witness]));
        let added = Contender { has_followed: false, ..away };
        assert!(!misses(0, 100, &added), "it never had the group's data");
    }

    #[test]
    fn a_replica_whose_tick_was_evicted_is_judged_by_its_history() {
        let evicted = |address, offset: u32| {
            replica(address, 0, &format!("master_replid:x slave_repl_offset:{offset} db0:keys=9"))
        };
        let ticking = replica("t", 7, "master_replid:x slave_repl_offset:50 db0:keys=9");
        assert_eq!(chosen(&[evicted("a", 50)]), Some("a"));
        assert_eq!(chosen(&[ticking.clone(), evicted("a", 51)]), Some("a"));
        assert_eq!(chosen(&[evicted("a", 49), ticking]), Some("t"));
        let came_back = Contender { restarted: true, ..evicted("a", 50) };
        assert_eq!(chosen(std::slice::from_ref(&came_back)), None, "its snapshot may be old");
        let judged = |master: &str, one: &Contender| match restarted(
            &seen(0, master),
            (std::slice::from_ref(one), ""),
            true,
        ) {
            Restarted::LetIn => "admit",
            Restarted::Replace(..) => "replace",
            Restarted::Wait => "wait",
        };
        let saved = |end: u32| {
            format!(
                "role:master master_replid:y master_replid2:x second_repl_offset:{end} db0:keys=9"
            )
        };
        let unrelated = "role:master master_replid:y aof_enabled:1 db0:keys=9";
        assert_eq!(judged("role:master master_replid:y", &came_back), "replace");
        assert_eq!(judged(&saved(41), &came_back), "replace");
        assert_eq!(judged(&saved(51), &came_back), "admit");
        assert_eq!(judged(unrelated, &evicted("a", 50)), "replace");
        assert_eq!(judged(unrelated, &came_back), "wait");
    }

    #[test]
    fn confirmed_writes_decide_between_servers_with_the_same_tick() {
        let with_acks = |address, acks| {
            let mut one = replica(address, 7, &format!("master_replid:{address}"));
            if let Ok(seen) = &mut one.seen {
                seen.acks = acks;
            }
            one
        };
        assert_eq!(chosen(&[with_acks("a", 4), with_acks("b", 5)]), Some("b"));
        let master = Seen { acks: 5, ..seen(7, "role:master master_replid:new") };
        let judged = |acks| {
            matches!(restarted(&master, (&[with_acks("a", acks)], ""), true), Restarted::LetIn)
        };
        assert_eq!([judged(4), judged(6)], [true, false]);
    }

    #[test]
    fn a_server_that_followed_a_new_master_has_more_data_than_one_that_did_not() {
        let with_acks = |address, acks, info| {
            let one = replica(address, 7, info);
            Contender { seen: one.seen.map(|seen| Seen { acks, ..seen }), ..one }
        };
        let left = with_acks("left", 4, "master_replid:x slave_repl_offset:500");
        // It was some bytes behind when it left the old master.
        let followed = "master_replid:y slave_repl_offset:900 master_replid2:x \
                        second_repl_offset:491";
        let both = [left, with_acks("followed", 5, followed)];
        assert_eq!(chosen(&both), Some("followed"));
        let best = both[0].seen.as_ref().expect("it answers");
        assert!(has_confirmed(best, &both, (1, &GONE)).is_err(), "it lacks a confirmed write");
    }

    #[test]
    fn a_replica_that_has_just_come_back_counts_before_it_is_in_step() {
        let at = |address, offset: u64| {
            replica(address, 7, &format!("master_replid:x slave_repl_offset:{offset}"))
        };
        let back = Contender { in_step: false, follows: true, ..at("back", 60) };
        let both = [at("late", 50), back.clone()];
        assert_eq!(chosen(&both), Some("back"));
        let judged = |one: Contender| {
            let best = both[0].seen.as_ref().expect("it answers");
            has_confirmed(best, &[both[0].clone(), one], (1, &GONE))
        };
        assert!(judged(back.clone()).is_err(), "it may have confirmed a write alone");
        let bound = Contender { seen: Err("it cannot be cut off".to_owned()), ..back.clone() };
        assert!(judged(bound).is_err());
        assert_eq!(judged(Contender { follows: false, ..back.clone() }), Ok(()), "it is new");
        for tick in [0, 9] {
            let why = choose(std::slice::from_ref(&back), "", &Gone { tick });
            assert!(why.expect_err("it may lack writes").contains("never caught up"));
        }
    }

    #[test]
    fn a_master_promoted_by_someone_else_is_followed() {
        let made = |address, tick, info| {
            let seen = Ok(seen(tick, &format!("role:master {info}")));
            Contender { seen, ..replica(address, 0, "") }
        };
        let found = |contenders: &[Contender]| promoted_outside(contenders, &GONE).is_some();
        let follows = || replica("a", 7, "");
        assert!(found(&[follows(), made("b", 7, "")]));
        assert!(!found(&[follows()]));
        assert!(!found(&[follows(), made("b", 5, "")]), "it lacks writes");
        assert!(!found(&[made("a", 7, ""), made("b", 7, "")]), "nobody knows which");
        assert!(!found(&[Contender { restarted: true, ..made("b", 7, "") }]));
        assert!(!found(&[Contender { failed: true, ..made("b", 7, "") }]), "it was the master");
        assert!(!found(&[Contender { spare: Some(7), ..made("b", 7, "") }]));
    }

    #[test]
    fn an_unfit_replica_is_never_chosen_and_the_reason_is_given() {
        let good = replica("a", 7, "");
        for (contender, words) in [
            (Contender { in_step: false, ..good.clone() }, "never caught up"),
            (Contender { deposed: true, ..good.clone() }, "has yet to be synced"),
            (Contender { seen: Err("timed out".to_owned()), ..good.clone() }, "a: timed out"),
            (replica("a", 0, ""), "does not have all of it"),
            (replica("a", 7, "master_sync_in_progress:1"), "does not have all of it"),
            (replica("a", 7, "slave_priority:0"), "replica-priority is 0"),
        ] {
            let advice = if contender.seen.is_ok() { "--force" } else { "Start one of these" };
            let why = choose(&[contender], "", &GONE).expect_err("it is not fit");
            assert!(why.contains(words) && why.contains(advice), "{why}");
        }
        assert!(choose(&[], "", &GONE).expect_err("there is none").contains("has no replica"));
    }

    #[test]
    fn a_replica_that_was_restarted_with_an_old_snapshot_is_not_chosen() {
        let chosen = |restarted, tick| {
            let replica = Contender { restarted, ..replica("a", 7, "") };
            choose(&[replica], "", &Gone { tick }).is_ok()
        };
        assert!(chosen(true, 8) && !chosen(true, 9));
        assert!(chosen(false, 37) && !chosen(false, 38));
        assert!(chosen(false, 0) && !chosen(true, 0), "nobody knows how far the master came");
    }

    #[test]
    fn a_server_that_stopped_following_is_chosen_only_for_the_newest_writes() {
        let alone = |tick| Contender { seen: Ok(seen(tick, "role:master")), ..replica("a", 0, "") };
        let chosen = |one: Contender, tick| {
            let master = Gone { tick };
            choose(&[one], "", &master).map(|_| ()).map_err(|why| why.contains("newest writes"))
        };
        assert_eq!(chosen(alone(7), 7), Ok(()));
        assert_eq!(chosen(alone(7), 8), Err(true));
        assert_eq!(chosen(alone(7), 0), Err(true), "nobody knows how far the master came");
        assert_eq!(chosen(Contender { spare: Some(7), ..alone(7) }, 20), Ok(()));
        let restarted = |spare| Contender { spare: Some(spare), restarted: true, ..alone(7) };
        assert_eq!(chosen(restarted(7), 20), Ok(()));
        for spare in [0, 8] {
            assert_eq!(chosen(restarted(spare), 20), Err(true), "it may have an old snapshot");
        }
        assert_eq!(chosen(replica("a", 7, ""), 20), Ok(()), "it follows");
        assert_eq!(chosen(Contender { syncs: true, ..replica("a", 7, "") }, 20), Err(true));
    }

    #[test]
    fn a_replica_has_all_confirmed_writes_if_fewer_than_write_acks_replicas_may_have_more() {
        let best = seen(9, "role:slave master_replid:x slave_repl_offset:50");
        let same = "master_replid:x slave_repl_offset:50";
        let away = Contender { seen: Err("away".to_owned()), ..replica("b", 9, same) };
        let late = replica("c", 3, "master_replid:x slave_repl_offset:7");
        let restarted = Contender { restarted: true, ..replica("d", 3, "master_replid:y") };
        let spare = replica("e", 9, "master_replid:x slave_repl_offset:51 slave_priority:0");
        let judged = |acks, one: &Contender| {
            let master = Gone { tick: 9 };
            has_confirmed(&best, &[replica("a", 9, same), one.clone()], (acks, &master))
        };
        for (one, words) in [(&away, "b: away"), (&restarted, "restarted"), (&spare, "has more")] {
            assert!(judged(1, one).expect_err("it may have one alone").contains(words));
            assert_eq!((judged(0, one), judged(2, one)), (Ok(()), Ok(())));
        }
        assert_eq!(judged(1, &late), Ok(()), "it says how little it has");
        assert_eq!(judged(1, &Contender { in_step: false, ..away.clone() }), Ok(()));
        // Servers that are being synced.
        let synced = |one: &Contender| Contender {
            in_step: false,
            syncs: true,
            copies: true,
            ..one.clone()
        };
        let empty = replica("n", 0, "");
        assert_eq!(judged(1, &synced(&empty)), Ok(()), "it has never had any data");
        assert!(judged(1, &synced(&away)).is_err(), "it may have received all");
        assert_eq!(judged(1, &synced(&replica("b", 9, same))), Ok(()));
    }

    #[test]
    fn a_restarted_master_is_let_in_only_if_no_replica_has_more() {
        let replica = |tick| [replica("a", tick, "master_replid:x slave_repl_offset:500")];
        let master =
            |tick, info: &str| seen(tick, &format!("role:master master_replid:new {info}"));
        let from_snapshot = |end: u64| format!("master_replid2:x second_repl_offset:{end}");
        for (replica, master, lets_in) in [
            (replica(9), master(0, ""), false),
            (replica(9), master(8, "aof_enabled:1"), false),
            (replica(9), master(9, "aof_enabled:1"), true),
            (replica(9), master(9, ""), false),
            (replica(8), master(9, ""), true),
            (replica(9), master(9, &from_snapshot(400)), false),
            (replica(9), master(9, &from_snapshot(501)), true),
            // The first check of a group that is new to this leader.
            (replica(0), master(0, ""), true),
        ] {
            let restarted = restarted(&master, (&replica, ""), true);
            let is_let_in = matches!(restarted, Restarted::LetIn);
            assert_eq!(is_let_in, lets_in, "{:?} {:?}", master.tick, master.facts.info);
        }
        // One was left behind by a promotion, the other followed. Both have all older writes.
        let left = "master_replid:x slave_repl_offset:500";
        let followed =
            "master_replid:y slave_repl_offset:900 master_replid2:x second_repl_offset:490";
        let both = [self::replica("left", 4, left), self::replica("followed", 9, followed)];
        match restarted(&master(0, ""), (&both, ""), true) {
            Restarted::Replace(best, _) => assert_eq!(best.address, "followed"),
            other => panic!("{other:?}"),
        }
        let spare = [self::replica("a", 9, "slave_priority:0")];
        let judged = restarted(&master(0, ""), (&spare, ""), true);
        assert!(matches!(judged, Restarted::Wait), "it would copy nothing");
        let late = [Contender { in_step: false, follows: true, ..replica(9)[0].clone() }];
        let added = [Contender { follows: false, ..late[0].clone() }];
        let judged = |contenders| restarted(&master(0, ""), (contenders, ""), true);
        assert!(matches!(judged(&late), Restarted::Replace(..)), "it has more than nothing");
        assert!(matches!(judged(&added), Restarted::LetIn), "its data is of another group");
        // Its successor was restarted without data. A replica of the successor has newer writes.
        let replaced = |order| {
            let marks = Some(Marks { fence: 0, order });
            let successors = Contender {
                seen: Ok(Seen { marks, ..seen(9, "role:slave master_replid:y") }),
                ..replica(9)[0].clone()
            };
            let old = seen(20, "role:master master_replid:x");
            let old = Contender { address: "old".to_owned(), seen: Ok(old), ..added[0].clone() };
            let old = Contender { deposed: true, replaced_at: 5, ..old };
            match restarted(&master(0, ""), (&[successors, old], ""), true) {
                Restarted::Replace(best, _) => best.address.clone(),
                other => panic!("{other:?}"),
            }
        };
        assert_eq!([replaced(6), replaced(5)], ["a", "old"]);
        // A leader has written its order on the master, which had just lost its data.
        let marks = Some(Marks { fence: 0, order: 6 });
        let emptied = Seen { marks, ..master(0, "") };
        let old = [Contender { deposed: true, replaced_at: 5, ..replica(9)[0].clone() }];
        let judged = restarted(&emptied, (&old, ""), true);
        assert!(matches!(judged, Restarted::Replace(..)), "{judged:?}");
        // The master took the place of one that does not answer now, and has lost its data since.
        let gone = Contender { seen: Err("away".to_owned()), successor_tick: 9, ..old[0].clone() };
        let with = |order| {
            let marks = Some(Marks { fence: 0, order });
            let seen = Ok(Seen { marks, ..seen(9, "role:slave master_replid:y") });
            let other = Contender { seen, ..replica(9)[0].clone() };
            let contenders = [gone.clone(), other];
            matches!(restarted(&master(0, ""), (&contenders, ""), true), Restarted::Wait)
        };
        assert_eq!([with(5), with(6)], [true, false], "another has all that it had");
        // It has loaded its data since before the master was restarted.
        let loading = Seen { marks: None, ..Seen::default() };
        let loading = Contender { seen: Ok(loading), has_followed: true, ..late[0].clone() };
        let loading = [loading];
        let judged = restarted(&master(0, ""), (&loading, ""), true);
        assert!(matches!(judged, Restarted::Wait), "{judged:?}");
        let silent = Contender { seen: Err("away".to_owned()), ..replica(9)[0].clone() };
        let silent = [silent];
        let judged = |waits| restarted(&master(0, ""), (&silent, ""), waits);
        assert!(matches!(judged(true), Restarted::Wait));
        assert!(matches!(judged(false), Restarted::LetIn));
    }
}
