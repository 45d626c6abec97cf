//! Compares the clocks of members, proxies and servers, from what they report anyway.

use std::collections::BTreeMap;
use std::sync::Arc;
use std::time::Duration;

use codis_problems::{Problem, problem};
use codis_proto::meta::v1 as pb;
use codis_raft::node::{Job, JobError, Node, Wake};
use codis_reconcile::{Observation, Operations, Polled};
use codis_service::address::host_port;
use codis_service::clock::{self, Reading, TOLERANCE_MS};
use codis_service::exposition::{Kind::Gauge, Page};
use codis_state::State;
use parking_lot::Mutex;

use super::link::Links;

/// How often the readings are compared. Backups wait for the first result of a term.
const COMPARE_EVERY: Duration = Duration::from_secs(1);
const FIRST_COMPARISONS: u32 = 10;

/// How many addresses a problem names.
const NAMED_MAX: usize = 8;

/// The clock of one process.
#[derive(Debug, Clone)]
struct Offset {
    program: &'static str,
    address: String,
    /// By how much it is ahead of most machines, or of the leader if they do not agree.
    ms: i64,
}

impl Offset {
    fn is_off(&self) -> bool {
        self.ms.abs() > TOLERANCE_MS
    }
}

/// What the leader knows about clocks.
#[derive(Default)]
pub(super) struct Clocks {
    members: Mutex<BTreeMap<u64, Reading>>,
    offsets: Mutex<Vec<Offset>>,
}

/// Finds the time on which most machines agree.
pub(super) struct CompareClocks {
    pub(super) node: Node,
    pub(super) links: Arc<Links>,
    pub(super) servers: Arc<dyn Operations>,
    pub(super) clocks: Arc<Clocks>,
    /// How often it has run in this term.
    pub(super) runs: u32,
}

/// A unix socket has no host.
fn host_of(address: &str) -> &str {
    host_port(address).map_or("", |(host, _)| host)
}

impl Job for CompareClocks {
    const NAME: &'static str = "clocks";

    async fn run(&mut self, _: u64) -> Result<Wake, JobError> {
        let mut of_members = self.clocks.members.lock().clone();
        of_members.insert(self.node.id(), Reading::own());
        let addresses = self.node.members().borrow().addresses.clone();
        let members =
            addresses.into_iter().map(|(id, at)| ("member", at, of_members.get(&id).copied()));
        let of_proxies = self.links.clocks();
        let proxies = self.node.read_stale(move |state: &State| {
            let one = |(token, reading): (String, Reading)| {
                Some(("proxy", state.data().proxies.get(&token)?.proxy_addr.clone(), Some(reading)))
            };
            let servers = state.data().groups.values().flat_map(|group| &group.servers);
            let servers = Vec::from_iter(servers.map(|server| server.address.clone()));
            (Vec::from_iter(of_proxies.into_iter().filter_map(one)), servers)
        });
        let ((proxies, servers), polled) = (proxies.await?, self.servers.polled());
        let servers =
            servers.into_iter().filter_map(|at| match polled.get(&at).and_then(Polled::answer) {
                // An old release never shows its clock.
                Some(seen) if seen.info.process.unix_us.is_none() => None,
                seen => Some(("server", at, seen.and_then(|seen| seen.clock))),
            });
        let all = Vec::from_iter(members.chain(proxies).chain(servers));
        let agreed =
            clock::majority(&Vec::from_iter(all.iter().map(|(_, at, it)| (host_of(at), *it))));
        clock::agree_on(agreed);
        let right = agreed.map_or_else(Reading::own, |agreed| agreed.reading);
        let offset = |(program, address, it): (_, _, Option<Reading>)| {
            Some(Offset { program, address, ms: it?.ahead_of(right) })
        };
        *self.clocks.offsets.lock() = all.into_iter().filter_map(offset).collect();
        self.runs = self.runs.saturating_add(1);
        Ok(Wake::after(
            COMPARE_EVERY / if self.runs < FIRST_COMPARISONS { FIRST_COMPARISONS } else { 1 },
        ))
    }

    async fn end_term(&mut self) {
        self.runs = 0;
        self.clocks.members.lock().clear();
        self.clocks.offsets.lock().clear();
    }
}

fn problems(offsets: &[Offset]) -> Vec<Problem> {
    let mut machines = BTreeMap::<_, Vec<&Offset>>::new();
    for one in offsets.iter().filter(|one| one.is_off()) {
        machines.entry((host_of(&one.address), one.ms > 0)).or_default().push(one);
    }
    let problem = |all: Vec<&Offset>| {
        let names = all.iter().take(NAMED_MAX).map(|one| one.address.as_str());
        let more = (all.len() > NAMED_MAX).then_some("...");
        let addresses = Vec::from_iter(names.chain(more)).join(", ");
        let seconds = format!("{:+.0}", all[0].ms as f64 / 1e3);
        problem!(ClockOff { addresses, seconds })
    };
    machines.into_values().map(problem).collect()
}

/// The notes of a plan that leads to the state `after`, for its servers whose clocks are off.
pub(super) fn of_plan<'a>(
    after: &pb::State,
    seen: impl Fn(&str) -> Option<&'a Observation>,
) -> Vec<Problem> {
    let Some(right) = clock::agreed() else { return Vec::new() };
    let offset = |server: &pb::Server| {
        let ms = seen(&server.address)?.clock?.ahead_of(right.reading);
        Some(Offset { program: "server", address: server.address.clone(), ms })
    };
    let servers = after.groups.values().flat_map(|group| &group.servers);
    problems(&Vec::from_iter(servers.filter_map(offset)))
}

impl Clocks {
    /// Records the clock of another member, or that it is unknown.
    pub(super) fn note_member(&self, id: u64, reading: Option<Reading>) {
        let mut members = self.members.lock();
        members.remove(&id);
        members.extend(reading.map(|reading| (id, reading)));
    }

    /// One problem for each machine whose clock is off.
    pub(super) fn problems(&self) -> Vec<Problem> {
        problems(&self.offsets.lock())
    }

    /// The addresses of the processes whose clocks are off.
    pub(super) fn off(&self) -> Vec<String> {
        let offsets = self.offsets.lock();
        offsets.iter().filter(|one| one.is_off()).map(|one| one.address.clone()).collect()
    }

    pub(super) fn write(&self, page: &mut Page) {
        let sample = |Offset { program, address, ms }: &Offset| {
            (
                vec![("program", (*program).to_owned()), ("address", address.clone())],
                *ms as f64 / 1e3,
            )
        };
        let help = "By how much the clock of a member, proxy or server is ahead of most machines; only \
                    on the leader.";
        page.family(
            Gauge,
            "codis_meta_clock_offset_seconds",
            help,
            self.offsets.lock().iter().map(sample),
        );
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn each_machine_whose_clock_is_off_is_named_once() {
        let offset =
            |(address, ms): (&str, i64)| Offset { program: "server", address: address.into(), ms };
        let offsets = [("a:1", 1900), ("b:1", 3_600_020), ("b:2", 3_599_990), ("c:1", -9000)];
        let clocks =
            Clocks { offsets: Mutex::new(offsets.map(offset).into()), ..Clocks::default() };
        let texts = Vec::from_iter(clocks.problems().into_iter().map(|it| it.text));
        assert_eq!(texts.len(), 2, "{texts:?}");
        assert!(texts[0].contains("b:1, b:2 is off by +3600 s"), "{texts:?}");
        assert!(texts[1].contains("c:1 is off by -9 s"), "{texts:?}");
    }
}
