//! `codis-admin config ...`

use super::Session;
use crate::cli::Wait;
use crate::confirm::{self, Answer};
use crate::{Failure, output};
use clap::Subcommand;
use codis_member::client::Api;
use codis_proto::admin::v1 as api;
use codis_state::migration::settings::is_removed;
use codis_state::settings::unknown;
use std::collections::BTreeMap;

#[derive(Debug, Subcommand)]
pub(crate) enum ConfigCommand {
    /// Show settings; without names, all of them
    #[command(after_help = "Example:\n  codis-admin config get barrier_deadline")]
    Get {
        /// Names of settings
        names: Vec<String>,
    },
    /// Change settings, all or none; an empty value restores the default
    #[command(
        after_help = "Example:\n  codis-admin config set barrier_deadline=3s migration_interval="
    )]
    Set {
        /// NAME=VALUE, or NAME VALUE for a single setting as in Redis
        #[arg(required = true, value_name = "NAME=VALUE")]
        settings: Vec<String>,
        /// Do not ask before a change that turns a protection off
        #[arg(long)]
        confirm: bool,
        #[command(flatten)]
        wait: Wait,
    },
    /// Settings that all Redis servers get, such as notify-keyspace-events
    #[command(subcommand, after_help = "Example:\n  codis-admin config servers get")]
    Servers(ServersCommand),
}

#[derive(Debug, Subcommand)]
pub(crate) enum ServersCommand {
    /// Show the settings that were set here, or by a client's CONFIG SET
    #[command(after_help = "Example:\n  codis-admin config servers get")]
    Get,
    /// Set settings on all servers, also on those that join or restart later
    #[command(after_help = "Example:\n  codis-admin config servers set notify-keyspace-events=Ex")]
    Set {
        /// NAME=VALUE, or NAME VALUE for a single setting as in Redis
        #[arg(required = true, value_name = "NAME=VALUE")]
        settings: Vec<String>,
    },
    /// Stop setting them; servers keep their present values until they restart
    #[command(after_help = "Example:\n  codis-admin config servers unset notify-keyspace-events")]
    Unset {
        /// Names of settings
        #[arg(required = true)]
        names: Vec<String>,
    },
}

impl Session {
    pub(super) async fn config(&mut self, command: ConfigCommand) -> Result<(), Failure> {
        match command {
            ConfigCommand::Get { names } => {
                let settings = chosen(
                    self.client.call(api::GetSettingsRequest {}, Api::get_settings).await?,
                    &names,
                )?;
                self.output.answer("codis.admin.v1.Settings", &settings, || {
                    output::settings(&settings.settings)
                })
            }
            ConfigCommand::Set { settings, confirm, wait } => {
                let values = pairs(&settings)?;
                // Until an upgrade has finished, the leader would still take it.
                if let Some(name) = values.keys().find(|name| is_removed(name)) {
                    return Err(Failure::Said(unknown(name).message));
                }
                self.warn_of_settings(&values, confirm).await?;
                let call = self.change(wait);
                let request = api::SetSettingsRequest { call, values: values.clone() };
                let changed = self.client.call(request, Api::set_settings).await?;
                let said = values.iter().map(|(name, value)| match value.as_str() {
                    "" => format!("{name} has its default value again"),
                    value => format!("{name} is {value}"),
                });
                self.changed(&said.collect::<Vec<_>>().join(", "), &changed)
            }
            ConfigCommand::Servers(command) => self.server_settings(command).await,
        }
    }

    /// Shows which protections these values turn off, and asks.
    async fn warn_of_settings(
        &mut self,
        values: &BTreeMap<String, String>,
        given: bool,
    ) -> Result<(), Failure> {
        let request = api::SetSettingsRequest { call: None, values: values.clone() };
        let lost = self.client.call(request, Api::check_settings).await?.problems;
        lost.iter().for_each(|lost| eprintln!("warning: {}", output::problem(lost)));
        match !lost.is_empty()
            && confirm::answer("this turns a protection off", given)? == Answer::No
        {
            true => Err(Failure::Said("nothing was changed".to_owned())),
            false => Ok(()),
        }
    }

    async fn server_settings(&mut self, command: ServersCommand) -> Result<(), Failure> {
        let (values, remove) = match command {
            ServersCommand::Get => {
                let all = self.client.call(api::GetSettingsRequest {}, Api::get_settings).await?;
                let shown = api::Settings { settings: Vec::new(), ..all };
                return self.output.answer("codis.admin.v1.Settings", &shown, || {
                    output::server_settings(&shown.servers)
                });
            }
            ServersCommand::Set { settings } => (pairs(&settings)?, Vec::new()),
            ServersCommand::Unset { names } => (BTreeMap::new(), names),
        };
        let set = values.iter().map(|(name, value)| format!("{name} is {value:?} on all servers"));
        let unset = remove.iter().map(|name| format!("{name} is left to each server"));
        let said = set.chain(unset).collect::<Vec<_>>().join(", ");
        let call = self.change(Wait { no_wait: true });
        let request = api::SetServerSettingsRequest { call, values, remove };
        let changed = self.client.call(request, Api::set_server_settings).await?;
        self.changed(&said, &changed)
    }
}

/// The settings with these names; without names, all of them.
fn chosen(all: api::Settings, names: &[String]) -> Result<api::Settings, Failure> {
    if names.is_empty() {
        return Ok(all);
    }
    let find = |name: &String| {
        let found = all.settings.iter().find(|setting| setting.name == *name).cloned();
        found.ok_or_else(|| Failure::Said(unknown(name).message))
    };
    let settings = names.iter().map(find).collect::<Result<_, _>>()?;
    Ok(api::Settings { settings, ..api::Settings::default() })
}

/// `NAME=VALUE ...`, or `NAME VALUE`.
fn pairs(words: &[String]) -> Result<BTreeMap<String, String>, Failure> {
    if let [name, value] = words
        && !name.contains('=')
    {
        return Ok([(name.clone(), value.clone())].into());
    }
    let pair = |word: &String| {
        let found = word.split_once('=').map(|(name, value)| (name.to_owned(), value.to_owned()));
        found.ok_or_else(|| {
            Failure::Said(format!("{word:?} is not a setting with a value: use NAME=VALUE"))
        })
    };
    words.iter().map(pair).collect()
}

#[cfg(test)]
mod tests {
    use super::*;

    fn words(words: &[&str]) -> Vec<String> {
        words.iter().map(ToString::to_string).collect()
    }

    #[test]
    fn settings_are_given_as_pairs() {
        let expected = [("a".to_owned(), "1".to_owned()), ("b".to_owned(), String::new())];
        assert_eq!(pairs(&words(&["a=1", "b="])).expect("pairs"), expected.into());
        let single = [("a".to_owned(), "x=y".to_owned())];
        assert_eq!(pairs(&words(&["a", "x=y"])).expect("a pair"), single.clone().into());
        assert_eq!(pairs(&words(&["a=x=y"])).expect("a pair"), single.into());
        assert!(pairs(&words(&["a"])).is_err());
    }
}
