//! `codis-proxy`: a thread-per-core RESP proxy that makes many Redis servers look like one.
//!
//! `docs/internals/architecture.md` is the map. Read the code in this order: [`engine`], [`shard`],
//! [`net`], [`control`]. Settings are declared in [`config`], metrics in [`stats`], commands in
//! [`command`], and the reasons to close a session in [`clients`]. [`compat`] has what exists only
//! for Codis 3.2.

pub mod balancers;
pub mod cli;
pub mod clients;
pub mod cluster_slots;
pub mod command;
pub mod compat;
pub mod config;
pub mod control;
pub mod descriptors;
pub mod drive;
pub mod engine;
pub mod figures;
pub mod follow;
pub mod ids;
pub mod listening;
mod lua;
pub mod member;
pub mod messages;
pub mod net;
pub mod peers;
pub mod persisted;
pub mod resp;
pub mod shard;
pub mod stats;
pub mod successor;
pub mod tls;
pub mod topology;
pub mod users;

pub use codis_service::{address, logging};

pub use codis_conventions::slots;
