//! The core of the engine: sessions, backends, routes, effects and the clock.
//!
//! [`connections`] has the state of each connection, [`servers`] the life of connections to
//! servers, and [`routing`] decides which server gets a request. The core knows no feature. Where
//! one may have to act, the core queues an [`event`].

mod clock;
pub(super) mod connections;
pub(super) mod event;
#[cfg(feature = "fault-injection")]
mod fault_injection;
mod repair;
pub(super) mod routing;
pub(super) mod servers;
mod usage;

pub(crate) use connections::backend::{Backend, Body, Role, State};
pub(crate) use connections::flags::Flags;
pub(crate) use connections::gather::{Collect, Gather, Replies};
pub(crate) use connections::in_flight::{InFlight, Kind};
pub(crate) use connections::lane::{Lane, Login};
pub(crate) use connections::session::{Call, Flow, Session, Stall};
pub(crate) use event::Event;
pub(crate) use routing::keys::Location;
pub(crate) use routing::route::{Destination, NoRoute, is_reserved};
pub(crate) use servers::scripts::runs_script;
pub(crate) use servers::server::Server;

use crate::clients::{CutReason, Port};
use crate::cluster_slots::Share;
use crate::command::COMMANDS;
use crate::engine::core::routing::cross_slot::CrossSlots;
use crate::engine::core::routing::lending::Loan;
use crate::engine::core::routing::resend::Resends;
use crate::engine::core::routing::settle::Settling;
use crate::engine::core::routing::split::{SpareParts, SplitRequest};
use crate::engine::core::routing::tags::Tags;
use crate::engine::core::servers::dedicated::Leases;
use crate::engine::core::servers::failover::Failover;
use crate::engine::core::servers::overload::Turn;
use crate::engine::core::servers::processes::Processes;
use crate::engine::core::servers::scripts::Scripts;
use crate::engine::core::servers::table::Routes;
use crate::engine::{Effect, Settings};
use crate::ids::{Arena, BackendId, OfBackend, OfSession, SessionId};
use crate::stats::{CommandStats, ShardMetrics, UserMetrics};
use crate::users::{CentralUsers, Users};
use connections::claims::Claims;
use connections::departures::Departures;
use connections::pool::Pool;
use connections::read_ahead::InputSum;
use routing::split::Plan;
use slab::Slab;
use std::cmp::Reverse;
use std::collections::{BTreeMap, BinaryHeap, VecDeque};

/// The state that all features share.
#[derive(Debug)]
pub(crate) struct Core {
    pub(crate) settings: Settings,
    /// The users that clients can log in as: those of the settings and of the topology.
    pub(crate) users: Users,
    /// Those of the topology.
    pub(crate) central: CentralUsers,
    /// The shard's number.
    pub(crate) shard: usize,
    /// Microseconds since the driver's start.
    pub(crate) now_us: u64,
    /// The wall clock time at `now_us` 0, in microseconds since 1970. Follows changes to the clock.
    unix_us_at_start: u64,
    pub(crate) random: fastrand::Rng,
    pub(crate) stats: Stats,

    pub(crate) sessions: Arena<OfSession, Session>,
    pub(crate) departures: Departures,
    pub(crate) claims: Claims,
    input_sum: InputSum,
    pub(crate) backends: Arena<OfBackend, Backend>,
    pub(crate) pool: Pool,
    pub(crate) leases: Leases,
    pub(crate) scripts: Scripts,
    /// When a server last reported that it is busy running a script.
    pub(crate) busy_us: Option<u64>,
    /// The proxy has been without its metadata group for longer than an election takes.
    pub(crate) is_cut_off: bool,
    /// The slots of Redis Cluster that the cluster port answers for.
    pub(crate) node_share: Share,
    pub(crate) tags: Tags,

    pub(crate) routes: Routes,
    pub(crate) settling: Settling,
    failover: Failover,
    processes: Processes,
    pub(crate) resends: Resends,
    pub(crate) gathers: Slab<SplitRequest>,
    pub(crate) loans: BTreeMap<SessionId, Loan>,
    pub(crate) cross_slots: CrossSlots,
    /// The address after the bytes that are being run; see [`Core::ends_input`].
    pub(crate) input_end: usize,
    /// How many rounds of questions to several servers there have been.
    rounds: u32,

    pub(crate) effects: Vec<Effect>,
    events: VecDeque<Event>,
    /// Backends that are removed after the last event.
    removed: Vec<BackendId>,
    pub(crate) dirty_sessions: Vec<SessionId>,
    dirty_backends: Vec<BackendId>,
    /// Sessions whose stall may be over.
    pub(crate) resumable: VecDeque<SessionId>,
    /// Sessions that are waiting for a slot, or for a failover.
    pub(crate) parked: Vec<SessionId>,
    /// The connections on which sessions take turns, and the present turn.
    pub(crate) throttled: Vec<BackendId>,
    turn: Option<Turn>,
    timers: BinaryHeap<Reverse<(u64, BackendId)>>,
    pub(crate) sweep_us: u64,
    /// The session whose send may be reported late, and the second in which it began.
    pub(crate) late_sent: Option<(SessionId, u32)>,

    /// Scratch memory, kept between requests.
    pub(crate) keys: Vec<u32>,
    plan: Plan,
    spare_parts: SpareParts,
    /// The reply to a split request while it is being assembled.
    whole: Vec<u8>,
    #[cfg(feature = "fault-injection")]
    pub(crate) injected: fault_injection::InjectedFault,
}

/// What the engine counts.
#[derive(Debug)]
pub(crate) struct Stats {
    /// By command. Learned commands come after those of the table.
    pub(crate) commands: Vec<CommandStats>,
    pub(crate) shard: ShardMetrics,
    /// Closed sessions, by the number of their [`CutReason`].
    pub(crate) cuts: [u64; CutReason::ALL.len()],
    /// Errors sent to clients, by code, such as `WRONGTYPE`.
    pub(crate) errors: BTreeMap<String, u64>,
    /// By the index of the user; see [`usage`].
    users: Vec<UserMetrics>,
}

impl Stats {
    /// Zeros for this many commands.
    pub(crate) fn new(commands: usize) -> Self {
        Self {
            commands: vec![CommandStats::default(); commands],
            shard: ShardMetrics::default(),
            cuts: [0; CutReason::ALL.len()],
            errors: BTreeMap::new(),
            users: Vec::new(),
        }
    }
}

impl Core {
    pub(crate) fn new(settings: Settings, shard: usize, unix_us_at_start: u64, seed: u64) -> Self {
        let central =
            if settings.follows_group { CentralUsers::unknown() } else { CentralUsers::default() };
        Self {
            users: settings.users.with_central(&central),
            central,
            settings,
            shard,
            now_us: 0,
            unix_us_at_start,
            random: fastrand::Rng::with_seed(seed),
            stats: Stats::new(COMMANDS.len()),
            sessions: Arena::default(),
            departures: Departures::default(),
            claims: Claims::default(),
            input_sum: InputSum::default(),
            backends: Arena::default(),
            pool: Pool::default(),
            leases: Leases::default(),
            scripts: Scripts::default(),
            busy_us: None,
            is_cut_off: false,
            node_share: Share::ALL,
            tags: Tags::default(),
            routes: Routes::new(),
            settling: Settling::new(),
            failover: Failover::default(),
            processes: Processes::default(),
            resends: Resends::default(),
            gathers: Slab::new(),
            loans: BTreeMap::new(),
            cross_slots: CrossSlots::default(),
            input_end: 0,
            rounds: 0,
            effects: Vec::new(),
            events: VecDeque::new(),
            removed: Vec::new(),
            dirty_sessions: Vec::new(),
            dirty_backends: Vec::new(),
            resumable: VecDeque::new(),
            parked: Vec::new(),
            throttled: Vec::new(),
            turn: None,
            timers: BinaryHeap::new(),
            sweep_us: u64::MAX,
            late_sent: None,
            keys: Vec::new(),
            plan: Plan::default(),
            spare_parts: SpareParts::default(),
            whole: Vec::new(),
            #[cfg(feature = "fault-injection")]
            injected: fault_injection::InjectedFault::from_environment(),
        }
    }

    /// The slots of Redis Cluster whose keys a session sees in lists and notifications.
    pub(crate) fn share_of(&self, session: SessionId) -> Share {
        match self.sessions[session].entrance.port {
            Port::Cluster => self.node_share,
            Port::Ordinary | Port::Sentinel => Share::ALL,
        }
    }
}
