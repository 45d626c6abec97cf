//! What may run twice because a server has failed, and what clients may notice of a failover.

use crate::ledger::{Asked, Checked, Ledger, read_key};

fn names(asked: &Asked) -> impl Iterator<Item = &str> {
    asked.keys.iter().filter_map(|at| Some(read_key(&asked.args[*at]).ok()?.0))
}

impl Ledger {
    /// Whether a request may be executed several times: a read that a server has left unanswered,
    /// or one in a transaction that only reads.
    pub(crate) fn may_repeat(&self, client: usize, number: usize) -> bool {
        let asked = &self.asked[client];
        let reads = |number: usize| !asked[number].write && !asked[number].waits;
        match asked[number].transaction {
            None => reads(number) && (self.replicas_read || self.awaits_failovers),
            Some(which) => {
                self.awaits_failovers && self.transactions[client][which].numbers().all(reads)
            }
        }
    }

    /// Whether a BLPOP has taken an element at a master that was replaced. If the reply was lost,
    /// the client keeps waiting.
    pub(crate) fn has_lost_pop(&self, asked: &Asked) -> bool {
        asked.runs[0].as_ref().is_some_and(|run| self.has_left(asked, run.server))
    }

    /// Whether a BLPOP reaches a replaced master after its proxy has given up the connection.
    pub(crate) fn is_late_pop(&self, asked: &Asked) -> bool {
        self.is_late && self.has_left(asked, self.server)
    }

    fn has_left(&self, asked: &Asked, server: usize) -> bool {
        let mut since = self.topologies[asked.epoch as usize..].iter();
        let address = &self.addresses[server];
        self.awaits_failovers
            && asked.waits
            && since.any(|topology| topology.groups.iter().all(|it| *it.master != **address))
    }

    /// Checks that a failover has failed these requests, which got one reply, only if they write
    /// and were sent, or if a later write of their client to one of their keys may have been.
    pub(crate) fn check_hidden(&self, client: usize, numbers: &[usize], reply: &[u8]) -> Checked {
        let text = String::from_utf8_lossy(&reply[..reply.len().min(300)]);
        let Some(&first) = numbers.first().filter(|_| self.hides_failovers) else { return Ok(()) };
        if !text.starts_with("-ERR backend ") || self.left.contains(&client) {
            return Ok(());
        }
        let all = &self.asked[client];
        let used: Vec<&str> = numbers.iter().flat_map(|number| names(&all[*number])).collect();
        let writes = |asked: &Asked| {
            (asked.write || asked.waits) && names(asked).any(|name| used.contains(&name))
        };
        match text.contains("may have run") && all[first..].iter().any(writes) {
            true => Ok(()),
            false => Err(format!("request {client}.{first} has noticed a failover: {text}")),
        }
    }
}
