//! Runs a seed from the first connection to the last check.

use crate::plan::{Bug, Plan, Trouble};
use crate::world::{Event, World};
use codis_conventions::reserved::RESERVED_KEYS;
use codis_state::reasons::text_of;
use std::time::Duration;

/// How long everything may take to complete after the last fault, in microseconds.
const HEALED_US_MAX: u64 = 300_000_000;

/// How often the operator reads the status after that, in microseconds.
const OPERATOR_US: usize = 2_000_000;

/// How long a client may wait beyond a barrier's deadline: the time for the leader's messages and
/// the servers' replies to a fence.
const ROUND_TRIPS_US: u64 = 60_000;

/// The statistics of a run.
pub(crate) struct Outcome {
    pub(crate) replies: usize,
    pub(crate) trace: u64,
    pub(crate) events: usize,
    /// How many slots have been migrated.
    pub(crate) moved: u64,
    /// How often placement rules have changed.
    pub(crate) placed: u64,
    /// How many elements were popped by requests whose lists were on several servers.
    pub(crate) spread: u64,
}

/// Runs one seed.
pub(crate) fn run(seed: u64, bug: Bug) -> Result<Outcome, String> {
    let mut world = World::new(Plan::new(seed, bug));
    let lived = world.live();
    if let (Err(_), Some(story)) = (&lived, &world.story) {
        println!("{:#?}\n{}", world.plan, story.join("\n"));
    }
    lived
}

impl World {
    fn live(&mut self) -> Result<Outcome, String> {
        self.set_up();
        for proxy in 0..self.proxies.len() {
            self.start_proxy(proxy);
        }
        self.elect();
        for client in 0..self.clients.len() {
            self.soon(self.plan.think_us, Event::ClientTurn(client));
        }
        let chaos = self.plan.chaos_us;
        for _ in 0..self.plan.operations {
            self.soon(chaos, Event::Operate);
        }
        for _ in 0..self.plan.faults {
            self.soon(chaos, Event::Fault);
        }
        for server in 0..self.servers.len() {
            self.soon(chaos, Event::Snapshot(server));
        }
        self.run_until(chaos, |_| false)?;
        self.heal();
        self.resume_moves();
        self.run_to_the_end()?;
        if self.plan.strays {
            // Do what the reported reasons ask of an operator.
            self.remove_strays();
            self.run_to_the_end()?;
        }
        self.check_end()?;
        Ok(Outcome {
            replies: self.clients.iter().map(|client| client.replies).sum(),
            trace: self.trace,
            events: self.handled,
            moved: self.moved(),
            placed: self.placed,
            spread: self.spread,
        })
    }

    /// Whether every client has all its replies, and every migration is complete or waits for an
    /// operator.
    fn is_over(&self) -> bool {
        self.clients.iter().all(crate::clients::Client::is_done) && self.open_actions().is_empty()
    }

    /// Runs until everything is over, or should have been. An operator who is told about old copies
    /// in doubt decides that clients have deleted the keys that their owner lacks.
    fn run_to_the_end(&mut self) -> Result<(), String> {
        for end in (self.now..self.now + HEALED_US_MAX).step_by(OPERATOR_US) {
            self.run_until(end, Self::is_over)?;
            if self.is_over() {
                break;
            }
            let leader = &self.leaders[self.group.lock().leader()];
            let kept = leader.board.show(Duration::from_micros(self.now)).kept;
            if kept.iter().any(|why| why.contains("may have lost keys")) && self.has_doubt() {
                self.set("migration_durability", "none");
            }
        }
        Ok(())
    }

    /// Whether old copies remain whose owner does not report that its data includes the handover.
    fn has_doubt(&self) -> bool {
        let group = self.group.lock();
        let data = group.state.data();
        let of_slots = data.slots.iter().filter_map(|slot| slot.receipt.as_ref());
        of_slots.chain(data.placement.iter().flat_map(|all| &all.receipts)).any(|receipt| {
            let owner = &self.servers[receipt.group as usize - 1];
            let continues = owner.run.former.as_ref().is_some_and(|(id, offset)| {
                *id == receipt.replication_id && *offset as u64 >= receipt.offset
            });
            owner.run_id() != receipt.run_id && !continues
        })
    }

    /// The slots that are being migrated, with the reasons. Migrations that wait for an operator
    /// are not included.
    pub(crate) fn open_actions(&self) -> Vec<String> {
        let group = self.group.lock();
        let placement = group.state.data().placement.clone().unwrap_or_default();
        if !placement.leftovers_at.is_empty() {
            return vec![format!("past rules have left keys at {:?}", placement.leftovers_at)];
        }
        if let Some(change) = placement.change
            && !(self.plan.strays && text_of(change.failure_code.as_ref()).contains("redis-cli"))
        {
            return vec![format!("other rules: {change:?}")];
        }
        let slots = group.state.data().slots.iter().enumerate();
        let open = slots.filter_map(|(number, slot)| {
            if !slot.leftovers_at.is_empty() && slot.action.is_none() {
                return Some(format!("slot {number} has leftovers at {:?}", slot.leftovers_at));
            }
            let action = slot.action.as_ref()?;
            let waits =
                self.plan.strays && text_of(action.failure_code.as_ref()).contains("redis-cli");
            (!waits).then(|| format!("slot {number}: {action:?}"))
        });
        open.collect()
    }

    fn moved(&self) -> u64 {
        let group = self.group.lock();
        group.state.data().slots.iter().map(|slot| slot.swept_at.len() as u64).sum()
    }

    fn remove_strays(&mut self) {
        self.plan.strays = false;
        for server in 0..self.servers.len() {
            let group = self.servers[server].group;
            let keys: Vec<_> = self.plan.keys.iter().map(|key| key.place.clone()).collect();
            for place in keys {
                if self.owner(&place) != group {
                    self.servers[server].data.remove(&place);
                }
            }
        }
    }

    /// Checks how long a request waited, from the time when it was first in its session's queue.
    pub(crate) fn check_wait(&mut self, client: usize, since: u64) {
        let number = self.nodes[self.clients[client].node].proxy;
        let proxy = &self.proxies[number];
        let calm = matches!(self.plan.trouble, Trouble::None | Trouble::Proxies);
        // Its own proxy was frozen, or is cut off from the group.
        let is_old = proxy.thawed_us >= since || self.is_copy(number);
        if !calm || is_old || self.plan.bug != Bug::None {
            return;
        }
        let waited = self.now - since;
        let most = 1000 * self.plan.deadline_ms + ROUND_TRIPS_US + 20 * self.plan.delay_us;
        if waited > most {
            self.fail(format!("client {client} waited for {waited} us, {most} are the most"));
        }
    }

    fn check_end(&mut self) -> Result<(), String> {
        self.finish_turns()?;
        let waiting = self.clients.iter().filter(|client| !client.is_done()).count();
        if waiting > 0 {
            return Err(format!("{waiting} clients wait for ever"));
        }
        if let Some(open) = self.open_actions().first() {
            return Err(format!("a move does not end: {open}"));
        }
        for node in &self.nodes {
            node.engine.audit()?;
        }
        self.check_caches()?;
        self.check_streams()?;
        let truths = self.truths().into_iter().map(|(key, value)| (key.place, value)).collect();
        self.histories.end(&truths, self.now);
        self.histories.check()?;
        self.check_places()
    }

    /// Checks that each key is on the right server, and only there.
    fn check_places(&self) -> Result<(), String> {
        for (number, server) in self.servers.iter().enumerate() {
            for (place, _) in server.data.iter() {
                let (database, key) = place;
                if RESERVED_KEYS.iter().any(|reserved| reserved.as_bytes() == key) {
                    continue;
                }
                let what =
                    format!("{} in database {database} of {}", key.escape_ascii(), server.address);
                // A server that has lost data may have forgotten that it gave a key away.
                let owner = self.owner(place);
                let is_late = self.late.contains(&(number, place.clone()));
                if owner != server.group && self.plan.trouble != Trouble::Losses && !is_late {
                    return Err(format!("{what} is of group {owner}"));
                }
            }
        }
        Ok(())
    }
}
