//! `codis-loadtest cluster`.

use super::output::{Failure, print, print_aside};
use crate::cluster::{Addresses, Cluster, ClusterError, ClusterOptions, Node, Ports, Programs};
use clap::Args;
use std::fmt::Write as _;
use std::path::{Path, PathBuf};
use std::process::ExitCode;
use std::sync::Arc;
use std::sync::atomic::AtomicBool;
use std::sync::atomic::Ordering::Relaxed;
use std::time::{Duration, Instant};

const EXAMPLES: &str = "\
Examples:
  codis-loadtest cluster
  codis-loadtest cluster --members 0 --proxy-port 19000
  codis-loadtest cluster --members 3 --proxies 2 --groups 3 --replicas 1
  codis-loadtest cluster --json | jq -r '.proxies[].address'

The cluster ends with Ctrl-C or with the process that started it, and leaves nothing behind. With
--replicas, a Redis server that dies is restarted after 10 seconds. If any other process ends by
itself, the whole cluster is stopped.

Exit codes: 0 ended by a signal, 1 something did not start or ended by itself, 2 invalid command
line.";

/// The parts of a cluster, for every command that starts one.
#[derive(Debug, Clone, Args)]
pub(super) struct Parts {
    /// Members of the metadata group; with 0, the first proxy has an embedded one
    #[arg(long, default_value_t = 1, value_parser = clap::value_parser!(u32).range(..=9))]
    members: u32,
    /// Proxies
    #[arg(long, default_value_t = 1, value_parser = clap::value_parser!(u32).range(1..=64))]
    proxies: u32,
    /// Shards per proxy
    #[arg(long, default_value_t = 1, value_parser = clap::value_parser!(u32).range(1..=64))]
    shards: u32,
    /// Groups of Redis servers; the slots are split evenly between them
    #[arg(long, default_value_t = 2, value_parser = clap::value_parser!(u32).range(1..=256))]
    groups: u32,
    /// Replicas per group
    #[arg(long, default_value_t = 0, value_parser = clap::value_parser!(u32).range(0..=8))]
    replicas: u32,
    /// Folder of codis-proxy, codis-meta and codis-admin; by default that of this program
    #[arg(long, value_name = "FOLDER")]
    bin_dir: Option<PathBuf>,
    /// Program to run as Redis server
    #[arg(long, value_name = "PROGRAM", default_value = "redis-server")]
    redis_server: PathBuf,
    /// Folder for all files, empty or new; a temporary one by default
    #[arg(long)]
    folder: Option<PathBuf>,
    /// Keep the folder at the end
    #[arg(long)]
    keep: bool,
}

impl Parts {
    /// The options of the requested cluster.
    pub(super) fn options(&self, persistent: bool, ports: Ports) -> ClusterOptions {
        let mut programs = Programs::in_folder(self.bin_dir.as_deref());
        programs.redis_server.clone_from(&self.redis_server);
        ClusterOptions {
            members: self.members as usize,
            proxies: self.proxies as usize,
            shards: self.shards as usize,
            groups: self.groups as usize,
            replicas: self.replicas as usize,
            persistent,
            product: "codis-demo".to_owned(),
            proxy_config: String::new(),
            ports,
            programs,
            folder: self.folder.clone(),
            keep: self.keep,
        }
    }
}

/// The options of `cluster`.
#[derive(Debug, Args)]
#[command(after_help = EXAMPLES)]
pub(super) struct Options {
    #[command(flatten)]
    parts: Parts,
    /// Make servers write every change to a file before they reply
    #[arg(long)]
    persistent: bool,
    /// Port of the first proxy, if it is free
    #[arg(long, value_name = "PORT")]
    proxy_port: Option<u16>,
    /// Port of its admin pages, if it is free
    #[arg(long, value_name = "PORT")]
    admin_port: Option<u16>,
    /// Port of the first member, if it is free
    #[arg(long, value_name = "PORT")]
    member_port: Option<u16>,
    /// Print the addresses as JSON, on one line
    #[arg(long)]
    json: bool,
}

/// How long a dead Redis server stays down if its group has replicas.
const AWAY: Duration = Duration::from_secs(10);

pub(super) fn execute(options: &Options) -> Result<ExitCode, Failure> {
    let stopped = stopped_by_signals()?;
    let Options { proxy_port, admin_port, member_port, .. } = *options;
    let ports = Ports { proxy: proxy_port, admin: admin_port, member: member_port };
    let wanted = options.parts.options(options.persistent, ports);
    let mut cluster = Cluster::start(&wanted).map_err(Failure::of)?;
    let addresses = cluster.addresses();
    if options.json {
        print(serde_json::to_string(&addresses).map_err(Failure::of)?);
    } else {
        let text = text(&addresses, cluster.admin_program());
        print(format_args!("{}{}", taken(&ports, &addresses), text.trim_end()));
    }
    let mut away: Vec<(usize, Instant)> = Vec::new();
    while !stopped.load(Relaxed) {
        if options.parts.replicas > 0 {
            look_after_servers(&mut cluster.servers, &mut away, &stopped).map_err(Failure::of)?;
        }
        let ended = cluster.nodes().find_map(|node| Some((node.name().to_owned(), node.end()?)));
        // A signal from the terminal reaches all processes, so they may have ended for that reason.
        if let Some((name, how)) = ended.filter(|_| !stopped.load(Relaxed)) {
            return Err(Failure(format!("{name}: {how}")));
        }
        std::thread::sleep(Duration::from_millis(50));
    }
    Ok(ExitCode::SUCCESS)
}

/// Restarts servers some time after they have died. `away` has the dead ones, with their time of
/// death.
fn look_after_servers(
    servers: &mut [Node],
    away: &mut Vec<(usize, Instant)>,
    stopped: &AtomicBool,
) -> Result<(), ClusterError> {
    for (number, server) in servers.iter_mut().enumerate() {
        if server.end().is_some() && !stopped.load(Relaxed) {
            server.kill();
            away.push((number, Instant::now()));
            print_aside(format_args!(
                "{} has died: its group goes on, and it starts again in {} s",
                server.name(),
                AWAY.as_secs()
            ));
        }
    }
    if let Some(place) = away.iter().position(|(_, since)| since.elapsed() >= AWAY) {
        let (number, _) = away.remove(place);
        servers[number].start_again()?;
        print_aside(format_args!("{} runs again", servers[number].name()));
    }
    Ok(())
}

/// A flag that is set when a signal asks the program to stop.
pub(super) fn stopped_by_signals() -> Result<Arc<AtomicBool>, Failure> {
    let stopped = Arc::new(AtomicBool::new(false));
    let signals =
        [signal_hook::consts::SIGINT, signal_hook::consts::SIGTERM, signal_hook::consts::SIGHUP];
    for signal in signals {
        signal_hook::flag::register(signal, Arc::clone(&stopped)).map_err(Failure::of)?;
    }
    Ok(stopped)
}

/// One line for each requested port that another program uses.
fn taken(ports: &Ports, addresses: &Addresses) -> String {
    let first = addresses.proxies.first();
    let parts = [
        (ports.proxy, "the proxy", first.map(|proxy| proxy.address.as_str())),
        (ports.admin, "its admin port", first.map(|proxy| proxy.admin.as_str())),
        (ports.member, "the metadata group", addresses.members.first().map(String::as_str)),
    ];
    let mut out = String::new();
    for (wished, what, given) in parts {
        if let (Some(wished), Some(given)) = (wished, given)
            && port_of(given) != wished.to_string()
        {
            // Writing to a String cannot fail.
            let _ = writeln!(
                out,
                "port {wished} is taken by another program: {what} listens on {given}"
            );
        }
    }
    out
}

fn port_of(address: &str) -> &str {
    address.rsplit(':').next().unwrap_or_default()
}

fn text(addresses: &Addresses, admin: &Path) -> String {
    let mut out = String::new();
    for proxy in &addresses.proxies {
        let process = proxy.process.unwrap_or_default();
        let _ = writeln!(
            out,
            "proxy    {} (admin http://{}, process {process})",
            proxy.address, proxy.admin
        );
    }
    for member in &addresses.members {
        let _ = writeln!(out, "meta     {member}");
    }
    if let Some(member) = addresses.members.first() {
        let _ = writeln!(out, "page     http://{member}/");
    }
    let mut number = 0;
    for group in &addresses.groups {
        let _ = writeln!(
            out,
            "group {:2} slots {} to {}",
            group.gid, group.first_slot, group.last_slot
        );
        for (rank, server) in group.servers.iter().enumerate() {
            number += 1;
            let role = if rank == 0 { "master" } else { "replica" };
            let _ = writeln!(out, "  server {number} {server} ({role})");
        }
    }
    let _ = writeln!(out, "files in {}", addresses.folder.display());
    if let Some(proxy) = addresses.proxies.first() {
        out += &what_to_try(port_of(&proxy.address), &proxy.admin, addresses, admin);
    }
    out += "\nPress Ctrl-C to stop the cluster.\n";
    out
}

fn what_to_try(port: &str, pages: &str, addresses: &Addresses, admin: &Path) -> String {
    let (members, admin) = (addresses.members.join(","), admin.display());
    let last = addresses.groups.len();
    let master = addresses.groups.first().filter(|group| group.servers.len() > 1);
    let failover = master.map_or_else(String::new, |group| {
        format!(
            "\nKill a master, and continue writing:
  kill -9 $(redis-cli -p {} INFO server | sed -n 's/^process_id:\\([0-9]*\\).*/\\1/p')
  {admin} watch
",
            port_of(&group.servers[0])
        )
    });
    format!(
        "
Things to try in another terminal:
  redis-cli -p {port} SET hello world
  redis-cli -p {port} MGET hello apple pear
  redis-cli -p {port} SLOWLOG GET
  redis-benchmark -p {port} -q -t get,set -P 16 -r 100000
  curl http://{pages}/metrics

  export CODIS_META={members}
  {admin} status
  {admin} group list
  {admin} slots migrate --beg 0 --end 15 --gid {last} --wait
  {admin} slots status
  {admin} proxy list
{failover}"
    )
}

#[cfg(test)]
mod tests {
    use super::{Addresses, Ports, taken};
    use crate::cluster::ProxyAddress;

    #[test]
    fn a_port_in_use_is_reported_with_its_replacement() {
        let proxy = ProxyAddress {
            address: "127.0.0.1:20000".to_owned(),
            admin: "127.0.0.1:11080".to_owned(),
            process: None,
        };
        let members = vec!["127.0.0.1:18080".to_owned()];
        let addresses =
            Addresses { folder: "/f".into(), proxies: vec![proxy], members, groups: Vec::new() };
        let wished = Ports { proxy: Some(19000), admin: Some(11080), member: None };
        let said = taken(&wished, &addresses);
        assert_eq!(
            said,
            "port 19000 is taken by another program: the proxy listens on 127.0.0.1:20000\n"
        );
    }
}
