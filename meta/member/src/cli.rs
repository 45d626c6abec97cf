//! The command line of `codis-meta`: the flags of Codis's dashboard, and their effect on the
//! settings.
//!
//! This module only parses. The program itself sets up logging and threads, and starts the member.

use crate::compat::flags::Retired;
use crate::config::{self, Configuration, Loaded, MetaConfig, Secret};
use crate::coordinator;
use clap::Parser;
use codis_service::address::plain;
use codis_service::flags::{CliError, STYLES, override_secret, override_unless_empty, secret};
use codis_service::logging::Level;
use std::path::PathBuf;

/// The end of the help text.
const EXAMPLES: &str = "\
Examples:
  codis-meta --default-config > meta.toml
  codis-meta -c meta.toml -l /var/log/codis/meta.log --log-level=WARN
  codis-meta -c dashboard.toml --ncpu=2 --pidfile=/run/codis-meta.pid

For a group of three, put the same line in the configuration of each member:
  members = [\"1@10.0.0.1:18080\", \"2@10.0.0.2:18080\", \"3@10.0.0.3:18080\"]
Without it, each member is a group of its own.

Signals: TERM and INT transfer the leadership and shut down; HUP reopens the log file.";

/// The flags of `codis-meta`.
#[derive(Debug, Clone, Parser)]
#[command(
    name = "codis-meta",
    version = codis_service::release::NAME,
    about = "One member of the group that holds a product's topology and drives its changes",
    after_help = EXAMPLES,
    styles = STYLES,
    max_term_width = 100
)]
pub struct Cli {
    /// The maximum number of cores to use
    ///
    /// Default: all cores that this process may run on.
    #[arg(long, value_name = "N")]
    pub ncpu: Option<usize>,

    /// Read settings from this TOML file, which can be a dashboard.toml of Codis; without it, all
    /// settings have their defaults
    #[arg(short, long, value_name = "FILE")]
    pub config: Option<PathBuf>,

    /// Write the log to FILE.YYYY-MM-DD, with a new file each day (UTC); without it, to stderr
    #[arg(short, long, value_name = "FILE")]
    pub log: Option<PathBuf>,

    /// The minimum severity of log messages: NONE, DEBUG, INFO, WARN, ERROR or PANIC, in any case
    #[arg(long, value_name = "LEVEL", default_value = "INFO")]
    pub log_level: Level,

    /// Overrides host_admin: the address that others use to reach this member, if it is not the one
    /// it listens on, such as 10.0.0.5:18080
    #[arg(long, value_name = "ADDR", value_parser = plain)]
    pub host_admin: Option<String>,

    /// Overrides zone, unless it is empty: the zone in which this process runs
    #[arg(long, value_name = "NAME")]
    pub zone: Option<String>,

    /// Overrides machine, unless it is empty: the machine of this process's container
    #[arg(long, value_name = "NAME")]
    pub machine: Option<String>,

    /// Write the process id to this file; it is removed at shutdown
    #[arg(long, value_name = "FILE")]
    pub pidfile: Option<PathBuf>,

    /// Overrides product_name of the configuration
    #[arg(long = "product_name", alias = "product-name", value_name = "NAME")]
    pub product_name: Option<String>,

    /// Overrides product_auth: the password of the product. Other users can see the command line,
    /// so a file or the environment variable CODIS_PRODUCT_AUTH is safer
    #[arg(
        long = "product_auth", alias = "product-auth", value_name = "PASSWORD",
        value_parser = secret
    )]
    pub product_auth: Option<Secret>,

    /// Print a complete configuration file with all defaults, and exit
    #[arg(long)]
    pub default_config: bool,

    #[command(flatten)]
    retired: Retired,

    #[command(flatten)]
    coordinator: coordinator::Flags,
}

impl Cli {
    /// The settings from the file and the flags together; flags override the file. The warnings
    /// come from the file and from flags without meaning.
    ///
    /// # Errors
    /// The file or the value of a flag is invalid.
    pub fn settings(&self) -> Result<Loaded, CliError> {
        let mut loaded = match &self.config {
            Some(path) => config::load(path)?,
            None => Loaded { config: MetaConfig::default(), warnings: Vec::new() },
        };
        let config = &mut loaded.config;
        if let Some(name) = &self.product_name {
            config.product_name.clone_from(name);
        }
        override_secret(&mut config.product_auth, &self.product_auth, "CODIS_PRODUCT_AUTH")?;
        override_secret(&mut config.product_auth_also, &None, "CODIS_PRODUCT_AUTH_ALSO")?;
        override_secret(&mut config.viewer_auth, &None, "CODIS_VIEWER_AUTH")?;
        override_secret(&mut config.standby_auth, &None, "CODIS_STANDBY_AUTH")?;
        if let Some((name, given)) = self.coordinator.given() {
            name.clone_into(&mut config.coordinator_name);
            (config.coordinator_addr, config.coordinator_auth) = (given.addr, given.auth);
        }
        if let Some(address) = &self.host_admin {
            config.host_admin.clone_from(address);
        }
        override_unless_empty(&mut config.zone, self.zone.as_deref());
        override_unless_empty(&mut config.machine, self.machine.as_deref());
        // The file has been checked already, so any fault comes from a flag.
        let wrong: Vec<String> = config.check().iter().map(ToString::to_string).collect();
        if !wrong.is_empty() {
            return Err(CliError::Flag(wrong.join("; ")));
        }
        loaded.warnings.extend(self.retired.warnings());
        Ok(loaded)
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use clap::CommandFactory;

    fn cli(flags: &[&str]) -> Cli {
        let all = std::iter::once("codis-meta").chain(flags.iter().copied());
        Cli::try_parse_from(all).expect("good flags")
    }

    #[test]
    fn the_flags_are_well_formed() {
        Cli::command().debug_assert();
    }

    #[test]
    fn the_command_line_of_codis_dashboard_is_understood() {
        let cli = cli(&[
            "--ncpu=1",
            "-c",
            "dashboard.toml",
            "-l",
            "meta.log",
            "--log-level=warn",
            "--host-admin=10.0.0.1:18080",
            "--pidfile=meta.pid",
            "--product_name=p",
            "--product_auth=a",
        ]);
        assert_eq!(cli.ncpu, Some(1));
        assert_eq!(cli.config, Some("dashboard.toml".into()));
        assert_eq!(cli.log, Some("meta.log".into()));
        assert_eq!(cli.log_level, Level::Warn);
        assert_eq!(cli.pidfile, Some("meta.pid".into()));
        assert_eq!(cli.product_name.as_deref(), Some("p"));
    }

    #[test]
    fn flags_override_the_file() {
        let directory = tempfile::tempdir().expect("a directory");
        let path = directory.path().join("meta.toml");
        let text = "product_name = \"file\"\nproduct_auth = \"file\"\nhost_admin = \"file:1\"\n";
        std::fs::write(&path, text).expect("written");
        let config = format!("--config={}", path.display());
        let given = cli(&[&config, "--product_name=flag", "--host-admin=flag:2"]);
        let config = given.settings().expect("good settings").config;
        assert_eq!(config.product_name, "flag");
        assert!(config.product_auth.matches(b"file"));
        assert_eq!(config.own_member(), Ok((1, "flag:2".into())));
    }

    #[test]
    fn an_invalid_flag_is_named() {
        let error = cli(&["--host-admin=18080"]).settings().expect_err("no host");
        assert_eq!(
            error.to_string(),
            "on the command line: host_admin: \"18080\" is not an address: give host:port, such as \
             10.0.0.1:6379"
        );
    }

    #[test]
    fn obsolete_flags_cause_a_warning_and_are_hidden() {
        let given = cli(&["--zookeeper=10.0.0.1:2181", "--remove-lock"]);
        let loaded = given.settings().expect("good settings");
        let ignored = "--remove-lock is ignored: members leave no lock behind when they die";
        assert_eq!(loaded.warnings, [ignored]);
        assert_eq!(loaded.config.coordinator_name, "zookeeper");
        assert_eq!(loaded.config.coordinator_addr, "10.0.0.1:2181");
        let help = Cli::command().render_long_help().to_string();
        assert!(!help.contains("remove-lock") && help.contains("--ncpu <N>"));
    }

    #[test]
    fn debug_shows_no_password() {
        let shown = format!("{:?}", cli(&["--product_auth=hunter2", "--zookeeper-auth=hunter2"]));
        assert!(!shown.contains("hunter2"));
    }
}
