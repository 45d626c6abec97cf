//! The limit on open files, and how many connections it allows.

use codis_dataplane::config::{ProxyConfig, SetError};
use rustix::io::fcntl_dupfd_cloexec;
use rustix::process::{Resource, Rlimit, getrlimit, setrlimit};
use std::os::fd::RawFd;

/// Descriptors for logs, rings, listeners and admin pages.
const OF_PROCESS: u64 = 512;

/// Descriptors of a shard for the server connections that its clients share.
const OF_SHARD: u64 = 128;

/// Descriptors for an embedded member: its log, and connections of other members, proxies and
/// clients that have not logged in.
const OF_MEMBER: u64 = 1024;

/// The most descriptors that [`prepare_table`] makes room for.
const TABLE_MAX: u64 = 1 << 20;

/// How to raise the limit.
const RAISE: &str = "raise it (ulimit -n, or LimitNOFILE in the systemd unit)";

/// Raises the limit to the highest that the system allows. If the process may raise that too, it
/// becomes at least `asked` (`--ulimit`), or else what the settings need.
///
/// # Errors
/// A sentence: the limit stays below `asked`.
pub fn raise(asked: Option<u64>, config: &ProxyConfig, shards: usize) -> Result<(), String> {
    let wanted = asked.unwrap_or_else(|| needed(config, shards));
    let hard = getrlimit(Resource::Nofile).maximum;
    for limit in [hard.map(|hard| hard.max(wanted)), hard] {
        if setrlimit(Resource::Nofile, Rlimit { current: limit, maximum: limit }).is_ok() {
            break;
        }
    }
    match (asked, getrlimit(Resource::Nofile).current) {
        (Some(asked), Some(limit)) if limit < asked => Err(format!(
            "the limit on open files is {limit}, and --ulimit={asked} asks for more: {RAISE}, or \
             lower --ulimit"
        )),
        _ => Ok(()),
    }
}

/// Lowers `proxy_max_clients` and `backend_dedicated_max` to what the limit allows. Returns a
/// warning if they were higher.
pub fn fit(config: &mut ProxyConfig, shards: usize) -> Option<String> {
    fit_in(getrlimit(Resource::Nofile).current?, config, shards)
}

/// Makes the kernel's table of descriptors large enough for all connections that `config` allows,
/// at 8 bytes each.
///
/// The table would otherwise double again and again during the first flood of connections. In a
/// process with several threads, each doubling stops the accepting shard for tens of milliseconds.
///
/// # Errors
/// The system's error. The table then grows when it is needed.
pub fn prepare_table(config: &ProxyConfig, shards: usize) -> std::io::Result<()> {
    let limit = getrlimit(Resource::Nofile).current.unwrap_or(u64::MAX);
    let highest = needed(config, shards).min(limit).min(TABLE_MAX).saturating_sub(1);
    // The table never shrinks, so the copy can be closed at once.
    fcntl_dupfd_cloexec(std::fs::File::open("/")?, highest as RawFd)?;
    Ok(())
}

/// Checks that the limit allows the connections of `config`, if it has more than `before`.
///
/// # Errors
/// The setting that was raised too far.
pub fn check(before: &ProxyConfig, config: &ProxyConfig, shards: usize) -> Result<(), SetError> {
    let key = if config.proxy_max_clients > before.proxy_max_clients {
        "proxy_max_clients"
    } else if config.backend_dedicated_max > before.backend_dedicated_max {
        "backend_dedicated_max"
    } else {
        return Ok(());
    };
    let needed = needed(config, shards);
    match getrlimit(Resource::Nofile).current {
        Some(limit) if limit < needed => {
            let what = format!(
                "the limit on open files is {limit}, and {needed} are needed: {RAISE}, or lower \
                 proxy_max_clients or backend_dedicated_max"
            );
            Err(SetError::Value(key.into(), what))
        }
        _ => Ok(()),
    }
}

/// How many descriptors the proxy needs when it has all the connections that `config` allows.
fn needed(config: &ProxyConfig, shards: usize) -> u64 {
    let connections = config.proxy_max_clients + shards * config.backend_dedicated_max;
    connections as u64 + reserve(config, shards)
}

/// Descriptors for anything but clients and dedicated server connections.
fn reserve(config: &ProxyConfig, shards: usize) -> u64 {
    let member = if config.meta.embedded { OF_MEMBER } else { 0 };
    OF_PROCESS + shards as u64 * OF_SHARD + member
}

/// The number of clients, and of dedicated connections per shard, that fit into `limit`.
fn shares(limit: u64, config: &ProxyConfig, shards: usize) -> (usize, usize) {
    // A proxy full of clients that cannot reach its servers is useless. If the limit is very low,
    // half of it is for everything else.
    let room = limit.saturating_sub(reserve(config, shards)).max(limit / 2);
    let room = usize::try_from(room).unwrap_or(usize::MAX);
    // A client that blocks needs a second descriptor.
    let dedicated = (shards * config.backend_dedicated_max).min(room / 4);
    let clients = config.proxy_max_clients.min(room - dedicated).max(1);
    let per_shard = room.saturating_sub(clients) / shards.max(1);
    (clients, config.backend_dedicated_max.min(per_shard).max(1))
}

fn fit_in(limit: u64, config: &mut ProxyConfig, shards: usize) -> Option<String> {
    let (clients, dedicated) = shares(limit, config, shards);
    let mut lowered = Vec::new();
    for (key, fits, setting) in [
        ("proxy_max_clients", clients, &mut config.proxy_max_clients),
        ("backend_dedicated_max", dedicated, &mut config.backend_dedicated_max),
    ] {
        if fits < *setting {
            lowered.push(format!("{key} is {fits} instead of {setting}"));
            *setting = fits;
        }
    }
    let lowered = lowered.join(", and ");
    (!lowered.is_empty())
        .then(|| format!("the limit on open files is {limit}, so {lowered}: {RAISE}"))
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn the_table_of_descriptors_has_room_for_all_clients() {
        let config = ProxyConfig::default();
        prepare_table(&config, 1).expect("a descriptor is free");
        let status = std::fs::read_to_string("/proc/self/status").expect("the status");
        let size = status.lines().find_map(|line| line.strip_prefix("FDSize:")).expect("a size");
        let limit = getrlimit(Resource::Nofile).current.unwrap_or(u64::MAX);
        let size: u64 = size.trim().parse().expect("a number");
        assert!(size >= limit.min(config.proxy_max_clients as u64), "{size}");
    }

    #[test]
    fn clients_leave_descriptors_for_servers() {
        let mut config = ProxyConfig::default();
        assert_eq!(shares(524_288, &config, 16), (10_000, 4096));
        assert_eq!(shares(20_000, &config, 4), (10_000, 2244));
        assert_eq!(shares(4096, &config, 4), (2304, 192));
        assert_eq!(shares(64, &config, 4), (24, 2));
        assert_eq!(shares(0, &config, 4), (1, 1));
        config.meta.embedded = true;
        assert_eq!(shares(4096, &config, 4), (1536, 128));
    }

    #[test]
    fn limits_that_do_not_fit_are_lowered_with_a_warning() {
        let mut config = ProxyConfig::default();
        assert_eq!(fit_in(524_288, &mut config, 4), None);
        assert_eq!(
            fit_in(4096, &mut config, 4).as_deref(),
            Some(
                "the limit on open files is 4096, so proxy_max_clients is 2304 instead of 10000, \
                 and backend_dedicated_max is 192 instead of 4096: raise it (ulimit -n, or \
                 LimitNOFILE in the systemd unit)"
            )
        );
        assert_eq!((config.proxy_max_clients, config.backend_dedicated_max), (2304, 192));
        assert!(needed(&config, 4) <= 4096);
        assert_eq!(fit_in(4096, &mut config, 4), None, "it fits");
    }
}
