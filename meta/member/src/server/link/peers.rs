//! The list of the proxies that serve clients, which the leader sends to all proxies. They show it
//! to clients in cluster mode and in Sentinel mode.
//!
//! The list is not in the replicated state: it follows from the open streams. Its order matters,
//! because the first proxy has duties of its own. So a proxy keeps its place for as long as its
//! addresses are served, also by a process that replaces it, and newcomers are added at the end.

use std::collections::BTreeMap;
use std::sync::Arc;
use std::time::Duration;

use codis_proto::link::v1::{Peer, Peers};
use codis_proto::meta::v1::{self as pb, Presence};
use codis_raft::node::unix_ms;
use parking_lot::Mutex;
use tokio::sync::{Notify, watch};
use tokio::time::{Instant, sleep, sleep_until, timeout, timeout_at};

use super::{Links, Stand};

/// The most proxies in the list. Every proxy gets every version of it.
const PEERS_MAX: usize = 256;

/// How long a proxy with a stream stays in the list without a report. It sends one per second.
const SILENCE_MAX: Duration = Duration::from_secs(4);

/// How long a proxy stays in the list without a stream. It opens a new one at once when it
/// registers again.
const ABSENCE_MAX: Duration = Duration::from_millis(250);

/// How long a new leader waits for the reports of all proxies before it makes a list, and how often
/// it checks for them. A proxy needs 4 s to give up a leader that hangs, and may try it for 3 more.
const ARRIVAL_MAX: Duration = Duration::from_secs(8);
const ARRIVAL_PERIOD: Duration = Duration::from_millis(50);

/// How often the list is compared with the replicas in the state.
const REPLICAS_PERIOD: Duration = Duration::from_secs(1);

/// If an update comes this long after the previous one, the member itself was not running. The
/// proxies then only seem silent, and get the second time to connect again.
const STALL_MIN: Duration = Duration::from_secs(2);
const RECONNECT_MAX: Duration = Duration::from_secs(3);

/// The shortest time between two lists.
const PAUSE: Duration = Duration::from_millis(20);

/// What proxies have reported, and the list that follows from it.
#[derive(Default)]
pub(super) struct Roster {
    /// By process.
    entries: Mutex<BTreeMap<u64, Entry>>,
    changed: Notify,
    list: watch::Sender<Option<Peers>>,
    /// See `Peers.replica_processes`.
    replicas: Mutex<Vec<u32>>,
    /// See `Peers.server_addresses`.
    addresses: Mutex<BTreeMap<String, String>>,
    /// The admin port of each registered process.
    admin_addrs: Mutex<BTreeMap<u64, String>>,
}

struct Entry {
    /// How many streams of the process are open or being opened.
    streams: usize,
    /// The report counts until this time.
    until: Instant,
    report: Option<Report>,
    /// The last `cluster_addr` that the process has reported.
    cluster_addr: String,
}

#[derive(PartialEq)]
struct Report {
    /// `None` if clients should not be sent to the proxy.
    peer: Option<Peer>,
    /// See `Stats.place`.
    place: u32,
}

/// Shows that a process has a stream, until it is dropped.
pub(super) struct Attendance {
    roster: Arc<Roster>,
    process: u64,
}

impl Attendance {
    /// Takes a report of the process.
    pub(super) fn report(&self, peer: Option<Peer>, place: u32) {
        let mut entries = self.roster.entries.lock();
        let Some(entry) = entries.get_mut(&self.process) else { return };
        if let Some(peer) = &peer {
            entry.cluster_addr.clone_from(&peer.cluster_addr);
        }
        let (now, report) = (Instant::now(), Some(Report { peer, place }));
        if entry.until <= now || entry.report != report {
            self.roster.changed.notify_one();
        }
        (entry.until, entry.report) = (now + SILENCE_MAX, report);
    }
}

impl Drop for Attendance {
    fn drop(&mut self) {
        let mut entries = self.roster.entries.lock();
        let Some(entry) = entries.get_mut(&self.process) else { return };
        entry.streams -= 1;
        if entry.streams == 0 {
            entry.until = entry.until.min(Instant::now() + ABSENCE_MAX);
            entries.retain(|_, entry| entry.streams > 0 || entry.report.is_some());
            self.roster.changed.notify_one();
        }
    }
}

impl Roster {
    /// A process opens a stream.
    pub(super) fn attend(self: &Arc<Self>, process: u64) -> Attendance {
        let now = Instant::now();
        let mut entries = self.entries.lock();
        let new = Entry { streams: 0, until: now, report: None, cluster_addr: String::new() };
        let entry = entries.entry(process).or_insert(new);
        entry.streams += 1;
        if entry.until > now {
            entry.until = now + SILENCE_MAX;
        }
        Attendance { roster: Arc::clone(self), process }
    }

    /// The list. It is `None` while this member is not the leader, or a new one.
    pub(super) fn list(&self) -> watch::Receiver<Option<Peers>> {
        self.list.subscribe()
    }

    /// Brings the list up to date. Returns when it may be outdated although nothing is reported.
    fn update(&self, now: Instant) -> Instant {
        let mut entries = self.entries.lock();
        entries.retain(|_, entry| entry.streams > 0 || entry.until > now);
        let valid = || entries.values().filter(|entry| entry.until > now);
        let reports = valid().filter_map(|entry| entry.report.as_ref());
        // Those without a place come last.
        let mut serving: Vec<(u32, &Peer)> = reports
            .filter_map(|report| Some((report.place.wrapping_sub(1), report.peer.as_ref()?)))
            .collect();
        serving.sort_by_key(|(place, _)| *place);
        let stopping = valid()
            .filter(|entry| entry.report.as_ref().is_some_and(|report| report.peer.is_none()))
            .map(|entry| entry.cluster_addr.clone())
            .filter(|address| !address.is_empty());
        let shows_others = |entry: &Entry| {
            let peer = entry.report.as_ref().and_then(|report| report.peer.as_ref());
            entry.until > now
                && peer
                    .is_some_and(|it| !it.cluster_addr.is_empty() || !it.sentinel_addr.is_empty())
        };
        let registered = self.admin_addrs.lock();
        let admin_addrs = registered
            .iter()
            .filter(|(process, _)| entries.get(process).is_some_and(shows_others))
            .map(|(_, address)| address.clone());
        self.list.send_if_modified(|list| {
            let old = list.as_ref().map_or(&[][..], |list| &list.peers);
            let stays = |peer: &&Peer| serving.iter().any(|(_, other)| other == peer);
            let mut peers: Vec<Peer> = old.iter().filter(stays).cloned().collect();
            for (_, peer) in &serving {
                if peers.len() < PEERS_MAX && !peers.contains(peer) {
                    peers.push((*peer).clone());
                }
            }
            let new = Peers {
                number: list.as_ref().map_or(0, |list| list.number),
                peers,
                knows_short_cursors: true,
                replica_processes: self.replicas.lock().clone(),
                server_addresses: self.addresses.lock().clone(),
                stopping: stopping.take(PEERS_MAX).collect(),
                admin_addrs: admin_addrs.take(PEERS_MAX).collect(),
            };
            if list.as_ref() == Some(&new) {
                return false;
            }
            // The time keeps the numbers of different leaders apart.
            let number = unix_ms().max(new.number + 1);
            *list = Some(Peers { number, ..new });
            true
        });
        valid().map(|entry| entry.until).min().unwrap_or(now + SILENCE_MAX)
    }

    fn has_report(&self, process: u64) -> bool {
        self.entries.lock().get(&process).is_some_and(|entry| entry.report.is_some())
    }

    /// Forgets the list and the reports, which are outdated if this member leads again.
    fn forget(&self) {
        let mut entries = self.entries.lock();
        entries.retain(|_, entry| entry.streams > 0);
        entries.values_mut().for_each(|entry| entry.report = None);
        self.list.send_replace(None);
    }
}

fn replica_processes(state: &pb::State) -> Vec<u32> {
    let replicas = state.groups.values().flat_map(|group| group.servers.iter().skip(1));
    let readable = replicas.filter(|server| server.replica_reads && !server.run_id.is_empty());
    readable.map(|server| crc32fast::hash(server.run_id.as_bytes())).collect()
}

fn admin_addrs(state: &pb::State) -> BTreeMap<u64, String> {
    state.proxies.values().map(|proxy| (proxy.process, proxy.admin_addr.clone())).collect()
}

impl Links {
    /// Keeps the list whenever this member is the leader, until the member ends.
    pub(super) async fn list_peers(self: Arc<Self>) {
        let mut stand = self.stand.subscribe();
        loop {
            let leads = matches!(*stand.borrow_and_update(), Stand::Leads(_));
            tokio::select! {
                () = self.keep_list(), if leads => {}
                changed = stand.changed() => if changed.is_err() {
                    return;
                },
            }
            if leads {
                self.roster.forget();
            }
        }
    }

    async fn keep_list(&self) {
        // An earlier list would lack proxies that serve. One that does not come in time is left
        // out.
        let _ = timeout(ARRIVAL_MAX, async {
            while !self.have_all_reported().await {
                sleep(ARRIVAL_PERIOD).await;
            }
        })
        .await;
        let mut updated = Instant::now();
        loop {
            let read = |state: &codis_state::State| {
                let data = state.data();
                (replica_processes(data), admin_addrs(data))
            };
            if let Ok((replicas, admin_addrs)) = self.node.read_stale(read).await {
                *self.roster.replicas.lock() = replicas;
                *self.roster.admin_addrs.lock() = admin_addrs;
            }
            *self.roster.addresses.lock() = self.servers.names().to_fallbacks();
            while updated.elapsed() >= STALL_MIN {
                updated = Instant::now() + RECONNECT_MAX;
                sleep_until(updated).await;
            }
            updated = Instant::now();
            let due = self.roster.update(updated).min(updated + REPLICAS_PERIOD);
            sleep(PAUSE).await;
            // The list is updated in both cases.
            let _ = timeout_at(due, self.roster.changed.notified()).await;
        }
    }

    async fn have_all_reported(&self) -> bool {
        let roster = Arc::clone(&self.roster);
        let look = move |state: &codis_state::State| {
            let proxies = state.data().proxies.values();
            let mut online = proxies.filter(|proxy| proxy.presence() == Presence::Online);
            online.all(|proxy| roster.has_report(proxy.process))
        };
        self.node.read_stale(look).await.unwrap_or(false)
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    fn serve(roster: &Arc<Roster>, process: u64, addr: &str, place: u32) -> Attendance {
        let attendance = roster.attend(process);
        attendance.report(Some(Peer { addr: addr.to_owned(), ..Peer::default() }), place);
        attendance
    }

    fn listed(roster: &Roster, now: Instant) -> Vec<String> {
        roster.update(now);
        let list = roster.list().borrow().clone().unwrap_or_default();
        list.peers.into_iter().map(|peer| peer.addr).collect()
    }

    #[test]
    fn a_new_leader_keeps_the_order_and_a_proxy_that_returns_comes_last() {
        let (roster, now) = (Arc::new(Roster::default()), Instant::now());
        let _others = [serve(&roster, 1, "new", 0), serve(&roster, 2, "second", 2)];
        let first = serve(&roster, 3, "first", 1);
        assert_eq!(listed(&roster, now), ["first", "second", "new"]);
        first.report(None, 1);
        assert_eq!(listed(&roster, now), ["second", "new"]);
        let _back = serve(&roster, 3, "first", 1);
        assert_eq!(listed(&roster, now), ["second", "new", "first"]);
    }

    #[test]
    fn a_process_that_replaces_another_takes_its_place() {
        let (roster, now) = (Arc::new(Roster::default()), Instant::now());
        let (old, _other) = (serve(&roster, 1, "a", 1), serve(&roster, 2, "b", 2));
        assert_eq!(listed(&roster, now), ["a", "b"]);
        let _new = serve(&roster, 3, "a", 0);
        assert_eq!(listed(&roster, now), ["a", "b"]);
        old.report(None, 1);
        assert_eq!(listed(&roster, now), ["a", "b"]);
    }

    #[test]
    fn the_list_names_the_processes_of_replicas_that_serve_reads() {
        let server = |run: &str, replica_reads| pb::Server {
            run_id: run.into(),
            replica_reads,
            ..pb::Server::default()
        };
        let servers =
            vec![server("m", true), server("a", true), server("b", false), server("", true)];
        let groups = [(1, pb::Group { servers, ..pb::Group::default() })].into();
        let roster = Roster::default();
        *roster.replicas.lock() = replica_processes(&pb::State { groups, ..pb::State::default() });
        roster.update(Instant::now());
        let list = roster.list().borrow().clone().expect("it is made");
        assert_eq!(list.replica_processes, [0xe8b7_be43]);
    }

    #[test]
    fn a_proxy_leaves_the_list_soon_without_a_stream_and_later_if_it_is_silent() {
        let (roster, start) = (Arc::new(Roster::default()), Instant::now());
        let (dead, _silent) = (serve(&roster, 1, "dead", 1), serve(&roster, 2, "silent", 2));
        drop(dead);
        assert_eq!(listed(&roster, start), ["dead", "silent"]);
        assert!(!listed(&roster, Instant::now() + ABSENCE_MAX).contains(&"dead".to_owned()));
        assert!(listed(&roster, Instant::now() + SILENCE_MAX).is_empty());
    }
}
