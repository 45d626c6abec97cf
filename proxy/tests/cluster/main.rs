//! Tests a complete Codis cluster from the outside: members of a metadata group, proxies that
//! follow it, Redis servers, and an operator with codis-admin. The tests only use what an operator
//! can see.
//!
//! [`bed`] starts the cluster. Each other module tests one aspect of it.
#![allow(
    unreachable_pub,
    reason = "a test program exports nothing; pub marks what its modules share"
)]
#![allow(clippy::print_stdout, reason = "measurements that are no pass or fail are printed")]

#[path = "../shared/authority.rs"]
mod authority;
mod backups;
mod bed;
mod changes;
mod churn;
mod codis;
mod dashboard;
mod dataset;
mod diagnosis;
mod differential;
mod encrypted;
mod failovers;
mod functions;
mod held_writes;
mod imports;
mod members;
mod modes;
mod moves;
mod names;
mod notifications;
mod old_copies;
mod overload;
mod placement;
mod promotion;
mod proxies;
mod pubsub;
mod refusals;
mod release;
mod replay;
mod room;
mod same_server;
mod scripts;
mod sentinels;
mod server_settings;
mod shapes;
mod split;
mod standby;
mod tracking;
mod users;
mod waits;
mod whole_databases;
mod write_acks;
