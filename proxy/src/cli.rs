//! The command line: the flags of Codis, and how they change the settings.
//!
//! This only reads flags and files. `main` opens the log, sets limits and starts shards.

use crate::compat::flags::Retired;
use crate::compat::join::Found;
use clap::Parser;
use codis_dataplane::config::{Loaded, ProxyConfig, Secret};
use codis_service::address::plain;
use codis_service::flags::{CliError, STYLES, override_secret, override_unless_empty, secret};
use codis_service::logging::Level;
use std::path::PathBuf;

/// The text below the flags in the help.
const EXAMPLES: &str = "\
Examples:
  codis-proxy --default-config > proxy.toml
  codis-proxy --ncpu=4 -c proxy.toml -l /var/log/codis/proxy.log --log-level=WARN
  codis-proxy -c proxy.toml --meta=10.0.0.1:18080,10.0.0.2:18080,10.0.0.3:18080
  codis-proxy --ncpu=2 --fillslots=slots.json --pidfile=/run/codis-proxy.pid

The metadata group assigns the slots to servers, and codis-admin controls the group. Without a
group, a JSON file assigns the 1024 slots:
  [{\"id\":0,\"backend_addr\":\"127.0.0.1:6380\",\"backend_addr_group_id\":1}, ...]

Signals: TERM and INT stop the proxy after drain_time and at most shutdown_timeout; HUP reloads the
settings and certificates, and reopens the log file; USR2 replaces the process with a new one.";

/// The error for a proxy that would get its slots from two places.
const TWO_SOURCES: &str = "--fillslots and a metadata group (meta_addr, --meta, or embedded in \
                           [meta]) cannot be used together, because both assign the slots";

/// The flags of `codis-proxy`.
#[derive(Debug, Clone, Parser)]
#[command(
    name = "codis-proxy",
    version = codis_service::release::NAME,
    about = "Makes many Redis servers look like one",
    after_help = EXAMPLES,
    styles = STYLES,
    max_term_width = 100
)]
pub struct Cli {
    /// How many cores to use, with one shard (a thread) for each
    ///
    /// Default: every core that this process may run on. Then each shard is pinned to its core.
    #[arg(long, value_name = "N")]
    pub ncpu: Option<usize>,

    /// Read settings from this TOML file; without it, all settings have their defaults
    #[arg(short, long, value_name = "FILE")]
    pub config: Option<PathBuf>,

    /// Write the log to FILE.YYYY-MM-DD, a new one each day (UTC); without it, to stderr
    #[arg(short, long, value_name = "FILE")]
    pub log: Option<PathBuf>,

    /// The least severe messages to log: NONE, DEBUG, INFO, WARN, ERROR or PANIC, in any case
    #[arg(long, value_name = "LEVEL", default_value = "INFO")]
    pub log_level: Level,

    /// The admin address to report to others, if it differs from the one listened on, such as
    /// 10.0.0.5:11080
    #[arg(long, value_name = "ADDR", value_parser = plain)]
    pub host_admin: Option<String>,

    /// The proxy address to report to others, if it differs from the one listened on, such as
    /// 10.0.0.5:19000
    #[arg(long, value_name = "ADDR", value_parser = plain)]
    pub host_proxy: Option<String>,

    /// Overrides proxy_datacenter, unless it is empty: the zone in which this process runs
    #[arg(long, value_name = "NAME")]
    pub zone: Option<String>,

    /// Overrides proxy_machine, unless it is empty: the machine of this process's container
    #[arg(long, value_name = "NAME")]
    pub machine: Option<String>,

    /// Follow the metadata group with these members; overrides meta_addr of the configuration
    #[arg(long, value_name = "HOST:PORT,...", value_delimiter = ',', value_parser = plain)]
    pub meta: Vec<String>,

    /// Like --meta, for the scripts of Codis 3.2
    #[arg(long, value_name = "ADDR", value_parser = plain)]
    pub dashboard: Option<String>,

    /// Take the slots from this JSON file, without a metadata group, and serve at once
    #[arg(long, value_name = "FILE")]
    pub fillslots: Option<PathBuf>,

    /// How many files and sockets this process must be able to have open, such as 20000
    #[arg(long, value_name = "N")]
    pub ulimit: Option<u64>,

    /// Write the process id to this file, which is removed when the process ends
    #[arg(long, value_name = "FILE")]
    pub pidfile: Option<PathBuf>,

    /// Overrides product_name of the configuration
    #[arg(long = "product_name", alias = "product-name", value_name = "NAME")]
    pub product_name: Option<String>,

    /// Overrides product_auth, the password of the Redis servers. Other users can see the command
    /// line, so the configuration file or the environment variable CODIS_PRODUCT_AUTH is safer
    #[arg(
        long = "product_auth", alias = "product-auth", value_name = "PASSWORD",
        value_parser = secret
    )]
    pub product_auth: Option<Secret>,

    /// Overrides session_auth, the password for clients. Other users can see the command line, so
    /// the configuration file or the environment variable CODIS_SESSION_AUTH is safer
    #[arg(
        long = "session_auth", alias = "session-auth", value_name = "PASSWORD",
        value_parser = secret
    )]
    pub session_auth: Option<Secret>,

    /// Print a complete configuration file with all defaults, and exit
    #[arg(long)]
    pub default_config: bool,

    #[command(flatten)]
    retired: Retired,

    /// Where the leader of the metadata group is published.
    #[command(flatten)]
    pub coordinator: codis_member::coordinator::Flags,

    #[arg(skip)]
    pub(crate) found: Option<Found>,
}

impl Cli {
    /// The settings from the file and the flags. Flags override the file. The warnings are those of
    /// the file, and those for flags that do nothing.
    ///
    /// # Errors
    /// The file or the value of a flag is invalid.
    pub fn settings(&self) -> Result<Loaded, CliError> {
        let mut loaded = match &self.config {
            Some(path) => codis_dataplane::config::load(path)?,
            None => Loaded { config: ProxyConfig::default(), warnings: Vec::new() },
        };
        let config = &mut loaded.config;
        if let Some(name) = &self.product_name {
            config.product_name.clone_from(name);
        }
        override_secret(&mut config.product_auth, &self.product_auth, "CODIS_PRODUCT_AUTH")?;
        let member = &mut config.meta.member;
        override_secret(&mut member.product_auth_also, &None, "CODIS_PRODUCT_AUTH_ALSO")?;
        override_secret(&mut config.session_auth, &self.session_auth, "CODIS_SESSION_AUTH")?;
        if let Some(Found { members, data_dir }) = self.found.clone() {
            (config.meta_addr, config.data_dir) = (members, data_dir);
        }
        if !self.meta.is_empty() {
            config.meta_addr.clone_from(&self.meta);
        }
        override_unless_empty(&mut config.proxy_datacenter, self.zone.as_deref());
        override_unless_empty(&mut config.proxy_machine, self.machine.as_deref());
        // The file has been checked, so any fault now comes from a flag.
        let wrong = config.faults();
        if !wrong.is_empty() {
            return Err(CliError::Flag(wrong.join("; ")));
        }
        if self.fillslots.is_some() && config.follows_group() {
            return Err(CliError::Flag(TWO_SOURCES.into()));
        }
        for (flag, shown) in
            [("--host-admin", &self.host_admin), ("--host-proxy", &self.host_proxy)]
        {
            if let Some(Err(what)) = shown.as_deref().map(crate::address::check_server) {
                return Err(CliError::Flag(format!("{flag}: {what}")));
            }
        }
        loaded.warnings.extend(self.retired.warnings());
        loaded.warnings.extend(loaded.config.users.warnings());
        Ok(loaded)
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use clap::CommandFactory;

    fn cli(flags: &[&str]) -> Cli {
        let all = std::iter::once("codis-proxy").chain(flags.iter().copied());
        Cli::try_parse_from(all).expect("good flags")
    }

    fn refused(flags: &[&str]) -> String {
        let all = std::iter::once("codis-proxy").chain(flags.iter().copied());
        Cli::try_parse_from(all).expect_err("bad flags").to_string()
    }

    #[test]
    fn the_flags_are_well_formed() {
        Cli::command().debug_assert();
    }

    #[test]
    fn codis_own_command_line_is_understood() {
        let cli = cli(&[
            "--ncpu=1",
            "-c",
            "proxy.toml",
            "-l",
            "proxy.log",
            "--log-level=WARN",
            "--host-admin=10.0.0.1:11080",
            "--host-proxy=10.0.0.1:19000",
            "--fillslots=slots.json",
            "--ulimit=20000",
            "--pidfile=proxy.pid",
            "--product_name=p",
            "--product_auth=a",
            "--session_auth=b",
        ]);
        assert_eq!(cli.ncpu, Some(1));
        assert_eq!(cli.config, Some("proxy.toml".into()));
        assert_eq!(cli.log, Some("proxy.log".into()));
        assert_eq!(cli.log_level, Level::Warn);
        assert_eq!(cli.host_admin.as_deref(), Some("10.0.0.1:11080"));
        assert_eq!(cli.host_proxy.as_deref(), Some("10.0.0.1:19000"));
        assert_eq!(cli.fillslots, Some("slots.json".into()));
        assert_eq!(cli.ulimit, Some(20_000));
        assert_eq!(cli.pidfile, Some("proxy.pid".into()));
    }

    #[test]
    fn flags_override_the_file() {
        let directory = tempfile::tempdir().expect("a directory");
        let path = directory.path().join("proxy.toml");
        let text = "product_name = \"file\"\nsession_auth = \"file\"\nproduct_auth = \"file\"\n";
        std::fs::write(&path, text).expect("written");
        let config = format!("--config={}", path.display());
        let given = cli(&[&config, "--product_name=flag", "--session_auth=flag"]);
        let config = given.settings().expect("good settings").config;
        assert_eq!(config.product_name, "flag");
        assert!(config.session_auth.matches(b"flag"));
        assert!(config.product_auth.matches(b"file"));
    }

    #[test]
    fn an_invalid_flag_is_named() {
        let error = cli(&["--product_name=a b"]).settings().expect_err("a bad name");
        assert_eq!(
            error.to_string(),
            "on the command line: product_name: \"a b\" has characters other than letters, digits, \
             '_', '-' and '.'"
        );
        let error = cli(&["--host-proxy=19000"]).settings().expect_err("no host");
        assert_eq!(
            error.to_string(),
            "on the command line: --host-proxy: \"19000\" is not an address: give host:port, such \
             as 127.0.0.1:6379"
        );
    }

    #[test]
    fn the_group_on_the_command_line_takes_the_place_of_the_one_in_the_file() {
        let directory = tempfile::tempdir().expect("a directory");
        let path = directory.path().join("proxy.toml");
        std::fs::write(&path, "meta_addr = [\"old:1\"]\n").expect("written");
        let config = format!("--config={}", path.display());
        let given = cli(&[&config, "--meta=10.0.0.1:18080,meta-2:18080"]);
        let settings = given.settings().expect("good settings");
        assert_eq!(settings.config.meta_addr, ["10.0.0.1:18080", "meta-2:18080"]);
        let kept = cli(&[&config]).settings().expect("good settings").config;
        assert_eq!(kept.meta_addr, ["old:1"]);
        let error = cli(&["--meta=10.0.0.1"]).settings().expect_err("no port");
        assert_eq!(
            error.to_string(),
            "on the command line: meta_addr: \"10.0.0.1\" is not an address: give host:port, such \
             as 127.0.0.1:6379"
        );
    }

    #[test]
    fn slots_come_from_a_file_or_from_a_group_and_not_from_both() {
        let directory = tempfile::tempdir().expect("a directory");
        let path = directory.path().join("proxy.toml");
        std::fs::write(&path, "[meta]\nembedded = true\n").expect("written");
        let config = format!("--config={}", path.display());
        for group in ["--meta=10.0.0.1:18080", &config] {
            let error = cli(&[group, "--fillslots=slots.json"]).settings().expect_err("both");
            assert_eq!(error.to_string(), format!("on the command line: {TWO_SOURCES}"));
            assert!(cli(&[group]).settings().is_ok());
        }
        assert!(cli(&["--fillslots=slots.json"]).settings().is_ok());
    }

    #[test]
    fn obsolete_flags_cause_a_warning_and_are_hidden() {
        let given = cli(&["--max-ncpu=8", "--zookeeper=10.0.0.1:2181"]);
        assert_eq!(
            given.settings().expect("good settings").warnings,
            ["--max-ncpu is ignored: the number of shards is fixed at start; see --ncpu",]
        );
        let help = Cli::command().render_long_help().to_string();
        assert!(!help.contains("max-ncpu") && help.contains("--ncpu <N>"));
    }

    #[test]
    fn an_unknown_log_level_is_refused_with_the_valid_ones() {
        let message = refused(&["--log-level=loud"]);
        assert!(message.contains("NONE, DEBUG, INFO, WARN, ERROR, PANIC"), "{message}");
    }

    #[test]
    fn debug_shows_no_password() {
        let shown = format!("{:?}", cli(&["--product_auth=hunter2", "--session_auth=hunter2"]));
        assert!(!shown.contains("hunter2"));
    }
}
