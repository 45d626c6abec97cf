//! Compatibility with Codis 3.2: recognizes the flags of its codis-admin, and names the command to
//! use here.

pub(crate) mod topom;

use std::ffi::OsString;

/// Flags of Codis's codis-admin with the command to use here. A command line had several of them,
/// so the most specific come first.
const FLAGS: &[(&str, &str)] = &[
    ("--create-group", "group create --gid N"),
    ("--remove-group", "group remove --gid N"),
    ("--list-group", "group list"),
    ("--group-status", "group list"),
    ("--group-add", "group add --gid N --addr HOST:PORT"),
    ("--group-del", "group del --gid N --addr HOST:PORT"),
    ("--replica-groups", "group replica-reads --gid N --addr HOST:PORT --enabled true"),
    ("--promote-server", "group promote --gid N --addr HOST:PORT"),
    ("--sync-action", "group sync --addr HOST:PORT"),
    (
        "--slots-assign",
        "slots assign --beg N --end N --gid N, or: codis-admin slots offline --beg N --end N",
    ),
    ("--slots-status", "slots list"),
    (
        "--slot-action",
        "slots migrate --beg N --end N --gid N, or: --from-gid N --to-gid N --count N; slots \
         cancel, pause, resume, status",
    ),
    ("--rebalance", "slots rebalance"),
    ("--create-proxy", "proxy add --addr HOST:PORT"),
    ("--online-proxy", "proxy add --addr HOST:PORT"),
    ("--list-proxy", "proxy list"),
    ("--proxy-status", "proxy list"),
    ("--remove-proxy", "proxy remove --token T"),
    ("--sentinel-add", "sentinel add --addr HOST:PORT"),
    ("--sentinel-del", "sentinel del --addr HOST:PORT"),
    ("--sentinel-resync", "sentinel resync"),
    ("--config-dump", "meta backup FILE"),
    ("--config-restore", "meta restore FILE"),
    ("--dashboard-list", "status"),
    ("--dashboard", "--meta=HOST:PORT[,...] status"),
];

/// Flags without an equivalent here, and why.
const GONE: &[(&str, &str)] = &[
    ("--reinit-proxy", "proxies apply every change automatically"),
    ("--resync-group", "proxies apply every change automatically"),
    ("--remove-lock", "the metadata group needs no lock, and leaves none behind"),
    ("--zookeeper", "the metadata group replaces ZooKeeper"),
    ("--etcd", "the metadata group replaces etcd"),
    ("--proxy", "ask the proxy itself on its admin_addr, or: codis-admin proxy list"),
];

/// The hint for a command line with flags of Codis's codis-admin.
pub(crate) fn advice(args: impl IntoIterator<Item = OsString>) -> Option<String> {
    let typed: Vec<String> =
        args.into_iter().map(|arg| arg.to_string_lossy().into_owned()).collect();
    // This command has a --dashboard of its own.
    if typed.iter().any(|arg| arg == "adopt") {
        return None;
    }
    let typed = |flag: &str| {
        typed.iter().any(|arg| {
            arg.strip_prefix(flag).is_some_and(|rest| rest.is_empty() || rest.starts_with('='))
        })
    };
    let found = FLAGS.iter().find(|(flag, _)| typed(flag));
    let renamed = found.map(|(flag, command)| {
        format!("{flag} is a flag of Codis's codis-admin. Here it is: codis-admin {command}")
    });
    let gone = || {
        GONE.iter().find(|(flag, _)| typed(flag)).map(|(flag, why)| {
            format!("{flag} is a flag of Codis's codis-admin that is not needed here: {why}")
        })
    };
    // --dashboard only gave the address, so any other flag is more useful for the hint.
    match found {
        Some((flag, _)) if *flag != "--dashboard" => renamed,
        _ => gone().or(renamed),
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::cli::Cli;
    use clap::CommandFactory;

    fn advice_for(line: &str) -> Option<String> {
        advice(line.split_whitespace().map(OsString::from))
    }

    #[test]
    fn a_codis_flag_is_answered_with_the_equivalent_command() {
        let advice = advice_for("--dashboard=127.0.0.1:18080 --create-group --gid=1").expect("one");
        assert!(advice.ends_with("codis-admin group create --gid N"), "{advice}");
        let advice = advice_for("--dashboard=127.0.0.1:18080").expect("one");
        assert!(advice.contains("--meta=HOST:PORT"), "{advice}");
        let advice = advice_for("--dashboard=a:1 --online-proxy --addr=b:2").expect("one");
        assert!(advice.ends_with("proxy add --addr HOST:PORT"), "{advice}");
        let advice = advice_for("--dashboard=a:1 --reinit-proxy --all").expect("one");
        assert!(advice.contains("not needed here"), "{advice}");
    }

    #[test]
    fn current_commands_are_left_alone() {
        assert_eq!(advice_for("proxy remove --token=a --force --confirm"), None);
        assert_eq!(advice_for("group list"), None);
    }

    #[test]
    fn no_current_flag_is_mistaken_for_an_old_one() {
        fn check(command: &clap::Command) {
            for long in command.get_arguments().filter_map(clap::Arg::get_long) {
                let typed = [command.get_name().into(), format!("--{long}").into()];
                assert_eq!(advice(typed), None);
            }
            command.get_subcommands().for_each(check);
        }
        check(&Cli::command());
    }
}
