//! Transactions on model servers: WATCH, and EXEC of queued requests.

use crate::ledger::{Checked, read_key};
use crate::plan::Bug;
use crate::server::{Conn, Context};
use crate::transactions::Transaction;

/// The error of a server without free memory, without its first character.
pub(crate) const OOM: &[u8] = b"OOM command not allowed when used memory > 'maxmemory'.\r\n";

/// The transaction that a request belongs to.
fn transaction_of<'a>(
    args: &[Vec<u8>],
    context: &'a mut Context<'_>,
) -> Option<&'a mut Transaction> {
    let (_, [client, number, _]) = args.iter().find_map(|arg| read_key(arg).ok())?;
    let which = context.ledger.asked[client][number].transaction?;
    Some(&mut context.ledger.transactions[client][which])
}

/// An injected bug: the other servers will run their parts of this request's transaction.
fn run_other_parts(args: &[Vec<u8>], context: &mut Context<'_>) {
    if let Some(transaction) = transaction_of(args, context) {
        transaction.runs_when_discarded = true;
    }
}

impl Conn {
    pub(crate) fn watch(
        &mut self,
        args: &[Vec<u8>],
        client: usize,
        number: usize,
        context: &mut Context<'_>,
    ) -> Checked<Vec<u8>> {
        let slot = (self.database, read_key(&args[1])?.0.to_string());
        let version = context.store.version(&slot);
        self.watched.push((slot, version));
        let ok = b"+OK\r\n".to_vec();
        context.ledger.asked[client][number].watched = Some((context.server.dataset, version));
        context.ledger.ran(client, number, 0, ok.clone());
        Ok(ok)
    }

    /// Queues a request after MULTI, or refuses a write if the server has no memory left.
    pub(crate) fn enqueue(
        &mut self,
        args: &[Vec<u8>],
        context: &mut Context<'_>,
    ) -> Checked<Vec<u8>> {
        let (client, number, _) = self.identify_as(args, context, true)?;
        let asked = &context.ledger.asked[client][number];
        if context.server.full && asked.write && !asked.waits {
            self.refused = true;
            if context.bug == Bug::RefusalIgnored {
                run_other_parts(args, context);
            }
            return Ok([b"-", OOM].concat());
        }
        self.queued.get_or_insert_default().push(args.to_vec());
        Ok(b"+QUEUED\r\n".to_vec())
    }

    /// DISCARD.
    pub(crate) fn discard_asked(&mut self, context: &mut Context<'_>) -> Checked<Vec<u8>> {
        let first = self.queued.iter().flatten().next().filter(|_| !self.refused);
        let transaction = first.and_then(|args| transaction_of(args, context));
        if transaction.is_some_and(|transaction| transaction.runs_when_discarded) {
            self.execute(context)?;
        }
        Ok(self.discard())
    }

    fn discard(&mut self) -> Vec<u8> {
        (self.queued, self.refused) = (None, false);
        self.watched.clear();
        b"+OK\r\n".to_vec()
    }

    /// EXEC.
    pub(crate) fn execute(&mut self, context: &mut Context<'_>) -> Checked<Vec<u8>> {
        if self.refused {
            self.discard();
            let text = "-EXECABORT Transaction discarded because of previous errors.\r\n";
            return Ok(text.into());
        }
        let queued = self.queued.clone().unwrap_or_default();
        let mut writes = false;
        for args in &queued {
            let (client, number, _) = self.identify(args, context)?;
            let asked = &context.ledger.asked[client][number];
            writes |= asked.write && !asked.waits;
        }
        if context.server.full && writes {
            // It had memory when it queued them.
            self.discard();
            return Ok([b"-EXECABORT Transaction discarded because of: ", OOM].concat());
        }
        if let [pop] = &queued[..]
            && pop[0].eq_ignore_ascii_case(b"BLPOP")
        {
            let popped = self.pop(pop, context)?;
            self.queued = None;
            return Ok([b"*1\r\n".to_vec(), popped.unwrap_or_else(|| self.nothing())].concat());
        }
        let watched = std::mem::take(&mut self.watched);
        let changed = watched.iter().any(|(slot, version)| context.store.version(slot) != *version);
        if changed && context.bug != Bug::WatchForgotten {
            if let (Bug::GuardIgnored, Some(first)) = (context.bug, queued.first()) {
                run_other_parts(first, context);
            }
            self.queued = None;
            return Ok(if self.resp3 { b"_\r\n".to_vec() } else { b"*-1\r\n".to_vec() });
        }
        context.ledger.passed.extend(watched.iter().cloned());
        let mut client = 0;
        let mut numbers = Vec::new();
        for args in &queued {
            let (of, number, _) = self.identify(args, context)?;
            client = of;
            numbers.push(number);
        }
        context.ledger.check_execution(client, &numbers)?;
        if let Some(first) = numbers.first() {
            let store = &context.store;
            let version = |watch: &crate::ledger::Asked| {
                let name = read_key(&watch.args[1]).map(|(name, _)| name.to_string());
                let slot = (watch.database, name.unwrap_or_default());
                (store.version(&slot), slot)
            };
            context.ledger.note_execution(client, *first, context.server.dataset, version);
        }
        let mut whole = format!("*{}\r\n", queued.len()).into_bytes();
        for (place, args) in queued.iter().enumerate() {
            if context.bug == Bug::HalfExecuted && place > 0 && context.rng.u8(..4) == 0 {
                whole.extend_from_slice(b"+OK\r\n");
                continue;
            }
            let name = args[0].to_ascii_uppercase();
            whole.extend(self.run_asked(&name, args, context)?);
        }
        self.queued = None;
        Ok(whole)
    }
}
