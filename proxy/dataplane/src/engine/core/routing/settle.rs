//! Settling: requests for a slot that leaves a server are answered there before new ones go to the
//! next server.
//!
//! When a new topology assigns a slot to other servers, requests for it may still be in flight at
//! the old ones. If the next request went to the new servers immediately, it could overtake those.
//! The old servers would also go on serving a slot that is no longer theirs.
//!
//! So the slot waits. A [`Drain`] marks how far its old servers' connections had been written to,
//! and the slot's new requests are parked. Once everything before the marks has been answered, the
//! slot's newest route is installed. Requests on a lost connection count as answered, by an error.
//! Other slots are not affected.
//!
//! A waiting slot sends nothing, so topologies that arrive in the meantime need no marks for it.
//! They only change where the slot goes in the end. None of this is on the path of a request: marks
//! are checked once per turn, and only while there are any.

use crate::engine::core::servers::table::Route;
use crate::engine::core::{Backend, Core, Event, Role};
use crate::engine::effect::Effect;
use crate::ids::{Arena, BackendId, OfBackend};
use crate::slots::{SLOT_COUNT, SlotSet};
use crate::topology::{Group, SlotState, Topology};
use ahash::AHashMap;
use codis_state::placement::Placement;
use slab::Slab;
use std::sync::Arc;

/// No drain.
const NONE: u32 = u32::MAX;

/// How far a connection had been written to.
#[derive(Debug, Clone, Copy)]
struct Mark {
    backend: BackendId,
    /// The offset after the last byte, wrapping.
    offset: u32,
}

impl Mark {
    /// Whether everything written before the mark has been answered.
    fn is_met(&self, backends: &Arena<OfBackend, Backend>) -> bool {
        backends.get(self.backend).is_none_or(|backend| backend.has_answered(self.offset))
    }
}

/// The requests that some slots wait for.
#[derive(Debug)]
struct Drain {
    /// The epoch by which the requests before the marks were routed, or a later one.
    before: u64,
    /// The group whose servers have these requests.
    group: Group,
    /// The placement rules by which the requests were routed.
    placement: Arc<Placement>,
    /// The marks that have not been reached.
    marks: Vec<Mark>,
}

/// Replies that an epoch waits for in addition to drains.
#[derive(Debug)]
struct Answers {
    /// The epoch before the one that waits.
    before: u64,
    /// The marks that have not been reached.
    marks: Vec<Mark>,
    /// When the wait ends, in microseconds on the engine's clock. `None` if the requests must not
    /// run under the next epoch, as those of a drain.
    due_us: Option<u64>,
}

/// The slots that wait for their old servers. Each slot has at most one drain.
#[derive(Debug)]
pub(crate) struct Settling {
    waits: Box<[u32; SLOT_COUNT]>,
    drains: Slab<Drain>,
    answers: Vec<Answers>,
    /// The newest epoch that was reported as settled.
    settled: u64,
    /// Whether there is something to check: a drain, answers, or an epoch that was not reported as
    /// settled.
    pub(crate) pending: bool,
}

impl Settling {
    pub(crate) fn new() -> Self {
        Self {
            waits: Box::new([NONE; SLOT_COUNT]),
            drains: Slab::new(),
            answers: Vec::new(),
            settled: 0,
            pending: false,
        }
    }

    /// Whether a slot waits for its old servers.
    pub(crate) fn waits(&self, slot: usize) -> bool {
        self.waits[slot] != NONE
    }

    /// When [`Settling::end_late_answers`] is due.
    pub(crate) fn due_us(&self) -> u64 {
        self.answers.iter().filter_map(|answers| answers.due_us).min().unwrap_or(u64::MAX)
    }

    /// Stops waiting for answers that are overdue.
    pub(crate) fn end_late_answers(&mut self, now_us: u64) {
        self.answers.retain(|answers| answers.due_us.is_none_or(|due_us| due_us > now_us));
    }

    /// The oldest epoch that still has requests in flight; `None` if everything has settled.
    fn unsettled(&self) -> Option<u64> {
        let drains = self.drains.iter().map(|(_, drain)| drain.before);
        drains.chain(self.answers.iter().map(|answers| answers.before)).min()
    }
}

/// The group whose servers get a slot's requests; `None` if no server gets them.
pub(crate) fn serving(topology: &Topology, slot: usize) -> Option<&Group> {
    let slot = topology.slots[slot];
    match slot.state {
        SlotState::Stable(group) if !slot.locked => Some(topology.group(group)),
        _ => None,
    }
}

/// Whether a slot that moves from one group to the other keeps its servers.
fn same(group: &Group, other: &Group, primary_only: bool) -> bool {
    group.master == other.master && (primary_only || group.replicas == other.replicas)
}

impl Core {
    /// Makes every slot that `next` takes from its servers wait for them. The routes are still
    /// those of the present topology. Returns these slots.
    pub(crate) fn begin_drains(&mut self, next: &Topology) -> SlotSet {
        let primary_only = self.settings.config.backend_primary_only;
        // New placement rules may move any key.
        let placed_anew = next.placement != self.routes.topology.placement;
        let leaving = self.leaving(|slot, _, group| {
            placed_anew || !serving(next, slot).is_some_and(|then| same(group, then, primary_only))
        });
        self.wait_for_servers(leaving)
    }

    /// Makes the slots of a master wait for the requests in flight there, as if they left the
    /// server and came back. Later requests may use other connections. Returns these slots.
    pub(crate) fn drain_server(&mut self, server: u16) -> SlotSet {
        let leaving = self.leaving(
            |_, route, _| matches!(route, Route::Server { master, .. } if master == server),
        );
        let leaves = self.wait_for_servers(leaving);
        for (slot, route) in self.routes.slots.iter_mut().enumerate() {
            // A slot that has gone offline replies with that error immediately.
            if matches!(route, Route::Server { .. }) && self.settling.waits(slot) {
                *route = Route::Parked;
            }
        }
        self.routes.forget_shortcuts();
        leaves
    }

    /// Makes slots wait for their servers. Returns all of them.
    fn wait_for_servers(&mut self, leaving: Vec<(Route, Vec<u16>)>) -> SlotSet {
        let present = Arc::clone(&self.routes.topology);
        let mut leaves = SlotSet::default();
        for (route, slots) in leaving {
            slots.iter().for_each(|slot| leaves.insert(*slot));
            let group = slots.first().and_then(|slot| serving(&present, usize::from(*slot)));
            let Some(group) = group else { continue };
            let drain = self.begin_drain(group, route, &slots);
            for slot in &slots {
                self.settling.waits[usize::from(*slot)] = drain;
            }
            if drain == NONE {
                self.emit(Event::SlotsLeft(slots.into_iter().collect()));
            }
        }
        self.settling.pending = true;
        leaves
    }

    /// The slots that leave their servers, grouped by route.
    fn leaving(&self, leaves: impl Fn(usize, Route, &Group) -> bool) -> Vec<(Route, Vec<u16>)> {
        let mut places: AHashMap<Route, usize> = AHashMap::new();
        let mut leaving: Vec<(Route, Vec<u16>)> = Vec::new();
        for slot in 0..SLOT_COUNT {
            let route = self.routes.slots[slot];
            if !matches!(route, Route::Server { .. }) {
                continue;
            }
            let Some(group) = serving(&self.routes.topology, slot) else { continue };
            if leaves(slot, route, group) {
                let place = *places.entry(route).or_insert_with(|| {
                    leaving.push((route, Vec::new()));
                    leaving.len() - 1
                });
                leaving[place].1.push(slot as u16);
            }
        }
        leaving
    }

    /// Marks what is in flight for these slots at the servers of their route. Returns `NONE` if
    /// nothing is.
    fn begin_drain(&mut self, group: &Group, route: Route, slots: &[u16]) -> u32 {
        let servers: Vec<u16> = match route {
            Route::Server { master, replicas } => {
                let replicas = self.routes.replicas[usize::from(replicas)].iter().flatten();
                replicas.copied().chain([master]).collect()
            }
            Route::Offline | Route::Moving | Route::Parked => Vec::new(),
        };
        let servers = servers.iter().map(|server| &self.routes.servers[usize::from(*server)]);
        let connections = servers.flat_map(|server| server.connections());
        // A request on a dedicated connection may stay there for as long as its slot does. Nothing
        // on a controller's connection is about keys.
        let concerns = |target: &Backend| match target.role {
            Role::Controller => false,
            Role::Dedicated => {
                target.lease.apart
                    || target.may_run_script()
                    || slots.iter().any(|slot| target.lease.slots.contains(*slot))
            }
            _ => true,
        };
        let marks = self.marks(connections, concerns);
        if marks.is_empty() {
            return NONE;
        }
        let before = self.routes.topology.epoch;
        let group = group.clone();
        let placement = Arc::clone(&self.routes.topology.placement);
        self.settling.drains.insert(Drain { before, group, placement, marks }) as u32
    }

    /// Marks what is in flight on the relevant connections.
    fn marks(
        &self,
        connections: impl Iterator<Item = BackendId>,
        matters: impl Fn(&Backend) -> bool,
    ) -> Vec<Mark> {
        let marks = connections.filter_map(|backend| {
            let target = &self.backends[backend];
            let in_flight = matters(target) && (target.multi.promised || !target.owes_nothing());
            let promised = u32::from(target.multi.promised);
            let offset = target.written.wrapping_add(promised);
            in_flight.then_some(Mark { backend, offset })
        });
        marks.collect()
    }

    /// Delays the settling of the present epoch until everything in flight on these connections has
    /// been answered, lost or is overdue.
    pub(crate) fn await_answers(
        &mut self,
        connections: Vec<BackendId>,
        before: u64,
        due_us: Option<u64>,
    ) {
        let marks = self.marks(connections.into_iter(), |_| true);
        if !marks.is_empty() {
            self.settling.answers.push(Answers { before, marks, due_us });
        }
    }

    /// Releases slots that have returned to the servers that they were waiting for. Their requests
    /// use the same connections again, which keeps them in order. This does not work if one of the
    /// connections is about to be closed.
    pub(super) fn release_returned(&mut self) {
        let Self { settling, backends, routes, settings, .. } = self;
        for slot in 0..SLOT_COUNT {
            let Some(drain) = settling.drains.get(settling.waits[slot] as usize) else { continue };
            let goes_on = |mark: &Mark| backends.get(mark.backend).is_none_or(|kept| !kept.retired);
            let returned = serving(&routes.topology, slot)
                .is_some_and(|now| same(&drain.group, now, settings.config.backend_primary_only));
            if returned
                && drain.placement == routes.topology.placement
                && drain.marks.iter().all(goes_on)
            {
                settling.waits[slot] = NONE;
            }
        }
        let waits = &settling.waits;
        settling.drains.retain(|drain, _| waits.contains(&(drain as u32)));
    }

    /// Ends the drains whose marks have been reached, and reports which epoch has settled.
    #[cold]
    pub(crate) fn settle(&mut self) {
        let Self { settling, backends, routes, .. } = self;
        let before = settling.drains.len();
        let mut left = SlotSet::default();
        settling.drains.retain(|drain, Drain { marks, .. }| {
            marks.retain(|mark| !mark.is_met(backends));
            if marks.is_empty() {
                for (slot, waits) in settling.waits.iter_mut().enumerate() {
                    if *waits == drain as u32 {
                        *waits = NONE;
                        routes.slots[slot] = routes.newest(slot);
                        left.insert(slot as u16);
                    }
                }
            }
            !marks.is_empty()
        });
        settling.answers.retain_mut(|Answers { marks, .. }| {
            marks.retain(|mark| !mark.is_met(backends));
            !marks.is_empty()
        });
        let unsettled = settling.unsettled();
        settling.pending = unsettled.is_some();
        let epoch = unsettled.unwrap_or(routes.topology.epoch);
        if epoch > settling.settled {
            settling.settled = epoch;
            self.effects.push(Effect::Settled { epoch });
        }
        if self.settling.drains.len() < before {
            self.emit(Event::SlotsLeft(left));
            self.wake_parked();
        }
    }

    /// The oldest epoch by which a request in flight on this connection may have been routed. Only
    /// requests that newer epochs would route elsewhere, or check in another way, count.
    pub(crate) fn routed_by(&self, backend: BackendId) -> u64 {
        let Settling { drains, answers, .. } = &self.settling;
        let drains = drains.iter().map(|(_, drain)| (drain.before, &drain.marks));
        let checks = answers.iter().filter(|it| it.due_us.is_none());
        let is_open = |mark: &Mark| mark.backend == backend && !mark.is_met(&self.backends);
        let all = drains.chain(checks.map(|answers| (answers.before, &answers.marks)));
        let epochs = all.filter(|(_, marks)| marks.iter().any(is_open)).map(|(before, _)| before);
        epochs.min().unwrap_or(self.routes.topology.epoch)
    }

    /// The slots for which requests may be in flight on a master's connection.
    pub(crate) fn slots_in_flight_at(&self, backend: BackendId) -> SlotSet {
        let address = &self.backends[backend].address;
        let concerns = |slot: &usize| {
            let draining = self.settling.drains.get(self.settling.waits[*slot] as usize);
            let group = draining.map(|drain| &drain.group);
            group.or(serving(&self.routes.topology, *slot)).is_some_and(|it| it.master == *address)
        };
        (0..SLOT_COUNT).filter(concerns).map(|slot| slot as u16).collect()
    }

    /// For the engine's audit: checks that each slot either has the newest route or waits for a
    /// drain.
    pub(crate) fn audit_settling(&self) -> Result<(), String> {
        let settling = &self.settling;
        for slot in 0..SLOT_COUNT {
            let newest = self.routes.newest(slot);
            let expected = match newest {
                Route::Server { .. } if settling.waits(slot) => Route::Parked,
                route => route,
            };
            if self.routes.slots[slot] != expected {
                return Err(format!("slot {slot} has a route of an older topology"));
            }
            if settling.waits(slot) && !settling.drains.contains(settling.waits[slot] as usize) {
                return Err(format!("slot {slot} waits for nothing"));
            }
        }
        for (index, drain) in &settling.drains {
            if !settling.waits.contains(&(index as u32)) {
                return Err("no slot waits for a drain".into());
            }
            if drain.marks.is_empty() || drain.marks.iter().any(|mark| mark.is_met(&self.backends))
            {
                return Err("a drain continues although everything was answered".into());
            }
        }
        let settled = settling.unsettled().unwrap_or(self.routes.topology.epoch);
        match settling.settled == settled {
            true => Ok(()),
            false => Err(format!("epoch {settled} has settled, {} was reported", settling.settled)),
        }
    }
}
