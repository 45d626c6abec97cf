//! `codis-admin maintenance ...`

use super::Session;
use crate::cli::seconds;
use crate::{Failure, output};
use clap::Subcommand;
use codis_member::client::Api;
use codis_problems::Problem;
use codis_proto::admin::v1 as api;
use codis_proto::meta::v1 as meta;
use codis_service::config::Period;
use codis_state::maintenance::SECONDS_MAX;
use meta::command::Change;
use std::collections::BTreeSet;
use std::time::{Duration, Instant};

const LOOK_EVERY: Duration = Duration::from_millis(300);

/// Waits that are shorter than this are not mentioned.
const QUIET: Duration = Duration::from_secs(3);

#[derive(Debug, Subcommand)]
pub(crate) enum MaintenanceCommand {
    /// Move masters and the leadership away, and return when the machine may stop
    #[command(after_help = "Examples:
  codis-admin maintenance begin 10.0.1.1
  codis-admin maintenance begin 10.0.1.1:6379 --for 10m    # only this server stops")]
    Begin {
        /// An IP address, a host name or an announced name; or the address of one server
        machine: String,
        /// After this time, spares replace its servers and alerts fire again
        #[arg(long = "for", value_name = "TIME", default_value = "1h", value_parser = limit)]
        limit: u64,
        /// Fail if it may not stop after this many seconds
        #[arg(long, value_name = "SECONDS", default_value = "60", value_parser = seconds)]
        wait: Duration,
    },
    /// Wait until the machine's processes are back and in sync, and end its maintenance
    #[command(after_help = "Example:\n  codis-admin maintenance end 10.0.1.1")]
    End {
        /// As for begin
        machine: String,
        /// Fail if they are not back after this many seconds. The maintenance then goes on
        #[arg(long, value_name = "SECONDS", default_value = "600", value_parser = seconds)]
        wait: Duration,
        /// End it now, even if they are not back
        #[arg(long, conflicts_with = "wait")]
        force: bool,
    },
}

fn limit(text: &str) -> Result<u64, String> {
    if let Some(readings) = Period::ambiguity(text) {
        return Err(readings.to_string());
    }
    let time = codis_service::flags::duration(text, Duration::from_secs(SECONDS_MAX));
    let seconds = time.map_err(|error| error.to_string())?.as_secs();
    (seconds > 0).then_some(seconds).ok_or_else(|| "give at least 1s".to_owned())
}

fn listed(head: &str, problems: &[Problem]) -> Failure {
    let lines = Vec::from_iter(problems.iter().map(output::problem));
    Failure::Said(format!("{head}:\n  {}", lines.join("\n  ")))
}

/// The maintenance of a reply, if it has begun.
fn running(check: &api::MaintenanceCheck) -> Option<&meta::Maintenance> {
    check.maintenance.as_ref().filter(|it| it.until_unix_ms != 0)
}

impl Session {
    pub(super) async fn maintenance(&mut self, command: MaintenanceCommand) -> Result<(), Failure> {
        let (check, done) = match command {
            MaintenanceCommand::Begin { machine, limit, wait } => {
                let check = self.begin_maintenance(&machine, limit, wait).await?;
                let limit = Period::from_secs(limit);
                (check, format!("{machine} may stop. Run `maintenance end` within {limit}"))
            }
            MaintenanceCommand::End { machine, wait, force } => {
                let wait = if force { Duration::ZERO } else { wait };
                let check = self.await_none(&machine, wait, |it| it.absences.clone()).await?;
                if !check.absences.is_empty() && !force {
                    let head =
                        format!("{machine} is not back. Repeat this command, or use --force");
                    return Err(listed(&head, &check.absences));
                }
                let done = match self.end_maintenance(&check).await? {
                    true => format!("the maintenance of {machine} is over"),
                    false => format!("there is no maintenance of {machine}: see `operation list`"),
                };
                (api::MaintenanceCheck { obstacles: Vec::new(), waits: Vec::new(), ..check }, done)
            }
        };
        self.output.answer("codis.admin.v1.MaintenanceCheck", &check, || done)
    }

    async fn begin_maintenance(
        &mut self,
        machine: &str,
        seconds: u64,
        wait: Duration,
    ) -> Result<api::MaintenanceCheck, Failure> {
        let head = format!("{machine} may not stop");
        let before = self.await_none(machine, Duration::ZERO, |_| Vec::new()).await?;
        if !before.obstacles.is_empty() {
            return Err(listed(&head, &before.obstacles));
        }
        let begin = meta::MaintenanceBegin { maintenance: before.maintenance.clone(), seconds };
        let request = api::ChangeRequest::new(self.named(), Change::MaintenanceBegin(begin));
        self.client.call(request, Api::change).await?;
        let left = |it: &api::MaintenanceCheck| [&it.obstacles[..], &it.waits].concat();
        let check = self.await_none(machine, wait, left).await?;
        if running(&check).is_none() {
            return Err(Failure::Said(format!(
                "{head}: its maintenance has reached the limit of --for, or was ended"
            )));
        } else if left(&check).is_empty() {
            return Ok(check);
        } else if running(&before).is_none() {
            self.end_maintenance(&check).await?;
        }
        Err(listed(&head, &left(&check)))
    }

    /// Returns whether there was one.
    async fn end_maintenance(&mut self, check: &api::MaintenanceCheck) -> Result<bool, Failure> {
        let Some(known) = running(check) else { return Ok(false) };
        let end = meta::MaintenanceEnd { machine: known.machine.clone(), until_unix_ms: 0 };
        let request = api::ChangeRequest::new(self.named(), Change::MaintenanceEnd(end));
        self.client.call(request, Api::change).await?;
        Ok(true)
    }

    /// Checks a machine until nothing is `left`, or until the time is over.
    async fn await_none(
        &mut self,
        machine: &str,
        wait: Duration,
        left: impl Fn(&api::MaintenanceCheck) -> Vec<Problem>,
    ) -> Result<api::MaintenanceCheck, Failure> {
        let (began, mut said) = (Instant::now(), BTreeSet::new());
        loop {
            let request = api::CheckMaintenanceRequest { machine: machine.to_owned() };
            let check = self.client.call(request, Api::check_maintenance).await?;
            let left = left(&check);
            if left.is_empty() || began.elapsed() >= wait {
                return Ok(check);
            }
            let texts = left.iter().map(output::problem).filter(|_| began.elapsed() > QUIET);
            for text in texts.filter(|text| said.insert(text.clone())) {
                self.output.said(&format!("waiting: {text}"));
            }
            tokio::time::sleep(LOOK_EVERY).await;
        }
    }
}
