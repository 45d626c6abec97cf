//! Measures slot migration: its speed in keys per second, compared with Valkey's atomic slot
//! migration, and its effect on clients. Prints Markdown.
#![allow(clippy::print_stdout, clippy::print_stderr, reason = "its output is its purpose")]

mod clients;
mod cluster;
mod large;
mod valkey;

use clap::{Parser, ValueEnum};
use clients::{Paced, Service};
use cluster::Cluster;
use codis_bench::{Programs, describe_machine, median_of};
use codis_testbed::{Redis, Value, encode};
use std::path::PathBuf;
use std::sync::Arc;
use std::sync::atomic::{AtomicBool, Ordering::SeqCst};
use std::time::Duration;
use valkey::ValkeyCluster;

/// Measures the migration of slots between two servers
#[derive(Debug, Parser)]
struct Options {
    #[command(flatten)]
    programs: Programs,
    /// Path of a valkey-server, version 9.0 or newer; both Codis and Valkey's own migration are
    /// then measured with it, in turns
    #[arg(long)]
    valkey: Option<PathBuf>,
    /// Number of keys of 100 bytes to migrate; they are in half of the slots
    #[arg(long, default_value_t = 500_000)]
    keys: usize,
    /// Number of migrations there and back
    #[arg(long, default_value_t = 3)]
    rounds: usize,
    /// Requests per second of all clients together
    #[arg(long, default_value_t = 2700)]
    rate: u32,
    /// Settings of the product as NAME=VALUE, as for `codis-admin config set`
    #[arg(long, value_name = "NAME=VALUE")]
    set: Vec<String>,
    /// Number of elements in the large hash and in the large list
    #[arg(long, default_value_t = 1_000_000)]
    elements: usize,
    /// Size of the large string in bytes
    #[arg(long, default_value_t = 256 << 20)]
    string_bytes: usize,
    /// What to measure
    #[arg(long, value_delimiter = ',', default_value = "speed,clients,large")]
    parts: Vec<Part>,
}

#[derive(Debug, Clone, Copy, ValueEnum)]
enum Part {
    /// Keys per second
    Speed,
    /// Latencies of clients
    Clients,
    /// Latencies of clients while large keys move; must be the last part
    Large,
}

/// How long clients are measured without a move.
const IDLE: Duration = Duration::from_secs(3);

/// The number of programs that keep the cores busy during migrations.
const BUSY: usize = 2;

fn main() {
    let options = Options::parse();
    println!("# Moves of slots\n\n{}.\n", describe_machine(&[]));
    let cluster = Cluster::start(&options);
    let valkey = options.valkey.as_deref().map(|valkey| ValkeyCluster::start(valkey, options.keys));
    let mut services: Vec<(&str, &dyn Service)> = vec![("Codis", &cluster)];
    services.extend(valkey.as_ref().map(|valkey| ("Valkey", valkey as &dyn Service)));
    for part in &options.parts {
        match part {
            Part::Speed => measure_speed(&services, &options),
            Part::Clients => measure_clients(&services, &options),
            Part::Large => large::measure(&cluster, &options),
        }
    }
    println!("\n{}", cluster.slowest_barrier());
}

/// Measures keys per second, in turns, on an idle and on a busy machine.
fn measure_speed(services: &[(&str, &dyn Service)], options: &Options) {
    println!("## {} keys of 100 bytes, no clients: keys/s\n", options.keys);
    println!("| the machine | Codis | Valkey | ratio |\n|---|--:|--:|--:|");
    for busy in [0, BUSY] {
        let _busy = Busy::start(busy);
        let mut speeds = vec![Vec::new(); services.len()];
        for round in 0..2 * options.rounds {
            for ((_, service), speeds) in services.iter().zip(&mut speeds) {
                speeds.push(options.keys as f64 / service.move_to(1 - round % 2).as_secs_f64());
            }
        }
        let machine = if busy == 0 { "quiet".to_owned() } else { format!("{busy} busy programs") };
        match speeds.into_iter().map(median_of).collect::<Vec<_>>()[..] {
            [ours, theirs] => {
                println!("| {machine} | {ours:.0} | {theirs:.0} | {:.2} |", ours / theirs);
            }
            [ours, ..] => println!("| {machine} | {ours:.0} | | |"),
            [] => {}
        }
    }
    println!();
}

/// Measures the effect of the same migrations on clients, until the old copies are removed.
fn measure_clients(services: &[(&str, &dyn Service)], options: &Options) {
    println!("## The same with {} clients, {} requests/s together\n", clients::COUNT, options.rate);
    clients::head();
    let mut ratios = vec![Vec::new(); services.len()];
    for round in 0..2 * options.rounds {
        for ((name, service), ratios) in services.iter().zip(&mut ratios) {
            let idle = Paced::start(*service, options, || std::thread::sleep(IDLE));
            idle.row(&format!("{name}, no move"), None);
            let mut took = Duration::ZERO;
            let seen = Paced::start(*service, options, || took = service.move_to(1 - round % 2));
            seen.row(&format!("{name}, a move"), Some(options.keys as f64 / took.as_secs_f64()));
            ratios.push(seen.ms(0.99) / idle.ms(0.99));
        }
    }
    println!();
    for ((name, _), ratios) in services.iter().zip(ratios) {
        println!("{name}: p99 is {:.2} times that without a move (median).", median_of(ratios));
    }
    println!();
}

/// Writes keys of 100 bytes until the server has accepted `count` of them. Returns their names.
fn fill(server: &Redis, mut names: impl Iterator<Item = String>, count: usize) -> Arc<Vec<String>> {
    let (mut client, value) = (server.client(), "x".repeat(100));
    let mut accepted = Vec::new();
    while accepted.len() < count {
        let next: Vec<String> = names.by_ref().take((count - accepted.len()).min(1000)).collect();
        assert!(!next.is_empty(), "the server has refused keys");
        let bytes: Vec<u8> = next.iter().flat_map(|name| encode(&["SET", name, &value])).collect();
        client.send(&bytes);
        accepted.extend(next.into_iter().filter(|_| client.read() == Value::ok()));
    }
    Arc::new(accepted)
}

/// Threads that only use CPU time.
struct Busy(Arc<AtomicBool>);

impl Busy {
    fn start(count: usize) -> Self {
        let stop = Arc::<AtomicBool>::default();
        for _ in 0..count {
            let stop = Arc::clone(&stop);
            std::thread::spawn(move || while !stop.load(SeqCst) {});
        }
        Self(stop)
    }
}

impl Drop for Busy {
    fn drop(&mut self) {
        self.0.store(true, SeqCst);
    }
}
