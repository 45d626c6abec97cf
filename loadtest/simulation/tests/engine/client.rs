//! A client that sends its script and reads replies at its own pace, and checks every reply.

use crate::ledger::{Checked, read_key};
use crate::pipe::Pipe;
use crate::script::Made;
use crate::script::{Ending, Expect, Script, Sheet};
use crate::world::{Event, World};
use codis_dataplane::engine::Segment;
use codis_dataplane::ids::SessionId;
use codis_dataplane::resp::reply::{Scan, Scanner};
use std::collections::VecDeque;

/// A client connection, with the state of both ends.
pub(crate) struct Client {
    pub(crate) node: usize,
    /// The id of the session in the engine, until the driver reports that it is closed.
    pub(crate) session: Option<SessionId>,
    pub(crate) script: Script,
    pub(crate) to_proxy: Pipe,
    pub(crate) from_proxy: Pipe,
    /// Bytes that have been generated but not written.
    pub(crate) outbox: Vec<u8>,
    /// After each step of the script: the sum of its bytes, and of its requests in the ledger.
    pub(crate) steps: Vec<(usize, usize)>,
    pub(crate) expected: VecDeque<Expect>,
    /// The maximum number of requests in flight.
    pub(crate) window: usize,
    /// The bytes of an incomplete reply.
    partial: Vec<u8>,
    scanner: Scanner,
    /// All data that it has received. This is only kept to compare two runs.
    pub(crate) received: Option<Vec<u8>>,
    pub(crate) replies: usize,
    /// It does not read before this time.
    pub(crate) deaf_until: u64,
    /// The end of the script is in the outbox.
    pub(crate) finished: bool,
    /// Its host has reset the connection.
    pub(crate) reset: bool,
    /// It has noticed the end of the connection.
    pub(crate) closed: bool,

    // The driver's state.
    pub(crate) sending: Option<(Segment, usize)>,
    pub(crate) bytes_read: usize,
    pub(crate) paused: bool,
    /// One more read may complete after the pause.
    pub(crate) read_under_way: bool,
    pub(crate) closing: bool,
    /// The engine has been told that the connection is lost.
    pub(crate) lost: bool,
    pub(crate) eof_told: bool,
    pub(crate) reading: bool,
    pub(crate) stepping: bool,
    pub(crate) hearing: bool,
}

impl Client {
    pub(crate) fn new(
        node: usize,
        script: Script,
        socket_bytes: usize,
        window: usize,
        keep: bool,
    ) -> Self {
        Self {
            node,
            session: None,
            script,
            to_proxy: Pipe::new(socket_bytes),
            from_proxy: Pipe::new(socket_bytes),
            outbox: Vec::new(),
            expected: VecDeque::new(),
            window,
            partial: Vec::new(),
            scanner: Scanner::default(),
            received: keep.then(Vec::new),
            replies: 0,
            deaf_until: 0,
            finished: false,
            reset: false,
            closed: false,
            sending: None,
            steps: Vec::new(),
            bytes_read: 0,
            paused: false,
            read_under_way: false,
            closing: false,
            lost: false,
            eof_told: false,
            reading: false,
            stepping: false,
            hearing: false,
        }
    }

    /// Receives bytes, and returns the complete replies.
    pub(crate) fn hear(&mut self, bytes: &[u8]) -> Checked<Vec<Vec<u8>>> {
        if let Some(received) = &mut self.received {
            received.extend_from_slice(bytes);
        }
        let mut replies = Vec::new();
        let mut at = 0;
        while at < bytes.len() {
            match self
                .scanner
                .scan(&bytes[at..])
                .map_err(|error| format!("a client was sent {error}"))?
            {
                Scan::End(len) | Scan::EndOfPush(len) => {
                    self.partial.extend_from_slice(&bytes[at..at + len]);
                    at += len;
                    replies.push(std::mem::take(&mut self.partial));
                }
                Scan::More => {
                    self.partial.extend_from_slice(&bytes[at..]);
                    at = bytes.len();
                }
            }
        }
        Ok(replies)
    }

    /// Checks an invalidation message: it must contain a key that the client has read, or mean all
    /// keys.
    fn check_push(&self, client: usize, push: &[u8]) -> Checked {
        let shown = push.escape_ascii();
        let told = push.strip_prefix(b">2\r\n$10\r\ninvalidate\r\n");
        let told = told.filter(|_| self.script.has_tracked);
        let Some(told) = told else { return Err(format!("client {client} was pushed {shown}")) };
        let key = told.strip_prefix(b"*1\r\n$").and_then(|rest| rest.strip_suffix(b"\r\n"));
        let key = key.and_then(|key| Some(&key[key.iter().position(|byte| *byte == b'\n')? + 1..]));
        match key.map(read_key).transpose()? {
            Some((_, [reader, ..])) if reader != client => {
                Err(format!("client {client} was told of another's key: {shown}"))
            }
            None if told != b"_\r\n" => Err(format!("client {client} was pushed {shown}")),
            _ => Ok(()),
        }
    }

    /// Whether it has received everything that it should, and no incomplete reply.
    pub(crate) fn satisfied(&self) -> bool {
        // Data after a QUIT or a protocol error is not read.
        let all_read = matches!(self.script.ending, Ending::Quit | Ending::Breach)
            || self.outbox.is_empty() && self.to_proxy.len() == 0;
        self.expected.is_empty() && self.partial.is_empty() && self.finished && all_read
    }

    /// Whether all replies must arrive before the proxy closes the connection.
    pub(crate) fn is_owed(&self) -> bool {
        !self.reset && self.script.ending != Ending::Http
    }

    /// Whether it has no pending requests or events.
    pub(crate) fn is_quiet(&self) -> bool {
        if self.session.is_none() && (self.closed || self.reset) {
            return true;
        }
        !self.reset && self.script.ending == Ending::Stay && self.satisfied() && !self.closed
    }
}

/// The actions of clients.
impl World {
    pub(crate) fn client_opens(&mut self, client: usize) {
        if self.clients[client].reset {
            return;
        }
        let node = self.clients[client].node;
        let peer = "127.0.0.1:50000".parse().ok();
        let id = 1000 + client as u64;
        let Some(session) = self.work(node, None, |engine, _| engine.on_client_open(id, peer))
        else {
            self.clients[client].reset = true;
            self.insist(node, |engine, _| engine.forget_client(id));
            return;
        };
        self.set_client(client, session);
        self.clients[client].session = Some(session);
        self.wake_writer(client);
    }

    pub(crate) fn wake_writer(&mut self, client: usize) {
        if !self.clients[client].stepping && !self.clients[client].closed {
            self.clients[client].stepping = true;
            self.soon(self.plan.delay_us, Event::ClientWrites(client));
        }
    }

    /// Generates and writes requests, as far as the window and the socket allow.
    pub(crate) fn client_writes(&mut self, client: usize) {
        let burst = if self.plan.cut { self.rng.usize(1..=30) } else { 30 };
        let target = &mut self.clients[client];
        target.stepping = false;
        if target.closed || target.reset {
            return;
        }
        let (node, epoch) = (target.node, self.nodes[target.node].epoch);
        let asked = &mut self.ledger.asked[client];
        let transactions = &mut self.ledger.transactions[client];
        let mut sheet = Sheet { asked, transactions, node, epoch };
        for count in 0.. {
            let is_full = target.outbox.len() > 100_000 || target.expected.len() >= target.window;
            if target.finished || count == burst || is_full {
                break;
            }
            let made = if target.script.left > 0 {
                vec![target.script.next(&mut sheet)]
            } else {
                target.finished = true;
                target.script.last(&mut sheet)
            };
            let before = target.steps.last().map_or(0, |step| step.0);
            let bytes: usize = made.iter().map(|made| made.bytes.len()).sum();
            target.steps.push((before + bytes, sheet.asked.len()));
            for Made { bytes, expect } in made {
                target.outbox.extend_from_slice(&bytes);
                target.expected.extend(expect);
            }
        }
        let room = target.to_proxy.room().min(target.outbox.len());
        let count = self.chunk(room);
        let target = &mut self.clients[client];
        let rest = target.outbox.split_off(count);
        let written = std::mem::replace(&mut target.outbox, rest);
        target.to_proxy.push(&written);
        self.after_write(client, count);
    }

    pub(crate) fn after_write(&mut self, client: usize, count: usize) {
        let target = &self.clients[client];
        let all_written = target.finished && target.outbox.is_empty();
        let blocked = target.to_proxy.room() == 0;
        let waits = target.outbox.is_empty() && target.expected.len() >= target.window;
        let is_throttled = self.plan.settings.late_us < 50_000;
        let may_be_refused = self.plan.calm && is_throttled && !target.expected.is_empty();
        if all_written {
            match target.script.ending {
                // Whether a read is refused at a throttled server depends on the timing.
                Ending::Eof | Ending::EofMidway if may_be_refused => {}
                Ending::Eof | Ending::EofMidway => self.clients[client].to_proxy.ended = true,
                Ending::Reset => self.soon(self.plan.delay_us * 4, Event::ClientResets(client)),
                Ending::Stay | Ending::Quit | Ending::Breach | Ending::Http => {}
            }
        } else if !blocked && !waits {
            self.wake_writer(client);
        }
        if count > 0 || self.clients[client].to_proxy.ended {
            self.wake_client_reading(client);
        }
        if self.plan.unread && self.rng.u8(..10) == 0 {
            let pause = [50_000, 500_000, 5_000_000][self.rng.usize(..3)];
            self.clients[client].deaf_until = self.now + self.rng.u64(..pause);
        }
    }

    pub(crate) fn client_resets(&mut self, client: usize) {
        let target = &mut self.clients[client];
        target.reset = true;
        target.closed = true;
        target.to_proxy.clear();
        self.wake_client_reading(client);
        self.wake_client_sending(client);
    }

    /// Reads and checks replies.
    pub(crate) fn client_reads(&mut self, client: usize) -> Checked {
        let target = &mut self.clients[client];
        target.hearing = false;
        if target.closed || target.reset {
            return Ok(());
        }
        if target.deaf_until > self.now && !self.healed {
            let until = target.deaf_until;
            target.hearing = true;
            self.at(until, Event::ClientReads(client));
            return Ok(());
        }
        let count = self.chunk(self.clients[client].from_proxy.len());
        let target = &mut self.clients[client];
        let bytes = target.from_proxy.pop(count);
        for reply in target.hear(&bytes)? {
            match reply.first() {
                Some(b'>') => self.clients[client].check_push(client, &reply)?,
                _ => self.check_reply(client, &reply)?,
            }
        }
        let target = &mut self.clients[client];
        if target.from_proxy.len() > 0 {
            target.hearing = true;
            self.soon(self.plan.delay_us, Event::ClientReads(client));
        } else if target.from_proxy.ended {
            target.closed = true;
            self.client_was_closed(client)?;
        }
        if !self.clients[client].closed {
            self.wake_client_sending(client);
            self.wake_writer(client);
        }
        Ok(())
    }

    pub(crate) fn check_reply(&mut self, client: usize, reply: &[u8]) -> Checked {
        let target = &mut self.clients[client];
        target.replies += 1;
        let shown = || reply[..reply.len().min(200)].escape_ascii().to_string();
        match target.expected.pop_front() {
            None => Err(format!("client {client} was sent a reply to nothing: {}", shown())),
            Some(Expect::Exactly(bytes)) if bytes == reply => Ok(()),
            Some(Expect::Exactly(bytes)) => Err(format!(
                "client {client} was sent {} and not {}",
                shown(),
                bytes.escape_ascii()
            )),
            Some(Expect::Starts(start)) if reply.starts_with(start.as_bytes()) => Ok(()),
            // If the server is not available, it cannot describe the command.
            Some(Expect::Starts("-ERR unknown command"))
                if reply.starts_with(b"-ERR backend ") || reply.starts_with(b"-LOADING ") =>
            {
                Ok(())
            }
            Some(Expect::Starts(start)) => {
                Err(format!("client {client} was sent {} and not {start}...", shown()))
            }
            Some(expect @ (Expect::Asked(number) | Expect::Executed(number))) => {
                let in_order =
                    self.plan.replicas == 0 || self.plan.settings.config.backend_primary_only;
                let faulty = |address: &str| {
                    self.servers.iter().any(|server| server.faulty && server.address == address)
                };
                let epoch = self.nodes[target.node].epoch;
                let ledger = &mut self.ledger;
                match expect {
                    Expect::Executed(_) => {
                        ledger.check_executed(client, number, reply, in_order, faulty, epoch)
                    }
                    _ => ledger.check_answer(client, number, reply, in_order, faulty, epoch),
                }
            }
        }
    }

    /// Handles the end of a client's connection, as seen by the client.
    pub(crate) fn client_was_closed(&mut self, client: usize) -> Checked {
        let target = &self.clients[client];
        if target.satisfied() || !target.is_owed() {
            return Ok(());
        }
        if self.plan.calm {
            return Err(format!(
                "client {client} was closed with {} replies missing",
                target.expected.len()
            ));
        }
        self.abrupt += 1;
        Ok(())
    }
}
