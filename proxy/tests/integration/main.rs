//! Tests the proxy with real Redis servers from the outside: through sockets, signals and `/proc`.
//!
//! [`cluster`] starts a proxy with servers. Each other module tests one aspect. All tests are in
//! one program, so that it is linked only once. They run in parallel, each with its own servers.
//!
//! With `CODIS_TEST_TARGET=redis` in the environment, a plain redis-server replaces the proxy. This
//! verifies the tests themselves: `cargo test --test integration -- redis_too` runs those that
//! Redis must pass as well. `CODIS_TEST_IO` overrides the setting `io` in all tests.
#![allow(
    unreachable_pub,
    reason = "a test program exports nothing; pub marks what its modules share"
)]
#![allow(clippy::print_stdout, reason = "measurements that are no pass or fail are printed")]

#[path = "../shared/authority.rs"]
mod authority;
mod backends;
mod blocking;
mod cluster;
mod families;
mod fanout;
mod hot_keys;
mod large;
mod library;
mod limits;
mod modes;
mod monitor;
mod multi_key;
mod new_commands;
mod own_commands;
mod process;
mod protocol;
mod pubsub;
mod resp3;
mod servers_data;
mod sessions;
mod sort;
mod tls;
mod tracking;
mod transactions;
mod user_scripts;
mod users;
