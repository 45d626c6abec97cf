//! Numbers in the proxy's INFO that only the servers have. Each master is asked for its INFO, and
//! the numbers are added up.

use crate::command::ids;
use crate::engine::core::{Collect, Core, Gather, Kind, Lane, State};
use crate::engine::effect::Effect;
use crate::engine::features::fanout::foreign_key_count;
use crate::figures::Figures;
use crate::resp::{encode, read};
use codis_conventions::reserved::{COPY_KEY, KEPT_KEYS};

/// The replies to the present question.
#[derive(Debug, Default)]
pub(crate) struct InfoTotals {
    replies: Gather<Sums>,
}

#[derive(Debug, Default)]
struct Sums {
    figures: Figures,
    /// How many keys of database 0 do not belong to clients.
    reserved: u64,
}

impl Collect<&[u8]> for Sums {
    fn add(&mut self, _: u16, reply: &[u8]) {
        match read::integer(reply).or_else(|| foreign_key_count(reply)) {
            Some(count) => self.reserved += u64::try_from(count).unwrap_or(0),
            None => {
                self.figures.add(&String::from_utf8_lossy(read::text(reply).unwrap_or_default()))
            }
        }
    }
}

impl InfoTotals {
    pub(crate) fn ask_figures(&mut self, core: &mut Core) {
        if self.replies.is_awaited() {
            return;
        }

        let masters: Vec<u16> = core.routes.masters().collect();
        for server in masters {
            let backend = core.backend_at(server, Lane::own(0), 0);
            if core.backends[backend].state != State::Ready || core.is_full(backend) {
                continue;
            }
            let mut ask = |command, words: &[&[u8]]| {
                let bytes = encode::request(words);
                self.replies.expect_one();
                core.ask(backend, command, Kind::Figures, &bytes);
            };
            ask(ids::INFO, &[b"INFO"]);
            let kept = KEPT_KEYS.iter().map(|key| key.as_bytes());
            ask(ids::EXISTS, &[&b"EXISTS"[..]].into_iter().chain(kept).collect::<Vec<_>>());
            ask(ids::HVALS, &[b"HVALS", COPY_KEY.as_bytes()]);
        }
        if !self.replies.is_awaited() {
            self.finish(core);
        }
    }

    /// Handles a master's reply, or the error in its place.
    pub(crate) fn on_figures(&mut self, core: &mut Core, reply: &[u8]) {
        if self.replies.add(0, reply) {
            self.finish(core);
        }
    }

    /// Stops waiting for replies, because some may have been lost.
    pub(crate) fn give_up(&mut self, core: &mut Core) {
        if self.replies.is_awaited() {
            self.finish(core);
        }
    }

    fn finish(&mut self, core: &mut Core) {
        let Sums { mut figures, reserved } = std::mem::take(&mut self.replies).collected;
        figures.leave_out(0, reserved);
        core.effects.push(Effect::Figures { figures });
    }
}
