//! Records all requests, where and how often they were executed, and checks the replies.
//!
//! Every key that a client uses ends in `#client.number.place`, so that a server can identify the
//! request. The name itself is in braces, as a hash tag.

use crate::server::KeyName;
use crate::transactions::Transaction;
use codis_dataplane::slots;
use codis_dataplane::topology::{SlotState, Topology};
use std::collections::{HashMap, HashSet};
use std::sync::Arc;

pub(crate) type Checked<T = ()> = Result<T, String>;

/// The start of the error reply to a write that may not have reached enough replicas.
pub(crate) const UNSURE: &str = "-NOREPLICAS The write is on the master ";

/// How the proxy combines the replies to the parts of a command.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(crate) enum Join {
    /// The command goes to one server unchanged.
    Whole,
    Values,
    Ok,
    Sum,
}

/// The execution of a request's part for one key by a server.
pub(crate) struct Run {
    /// Its position among all executions on all servers.
    pub(crate) order: u64,
    pub(crate) reply: Vec<u8>,
    /// The server that executed it.
    pub(crate) server: usize,
}

/// A request that a server must execute.
pub(crate) struct Asked {
    pub(crate) args: Vec<Vec<u8>>,
    pub(crate) join: Join,
    /// The positions of keys in the arguments.
    pub(crate) keys: Vec<usize>,
    pub(crate) name: usize,
    pub(crate) write: bool,
    pub(crate) database: u16,
    pub(crate) node: usize,
    /// The epoch of the proxy's topology when the request was written.
    pub(crate) epoch: u64,
    /// The executions by key; a single entry if the request is not split.
    pub(crate) runs: Vec<Option<Run>>,
    /// The proxy replied that it was not executed, or must not have executed it.
    pub(crate) refused: bool,
    /// The protocol of its session.
    pub(crate) resp3: bool,
    /// It is a BLPOP: it waits for an element, and is executed when it takes one.
    pub(crate) waits: bool,
    /// The transaction of its client that it belongs to.
    pub(crate) transaction: Option<usize>,
    /// For WATCH: the dataset of the server that executed it, and the key's version there.
    pub(crate) watched: Option<(usize, u64)>,
    /// WATCH has been acknowledged.
    pub(crate) acknowledged: bool,
    /// The proxy replied that too few replicas have it.
    pub(crate) unsure: bool,
}

/// Whether `args` is the BLPOP that was requested, with the remaining timeout, and with all its
/// keys or one of them.
fn same_but_patience(args: &[Vec<u8>], asked: &[Vec<u8>]) -> bool {
    let seconds = |args: &[Vec<u8>]| std::str::from_utf8(args.last()?).ok()?.parse::<f64>().ok();
    let last = asked.len() - 1;
    let (Some(left), Some(all)) = (seconds(args), seconds(asked)) else { return false };
    let (keys, all_keys) = (&args[1..args.len() - 1], &asked[1..last]);
    let same = keys == all_keys || matches!(keys, [one] if all_keys.contains(one));
    same && left > 0.0 && left <= all
}

/// `{name}#client.number.place`
pub(crate) fn key(name: &str, client: usize, number: usize, place: usize) -> Vec<u8> {
    format!("{{{name}}}#{client}.{number}.{place}").into_bytes()
}

/// Parses a key into the name and the three numbers.
pub(crate) fn read_key(key: &[u8]) -> Checked<(&str, [usize; 3])> {
    let wrong = || format!("{} is no key of ours", key.escape_ascii());
    let text = std::str::from_utf8(key).map_err(|_| wrong())?;
    let (name, rest) = text.split_once('#').ok_or_else(wrong)?;
    let mut numbers = [0; 3];
    let mut parts = rest.split('.');
    for number in &mut numbers {
        *number = parts.next().and_then(|part| part.parse().ok()).ok_or_else(wrong)?;
    }
    Ok((name, numbers))
}

/// All requests, by client.
#[derive(Default)]
pub(crate) struct Ledger {
    pub(crate) asked: Vec<Vec<Asked>>,
    /// All transactions, by client.
    pub(crate) transactions: Vec<Vec<Transaction>>,
    /// The list elements that clients have received.
    given: HashSet<Vec<u8>>,
    pub(crate) topologies: Vec<Arc<Topology>>,
    /// The replies of earlier executions of reads that were executed several times, by client,
    /// number and part.
    repeated: HashMap<(usize, usize, usize), Vec<Vec<u8>>>,
    /// Replicas serve reads. If one does not answer, another server is asked.
    pub(crate) replicas_read: bool,
    /// `failover_wait` is on, so reads are sent again, and blocked clients go to the next master.
    pub(crate) awaits_failovers: bool,
    /// Every master that fails is replaced within `failover_wait`.
    pub(crate) hides_failovers: bool,
    /// The clients whose last byte the proxy has read. They wait for no failover.
    pub(crate) left: Vec<usize>,
    /// The addresses of the servers.
    pub(crate) addresses: Vec<String>,
    /// What runs now is from a connection that its proxy has given up.
    pub(crate) is_late: bool,
    pub(crate) orders: u64,
    /// The server that runs something now.
    pub(crate) server: usize,
    /// Writes are acknowledged once replicas have them.
    pub(crate) write_acks: bool,
    /// By server: the position of the newest execution that its replicas have confirmed.
    pub(crate) confirmed: HashMap<usize, u64>,
    /// The versions of watched keys that had not changed at EXEC.
    pub(crate) passed: HashSet<(KeyName, u64)>,
    /// By client, database and name: the position of the newest acknowledged execution.
    acknowledged: HashMap<(usize, u16, usize), u64>,
    /// By client, server and key: the number of the newest write that was executed.
    written: HashMap<(usize, usize, KeyName), usize>,
}

/// The connection on which a request is executed.
pub(crate) struct Runner<'a> {
    pub(crate) address: &'a str,
    pub(crate) database: u16,
    /// The proxy's current epoch.
    pub(crate) epoch: u64,
    /// The oldest epoch whose requests the proxy may still send: the one that it has reported as
    /// settled, or the server's fence.
    pub(crate) oldest: u64,
    pub(crate) node: usize,
    pub(crate) primary_only: bool,
    /// The protocol of the connection.
    pub(crate) resp3: bool,
    /// Whether MULTI was sent before.
    pub(crate) in_transaction: bool,
    /// Whether the request does not run yet. It may have been refused since it was sent.
    pub(crate) is_queued: bool,
}

impl Ledger {
    /// Finds the request to which the arguments at a server belong, and the keys among them. Checks
    /// all details.
    pub(crate) fn identify(
        &self,
        args: &[Vec<u8>],
        runner: &Runner<'_>,
    ) -> Checked<(usize, usize, Vec<usize>)> {
        let shown =
            || args.iter().map(|arg| arg.escape_ascii().to_string()).collect::<Vec<_>>().join(" ");
        // Every key contains its numbers after a hash sign. Names and other arguments contain none.
        let first = args[1..].iter().find(|arg| arg.first() == Some(&b'{'));
        let first = first.ok_or_else(|| format!("a server was sent {}", shown()))?;
        let (_, [client, number, _]) = read_key(first)?;
        let asked = self.asked.get(client).and_then(|of| of.get(number));
        let asked = asked.ok_or_else(|| format!("nobody asked {}", shown()))?;
        let places = self.places(asked, args, client, number)?;
        if asked.database != runner.database {
            return Err(format!(
                "{} ran in database {}, not {}",
                shown(),
                runner.database,
                asked.database
            ));
        }
        let may_repeat = self.may_repeat(client, number);
        if asked.refused && !runner.is_queued && !may_repeat && !self.is_late_pop(asked) {
            return Err(format!("{} ran though it was refused", shown()));
        }
        if asked.resp3 != runner.resp3 {
            return Err(format!("{} ran on a connection of another protocol", shown()));
        }
        // For keys on several servers, the proxy pops from one of them without blocking.
        let pops = asked.waits && asked.keys.len() > 1;
        if !pops && asked.transaction.is_some() != runner.in_transaction {
            return Err(format!("{} ran outside of its transaction, or in one", shown()));
        }
        if asked.node != runner.node {
            return Err(format!("{} came from another proxy", shown()));
        }
        for &place in &places {
            let keys = match asked.waits {
                true => &args[1..args.len() - 1],
                false => std::slice::from_ref(&asked.args[asked.keys[place]]),
            };
            keys.iter()
                .try_for_each(|key| self.check_owner(asked, key, runner))
                .map_err(|why| format!("{}: {why}", shown()))?;
            if asked.runs[place].is_some()
                && !may_repeat
                && !self.has_lost_pop(asked)
                && !self.is_late_pop(asked)
            {
                return Err(format!("{} ran twice", shown()));
            }
        }
        Ok((client, number, places))
    }

    fn places(
        &self,
        asked: &Asked,
        args: &[Vec<u8>],
        client: usize,
        number: usize,
    ) -> Checked<Vec<usize>> {
        if !args[0].eq_ignore_ascii_case(&asked.args[0]) {
            return Err(format!("request {client}.{number} reached a server as another command"));
        }
        if asked.join == Join::Whole {
            let same = match asked.waits {
                true => same_but_patience(args, &asked.args),
                false => args == asked.args,
            };
            return if same {
                Ok(vec![0])
            } else {
                Err(format!("request {client}.{number} reached a server with other arguments"))
            };
        }
        let stride = if asked.join == Join::Ok { 2 } else { 1 };
        let mut places = Vec::new();
        for share in args[1..].chunks(stride) {
            let (_, [c, n, place]) = read_key(&share[0])?;
            let at = asked.keys.get(place).copied().unwrap_or(usize::MAX);
            if (c, n) != (client, number) || asked.args.get(at..at + stride) != Some(share) {
                return Err(format!("a part of request {client}.{number} has another's arguments"));
            }
            places.push(place);
        }
        Ok(places)
    }

    /// Checks that a topology sends this key to this server. It must be one that the proxy has had
    /// since the request was written, and may still use.
    pub(crate) fn check_owner(&self, asked: &Asked, key: &[u8], runner: &Runner<'_>) -> Checked {
        let slot = usize::from(slots::slot(key));
        let oldest = asked.epoch.max(runner.oldest);
        let allowed = (oldest..=runner.epoch).any(|epoch| {
            let topology = &self.topologies[epoch as usize];
            let entry = topology.slots[slot];
            let SlotState::Stable(group) = entry.state else {
                return false;
            };
            let group = topology.group(group);
            let replica = !runner.primary_only
                && !asked.write
                && group.replicas.iter().flatten().any(|address| **address == *runner.address);
            !entry.locked && (*group.master == *runner.address || replica)
        });
        if allowed {
            Ok(())
        } else {
            Err(format!(
                "{} does not serve slot {slot} (epochs {oldest} to {})",
                runner.address, runner.epoch
            ))
        }
    }

    pub(crate) fn ran(&mut self, client: usize, number: usize, place: usize, reply: Vec<u8>) {
        self.orders += 1;
        let run = Run { order: self.orders, reply, server: self.server };
        let known = &mut self.asked[client][number].runs[place];
        // The client gets no reply from a connection that was given up.
        let other = if self.is_late && known.is_some() { Some(run) } else { known.replace(run) };
        if let Some(before) = other {
            self.repeated.entry((client, number, place)).or_default().push(before.reply);
        }
    }

    /// Whether a request that was executed several times had this reply at an earlier time.
    fn was_answered(&self, client: usize, number: usize, reply: &[u8]) -> bool {
        let asked = &self.asked[client][number];
        let earlier = |place| self.repeated.get(&(client, number, place)).into_iter().flatten();
        if asked.join != Join::Values {
            return (0..asked.runs.len()).flat_map(earlier).any(|one| one == reply);
        }
        let header = format!("*{}\r\n", asked.runs.len());
        let Some(values) = reply.strip_prefix(header.as_bytes()) else { return false };
        let rest = asked.runs.iter().enumerate().try_fold(values, |rest, (place, run)| {
            let mut all = earlier(place).chain(run.iter().map(|run| &run.reply));
            all.find_map(|value| rest.strip_prefix(&value[..]))
        });
        rest.is_some_and(<[u8]>::is_empty)
    }

    /// The combined reply of the servers, if every part was executed.
    pub(crate) fn expected(asked: &Asked) -> Option<Vec<u8>> {
        let runs: Vec<&Run> = asked.runs.iter().map(Option::as_ref).collect::<Option<_>>()?;
        let first_error = runs.iter().find(|run| run.reply.starts_with(b"-"));
        Some(match (asked.join, first_error) {
            (Join::Whole, _) => runs[0].reply.clone(),
            (_, Some(error)) => error.reply.clone(),
            (Join::Ok, None) => b"+OK\r\n".to_vec(),
            (Join::Values, None) => {
                let mut whole = format!("*{}\r\n", runs.len()).into_bytes();
                runs.iter().for_each(|run| whole.extend_from_slice(&run.reply));
                whole
            }
            (Join::Sum, None) => {
                let sum: u64 = runs.iter().map(|run| u64::from(run.reply[1] - b'0')).sum();
                format!(":{sum}\r\n").into_bytes()
            }
        })
    }

    /// Checks the reply to a request. `in_order` means that nothing may reorder a session's
    /// requests for one key. `faulty` tells whether an address has ever failed.
    pub(crate) fn check_answer(
        &mut self,
        client: usize,
        number: usize,
        reply: &[u8],
        in_order: bool,
        faulty: impl Fn(&str) -> bool,
        epoch_now: u64,
    ) -> Checked {
        let may_repeat = self.may_repeat(client, number);
        let has_lost_pop = self.has_lost_pop(&self.asked[client][number]);
        self.check_hidden(client, &[number], reply)?;
        let was_answered = self.was_answered(client, number, reply);
        let asked = &mut self.asked[client][number];
        let text = reply.escape_ascii().to_string();
        let short = &text[..text.len().min(300)];
        let what = format!("request {client}.{number} ({})", asked.args[0].escape_ascii());
        if let Some(failure) = text.strip_prefix("-ERR backend ") {
            let address = failure.split([' ', ':']).next().unwrap_or_default();
            if !faulty(address) {
                return Err(format!("{what} failed without a cause: {short}"));
            }
            if failure.starts_with(&format!("{address} is down")) {
                asked.refused = asked.join == Join::Whole;
                if asked.join == Join::Whole
                    && asked.runs[0].is_some()
                    && !may_repeat
                    && !has_lost_pop
                {
                    return Err(format!("{what} ran and was answered {short}"));
                }
            } else if !failure.contains("the command may have run") {
                return Err(format!("{what} was answered {short}"));
            }
            return Ok(());
        }
        if text.starts_with("-ERR the server is overloaded") {
            asked.refused = true;
            return match self.left.contains(&client) && !asked.write && !asked.waits {
                true => Ok(()),
                false => Err(format!("{what} was answered {short}")),
            };
        }
        if text.starts_with(UNSURE) {
            asked.unsure = true;
            return match asked.write || asked.waits {
                true if asked.runs.iter().any(Option::is_some) => Ok(()),
                _ => Err(format!("{what} has written nothing and was answered {short}")),
            };
        }
        if text.starts_with("-LOADING ") {
            // A server sends this error only in the handshake, and the proxy forwards it.
            asked.refused = asked.join == Join::Whole;
            return match asked.runs[0] {
                Some(_) if asked.refused && !may_repeat && !has_lost_pop => {
                    Err(format!("{what} ran and was answered {short}"))
                }
                _ => Ok(()),
            };
        }
        if asked.waits && matches!(reply, b"*-1\r\n" | b"_\r\n") {
            asked.refused = true;
            return match asked.runs[0] {
                None => Ok(()),
                Some(_) if has_lost_pop => Ok(()),
                Some(_) => Err(format!("{what} has taken an element and was answered nothing")),
            };
        }
        if text.starts_with("-ERR unknown command")
            && asked.args[0].eq_ignore_ascii_case(b"SIM.GET")
        {
            // No server was available to describe the command.
            asked.refused = true;
            return if asked.runs[0].is_none() {
                Ok(())
            } else {
                Err(format!("{what} ran and is unknown"))
            };
        }
        if text.starts_with("-ERR slot ") {
            asked.refused = true;
            let asked = &self.asked[client][number];
            let excused = self.is_away(asked, &text, epoch_now);
            if !excused || asked.runs.iter().any(Option::is_some) && !has_lost_pop {
                return Err(format!("{what} was answered {short}"));
            }
            return Ok(());
        }
        if self.awaits_failovers
            && asked.args[0].eq_ignore_ascii_case(b"WATCH")
            && asked.runs[0].is_none()
            && reply == b"+OK\r\n"
            && self.addresses.iter().any(|address| faulty(address))
        {
            // Its connection was lost. The transaction must not run.
            asked.acknowledged = true;
            return Ok(());
        }
        let any_error = |run: &Run| run.reply.starts_with(b"-") && run.reply == reply;
        match Self::expected(asked) {
            Some(expected) if expected == reply => {}
            Some(_) if was_answered => {}
            // With several errors, the first one to arrive is returned.
            Some(_) if asked.runs.iter().flatten().any(any_error) => {}
            Some(expected) => {
                let expected = expected.escape_ascii().to_string();
                return Err(format!(
                    "{what} was answered {short} and not {}",
                    &expected[..expected.len().min(300)]
                ));
            }
            None if asked.runs.iter().flatten().any(any_error) => {}
            None => return Err(format!("{what} did not run and was answered {short}")),
        }
        asked.acknowledged = true;
        self.check_confirmed(client, number, reply)?;
        let asked = &self.asked[client][number];
        let element = reply.windows(8).position(|word| word == b"element ").unwrap_or(0);
        if asked.waits && !self.given.insert(reply[element..].to_vec()) {
            return Err(format!("{what} was given what another one was given: {short}"));
        }
        if in_order { self.check_order(client, number) } else { Ok(()) }
    }

    /// Checks that a write was acknowledged only after a replica had it.
    pub(crate) fn check_confirmed(&self, client: usize, number: usize, reply: &[u8]) -> Checked {
        let asked = &self.asked[client][number];
        // WATCH changes nothing.
        let writes = (asked.write && asked.watched.is_none()) || asked.waits;
        if !self.write_acks || reply.starts_with(b"-") || !writes {
            return Ok(());
        }
        let confirmed = |run: &Run| self.confirmed.get(&run.server).copied().unwrap_or(0);
        match asked.runs.iter().flatten().find(|run| run.order > confirmed(run)) {
            None => Ok(()),
            Some(_) => {
                Err(format!("request {client}.{number} was acknowledged before a replica had it"))
            }
        }
    }

    /// Checks that a request was executed after all earlier acknowledged ones of its session.
    pub(crate) fn check_order(&mut self, client: usize, number: usize) -> Checked {
        let asked = &self.asked[client][number];
        let (Join::Whole, Some(run)) = (asked.join, &asked.runs[0]) else { return Ok(()) };
        let newest = self.acknowledged.entry((client, asked.database, asked.name)).or_default();
        if run.order < *newest {
            let what = format!("request {client}.{number} ({})", asked.args[0].escape_ascii());
            return Err(format!("{what} was overtaken by a later request of its session"));
        }
        *newest = run.order;
        Ok(())
    }

    /// Checks that a write does not undo a later one of its session, even if it has failed. Proxies
    /// ensure that only while the server at this address stays a master.
    pub(crate) fn check_not_late(
        &mut self,
        client: usize,
        number: usize,
        slot: &KeyName,
        address: &str,
    ) -> Checked {
        let newest = self.written.entry((client, self.server, slot.clone())).or_default();
        *newest = number.max(*newest);
        let since = &self.topologies[self.asked[client][number].epoch as usize..];
        let is_master = |topology: &Arc<Topology>| {
            topology.groups.iter().any(|group| *group.master == *address)
        };
        match number < *newest && since.iter().all(is_master) {
            true => Err(format!("write {client}.{number} ran after write {client}.{newest}")),
            false => Ok(()),
        }
    }

    /// Whether a slot named in an error was offline or moving while the request was in flight.
    pub(crate) fn is_away(&self, asked: &Asked, error: &str, epoch_now: u64) -> bool {
        (asked.epoch..=epoch_now).any(|epoch| {
            let topology = &self.topologies[epoch as usize];
            asked.keys.iter().any(|&at| {
                let slot = slots::slot(&asked.args[at]);
                error.contains(&format!("slot {slot} "))
                    && matches!(
                        topology.slots[usize::from(slot)].state,
                        SlotState::Offline | SlotState::Migrating { .. }
                    )
            })
        })
    }

    /// Checks that the address in a backend's error has failed at some time.
    pub(crate) fn check_cause(
        &self,
        what: &str,
        error: &str,
        faulty: impl Fn(&str) -> bool,
    ) -> Checked {
        let address = error.strip_prefix("-ERR backend ").unwrap_or_default();
        let address = address.split([' ', ':']).next().unwrap_or_default();
        match faulty(address) {
            true => Ok(()),
            false => {
                let short = &error[..error.len().min(300)];
                Err(format!("{what} failed without a cause: {short}"))
            }
        }
    }
}
