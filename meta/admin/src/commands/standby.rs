//! `codis-admin standby ...`

use super::Session;
use crate::cli::Consent;
use crate::lists::{self, List};
use crate::{Failure, confirm, output};
use api::change_standby_request::{Empty, Follow, Promote, What};
use clap::Subcommand;
use codis_backup::moment;
use codis_member::client::Api;
use codis_problems::Code;
use codis_proto::admin::v1 as api;
use codis_proto::meta::v1::pairing::Phase;
use std::time::Duration;
use tokio::time::{Instant, sleep};

/// How long the leader may take for its checks, and for its calls to the other site.
const CHECK_TIME: Duration = Duration::from_secs(20);

/// The same for a switchover, whose barrier may wait for a proxy.
const SWITCHOVER_TIME: Duration = Duration::from_secs(600);

/// How long the command waits for the end of a promotion, and how often it asks.
const PROMOTION_TIME: Duration = Duration::from_secs(30);
const ASK_EVERY: Duration = Duration::from_millis(50);

#[derive(Debug, Subcommand)]
pub(crate) enum StandbyCommand {
    /// Show this product's role, and how far the standby is behind
    #[command(after_help = "Example:\n  codis-admin standby status")]
    Status,
    /// Make this product a read-only copy of a primary, and keep it up to date
    #[command(
        after_help = "Example:\n  codis-admin standby follow --primary 10.0.0.1:18080 --confirm"
    )]
    Follow {
        /// A member of the primary; the others are found through it
        #[arg(long, value_name = "HOST:PORT", required = true, value_parser = lists::addresses)]
        primary: Vec<List<String>>,
        /// Where the primary reaches this product's members, if not at their own addresses
        #[arg(long, value_name = "HOST:PORT", value_parser = lists::addresses)]
        advertise: Vec<List<String>>,
        /// Agree that this server's keys are deleted
        #[arg(long, value_name = "ADDR", value_parser = lists::addresses)]
        wipe: Vec<List<String>>,
        #[command(flatten)]
        consent: Consent,
    },
    /// At the standby: exchange the roles with the primary, without losing a write
    #[command(after_help = "Example:\n  codis-admin standby switchover --confirm")]
    Switchover {
        #[command(flatten)]
        consent: Consent,
    },
    /// At the standby: take writes from its last moment on, because the primary is gone
    #[command(after_help = "Example:\n  codis-admin standby promote --force --confirm")]
    Promote {
        /// Accept that the primary's later writes are lost
        #[arg(long, required = true)]
        force: bool,
        /// Also if groups lack that moment, so that transactions may be cut in two
        #[arg(long)]
        partial: bool,
        #[command(flatten)]
        consent: Consent,
    },
    /// At the primary: forget the standby, which keeps its data and can be promoted on its own
    #[command(after_help = "Example:\n  codis-admin standby remove --confirm")]
    Remove {
        #[command(flatten)]
        consent: Consent,
    },
}

impl Session {
    pub(super) async fn standby(&mut self, command: StandbyCommand) -> Result<(), Failure> {
        let changes_link = !matches!(command, StandbyCommand::Status);
        let mut status = match command {
            StandbyCommand::Status => self.standby_status().await?,
            StandbyCommand::Follow { primary, advertise, wipe, consent } => {
                let [primary, advertised, wipe] = [primary, advertise, wipe].map(lists::joined);
                let what =
                    "this product then refuses writes, and copies the primary's data and users";
                let follow = What::Follow(Follow { primary, advertised, wipe });
                self.change_standby(follow, consent, |_| what.to_owned()).await?
            }
            StandbyCommand::Switchover { consent } => {
                let what = "the primary then refuses writes, and this product takes them";
                let plan = |status: &api::StandbyStatus| {
                    let differences = status.differences.iter().map(output::problem);
                    Vec::from_iter([what.to_owned()].into_iter().chain(differences)).join("; ")
                };
                let before = self.standby_status().await?;
                self.change_standby(What::Switchover(Empty {}), consent, plan).await?;
                let status = self.await_promotion().await?;
                let done = "the roles are exchanged, and no write is lost: send the clients here";
                self.output.said(&output::standby::with_differences(done, &before));
                status
            }
            StandbyCommand::Promote { partial, consent, .. } => {
                let promote = What::Promote(Promote { partial });
                let what = |it: &api::StandbyStatus| {
                    format!(
                        "this product then takes writes, {}",
                        loss(it, it.moment_unix_ms, partial)
                    )
                };
                self.change_standby(promote, consent, what).await?;
                let status = self.await_promotion().await?;
                let loss = loss(&status, status.promoted_unix_ms, false);
                self.output.said(&format!("this product takes writes, {loss}"));
                status
            }
            StandbyCommand::Remove { consent } => {
                let what = "the standby then gets no more writes";
                self.change_standby(What::Remove(Empty {}), consent, |_| what.to_owned()).await?
            }
        };
        // The link is only being set up.
        status.problems.retain(|it| !(changes_link && Code::StandbyDisconnected.is_of(it)));
        self.output
            .answer("codis.admin.v1.StandbyStatus", &status, || output::standby::whole(&status))
    }

    pub(super) async fn standby_status(&mut self) -> Result<api::StandbyStatus, Failure> {
        Ok(self.client.call(api::GetStandbyRequest {}, Api::get_standby).await?)
    }

    /// Has a change checked, asks the operator about it, and makes it.
    async fn change_standby(
        &mut self,
        what: What,
        consent: Consent,
        question: impl Fn(&api::StandbyStatus) -> String,
    ) -> Result<api::StandbyStatus, Failure> {
        let time = if matches!(what, What::Switchover(_)) { SWITCHOVER_TIME } else { CHECK_TIME };
        let request =
            api::ChangeStandbyRequest { call: self.named(), what: Some(what), dry_run: false };
        if !consent.confirm {
            let dry = api::ChangeStandbyRequest { dry_run: true, ..request.clone() };
            let checked = self.client.call_for(CHECK_TIME, dry, Api::change_standby).await;
            confirm::ask(&question(&checked?), false)?;
        }
        Ok(self.client.call_for(time, request, Api::change_standby).await?)
    }

    async fn await_promotion(&mut self) -> Result<api::StandbyStatus, Failure> {
        let until = Instant::now() + PROMOTION_TIME;
        loop {
            let status = self.standby_status().await?;
            if status.phase() == Phase::Primary && !status.awaits_replicas {
                return Ok(status);
            } else if Instant::now() >= until {
                return Err(Failure::Said(format!(
                    "this product takes no writes yet. The leader goes on:\n{}",
                    output::standby::whole(&status)
                )));
            }
            sleep(ASK_EVERY).await;
        }
    }
}

/// What a forced promotion at a moment means.
fn loss(status: &api::StandbyStatus, unix_ms: u64, is_partial: bool) -> String {
    let other = status.peer.as_ref().map(|peer| peer.addresses.join(", ")).unwrap_or_default();
    let data = match (unix_ms, is_partial) {
        (0, _) => "the data that its servers have".to_owned(),
        (_, false) => format!("the data of {}", moment::text(unix_ms)),
        (_, true) => format!("the data of {}, or less in some groups", moment::text(unix_ms)),
    };
    format!("with {data}. It lacks all later writes of the one at {other}")
}
