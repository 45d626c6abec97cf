//! Keeps the presence of proxies in the replicated state consistent with the open streams.
//!
//! A stream that ends normally updates the presence of its proxy. The sweep here handles all other
//! cases: a new leader that does not know yet which proxies will connect, a change that failed, and
//! two concurrent changes.

use std::collections::{BTreeMap, BTreeSet};
use std::sync::Arc;
use std::time::Duration;

use codis_proto::REMOVED_KEY;
use codis_proto::meta::v1 as pb;
use codis_state::barrier;
use pb::Presence;
use pb::command::Change;
use tokio::sync::broadcast::Receiver;
use tokio::sync::broadcast::error::RecvError;
use tokio::time::{Instant, MissedTickBehavior, interval};
use tonic::metadata::{MetadataMap, MetadataValue};
use tonic::{Code, Status};

use super::{Links, Stand};
use codis_raft::node::{ChangeError, Event};

/// How long a new leader waits for online proxies to connect to it.
const ARRIVAL_TIMEOUT: Duration = Duration::from_secs(10);

/// How often the state and the streams are compared.
const SWEEP_INTERVAL: Duration = Duration::from_secs(1);

/// How long a proxy that has stopped or is fenced out stays on the list, for operators to see.
/// Without a limit, containers that are replaced again and again would leave an entry each time.
const STOPPED_KEPT: Duration = Duration::from_secs(3600);

/// How many times the change for an ended stream is tried before the sweep takes over.
const OFFLINE_TRIES: usize = 3;

/// A proxy in the replicated state.
struct Known {
    process: u64,
    presence: Presence,
    /// It is lost, and can use no master of a group with slots.
    is_fenced_out: bool,
    /// It is lost, but the state does not say since which epoch, although it could.
    lacks_epoch: bool,
}

impl Known {
    fn is_gone(&self) -> bool {
        self.presence == Presence::Stopped || self.is_fenced_out
    }
}

/// The differences between the state and the open streams.
#[derive(Debug, Default, PartialEq, Eq)]
struct Difference {
    /// Online in the state, but without a stream to this member. With the process id.
    lost: Vec<(String, u64)>,
    /// Lost in the state, but with an open stream.
    back: Vec<(String, u64)>,
    /// With an open stream, but the process is not in the state (any more).
    removed: Vec<(String, u64)>,
}

/// Compares the state with the processes that have an open stream.
fn compare(state: &BTreeMap<String, Known>, open: &BTreeMap<String, u64>) -> Difference {
    let mut difference = Difference::default();
    for (token, known) in state {
        let process = (token.clone(), known.process);
        match (known.presence, open.get(token) == Some(&known.process)) {
            (Presence::Online, false) => difference.lost.push(process),
            (Presence::Lost, false) if known.lacks_epoch => difference.lost.push(process),
            (Presence::Lost, true) => difference.back.push(process),
            _ => {}
        }
    }
    for (token, process) in open {
        if state.get(token).is_none_or(|known| known.process != *process) {
            difference.removed.push((token.clone(), *process));
        }
    }
    difference
}

impl Links {
    /// Records in the state that a proxy's stream has ended, or that the proxy stops.
    pub(super) async fn offline(&self, token: &str, process: u64, stopped: bool) {
        let change =
            pb::ProxyOffline { token: token.to_owned(), process, stopped, ..Default::default() };
        for _ in 0..OFFLINE_TRIES {
            match self.node.step(Change::ProxyOffline(change.clone())).await {
                // A refusal means that the proxy was removed, or that another process has its
                // token.
                Ok(_) | Err(ChangeError::Refused(_) | ChangeError::Gone(_)) => return,
                Err(ChangeError::NotTaken(_) | ChangeError::Unknown) => {}
            }
        }
    }

    /// Removes a stopped proxy from the list.
    pub(super) async fn forget(&self, token: &str) {
        let remove = pb::ProxyRemove { token: token.to_owned(), force: false };
        // An error means that it is already removed, or online again.
        let _ = self.node.step(Change::ProxyRemove(remove)).await;
    }

    /// Compares the state with the open streams until the member ends.
    pub(super) async fn keep_presence(self: Arc<Self>) {
        let mut events = self.node.events();
        let mut sweep = interval(SWEEP_INTERVAL);
        sweep.set_missed_tick_behavior(MissedTickBehavior::Delay);
        let mut led = (Stand::Follows, Instant::now());
        let (mut stopped, mut removed) = (BTreeMap::new(), Removed::default());
        loop {
            tokio::select! {
                _ = sweep.tick() => {}
                event = events.recv() => match event {
                    Ok(event) if !concerns(&event) => continue,
                    Ok(event) => removed.note(&event),
                    Err(RecvError::Lagged(_)) => {}
                    Err(RecvError::Closed) => return,
                },
            }
            let stand = *self.stand.borrow();
            if stand != led.0 {
                led = (stand, Instant::now());
                stopped.clear();
            }
            if matches!(stand, Stand::Leads(_)) {
                let all_came = led.1.elapsed() >= ARRIVAL_TIMEOUT;
                self.bring_in_line(all_came, &mut stopped, (&mut events, &mut removed)).await;
            }
            removed.end_round();
        }
    }

    /// `all_came`: online proxies without a stream here have had enough time to connect. `stopped`:
    /// when this leader first saw each stopped proxy. `removed`: the proxies that operators have
    /// just removed, as far as their events were read.
    async fn bring_in_line(
        &self,
        all_came: bool,
        stopped: &mut Stopped,
        (events, removed): (&mut Receiver<Event>, &mut Removed),
    ) {
        // Read the streams first. A proxy that connects between the two reads is then protected by
        // `expects`.
        let open = self.registry.processes();
        let Ok(state) = self.node.read_stale(|state| known(state.data())).await else { return };
        // The state may be newer than the event that has led here, or older than these events. The
        // next round still knows them.
        while let Ok(event) = events.try_recv() {
            removed.note(&event);
        }
        let difference = compare(&state, &open);
        for (token, process) in difference.removed {
            // A proxy that has just connected may have registered after the state was read.
            if !self.is_registered(&token, process).await {
                self.registry.end(&token, process, unknown(&token, removed.has(&token)));
            }
        }
        for (token, process) in difference.back {
            // An error means that the proxy was removed, or that the next sweep must try again.
            let online = pb::ProxyOnline { token, process, ..Default::default() };
            let _ = self.node.step(Change::ProxyOnline(online)).await;
        }
        let lost = difference.lost.into_iter().filter(|_| all_came);
        for (token, process) in lost {
            if !self.registry.expects(&token) {
                self.offline(&token, process, false).await;
            }
        }
        for token in stopped_long_ago(stopped, &state, Instant::now()) {
            let force = state.get(&token).is_some_and(|known| known.is_fenced_out);
            if !open.contains_key(&token) && !self.registry.expects(&token) {
                // An error means that it is already removed, or has started again.
                let _ = self.node.step(Change::ProxyRemove(pb::ProxyRemove { token, force })).await;
            }
        }
        self.registry.keep_stats(|token| state.contains_key(token) || open.contains_key(token));
    }

    async fn is_registered(&self, token: &str, process: u64) -> bool {
        let token = token.to_owned();
        let look = move |state: &codis_state::State| {
            state.data().proxies.get(&token).is_some_and(|proxy| proxy.process == process)
        };
        self.node.read_stale(look).await.unwrap_or(true)
    }
}

/// When this leader first saw each stopped process, by token and process.
type Stopped = BTreeMap<(String, u64), Instant>;

/// The proxies that are gone for long enough to be removed from the list.
fn stopped_long_ago(
    stopped: &mut Stopped,
    state: &BTreeMap<String, Known>,
    now: Instant,
) -> Vec<String> {
    let has_stopped = |(token, process): &(String, u64)| {
        let known = state.get(token);
        known.is_some_and(|known| known.process == *process && known.is_gone())
    };
    stopped.retain(|process, _| has_stopped(process));
    for (token, known) in state {
        if known.is_gone() {
            stopped.entry((token.clone(), known.process)).or_insert(now);
        }
    }
    let long_ago = stopped.iter().filter(|(_, since)| now - **since >= STOPPED_KEPT);
    long_ago.map(|((token, _), _)| token.clone()).collect()
}

fn known(data: &pb::State) -> BTreeMap<String, Known> {
    let owners: BTreeSet<u32> =
        data.slots.iter().map(|it| it.group).filter(|id| *id != 0).collect();
    let one = |(token, proxy): (&String, &pb::Proxy)| {
        let (process, presence) = (proxy.process, proxy.presence());
        let is_fenced_out = proxy.lost_epoch > 0
            && !owners.is_empty()
            && owners
                .iter()
                .flat_map(|id| data.groups.get(id))
                .all(|it| !barrier::may_use(proxy, it));
        let lacks_epoch = proxy.lost_epoch == 0;
        let known = Known { process, presence, is_fenced_out, lacks_epoch };
        (token.clone(), known)
    };
    data.proxies.iter().map(one).collect()
}

/// Whether an event can leave a stream without its proxy in the state, or a proxy without its
/// stream.
fn concerns(event: &Event) -> bool {
    match event {
        Event::Replaced => true,
        Event::Accepted(accepted) => matches!(
            accepted.command.change,
            Some(Change::ProxyRemove(_) | Change::ProxyOffline(_) | Change::VersionRaise(_))
        ),
    }
}

/// The tokens of proxies that operators have just removed.
#[derive(Default)]
struct Removed {
    new: BTreeSet<String>,
    /// Those of the previous round, whose state may still have had them.
    old: BTreeSet<String>,
}

impl Removed {
    fn note(&mut self, event: &Event) {
        if let Event::Accepted(accepted) = event
            && let Some(Change::ProxyRemove(remove)) = &accepted.command.change
        {
            self.new.insert(remove.token.clone());
        }
    }

    fn has(&self, token: &str) -> bool {
        self.new.contains(token) || self.old.contains(token)
    }

    fn end_round(&mut self) {
        self.old = std::mem::take(&mut self.new);
    }
}

/// The status that ends the stream of a proxy that is not in the state. It registers again, for
/// example after a backup was restored, unless an operator has removed it.
fn unknown(token: &str, is_removed: bool) -> Status {
    if !is_removed {
        return Status::failed_precondition(format!("proxy {token} is not known: register again"));
    }
    let mut metadata = MetadataMap::new();
    metadata.insert(REMOVED_KEY, MetadataValue::from_static("1"));
    let message = format!("proxy {token} was removed from the product by an operator");
    Status::with_metadata(Code::FailedPrecondition, message, metadata)
}

#[cfg(test)]
mod tests {
    use super::*;

    fn proxy(process: u64, presence: Presence) -> Known {
        Known { process, presence, is_fenced_out: false, lacks_epoch: false }
    }

    #[test]
    fn a_lost_proxy_is_forgotten_only_if_it_is_fenced_out() {
        let lost = |is_fenced_out| Known { is_fenced_out, ..proxy(1, Presence::Lost) };
        let state =
            BTreeMap::from([("dead".to_owned(), lost(true)), ("far".to_owned(), lost(false))]);
        let (mut stopped, start) = (Stopped::new(), Instant::now());
        assert!(stopped_long_ago(&mut stopped, &state, start).is_empty());
        assert_eq!(stopped_long_ago(&mut stopped, &state, start + STOPPED_KEPT), ["dead"]);
    }

    #[test]
    fn a_removal_is_still_known_in_the_next_round() {
        let change = Some(Change::ProxyRemove(pb::ProxyRemove { token: "p".into(), force: true }));
        let command = pb::Command { change, ..pb::Command::default() };
        let accepted = codis_raft::node::Accepted { index: 1, epoch: 1, command };
        let mut removed = Removed::default();
        removed.note(&Event::Accepted(Arc::new(accepted)));
        removed.end_round();
        assert!(removed.has("p"));
        removed.end_round();
        assert!(!removed.has("p"));
    }

    #[test]
    fn a_proxy_that_has_stopped_stays_on_the_list_for_an_hour() {
        let state =
            |process, presence| BTreeMap::from([("one".to_owned(), proxy(process, presence))]);
        let (mut stopped, start) = (Stopped::new(), Instant::now());
        let mut after = |minutes: u64, process, presence| {
            let now = start + Duration::from_secs(60 * minutes);
            stopped_long_ago(&mut stopped, &state(process, presence), now)
        };
        assert!(after(0, 1, Presence::Stopped).is_empty());
        assert!(after(59, 1, Presence::Stopped).is_empty());
        assert_eq!(after(60, 1, Presence::Stopped), ["one"]);
        // It came back, and has stopped again.
        assert!(after(61, 2, Presence::Online).is_empty());
        assert!(after(62, 2, Presence::Stopped).is_empty());
        assert!(after(121, 2, Presence::Stopped).is_empty());
        assert_eq!(after(122, 2, Presence::Stopped), ["one"]);
    }

    #[test]
    fn differences_between_the_state_and_the_streams_are_found() {
        let known = |presence| proxy(1, presence);
        let state = BTreeMap::from([
            ("here".to_owned(), known(Presence::Online)),
            ("silent".to_owned(), known(Presence::Online)),
            ("back".to_owned(), known(Presence::Lost)),
            ("gone".to_owned(), known(Presence::Lost)),
            ("stopping".to_owned(), known(Presence::Stopped)),
            ("renewed".to_owned(), known(Presence::Lost)),
        ]);
        let open = [("here", 1), ("back", 1), ("stopping", 1), ("removed", 1), ("renewed", 2)];
        let open = open.map(|(token, start)| (token.to_owned(), start)).into();
        let one = |token: &str, start| vec![(token.to_owned(), start)];
        let removed = vec![("removed".to_owned(), 1), ("renewed".to_owned(), 2)];
        let expected = Difference { lost: one("silent", 1), back: one("back", 1), removed };
        assert_eq!(compare(&state, &open), expected);
    }
}
