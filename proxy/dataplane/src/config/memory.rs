//! The memory that the process may use. Limits in percent refer to it.

use super::ProxyConfig;
use std::sync::OnceLock;

impl ProxyConfig {
    /// `maxmemory_clients` in bytes; `None` if there is no limit.
    #[must_use]
    pub fn clients_bytes_max(&self) -> Option<u64> {
        static USABLE: OnceLock<u64> = OnceLock::new();
        self.maxmemory_clients.of(*USABLE.get_or_init(usable_bytes))
    }
}

/// The machine's memory, or the limit of the control group (a container, a systemd unit) if that is
/// lower.
fn usable_bytes() -> u64 {
    let system = rustix::system::sysinfo();
    let machine = system.totalram as u64 * u64::from(system.mem_unit);
    let read = |path: &str| std::fs::read_to_string(path).ok();
    let groups = read("/proc/self/cgroup").unwrap_or_default();
    group_limit(&groups, read).map_or(machine, |limit| limit.min(machine))
}

/// The lowest memory limit of a process's control groups and their parents. `groups` is the content
/// of /proc/self/cgroup.
fn group_limit(groups: &str, read: impl Fn(&str) -> Option<String>) -> Option<u64> {
    let files = groups.lines().filter_map(|line| {
        let (kinds, path) = line.split_once(':')?.1.split_once(':')?;
        match kinds {
            "" => Some(("/sys/fs/cgroup", path, "memory.max")),
            kinds if kinds.split(',').any(|kind| kind == "memory") => {
                Some(("/sys/fs/cgroup/memory", path, "memory.limit_in_bytes"))
            }
            _ => None,
        }
    });
    let limits = files.flat_map(|(root, path, file)| {
        let around = std::path::Path::new(path).ancestors().filter_map(std::path::Path::to_str);
        let read = &read;
        // Without a limit, the file contains "max" or a number larger than any machine's memory.
        around.filter_map(move |path| {
            let path = path.trim_end_matches('/');
            read(&format!("{root}{path}/{file}"))?.trim().parse().ok()
        })
    });
    limits.min()
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn the_lowest_limit_of_all_enclosing_cgroups_applies() {
        let files = |path: &str| {
            let text = match path {
                "/sys/fs/cgroup/a/b/memory.max" => "max\n",
                "/sys/fs/cgroup/a/memory.max" => "2000000\n",
                "/sys/fs/cgroup/memory.max" => "3000000\n",
                "/sys/fs/cgroup/memory/old/memory.limit_in_bytes" => "1000000\n",
                _ => return None,
            };
            Some(text.to_owned())
        };
        assert_eq!(group_limit("0::/a/b\n", files), Some(2_000_000));
        assert_eq!(group_limit("0::/\n", files), Some(3_000_000));
        assert_eq!(group_limit("5:cpu:/old\n4:pids,memory:/old\n0::/x\n", files), Some(1_000_000));
        assert_eq!(group_limit("5:cpu:/old\n", files), None);
        assert_eq!(group_limit("", files), None);
    }
}
