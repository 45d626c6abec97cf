//! What the control thread and other shards ask of a shard.

use super::{Acceptor, Shard, options, received_max};
use crate::clients::ClientInfo;
use crate::engine::{Engine, Settings};
use crate::ids::SessionId;
use crate::messages::{ClientsWeight, ControlMessage, ShardMessage};
use crate::stats::ShardStats;
use rustix::thread::sched_getcpu;
use tokio::sync::oneshot;

impl Shard {
    pub(super) fn take_messages(&mut self) {
        while let Some(message) = self.mailbox.take() {
            self.take_message(message);
        }
    }

    fn take_message(&mut self, message: ShardMessage) {
        match message {
            ShardMessage::Accepted(accepted) => self.add_client(accepted),
            ShardMessage::Header(arrival, header) => self.on_header(arrival, header),
            ShardMessage::View(view) => self.insist(|engine| engine.on_view(&view)),
            ShardMessage::Topology(topology) => self.insist(|engine| engine.on_topology(&topology)),
            ShardMessage::Settings(config) => {
                self.probes = super::Probes::of(&config);
                if let Some(acceptor) = &mut self.acceptor {
                    acceptor.on_settings(&config);
                }
                let settings =
                    Settings { shards: self.loads.len(), ..Settings::new(&config, &self.bearer) };
                let settings = super::accept::within_open_files(settings);
                self.received_max = received_max(settings.clients_bytes_max, self.loads.len());
                self.insist(|engine| engine.on_settings(settings.clone()));
            }
            ShardMessage::Tls(tls) => self.tls = tls,
            // Of several look-ups for a backend, whose connections were given up before, any will
            // do.
            ShardMessage::Resolved { backend, result } => {
                if !self.connections.end_resolving(backend) {
                    return;
                }
                match result {
                    Ok(address) => self.connect_to(backend, address.into()),
                    Err(reason) => {
                        self.insist(|engine| engine.on_backend_closed(backend, &reason));
                    }
                }
            }
            ShardMessage::NameMoved(name) => self.insist(|engine| engine.on_name_moved(&name)),
            ShardMessage::Answer { session, sequence, reply } => {
                self.work(Some(session), |engine| engine.on_answer(session, sequence, &reply));
            }
            ShardMessage::Stats(answer) => give(answer, self.stats()),
            ShardMessage::Knows(client, answer) => {
                let mut knows = false;
                self.work(None, |engine| knows = engine.has_client(client));
                give(answer, u64::from(knows));
            }
            ShardMessage::Redirected { from, client, keys } => {
                let mut told = false;
                self.work(None, |engine| told = engine.on_redirected(client, &keys));
                if !told {
                    self.tell(ControlMessage::RedirectLost { shard: from, client });
                }
            }
            ShardMessage::RedirectLost(client) => {
                self.work(None, |engine| engine.on_redirect_lost(client));
            }
            ShardMessage::Survey { survey, what, replies } => {
                self.askers.retain(|_, asker| !asker.is_closed());
                self.askers.insert(survey, replies);
                self.work(None, |engine| engine.survey(survey, what));
            }
            ShardMessage::Subscribers(census, answer) => {
                give(answer, self.engine.subscribers(&census));
            }
            ShardMessage::Clients(answer) => {
                let clients = self.clients().into_iter().map(|(_, client)| client).collect();
                give(answer, clients);
            }
            ShardMessage::Kill(filter, answer) => {
                let clients = self.clients();
                let mut killed = 0;
                for (session, _) in clients.iter().filter(|(_, client)| filter.matches(client)) {
                    self.work(Some(*session), |engine| engine.kill(*session));
                    killed += 1;
                }
                give(answer, killed);
            }
            ShardMessage::WeighClients(answer) => {
                self.received = 0;
                let mut weight = ClientsWeight::default();
                self.work(None, |engine| weight = engine.weigh_clients());
                give(answer, weight);
            }
            ShardMessage::EvictClient { bytes_min } => {
                self.work(None, |engine| engine.evict_client(bytes_min));
            }
            ShardMessage::Unblock(client, error, answer) => {
                let mut ended = false;
                self.work(None, |engine| ended = engine.unblock(client, error));
                give(answer, u64::from(ended));
            }
            ShardMessage::Pause { duration_us, all, done } => {
                self.insist(|engine| engine.pause_clients(duration_us, all));
                give(done, ());
            }
            ShardMessage::HoldWrites { cut, limit_us, held } => {
                self.cut = Some((cut, held));
                self.work(None, |engine| engine.hold_writes(cut, limit_us));
            }
            ShardMessage::ReleaseWrites { cut, was_held } => {
                self.cut.take_if(|it| it.0 == cut);
                let mut is_whole = false;
                self.work(None, |engine| is_whole = engine.release_writes(cut));
                give(was_held, is_whole);
            }
            ShardMessage::Unpause(done) => {
                self.insist(Engine::unpause_clients);
                give(done, ());
            }
            ShardMessage::Slowlog(answer) => give(answer, self.engine.slowlog()),
            ShardMessage::AclLog(read, answer) => {
                let mut entries = Vec::new();
                self.work(None, |engine| entries = engine.acl_log(read));
                give(answer, entries);
            }
            ShardMessage::Demand(answer) => {
                let mut demand = Default::default();
                self.work(None, |engine| demand = engine.demand());
                give(answer, demand);
            }
            ShardMessage::Shares(shares) => self.insist(|engine| engine.on_shares(&shares)),
            ShardMessage::Monitoring { shards, done } => {
                self.insist(|engine| engine.on_monitoring(&shards));
                give(done, ());
            }
            ShardMessage::Scripts { news, completes, done } => {
                self.insist(|engine| engine.on_scripts(&news, completes));
                give(done, ());
            }
            ShardMessage::ScriptsShared(waiter) => {
                self.work(None, |engine| engine.on_scripts_shared(waiter));
            }
            ShardMessage::Overtaken => self.insist(Engine::on_overtaken),
            ShardMessage::CutOff(is_cut_off) => self.insist(|engine| engine.on_cut_off(is_cut_off)),
            ShardMessage::Busy(address) => self.work(None, |engine| engine.on_busy(&address)),
            ShardMessage::MonitorLines(lines) => {
                self.work(None, |engine| engine.on_monitor_lines(&lines));
            }
            ShardMessage::SlowlogReset => self.work(None, Engine::reset_slowlog),
            ShardMessage::StatsReset => self.work(None, Engine::reset_stats),
            ShardMessage::Drain(patience) => {
                self.draining = true;
                self.sockets.stop_listening();
                let patience_us = u64::try_from(patience.as_micros()).unwrap_or(u64::MAX);
                self.insist(|engine| engine.drain(patience_us));
            }
            #[cfg(test)]
            ShardMessage::Fail => self.work(None, |_| panic!("a test wants it")),
            ShardMessage::Stop => self.stopped = true,
        }
    }

    fn stats(&self) -> ShardStats {
        let (cpu_user_us, cpu_system_us) = thread_cpu_us();
        let mut stats = ShardStats { core: sched_getcpu(), ..self.engine.stats() };
        stats.metrics.without_splice = u64::from(!self.sockets.can_splice());
        stats.metrics.turns = self.turns;
        stats.metrics.cpu_user_us = cpu_user_us;
        stats.metrics.cpu_system_us = cpu_system_us;
        stats.sessions_cut.extend(self.acceptor.iter().flat_map(Acceptor::cuts));
        stats
    }

    /// The sessions, with what only their sockets know.
    fn clients(&self) -> Vec<(SessionId, ClientInfo)> {
        let mut clients = self.engine.clients();
        for (session, client) in &mut clients {
            self.describe(*session, client);
        }
        clients
    }

    /// Adds what only the session's socket knows.
    pub(super) fn describe(&self, session: SessionId, client: &mut ClientInfo) {
        let token = self.connections.session(session);
        if let Some(socket) = token.and_then(|token| self.sockets.descriptor(token)) {
            options::describe(socket, client);
        }
    }
}

/// Answers the control thread; it has gone on without the answer if it waited too long.
pub(super) fn give<T>(answer: oneshot::Sender<T>, value: T) {
    if answer.send(value).is_err() {
        tracing::debug!("an answer came too late");
    }
}

/// User and system time of the calling thread, in microseconds; zero where the kernel does not say.
fn thread_cpu_us() -> (u64, u64) {
    let stat = std::fs::read_to_string("/proc/thread-self/stat").unwrap_or_default();
    // The name, which may hold anything, ends with the last parenthesis; utime and stime are fields
    // 14 and 15 of the whole, so 12 and 13 of what follows the name.
    let after_name = stat.rsplit_once(')').map_or("", |(_, rest)| rest);
    let mut fields = after_name.split_ascii_whitespace().skip(11);
    let ticks_per_second = rustix::param::clock_ticks_per_second().max(1);
    let mut next_us = || {
        let ticks = fields.next().and_then(|field| field.parse::<u64>().ok()).unwrap_or(0);
        ticks * 1_000_000 / ticks_per_second
    };
    (next_us(), next_us())
}
