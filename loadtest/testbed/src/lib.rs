//! The servers, clients and faults that tests and benchmarks are built from.
//!
//! [`Redis`], [`Proxy`] and [`Member`] start the real programs on free ports of this machine, and
//! stop them when dropped. [`Client`] speaks RESP to them. [`Admin`] acts as an operator.
//! [`Cluster`] puts these together to a whole product; each of its processes is a [`Node`].
//! [`CodisServer`] emulates the Redis of Codis 3.2. [`Relay`] sits between two programs, and cuts,
//! delays or swallows their traffic. A [`Sandbox`] can have machines ([`Host`]) whose cables can be
//! cut, disks ([`SmallDisk`]) that can be filled, and a [`NameServer`]. [`S3`] is a store for
//! backups. [`Seeds`] runs simulations.
//!
//! This is test equipment: it panics with a clear message if something cannot be set up. Only
//! [`Cluster`] and [`Node`] also return errors, because `codis-loadtest cluster` reports them. It
//! knows only the command lines of the programs, not their code.

mod admin;
mod client;
mod cluster;
mod codis_server;
mod extent;
mod fake_clock;
mod http;
mod limits;
mod long_cable;
mod member;
mod names;
mod network;
mod node;
mod ports;
mod process;
mod proxy;
mod redis;
mod relay;
mod releases;
mod s3;
mod s3_relay;
mod sandbox;
mod seeds;
mod traffic;
mod value;
mod wait;

pub use admin::{Admin, Ran};
pub use client::{Client, encode, split_words};
pub use cluster::{Cluster, ClusterError, even_slots};
pub use codis_server::CodisServer;
pub use extent::{not_applicable, not_tested, sized};
pub use fake_clock::FakeClock;
pub use http::{HttpAnswer, http_get, http_request, metric_by_label, metric_sum};
pub use limits::{cores, need_open_files, try_open_files};
pub use member::{Member, MemberGroup, MemberOptions};
pub use names::NameServer;
pub use network::{Host, Network};
pub use node::{Node, NodeFolder, Site};
pub use ports::free_port;
pub use process::{CpuTime, Orphan, Process, beside};
pub use proxy::{Proxy, ProxyOptions, SlotRange, slots_over};
pub use redis::{Redis, RedisOptions};
pub use relay::Relay;
pub use releases::{installed_release, release_for};
pub use s3::S3;
pub use s3_relay::S3Faults;
pub use sandbox::{Sandbox, SmallDisk};
pub use seeds::{Seeds, caught, env_number, first_seed, for_each, is_single_seed};
pub use traffic::{Told, Traffic};
pub use value::Value;
pub use wait::{PATIENCE, converges, eventually};
