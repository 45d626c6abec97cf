//! Passes each reply, and the loss of each request, to the feature that has sent the request.

use crate::clients::CutReason;
use crate::command::ids;
use crate::engine::Engine;
use crate::engine::commands::survey;
use crate::engine::core::servers::lookout;
use crate::engine::core::{InFlight, Kind, Role};
use crate::engine::features::{blocking, fanout};
use crate::ids::BackendId;

impl Engine {
    /// Passes a whole reply to what has sent the request.
    pub(super) fn on_answered(&mut self, backend: BackendId, entry: &InFlight, reply: &[u8]) {
        match entry.kind {
            Kind::Reply { session, sequence } | Kind::Whole { session, sequence } => {
                self.record_latency(entry.counted(), entry.since_us, backend, entry);
                self.core.deliver(session, sequence, reply);
            }
            Kind::Walk { session, sequence, tag } => {
                self.record_latency(entry.command, entry.since_us, backend, entry);
                let process = self.core.backends[backend].process;
                let reply = self.core.tag_cursor(reply, tag, process);
                self.core.deliver(session, sequence, &reply);
            }
            Kind::Silent { session, sequence } => {
                self.record_latency(entry.counted(), entry.since_us, backend, entry);
                self.core.deliver(session, sequence, b"");
            }
            Kind::Part { gather, part } => {
                self.notice_part(backend, entry);
                self.core.on_part(gather, part, reply);
            }
            Kind::Ping => self.core.on_pong(backend, entry),
            Kind::Time => self.core.on_time(backend, entry, reply),
            Kind::Role => self.core.on_role(backend, entry, reply),
            Kind::Swallow => {
                // It may be a client's request in a transaction.
                self.traffic.count(&mut self.core, backend, entry);
                self.core.on_swallowed(backend, entry, reply);
                if entry.command == ids::CLIENT_TRACKING {
                    self.trackers.on_options_changed(&mut self.core, backend);
                }
            }
            Kind::Functions => self.pause.on_functions(&mut self.core, reply),
            Kind::Twins { group } => self.core.on_twins(group, Some(reply)),
            Kind::Weight => self.traffic.on_weight(&self.core, reply),
            Kind::Cache => self.cache.on_fetched(&mut self.core, backend, reply),
            Kind::Exec { session, sequence } => {
                self.record_latency(entry.counted(), entry.since_us, backend, entry);
                self.transactions.on_exec(&mut self.core, backend, (session, sequence), reply);
            }
            Kind::ExecPart { session, sequence, part } => {
                self.notice_part(backend, entry);
                self.transactions.on_exec_part(
                    &mut self.core,
                    backend,
                    (session, sequence, part),
                    reply,
                );
            }
            Kind::OfSeveral { session, round, key } => {
                if !self.core.on_lent(session, (round, key), reply) {
                    self.blocking.on_of_several(
                        &mut self.core,
                        backend,
                        session,
                        (round, key),
                        reply,
                    );
                }
            }
            Kind::Queued { session } => {
                self.traffic.count(&mut self.core, backend, entry);
                self.transactions.on_queued(&mut self.core, backend, session, Ok(reply))
            }
            Kind::Blocked { session } => {
                self.traffic.count(&mut self.core, backend, entry);
                self.blocking.on_unblocked(&mut self.core, backend, session, reply)
            }
            Kind::StreamEnd { session } => {
                self.blocking.on_stream_end(&mut self.core, backend, session, reply)
            }
            Kind::Unblock { waiting } => {
                self.blocking.on_unblock_reply(&mut self.core, backend, waiting, reply)
            }
            Kind::Learn { place } => self.learned.on_command_info(&mut self.core, place, reply),
            Kind::Survey { survey } => survey::on_reply(&mut self.core, backend, survey, reply),
            Kind::Version => self.versions.on_reply(&mut self.core, backend, reply),
            Kind::Topic { .. } | Kind::Flush { .. } => {
                debug_assert!(false, "only a subscriber has these");
            }
            Kind::Fan { fan, part, .. } => {
                self.notice_part(backend, entry);
                self.fans.on_fan_part(&mut self.core, fan, part, reply);
            }
            Kind::Acks { line, part } => {
                self.fans.on_acks(&mut self.core, backend, (line, part), reply)
            }
            Kind::Probe => fanout::on_probe(&mut self.core, backend, reply),
        }
    }

    /// Lets what has sent a request to a lost master continue at the next one. Returns whether it
    /// does.
    pub(in crate::engine) fn start_over(
        &mut self,
        backend: BackendId,
        entry: &InFlight,
        error: &[u8],
    ) -> bool {
        match entry.kind {
            Kind::Blocked { session } | Kind::StreamEnd { session } => {
                self.blocking.on_master_lost(&mut self.core, backend, session, error)
            }
            Kind::OfSeveral { session, round, .. }
                if self.core.backends[backend].role == Role::Lookout =>
            {
                self.blocking.look_again(&mut self.core, session, round);
                true
            }
            Kind::Queued { session } => {
                self.transactions.on_master_lost(&mut self.core, backend, session);
                true
            }
            Kind::Learn { place } => {
                self.learned.ask_again(&mut self.core, place);
                true
            }
            // The watch is broken, so EXEC will say that a key has changed.
            Kind::Reply { .. } if entry.command == ids::WATCH => {
                self.on_answered(backend, entry, b"+OK\r\n");
                true
            }
            _ => false,
        }
    }

    /// Tells what has sent a request that its reply will not arrive, or must not be passed on.
    pub(in crate::engine) fn on_unanswered(
        &mut self,
        backend: BackendId,
        entry: &InFlight,
        streamed: bool,
        error: &[u8],
    ) {
        match entry.kind {
            Kind::Ping
            | Kind::Time
            | Kind::Role
            | Kind::Cache
            | Kind::Swallow
            | Kind::Topic { .. }
            | Kind::Flush { .. } => {}
            Kind::Unblock { waiting } => blocking::on_unblock_lost(&mut self.core, waiting),
            Kind::Weight => self.traffic.on_weight_lost(),
            Kind::Exec { session, sequence } => {
                self.transactions.on_exec(&mut self.core, backend, (session, sequence), error)
            }
            Kind::ExecPart { session, sequence, part } => {
                self.transactions.on_exec_part(
                    &mut self.core,
                    backend,
                    (session, sequence, part),
                    error,
                );
            }
            Kind::Queued { session } => {
                // None of its requests can have run.
                let text = self.core.down_text(backend);
                self.transactions.on_queued(&mut self.core, backend, session, Err(text));
            }
            Kind::OfSeveral { session, round, key } => {
                if !self.core.on_lent(session, (round, key), error) {
                    self.blocking.on_of_several(
                        &mut self.core,
                        backend,
                        session,
                        (round, key),
                        error,
                    );
                }
            }
            Kind::Blocked { session } | Kind::StreamEnd { session } => {
                self.blocking.on_wait_lost(&mut self.core, backend, session, entry.command, error);
            }
            Kind::Fan { fan, part, .. } => self.fans.on_fan_part(&mut self.core, fan, part, error),
            Kind::Acks { line, part } => {
                self.fans.on_acks(&mut self.core, backend, (line, part), error)
            }
            Kind::Probe => {}
            Kind::Learn { place } => {
                // The client's command has not run.
                let text = format!("-{}\r\n", self.core.down_text(backend));
                self.learned.on_command_info(&mut self.core, place, text.as_bytes());
            }
            Kind::Survey { survey } => survey::on_reply(&mut self.core, backend, survey, error),
            Kind::Version => self.versions.on_reply(&mut self.core, backend, error),
            Kind::Functions => self.pause.on_functions(&mut self.core, error),
            Kind::Twins { group } => self.core.on_twins(group, None),
            Kind::Part { gather, part } => self.core.on_part(gather, part, error),
            Kind::Reply { session, sequence }
            | Kind::Whole { session, sequence }
            | Kind::Walk { session, sequence, .. } => {
                if streamed {
                    // Half of the reply has been sent. Only closing the connection can signal the
                    // error.
                    self.core.cut(session, CutReason::Backend);
                }
                self.core.count_error(error);
                self.core.fail_request(session, sequence, entry.counted(), error);
                let source = self.core.backends.get(backend);
                if source.is_some_and(|source| source.resp2_only)
                    && self.core.sessions.contains(session)
                {
                    // It speaks RESP3 and has to start again in RESP2.
                    self.core.close_when_drained(session);
                }
            }
            Kind::Silent { session, sequence } => {
                self.core.fail_request(session, sequence, entry.command, b"");
            }
        }
    }

    /// Handles a server's push message. It is not a reply, so the requests in flight on the
    /// connection are not affected.
    pub(super) fn on_push(&mut self, backend: BackendId, push: &[u8]) {
        let source = &self.core.backends[backend];
        match source.role {
            Role::Tracker => self.trackers.on_tracker_push(&mut self.core, backend, push),
            Role::Receiver => self.trackers.on_receiver_push(&mut self.core, backend, push),
            Role::Lookout => self.on_lookout_push(backend, push),
            Role::Shared | Role::Waiter | Role::Controller | Role::Subscriber | Role::Dedicated => {
                tracing::debug!(
                    shard = self.core.shard,
                    backend = %source.address,
                    "received a push message on a connection that requested none"
                );
            }
        }
    }

    /// A master reports that keys have changed.
    #[cold]
    fn on_lookout_push(&mut self, backend: BackendId, push: &[u8]) {
        let keys = lookout::changed_keys(push);
        self.cache.on_change(backend, self.core.backends[backend].database, keys.as_deref());
        self.blocking.wake_waiters_of(&mut self.core, keys);
    }
}
