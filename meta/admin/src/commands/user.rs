//! `codis-admin user ...`

use super::Session;
use crate::cli::Consent;
use crate::{Failure, confirm, output};
use clap::Subcommand;
use codis_member::client::Api;
use codis_member::users::{MEGABYTE, hash_passwords};
use codis_problems::Code;
use codis_proto::admin::v1 as api;
use codis_proto::meta::v1 as meta;
use codis_state::changes::describe;
use std::ffi::OsString;
use std::path::{Path, PathBuf};
use std::time::Duration;

/// How long a change waits for the proxies.
const PROXIES_WAIT: Duration = Duration::from_secs(5);

/// Stands before a rule that would be taken for an option. No argument can have it.
const RULE_MARK: char = '\0';

#[derive(Debug, Subcommand)]
pub(crate) enum UserCommand {
    /// List the users with their rules, limits and present load
    #[command(after_help = "Example:\n  codis-admin user list")]
    List,
    /// Create a user on all proxies, or change it, as ACL SETUSER does
    #[command(after_help = "Examples:
  codis-admin user set shop on '~shop:*' +@all -@dangerous --password-file shop.txt
  codis-admin user set shop --password-file new.txt          # both passwords work
  codis-admin user set shop --remove-password-file old.txt
  codis-admin user set default reset                         # every client must log in")]
    Set {
        /// Its name
        #[arg(value_parser = unmarked)]
        name: String,
        /// Redis's rules. They add to those that it has, unless the first is `reset`
        #[arg(value_name = "RULE", value_parser = unmarked)]
        rules: Vec<String>,
        /// Add the password in this file; - for standard input
        #[arg(long, value_name = "FILE")]
        password_file: Vec<PathBuf>,
        /// Remove the password in this file
        #[arg(long, value_name = "FILE")]
        remove_password_file: Vec<PathBuf>,
        /// Fail if the user exists
        #[arg(long)]
        new: bool,
    },
    /// Limit what a user may use of all proxies together; 0 ends a limit
    #[command(
        after_help = "Example:\n  codis-admin user limit shop --requests-per-second 1000 --connections 200",
        group = clap::ArgGroup::new("limits").required(true).multiple(true)
    )]
    Limit {
        /// Its name
        name: String,
        /// Further requests wait, and get no error
        #[arg(long, value_name = "N", group = "limits")]
        requests_per_second: Option<u64>,
        /// The same for the bytes of requests and replies
        #[arg(long, value_name = "N", group = "limits", value_parser = megabytes)]
        mb_per_second: Option<u64>,
        /// Further connections are refused
        #[arg(long, value_name = "N", group = "limits")]
        connections: Option<u32>,
    },
    /// Remove a user from all proxies, and close its connections
    #[command(after_help = "Example:\n  codis-admin user remove shop --confirm")]
    Remove {
        /// Its name
        name: String,
        #[command(flatten)]
        consent: Consent,
    },
}

/// Marks rules such as `-@dangerous` in a command line, so that options can follow them.
pub(crate) fn with_marked_rules(mut args: Vec<OsString>) -> Vec<OsString> {
    let user = args.iter().position(|arg| arg == "user").unwrap_or(args.len());
    for arg in args[user..].iter_mut().skip_while(|arg| *arg != "set") {
        let is_rule = |text: &&str| text.starts_with('-') && !text.starts_with("--");
        if let Some(rule) = arg.to_str().filter(is_rule).filter(|it| !["-", "-h"].contains(it)) {
            *arg = format!("{RULE_MARK}{rule}").into();
        }
    }
    args
}

fn unmarked(text: &str) -> Result<String, !> {
    Ok(text.trim_start_matches(RULE_MARK).to_owned())
}

fn is_like_rule(word: &str) -> bool {
    word.starts_with(['~', '%', '&', '+', '-', '>', '<', '#', '!', '('])
        || ["on", "off", "reset", "nopass"].contains(&word)
}

fn megabytes(text: &str) -> Result<u64, String> {
    bytes_of(text.parse().map_err(|_| "give a number, such as 20 or 0.5")?)
}

/// The bytes in this many megabytes of a limit.
pub(crate) fn bytes_of(megabytes: f64) -> Result<u64, String> {
    match megabytes == 0.0 || (0.001..=1e9).contains(&megabytes) {
        true => Ok(((megabytes * 1e3).round() / 1e3 * MEGABYTE).round() as u64),
        false => Err("give 0.001 to 1000000000 MB, or 0 for no limit".to_owned()),
    }
}

/// The rule with this sign for the password in a file.
fn password_rule(sign: char, file: &Path) -> Result<String, Failure> {
    let path = if file == Path::new("-") { Path::new("/dev/stdin") } else { file };
    let why = match codis_service::text_file::read_secret(path) {
        Ok(password) if password.is_empty() => "it is empty".to_owned(),
        Ok(password) if password.contains('\n') => "it has several lines".to_owned(),
        Ok(password) => return Ok(format!("{sign}{password}")),
        Err(error) => error.to_string(),
    };
    Err(Failure::Said(format!("cannot read a password from {}: {why}", file.display())))
}

impl Session {
    pub(super) async fn user(&mut self, command: UserCommand) -> Result<(), Failure> {
        let users = self.users().await?;
        let mut change = meta::UsersChange::default();
        match command {
            UserCommand::List => {
                return self
                    .output
                    .answer("codis.admin.v1.Users", &users, || output::users(&users));
            }
            UserCommand::Set { name, mut rules, password_file, remove_password_file, new } => {
                if new && users.users.iter().any(|it| it.name == name && !it.rules.is_empty()) {
                    return Err(Failure::Said(format!("user {name:?} exists, and stays as it is")));
                }
                if is_like_rule(&name) && users.users.iter().all(|user| user.name != name) {
                    let said = "the name of the user is missing: it comes before the rules";
                    return Err(Failure::Said(said.to_owned()));
                }
                let added = password_file.iter().map(|file| password_rule('>', file));
                for rule in
                    added.chain(remove_password_file.iter().map(|it| password_rule('<', it)))
                {
                    rules.push(rule?);
                }
                hash_passwords(&mut rules);
                change.edits.push(meta::UserEdit { name, rules, ..Default::default() });
            }
            UserCommand::Limit { name, requests_per_second, mb_per_second, connections } => {
                let (rules, bytes_per_second) = (Vec::new(), mb_per_second);
                let edit = meta::UserEdit {
                    name,
                    rules,
                    requests_per_second,
                    bytes_per_second,
                    connections,
                };
                change.edits.push(edit);
            }
            UserCommand::Remove { name, consent } => {
                let what = format!("this removes user {name:?}, and closes its connections");
                if users.users.iter().any(|user| user.name == name) {
                    confirm::ask(&what, consent.confirm)?;
                } else if self.have_all_proxies_the_topology().await? {
                    return Err(Failure::Said(format!(
                        "there is no user {name:?}: see `user list`"
                    )));
                }
                change.remove.push(name);
            }
        }
        self.change_users(change).await.map(drop)
    }

    /// False while a proxy may still have a user that is removed. The command can then be repeated.
    async fn have_all_proxies_the_topology(&mut self) -> Result<bool, Failure> {
        let status =
            self.client.call(api::GetStatusRequest { brief: true }, Api::get_status).await?;
        let mut all = status.proxies.iter().flat_map(|all| &all.proxies).flat_map(|it| &it.model);
        Ok(all.all(|it| it.presence() == meta::Presence::Stopped || it.acked_epoch >= status.epoch))
    }

    /// The users.
    pub(super) async fn users(&mut self) -> Result<api::Users, Failure> {
        Ok(self.client.call(api::ListUsersRequest {}, Api::list_users).await?)
    }

    /// Makes a change. It fails unless all proxies have it. Returns its epoch.
    pub(super) async fn change_users(&mut self, change: meta::UsersChange) -> Result<u64, Failure> {
        let what =
            codis_problems::english(&describe(&meta::command::Change::UsersChange(change.clone())));
        let call = Some(self.client.change(PROXIES_WAIT.min(self.timeout / 2)));
        let request = api::ChangeUsersRequest { call, change: Some(change) };
        let changed = self.client.call(request, Api::change_users).await?;
        match changed.problems.iter().find(|it| Code::UsersNotEverywhere.is_of(it)) {
            Some(behind) => Err(Failure::Said(output::problem(behind))),
            None => self
                .output
                .line("codis.admin.v1.Changed", &changed, || output::changed(&what, &changed))
                .map(|()| changed.epoch),
        }
    }
}
