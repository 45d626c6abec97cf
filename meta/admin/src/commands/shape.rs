//! `codis-admin create`, `scale`, `apply` and `export`.

use super::Session;
use crate::cli::{Allow, MoveConsent};
use crate::confirm::{self, Answer};
use crate::lists::{self, List};
use crate::{Failure, declaration, output};
use api::plan_shape_request::Mode;
use clap::Args;
use codis_conventions::text::count;
use codis_member::client::{Api, ClientError};
use codis_problems::Code;
use codis_problems::consent;
use codis_proto::admin::v1 as api;
use codis_proto::meta::v1 as meta;
use meta::command::Change;
use meta::goal::Phase;
use std::path::{Path, PathBuf};
use std::time::{Duration, Instant};

/// How long planning may take. It asks every server, and may sample keys.
pub(super) const PLAN_TIME: Duration = Duration::from_secs(300);

/// How often the progress is checked, and servers that are starting.
pub(super) const LOOK_EVERY: Duration = Duration::from_millis(200);

/// While the topology keeps changing, plans are made for this long, and at least this many. Each
/// step of a running goal can outdate one.
const REPLAN_TIME: Duration = Duration::from_secs(30);
const PLANS_MIN: usize = 5;

/// How a plan is carried out.
#[derive(Debug, Default, Args)]
pub(crate) struct Order {
    /// Agree that this server's keys are deleted; --confirm alone deletes no last copy
    #[arg(long, value_name = "ADDR", value_parser = lists::addresses)]
    wipe: Vec<List<String>>,
    /// Do not ask for confirmation
    #[arg(long)]
    confirm: bool,
    #[command(flatten)]
    allow: Allow,
    /// Only show the plan
    #[arg(long, conflicts_with = "confirm")]
    dry_run: bool,
    /// Exit when the leader has begun; `status` shows the progress
    #[arg(long)]
    detach: bool,
    /// Exit when the work has ended; this is the default
    #[arg(long, conflicts_with = "detach")]
    wait: bool,
    /// Fail when one obstacle has lasted for this long; 0 for never. The leader keeps trying
    #[arg(long, value_name = "SECONDS", conflicts_with = "detach", default_value_t = 30)]
    give_up_after: u64,
}

#[derive(Debug, Args)]
pub(crate) struct Create {
    /// The Redis servers, each with its zone if it has one
    #[arg(required = true, value_name = "ADDR[=ZONE]", value_parser = lists::servers)]
    servers: Vec<List<api::DeclaredServer>>,
    /// Replicas per group
    #[arg(long, value_name = "N", default_value_t = 1)]
    replicas: u32,
    #[command(flatten)]
    order: Order,
}

#[derive(Debug, Args)]
#[command(group = clap::ArgGroup::new("change").required(true).multiple(true))]
pub(crate) struct Scale {
    /// Servers to add; they form as many new groups as they can
    #[arg(long, value_name = "ADDR[=ZONE]", num_args = 1.., value_parser = lists::servers)]
    #[arg(group = "change")]
    add: Vec<List<api::DeclaredServer>>,
    /// The number of groups. Surplus groups are drained, and their servers freed; new ones take
    /// spares
    #[arg(long, value_name = "N", group = "change")]
    groups: Option<u32>,
    /// Replicas per group; without it, each group keeps its number
    #[arg(long, value_name = "N", group = "change")]
    replicas: Option<u32>,
    /// Stop a running create, scale or apply; moves and syncs that have begun continue
    #[arg(long, group = "change", conflicts_with_all = ["add", "groups", "replicas", "wipe", "dry_run"])]
    cancel: bool,
    #[command(flatten)]
    order: Order,
}

#[derive(Debug, Args)]
pub(crate) struct Apply {
    /// The file, as `codis-admin export` prints it; - for standard input
    #[arg(short, long)]
    file: PathBuf,
    /// Only take out the groups and servers that the file no longer has
    #[arg(long)]
    shrink_only: bool,
    /// Undo the settings of an earlier `apply --prune` that the file omits, and empty the replicas
    /// that leave
    #[arg(long)]
    prune: bool,
    /// Change nothing, and exit with 1 unless the product is as the file says and no slot moves
    #[arg(long, conflicts_with_all = ["confirm", "detach", "wait", "wipe", "shrink_only"])]
    check: bool,
    #[command(flatten)]
    order: Order,
}

impl Order {
    /// That of `--confirm`, perhaps with `--detach`.
    pub(super) fn confirmed(allow: Allow, detach: bool) -> Self {
        Self { confirm: true, allow, detach, ..Self::default() }
    }
}

pub(super) fn request(mode: Mode, declared: api::Declaration) -> api::PlanShapeRequest {
    api::PlanShapeRequest {
        mode: mode.into(),
        declaration: Some(declared),
        caller_version: codis_state::VERSION,
        // The operator is asked for those that the plan needs.
        allows: consent::OF_PLANS.map(i32::from).into(),
        ..Default::default()
    }
}

impl Session {
    pub(super) async fn create(
        &mut self,
        Create { servers, replicas, order }: Create,
    ) -> Result<(), Failure> {
        let servers = lists::joined(servers);
        let declared = api::Declaration { servers, replicas: Some(replicas), ..Default::default() };
        self.reshape(request(Mode::Create, declared), order).await
    }

    pub(super) async fn scale(&mut self, scale: Scale) -> Result<(), Failure> {
        let Scale { add: servers, groups, replicas, cancel, order } = scale;
        if cancel {
            if self.shape().await?.goal.is_none_or(|goal| goal.phase() != Phase::Running) {
                self.output.said("note: no create, scale or apply is running");
                if self.output.is_for_people() {
                    return Ok(());
                }
            }
            let wait = crate::cli::Wait { no_wait: true };
            return self.make(Change::GoalCancel(meta::GoalCancel {}), wait).await;
        }
        let servers = lists::joined(servers);
        let declared = api::Declaration { servers, groups, replicas, ..Default::default() };
        self.reshape(request(Mode::Scale, declared), order).await
    }

    pub(super) async fn apply(
        &mut self,
        Apply { file, shrink_only, prune, check, order }: Apply,
    ) -> Result<(), Failure> {
        let mode = if shrink_only { Mode::Shrink } else { Mode::Apply };
        let request =
            api::PlanShapeRequest { prune, brief: check, ..request(mode, self.read(&file).await?) };
        if request.declaration.as_ref().is_some_and(|declared| declared.users.is_some()) {
            self.users().await?;
        }
        if check { self.check_shape(request).await } else { self.reshape(request, order).await }
    }

    /// Reads a declaration. Its errors show without a connection.
    async fn read(&mut self, file: &Path) -> Result<api::Declaration, Failure> {
        let path = if file == Path::new("-") { Path::new("/dev/stdin") } else { file };
        let name = file.display().to_string();
        let text = codis_service::text_file::read(path);
        let text = text.map_err(|why| Failure::Said(format!("cannot use {name}: {why}")))?;
        declaration::read(&name, &text)
    }

    /// Fails unless a plan has nothing to do, and no slot moves.
    pub(super) async fn check_shape(
        &mut self,
        request: api::PlanShapeRequest,
    ) -> Result<(), Failure> {
        let plan = self.client.call_for(PLAN_TIME, request, Api::plan_shape).await?;
        let obstacles = plan.obstacles.iter().map(output::problem);
        let mut left: Vec<String> = obstacles.chain(plan.steps.clone()).collect();
        left.extend(self.shape().await?.waits.iter().map(output::problem));
        let moving = self.client.call(api::GetMovesRequest {}, Api::get_moves).await?.moves.len();
        left.extend((moving > 0).then(|| format!("finish the moves of {}", count(moving, "slot"))));
        if left.is_empty() {
            return self
                .output
                .line("codis.admin.v1.ShapePlan", &plan, || output::shape::plan(&plan));
        }
        Err(Failure::Said(format!("the product differs from the file:\n  {}", left.join("\n  "))))
    }

    pub(super) async fn export_shape(&mut self) -> Result<(), Failure> {
        let declared = self.shape().await?.declaration.unwrap_or_default();
        self.output.answer("codis.admin.v1.Declaration", &declared, || declaration::show(&declared))
    }

    pub(super) async fn shape(&mut self) -> Result<api::Shape, ClientError> {
        self.client.call(api::GetShapeRequest {}, Api::get_shape).await
    }

    /// Makes a plan. New servers get the timeout to start.
    pub(super) async fn plan_shape(
        &mut self,
        request: &api::PlanShapeRequest,
    ) -> Result<api::ShapePlan, Failure> {
        let until = Instant::now() + self.timeout;
        loop {
            let plan = self.client.call_for(PLAN_TIME, request.clone(), Api::plan_shape).await?;
            if !plan.obstacles.iter().any(|it| Code::NewServerSilent.is_of(it))
                || Instant::now() > until
            {
                return Ok(plan);
            }
            tokio::time::sleep(LOOK_EVERY).await;
        }
    }

    /// Shows the difference, asks, and waits until the leader has done the work.
    pub(super) async fn reshape(
        &mut self,
        request: api::PlanShapeRequest,
        order: Order,
    ) -> Result<(), Failure> {
        let request = api::PlanShapeRequest { wipe: lists::joined(order.wipe), ..request };
        let until = Instant::now() + REPLAN_TIME;
        for attempt in 1.. {
            let mut plan = self.plan_shape(&request).await?;
            // It may have the hashes of passwords, and is not printed.
            let users_change = plan.users_change.take();
            if !self.output.is_for_people() || !plan.steps.is_empty() || plan.obstacles.is_empty() {
                self.output
                    .line("codis.admin.v1.ShapePlan", &plan, || output::shape::plan(&plan))?;
            }
            if !plan.obstacles.is_empty() {
                let obstacles: Vec<String> = plan.obstacles.iter().map(output::problem).collect();
                return Err(Failure::Said(format!(
                    "nothing was done:\n  {}",
                    obstacles.join("\n  ")
                )));
            }
            if order.dry_run || plan.change.is_none() && users_change.is_none() {
                return Ok(());
            }
            match confirm::answer("this changes the product as shown", order.confirm)? {
                Answer::Yes => {}
                Answer::No => return Err(Failure::Said("nothing was done".to_owned())),
                Answer::NobodyToAsk => {
                    return Err(Failure::Said(
                        "nothing was done: use --confirm, or --dry-run".to_owned(),
                    ));
                }
            }
            confirm::accept(
                plan.needs(),
                MoveConsent { confirm: order.confirm, allow: order.allow },
            )?;
            let give_up_after = Duration::from_secs(order.give_up_after);
            let mut expect_epoch = plan.epoch;
            if let Some(users_change) = users_change {
                // If another change comes between, the goal is planned again.
                if self.change_users(users_change).await? == expect_epoch + 1 {
                    expect_epoch += 1;
                }
            }
            let Some(change) = plan.change else { return Ok(()) };
            let number = change.goal.as_ref().map_or(0, |goal| goal.number);
            let call =
                self.named().map(|call| api::Call { expect_epoch, ignores_users: true, ..call });
            match self
                .client
                .call(api::ChangeRequest::new(call, Change::GoalSet(change)), Api::change)
                .await
            {
                Err(error)
                    if error.rule() == Some("EPOCH_CONFLICT")
                        && (attempt < PLANS_MIN || Instant::now() < until) =>
                {
                    self.output
                        .said("the topology has changed meanwhile, so the plan is made again");
                    tokio::time::sleep(LOOK_EVERY).await;
                }
                Err(error) => return Err(error.into()),
                Ok(changed) if order.detach => {
                    let text = || {
                        "the leader has begun; `codis-admin status` shows the progress".to_owned()
                    };
                    return self.output.line("codis.admin.v1.Changed", &changed, text);
                }
                Ok(_) => {
                    return self.follow_goal(number, give_up_after).await;
                }
            }
        }
        Ok(())
    }
}
