//! The engine of a shard: bytes in, bytes out.
//!
//! It contains sessions, backends, routing, ordering and the commands that the proxy answers
//! itself. The engine may use [`crate::resp`], [`crate::command`], [`crate::slots`],
//! [`crate::topology`], and plain data such as [`crate::config`], [`crate::users`] and
//! [`crate::stats`]. It must not know about sockets, threads, clocks or async. The driver
//! ([`crate::shard`]) moves bytes and time, and knows nothing about Redis. This split lets tests
//! run millions of engines from a seed.
//!
//! In each turn, the driver sets the time, hands in the events (`on_client_bytes`,
//! `on_backend_bytes`, ...) and calls [`Engine::finish_turn`]. It then carries out the effects and
//! sends the output of every dirty connection.
//!
//! The [`core`] has sessions, backends and routes. [`features`] are built on it, and so are the
//! proxy's own [`commands`] and what operators [`inspect`]. Each of them owns its state. The
//! [`Engine`] only wires them to the core: in [`flow`], the path of a request, and in [`events`].
//! Read [`flow`] first. [`driver`] has the driver's simple calls, and [`repair`] runs after a
//! panic.
//!
//! Sessions and backends are identified by [`crate::ids`]. An id is never reused, so a stale id
//! finds nothing. A session ends with `on_client_closed`, even if it has requests in flight. A
//! backend ends with `on_backend_closed` if no topology needs it.

mod commands;
mod core;
mod driver;
mod effect;
mod events;
mod features;
mod flow;
mod inspect;
mod repair;
mod settings;
#[cfg(test)]
mod tests;

pub use self::core::connections::output::Segment;
pub use self::core::connections::shared_claims::{Publication, SharedClaims};
pub use effect::Effect;
pub use flow::large::Intake;
pub use flow::relay::{Parcel, Unread};
pub use inspect::acl_log::{AclLog, ENTRIES_MAX as ACL_LOG_ENTRIES_MAX};
pub use inspect::audit::Audit;
pub use settings::{HotKeySettings, Settings};

use self::core::Core;
use crate::engine::commands::acl::Access;
use crate::engine::commands::learn::Learned;
use crate::engine::commands::pause::Pause;
use crate::engine::commands::version::Versions;
use crate::engine::features::blocking::Blocking;
use crate::engine::features::cache::Cache;
use crate::engine::features::fanout::FanOuts;
use crate::engine::features::modes::Modes;
use crate::engine::features::pubsub::PubSub;
use crate::engine::features::quotas::Quotas;
use crate::engine::features::tracking::Trackers;
use crate::engine::inspect::monitor::Monitors;
use crate::engine::inspect::slowlog::Slowlog;
use crate::engine::inspect::traffic::Traffic;
use crate::ids::SessionId;
use crate::resp::request::Progress;
use features::transaction::Transactions;
use flow::drain::Drain;
use std::sync::Arc;

/// The engine of one shard. See the module's documentation.
#[derive(Debug)]
pub struct Engine {
    core: Core,

    transactions: Transactions,
    blocking: Blocking,
    trackers: Trackers,
    pubsub: PubSub,
    fans: FanOuts,
    cache: Cache,
    modes: Modes,
    quotas: Quotas,

    learned: Learned,
    versions: Versions,
    pause: Pause,
    access: Access,

    monitors: Monitors,
    slowlog: Slowlog,
    acl_log: AclLog,
    traffic: Traffic,

    drain: Drain,
    /// The session that is being resumed.
    running: Option<SessionId>,
    /// The parser's memory, kept between requests.
    progress: Progress,
}

impl Engine {
    /// Creates an engine with no sessions and an empty topology. `seed` drives the jitter of
    /// reconnects.
    #[must_use]
    pub fn new(settings: Settings, shard: usize, unix_us_at_start: u64, seed: u64) -> Self {
        Self::around(Core::new(settings, shard, unix_us_at_start, seed))
    }

    /// Makes a new engine one of several that share these claims.
    #[must_use]
    pub fn sharing(mut self, claims: Arc<SharedClaims>) -> Self {
        self.core.claims.shared = claims;
        self
    }

    fn around(core: Core) -> Self {
        let traffic = Traffic::new(&core.settings);
        Self {
            core,
            transactions: Transactions::default(),
            blocking: Blocking::default(),
            trackers: Trackers::default(),
            pubsub: PubSub::default(),
            fans: FanOuts::default(),
            cache: Cache::default(),
            modes: Modes::default(),
            quotas: Quotas::default(),
            learned: Learned::default(),
            versions: Versions::default(),
            pause: Pause::default(),
            access: Access::default(),
            monitors: Monitors::default(),
            slowlog: Slowlog::default(),
            acl_log: AclLog::default(),
            traffic,
            drain: Drain::default(),
            running: None,
            progress: Progress::default(),
        }
    }
}
