//! Clients that iterate over all keys with SCAN while slots are migrated.
//!
//! Some keys exist from the start, and no client touches them. A complete iteration must return
//! each of them, whatever is migrated in the meantime, and whichever proxies and shards continue
//! the iteration. A restarted server returns its keys in a different order, as in Redis. An
//! iteration during which a server restarted is therefore not checked.

use crate::clients::Question;
use crate::plan::{Bug, Plan, Trouble};
use crate::world::World;
use codis_simulation::data::Value;
use codis_simulation::reply::{Reply, request};
use std::collections::BTreeSet;

/// Whether a cursor of the proxy is not on its first pass over the groups. The wide form hides it.
fn is_later_pass(cursor: u64) -> bool {
    cursor >> 12 & 0b11 != 0b11 && cursor >> 14 & 0b1111 != 0
}

/// An iteration over the keys of a database.
#[derive(Debug, Default)]
pub(crate) struct Walk {
    cursor: u64,
    /// The keys returned so far.
    seen: BTreeSet<Vec<u8>>,
    /// How often each server had started when the iteration began.
    runs: Vec<u64>,
    /// No further iteration follows.
    pub(crate) over: bool,
}

/// The keys in one database that no client touches.
fn untouched(plan: &Plan) -> impl Iterator<Item = Vec<u8>> {
    let of_tag = |tag: &String| {
        let tag = tag.clone();
        let placed = plan.placed;
        (0..6).map(move |number| match placed {
            true => format!("{tag}:still{number}").into_bytes(),
            false => format!("{{{tag}}}still{number}").into_bytes(),
        })
    };
    plan.tags.iter().flat_map(of_tag)
}

impl World {
    /// Writes the keys that no client touches, on the group that has all slots at the start.
    pub(crate) fn lay_untouched(&mut self) {
        let keys: Vec<Vec<u8>> = untouched(&self.plan).collect();
        for database in 0..self.plan.databases {
            for key in &keys {
                let place = (database * 5, key.clone());
                self.servers[0].data.put(place, Value::Text(b"still".to_vec()), None);
            }
        }
    }

    fn runs_of_servers(&self) -> Vec<u64> {
        self.servers.iter().map(|server| server.runs).collect()
    }

    /// Requests the next page of a client's iteration, or starts a new one.
    pub(crate) fn walk_on(&mut self, client: usize) {
        let runs = self.runs_of_servers();
        let Some(walk) = &mut self.clients[client].walk else { return };
        if walk.cursor == 0 {
            walk.seen.clear();
            walk.runs = runs;
        }
        let words = request(&["SCAN", &walk.cursor.to_string()]);
        self.ask(client, &words, Question::Page, Vec::new());
    }

    /// Handles a page of keys.
    pub(crate) fn take_page(&mut self, client: usize, reply: Reply) {
        let Some((next, keys)) = page(&reply) else {
            return self.fail(format!("client {client} was sent {reply:?} for SCAN"));
        };
        let strange = keys.iter().find(|key| key.starts_with(b"__codis_"));
        if let Some(key) = strange {
            return self.fail(format!("SCAN tells {}", key.escape_ascii()));
        }
        let ends_early = self.plan.bug == Bug::OnePass && is_later_pass(next);
        let healed = self.healed;
        let Some(walk) = &mut self.clients[client].walk else { return };
        walk.seen.extend(keys);
        walk.cursor = if ends_early { 0 } else { next };
        if walk.cursor == 0 {
            walk.over = healed;
            self.check_walk(client);
        }
    }

    fn check_walk(&mut self, client: usize) {
        let runs = self.runs_of_servers();
        let Some(walk) = &self.clients[client].walk else { return };
        if walk.runs != runs || self.plan.trouble == Trouble::Losses {
            return;
        }
        let missed = untouched(&self.plan).find(|key| !walk.seen.contains(key));
        if let Some(key) = missed {
            self.fail(format!("client {client}'s walk has missed {}", key.escape_ascii()));
        }
    }
}

/// The next cursor and the keys in a reply to SCAN.
fn page(reply: &Reply) -> Option<(u64, Vec<Vec<u8>>)> {
    let Reply::Array(parts) = reply else { return None };
    let [Reply::Bulk(next), Reply::Array(keys)] = &parts[..] else { return None };
    let key = |key: &Reply| match key {
        Reply::Bulk(key) => Some(key.clone()),
        _ => None,
    };
    let next = std::str::from_utf8(next).ok()?.parse().ok()?;
    Some((next, keys.iter().map(key).collect::<Option<_>>()?))
}
