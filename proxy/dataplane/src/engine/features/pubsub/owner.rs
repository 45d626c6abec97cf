//! Delivers a keyspace notification only from the master that owns its key.
//!
//! While keys move, other masters have copies of them, which the mover writes and deletes, and
//! which expire. The topology alone cannot tell these events from real ones during the barrier,
//! because it reaches each proxy at another time. So the mover publishes a *mark* on the source and
//! the targets, after its last write and before the first one of a client there.
//!
//! What a master sends before its mark is judged by the topology of the barrier. What it sends
//! afterwards is held, and judged by the topology that ends the barrier. That is done when both
//! masters have answered a PING, so that no mark is still on its way, and the source's events come
//! first.

use super::feed::PING;
use super::message::{self, Message};
use super::notification::{Subject, is_of_keyspace, may_match_keyspace};
use super::topic::Topic;
use super::{Form, PubSub};
use crate::command::ids;
use crate::engine::core::{Core, Kind, State};
use crate::ids::BackendId;
use crate::resp::encode;
use crate::topology::{Address, Slot, SlotState, Topology};
use codis_conventions::reserved::HANDOVER_CHANNEL;
use std::collections::{BTreeMap, BTreeSet};
use std::sync::Arc;

/// How many bytes a handover may hold. If there are more, they are judged at once.
const HELD_BYTES_MAX: usize = 16 << 20;

/// The barrier of the slots that leave one group, or of a change of placement rules.
#[derive(Debug)]
struct Handover {
    /// The number of the group; 0 for placement rules.
    source: u32,
    /// The topology of the barrier.
    then: Arc<Topology>,
    /// The masters whose mark has come.
    marked: BTreeSet<Address>,
    /// Notifications in the order of their arrival, each with its master.
    held: Vec<(Address, Vec<u8>)>,
    held_bytes: usize,
    /// After the barrier: the connections that owe the reply to a PING, with the PING's number.
    awaited: Option<BTreeMap<BackendId, u32>>,
}

/// The handovers whose notifications are not all delivered.
#[derive(Debug, Default)]
pub(super) struct Handovers {
    /// The oldest first.
    all: Vec<Handover>,
    /// The connections that are subscribed to the marks.
    listening: BTreeSet<BackendId>,
}

/// The source of the handover that a slot is in.
fn source_of(topology: &Topology, slot: &Slot) -> Option<u32> {
    let SlotState::Preparing { from, to } = slot.state else { return None };
    Some(if from == to { 0 } else { topology.group(from).id })
}

fn slot_of<'a>(topology: &'a Topology, subject: Subject<'_>) -> &'a Slot {
    &topology.slots[usize::from(topology.placement.place(subject.database.into(), subject.key))]
}

fn master_of<'a>(topology: &'a Topology, slot: &Slot) -> Option<&'a Address> {
    slot.state.group().map(|group| &topology.group(group).master)
}

fn owns(topology: &Topology, master: &Address, subject: Subject<'_>) -> bool {
    master_of(topology, slot_of(topology, subject)) == Some(master)
}

impl Handover {
    fn covers(&self, subject: Subject<'_>) -> bool {
        source_of(&self.then, slot_of(&self.then, subject)) == Some(self.source)
    }

    /// Whether what comes on a connection may be from before the end of the barrier.
    fn listens_to(&self, backend: BackendId) -> bool {
        self.awaited.as_ref().is_none_or(|awaited| awaited.contains_key(&backend))
    }

    /// Whether the barrier goes on in `now`, for the same keys.
    fn goes_on(&self, now: &Topology) -> bool {
        let has = |topology, slot| source_of(topology, slot) == Some(self.source);
        let mut slots = self.then.slots.iter().zip(&now.slots);
        self.then.placement == now.placement
            && slots.all(|(was, is)| has(&self.then, was) == has(now, is))
    }

    /// The masters that have given or received keys. There are none after a rollback.
    fn parties(&self, now: &Topology) -> BTreeSet<Address> {
        let (mut parties, is_placed_anew) = (BTreeSet::new(), self.then.placement != now.placement);
        for (was, is) in self.then.slots.iter().zip(&now.slots) {
            let masters = [master_of(&self.then, was), master_of(now, is)];
            let has_moved = masters[0] != masters[1] || is_placed_anew;
            if has_moved && source_of(&self.then, was) == Some(self.source) {
                parties.extend(masters.into_iter().flatten().cloned());
            }
        }
        parties
    }
}

/// Whether a topic may carry keyspace notifications.
fn needs_marks(topic: &Topic) -> bool {
    match topic.form {
        Form::Channel => is_of_keyspace(&topic.name),
        Form::Pattern => may_match_keyspace(&topic.name),
        Form::Shard => false,
    }
}

/// Subscribes to the marks, or unsubscribes. The reply matters as little as that to a PING.
fn tell(core: &mut Core, backend: BackendId, command: &[u8]) {
    let request = encode::request(&[command, HANDOVER_CHANNEL.as_bytes()]);
    core.ask(backend, ids::SUBSCRIBE, Kind::Ping, &request);
}

impl PubSub {
    /// Subscribes a connection to the marks, if a topic that it is about to get needs them.
    pub(super) fn listen_for_marks(&mut self, core: &mut Core, backend: BackendId, topic: u32) {
        if needs_marks(&self.topics[topic as usize]) && self.handovers.listening.insert(backend) {
            tell(core, backend, Form::Channel.subscribe());
        }
    }

    /// Unsubscribes from the marks, if a topic that has ended was the last one to need them.
    pub(super) fn leave_marks(&mut self, core: &mut Core, ended: u32) {
        let is_left = || self.topics.iter().any(|(_, it)| it.is_wanted() && needs_marks(it));
        if !needs_marks(&self.topics[ended as usize]) || is_left() {
            return;
        }
        for backend in std::mem::take(&mut self.handovers.listening) {
            if core.backends.get(backend).is_some_and(|it| !it.retired && it.takes_requests()) {
                tell(core, backend, Form::Channel.unsubscribe());
            }
        }
    }

    /// Delivers, holds or drops a notification from the master on a connection.
    pub(super) fn on_notification(
        &mut self,
        core: &mut Core,
        (backend, master): (Option<BackendId>, &Address),
        message: &Message<'_>,
        bytes: &[u8],
    ) {
        let Some(subject) = message.subject() else { return };
        let Some(handover) = self.handovers.all.iter_mut().find(|it| it.covers(subject)) else {
            if owns(&core.routes.topology, master, subject) {
                self.spread(core, message.form, message.name, bytes);
            }
            return;
        };
        let is_early =
            backend.is_none_or(|it| handover.listens_to(it)) && !handover.marked.contains(master);
        if is_early && owns(&handover.then, master, subject) {
            return self.spread(core, message.form, message.name, bytes);
        }
        handover.held.push((Arc::clone(master), bytes.to_vec()));
        handover.held_bytes += bytes.len();
        if handover.held_bytes > HELD_BYTES_MAX {
            tracing::warn!(
                shard = core.shard,
                "too many keyspace notifications wait for slots to move: some may be wrong or lost"
            );
            handover.held_bytes = 0;
            let (held, now) =
                (std::mem::take(&mut handover.held), Arc::clone(&core.routes.topology));
            self.deliver_owned(core, &now, held);
        }
    }

    /// Handles a mark, whose payload names the source.
    pub(super) fn on_mark(&mut self, core: &mut Core, backend: BackendId, source: &[u8]) {
        let is_meant = |it: &&mut Handover| {
            it.source.to_string().as_bytes() == source && it.listens_to(backend)
        };
        let Some(handover) = self.handovers.all.iter_mut().find(is_meant) else { return };
        let master = &core.backends[backend].address;
        handover.marked.insert(Arc::clone(master));
        let early: Vec<_> = handover.held.extract_if(.., |(from, _)| from == master).collect();
        handover.held_bytes -= early.iter().map(|(_, bytes)| bytes.len()).sum::<usize>();
        let then = Arc::clone(&handover.then);
        self.deliver_owned(core, &then, early);
    }

    /// Delivers those notifications that come from their key's owner in `topology`.
    fn deliver_owned(
        &mut self,
        core: &mut Core,
        topology: &Topology,
        all: Vec<(Address, Vec<u8>)>,
    ) {
        for (master, bytes) in all {
            let Some(message) = message::read(&bytes) else { continue };
            if message.subject().is_some_and(|subject| owns(topology, &master, subject)) {
                self.spread(core, message.form, message.name, &bytes);
            }
        }
    }

    /// Ends the barriers that the present topology no longer has, and notes its new ones.
    pub(super) fn follow_handovers(&mut self, core: &mut Core) {
        let now = Arc::clone(&core.routes.topology);
        let Handovers { all, listening } = &mut self.handovers;
        listening.retain(|backend| core.backends.contains(*backend));
        let mut sources: BTreeSet<u32> =
            now.slots.iter().filter_map(|slot| source_of(&now, slot)).collect();
        for handover in all.iter_mut().filter(|handover| handover.awaited.is_none()) {
            if handover.goes_on(&now) {
                sources.remove(&handover.source);
                continue;
            }
            let parties = handover.parties(&now);
            let awaited = handover.awaited.insert(BTreeMap::new());
            for &backend in listening.iter() {
                let feed = &core.backends[backend];
                if feed.state == State::Ready && parties.contains(&feed.address) {
                    let hold = self.holds.new_number();
                    awaited.insert(backend, hold);
                    core.ask(backend, ids::SUBSCRIBE, Kind::Flush { hold }, PING);
                }
            }
        }
        all.extend(sources.into_iter().map(|source| Handover {
            source,
            then: Arc::clone(&now),
            marked: BTreeSet::new(),
            held: Vec::new(),
            held_bytes: 0,
            awaited: None,
        }));
        self.end_handovers(core, |_, _| false);
    }

    /// Handles a connection that has lost its subscriptions.
    pub(super) fn stop_listening(&mut self, core: &mut Core, lost: BackendId) {
        self.handovers.listening.remove(&lost);
        self.end_handovers(core, |backend, _| backend == lost);
    }

    /// Stops waiting for the PINGs that are `over`, and ends the handovers that wait for none.
    pub(super) fn end_handovers(&mut self, core: &mut Core, over: impl Fn(BackendId, u32) -> bool) {
        let ended = self.handovers.all.extract_if(.., |handover| {
            handover.awaited.as_mut().is_some_and(|awaited| {
                awaited.retain(|backend, number| !over(*backend, *number));
                awaited.is_empty()
            })
        });
        // The keys may be at their next barrier by now.
        for (master, bytes) in ended.flat_map(|handover| handover.held).collect::<Vec<_>>() {
            if let Some(message) = message::read(&bytes) {
                self.on_notification(core, (None, &master), &message, &bytes);
            }
        }
    }
}
