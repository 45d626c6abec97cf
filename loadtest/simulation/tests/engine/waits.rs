//! BLPOP on model servers: which clients wait for an element, and which one gets it.

use crate::ledger::{Checked, Runner, read_key};
use crate::plan::Bug;
use crate::server::{Conn, Context, KeyName, Stage, bulk};
use crate::world::{Event, World};

/// A blocked BLPOP of a connection.
struct Wait {
    conn: usize,
    server: usize,
    /// The lists that it waits for, with the keys that its client used.
    slots: Vec<(KeyName, Vec<u8>)>,
    /// The request, by client and number.
    client: usize,
    number: usize,
    serial: u64,
    /// The timeout, until its end has been scheduled.
    patience_us: Option<u64>,
}

/// All blocked commands, oldest first.
#[derive(Default)]
pub(crate) struct Waits {
    list: Vec<Wait>,
    serial: u64,
    /// Connections whose waits were ended by CLIENT UNBLOCK.
    unblocked: Vec<usize>,
}

impl Waits {
    /// Handles CLIENT UNBLOCK. Returns whether the client was blocked.
    pub(crate) fn unblock(&mut self, server: usize, conn: usize) -> bool {
        let place = self.list.iter().position(|wait| (wait.server, wait.conn) == (server, conn));
        let ended = place.map(|place| self.list.remove(place));
        self.unblocked.extend(ended.iter().map(|wait| wait.conn));
        ended.is_some()
    }

    /// Removes the waits of a closed connection.
    pub(crate) fn forget(&mut self, conn: usize) {
        self.list.retain(|wait| wait.conn != conn);
    }
}

impl Conn {
    /// Handles BLPOP. Returns `None` if it has to wait.
    pub(crate) fn wait(
        &mut self,
        args: &[Vec<u8>],
        context: &mut Context<'_>,
    ) -> Checked<Option<Vec<u8>>> {
        if let Some(reply) = self.pop(args, context)? {
            return Ok(Some(reply));
        }
        let (client, number, _) = self.identify(args, context)?;
        let slots = self.slots_of(args)?;
        let waits = &mut *context.waits;
        waits.serial += 1;
        self.waiting = Some(waits.serial);
        let seconds = args.last().map(|text| String::from_utf8_lossy(text).parse());
        let seconds: f64 = seconds.and_then(Result::ok).unwrap_or(0.0);
        let patience_us = Some((seconds * 1e6) as u64);
        let (conn, server, serial) = (self.id(), self.server, waits.serial);
        // Do not wait for a connection that the proxy has abandoned.
        if !context.given_up {
            waits.list.push(Wait { conn, server, slots, client, number, serial, patience_us });
        }
        Ok(None)
    }
}

impl Conn {
    /// The lists that the keys of a BLPOP refer to.
    fn slots_of(&self, args: &[Vec<u8>]) -> Checked<Vec<(KeyName, Vec<u8>)>> {
        let slot = |key: &Vec<u8>| Ok(((self.database, read_key(key)?.0.to_string()), key.clone()));
        args[1..args.len() - 1].iter().map(slot).collect()
    }

    /// Takes the first available element for a BLPOP.
    pub(crate) fn pop(
        &mut self,
        args: &[Vec<u8>],
        context: &mut Context<'_>,
    ) -> Checked<Option<Vec<u8>>> {
        let (client, number, _) = self.identify(args, context)?;
        context.ledger.server = self.server;
        for (slot, key) in self.slots_of(args)? {
            let list = context.store.lists.get_mut(&slot);
            if let Some(element) = list.and_then(|list| list.pop_front()) {
                let reply = popped(&key, &element);
                context.ledger.ran(client, number, 0, reply.clone());
                return Ok(Some(reply));
            }
        }
        Ok(None)
    }

    /// The proxy checks whether a key exists that a BLPOP waits for, and tracks its changes. `None`
    /// if the request is from a client.
    pub(crate) fn look(
        &mut self,
        args: &[Vec<u8>],
        context: &mut Context<'_>,
    ) -> Checked<Option<Vec<u8>>> {
        let (name, [client, number, _]) = read_key(&args[1])?;
        let asked = context.ledger.asked.get(client).and_then(|asked| asked.get(number));
        if !asked.is_some_and(|asked| asked.waits) {
            return Ok(None);
        }
        let slot = (self.database, name.to_string());
        let there = context.store.lists.get(&slot).is_some_and(|list| !list.is_empty());
        if let Some(tracked) = &mut self.tracked {
            tracked.insert(slot, args[1].clone());
        }
        Ok(Some(format!(":{}\r\n", u8::from(there)).into_bytes()))
    }
}

fn popped(key: &[u8], element: &[u8]) -> Vec<u8> {
    [b"*2\r\n".to_vec(), bulk(key), bulk(element)].concat()
}

impl World {
    /// Handles the consequences of the requests that a server has just executed: waits that have
    /// started, have ended, or can now be served.
    pub(crate) fn after_serving(&mut self, server: usize) -> Checked {
        let mut begun = Vec::new();
        for wait in &mut self.waits.list {
            let patience_us = wait.patience_us.take();
            begun.extend(patience_us.map(|patience| (patience, wait.conn, wait.serial)));
        }
        for (patience_us, conn, serial) in begun {
            self.at(self.now + patience_us, Event::WaitEnds(conn, serial));
        }
        for conn in std::mem::take(&mut self.waits.unblocked) {
            self.end_wait(conn, None);
        }
        while self.give_one(server)? {}
        Ok(())
    }

    /// Gives an element to a client that waits for one on a server. Returns whether there was one.
    fn give_one(&mut self, server: usize) -> Checked<bool> {
        let lists = &self.stores[self.servers[server].dataset].lists;
        let some = |(slot, _): &&(KeyName, Vec<u8>)| lists.get(slot).is_some_and(|l| !l.is_empty());
        let mut waits = self.waits.list.iter().enumerate().filter(|(_, w)| w.server == server);
        let found = waits.find_map(|(place, wait)| Some((place, wait.slots.iter().find(some)?)));
        let Some((place, (slot, key))) = found else { return Ok(false) };
        let (slot, key) = (slot.clone(), key.clone());
        let Wait { conn, client, number, .. } = self.waits.list.remove(place);
        let list = self.stores[self.servers[server].dataset].lists.get_mut(&slot);
        let element = list.and_then(|list| list.pop_front()).unwrap_or_default();
        if self.plan.bug == Bug::GivenTwice && self.rng.u8(..4) == 0 {
            let lists = &mut self.stores[self.servers[server].dataset].lists;
            lists.entry(slot).or_default().push_back(element.clone());
        }
        self.check_waiter(conn, (client, number), &key)?;
        let reply = popped(&key, &element);
        (self.ledger.server, self.ledger.is_late) = (server, false);
        self.ledger.ran(client, number, 0, reply.clone());
        self.end_wait(conn, Some(reply));
        Ok(true)
    }

    /// Checks that a wait may still be served: its slot must still be on this server, and the
    /// request must not have been answered.
    fn check_waiter(&self, conn: usize, (client, number): (usize, usize), key: &[u8]) -> Checked {
        let target = &self.conns[conn];
        let asked = &self.ledger.asked[client][number];
        let what = format!("request {client}.{number} (BLPOP)");
        if asked.refused || asked.runs[0].is_some() && !self.ledger.has_lost_pop(asked) {
            return Err(format!("{what} takes an element though it was answered"));
        }
        let server = &self.servers[target.server];
        let node = &self.nodes[target.node];
        let given_up = target.stage == Stage::Over || target.closing;
        let runner = Runner {
            address: &server.address,
            database: target.database,
            epoch: node.epoch,
            oldest: if given_up { 0 } else { node.settled.max(self.fences[server.dataset]) },
            node: target.node,
            primary_only: true,
            resp3: target.resp3,
            in_transaction: false,
            is_queued: false,
        };
        self.ledger.check_owner(asked, key, &runner).map_err(|why| format!("{what}: {why}"))
    }

    /// Ends the wait of a connection, with or without an element.
    fn end_wait(&mut self, conn: usize, reply: Option<Vec<u8>>) {
        let target = &mut self.conns[conn];
        target.waiting = None;
        let nothing = if target.resp3 { b"_\r\n".to_vec() } else { b"*-1\r\n".to_vec() };
        self.conns[conn].quiet_since = self.now;
        self.reply_on(conn, reply.unwrap_or(nothing));
        self.wake_server(conn);
    }

    /// Handles the timeout of a wait.
    pub(crate) fn wait_ends(&mut self, conn: usize, serial: u64) {
        let Some(place) = self.waits.list.iter().position(|wait| wait.serial == serial) else {
            return;
        };
        if self.servers[self.conns[conn].server].frozen {
            return self.at(self.now + 1_000, Event::WaitEnds(conn, serial));
        }
        self.waits.list.remove(place);
        self.end_wait(conn, None);
    }
}
