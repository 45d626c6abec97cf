//! Tests of the reconciler with a real member and real servers, and simulations of thousands of
//! promotions with models of both.

mod check;
mod config_files;
mod contents;
mod copies;
mod failover;
mod failover_disks;
mod failover_evidence;
mod failover_losses;
mod failover_servers;
mod fence;
mod fixture;
mod in_sync;
mod model;
mod model_faults;
mod model_history;
mod model_member;
mod model_server;
mod model_writers;
mod moves;
mod moves_big;
mod moves_codis;
mod moves_durable;
mod moves_evicting;
mod moves_exact;
mod moves_fixture;
mod moves_returned;
mod moves_snapshots;
mod promotion;
mod shutdown;
mod simulation;
mod slow_servers;
mod sync;
mod wire;
