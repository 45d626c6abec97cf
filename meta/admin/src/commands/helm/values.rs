//! What the chart says about a release.

use crate::Failure;
use crate::cli::{Cli, Command};
use crate::commands::BackupCommand;
use clap::Parser as _;
use codis_proto::admin::v1 as api;
use serde::Deserialize;
use std::collections::BTreeMap;

/// The variable with the values, as JSON. `templates/_apply.tpl` writes it.
const VARIABLE: &str = "CODIS_RELEASE";

#[derive(Debug, Default, Deserialize)]
#[serde(rename_all = "camelCase")]
pub(super) struct Values {
    /// The file for `apply`.
    pub(super) product: String,
    pub(super) groups: u32,
    pub(super) replicas: usize,
    pub(super) write_acks: usize,
    pub(super) members: Vec<Member>,
    /// The addresses of the first pod of the first group, and of the trial server.
    pub(super) first_server: String,
    pub(super) trial_server: String,
    /// The name in the servers' certificate; empty without TLS.
    pub(super) tls_name: String,
    /// The lines `rename-command` of the servers' configuration, without the new names.
    pub(super) renames: String,
    /// The limit of a server's container in bytes; 0 for none.
    pub(super) memory_limit: u64,
    /// The checksum in the title of each server that has these values.
    pub(super) pod_template: String,
    /// The start of the hash of the product's password; empty if the chart does not know that.
    pub(super) password_checksum: String,
    pub(super) allow_downtime: bool,
    pub(super) allow_eviction: bool,
    pub(super) allow_separation: bool,
    pub(super) allow_module_loss: bool,
    /// The variables with each user's passwords.
    pub(super) user_passwords: BTreeMap<String, Vec<String>>,
    /// The options of `backup schedule`. Without any, the schedule is left alone.
    pub(super) schedule: Vec<String>,
    pub(super) allow_expiry: bool,
    /// The options of `standby follow`.
    pub(super) primary: Vec<String>,
    pub(super) advertise: Vec<String>,
}

#[derive(Debug, Deserialize)]
pub(super) struct Member {
    pub(super) id: u64,
    pub(super) addr: String,
}

impl Member {
    pub(super) fn is(&self, present: &api::Member) -> bool {
        (self.id, &self.addr) == (present.id, &present.addr)
    }
}

impl Values {
    pub(super) fn from_environment() -> Result<Self, Failure> {
        let text = std::env::var(VARIABLE).unwrap_or_default();
        let values = serde_json::from_str::<Self>(&text).map_err(|error| error.to_string());
        let values = values.and_then(|it| match it.members.is_empty() {
            true => Err("it has no members".to_owned()),
            false => Ok(it),
        });
        values.map_err(|why| {
            Failure::Said(format!(
                "cannot use {VARIABLE}: {why}. Only the Helm chart of this release runs this command"
            ))
        })
    }

    pub(super) fn schedule(&self) -> Result<Option<BackupCommand>, Failure> {
        if self.schedule.is_empty() {
            return Ok(None);
        }
        let line = ["codis-admin", "backup", "schedule", "--confirm"].map(str::to_owned);
        match Cli::try_parse_from(line.iter().chain(&self.schedule)).map(|cli| cli.command) {
            Ok(Command::Backup(command)) => Ok(Some(*command)),
            Ok(_) => Ok(None),
            Err(error) => Err(Failure::Said(format!("cannot use the values of backup: {error}"))),
        }
    }

    /// Gives the declared users the passwords of their Secrets.
    pub(super) fn add_passwords(&self, declared: &mut api::Declaration) -> Result<(), Failure> {
        for user in declared.users.iter_mut().flat_map(|it| &mut it.users) {
            for variable in self.user_passwords.get(&user.name).into_iter().flatten() {
                let password = std::env::var(variable).ok().filter(|it| !it.is_empty());
                let password = password.ok_or_else(|| {
                    let name = &user.name;
                    Failure::Said(format!("the Secret of user {name:?} lacks a password: add it"))
                })?;
                user.rules.push(super::servers::hash_rule(&password));
            }
        }
        Ok(())
    }
}
