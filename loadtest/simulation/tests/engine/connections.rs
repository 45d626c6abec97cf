//! The server connections of the driver model, with the network and the servers behind them.

use crate::ledger::Checked;
use crate::plan::Bug;
use crate::server::{Conn, Context, KeyName, Stage};
use crate::world::{Event, World};
use codis_dataplane::ids::BackendId;
use codis_dataplane::net::Token;
use codis_dataplane::shard::User;
use codis_simulation::reply::invalidation;

impl World {
    pub(crate) fn connect(&mut self, node: usize, backend: BackendId, address: &str) -> Checked {
        let server = self.servers.iter().position(|server| server.address == address);
        let server =
            server.ok_or_else(|| format!("a connection to {address}, which is no server"))?;
        if self.conn_of(node, backend).is_some() {
            return Err(format!("backend {backend} connects twice"));
        }
        if self.plan.resolves {
            self.nodes[node].connections.set_resolving(backend);
            self.soon(self.plan.delay_us, Event::Resolved(node, backend, server));
        } else {
            self.connect_to(node, backend, server);
        }
        Ok(())
    }

    /// Delivers the address of a host name.
    pub(crate) fn resolved(&mut self, node: usize, backend: BackendId, server: usize) {
        if !self.nodes[node].connections.end_resolving(backend) {
            return;
        }
        if self.servers[server].down {
            let reason = "cannot resolve it";
            self.insist(node, |engine, _| engine.on_backend_closed(backend, reason));
        } else {
            self.connect_to(node, backend, server);
        }
    }

    fn connect_to(&mut self, node: usize, backend: BackendId, server: usize) {
        let mut target = server;
        if self.plan.bug == Bug::WrongServer {
            target = self.rng.usize(..self.servers.len());
        }
        let conn = self.conns.len();
        self.nodes[node].connections.set_backend(backend, conn as Token);
        let socket_bytes = self.plan.socket_bytes;
        self.conns.push(Conn::new(node, backend, target, socket_bytes, self.now, conn));
        self.soon(self.plan.delay_us, Event::Connected(conn));
    }

    pub(crate) fn connected(&mut self, conn: usize) {
        let target = &mut self.conns[conn];
        let (node, backend, server) = (target.node, target.backend, target.server);
        if target.stage != Stage::Connecting || target.closing {
            return;
        }
        if self.servers[server].down {
            return self.server_lost(conn, "Connection refused");
        }
        if self.servers[server].hangs {
            // The connection hangs until the engine abandons it.
            return;
        }
        self.conns[conn].stage = Stage::Open;
        self.conns[conn].quiet_since = self.now;
        self.work(node, None, |engine, _| engine.on_backend_open(backend));
    }

    /// The driver notices that a connection is lost.
    pub(crate) fn server_lost(&mut self, conn: usize, reason: &str) {
        if self.plan.bug == Bug::LossUntold
            && self.conns[conn].stage == Stage::Open
            && self.rng.u8(..4) == 0
        {
            return;
        }
        let user = User::Backend(self.conns[conn].backend);
        let lost = self.insist(self.conns[conn].node, |engine, all| all.lose(engine, user, reason));
        lost.flatten().into_iter().for_each(|token| self.close_socket(token));
    }

    fn end_conn(&mut self, conn: usize) {
        let target = &mut self.conns[conn];
        if target.stage == Stage::Over {
            return;
        }
        target.stage = Stage::Over;
        self.waits.forget(conn);
        let target = &mut self.conns[conn];
        let (node, backend, sending) = (target.node, target.backend, target.sending.take());
        if self.plan.bug == Bug::SentTwice {
            let server = self.conns[conn].server;
            self.stash = Some((server, std::mem::take(&mut self.conns[conn].last_sent)));
        }
        if let Some((segment, _)) = sending
            && self.rng.bool()
        {
            self.work(node, None, |engine, _| engine.recycle_backend(backend, segment));
        }
        let user = User::Backend(backend);
        self.insist(node, |engine, all| all.closed(engine, user));
    }

    pub(crate) fn close_server(&mut self, conn: usize) {
        self.end_conn(conn);
        // Data in transit may still reach the server, which may execute it.
        if self.rng.bool() {
            self.conns[conn].to_server.clear();
        } else {
            self.wake_server(conn);
        }
    }

    /// Carries out CLIENT KILL. A proxy may only kill connections that it has given up.
    fn kill_connection(&mut self, server: usize, conn: usize) -> Checked {
        let target = &mut self.conns[conn];
        if target.server != server || target.stage != Stage::Over && !target.closing && !target.lost
        {
            return Err(format!("a proxy has killed connection {conn}, which is in use"));
        }
        if self.plan.bug != Bug::KillIgnored {
            target.to_server.clear();
            target.lost = true;
            self.waits.forget(conn);
        }
        Ok(())
    }

    pub(crate) fn wake_server_reading(&mut self, conn: usize) {
        if !self.conns[conn].reading {
            self.conns[conn].reading = true;
            self.soon(self.plan.delay_us, Event::ReadServer(conn));
        }
    }

    /// The driver reads from a server.
    pub(crate) fn read_server(&mut self, conn: usize) {
        let target = &mut self.conns[conn];
        target.reading = false;
        if target.stage != Stage::Open || target.closing {
            return;
        }
        let count = self.chunk(self.conns[conn].to_proxy.len());
        let target = &mut self.conns[conn];
        let (node, backend) = (target.node, target.backend);
        if count > 0 {
            target.quiet_since = self.now;
            let bytes = target.to_proxy.pop(count);
            self.receive(node, User::Backend(backend), &bytes);
            self.wake_server_answering(conn);
        }
        if self.conns[conn].to_proxy.len() > 0 {
            self.wake_server_reading(conn);
        } else if self.conns[conn].lost {
            self.server_lost(conn, "Connection reset by peer");
        }
    }

    pub(crate) fn flush_server(&mut self, node: usize, backend: BackendId) {
        let Some(conn) = self.conn_of(node, backend) else {
            return;
        };
        let target = &self.conns[conn];
        if target.sending.is_some() || target.stage != Stage::Open || target.closing {
            return;
        }
        let taken = self.work(node, None, |engine, _| engine.take_backend_output(backend));
        if let Some(segment) = taken.flatten() {
            self.conns[conn].sending = Some((segment, 0));
            self.soon(self.plan.delay_us, Event::SendServer(conn));
        }
    }

    /// The network accepts bytes for a server.
    pub(crate) fn send_server(&mut self, conn: usize) {
        let target = &self.conns[conn];
        let (node, backend) = (target.node, target.backend);
        let Some((segment, sent)) = &target.sending else {
            return;
        };
        if target.stage != Stage::Open || target.closing {
            return;
        }
        if target.lost && self.rng.bool() {
            return self.server_lost(conn, "Broken pipe");
        }
        let (left, sent) = (segment.len() - sent, *sent);
        let count = self.chunk(left.min(target.to_server.room()));
        if count == 0 {
            return;
        }
        self.put_on_wire(conn, sent, count);
        self.work(node, None, |engine, _| engine.on_backend_sent(backend, count));
        if count < left {
            return self.soon(self.plan.delay_us, Event::SendServer(conn));
        }
        if let Some((segment, _)) = self.conns[conn].sending.take() {
            self.work(node, None, |engine, _| engine.recycle_backend(backend, segment));
        }
        self.flush_server(node, backend);
    }

    fn put_on_wire(&mut self, conn: usize, sent: usize, count: usize) {
        let target = &mut self.conns[conn];
        let Some((segment, position)) = &mut target.sending else {
            return;
        };
        *position += count;
        let bytes = &segment[sent..sent + count];
        if target.lost {
            return;
        }
        target.to_server.push(bytes);
        if self.plan.bug == Bug::SentTwice && sent == 0 && *position == segment.len() {
            target.last_sent = bytes.to_vec();
            if let Some((server, old)) = self.stash.take() {
                if server == target.server
                    && !old.starts_with(b"*3\r\n$6\r\nCLIENT")
                    && bytes.starts_with(b"*")
                    && !bytes.starts_with(b"*3\r\n$6\r\nCLIENT")
                {
                    target.to_server.push(&old);
                } else {
                    self.stash = Some((server, old));
                }
            }
        }
        self.wake_server(conn);
    }

    pub(crate) fn wake_server(&mut self, conn: usize) {
        if !self.conns[conn].stepping {
            self.conns[conn].stepping = true;
            self.soon(self.plan.delay_us, Event::ServerReads(conn));
        }
    }

    /// A server reads the available requests and executes them.
    pub(crate) fn server_reads(&mut self, conn: usize) -> Checked {
        self.conns[conn].stepping = false;
        let server = self.conns[conn].server;
        if self.servers[server].frozen || self.conns[conn].lost {
            return Ok(());
        }
        self.fail_relay(conn);
        if self.now < self.conns[conn].held_until {
            self.conns[conn].stepping = true;
            self.at(self.conns[conn].held_until, Event::ServerReads(conn));
            return Ok(());
        }
        let count = self.chunk(self.conns[conn].to_server.len());
        let bytes = self.conns[conn].to_server.pop(count);
        self.conns[conn].quiet_since = self.now;
        let node = self.conns[conn].node;
        let fence = self.fences[self.servers[server].dataset];
        // Requests on an abandoned connection may still be executed, although the client was told
        // that the connection was lost.
        let given_up = self.conns[conn].stage == Stage::Over || self.conns[conn].closing;
        self.ledger.is_late = given_up;
        let mut context = Context {
            server: &self.servers[server],
            store: &mut self.stores[self.servers[server].dataset],
            ledger: &mut self.ledger,
            epoch: self.nodes[node].epoch,
            oldest: if given_up { 0 } else { self.nodes[node].settled.max(fence) },
            fence,
            auth: &self.plan.settings.product_auth,
            bearer: &self.plan.settings.bearer,
            primary_only: self.plan.settings.config.backend_primary_only,
            bug: self.plan.bug,
            calm: self.plan.calm,
            rng: &mut self.rng,
            given_up,
            waits: &mut self.waits,
            changed: Vec::new(),
            killed: Vec::new(),
        };
        let mut replies = self.conns[conn].serve(&bytes, &mut context)?;
        let Context { changed, killed, .. } = context;
        killed.into_iter().try_for_each(|killed| self.kill_connection(server, killed))?;
        if self.plan.bug == Bug::SwappedReplies && replies.len() > 1 && self.rng.u8(..4) == 0 {
            replies.swap(0, 1);
        }
        if self.plan.bug == Bug::MissingReply && replies.len() > 1 && self.rng.u8(..8) == 0 {
            replies.pop();
        }
        for reply in replies {
            self.reply_on(conn, reply);
        }
        self.notify_trackers(server, &changed);
        self.after_serving(server)?;
        if self.conns[conn].to_server.len() > 0 {
            self.wake_server(conn);
        }
        if self.conns[conn].sending.is_some() {
            self.soon(self.plan.delay_us, Event::SendServer(conn));
        }
        Ok(())
    }

    /// A server notifies the clients that have read the changed keys.
    fn notify_trackers(&mut self, server: usize, changed: &[KeyName]) {
        for conn in 0..self.conns.len() {
            let target = &mut self.conns[conn];
            let Some(tracked) = target.tracked.as_mut().filter(|_| target.server == server) else {
                continue;
            };
            let told: Vec<Vec<u8>> =
                changed.iter().filter_map(|slot| tracked.remove(slot)).collect();
            for key in told {
                let push = invalidation([key]);
                self.reply_on(conn, push);
            }
        }
    }

    /// Schedules the reply of a server.
    pub(crate) fn reply_on(&mut self, conn: usize, reply: Vec<u8>) {
        let due = self.now
            + if self.plan.delay_us == 0 { 0 } else { self.rng.u64(..=self.plan.delay_us * 2) };
        let due = self.conns[conn].replies.back().map_or(due, |(last, _)| due.max(*last));
        self.conns[conn].replies.push_back((due, reply));
        self.at(due, Event::ServerAnswers(conn));
    }

    pub(crate) fn wake_server_answering(&mut self, conn: usize) {
        let target = &mut self.conns[conn];
        if !target.answering && (target.output.len() > 0 || !target.replies.is_empty()) {
            target.answering = true;
            self.soon(self.plan.delay_us, Event::ServerAnswers(conn));
        }
    }

    /// A server writes the replies that are due.
    pub(crate) fn server_answers(&mut self, conn: usize) {
        let target = &mut self.conns[conn];
        target.answering = false;
        if self.servers[target.server].frozen || target.lost {
            return;
        }
        while target.replies.front().is_some_and(|(due, _)| *due <= self.now) {
            if let Some((_, reply)) = target.replies.pop_front() {
                target.output.push(&reply);
            }
        }
        let count = self.chunk(self.conns[conn].output.len().min(self.conns[conn].to_proxy.room()));
        if count == 0 {
            return;
        }
        let bytes = self.conns[conn].output.pop(count);
        self.conns[conn].to_proxy.push(&bytes);
        self.wake_server_reading(conn);
        if self.conns[conn].output.len() > 0 {
            self.wake_server_answering(conn);
        }
    }
}
