//! The kinds of servers (Redis, Valkey, Codis's own): where they report their version, which of
//! them `group add` accepts, and which can replicate from which.
//!
//! A replica that needs a full sync drops its data, and then reads the snapshot that its master
//! writes. An older release may not know the snapshot's format. The replica is then left empty, and
//! requests another snapshot every few seconds. So releases are compared before a server is told to
//! follow. A release that is newer than the table shows its format in the values that DUMP
//! or FUNCTION DUMP returns. A server always reads what an older release of its kind writes.
//!
//! The proxy does not tell kinds apart. It needs only their commands, which
//! `proxy/commands/classes.rs` lists. The table of their releases and RDB versions is
//! in `common/replication/src/rdb/kind.rs`.

use codis_conventions::info::{Info, Process};
use codis_replication::rdb::{Release, SHARED_VERSION_MAX, Vendor, reads};

use codis_problems::{Problem, Reason, problem, reason};

use crate::Unfit;
use crate::server::Observation;

/// The oldest supported release of Redis.
const VERSION_MIN: (u32, u32) = (5, 0);

/// The oldest supported release of Codis's own servers, on which the scripts that move keys work.
const VERSION_CODIS_MIN: (u32, u32) = (3, 2);

/// From this release on, Valkey writes the shared version for older replicas and for Redis.
const VALKEY_ADAPTS: Release = (9, 1);

/// The release in a version such as `7.2.4`.
pub(crate) fn release(version: &str) -> Option<Release> {
    let mut numbers = version.split('.').map(|number| number.parse().ok());
    Some((numbers.next()??, numbers.next().flatten().unwrap_or(0)))
}

/// A server's vendor, and its version there.
pub(crate) fn reported(info: &Info) -> Option<(&'static Vendor, &str)> {
    let version = |vendor: &Vendor| info.process.versions.get(vendor.release_field);
    Vendor::ALL.into_iter().find_map(|vendor| Some((vendor, version(vendor)?.as_str())))
}

/// Refuses a process that cannot be in any group, because of its kind or mode.
pub(crate) fn refuse_other_kind(addr: &str, process: &Process) -> Result<(), Unfit> {
    let (mode, server) = (process.mode.as_deref(), addr.to_owned());
    Err(if mode == Some("sentinel") {
        Unfit::Sentinel(server)
    } else if mode == Some("cluster") || process.is_cluster == Some(true) {
        Unfit::Cluster(server)
    } else if process.codis_version.is_some() {
        Unfit::Proxy(server)
    } else if process.pika_version.is_some() {
        Unfit::Pika(server)
    } else {
        return Ok(());
    })
}

/// Refuses a server that cannot be in any group, because of its kind, mode or release.
pub(crate) fn refuse_unsupported(addr: &str, seen: &Observation) -> Result<(), Unfit> {
    refuse_other_kind(addr, &seen.info.process)?;
    let version = seen.version().unwrap_or_default();
    let least = if seen.codis { VERSION_CODIS_MIN } else { VERSION_MIN };
    if release(version).is_none_or(|release| release < least) {
        let (server, version) = (addr.to_owned(), version.to_owned());
        return Err(Unfit::Old { server, version, least: VERSION_MIN });
    }
    Ok(())
}

/// A warning about a server that is older than all others.
pub(crate) fn note_of_age(server: &str, seen: &Observation) -> Option<Problem> {
    let version = seen.version().unwrap_or_default();
    let old = release(version).is_none_or(|release| release < VERSION_MIN);
    old.then(|| problem!(ServerOld { server, version }))
}

/// The program that a server runs.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
struct Program {
    kind: &'static Vendor,
    release: Release,
    /// The RDB version of the values that DUMP returns.
    dumps: Option<u16>,
}

impl Program {
    /// `None` if the server does not report it.
    fn of(seen: &Observation) -> Option<Program> {
        let (kind, version) = reported(&seen.info)?;
        Some(Program { kind, release: release(version)?, dumps: seen.dump_format })
    }

    /// The RDB version that it writes, which is also the newest one that it reads.
    fn format(self) -> u16 {
        let known = self.kind.versions.iter().rev().find(|(first, _)| *first <= self.release);
        known.map_or(0, |(_, format)| *format).max(self.dumps.unwrap_or(0))
    }

    fn writes_for(self, replica: Program) -> u16 {
        let adapts = *self.kind == Vendor::VALKEY && self.release >= VALKEY_ADAPTS;
        if adapts && replica.format() < self.format() { SHARED_VERSION_MAX } else { self.format() }
    }

    fn name(self) -> String {
        format!("{} {}.{}", self.kind.name, self.release.0, self.release.1)
    }
}

/// The RDB version that the table has for a vendor's release.
pub(crate) fn listed_format(vendor: &str, version: &str) -> Option<u16> {
    let kind = Vendor::ALL.into_iter().find(|it| it.name == vendor)?;
    Some(Program { kind, release: release(version)?, dumps: None }.format())
}

/// Whether a server can read the snapshots of another one. True if a version is not reported.
#[must_use]
pub fn can_follow(replica: &Observation, master: &Observation) -> bool {
    can_read(replica, master, Program::writes_for)
}

/// Whether `target` reads the values of `source` as they are. True if a version is not reported.
#[must_use]
pub fn can_restore(target: &Observation, source: &Observation) -> bool {
    can_read(target, source, |source, _| source.format())
}

/// `format` is the version that the writer uses for the reader.
fn can_read(
    reader: &Observation,
    writer: &Observation,
    format: fn(Program, Program) -> u16,
) -> bool {
    let Some((reader, writer)) = Program::of(reader).zip(Program::of(writer)) else {
        return true;
    };
    let is_as_new = reader.kind == writer.kind && reader.release >= writer.release;
    is_as_new || reads(reader.format(), format(writer, reader))
}

/// Why the server at `address` cannot replicate from its master. `None` if it can, or does not
/// report its version.
pub(crate) fn unreadable(
    (address, replica): (&str, &Observation),
    (master_address, master): (&str, &Observation),
) -> Option<Reason> {
    if can_follow(replica, master) {
        return None;
    }
    let (replica, master) = (Program::of(replica)?, Program::of(master)?);
    let (release, newer) = (replica.name(), master.name());
    Some(reason!(Unreadable { server: address, release, master: master_address, newer }))
}

#[cfg(test)]
mod tests {
    use super::*;

    fn facts(version: &str) -> Observation {
        match version.strip_prefix('v') {
            Some(own) => {
                Observation::of_info(&format!("redis_version:7.2.4\r\nvalkey_version:{own}\r\n"))
            }
            None => Observation::of_info(&format!("redis_version:{version}\r\n")),
        }
    }

    #[test]
    fn keys_move_only_to_a_server_that_can_read_them() {
        for (target, source, can) in [
            ("7.0.15", "6.2.14", true),
            ("6.0.20", "6.2.14", true),
            ("6.2.14", "7.0.15", false),
            ("v9.1.0", "7.0.15", true),
            ("7.2.4", "v9.1.0", false),
        ] {
            assert_eq!(can_restore(&facts(target), &facts(source)), can, "{source} to {target}");
        }
    }

    #[test]
    fn a_server_follows_a_master_only_if_it_can_read_its_snapshots() {
        for (replica, master, can) in [
            ("7.0.15", "7.0.4", true),
            ("7.2.1", "6.2.0", true),
            ("6.0.9", "6.2.14", true),
            ("6.2.14", "7.0.0", false),
            ("7.0.15", "7.2.0", false),
            ("3.2.11", "4.0.0", false),
            ("8.4.0", "8.6.1", false),
            ("9.9.9", "8.6.1", true),
            ("v8.1.4", "7.2.5", true),
            ("v8.0.0", "v8.1.0", true),
            ("7.2.5", "v8.1.0", true),
            ("v9.0.0", "v8.1.0", true),
            ("v8.1.0", "v9.0.3", false),
            ("v8.1.0", "v9.1.0", true),
            ("7.2.5", "v9.1.0", true),
            ("7.0.15", "v9.1.0", false),
            ("8.0.0", "v9.0.0", false),
            ("v8.1.0", "7.4.0", false),
            ("v9.1.0", "7.4.0", false),
            ("v9.1.0", "v9.0.0", true),
        ] {
            let why = unreadable(("a:1", &facts(replica)), ("b:2", &facts(master)));
            assert_eq!(why.is_none(), can, "{replica} of {master}: {why:?}");
        }
    }

    #[test]
    fn a_release_newer_than_the_tables_is_recognized_by_its_dumps() {
        let newer = |dumps: u16| {
            let value = [&b"\0\x017"[..], &dumps.to_le_bytes(), &[0; 8]].concat();
            let format = codis_replication::payload::version(&value).expect("it is long enough");
            Observation { dump_format: Some(format), ..facts("99.0.0") }
        };
        let why =
            |replica: Observation, master| unreadable(("a:1", &replica), ("b:2", &newer(master)));
        assert_eq!(why(facts("8.6.0"), 13), None);
        assert!(why(facts("8.6.0"), 14).is_some());
        assert_eq!(why(newer(14), 14), None);
        assert_eq!(why(facts("99.0.1"), 14), None, "an empty server has nothing to dump");
        assert_eq!(codis_replication::payload::version(b"short"), None);
    }

    #[test]
    fn the_refusal_to_follow_names_both_releases() {
        let why = unreadable(("a:1", &facts("7.0.15")), ("b:2", &facts("v8.1.0")));
        let why = why.expect("it cannot be read");
        let why = why.to_string();
        assert!(why.contains("a:1 runs Redis 7.0") && why.contains("b:2 (Valkey 8.1)"), "{why}");
        assert_eq!(unreadable(("a:1", &facts("")), ("b:2", &facts("7.0.0"))), None);
    }

    #[test]
    fn old_codis_servers_are_accepted_but_other_old_servers_and_pika_are_not() {
        for (info, codis, words) in [
            ("redis_version:5.0.0", false, None),
            ("redis_version:4.0.14", false, Some("5.0 or newer")),
            ("redis_version:3.2.11", false, Some("Codis 3.1")),
            ("redis_version:3.2.11", true, None),
            ("redis_version:2.8.21", true, Some("Codis 3.1")),
            ("redis_version:8.0.2", true, None),
            ("", true, Some("upgrade it")),
            ("pika_version:3.5.5\r\nredis_version:7.0.0", true, Some("Pika")),
        ] {
            let seen = Observation { codis, ..Observation::of_info(info) };
            let refusal = refuse_unsupported("10.0.0.1:6379", &seen).err().map(|it| it.to_string());
            assert_eq!(refusal.is_some(), words.is_some(), "{info:?} {codis}: {refusal:?}");
            assert!(
                words.is_none_or(|words| refusal.unwrap_or_default().contains(words)),
                "{info}"
            );
        }
        let old = Observation { codis: true, ..Observation::of_info("redis_version:3.2.11") };
        assert!(note_of_age("a:1", &old).is_some_and(|note| note.text.contains("3.2.11")));
        let new = Observation::of_info("redis_version:7.0.0");
        assert_eq!(note_of_age("a:1", &new), None);
    }

    #[test]
    fn the_mode_is_read_under_the_names_of_redis_and_of_valkey() {
        for field in ["redis_mode", "server_mode"] {
            for (mode, words) in [("sentinel", "is a sentinel"), ("cluster", "in cluster mode")] {
                let seen = Observation::of_info(&format!("{field}:{mode}"));
                assert!(
                    refuse_unsupported("a:1", &seen).expect_err(mode).to_string().contains(words),
                    "{field}"
                );
            }
        }
    }
}
