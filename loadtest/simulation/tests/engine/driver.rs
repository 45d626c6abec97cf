//! The driver model: the functions of the sockets and the shard for an engine. The part for server
//! connections is in [`crate::connections`].

use crate::client::Client;
use crate::ledger::Checked;
use crate::plan::Bug;
use crate::server::{Conn, Stage};
use crate::world::{Event, Question, World};
use codis_dataplane::drive::{Drive, receive_directly};
use codis_dataplane::engine::Engine;
use codis_dataplane::ids::{BackendId, SessionId};
use codis_dataplane::net::Token;
use codis_dataplane::shard::User;

/// The first token of clients' sockets. Smaller ones belong to server connections.
const CLIENTS: Token = 1 << 30;

/// The maximum number of bytes in one read.
const READ_BYTES_MAX: usize = 16_000;

impl Drive for World {
    fn with_engine<T>(&mut self, node: usize, work: impl FnOnce(&mut Engine) -> T) -> Option<T> {
        self.work(node, None, |engine, _| work(engine))
    }

    fn on_connect(&mut self, node: usize, backend: BackendId, address: &str) -> Checked {
        // The engine may have restarted since. It then has new ids.
        if self.nodes[node].engine.has_backend(backend) {
            self.connect(node, backend, address)?;
        }
        Ok(())
    }

    fn on_close_backend(&mut self, node: usize, backend: BackendId) -> Checked {
        let give_up = self.insist(node, |engine, all| all.give_up(engine, backend));
        give_up.flatten().into_iter().for_each(|token| self.close_socket(token));
        Ok(())
    }

    fn on_close_client(&mut self, node: usize, session: SessionId) -> Checked {
        // The connection may have been lost in the same turn. Then it is already closed.
        if let Some(client) = self.client_of(node, session) {
            if self.clients[client].lost {
                return Ok(());
            }
            if self.clients[client].closing {
                return Err(format!("session {session} is closed twice"));
            }
            self.clients[client].closing = true;
            self.soon(self.plan.delay_us, Event::CloseClient(client));
        }
        Ok(())
    }

    fn on_pause(&mut self, node: usize, session: SessionId, paused: bool) {
        let Some(client) = self.client_of(node, session) else { return };
        if paused {
            self.clients[client].paused = self.plan.bug != Bug::PauseIgnored;
            self.clients[client].read_under_way = true;
        } else {
            self.clients[client].paused = false;
            self.wake_client_reading(client);
        }
    }

    fn on_ask(
        &mut self,
        node: usize,
        session: SessionId,
        sequence: u32,
        args: &[Vec<u8>],
    ) -> Checked {
        let text = args.get(1).ok_or("nobody has asked for CLIENT INFO")?;
        let reply = [format!("${}\r\n", text.len()).as_bytes(), text, b"\r\n"].concat();
        self.questions.push(Some(Question { node, session, sequence, reply }));
        if self.plan.bug != Bug::NoAnswer {
            self.soon(self.plan.delay_us, Event::Answer(self.questions.len() - 1));
        }
        Ok(())
    }

    fn on_settled(&mut self, node: usize, epoch: u64) -> Checked {
        let node = &mut self.nodes[node];
        if std::mem::take(&mut node.is_new) && epoch <= node.epoch {
            node.settled = node.settled.max(epoch);
        } else if epoch <= node.settled || epoch > node.epoch {
            return Err(format!(
                "epoch {epoch} has settled, after {} and by topology {}",
                node.settled, node.epoch
            ));
        }
        node.settled = node.settled.max(epoch);
        Ok(())
    }

    fn on_client_output(&mut self, node: usize, session: SessionId) {
        self.flush_client(node, session);
    }

    fn on_backend_output(&mut self, node: usize, backend: BackendId) {
        self.flush_server(node, backend);
    }
}

impl World {
    /// How many of the available bytes are transferred at once.
    pub(crate) fn chunk(&mut self, available: usize) -> usize {
        if !self.plan.cut || available <= 1 {
            return available;
        }
        match self.rng.u8(..4) {
            0 if available <= 4_000 => self.rng.usize(1..=available.min(12)),
            0 | 1 => self.rng.usize(1..=available),
            _ => available,
        }
    }

    pub(crate) fn answer(&mut self, question: usize) {
        let Some(question) = self.questions[question].take() else {
            return;
        };
        let Question { node, session, sequence, reply } = question;
        self.work(node, Some(session), |engine, _| engine.on_answer(session, sequence, &reply));
    }

    pub(crate) fn conn_of(&self, node: usize, backend: BackendId) -> Option<usize> {
        self.nodes[node].connections.backend(backend).map(|token| token as usize)
    }

    pub(crate) fn client_of(&self, node: usize, session: SessionId) -> Option<usize> {
        let token = self.nodes[node].connections.session(session)?;
        Some((token - CLIENTS) as usize)
    }

    pub(crate) fn set_client(&mut self, client: usize, session: SessionId) {
        let node = self.clients[client].node;
        self.nodes[node].connections.set_session(session, CLIENTS + client as Token);
    }

    /// Closes a socket as the real driver does: no further events follow, except for the close
    /// event in a later turn.
    pub(crate) fn close_socket(&mut self, token: Token) {
        match token.checked_sub(CLIENTS) {
            None => {
                let conn = token as usize;
                if !std::mem::replace(&mut self.conns[conn].closing, true) {
                    self.soon(self.plan.delay_us, Event::CloseServer(conn));
                }
            }
            Some(client) => {
                let client = client as usize;
                if !std::mem::replace(&mut self.clients[client].closing, true) {
                    self.soon(self.plan.delay_us, Event::CloseClient(client));
                }
            }
        }
    }

    /// Gives received bytes to an engine. Half of the cut streams are read directly. A client or a
    /// server then takes any part of the bytes that are passed to it.
    pub(crate) fn receive(&mut self, node: usize, user: User, bytes: &[u8]) {
        if !self.plan.cut || (self.plan.seed / 3).is_multiple_of(2) {
            self.work(node, user.session(), |engine, _| match user {
                User::Session(session) => engine.on_client_bytes(session, bytes),
                User::Backend(backend) => engine.on_backend_bytes(backend, bytes),
            });
            return;
        }
        let room = |client: &Client| match client.closing || client.reset {
            true => 0,
            false => client.from_proxy.room(),
        };
        let room_at_server = |conn: &Conn| match conn.closing || conn.stage != Stage::Open {
            true => 0,
            false => conn.to_server.room(),
        };
        let mut rooms: Vec<usize> = match user {
            User::Backend(_) => self.clients.iter().map(room).collect(),
            User::Session(_) => self.conns.iter().map(room_at_server).collect(),
        };
        let (mut rng, mut passed) = (self.rng.fork(), Vec::new());
        let send = |to: Token, bytes: &[u8]| {
            let to = (to % CLIENTS) as usize;
            let most = bytes.len().min(rooms[to]);
            let count = if rng.bool() { most } else { rng.usize(..=most) };
            rooms[to] -= count;
            passed.push((to, bytes[..count].to_vec()));
            count
        };
        self.work(node, user.session(), |engine, all| {
            receive_directly((engine, all), user, bytes, send);
        });
        for (to, bytes) in passed {
            match user {
                User::Backend(_) => self.reach_client(to, &bytes),
                User::Session(_) if self.conns[to].lost => {}
                User::Session(_) => {
                    self.conns[to].to_server.push(&bytes);
                    self.wake_server(to);
                }
            }
        }
    }

    // Clients.

    pub(crate) fn wake_client_reading(&mut self, client: usize) {
        if !self.clients[client].reading {
            self.clients[client].reading = true;
            self.soon(self.plan.delay_us, Event::ReadClient(client));
        }
    }

    /// The driver reads from a client.
    pub(crate) fn read_client(&mut self, client: usize) {
        let target = &mut self.clients[client];
        target.reading = false;
        let (node, Some(session)) = (target.node, target.session) else {
            return;
        };
        if target.closing {
            return;
        }
        // A read that was in progress when the pause started still completes.
        if target.paused
            && (!std::mem::take(&mut target.read_under_way)
                || !self.plan.cut
                || self.rng.u8(..4) != 0)
        {
            return;
        }
        if self.clients[client].reset {
            return self.client_lost(client);
        }
        let waiting = self.clients[client].to_proxy.len();
        let count = self.chunk(if self.plan.cut { waiting.min(READ_BYTES_MAX) } else { waiting });
        if count > 0 {
            let bytes = self.clients[client].to_proxy.pop(count);
            self.clients[client].bytes_read += count;
            self.receive(node, User::Session(session), &bytes);
            self.wake_writer(client);
        }
        let target = &mut self.clients[client];
        if target.to_proxy.len() > 0 {
            self.wake_client_reading(client);
        } else if target.to_proxy.ended && !target.eof_told && !target.paused {
            target.eof_told = true;
            self.ledger.left.push(client);
            self.work(node, Some(session), |engine, _| engine.on_client_eof(session));
        }
    }

    /// The driver notices that a client's connection is lost.
    fn client_lost(&mut self, client: usize) {
        let target = &mut self.clients[client];
        let (node, Some(session)) = (target.node, target.session) else { return };
        self.ledger.left.push(client);
        let user = User::Session(session);
        let lost = self.insist(node, |engine, all| all.lose(engine, user, "reset"));
        self.clients[client].lost = lost.flatten().is_some();
        lost.flatten().into_iter().for_each(|token| self.close_socket(token));
    }

    pub(crate) fn close_client(&mut self, client: usize) {
        let target = &mut self.clients[client];
        let (node, Some(session)) = (target.node, target.session.take()) else {
            return;
        };
        let sending = target.sending.take();
        target.from_proxy.ended = true;
        if let Some((segment, _)) = sending
            && self.rng.bool()
        {
            self.work(node, None, |engine, _| engine.recycle(segment));
        }
        if self.plan.bug != Bug::CloseUntold || self.rng.u8(..4) != 0 {
            let user = User::Session(session);
            self.insist(node, |engine, all| all.closed(engine, user));
        }
        let target = &mut self.clients[client];
        if !target.hearing && !target.closed {
            target.hearing = true;
            self.soon(self.plan.delay_us, Event::ClientReads(client));
        }
    }

    fn flush_client(&mut self, node: usize, session: SessionId) {
        let Some(client) = self.client_of(node, session) else {
            return;
        };
        if self.clients[client].sending.is_some() {
            return;
        }
        let taken = self.work(node, None, |engine, _| engine.take_client_output(session));
        if let Some(segment) = taken.flatten() {
            self.clients[client].sending = Some((segment, 0));
            self.soon(self.plan.delay_us, Event::SendClient(client));
        }
    }

    pub(crate) fn wake_client_sending(&mut self, client: usize) {
        if self.clients[client].sending.is_some() {
            self.soon(self.plan.delay_us, Event::SendClient(client));
        }
    }

    /// The network accepts bytes for a client.
    pub(crate) fn send_client(&mut self, client: usize) {
        let target = &self.clients[client];
        let (node, Some(session)) = (target.node, target.session) else {
            return;
        };
        let Some((segment, sent)) = &target.sending else {
            return;
        };
        if target.closing {
            return;
        }
        if target.reset {
            self.work(node, Some(session), |engine, _| engine.on_client_deaf(session));
            return;
        }
        let (left, sent) = (segment.len() - sent, *sent);
        let count = self.chunk(left.min(target.from_proxy.room()));
        if count == 0 {
            return;
        }
        self.deliver_to_client(client, sent, count);
        self.work(node, Some(session), |engine, _| engine.on_client_sent(session, count));
        if count < left {
            return self.soon(self.plan.delay_us, Event::SendClient(client));
        }
        if let Some((segment, _)) = self.clients[client].sending.take() {
            self.work(node, None, |engine, _| engine.recycle(segment));
        }
        self.flush_client(node, session);
    }

    fn deliver_to_client(&mut self, client: usize, sent: usize, count: usize) {
        let Some((segment, position)) = &mut self.clients[client].sending else {
            return;
        };
        *position += count;
        let mut bytes = segment[sent..sent + count].to_vec();
        if self.plan.bug == Bug::LostByte && self.rng.u8(..8) == 0 {
            bytes.pop();
        }
        let mut to = client;
        if self.plan.bug == Bug::WrongClient && self.rng.u8(..4) == 0 {
            to = (client + 1) % self.clients.len();
        }
        self.reach_client(to, &bytes);
    }

    fn reach_client(&mut self, to: usize, bytes: &[u8]) {
        self.clients[to].from_proxy.push(bytes);
        if !self.clients[to].hearing && !self.clients[to].closed {
            self.clients[to].hearing = true;
            self.soon(self.plan.delay_us, Event::ClientReads(to));
        }
    }
}
