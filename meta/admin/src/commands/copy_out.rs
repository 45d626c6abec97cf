//! `codis-admin copy-out`: an import whose sources are the product's masters.

use super::Session;
use super::import::{Copying, Scope, found};
use crate::{Failure, output};
use clap::Args;
use codis_client::Login;
use codis_import::{Progress, Server};
use codis_member::client::Api;
use codis_problems::{Code, Problem, Severity};
use codis_proto::admin::v1 as api;
use std::collections::BTreeSet;
use std::hash::{DefaultHasher, Hash as _, Hasher as _};
use std::path::PathBuf;
use std::sync::Arc;
use std::time::Duration;
use tokio::sync::watch;

/// How often the owners of the slots are checked.
const LOOK_EVERY: Duration = Duration::from_secs(1);

const TO: &str = "The target, as redis://[USER:PASSWORD@]HOST:PORT, or rediss:// for TLS. For a \
                  Redis Cluster, one node is enough";

#[derive(Debug, Args)]
#[command(
    mut_arg("to", |arg| arg.required(true).action(clap::ArgAction::Set).help(TO)),
    mut_arg("to_auth_file", |arg| arg.help("Read the target's password from this file")),
    mut_arg("state", |arg| arg.default_value("codis-copy-out.state")),
)]
pub(crate) struct CopyOut {
    #[command(flatten)]
    scope: Scope,

    /// The user for the product's servers (backend_user)
    #[arg(long, value_name = "NAME")]
    from_user: Option<String>,

    /// Read the password of the product's servers from this file; by default, that of --auth
    #[arg(long, value_name = "FILE")]
    from_auth_file: Option<PathBuf>,

    /// The product's servers use TLS
    #[arg(long)]
    from_tls: bool,

    #[command(flatten)]
    copying: Copying,
}

/// Where the keys of a product are.
#[derive(Debug, PartialEq, Eq)]
struct Layout {
    groups: BTreeSet<u32>,
    /// A hash of the slots' owners and the placement rules.
    hash: String,
}

impl Session {
    pub(super) async fn copy_out(
        &mut self,
        command: CopyOut,
        password: &str,
    ) -> Result<(), Failure> {
        let CopyOut { scope, from_user, from_auth_file, from_tls, copying } = command;
        if scope.to.iter().any(|target| target.database.is_some()) {
            return Err(Failure::Said("--to takes no database: choose one with --db".into()));
        }
        let settings = copying.settings(self.proxies(&scope).await?, &scope)?;
        let moving = "slots are moving, or their old copies are not deleted yet: wait until \
                      `codis-admin slots status` shows neither";
        let layout = self.layout().await?.ok_or_else(|| Failure::Said(moving.into()))?;
        let password =
            Some(password.to_owned()).filter(|it| !it.is_empty() && from_auth_file.is_none());
        let server = |address| Server {
            login: Login { user: from_user.clone(), password: password.clone() },
            is_encrypted: from_tls,
            layout: Some(layout.hash.clone()),
            ..Server::at(address)
        };
        let masters = self.masters(&layout).await?.into_iter().map(server).collect();
        let sources = found(masters, from_auth_file.as_deref(), &scope).await?;

        let (progress, (stop, stopped)) = (Arc::new(Progress::default()), watch::channel(false));
        let work = codis_import::import(sources, &settings, progress.clone(), stopped);
        let mut other = Self {
            client: self.client.another(),
            output: self.output.clone(),
            tls_ca: None,
            ..*self
        };
        let ended = tokio::select! {
            ended = self.show(work, &progress, &stop) => Some(ended),
            () = other.await_change(&layout) => None,
        };
        let is_unchanged = self.layout().await.map(|now| now.as_ref() == Some(&layout));
        let Some(ended) = ended.filter(|_| !matches!(is_unchanged, Ok(false))) else {
            // It cannot be continued. A file that stays makes the next run say so.
            let _ = std::fs::remove_file(&settings.state);
            return Err(Failure::Said(
                "slots have begun to move, so the target may lack keys. When the moves are over, \
                 run this again with --exact"
                    .into(),
            ));
        };
        Self::judge(ended?, &progress)?;
        is_unchanged.map_err(|failure| {
            Failure::Said(format!(
                "it is unknown whether slots have moved: {failure}. Continue with --resume"
            ))
        })?;
        self.verdict(&progress, "nothing is missing: switch your clients now");
        Ok(())
    }

    /// `None` while keys move, or have copies.
    async fn layout(&mut self) -> Result<Option<Layout>, Failure> {
        let (slots, placement) = (self.list_slots().await?.slots, self.get_placement().await?);
        let is_at_rest = slots.iter().all(|it| it.action.is_none() && it.leftovers_at.is_empty())
            && placement.change.is_none()
            && placement.leftovers_at.is_empty();
        let (owners, mut hasher) =
            (Vec::from_iter(slots.iter().map(|it| it.group)), DefaultHasher::new());
        (&owners, format!("{:?}", placement.rules)).hash(&mut hasher);
        let groups = owners.into_iter().filter(|group| *group != 0).collect();
        Ok(is_at_rest.then(|| Layout { groups, hash: format!("{:016x}", hasher.finish()) }))
    }

    /// The copy goes on while the metadata group does not answer.
    async fn await_change(&mut self, layout: &Layout) {
        while self.layout().await.map_or(true, |now| now.as_ref() == Some(layout)) {
            tokio::time::sleep(LOOK_EVERY).await;
        }
    }

    /// The masters of the groups with slots. Refuses if clients would not see what these have.
    async fn masters(&mut self, layout: &Layout) -> Result<Vec<String>, Failure> {
        let status =
            self.client.call(api::GetStatusRequest { brief: true }, Api::get_status).await?;
        let is_in_the_way = |it: &&Problem| {
            Code::OldCopiesKept.is_of(it)
                || it.severity() == Severity::Outage
                    && it.subject.as_ref().is_some_and(|it| layout.groups.contains(&it.gid))
        };
        if let Some(problem) = status.problems.iter().find(is_in_the_way) {
            return Err(Failure::Said(format!("nothing was copied: {}", output::problem(problem))));
        } else if layout.groups.is_empty() {
            return Err(Failure::Said(
                "the product has no slots, so there is nothing to copy".into(),
            ));
        }
        let groups =
            self.groups().await?.groups.into_iter().filter(|it| layout.groups.contains(&it.gid));
        Ok(groups.filter_map(|group| Some(group.servers.into_iter().next()?.addr)).collect())
    }
}
