//! How promptly replicas acknowledge the writes of their master, by its health checks.

use std::collections::BTreeMap;
use std::time::Duration;

use codis_proto::meta::v1 as pb;
use codis_state::in_sync::is_counted;
use tokio::time::Instant;

use super::group::Group;

/// How long a replica may take to acknowledge an offset, besides its round trip to the master.
/// Unless a write waits for it, it does so once a second.
const LATE: Duration = Duration::from_millis(1300);

/// No distance explains a longer round trip.
const ROUND_TRIP_MAX: Duration = Duration::from_millis(700);

/// The time between two checks counts up to this. A longer pause is not the fault of a replica.
const PAUSE_MAX: Duration = Duration::from_millis(500);

/// A replica that keeps leaving the set stays out for longer each time, up to this.
const BACKOFF_MAX: Duration = Duration::from_secs(30);

/// After this time, it no longer counts that a replica has left.
const FORGIVEN_AFTER: Duration = Duration::from_secs(120);

/// See the module documentation. It is forgotten when the group gets another master.
#[derive(Debug, Default)]
pub(crate) struct Paces {
    /// When the last check was, and the master's offsets at the last three, the oldest first.
    last: Option<(Instant, [u64; 3])>,
    replicas: BTreeMap<String, Pace>,
}

/// The pace of one replica.
#[derive(Debug, Clone, Copy, Default)]
pub(crate) struct Pace {
    /// The offset that it had acknowledged at the last check; `None` if the master did not list it.
    acknowledged: Option<u64>,
    /// An offset that it has yet to acknowledge, and for how long.
    owed: Option<(u64, Duration)>,
    /// Its round trip to the master is at most this long.
    round_trip: Duration,
    /// It lags by less than two checks.
    pub(crate) is_close: bool,
    /// When it has last left the set, and how often it had left before.
    left: Option<(Instant, u32)>,
}

impl Pace {
    /// Whether it has a link, and acknowledges writes in time.
    pub(crate) fn keeps_up(&self) -> bool {
        let is_in_time = |(_, time)| time < LATE + self.round_trip;
        self.acknowledged.is_some() && self.owed.is_none_or(is_in_time)
    }

    /// Whether it has left the set too often to join again yet. Each time may have paused writes.
    pub(crate) fn backs_off(&self, now: Instant) -> bool {
        let pause = |before: u32| Duration::from_secs((1 << before.min(10)) - 1).min(BACKOFF_MAX);
        self.left.is_some_and(|(at, before)| now < at + pause(before))
    }
}

impl Paces {
    pub(crate) fn of(&self, address: &str) -> Pace {
        self.replicas.get(address).copied().unwrap_or_default()
    }

    /// Records a check. `listed` has the names and acknowledged offsets of the master's replicas.
    /// `round_trip` is that from the leader to a server.
    pub(crate) fn note(
        &mut self,
        group: &Group,
        now: Instant,
        (offset, mut listed): (u64, Vec<(String, u64)>),
        round_trip: impl Fn(&str) -> Duration,
    ) {
        // A restarted master may begin at a lower offset.
        let last = self.last.filter(|(_, [.., newest])| *newest <= offset);
        let (before, [_, older, newer]) = last.unwrap_or((now, [offset; 3]));
        self.last = Some((now, [older, newer, offset]));
        let pause = (now - before).min(PAUSE_MAX);
        self.replicas.retain(|address, _| group.replica(address).is_some());
        // As in `own_replicas::among`, a name stands for its fastest entry, and no name for the
        // slowest one that is left.
        listed.sort_by_key(|(_, offset)| *offset);
        let is_out = |server: &pb::Server| !is_counted(group.membership(&server.address));
        let mut replicas = Vec::from_iter(&group.replicas);
        replicas.sort_by_key(|it| (it.listed_as.is_empty(), is_out(it), !it.in_step));
        for server in replicas {
            let place = match server.listed_as.as_str() {
                "" => (!listed.is_empty()).then_some(0),
                name => listed.iter().rposition(|(listed, _)| listed == name),
            };
            let pace = self.replicas.entry(server.address.clone()).or_default();
            pace.acknowledged = place.map(|place| listed.remove(place).1);
            let by_leader = round_trip(&group.master.address) + round_trip(&server.address);
            pace.round_trip = by_leader.min(ROUND_TRIP_MAX);
            let lacks = |offset: u64| pace.acknowledged < Some(offset);
            pace.owed = match pace.owed.filter(|(owed, _)| lacks(*owed) && *owed <= offset) {
                Some((owed, time)) => Some((owed, time + pause)),
                None => lacks(offset).then_some((offset, Duration::ZERO)),
            };
            pace.is_close = !lacks(older);
        }
    }

    /// Records that a replica has left the set.
    pub(crate) fn note_leave(&mut self, address: String, now: Instant) {
        let pace = self.replicas.entry(address).or_default();
        let recent = pace.left.filter(|(at, _)| now < *at + FORGIVEN_AFTER);
        pace.left = Some((now, recent.map_or(0, |(_, before)| before + 1)));
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    const CHECK: Duration = Duration::from_millis(340);

    /// The paces of the replica `r:1` at checks with these pauses, while the master's offset rises
    /// by 100 each time. `acknowledged` gets the number of the check.
    fn paces(pauses: &[Duration], acknowledged: impl Fn(u64) -> Option<u64>) -> Vec<Pace> {
        paces_at(Duration::ZERO, pauses, acknowledged)
    }

    /// The same, with this round trip from the leader to the replica.
    fn paces_at(
        far: Duration,
        pauses: &[Duration],
        acknowledged: impl Fn(u64) -> Option<u64>,
    ) -> Vec<Pace> {
        let round_trip = |address: &str| if address == "r:1" { far } else { Duration::ZERO };
        let replica =
            pb::Server { address: "r:1".into(), listed_as: "r:1".into(), ..Default::default() };
        let group = Group { replicas: vec![replica], ..Group::default() };
        let (mut paces, mut now) = (Paces::default(), Instant::now());
        let check = |(number, pause): (u64, &Duration)| {
            now += *pause;
            let own = acknowledged(number).map(|offset| ("r:1".to_owned(), offset));
            let listed = own.into_iter().chain([("outside:1".to_owned(), u64::MAX)]).collect();
            paces.note(&group, now, (100 * number, listed), round_trip);
            paces.of("r:1")
        };
        (1..).zip(pauses).map(check).collect()
    }

    fn first_late(paces: &[Pace]) -> Option<usize> {
        paces.iter().position(|pace| !pace.keeps_up())
    }

    #[test]
    fn a_replica_is_late_once_it_has_owed_an_offset_for_over_a_second_or_has_no_link() {
        let checks = [CHECK; 30];
        let each_second = |number: u64| Some(number / 3 * 300);
        assert_eq!(first_late(&paces(&checks, each_second)), None);
        assert_eq!(first_late(&paces(&checks, |_| Some(0))), Some(4), "it is frozen");
        assert_eq!(first_late(&paces(&checks, |it| (it < 3).then_some(100 * it))), Some(2));
        let slow = |number: u64| Some(100 * number.saturating_sub(6));
        assert_eq!(first_late(&paces(&checks, slow)), Some(4));
        assert!(paces(&checks, slow).iter().all(|pace| !pace.is_close));
        assert!(paces(&checks, each_second).iter().any(|pace| pace.is_close));
    }

    #[test]
    fn a_distant_replica_gets_its_round_trip_on_top() {
        let (checks, far) = ([CHECK; 30], Duration::from_millis(200));
        let late = |number: u64| Some(100 * number.saturating_sub(5));
        assert_eq!(first_late(&paces(&checks, late)), Some(4));
        assert_eq!(first_late(&paces_at(far, &checks, late)), None);
        assert_eq!(first_late(&paces_at(100 * far, &checks, |_| Some(0))), Some(6));
    }

    #[test]
    fn a_pause_of_the_master_or_of_the_leader_makes_no_replica_late() {
        let checks = [CHECK, CHECK, Duration::from_secs(9), CHECK];
        assert_eq!(first_late(&paces(&checks, |_| Some(0))), None);
    }

    #[test]
    fn a_replica_that_keeps_leaving_stays_out_for_longer_each_time() {
        let (mut paces, mut now) = (Paces::default(), Instant::now());
        let mut leave = |after: Duration| {
            now += after;
            paces.note_leave("r:1".to_owned(), now);
            (0..99).find(|s| !paces.of("r:1").backs_off(now + Duration::from_secs(*s)))
        };
        assert_eq!([BACKOFF_MAX; 8].map(&mut leave), [0, 1, 3, 7, 15, 30, 30, 30].map(Some));
        assert_eq!(leave(FORGIVEN_AFTER), Some(0));
    }
}
