//! The command line. Each group of commands is defined beside its implementation, in `commands`.

use crate::commands::{
    Apply, BackupCommand, ConfigCommand, CopyOut, Create, GroupCommand, HelmCommand, Import,
    KeysCommand, LossCommand, MaintenanceCommand, MetaCommand, OperationCommand, PlacementCommand,
    ProxyCommand, RiskCommand, Scale, SentinelCommand, SlotsCommand, SpareCommand, StandbyCommand,
    UserCommand, Verify,
};
use clap::{Args, Parser, Subcommand};
use clap_complete::Shell;
use codis_service::flags::STYLES;
use std::path::PathBuf;
use std::time::Duration;

const EXAMPLES: &str = "\
Examples:
  codis-admin status
  codis-admin --meta=10.0.0.1:18080,10.0.0.2:18080,10.0.0.3:18080 group list
  codis-admin create 10.0.1.1:6379 10.0.1.2:6379 10.0.2.1:6379 10.0.2.2:6379 --replicas 1
  CODIS_META=10.0.0.1:18080 CODIS_AUTH=secret codis-admin --json status | jq .epoch

Exit codes: 0 success, 1 failure, 2 invalid command line.";

/// The command line of `codis-admin`.
#[derive(Debug, Parser)]
#[command(
    name = "codis-admin",
    version = codis_service::release::NAME,
    about = "Shows and changes a Codis product through its metadata group",
    after_help = EXAMPLES,
    styles = STYLES,
    max_term_width = 100,
    subcommand_required = true,
    arg_required_else_help = true
)]
pub(crate) struct Cli {
    #[command(flatten)]
    pub(crate) group: Group,

    /// Print JSON for scripts
    #[arg(long, global = true)]
    pub(crate) json: bool,

    #[command(subcommand)]
    pub(crate) command: Command,
}

/// How to reach the metadata group.
#[derive(Debug, Args)]
pub(crate) struct Group {
    /// Members of the metadata group, HOST:PORT each; one running member is enough
    #[arg(
        long,
        value_name = "HOST:PORT,...",
        env = "CODIS_META",
        default_value = "127.0.0.1:18080",
        value_delimiter = ',',
        value_parser = codis_service::address::plain,
        global = true
    )]
    pub(crate) meta: Vec<String>,

    /// The product's password (product_auth). Other users can see the command line, so --auth-file
    /// or the environment variable CODIS_AUTH is safer
    // Not with clap's `env`, because the variable would then conflict with --auth-file.
    #[arg(long, value_name = "TOKEN", global = true)]
    pub(crate) auth: Option<String>,

    /// Read the product's password from this file
    #[arg(long, value_name = "FILE", conflicts_with = "auth", global = true)]
    pub(crate) auth_file: Option<PathBuf>,

    /// Use TLS, and verify the members' certificates with this CA certificate (PEM)
    #[arg(long, value_name = "FILE", env = "CODIS_TLS_CA", global = true)]
    pub(crate) tls_ca: Option<PathBuf>,

    /// How many seconds to wait while the group is unavailable, for example during elections
    #[arg(
        long, value_name = "SECONDS", default_value = "10", value_parser = seconds, global = true
    )]
    pub(crate) timeout: Duration,
}

/// A time above zero, up to a day.
pub(crate) fn seconds(text: &str) -> Result<Duration, String> {
    let time = codis_service::flags::duration(text, Duration::from_secs(24 * 3600));
    let time = time.map_err(|error| error.to_string())?;
    (!time.is_zero()).then_some(time).ok_or_else(|| "give more than 0".to_owned())
}

/// The commands.
#[derive(Debug, Subcommand)]
pub(crate) enum Command {
    /// Show whether the product is healthy, its problems, what is running, and its parts
    #[command(
        after_help = "Examples:\n  codis-admin status\n  codis-admin status --check > /dev/null || \
                      page-somebody"
    )]
    Status {
        /// Exit with 1 if clients get errors or the next failure may cause that, for scripts
        #[arg(long)]
        check: bool,
        /// Also show epochs, terms, tokens and the slots of each group
        #[arg(long)]
        verbose: bool,
    },
    /// Form groups from servers, and give them the slots; safe to repeat
    #[command(after_help = "Examples:
  codis-admin create 10.0.1.1:6379 10.0.1.2:6379 10.0.2.1:6379 10.0.2.2:6379 --replicas 1 --confirm
  codis-admin create a:6379=east b:6379=west            # with zones; shows the plan, then asks")]
    Create(Create),
    /// Add or remove groups and replicas, and move the slots accordingly
    #[command(after_help = "Examples:
  codis-admin scale --add 10.0.3.1:6379 10.0.3.2:6379   # a new group
  codis-admin scale --groups 2                          # drains the others, and frees their servers")]
    Scale(Scale),
    /// Show how the product differs from a file, ask, and make it so
    #[command(after_help = "Example:\n  codis-admin apply -f product.toml")]
    Apply(Apply),
    /// Print the product as a file for `apply`
    #[command(after_help = "Example:\n  codis-admin export > product.toml")]
    Export,
    /// Take over the groups and slots of a running Codis 3.2
    #[command(after_help = "Example:\n  codis-admin adopt --dashboard 10.0.0.9:18080")]
    Adopt {
        /// The address of its dashboard
        #[arg(long, value_name = "HOST:PORT", value_parser = codis_service::address::plain)]
        dashboard: String,
        #[command(flatten)]
        consent: Consent,
    },
    /// Empty servers that take the place of replicas which stay down
    #[command(subcommand, after_help = "Example:\n  codis-admin spare list")]
    Spare(SpareCommand),
    /// What is running: moves, syncs, plans, backups, imports and others
    #[command(subcommand, after_help = "Example:\n  codis-admin operation list")]
    Operation(OperationCommand),
    /// Stop a machine without a failed request, for example for an upgrade
    #[command(subcommand, after_help = "Example:\n  codis-admin maintenance begin 10.0.1.1")]
    Maintenance(MaintenanceCommand),
    /// Writes that groups have lost, or may have lost
    #[command(subcommand, after_help = "Example:\n  codis-admin loss list")]
    Loss(LossCommand),
    /// Setups in which a guarantee does not hold
    #[command(subcommand, after_help = "Example:\n  codis-admin risk list")]
    Risk(RiskCommand),
    /// Groups of Redis servers: each has a master and its replicas
    #[command(subcommand, after_help = "Example:\n  codis-admin group list")]
    Group(GroupCommand),
    /// The 1024 slots, and which group has them
    #[command(subcommand, after_help = "Example:\n  codis-admin slots list")]
    Slots(SlotsCommand),
    /// Rules that place keys without a hash tag together
    #[command(subcommand, after_help = "Example:\n  codis-admin placement list")]
    Placement(PlacementCommand),
    /// Redis Sentinel, if it should decide when a master is down
    #[command(subcommand, after_help = "Example:\n  codis-admin sentinel list")]
    Sentinel(SentinelCommand),
    /// The proxies of the product
    #[command(subcommand, after_help = "Example:\n  codis-admin proxy list")]
    Proxy(ProxyCommand),
    /// The users of all proxies, and their limits
    #[command(subcommand, after_help = "Example:\n  codis-admin user list")]
    User(UserCommand),
    /// Backups of the data, and restores to any second
    #[command(
        subcommand,
        after_help = "Example:\n  codis-admin backup list --from file:///backups"
    )]
    Backup(Box<BackupCommand>),
    /// A standby in a second data centre
    #[command(subcommand, after_help = "Example:\n  codis-admin standby status")]
    Standby(StandbyCommand),
    /// The members of the metadata group, and backups of the topology
    #[command(subcommand, after_help = "Example:\n  codis-admin meta status")]
    Meta(MetaCommand),
    /// The product's settings
    #[command(subcommand, after_help = "Example:\n  codis-admin config get")]
    Config(ConfigCommand),
    /// List slow requests: how long they ran and waited, and who sent them
    #[command(after_help = "Example:\n  codis-admin slowlog")]
    Slowlog {
        /// How many of the newest to show, up to 1000
        #[arg(long, value_name = "N", default_value_t = 20)]
        #[arg(value_parser = clap::value_parser!(u32).range(1..=1000))]
        count: u32,
    },
    /// Write a file to attach to a bug report; it has no password, key name or value
    #[command(after_help = "Example:\n  codis-admin report codis-report.json")]
    Report {
        /// The file, or - for standard output
        file: PathBuf,
        /// Overwrite the file if it exists
        #[arg(long)]
        force: bool,
    },
    /// The keys with the most requests, the largest keys, and what uses the memory
    #[command(subcommand, after_help = "Example:\n  codis-admin keys hot")]
    Keys(KeysCommand),
    /// Show the load in the terminal: groups, proxies, moves, hot and big keys, busy clients
    #[command(after_help = "Examples:\n  codis-admin top\n  codis-admin top --once | head -20")]
    Top {
        /// Seconds between updates
        #[arg(long, value_name = "SECONDS", default_value = "1", value_parser = seconds)]
        interval: Duration,
        /// Print one reading and exit
        #[arg(long)]
        once: bool,
    },
    /// List the latest changes and flushes, with who made them
    #[command(after_help = "Example:\n  codis-admin history")]
    History,
    /// Print each change as it happens, until Ctrl-C
    #[command(after_help = "Example:\n  codis-admin watch\n  codis-admin --json watch --all")]
    Watch {
        /// Include frequent internal changes of the leader
        #[arg(long)]
        all: bool,
    },
    /// Copy data from another Redis, a Redis Cluster or a file into this product, while clients
    /// keep writing there
    #[command(after_help = "Examples:
  codis-admin import --from redis://10.0.0.1:6379      # runs until Ctrl-C
  codis-admin import --from redis://10.0.0.1:6379/0 --filter 'user:*' --db 0=3 --on-conflict skip
  codis-admin import --twemproxy nutcracker.yml
  codis-admin import --rdb dump.rdb")]
    Import(Box<Import>),
    /// Compare the data of another Redis or a Redis Cluster with this product, key by key
    #[command(after_help = "Example:\n  codis-admin verify --from redis://10.0.0.1:6379")]
    Verify(Verify),
    /// Copy the data of this product to another Redis or a Redis Cluster, while clients keep
    /// writing here
    #[command(after_help = "Examples:
  codis-admin copy-out --to redis://10.0.0.1:6379            # runs until Ctrl-C
  codis-admin copy-out --to redis://10.0.0.1:6379 --exact    # back to the server of an import")]
    CopyOut(Box<CopyOut>),
    /// What the pods of the Helm chart run
    #[command(subcommand, hide = true, after_help = "Example:\n  codis-admin helm ready")]
    Helm(HelmCommand),
    /// Print a shell completion script
    #[command(
        after_help = "Example:\n  codis-admin completion bash > /etc/bash_completion.d/codis-admin"
    )]
    Completion {
        /// The shell
        shell: Shell,
    },
}

/// Whether a change waits for the proxies.
#[derive(Debug, Clone, Copy, Args)]
pub(crate) struct Wait {
    /// Do not wait until the proxies have applied the change
    #[arg(long)]
    pub(crate) no_wait: bool,
}

/// Confirmation of a change that cannot be undone.
#[derive(Debug, Clone, Copy, Args)]
pub(crate) struct Consent {
    /// Do not ask for confirmation
    #[arg(long)]
    pub(crate) confirm: bool,
}

/// What a change that moves keys may do. `--confirm` accepts none of it.
#[derive(Debug, Clone, Copy, Default, Args)]
pub(crate) struct Allow {
    /// Accept that full servers evict keys to make room
    #[arg(long = "allow-eviction")]
    pub(crate) eviction: bool,
    /// Accept that keys which are used together are separated, so that their requests are refused
    #[arg(long = "allow-separation")]
    pub(crate) separation: bool,
    /// Accept that a database leaves behind the data of modules that is in no key
    #[arg(long = "allow-module-loss")]
    pub(crate) module_loss: bool,
}

/// The confirmation of a change that moves keys.
#[derive(Debug, Clone, Copy, Args)]
pub(crate) struct MoveConsent {
    /// Do not ask for confirmation
    #[arg(long)]
    pub(crate) confirm: bool,
    #[command(flatten)]
    pub(crate) allow: Allow,
}

/// Whether a server may be taken over from another metadata group.
#[derive(Debug, Clone, Copy, Args)]
pub(crate) struct TakeOver {
    /// Accept a server that another metadata group has used: see `group take-over`
    #[arg(long)]
    pub(crate) take_over: bool,
    /// With --take-over: do not ask for confirmation
    #[arg(long, requires = "take_over")]
    pub(crate) confirm: bool,
}

#[cfg(test)]
mod tests {
    use super::*;
    use clap::CommandFactory;

    #[test]
    fn the_flags_are_well_formed() {
        Cli::command().debug_assert();
    }

    #[test]
    fn every_command_shows_an_example() {
        fn look(command: &clap::Command) {
            let help = command.get_after_help().map(ToString::to_string).unwrap_or_default();
            assert!(help.contains("Example"), "{} has none", command.get_name());
            command.get_subcommands().for_each(look);
        }
        look(&Cli::command());
    }

    #[test]
    fn every_command_is_in_the_documentation() {
        fn look(command: &clap::Command, path: &str) {
            let docs = include_str!("../../../docs/reference/codis-admin.md");
            for sub in command.get_subcommands().filter(|sub| !sub.is_hide_set()) {
                let path = format!("{path} {}", sub.get_name());
                assert!(docs.contains(path.trim()), "docs/reference/codis-admin.md lacks {path}");
                look(sub, &path);
            }
        }
        look(&Cli::command(), "");
    }

    #[test]
    fn members_are_a_list_and_may_follow_the_command() {
        let cli = Cli::try_parse_from(["codis-admin", "status", "--meta=a:1, redis://b:2"])
            .expect("good");
        assert_eq!(cli.group.meta, ["a:1", "b:2"]);
    }

    #[test]
    fn slots_to_migrate_are_a_range_or_a_number_of_slots_of_one_group() {
        let parse = |line: &str| {
            let words = ["codis-admin", "slots", "migrate"].into_iter().chain(line.split(' '));
            Cli::try_parse_from(words).map(|_| ())
        };
        for line in ["--beg 0 --end 9 --gid 2", "--from-gid 1 --to-gid 2 --count 5 --wait"] {
            assert!(parse(line).is_ok(), "{line}");
        }
        for line in [
            "--wait",
            "--beg 0 --end 9",
            "--gid 2",
            "--from-gid 1 --to-gid 2",
            "--to-gid 2 --count 5",
            "--beg 0 --end 9 --gid 2 --count 5",
            "--beg 0 --end 9 --gid 2 --from-gid 1 --to-gid 2 --count 5",
        ] {
            assert!(parse(line).is_err(), "{line}");
        }
    }

    #[test]
    fn a_timeout_is_a_number_of_seconds() {
        assert_eq!(seconds("0.5"), Ok(Duration::from_millis(500)));
        assert_eq!(seconds("1e1"), Ok(Duration::from_secs(10)));
        assert_eq!(seconds("1h30m"), Ok(Duration::from_secs(5400)));
        for text in ["0", "-1", "x", "nan", "1e9"] {
            assert!(seconds(text).is_err(), "{text}");
        }
    }
}
