//! Requests between MULTI and EXEC.

use super::listing::{self, is_listing};
use super::{Item, Queued, Transaction, Transactions, concerns_all};
use crate::command::{self, CommandId, FanOut, Flags, Local, Route, Sort, ids};
use crate::config;
use crate::engine::core::routing::walk;
use crate::engine::core::servers::flush::flush_request;
use crate::engine::core::{Call, Core, Flow, is_reserved, runs_script};
use crate::ids::SessionId;
use crate::resp::encode;
use crate::resp::request::strict_integer;
use crate::slots;
use std::mem::take;

impl Transaction {
    /// Adds a request for servers.
    fn add(&mut self, command: CommandId, bytes: &[u8]) {
        self.bytes.extend_from_slice(bytes);
        self.requests += 1;
        self.queue.push(Queued::Server { command, end: self.bytes.len() });
    }

    /// Makes the last listings run in their places, because they must not see the next request.
    fn place_listings(&mut self) {
        for (index, command, bytes) in self.listings.drain(..) {
            self.bytes.extend(bytes);
            (self.requests, self.has_keyless) = (self.requests + 1, true);
            self.queue[index] = Queued::Server { command, end: self.bytes.len() };
        }
    }
}

impl Transactions {
    /// Puts errors in the places of queued requests, by their indexes among those for servers.
    pub(crate) fn refuse_queued(&mut self, session: SessionId, errors: Vec<Option<String>>) {
        let Some(transaction) = self.open.get_mut(&session) else { return };
        let (bytes, walks) = (take(&mut transaction.bytes), take(&mut transaction.walks));
        let (mut errors, mut start) = (errors.into_iter().enumerate(), 0);
        transaction.requests = 0;
        for queued in take(&mut transaction.queue) {
            let Queued::Server { command, end } = queued else {
                transaction.queue.push(queued);
                continue;
            };
            match errors.next().unwrap_or_default() {
                (_, Some(error)) => transaction.queue.push(Queued::Refused(encode::error(&error))),
                (index, None) => {
                    let place = transaction.requests;
                    transaction.walks.extend(walks.get(&index).map(|tag| (place, *tag)));
                    transaction.add(command, &bytes[start..end]);
                }
            }
            start = end;
        }
        // So the slots are found again, from the requests that remain.
        (transaction.slots, transaction.has_keyless) =
            (Default::default(), transaction.requests > 0);
    }

    /// Queues a request after MULTI. Returns `None` if the request has to run immediately.
    pub(crate) fn queue(&mut self, core: &mut Core, call: Call<'_>) -> Option<Flow> {
        let Call { session, id, .. } = call;
        let command = id.command();
        match command.route {
            Route::Local(
                Local::Multi
                | Local::Exec
                | Local::Discard
                | Local::Watch
                | Local::Quit
                | Local::Reset,
            ) => return None,
            _ if command.flags.intersects(Flags::NO_MULTI) => {
                let text = "ERR Command not allowed inside a transaction";
                return Some(core.reject(session, id, text));
            }
            // The command is refused as it is outside a transaction.
            Route::Unsupported => return None,
            _ => {}
        }
        if let Some(text) = core.refusal(id) {
            return Some(core.reject(session, id, &text));
        }
        if let Some(flow) = core.refuse_debugged(call) {
            return Some(flow);
        }
        Some(match command.route {
            Route::Key | Route::Keys | Route::Split(_) | Route::Blocking => {
                self.queue_by_keys(core, call)
            }
            Route::Local(Local::Select) => self.queue_select(core, call),
            Route::FanOut(what) if command.flags.intersects(Flags::WRITE) => {
                self.queue_fan_out(core, call, what)
            }
            Route::FanOut(_) if is_listing(id) => self.queue_listing(core, call),
            Route::Local(_) | Route::Publish | Route::FanOut(_) | Route::Unsupported => {
                self.queue_after(core, call)
            }
        })
    }

    /// Adds a request that takes `bytes` of memory to the queue and replies `QUEUED`. Refuses the
    /// request if the transaction would become too large.
    fn enqueue_request(
        &mut self,
        core: &mut Core,
        session: SessionId,
        id: CommandId,
        bytes: usize,
        add: impl FnOnce(&mut Transaction),
    ) -> Flow {
        let max = core.settings.input_bytes_max;
        if let Some(transaction) = self.open.get_mut(&session)
            && !transaction.aborted
        {
            transaction.held += bytes + size_of::<Queued>();
            if transaction.held > max {
                let text = "ERR the transaction is larger than session_input_max";
                return core.reject(session, id, text);
            }
            add(transaction);
        }
        core.reply(session, b"+QUEUED\r\n");
        Flow::Next
    }

    fn queue_by_keys(&mut self, core: &mut Core, call: Call<'_>) -> Flow {
        let mut keys = take(&mut core.keys);
        keys.clear();
        let flow = match command::keys(call.id, call.request, &mut keys) {
            Ok(()) => self.queue_keys(core, call, &keys),
            // It fails when it runs, as it would on a server.
            Err(_) => self.queue_after(core, call),
        };
        core.keys = keys;
        flow
    }

    /// Queues a request with these keys. EXEC checks whether one server has them all, because slots
    /// may move until then.
    fn queue_keys(&mut self, core: &mut Core, call: Call<'_>, keys: &[u32]) -> Flow {
        let Call { session, id, request } = call;
        let args = || keys.iter().map(|key| request.arg(*key as usize));
        if args().any(is_reserved) {
            return core.refuse_reserved(session, id);
        }
        if keys.is_empty() && !runs_script(id) && !id.is_of_database() {
            return self.queue_after(core, call);
        }
        let held = request.bytes.len();
        self.enqueue_request(core, session, id, held, |transaction| {
            transaction.place_listings();
            args().for_each(|key| transaction.slots.insert(slots::slot(key)));
            transaction.has_keyless |= keys.is_empty();
            if !walk::is_walk(id) {
                return transaction.add(id, request.bytes);
            }
            let (tag, words) = walk::untagged(request);
            transaction.walks.insert(transaction.requests, tag);
            transaction.add(id, &encode::request_with_args(&words).0);
        })
    }

    /// Queues a write that concerns every server.
    fn queue_fan_out(&mut self, core: &mut Core, call: Call<'_>, what: FanOut) -> Flow {
        let Call { session, id, request } = call;
        let database = self.next_database(core, session);
        let bytes = match what {
            FanOut::FlushDb | FanOut::FlushAll => flush_request(database, what, request),
            _ => Core::with_library_checks(id, request).or_else(|| Some(request.bytes.to_vec())),
        };
        let Some(bytes) = bytes else {
            // With a wrong syntax it fails when it runs.
            return self.queue_after(core, call);
        };
        self.enqueue_request(core, session, id, bytes.len(), |transaction| {
            transaction.place_listings();
            transaction.has_keyless = true;
            transaction.add(id, &bytes);
        })
    }

    fn queue_listing(&mut self, core: &mut Core, call: Call<'_>) -> Flow {
        let Call { session, id, request } = call;
        let is_whole = core.is_whole(self.next_database(core, session));
        let may_divide = core.settings.config.transactions != config::Transactions::Strict;
        let has_place = is_whole || may_divide || core.routes.has_one_server();
        if !has_place || !core.share_of(session).is_all() {
            return self.queue_after(core, call);
        }
        let bytes = listing::request_for(request);
        self.enqueue_request(core, session, id, bytes.len(), |transaction| {
            transaction.listings.push((transaction.queue.len(), id, bytes));
            transaction.queue.push(Queued::After(request.bytes.to_vec()));
            if is_whole {
                transaction.place_listings();
            }
        })
    }

    fn queue_select(&mut self, core: &mut Core, call: Call<'_>) -> Flow {
        let Call { session, id, request } = call;
        let databases = core.settings.databases;
        let database = strict_integer(request.arg(1))
            .and_then(|number| u16::try_from(number).ok())
            .filter(|number| *number < databases);
        // An invalid number is refused when the request runs.
        let Some(database) = database else { return self.queue_after(core, call) };
        self.enqueue_request(core, session, id, 0, |transaction| {
            transaction.database = database;
            transaction.queue.push(Queued::Select { database });
        })
    }

    /// Queues a request that runs after the server has answered.
    fn queue_after(&mut self, core: &mut Core, call: Call<'_>) -> Flow {
        let Call { session, id, request } = call;
        self.enqueue_request(core, session, id, request.bytes.len(), |transaction| {
            transaction.queue.push(Queued::After(request.bytes.to_vec()));
        })
    }
}

/// The error for a queued request that has to be refused at EXEC, because groups have been
/// added since it was queued.
pub(super) fn refusal_of_queue(core: &Core, transaction: &Transaction) -> Option<String> {
    let mut for_all = transaction.commands().filter(|command| concerns_all(*command));
    let mut refusal = for_all.find_map(|command| core.refusal(command));
    let needs_whole = |id: CommandId| id.is_of_database();
    if transaction.commands().any(needs_whole) {
        transaction.each(|item| match item {
            Item::Request(id, _, database) if needs_whole(id) && !core.is_whole(database) => {
                refusal = Some(format!("database {database} is no longer on one server"));
            }
            _ => {}
        });
    }
    refusal
}

/// Refuses EXEC if a pattern of a queued SORT may name keys of other servers. The elements are
/// not known before the transaction runs, so their values cannot be lent.
pub(super) fn refuse_queued_sort(
    core: &mut Core,
    session: SessionId,
    id: CommandId,
    transaction: &Transaction,
) -> Option<Flow> {
    if !transaction.commands().any(|command| matches!(command, ids::SORT | ids::SORT_RO)) {
        return None;
    }
    let mut found = None;
    transaction.each(|item| {
        if let Item::Request(command, request, database) = item
            && let Some(sort) = Sort::parse(command, request)
            && let Some(pattern) = core.routes.pattern_elsewhere(database, &sort)
        {
            found = Some(((command, database), sort.key.to_vec(), pattern.to_vec()));
        }
    });
    let (known_as, key, pattern) = found?;
    let named = [Some(&key[..]), Some(&pattern[..])];
    if core.routes.has_one_server() {
        core.note_cross_slot(session, known_as, named, false);
        return None;
    }
    Some(core.refuse_keys(session, id, known_as, named, Some("SORT is in a transaction")))
}
