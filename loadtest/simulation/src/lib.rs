//! The model of Redis that all simulations in `tests/` use: its protocol ([`reply`]), its keys
//! ([`data`]) and the commands on them ([`commands`], [`streams`]).
//!
//! It has no connections and no clock. Each simulation adds those, with its own faults and checks.
//! It shares no parser with the proxy, so that no code checks itself.

pub mod commands;
pub mod data;
pub mod reply;
pub mod streams;
