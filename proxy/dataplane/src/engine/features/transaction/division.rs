//! Divides a transaction among the servers that have its keys, and joins their replies.

use super::exec::elements;
use super::listing::is_listing;
use super::{Item, Queued, Transaction};
use crate::command::{self, CommandId, Route, Splittable, ids};
use crate::engine::core::routing::lending::{self, Plan, Requests};
use crate::engine::core::routing::split::Joined;
use crate::engine::core::servers::user::LoginRequests;
use crate::engine::core::{Call, Collect, Core, Flow, Location, Login, NoRoute, runs_script};
use crate::engine::features::transaction::{
    runs_anywhere, slots_of, slots_of_queued, slots_of_some,
};
use crate::ids::{BackendId, SessionId};
use crate::resp::{Request, read, write};
use crate::slots::SlotSet;
use ahash::AHashSet;
use std::collections::BTreeSet;

/// How a transaction is divided.
#[derive(Default)]
pub(super) struct Division {
    /// The masters of the parts.
    servers: Vec<u16>,
    /// Which parts run each request that is queued for servers.
    runners: Vec<Runner>,
    /// For each [`Runner::Lent`]: the values that it needs.
    pub(super) plans: Vec<Plan>,
    /// One server has all keys, so it also runs the scripts without any.
    is_whole: bool,
}

/// The requests for one server.
#[derive(Debug, Default)]
pub(super) struct Share {
    pub(super) server: u16,
    pub(super) slots: SlotSet,
    /// The requests, each with its end in `bytes`.
    pub(super) requests: Vec<(CommandId, usize)>,
    pub(super) bytes: Vec<u8>,
}

/// Which parts run a request, by index.
#[derive(Debug)]
pub(super) enum Runner {
    One(usize),
    /// One part runs this script as its restricted user, between [`LoginRequests`].
    AsUser(usize),
    /// One part, with values of other servers. This many requests run in its place.
    Lent(usize, usize),
    /// Every part.
    All,
    /// Several parts, each with some of the keys. The list maps each key to its part.
    Several(Splittable, Vec<u16>),
}

/// Why a transaction cannot be divided.
pub(super) enum Indivisible {
    /// A request needs keys in these slots on one server, but they are on different servers.
    Apart(u16, u16),
    /// No server serves this slot now.
    Nowhere(u16, NoRoute),
}

/// What the earlier requests of a transaction may have changed. These keys cannot be lent, because
/// values are read before the transaction runs.
#[derive(Default)]
pub(super) struct Changes {
    keys: AHashSet<Vec<u8>>,
    all: bool,
}

impl Changes {
    pub(super) fn add(&mut self, command: CommandId, request: &Request<'_>) {
        match lending::changes(command, request) {
            Some(keys) => self.keys.extend(keys),
            None => self.all = true,
        }
    }

    pub(super) fn has(&self, key: &[u8]) -> bool {
        self.all || self.keys.contains(key)
    }
}

impl Runner {
    /// The part that runs the client's own request, if it is just one.
    pub(super) fn only_part(&self) -> Option<usize> {
        match self {
            Self::One(part) | Self::AsUser(part) => Some(*part),
            Self::Lent(..) | Self::All | Self::Several(..) => None,
        }
    }
}

impl Division {
    /// The servers that run scripts as a restricted user.
    pub(super) fn servers_with_logins(&self) -> BTreeSet<u16> {
        let server = |runner: &Runner| match runner {
            Runner::AsUser(part) => Some(self.servers[*part]),
            _ => None,
        };
        self.runners.iter().filter_map(server).collect()
    }

    /// The slots of two keys that must be on one server, because the value of one cannot be lent.
    fn find_unlendable(&self, transaction: &Transaction) -> Option<(u16, u16)> {
        if self.plans.is_empty() {
            return None;
        }
        let (mut runners, mut plans) = (self.runners.iter(), self.plans.iter());
        let mut changes = Changes::default();
        let mut found = None;
        transaction.each(|item| {
            let Item::Request(command, request, _) = item else { return };
            if let Some(Runner::Lent(..)) = runners.next()
                && let Some(plan) = plans.next()
            {
                found = found.or(plan.find_lent(|key| changes.has(key)));
            }
            changes.add(command, request);
        });
        found
    }
}

impl Share {
    fn add(&mut self, command: CommandId, write: impl FnOnce(&mut Vec<u8>)) {
        write(&mut self.bytes);
        self.requests.push((command, self.bytes.len()));
    }
}

/// Gives each server its share of a request's keys.
fn divide_keys(
    shares: &mut [Share],
    command: CommandId,
    request: &Request<'_>,
    keys: Splittable,
    order: &[u16],
) {
    for (part, share) in shares.iter_mut().enumerate() {
        let own = order.iter().enumerate().filter(|(_, of)| usize::from(**of) == part);
        let places: Vec<usize> = own.map(|(place, _)| place).collect();
        if places.is_empty() {
            continue;
        }
        share.add(command, |out| {
            write::array(out, keys.part_len(request, places.len()));
            write::bulk(out, request.arg(0));
            out.extend(keys.before_keys(places.len()).unwrap_or_default());
            for place in places {
                out.extend_from_slice(keys.of_key(request, place));
            }
            out.extend_from_slice(keys.after_keys(request).unwrap_or_default());
        });
    }
}

/// The reply to each request that was queued for servers. The error tells why nothing has run.
/// `queue` comes with the database in which it begins.
pub(super) fn join(
    runners: Vec<Runner>,
    replies: Vec<Vec<u8>>,
    (queue, mut database): (&[Queued], u16),
    mut join_listing: impl FnMut((CommandId, u16), Vec<Vec<u8>>) -> Vec<u8>,
) -> Result<Vec<Vec<u8>>, Vec<u8>> {
    let count = replies.len();
    let answers = replies.into_iter().map(|reply| match elements(&reply) {
        Some(elements) => Ok(elements.into_iter()),
        None => Err(reply),
    });
    let mut answers: Vec<Result<_, Vec<u8>>> = answers.collect();
    if answers.iter().all(Result::is_err) {
        // A part whose server was lost may have run, although the others were refused.
        let is_unsure = |answer: &Result<_, Vec<u8>>| {
            answer.as_ref().is_err_and(|error| read::refusal(error).is_none())
        };
        let worst = answers.iter().position(is_unsure).unwrap_or(0);
        answers.swap_remove(worst)?;
    }
    // A guard that has only checked the watched keys has changed nothing.
    let is_refusal = |answer: &Result<_, Vec<u8>>| {
        answer.as_ref().is_err_and(|error| read::refusal(error).is_some())
    };
    if answers.iter().all(|it| is_refusal(it) || it.as_ref().is_ok_and(|all| all.len() == 0))
        && let Some(refused) = answers.iter().position(is_refusal)
    {
        answers.swap_remove(refused)?;
    }
    let mut next = |part: usize| match &mut answers[part] {
        Ok(elements) => elements.next().unwrap_or_default(),
        // Other parts have run, so the transaction was not discarded.
        Err(error) => read::refusal(error).unwrap_or_else(|| error.clone()),
    };
    let mut runners = runners.into_iter();
    let mut joined = Vec::with_capacity(queue.len());
    for queued in queue {
        joined.push(match queued {
            Queued::After(_) | Queued::Refused(_) => continue,
            // Each part has a reply to it.
            Queued::Select { database: selected } => {
                database = *selected;
                (0..count).fold(Vec::new(), |_, part| next(part))
            }
            Queued::Server { command, .. } => match runners.next() {
                Some(Runner::One(part)) => next(part),
                Some(Runner::AsUser(part)) => {
                    let [_enable, _as_user, reply, _as_proxy] = [part; 4].map(&mut next);
                    reply
                }
                Some(Runner::Lent(part, requests)) => {
                    lending::outcome((0..requests).map(|_| next(part)).collect())
                }
                Some(Runner::All) => {
                    let mut replies: Vec<Vec<u8>> = (0..count).map(&mut next).collect();
                    match replies.iter().position(|reply| reply.starts_with(b"-")) {
                        None if is_listing(*command) => join_listing((*command, database), replies),
                        refused => replies.swap_remove(refused.unwrap_or(0)),
                    }
                }
                Some(Runner::Several(keys, order)) => {
                    let mut reply = Joined::new(keys.split, &order, count);
                    for part in (0..count as u16).filter(|part| order.contains(part)) {
                        reply.add(part, &next(usize::from(part)));
                    }
                    let mut whole = Vec::new();
                    reply.write(&mut whole);
                    whole
                }
                None => break,
            },
        });
    }
    Ok(joined)
}

/// The slots that decide where a request of a divided transaction runs. A listing does not take a
/// script away from the one server of the other requests.
fn slots_of_runner(
    core: &Core,
    transaction: &Transaction,
    (command, request, database): (CommandId, &Request<'_>, u16),
) -> SlotSet {
    let has_listing = || transaction.commands().any(is_listing);
    (runs_anywhere(core, database, command, request) && has_listing())
        .then(|| slots_of_some(core, transaction, |id| !is_listing(id)))
        .filter(|slots| matches!(core.routes.locate(slots), Location::At(_)))
        .unwrap_or_else(|| slots_of_queued(core, database, command, request))
}

/// Determines which parts run a request for `all` these slots. Masters that the request needs are
/// added to the division.
fn runner(
    core: &Core,
    (command, request, database): (CommandId, &Request<'_>, u16),
    all: SlotSet,
    may_lend: bool,
    Division { servers, plans, .. }: &mut Division,
) -> Result<Runner, Indivisible> {
    let slot = |key: u32| core.routes.slot_in(database, command, request, key);
    let mut place = |slots: SlotSet| match core.routes.locate(&slots) {
        Location::At(server) => {
            let known = servers.iter().position(|known| *known == server);
            Ok(known.unwrap_or_else(|| {
                servers.push(server);
                servers.len() - 1
            }))
        }
        Location::Nowhere(slot, reason) => Err(Indivisible::Nowhere(slot, reason)),
        Location::Apart(one, other) => Err(Indivisible::Apart(one, other)),
    };
    let whole = place(all);
    if let Err(Indivisible::Apart(..)) = whole
        && let Some(keys) = Splittable::of(command, request)
    {
        let order = keys.keys().map(|key| Ok(place(SlotSet::of(slot(key as u32)))? as u16));
        return Ok(Runner::Several(keys, order.collect::<Result<_, _>>()?));
    }
    match (whole, command.command().route) {
        (Err(Indivisible::Apart(..)), Route::FanOut(_)) => {
            all.iter().try_for_each(|slot| place(SlotSet::of(slot)).map(drop))?;
            Ok(Runner::All)
        }
        (Err(Indivisible::Apart(one, other)), _) if may_lend => {
            let mut keys = Vec::new();
            let _ = command::keys(command, request, &mut keys);
            let plan = match core.plan_loan(database, command, &keys, request, None) {
                Some(Ok(plan)) => plan,
                Some(Err((slot, reason))) => return Err(Indivisible::Nowhere(slot, reason)),
                None => return Err(Indivisible::Apart(one, other)),
            };
            let lent = plans.iter().map(Plan::lends).sum::<usize>() + plan.lends();
            if lent > lending::KEYS_MAX {
                return Err(Indivisible::Apart(one, other));
            }
            let part = place(SlotSet::of(plan.home.1))?;
            plans.push(plan);
            Ok(Runner::Lent(part, 0))
        }
        (whole, _) => whole.map(Runner::One),
    }
}

/// The index in the list of servers of the server that a connection leads to.
pub(super) fn server_at(core: &Core, backend: BackendId) -> Option<u16> {
    let address = &core.backends.get(backend)?.address;
    let place = core.routes.servers.iter().position(|server| server.address == *address)?;
    Some(place as u16)
}

/// Whether values can be lent to a request of the session's transaction. They are read in the
/// session's database.
pub(super) fn may_lend(core: &Core, session: SessionId, database: u16) -> bool {
    database == core.sessions[session].database
}

/// Decides which servers run the requests of a transaction. The guard always has a part, which
/// may be empty. `only` is the server that has all keys, if there is one.
pub(super) fn divide(
    core: &Core,
    session: SessionId,
    transaction: &Transaction,
    guard: Option<u16>,
    only: Option<u16>,
) -> Result<Division, Indivisible> {
    let servers = only.or(guard).into_iter().collect();
    let mut division = Division { servers, is_whole: only.is_some(), ..Division::default() };
    let (is_restricted, mut outcome) = (transaction.login != Login::Proxy, Ok(()));
    transaction.each(|item| {
        if let Item::Request(command, request, database) = item
            && outcome.is_ok()
        {
            let may_lend = may_lend(core, session, database);
            let found = match only {
                Some(_) => Ok(Runner::One(0)),
                None => {
                    let queued = (command, request, database);
                    let slots = slots_of_runner(core, transaction, queued);
                    runner(core, queued, slots, may_lend, &mut division)
                }
            };
            match found {
                Ok(Runner::One(part)) if is_restricted && runs_script(command) => {
                    division.runners.push(Runner::AsUser(part));
                }
                Ok(runner) => division.runners.push(runner),
                Err(why) => outcome = Err(why),
            }
        }
    });
    outcome?;
    match division.find_unlendable(transaction) {
        Some((one, other)) => Err(Indivisible::Apart(one, other)),
        None => Ok(division),
    }
}

/// The requests for each server, and which parts run each request. `lent` has what runs in
/// place of each request that needs values of other servers.
pub(super) fn shares(
    core: &Core,
    transaction: &Transaction,
    division: Division,
    lent: Vec<Requests>,
    login: Option<&LoginRequests>,
) -> (Vec<Share>, Vec<Runner>) {
    let Division { servers, mut runners, is_whole, .. } = division;
    let share = |server: &u16| Share { server: *server, ..Share::default() };
    let mut shares: Vec<Share> = servers.iter().map(share).collect();
    let mut next = runners.iter_mut();
    let mut lent = lent.into_iter();
    transaction.each(|item| match item {
        Item::Select(database) => {
            let number = database.to_string();
            let select = |out: &mut Vec<u8>| write::request(out, &[b"SELECT", number.as_bytes()]);
            shares.iter_mut().for_each(|share| share.add(ids::SELECT, select));
        }
        Item::Request(command, request, database) => match next.next() {
            Some(Runner::One(part) | Runner::AsUser(part)) => {
                let (share, login) = (&mut shares[*part], login.filter(|_| runs_script(command)));
                for own in login.iter().flat_map(|login| [&login.enable, &login.as_user]) {
                    share.add(ids::MULTI, |out| out.extend_from_slice(own));
                }
                share.add(command, |out| out.extend_from_slice(request.bytes));
                if let Some(login) = login {
                    share.add(ids::MULTI, |out| out.extend_from_slice(&login.as_proxy));
                }
                if runs_script(command) && !is_whole {
                    // Without keys, its slot is not among those of the transaction.
                    let queued = (command, request, database);
                    share.slots.extend(&slots_of_runner(core, transaction, queued));
                }
            }
            Some(Runner::Lent(part, requests)) => {
                for (command, bytes) in lent.next().into_iter().flatten() {
                    shares[*part].add(command, |out| out.extend_from_slice(&bytes));
                    *requests += 1;
                }
            }
            Some(Runner::All) => {
                let add = |share: &mut Share| {
                    share.add(command, |out| out.extend_from_slice(request.bytes));
                };
                shares.iter_mut().for_each(add);
            }
            Some(Runner::Several(keys, order)) => {
                divide_keys(&mut shares, command, request, *keys, order);
            }
            None => {}
        },
    });
    for slot in slots_of(core, transaction).iter() {
        if let Location::At(server) = core.routes.locate(&SlotSet::of(slot))
            && let Some(share) = shares.iter_mut().find(|share| share.server == server)
        {
            share.slots.insert(slot);
        }
    }
    (shares, runners)
}

/// Refuses EXEC because one server would need all keys. The slots are on two different servers.
pub(super) fn refuse_queue(
    core: &mut Core,
    session: SessionId,
    id: CommandId,
    transaction: &Transaction,
    (one, other): (u16, u16),
    why: Option<&str>,
) -> Flow {
    let mut refused = None;
    let mut named = [None, None];
    let mut known_as = (id, transaction.begins_in);
    transaction.each(|item| {
        let Item::Request(command, request, database) = item else { return };
        let mut keys = Vec::new();
        let _ = command::keys(command, request, &mut keys);
        if command == ids::MOVE && refused.is_none() {
            let slots = core.routes.slots_in(database, command, request, &keys);
            if matches!(core.routes.locate(&slots), Location::Apart(..)) {
                refused = Some(core.refuse_move(Call { session, id, request }, database));
            }
        }
        for key in keys {
            for (named, slot) in named.iter_mut().zip([one, other]) {
                if named.is_none() && core.routes.slot_in(database, command, request, key) == slot {
                    *named = Some(request.arg(key as usize).to_vec());
                    known_as = (command, database);
                }
            }
        }
    });
    let named = [named[0].as_deref(), named[1].as_deref()];
    refused.unwrap_or_else(|| core.refuse_keys(session, id, known_as, named, why))
}

#[cfg(test)]
mod tests {
    use super::{Runner, join};
    use crate::command::ids;
    use crate::engine::features::transaction::Queued;

    #[test]
    fn a_part_that_its_server_refused_has_the_error_in_its_place() {
        let no_memory = "-EXECABORT Transaction discarded because of: OOM no memory\r\n";
        let joined = |replies: [&str; 2]| {
            let queue = [(); 2].map(|()| Queued::Server { command: ids::SET, end: 0 });
            let runners = vec![Runner::One(0), Runner::One(1)];
            join(runners, replies.map(|reply| reply.into()).into(), (&queue, 0), |_, _| Vec::new())
        };
        let one = joined(["*1\r\n+OK\r\n", no_memory]).expect("the first part has run");
        assert_eq!(one, [b"+OK\r\n".to_vec(), b"-OOM no memory\r\n".to_vec()]);
        assert_eq!(joined([no_memory; 2]), Err(no_memory.into()));
        let lost = "-ERR backend a:1: connection lost, the command may have run\r\n";
        assert_eq!(joined([no_memory, lost]), Err(lost.into()), "it may have run there");
    }
}
