//! `codis-admin proxy ...`

use super::Session;
use crate::cli::{Consent, Wait};
use crate::{Failure, confirm, output};
use clap::{Args, Subcommand};
use codis_member::client::Api;
use codis_proto::admin::v1 as api;
use codis_proto::meta::v1::Presence;
use std::collections::BTreeMap;
use std::time::Duration;

/// How long to wait for a proxy's new process to serve clients. The member gives up after 60
/// seconds, so its error arrives first.
const RESTART_TIME: Duration = Duration::from_secs(65);

#[derive(Debug, Subcommand)]
pub(crate) enum ProxyCommand {
    /// List the proxies with their counters
    #[command(after_help = "Example:\n  codis-admin proxy list")]
    List,
    /// Add a running proxy that was started without --meta
    ///
    /// The proxy must have the product's name and password. It remembers the members, so it joins
    /// again after a restart. A proxy that was started with --meta adds itself.
    #[command(after_help = "Example:\n  codis-admin proxy add --addr 10.0.0.21:11080")]
    Add {
        /// The proxy's admin_addr
        #[arg(long, value_name = "HOST:PORT")]
        addr: String,
    },
    /// Make proxies reload their configuration files
    #[command(after_help = "Example:\n  codis-admin proxy reload --all")]
    Reload {
        #[command(flatten)]
        which: WhichProxies,
    },
    /// Replace proxy processes with new ones, one proxy at a time
    ///
    /// Use this after installing a new release, or for settings that need a restart. The new
    /// process takes over the listening sockets, so no connection is refused. The old process
    /// closes its client connections between requests. If a proxy cannot be replaced, it keeps
    /// running, and the command stops.
    #[command(after_help = "Example:\n  codis-admin proxy restart --all")]
    Restart {
        #[command(flatten)]
        which: WhichProxies,
    },
    /// Remove a stopped proxy from the list, or any proxy with --force
    #[command(after_help = "Example:\n  codis-admin proxy remove --token \
                      7738f5daf6bbba450447fa879c0ea079 --confirm")]
    Remove {
        /// The proxy's token, as shown by `proxy list`
        #[arg(long)]
        token: String,
        /// Remove a proxy that may still be running: it is shut out of every server
        #[arg(long)]
        force: bool,
        #[command(flatten)]
        consent: Consent,
        #[command(flatten)]
        wait: Wait,
    },
}

/// The proxies that a command is for.
#[derive(Debug, Args)]
pub(crate) struct WhichProxies {
    /// The token of a proxy, as `proxy list` shows it; can be repeated
    #[arg(long, value_name = "TOKEN", required_unless_present = "all")]
    pub(crate) token: Vec<String>,
    /// All proxies that run
    #[arg(long, conflicts_with = "token")]
    pub(crate) all: bool,
}

impl Session {
    pub(super) async fn proxy(&mut self, command: ProxyCommand) -> Result<(), Failure> {
        match command {
            ProxyCommand::List => {
                let proxies = self.list_proxies().await?;
                self.output
                    .answer("codis.admin.v1.Proxies", &proxies, || output::proxies(&proxies, None))
            }
            ProxyCommand::Add { addr } => {
                let request = api::AddProxyRequest { addr: addr.clone() };
                let done = self.client.call_for(RESTART_TIME, request, Api::add_proxy).await?;
                self.done(&format!("the proxy at {addr} is added"), &done)
            }
            ProxyCommand::Reload { which } => {
                for token in self.which(which).await? {
                    let request = api::ReloadProxyRequest { token: token.clone() };
                    let done = self.client.call(request, Api::reload_proxy).await?;
                    self.done(&format!("proxy {token} has reloaded its configuration"), &done)?;
                }
                Ok(())
            }
            ProxyCommand::Restart { which } => {
                let processes = self.processes().await?;
                for token in self.which(which).await? {
                    let process = processes.get(&token).copied().unwrap_or_default();
                    let request = api::RestartProxyRequest { token: token.clone(), process };
                    let done =
                        self.client.call_for(RESTART_TIME, request, Api::restart_proxy).await?;
                    self.done(&format!("proxy {token} has been replaced by a new process"), &done)?;
                }
                Ok(())
            }
            ProxyCommand::Remove { token, force, consent, wait } => {
                let what = match force {
                    true => format!("this shuts proxy {token} out of every server"),
                    false => format!("this removes proxy {token}"),
                };
                confirm::ask(&what, consent.confirm)?;
                let call = self.change(wait);
                let request = api::RemoveProxyRequest { call, token: token.clone(), force };
                let changed = self.client.call(request, Api::remove_proxy).await?;
                self.changed(&format!("proxy {token} is removed"), &changed)
            }
        }
    }

    pub(super) async fn list_proxies(&mut self) -> Result<api::Proxies, Failure> {
        Ok(self.client.call(api::ListProxiesRequest {}, Api::list_proxies).await?)
    }

    /// The tokens of the selected proxies.
    async fn which(&mut self, which: WhichProxies) -> Result<Vec<String>, Failure> {
        if !which.all {
            return Ok(which.token);
        }
        let proxies = self.list_proxies().await?;
        let tokens = online(proxies);
        if tokens.is_empty() {
            return Err(Failure::Said("no proxy is online".to_owned()));
        }
        Ok(tokens)
    }

    /// The process of each proxy, by token.
    async fn processes(&mut self) -> Result<BTreeMap<String, u64>, Failure> {
        let proxies = self.list_proxies().await?;
        let models = proxies.proxies.into_iter().filter_map(|proxy| proxy.model);
        Ok(models.map(|model| (model.token, model.process)).collect())
    }

    fn done(&self, what: &str, done: &api::ProxyDone) -> Result<(), Failure> {
        self.output.answer("codis.admin.v1.ProxyDone", done, || output::noted(what, &done.notes))
    }
}

/// The tokens of the proxies that run, also of those that have yet to connect to a new leader.
fn online(proxies: api::Proxies) -> Vec<String> {
    let models = proxies.proxies.into_iter().filter_map(|proxy| proxy.model);
    models.filter(|model| model.presence() == Presence::Online).map(|model| model.token).collect()
}

#[cfg(test)]
mod tests {
    use super::*;
    use codis_proto::meta::v1 as pb;

    #[test]
    fn a_proxy_that_has_yet_to_reach_a_new_leader_is_not_skipped() {
        let proxy = |token: &str, presence: Presence| {
            let (token, presence) = (token.into(), presence.into());
            let model = Some(pb::Proxy { token, presence, ..Default::default() });
            api::Proxy { model, connected: false, ..Default::default() }
        };
        let proxies = vec![proxy("a", Presence::Online), proxy("b", Presence::Stopped)];
        assert_eq!(online(api::Proxies { proxies, ..Default::default() }), ["a"]);
    }
}
