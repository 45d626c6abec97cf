//! One member of the group that holds a product's topology and drives its changes.
//!
//! [`codis_raft`] replicates the state, whose rules are in [`codis_state`]. [`transport`] connects
//! it to the other members. [`server`] is everything on the member's one port.
//! [`codis_reconcile`] is what the leader does on Redis servers.
//!
//! [`daemon`] builds a whole member from these, using the configuration ([`config`]) and the
//! command line ([`cli`]). [`auth`] is the token that every call carries, and [`json`] writes
//! messages as JSON. [`load`] and [`states`] are what the web page and `codis-admin` both show.

pub mod auth;
pub mod backup;
pub mod cli;
pub mod client;
pub mod clock;
mod compat;
pub mod daemon;
pub mod json;
pub mod load;
pub mod server;
pub mod states;
pub mod transport;
pub mod users;

pub use codis_config as config;
pub use compat::coordinator;
