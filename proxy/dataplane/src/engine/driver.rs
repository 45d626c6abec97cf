//! The calls of the driver that need nothing but the core or one feature. The others are with their
//! subject: in [`flow`](super::flow), [`events`](super::events) and [`inspect`](super::inspect).

use crate::clients::{Entrance, Port, SlowEntry};
use crate::engine::commands::{acl, local};
use crate::engine::core::Flags;
use crate::engine::{Effect, Engine, Segment};
use crate::ids::{BackendId, SessionId};
use crate::messages::Census;
use crate::peers::View;
use crate::topology::Address;
use codis_proto::link::v1::{Demand, Shares};
use std::collections::BTreeSet;
use std::net::SocketAddr;
use std::sync::Arc;

impl Engine {
    /// A client has connected. `client` is unique in the process.
    pub fn on_client_open(&mut self, client: u64, peer: Option<SocketAddr>) -> SessionId {
        let mut flags = Flags::empty();
        flags.set(Flags::HELD, self.pause.is_on());
        flags.set(Flags::MONITORED, self.monitors.on());
        let session = self.core.open_session(client, peer, flags);
        self.drain.on_session(&self.core, session);
        self.quotas.mark(&mut self.core, session);
        session
    }

    /// [`Engine::on_client_open`] for a client that may have used another port, or TLS.
    pub fn on_client_enter(
        &mut self,
        client: u64,
        peer: Option<SocketAddr>,
        entrance: Entrance,
    ) -> SessionId {
        let session = self.on_client_open(client, peer);
        let is_certified =
            entrance.is_encrypted && !self.core.settings.config.proxy_tls_client_ca.is_empty();
        self.core.sessions[session].entrance =
            Entrance { is_remote: entrance.is_remote && !is_certified, ..entrance };
        if acl::is_protected_from(&self.core, session) {
            acl::become_default(&mut self.core, session);
            self.handle_events();
        }
        let target = &mut self.core.sessions[session];
        match entrance.port {
            Port::Ordinary => {}
            Port::Cluster => target.flags.insert(Flags::STEERED),
            Port::Sentinel => {
                target.flags.remove(Flags::AUTHENTICATED | Flags::LIMITED | Flags::PACED)
            }
        }
        session
    }

    /// Sets what clients are told about the product's proxies.
    pub fn on_view(&mut self, view: &Arc<View>) {
        self.core.tags.list(&view.replicas);
        if let Some(change) = self.modes.on_view(&mut self.core, view) {
            self.pubsub.disconnect_deprived(&mut self.core, |it, slot| change.deprives(it, slot));
            self.pubsub.end_moved(&mut self.core, |it, slot| change.ending(it, slot));
        }
        self.handle_events();
    }

    /// The channels or patterns that a census asks for, each with its number of subscribers.
    #[must_use]
    pub fn subscribers(&self, census: &Census) -> Vec<(Vec<u8>, u64)> {
        self.pubsub.subscribers(census)
    }

    /// The driver has closed a session's connection and will not refer to it again. This call
    /// follows every `CloseClient` and every lost connection.
    pub fn on_client_closed(&mut self, session: SessionId) {
        if self.core.sessions.contains(session) {
            self.core.on_client_lost(session);
            self.end_session(session);
            self.quotas.leave(&mut self.core, session);
            self.core.remove_session(session);
        }
    }

    /// Unblocks the client with this id, for CLIENT UNBLOCK. Returns whether it was blocked.
    pub fn unblock(&mut self, client: u64, error: bool) -> bool {
        let was_blocked = self.blocking.unblock_at_keys(&mut self.core, client, error)
            || self.fans.end_wait_of(&mut self.core, client, error);
        self.handle_events();
        was_blocked
    }

    /// Removes the session, if there is one, of a client whose connection could not be set up.
    pub fn forget_client(&mut self, client: u64) {
        let session = self.core.sessions.iter().find(|(_, session)| session.client == client);
        if let Some((session, _)) = session {
            self.on_client_closed(session);
        }
    }

    /// Whether a closing session gets all its replies and should have time to read them. This is
    /// false for a session that was cut.
    #[must_use]
    pub fn closes_in_order(&self, session: SessionId) -> bool {
        let session = self.core.sessions.get(session);
        session.is_some_and(|session| session.flags.contains(Flags::CLOSING))
    }

    /// Whether a backend is still needed.
    #[must_use]
    pub fn has_backend(&self, backend: BackendId) -> bool {
        self.core.backends.contains(backend)
    }

    /// Whether the metadata group should hear at once that a backend's connection was refused.
    #[must_use]
    pub fn has_just_lost_master(&self, backend: BackendId) -> bool {
        self.core.has_just_lost_master(backend)
    }

    /// The address of a backend's server: `host:port`, or the path of a unix socket.
    #[must_use]
    pub fn backend_address(&self, backend: BackendId) -> Option<&str> {
        self.core.backends.get(backend).map(|backend| &*backend.address)
    }

    /// Whether a session is open or closing.
    #[must_use]
    pub fn has_session(&self, session: SessionId) -> bool {
        self.core.sessions.contains(session)
    }

    /// How many sessions exist, including those that are closing.
    #[must_use]
    pub fn sessions(&self) -> usize {
        self.core.sessions.len()
    }

    /// How many of them do not count for `proxy_max_clients`, because their clients have left.
    #[inline]
    #[must_use]
    pub fn departed(&self) -> usize {
        self.core.departed()
    }

    /// Whether a session still needs its connection.
    #[must_use]
    pub fn is_open(&self, session: SessionId) -> bool {
        self.core.is_open(session)
    }

    /// Returns the effects to carry out, in order. Passing in the emptied list saves an allocation.
    pub fn take_effects(&mut self, emptied: Vec<Effect>) -> Vec<Effect> {
        std::mem::replace(&mut self.core.effects, emptied)
    }

    /// Returns the next bytes to send to a client. They count as unsent until `on_client_sent`.
    #[inline]
    pub fn take_client_output(&mut self, session: SessionId) -> Option<Segment> {
        let target = self.core.sessions.get_mut(session)?;
        if !target.flags.contains(Flags::PACED) || target.output.next_len() == 0 {
            return target.output.take();
        }
        let is_admitted = self.quotas.admit_output(&mut self.core, session);
        if is_admitted { self.core.sessions[session].output.take() } else { None }
    }

    /// Whether the `bytes` that were taken last are the turn's last output, and nothing waits for
    /// them to be sent. `on_client_sent` may then come as late as the driver's next event.
    #[inline]
    pub fn allow_late_sent(&mut self, session: SessionId, bytes: usize) -> bool {
        self.core.allow_late_sent(session, bytes)
    }

    /// Returns the next bytes to send to a backend. They count as unsent until `on_backend_sent`.
    #[inline]
    pub fn take_backend_output(&mut self, backend: BackendId) -> Option<Segment> {
        self.core.backends.get_mut(backend)?.take()
    }

    /// The driver has sent a client's whole segment. Its memory is reused.
    #[inline]
    pub fn recycle(&mut self, segment: Segment) {
        self.core.pool.put(segment);
    }

    /// Sets the time, in microseconds since the driver's start. It must never go back.
    #[inline]
    pub fn set_now(&mut self, now_us: u64) {
        self.core.set_now(now_us);
    }

    /// Sets the wall clock time, in microseconds since 1970. The clock may be changed at any time.
    /// Only TIME and the slow log use it; no decision depends on it.
    pub fn set_unix(&mut self, unix_us: u64) {
        self.core.set_unix(unix_us);
    }

    /// Whether a session's output is the short beginning of the replies to a pipeline, and servers
    /// are working on the rest. The driver may then wait a moment, to send them together.
    ///
    /// This is false for clients that go on sending before they have all replies. Their requests
    /// are usually independent, and there would always be a next reply to wait for.
    #[inline]
    #[must_use]
    pub fn awaits_rest_of_pipeline(&self, session: SessionId) -> bool {
        self.core.awaits_rest_of_pipeline(session)
    }

    /// The driver has sent bytes of a session's output.
    pub fn on_client_sent(&mut self, session: SessionId, bytes: usize) {
        self.core.on_client_sent(session, bytes);
    }

    /// Ends a session at once, with the requests that it has not sent. No later effect refers to
    /// it. The driver closes the connection and then calls `on_client_closed`.
    pub fn on_client_lost(&mut self, session: SessionId) {
        self.core.on_client_lost(session);
    }

    /// Returns a session with output to send, if there is one. Each session is returned once per
    /// turn.
    #[inline]
    pub fn next_dirty_session(&mut self) -> Option<SessionId> {
        self.core.next_dirty_session()
    }

    /// Returns a backend with output to send, if there is one. Each backend is returned once per
    /// turn.
    #[inline]
    pub fn next_dirty_backend(&mut self) -> Option<BackendId> {
        self.core.next_dirty_backend()
    }

    /// The driver has sent `bytes` of the segment that it took last.
    #[inline]
    pub fn on_backend_sent(&mut self, backend: BackendId, bytes: usize) {
        self.core.on_backend_sent(backend, bytes);
    }

    /// The driver has sent a backend's whole segment. It has already called `on_backend_sent` for
    /// it.
    #[inline]
    pub fn recycle_backend(&mut self, backend: BackendId, segment: Segment) {
        self.core.recycle_backend(backend, segment);
    }

    /// The driver's answer to [`Effect::LocalAddress`].
    pub fn on_local_address(&mut self, backend: BackendId, address: SocketAddr) {
        self.core.on_local_address(backend, address);
    }

    /// The driver's answer to [`Effect::CheckAcks`].
    pub fn on_unacknowledged(&mut self, backend: BackendId) {
        let reason = "its machine acknowledges nothing within backend_connect_timeout";
        self.core.fail_backend(backend, reason);
        self.handle_events();
    }

    /// The driver found that a backend's connection cannot be used any more. The driver closes it
    /// on its own and then calls `on_backend_closed`.
    pub fn on_backend_lost(&mut self, backend: BackendId, reason: &str) {
        self.core.on_backend_lost(backend, reason);
        self.handle_events();
    }

    /// Whether the driver was asked to close this backend's connection, and has not reported it
    /// closed.
    #[must_use]
    pub fn awaits_close(&self, backend: BackendId) -> bool {
        self.core.awaits_close(backend)
    }

    /// The driver no longer has a connection for this backend: it could not connect, or it has
    /// closed the connection. This is called once after each `Connect`.
    pub fn on_backend_closed(&mut self, backend: BackendId, reason: &str) {
        self.core.on_backend_closed(backend, reason);
        self.handle_events();
    }

    /// The driver has connected a backend.
    pub fn on_backend_open(&mut self, backend: BackendId) {
        self.core.on_backend_open(backend);
        self.handle_events();
    }

    /// The proxy has been without its metadata group for longer than an election takes, or has it
    /// again.
    pub fn on_cut_off(&mut self, is_cut_off: bool) {
        self.core.on_cut_off(is_cut_off);
        self.handle_events();
    }

    /// Retries at other proxies may have overtaken the held writes of clients that have left.
    pub fn on_overtaken(&mut self) {
        self.core.note_overtaken();
        self.handle_events();
    }

    /// Another shard has a command in flight that explains why this server is silent.
    pub fn on_busy(&mut self, address: &Address) {
        self.core.on_busy(address);
    }

    /// Scripts have changed in another shard or proxy. `completes`: a proxy that has started now
    /// has those of the other proxies, or has waited long enough for them.
    pub fn on_scripts(&mut self, news: &codis_state::scripts::News, completes: bool) {
        self.core.on_scripts(news, completes);
    }

    /// The answer to [`Effect::Scripts`].
    pub fn on_scripts_shared(&mut self, waiter: u32) {
        self.fans.on_scripts_shared(&mut self.core, waiter);
    }

    /// Asks all masters. An [`Effect::Surveyed`] with the number `survey` follows for each reply.
    pub fn survey(&mut self, survey: u32, what: crate::messages::Survey) {
        super::commands::survey::ask_masters(&mut self.core, survey, what);
    }

    /// Closes a session for CLIENT KILL. A session that kills itself gets its reply first.
    pub fn kill(&mut self, session: SessionId) {
        local::kill(&mut self.core, session);
    }

    /// A client has presented a certificate with this name. If a user has the name, the session is
    /// logged in as that user, as after AUTH.
    pub fn on_client_named(&mut self, session: SessionId, name: &str) {
        acl::on_client_named(&mut self.core, session, name);
        self.handle_events();
    }

    /// Counts a client whose TLS handshake has failed for this reason.
    pub fn on_client_tls_failed(&mut self, session: SessionId, reason: &str) {
        self.access.on_client_tls_failed(&mut self.core, session, reason);
    }

    /// Sets which shards have monitoring clients.
    pub fn on_monitoring(&mut self, shards: &BTreeSet<usize>) {
        self.monitors.on_monitoring(&mut self.core, shards);
    }

    /// Handles lines from another shard.
    pub fn on_monitor_lines(&mut self, lines: &[u8]) {
        self.monitors.on_monitor_lines(&mut self.core, lines);
    }

    /// Pauses all requests, or only writes, for this long. A longer or stricter pause stays in
    /// force.
    pub fn pause_clients(&mut self, duration_us: u64, all: bool) {
        self.pause.pause_clients(&mut self.core, duration_us, all);
    }

    /// Holds back new writes for a backup, for at most `limit_us`. [`Effect::WritesHeld`] follows
    /// when no write is in flight any more.
    pub fn hold_writes(&mut self, cut: u64, limit_us: u64) {
        self.pause.begin_cut(&mut self.core, cut, limit_us);
    }

    /// Lets them continue. Returns whether no write has been sent since that effect.
    pub fn release_writes(&mut self, cut: u64) -> bool {
        self.pause.end_cut(&mut self.core, cut)
    }

    /// Ends the pause, if there is one.
    pub fn unpause_clients(&mut self) {
        self.pause.unpause_clients(&mut self.core);
    }

    /// What the shard needs of the users' limits. Ask several times per second.
    pub fn demand(&mut self) -> Demand {
        self.quotas.demand(&mut self.core)
    }

    /// Sets the shard's part of the users' limits.
    pub fn on_shares(&mut self, shares: &Shares) {
        self.quotas.on_shares(&mut self.core, shares);
    }

    /// The slow log, newest first.
    #[must_use]
    pub fn slowlog(&self) -> Vec<SlowEntry> {
        self.slowlog.all()
    }

    /// Empties the slow log.
    pub fn reset_slowlog(&mut self) {
        self.slowlog.reset();
    }

    /// Whether this shard has a client with this id.
    pub fn has_client(&mut self, client: u64) -> bool {
        self.trackers.has_client(&self.core, client)
    }

    /// Sends invalidated keys to a client of this shard that other sessions redirect to. `keys` is
    /// an array or null in RESP3. Returns whether the client is on this shard.
    pub fn on_redirected(&mut self, client: u64, keys: &[u8]) -> bool {
        self.trackers.on_redirected(&mut self.core, client, keys)
    }

    /// Handles the loss of a client that sessions redirect to. As in Redis, the sessions in RESP3
    /// are told.
    pub fn on_redirect_lost(&mut self, client: u64) {
        self.trackers.on_redirect_lost(&mut self.core, client);
    }
}
