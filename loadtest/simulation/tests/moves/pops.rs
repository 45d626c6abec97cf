//! Clients that wait for list elements: BLPOP of one or several lists, and BLMOVE from one list to
//! another.

use crate::answers::learn;
use crate::clients::{Asked, Question, Wait};
use crate::history::{OPERATIONS_MAX, What};
use crate::plan::{Key, Trouble};
use crate::world::World;
use codis_simulation::data::{DbKey, Value};
use codis_simulation::reply::{Reply, request};

/// How long an element may stay in a list that a client waits for, while nothing fails or moves, in
/// microseconds.
const UNTAKEN_US_MAX: u64 = 1_000_000;

impl World {
    /// Adds an element to a queue, or pops from several queues, which may be on several servers.
    pub(crate) fn use_queues(&mut self, client: usize) {
        let database = self.clients[client].database;
        let mut queues = self.plan.queues.clone();
        queues.retain(|queue| queue.place.0 == database);
        if queues.iter().any(|queue| self.histories.len(&queue.place) >= OPERATIONS_MAX) {
            return;
        }
        self.rng.shuffle(&mut queues);
        if self.rng.bool() {
            queues.truncate(1);
            return self.ask_about(client, "RPUSH", Question::One, queues);
        }
        let (wait, timeout) = self.choose_timeout();
        let mut words = request(&["BLPOP"]);
        words.extend(queues.iter().map(|queue| queue.place.1.clone()));
        words.push(timeout);
        let session = self.session_of(client);
        let operations = queues.into_iter().map(|queue| {
            let number = self.histories.call(&queue.place, What::Pop(None), self.now, session);
            (queue, number)
        });
        let operations = operations.collect();
        self.ask(client, &words, Question::Pop(wait), operations);
    }

    /// A timeout, and the argument for it.
    fn choose_timeout(&mut self) -> (Wait, Vec<u8>) {
        let timeout_ms = if self.rng.u8(..3) == 0 { 0 } else { self.rng.u64(1..600) };
        let timeout = match timeout_ms {
            0 => "0".into(),
            _ => format!("{}.{:03}", timeout_ms / 1_000, timeout_ms % 1_000),
        };
        (Wait { timeout_us: 1_000 * timeout_ms, released: false }, timeout.into_bytes())
    }

    /// Sends BLPOP, or BLMOVE if the list is the first of a pair.
    pub(crate) fn ask_pop(&mut self, client: usize, key: Key) {
        if self.histories.len(&key.place) >= OPERATIONS_MAX {
            return;
        }
        let (wait, timeout) = self.choose_timeout();
        let pair = self.plan.pairs.iter().find(|(first, _)| *first == key.place);
        let second = pair.map(|(_, second)| second.1.clone()).filter(|_| self.rng.u8(..4) != 0);
        let (words, what) = match &second {
            None => (request(&[&b"BLPOP"[..], &key.place.1]), What::Pop(None)),
            Some(second) => (
                request(&[&b"BLMOVE"[..], &key.place.1, second, b"LEFT", b"RIGHT"]),
                What::Transfer(None),
            ),
        };
        let session = self.session_of(client);
        let number = self.histories.call(&key.place, what, self.now, session);
        let words = [words, vec![timeout]].concat();
        self.ask(client, &words, Question::Pop(wait), vec![(key, number)]);
    }

    /// Checks that a blocking request does not time out early, unless it was unblocked.
    pub(crate) fn check_patience(
        &mut self,
        client: usize,
        wait: Wait,
        asked: &Asked,
        reply: &Reply,
    ) {
        let Wait { timeout_us, released } = wait;
        let waited = self.now - asked.since;
        if *reply == Reply::Nil && !released && (timeout_us == 0 || waited < timeout_us) {
            let wanted = format!("{waited} us and not {timeout_us}");
            self.fail(format!("client {client} was let wait for {wanted}"));
        }
    }

    /// Checks that a client does not go on waiting while one of its lists has an element.
    pub(crate) fn check_untaken(&mut self, client: usize) {
        let target = &self.clients[client];
        let pop = target.asked.front().filter(|asked| matches!(asked.what, Question::Pop(_)));
        let mut lists = pop.into_iter().flat_map(|asked| &asked.operations);
        let is_calm = (self.healed || self.plan.trouble == Trouble::None)
            && !self.is_copy(self.nodes[target.node].proxy);
        // A connection may stall beyond the time when faults end.
        let stalls = || self.wires.iter().any(|wire| wire.stalled_us > self.now);
        let element = lists.find_map(|(key, _)| self.first_element(&key.place));
        let element = element.filter(|_| is_calm && !stalls() && self.open_actions().is_empty());
        // Elements are unique, so the same one has been there all the time.
        let seen = element.zip(pop).map(|(element, asked)| (asked.since, element));
        match (&target.untaken, seen) {
            (Some((before, since)), Some(seen)) if *before == seen => {
                let waited = self.now - since;
                if waited > UNTAKEN_US_MAX {
                    self.fail(format!("client {client} has waited {waited} us beside an element"));
                }
            }
            (_, seen) => self.clients[client].untaken = seen.map(|seen| (seen, self.now)),
        }
    }

    /// The first element of a list, on the server that owns it.
    fn first_element(&self, place: &DbKey) -> Option<Vec<u8>> {
        match &self.servers[self.owner(place) as usize - 1].data.get(place)?.value {
            Value::List(items) => items.first().cloned(),
            _ => None,
        }
    }

    /// An injected bug: a pop that has taken from this list also takes from one on another server.
    pub(crate) fn pop_elsewhere(&mut self, server: usize, taken: &DbKey) {
        let pops = self.clients.iter().filter_map(|client| client.asked.front());
        let lists = pops
            .filter(|asked| matches!(asked.what, Question::Pop(_)))
            .filter(|asked| asked.operations.iter().any(|(key, _)| key.place == *taken))
            .flat_map(|asked| &asked.operations);
        let mut lists =
            lists.map(|(key, _)| (self.owner(&key.place) as usize - 1, key.place.clone()));
        if let Some((other, place)) = lists.find(|(owner, _)| *owner != server) {
            self.pop_first(other, &place);
        }
    }

    pub(crate) fn take_popped(&mut self, client: usize, wait: Wait, asked: &Asked, reply: Reply) {
        self.check_patience(client, wait, asked, &reply);
        let whole = format!("{reply:?}");
        match reply {
            Reply::Error(words) if words.contains("may have run") => {}
            Reply::Error(_) => self.did_not_happen(asked),
            // The wait may have ended before the request reached a server.
            Reply::Nil if wait.released => self.did_not_happen(asked),
            reply => {
                let lists = &asked.operations;
                let from = match &reply {
                    Reply::Array(items) => {
                        let is_named =
                            |key: &Key| items.first() == Some(&Reply::bulk(&key.place.1));
                        lists.iter().position(|(key, _)| is_named(key))
                    }
                    _ => Some(lists.len() - 1),
                };
                let Some(from) = from else {
                    return self.fail(format!("client {client} was sent {whole} of another list"));
                };
                // Lists before the one that had an element were empty at some time. Later ones are
                // untouched.
                for (place, (key, number)) in lists.iter().enumerate() {
                    if place > from {
                        self.histories.never_happened(&key.place, *number);
                        continue;
                    }
                    let seen = if place == from { reply.clone() } else { Reply::Nil };
                    self.histories.answered(&key.place, *number, self.now);
                    let operation = self.histories.operation(&key.place, *number);
                    if !learn(&mut operation.what, Some(seen), 1) {
                        self.fail(format!("client {client} was sent {whole} for an element"));
                    }
                }
                let owner = self.owner(&lists[0].0.place);
                let is_spread = lists.iter().any(|(key, _)| self.owner(&key.place) != owner);
                self.spread += u64::from(is_spread && reply != Reply::Nil);
            }
        }
    }
}
