//! The commands: their arguments, and what they do.

mod adopt;
mod backup;
mod config;
mod copy_out;
mod goal;
mod group;
mod helm;
mod import;
mod import_record;
mod import_target;
mod keys;
mod loss;
mod maintenance;
mod meta;
mod moves;
mod operation;
mod placement;
mod proxy;
mod recover;
mod release;
mod report;
mod restore;
mod restore_settings;
mod risk;
mod sentinel;
mod shape;
mod slots;
mod spare;
mod standby;
mod stops;
mod user;
mod watch;

pub(crate) use backup::BackupCommand;
pub(crate) use config::ConfigCommand;
pub(crate) use copy_out::CopyOut;
pub(crate) use group::GroupCommand;
pub(crate) use helm::HelmCommand;
pub(crate) use import::{Import, Verify};
pub(crate) use keys::KeysCommand;
pub(crate) use loss::LossCommand;
pub(crate) use maintenance::MaintenanceCommand;
pub(crate) use meta::MetaCommand;
pub(crate) use operation::OperationCommand;
pub(crate) use placement::PlacementCommand;
pub(crate) use proxy::ProxyCommand;
pub(crate) use risk::RiskCommand;
pub(crate) use sentinel::SentinelCommand;
pub(crate) use shape::{Apply, Create, Scale};
pub(crate) use slots::SlotsCommand;
pub(crate) use spare::SpareCommand;
pub(crate) use standby::StandbyCommand;
pub(crate) use user::{UserCommand, bytes_of, with_marked_rules};

use crate::Failure;
use crate::cli::{Cli, Command, Group, Wait};
use crate::output::{self, Output};
use crate::top;
use codis_member::auth::Token;
use codis_member::client::{Api, Client};
use codis_proto::admin::v1 as api;
use codis_proto::meta::v1::command::Change;
use codis_state::changes::describe;
use std::env::VarError;
use std::path::PathBuf;
use std::time::Duration;

/// The environment variable with the product's password.
const AUTH_VARIABLE: &str = "CODIS_AUTH";

/// How long a command waits for the proxies to apply a change.
const PROXIES_WAIT: Duration = Duration::from_secs(2);

/// The connection to the group, and the output.
pub(crate) struct Session {
    client: Client,
    output: Output,
    timeout: Duration,
    /// The CA of the members' certificates.
    tls_ca: Option<PathBuf>,
}

/// Runs a command.
///
/// # Errors
/// Why it failed.
pub(crate) async fn run(cli: Cli) -> Result<(), Failure> {
    let output = Output::new(cli.json);
    if let Command::Helm(command) = cli.command
        && command.precedes_installation()?
    {
        output.said("nothing is installed yet");
        return Ok(());
    }
    let timeout = cli.group.timeout;
    let password = password(&cli.group)?;
    let tls_ca = cli.group.tls_ca.clone();
    let mut session = Session { client: connect(cli.group, &password)?, output, timeout, tls_ca };
    match cli.command {
        Command::Status { check, verbose } => session.status(check, verbose).await,
        Command::Create(create) => session.create(create).await,
        Command::Scale(scale) => session.scale(scale).await,
        Command::Apply(apply) => session.apply(apply).await,
        Command::Export => session.export_shape().await,
        Command::Adopt { dashboard, consent } => session.adopt(&dashboard, consent).await,
        Command::Spare(command) => session.spare(command).await,
        Command::Operation(command) => session.operation(command).await,
        Command::Maintenance(command) => session.maintenance(command).await,
        Command::Loss(command) => session.loss(command).await,
        Command::Risk(command) => session.risk(command).await,
        Command::User(command) => session.user(command).await,
        Command::Group(command) => session.group(command).await,
        Command::Slots(command) => session.slots(command).await,
        Command::Placement(command) => session.placement(command).await,
        Command::Sentinel(command) => session.sentinel(command).await,
        Command::Proxy(command) => session.proxy(command).await,
        Command::Backup(command) => session.data_backup(*command).await,
        Command::Standby(command) => session.standby(command).await,
        Command::Meta(command) => session.meta(command).await,
        Command::Config(command) => session.config(command).await,
        Command::Keys(command) => session.keys(command).await,
        Command::Slowlog { count } => session.slow_log(count).await,
        Command::Report { file, force } => session.report(&file, force).await,
        Command::Import(import) => session.import(*import).await,
        Command::CopyOut(command) => session.copy_out(*command, &password).await,
        Command::Verify(verify) => session.verify(verify).await,
        Command::Top { interval, once } => {
            top::run(&mut session.client, &session.output, interval, once).await
        }
        Command::Helm(command) => session.helm(command, &password).await,
        Command::History => session.history().await,
        Command::Watch { all } => session.watch(all).await,
        Command::Completion { .. } => Ok(()),
    }
}

fn connect(group: Group, password: &str) -> Result<Client, Failure> {
    let token = Token::new(password).map_err(|error| Failure::Said(error.to_string()))?;
    let members: Vec<String> = group.meta.into_iter().filter(|text| !text.is_empty()).collect();
    for member in &members {
        codis_service::address::check_server(member)
            .map_err(|what| Failure::Said(format!("--meta: {what}")))?;
    }
    Ok(Client::new(members, token, group.tls_ca.as_deref(), group.timeout)?)
}

/// The product's password: from the command line, else from the environment.
fn password(group: &Group) -> Result<String, Failure> {
    match (&group.auth, &group.auth_file) {
        (Some(auth), _) => Ok(auth.clone()),
        (None, Some(file)) => codis_service::text_file::read_secret(file).map_err(|error| {
            Failure::Said(format!("cannot read --auth-file {}: {error}", file.display()))
        }),
        (None, None) => match std::env::var(AUTH_VARIABLE) {
            Ok(auth) => Ok(codis_service::text_file::without_blank_lines(&auth).to_owned()),
            Err(VarError::NotPresent) => Ok(String::new()),
            Err(VarError::NotUnicode(_)) => Err(Failure::Said(format!(
                "the environment's {AUTH_VARIABLE} is not UTF-8: use --auth-file for the password"
            ))),
        },
    }
}

impl Session {
    async fn status(&mut self, check: bool, is_verbose: bool) -> Result<(), Failure> {
        let status = self.client.call(api::GetStatusRequest::default(), Api::get_status).await?;
        self.output
            .answer("codis.admin.v1.Status", &status, || output::status(&status, is_verbose))?;
        let severe = status.severe_warnings as usize;
        if !check || severe == 0 {
            return Ok(());
        }
        Err(Failure::Said(codis_conventions::text::count(severe, "severe warning")))
    }

    /// The options of a change.
    fn change(&mut self, wait: Wait) -> Option<api::Call> {
        let wait = if wait.no_wait { Duration::ZERO } else { PROXIES_WAIT.min(self.timeout) };
        Some(self.client.change(wait))
    }

    /// The options of a call that is no change of the state, but is in the history.
    fn named(&mut self) -> Option<api::Call> {
        Some(self.client.change(Duration::ZERO))
    }

    /// The same for a change whose harms the operator has accepted.
    fn allowing(&mut self, allows: Vec<i32>) -> Option<api::Call> {
        self.named().map(|call| api::Call { allows, ..call })
    }

    /// Makes a change that has no call of its own, and reports it.
    async fn make(&mut self, change: Change, wait: Wait) -> Result<(), Failure> {
        self.make_by_force(change, false, wait).await
    }

    /// The same; with `force`, also if it puts moved keys at risk.
    async fn make_by_force(
        &mut self,
        change: Change,
        force: bool,
        wait: Wait,
    ) -> Result<(), Failure> {
        let what = codis_problems::english(&describe(&change));
        let request =
            api::ChangeRequest { force, ..api::ChangeRequest::new(self.change(wait), change) };
        let changed = self.client.call(request, Api::change).await?;
        self.changed(&what, &changed)
    }

    /// Reports that a change was made. `what` describes it, such as "group 1 is created".
    fn changed(&self, what: &str, changed: &api::Changed) -> Result<(), Failure> {
        self.output.answer("codis.admin.v1.Changed", changed, || output::changed(what, changed))
    }
}
