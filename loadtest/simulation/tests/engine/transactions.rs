//! Checks transactions: all or nothing, in order, and nothing if a watched key has changed.

use crate::ledger::{Asked, Checked, Ledger, UNSURE, read_key};
use crate::server::KeyName;

/// A queued command.
#[derive(Debug, Clone)]
pub(crate) enum Item {
    /// This request of the client, which a server executes.
    Asked(usize),
    /// A command that the proxy answers itself.
    Exactly(Vec<u8>),
}

/// The commands of a client from MULTI to EXEC.
#[derive(Debug, Default)]
pub(crate) struct Transaction {
    pub(crate) items: Vec<Item>,
    /// The client's WATCH before the transaction.
    pub(crate) watch: Option<usize>,
    /// A command could not be queued.
    pub(crate) spoilt: bool,
    /// It was executed although a watched key had changed, or was not watched.
    pub(crate) unwatched: bool,
    /// Its client was told that a server was lost which may have executed it.
    pub(crate) torn: bool,
    /// A server has refused its part, or has found a watched key changed. An injected bug makes the
    /// other servers run theirs.
    pub(crate) runs_when_discarded: bool,
}

impl Transaction {
    /// The requests that servers execute.
    pub(crate) fn numbers(&self) -> impl Iterator<Item = usize> {
        self.items.iter().filter_map(|item| match item {
            Item::Asked(number) => Some(*number),
            Item::Exactly(_) => None,
        })
    }

    /// Marks all its requests as refused: none may be executed.
    pub(crate) fn refuse(&self, asked: &mut [Asked]) {
        self.numbers().for_each(|number| asked[number].refused = true);
    }

    /// Whether it was executed completely or not at all. A partial execution is an error.
    fn has_run(&self, asked: &[Asked]) -> Checked<bool> {
        let all = self.numbers().count();
        let runs = |number: &usize| asked[*number].runs.iter().all(Option::is_some);
        let some = |number: &usize| asked[*number].runs.iter().any(Option::is_some);
        let (ran, touched) =
            (self.numbers().filter(runs).count(), self.numbers().filter(some).count());
        match (ran, touched) {
            (_, 0) => Ok(false),
            (ran, _) if ran == all => Ok(true),
            _ => Err(format!("{touched} of {all} requests of a transaction have run")),
        }
    }
}

impl Ledger {
    /// Checks requests of a client that a server is about to execute together.
    pub(crate) fn check_execution(&mut self, client: usize, numbers: &[usize]) -> Checked {
        let Some(first) = numbers.first() else { return Ok(()) };
        let Some(which) = self.asked[client][*first].transaction else {
            return Err(format!("request {client}.{first} ran in a transaction"));
        };
        let transaction = &self.transactions[client][which];
        // Each server executes the requests for its own keys, in order.
        let mut all = transaction.numbers();
        match numbers.iter().all(|number| all.any(|known| known == *number)) {
            true => Ok(()),
            false => Err(format!("{numbers:?} of client {client} ran as one, not {transaction:?}")),
        }
    }

    /// Records that the server of this dataset has executed the transaction, with the version of
    /// the watched key there.
    pub(crate) fn note_execution(
        &mut self,
        client: usize,
        first: usize,
        dataset: usize,
        version: impl FnOnce(&Asked) -> (u64, KeyName),
    ) {
        let Some(which) = self.asked[client][first].transaction else { return };
        let transaction = &mut self.transactions[client][which];
        if let Some(watch) = transaction.watch {
            let watch = &self.asked[client][watch];
            let (version, slot) = version(watch);
            transaction.unwatched = match watch.watched {
                Some((at, known)) if at == dataset => known != version,
                // This is another server's part, which follows that of the server with the watched
                // key.
                Some((_, known)) => !self.passed.contains(&(slot, known)),
                None => true,
            };
        }
    }

    /// Checks the reply to EXEC.
    pub(crate) fn check_executed(
        &mut self,
        client: usize,
        which: usize,
        reply: &[u8],
        in_order: bool,
        faulty: impl Fn(&str) -> bool,
        epoch_now: u64,
    ) -> Checked {
        let what = format!("transaction {client}.{which}");
        let text = reply.escape_ascii().to_string();
        let short = &text[..text.len().min(300)];
        let numbers: Vec<usize> = self.transactions[client][which].numbers().collect();
        self.check_hidden(client, &numbers, reply)?;
        if let Some(start) = text.find("-ERR backend ")
            && (text.contains("the command may have run")
                || text.contains("its part of the transaction"))
        {
            // A single server has executed everything or nothing. With several servers, one of them
            // may have been lost.
            self.transactions[client][which].torn = true;
            return self.check_cause(&what, &text[start..], faulty);
        }
        if text.contains(UNSURE) {
            self.transactions[client][which].torn = true;
            return Ok(());
        }
        let is_spread = self.is_spread(client, &self.transactions[client][which]);
        if is_spread && reply.starts_with(b"*") && text.contains("\\r\\n-OOM ") {
            // A server ran out of memory after it had queued its part. The others have run theirs.
            self.transactions[client][which].torn = true;
            return Ok(());
        }
        let transaction = &self.transactions[client][which];
        let ran = transaction.has_run(&self.asked[client]);
        let ran = ran.map_err(|why| format!("{what} was answered {short}: {why}"))?;
        if reply.starts_with(b"*") && !reply.starts_with(b"*-1") && !transaction.spoilt {
            let expected = self.expected_of(client, which);
            if expected.as_deref() != Some(reply) {
                let expected = expected.map(|expected| expected.escape_ascii().to_string());
                return Err(format!("{what} was answered {short} and not {expected:?}"));
            }
            let watch = transaction.watch.map(|watch| &self.asked[client][watch]);
            if transaction.unwatched && watch.is_some_and(|watch| watch.acknowledged) {
                return Err(format!("{what} ran though its watched key has changed"));
            }
            numbers.iter().try_for_each(|number| self.check_confirmed(client, *number, reply))?;
            return numbers
                .iter()
                .filter(|_| in_order)
                .try_for_each(|number| self.check_order(client, *number));
        }
        if ran && !numbers.is_empty() {
            return Err(format!("{what} ran and was answered {short}"));
        }
        transaction.refuse(&mut self.asked[client]);
        let transaction = &self.transactions[client][which];
        let is_nothing = matches!(reply, b"*-1\r\n" | b"_\r\n");
        let has_watched = transaction.watch.is_some();
        let is_right = match text.split(' ').next().unwrap_or_default() {
            "-EXECABORT" => transaction.spoilt || text.contains(": OOM "),
            "-LOADING" => true,
            "-ERR" if text.starts_with("-ERR backend ") => {
                return self.check_cause(&what, &text, faulty);
            }
            "-ERR" if text.starts_with("-ERR slot ") => {
                let mut asked = numbers.iter().chain(transaction.watch.as_ref());
                asked.any(|number| self.is_away(&self.asked[client][*number], &text, epoch_now))
            }
            _ => has_watched && is_nothing,
        };
        match is_right {
            true => Ok(()),
            false => Err(format!("{what} was answered {short}")),
        }
    }

    /// The reply to EXEC if everything was executed.
    fn expected_of(&self, client: usize, which: usize) -> Option<Vec<u8>> {
        let items = &self.transactions[client][which].items;
        let mut whole = format!("*{}\r\n", items.len()).into_bytes();
        for item in items {
            match item {
                Item::Exactly(reply) => whole.extend_from_slice(reply),
                Item::Asked(number) => {
                    whole.extend(Self::expected(&self.asked[client][*number])?);
                }
            }
        }
        Some(whole)
    }

    /// Whether the keys of a transaction have several names, so that they may be on several
    /// servers.
    fn is_spread(&self, client: usize, transaction: &Transaction) -> bool {
        let asked = transaction.numbers().map(|number| &self.asked[client][number]);
        let keys = asked.flat_map(|asked| asked.keys.iter().map(|at| &asked.args[*at]));
        let mut names = keys.filter_map(|key| Some(read_key(key).ok()?.0));
        let first = names.next();
        names.any(|name| Some(name) != first)
    }

    /// Checks that each transaction was executed completely or not at all. `calm` means that no
    /// connection was ever lost. Then this also applies to transactions on several servers.
    pub(crate) fn check_transactions(&self, calm: bool) -> Checked {
        for (client, transactions) in self.transactions.iter().enumerate() {
            for (which, transaction) in transactions.iter().enumerate() {
                if !calm && (transaction.torn || self.is_spread(client, transaction)) {
                    continue;
                }
                transaction
                    .has_run(&self.asked[client])
                    .map_err(|why| format!("transaction {client}.{which}: {why}"))?;
            }
        }
        Ok(())
    }
}
