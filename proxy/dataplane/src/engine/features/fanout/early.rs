//! Begins the confirmation of writes when they are sent, which saves a round trip to the master.
//!
//! A round confirms only the writes that have run before its marker, and that marker comes on
//! another connection. So ROLE follows the writes as a *probe*, and another ROLE precedes the
//! marker. Both return the master's replication offset. If that of the probe is not higher, the
//! writes were first. Otherwise they wait for the next round, like any write that has been
//! answered.

use super::FanOuts;
use crate::command::ids;
use crate::engine::core::{Backend, Core, Event, Kind, Role, State};
use crate::ids::BackendId;
use crate::resp::{encode, read};

pub(super) const ROLE: &[&[u8]] = &[b"ROLE"];

/// How much a server reads from one connection before it turns to the next one.
const READ_BYTES: usize = 16 << 10;

/// The master's offset in its reply to ROLE.
pub(super) fn offset_in(reply: &[u8]) -> Option<u64> {
    read::integer(read::elements(reply)?.nth(1)?)?.try_into().ok()
}

/// Whether a connection has requests in flight that a round could confirm if it began now.
fn can_probe(core: &Core, source: &Backend) -> bool {
    let is_plain = source.role == Role::Shared && source.user == 0 && !source.multi.queues;
    let is_prompt = source.state == State::Ready
        && source.throttle.is_none()
        && source.output.unsent() < READ_BYTES;
    let master = core.routes.servers.get(usize::from(source.server)).filter(|_| !source.retired);
    is_plain
        && is_prompt
        && !source.in_flight.is_empty()
        && source.write_acks.replicas > 0
        && master.is_some_and(|it| it.own_replicas.is_some() && !it.health.lacks_role)
}

impl FanOuts {
    /// Finds the connections that have got writes in this turn. Each gets a probe as soon as a
    /// round can begin.
    #[inline]
    pub(super) fn probe_writes(&mut self, core: &mut Core) {
        core.find_new_writes(&mut self.unprobed);
        if !self.unprobed.is_empty() {
            self.send_probes(core);
        }
    }

    #[inline(never)]
    fn send_probes(&mut self, core: &mut Core) {
        let mut unprobed = std::mem::take(&mut self.unprobed);
        unprobed.retain(|backend| {
            if !core.backends.get(*backend).is_some_and(|source| can_probe(core, source)) {
                return false;
            }
            let begins = self.expect_early(core, *backend);
            if begins {
                core.backends[*backend].probes.in_flight += 1;
                core.ask(*backend, ids::ROLE, Kind::Probe, &encode::request(ROLE));
            }
            !begins
        });
        self.unprobed = unprobed;
    }
}

/// Handles the reply to a probe. All replies that are held back have arrived before it.
pub(crate) fn on_probe(core: &mut Core, backend: BackendId, reply: &[u8]) {
    let source = &mut core.backends[backend];
    let undated = source.unconfirmed.iter_mut().rev().take_while(|held| held.offset.is_none());
    let offset = offset_in(reply);
    undated.for_each(|held| held.offset = offset);
    source.probes.in_flight -= 1;
    let confirmed = source.probes.confirmed;
    if source.probes.in_flight == 0 {
        source.probes.confirmed = None;
    }
    confirmed.into_iter().for_each(|offset| release(core, backend, offset));
}

/// Passes on the replies to the writes that were before a marker, which `replicas` have confirmed.
/// The master of `waiter` had this offset just before it.
pub(super) fn on_confirmed(core: &mut Core, waiter: BackendId, replicas: i64, offset: u64) {
    let Backend { server, process, .. } = core.backends[waiter];
    let Some(master) = core.routes.servers.get(usize::from(server)) else { return };
    let is_concerned = |backend: &BackendId| {
        let source = &core.backends[*backend];
        (source.probes.in_flight > 0 || !source.unconfirmed.is_empty())
            && source.process == process
            && source.address == core.backends[waiter].address
            && i64::from(source.write_acks.replicas) <= replicas
    };
    for backend in Vec::from_iter(master.shared().filter(is_concerned)) {
        let probes = &mut core.backends[backend].probes;
        if probes.in_flight > 0 {
            probes.confirmed = probes.confirmed.max(Some(offset));
        }
        release(core, backend, offset);
    }
}

/// Passes on the replies of a connection to the writes up to this offset.
fn release(core: &mut Core, backend: BackendId, offset: u64) {
    let held = core.backends[backend].unconfirmed.iter_mut();
    let confirmed = held.take_while(|held| held.offset.is_some_and(|own| own <= offset));
    // No round is as early as 0.
    if confirmed.map(|held| held.round = 0).count() > 0 {
        core.emit(Event::Confirmed { backend, round: 0, error: None });
    }
}
