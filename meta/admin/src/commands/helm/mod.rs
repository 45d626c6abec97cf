//! `codis-admin helm ...`: what the pods of the Helm chart run.
//!
//! - [`values`]: what the chart says about a release.
//! - [`servers`] reads the running servers and the trial server, which has the new values.
//! - [`rules`] decides from these facts whether an upgrade is safe.

mod rules;
mod servers;
#[cfg(test)]
mod tests;
mod values;

use super::shape::{Order, request};
use super::{MetaCommand, Session, StandbyCommand};
use crate::Failure;
use crate::cli::Allow;
use crate::cli::Consent;
use crate::lists::List;
use api::plan_shape_request::Mode;
use clap::Subcommand;
use codis_member::client::Api;
use codis_proto::admin::v1 as api;
use codis_proto::meta::v1::pairing::Phase;
use codis_state::pairing::settings::is_taken;
use rules::Harm;
use servers::{Servers, is_gone};
use std::time::{Duration, Instant};
use values::Values;

/// How long a server that restarts may be silent, or out of sync.
const RESTART_MAX: Duration = Duration::from_secs(30);
const LOOK_EVERY: Duration = Duration::from_secs(1);

/// How long a member that an upgrade adds may take to catch up, before the pods have changed.
const EARLY_JOIN_MAX: Duration = Duration::from_secs(5);

#[derive(Debug, Clone, Copy, Subcommand)]
pub(crate) enum HelmCommand {
    /// Before pods change: refuse harmful values, and take out the servers and members that go away
    #[command(after_help = "Example:\n  codis-admin helm before")]
    Before,
    /// While pods change: give the product what the values add
    #[command(after_help = "Example:\n  codis-admin helm after")]
    After,
    /// Exit with 1 unless the product is as the values say
    #[command(after_help = "Example:\n  codis-admin helm ready")]
    Ready,
    /// Make the running servers accept exactly the product's passwords
    #[command(after_help = "Example:\n  codis-admin helm passwords")]
    Passwords,
}

impl HelmCommand {
    /// Argo CD runs the hooks of an upgrade before an installation too, when no Secret exists.
    pub(super) fn precedes_installation(self) -> Result<bool, Failure> {
        let values = Values::from_environment()?;
        Ok(matches!(self, Self::Before)
            && is_gone(&values.members[0].addr)
            && is_gone(&values.first_server))
    }
}

impl From<Harm> for Failure {
    fn from(harm: Harm) -> Self {
        Self::Said(format!(
            "{harm}\nNothing was changed. If this was a rollback, first roll back to the revision \
             that `helm history` shows as deployed, and then upgrade with the values that you want."
        ))
    }
}

/// Repeats an attempt while it fails and the time lasts.
async fn within<T, E>(
    time: Duration,
    mut attempt: impl AsyncFnMut() -> Result<T, E>,
) -> Result<T, E> {
    let until = Instant::now() + time;
    loop {
        match attempt().await {
            Err(_) if Instant::now() < until => tokio::time::sleep(LOOK_EVERY).await,
            result => return result,
        }
    }
}

impl Session {
    pub(super) async fn helm(
        &mut self,
        command: HelmCommand,
        password: &str,
    ) -> Result<(), Failure> {
        let values = Values::from_environment()?;
        match command {
            HelmCommand::Before => self.before(&values, &Servers::new(&values, password)?).await,
            HelmCommand::After => self.after(&values).await,
            HelmCommand::Ready => self.ready(&values).await,
            HelmCommand::Passwords => {
                let servers = Servers::new(&values, password)?;
                let also = std::env::var("CODIS_AUTH_ALSO").unwrap_or_default();
                for server in crate::declaration::read("the values", &values.product)?.servers {
                    let set = async || servers.set_passwords(&server.addr, password, &also).await;
                    within(self.timeout, set).await?;
                    self.output.said(&format!("{} has the passwords of the Secret", server.addr));
                }
                Ok(())
            }
        }
    }

    /// The request for a plan that gives the product its values.
    async fn wanted(
        &mut self,
        values: &Values,
        mode: Mode,
    ) -> Result<api::PlanShapeRequest, Failure> {
        let mut declared = crate::declaration::read("the values", &values.product)?;
        values.add_passwords(&mut declared)?;
        if self.pairing().await?.is_some_and(|phase| phase != Phase::Primary) {
            // It takes these from its primary.
            (declared.users, declared.placement) = (None, None);
            self.keep_taken_settings(&mut declared).await?;
        }
        Ok(api::PlanShapeRequest { prune: true, ..request(mode, declared) })
    }

    /// Declares the settings that a standby takes from its primary as they are.
    async fn keep_taken_settings(
        &mut self,
        declared: &mut api::Declaration,
    ) -> Result<(), Failure> {
        let own = self.client.call(api::GetSettingsRequest::default(), Api::get_settings).await?;
        let own = own.settings.into_iter().filter(|it| is_taken(&it.name));
        declared.settings.extend(own.map(|it| (it.name, it.value)));
        let mut of_servers = self.shape().await?.declaration.unwrap_or_default().server_settings;
        of_servers.retain(|name, _| is_taken(name));
        declared.server_settings.retain(|name, _| !is_taken(name));
        declared.server_settings.extend(of_servers);
        Ok(())
    }

    /// The product's role, if it is one of a pair.
    async fn pairing(&mut self) -> Result<Option<Phase>, Failure> {
        let request = api::GetStatusRequest { brief: true };
        let standby = self.client.call(request, Api::get_status).await?.standby;
        Ok(standby.filter(|it| it.peer.is_some()).map(|it| it.phase()))
    }

    async fn apply_values(
        &mut self,
        values: &Values,
        mode: Mode,
        detach: bool,
    ) -> Result<(), Failure> {
        let request = self.wanted(values, mode).await?;
        let (eviction, separation, module_loss) =
            (values.allow_eviction, values.allow_separation, values.allow_module_loss);
        for harm in self.plan_shape(&request).await?.needs() {
            return Err(match harm {
                api::Harm::Eviction if !eviction => Harm::KeysDoNotFit.into(),
                api::Harm::Separation if !separation => Harm::Separates.into(),
                api::Harm::ModuleLoss if !module_loss => Harm::LeavesModuleData.into(),
                _ => continue,
            });
        }
        self.reshape(request, Order::confirmed(Allow { eviction, separation, module_loss }, detach))
            .await
    }

    /// Adds the members that the product lacks. With `early`, only those whose pods exist.
    async fn add_members(&mut self, values: &Values, early: bool) -> Result<(), Failure> {
        let present = self.list_members().await?.members;
        let wait = if early { EARLY_JOIN_MAX } else { self.timeout };
        for new in values.members.iter().filter(|new| !present.iter().any(|it| new.is(it))) {
            if !(early && is_gone(&new.addr)) {
                self.meta(MetaCommand::Add { id: new.id, addr: new.addr.clone(), wait }).await?;
            }
        }
        Ok(())
    }

    async fn before(&mut self, values: &Values, servers: &Servers) -> Result<(), Failure> {
        // The members may lack the credentials of the store yet. Then the next Job refuses.
        if let Some(command) = values.schedule()?.filter(|_| !values.allow_expiry)
            && self.expires_backups(&command).await.unwrap_or(false)
        {
            return Err(Harm::BackupsExpire.into());
        }
        let members = self.list_members().await?.members;
        let leaving = rules::leaving_members(values, &members)?;
        let trial = within(self.timeout, async || servers.trial(values).await).await?;
        rules::check_trial(&trial)?;
        servers.unlock_trial(values).await.map_err(|why| Harm::TrialSilent {
            server: values.trial_server.clone(),
            why: why.to_string(),
        })?;
        let groups = self.client.call(api::ListGroupsRequest::default(), Api::list_groups).await?;
        let groups = within(RESTART_MAX, async || {
            let groups = servers.groups(values, &groups.groups).await;
            match rules::check(values, &trial, &groups) {
                Err(harm) if harm.may_pass() => Err(harm),
                checked => Ok(checked),
            }
        });
        let must_save = groups.await??;

        self.apply_values(values, Mode::Shrink, false).await?;
        for id in leaving {
            self.meta(MetaCommand::Remove { id, consent: Consent { confirm: true } }).await?;
        }
        for address in must_save {
            servers.save_at_stop(&address).await?;
        }
        // The rollback of an upgrade that has failed here changes no object, so it starts no other
        // Job. Otherwise, this may fail because pods are missing.
        self.timeout = LOOK_EVERY;
        if self.apply_values(values, Mode::Apply, true).await.is_err()
            || self.add_members(values, true).await.is_err()
        {
            self.output.said("the rest is left to the Job that follows");
        }
        Ok(())
    }

    /// Whether the product has yet to become a standby. Later, only operators change its role.
    async fn must_follow(&mut self, values: &Values) -> Result<bool, Failure> {
        Ok(!values.primary.is_empty() && self.pairing().await?.is_none())
    }

    async fn schedule(&mut self, values: &Values) -> Result<(), Failure> {
        let Some(command) = values.schedule()? else { return Ok(()) };
        if self.is_scheduled(&command).await? {
            return Ok(());
        } else if !values.allow_expiry && self.expires_backups(&command).await? {
            return Err(Failure::Said(Harm::BackupsExpire.to_string()));
        }
        self.data_backup(command).await
    }

    async fn after(&mut self, values: &Values) -> Result<(), Failure> {
        let must_follow = self.must_follow(values).await?;
        self.apply_values(values, Mode::Apply, !must_follow).await?;
        self.add_members(values, false).await?;
        // The leader may still run with the former credentials.
        within(self.timeout, async || self.schedule(values).await).await?;
        if must_follow {
            let [primary, advertise] =
                [&values.primary, &values.advertise].map(|it| vec![List(it.clone())]);
            let (wipe, consent) = (Vec::new(), Consent { confirm: true });
            self.standby(StandbyCommand::Follow { primary, advertise, wipe, consent }).await?;
        }
        Ok(())
    }

    async fn ready(&mut self, values: &Values) -> Result<(), Failure> {
        let request = self.wanted(values, Mode::Apply).await?;
        self.check_shape(api::PlanShapeRequest { brief: true, ..request }).await?;
        let present = self.list_members().await?.members;
        let has_all = values.members.iter().all(|wanted| present.iter().any(|it| wanted.is(it)));
        let missing = if !has_all || present.len() != values.members.len() {
            "has other members than meta.ids"
        } else if let Some(command) = values.schedule()?
            && !self.is_scheduled(&command).await?
        {
            "has another backup schedule than the values"
        } else if self.must_follow(values).await? {
            "does not follow standby.primary"
        } else {
            return Ok(());
        };
        Err(Failure::Said(format!(
            "the product {missing}: see the log of the Job that applies them"
        )))
    }
}
