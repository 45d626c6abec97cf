//! `codis-proxy`: a thread-per-core RESP proxy that makes many Redis servers look like one.
//!
//! `docs/internals/architecture.md` is the map. Requests are served by [`codis_dataplane`]. This
//! crate has the process around it: its command line, its sockets, and the [`control`] thread.
//! [`compat`] has what exists only for Codis 3.2.

pub mod announced;
pub mod cli;
pub mod compat;
pub mod control;
pub mod descriptors;
pub mod follow;
pub mod listening;
pub mod member;
pub mod persisted;
pub mod successor;

pub use codis_service::{address, logging};

pub use codis_conventions::slots;
