//! The data plane of `codis-proxy`: all that a request passes between a client and a server.
//!
//! Read the code in this order: [`engine`], [`shard`], [`net`]. Settings are declared in
//! [`config`], metrics in [`stats`], commands in [`command`], and the reasons to close a session in
//! [`clients`].
//!
//! It knows nothing of gRPC, HTTP or Raft. The control thread, in the crate `codis-proxy`, reaches
//! it only through [`messages`].

pub mod balancers;
pub mod clients;
pub mod cluster_slots;
pub mod command;
pub mod config;
pub mod drive;
pub mod engine;
pub mod figures;
pub mod ids;
mod lua;
pub mod messages;
pub mod net;
pub mod peers;
pub mod resp;
pub mod shard;
pub mod stats;
pub mod tls;
pub mod topology;
pub mod users;

pub use codis_conventions::slots;
pub use codis_service::address;

pub use lua::library::with_checks as library_with_checks;
