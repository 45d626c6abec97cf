//! The replicated state from the outside: an example for each rule, then random commands for all of
//! them.

#![allow(clippy::unwrap_used, reason = "a test fails by panicking")]

mod amendments;
mod bounds;
mod changes;
mod cluster;
mod groups;
mod imports;
mod in_sync;
mod leftovers;
mod losses;
mod members;
mod operations;
mod pairing;
mod promotion;
mod proxies;
mod random;
mod recorder;
mod recovery;
mod released;
mod requests;
mod restore;
mod shadow;
mod sites;
mod slots;
mod syncs;
mod topologies;
mod versions;
