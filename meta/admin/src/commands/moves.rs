//! Moving slots, and waiting until they have moved.

use super::Session;
use super::operation::WaitReport;
use crate::cli::{MoveConsent, Wait};
use crate::confirm::{self, Answer};
use crate::output::{self, MoveBar};
use crate::{Failure, output::Progress};
use clap::{Args, ValueEnum};
use codis_conventions::text::count;
use codis_member::client::Api;
use codis_problems::{Code, Notes as _, problem};
use codis_proto::admin::v1 as api;
use codis_state::operations::Kind;
use std::collections::BTreeMap;
use std::time::{Duration, Instant};

/// How long planning may take. Unless it is by slots, it scans every key on every server.
pub(super) const PLAN_TIME: Duration = Duration::from_secs(3600);

/// How often the progress of moves is checked.
const LOOK_EVERY: Duration = Duration::from_millis(100);

/// Short moves are looked at more often: after each twentieth of their time.
const LOOK_MIN: Duration = Duration::from_millis(5);

/// The first and the last slot.
const ALL_SLOTS: (u32, u32) = (0, 1023);

/// What precedes the remedy for requests that moves would break.
const BEFORE: &str = "before the moves";

/// Requests that work now but would be refused after the moves, if there are any.
fn parted(checked: &api::MovesChecked, label: &str) -> Option<String> {
    (!checked.refused.is_empty()).then(|| output::parted(&checked.refused, label))
}

/// Fails if the keys do not fit into some targets.
fn refuse_impossible(reasons: &[String]) -> Result<(), Failure> {
    if reasons.is_empty() { Ok(()) } else { Err(Failure::Said(reasons.join("\n"))) }
}

/// Fails if a target may have lost keys since their handover.
pub(super) fn refuse_lost(open: &[api::UnsafeMove]) -> Result<(), Failure> {
    let lost: Vec<String> = open.iter().filter(|one| one.lost).map(output::unsafe_move).collect();
    if lost.is_empty() { Ok(()) } else { Err(Failure::Said(lost.join("\n"))) }
}

/// The slots to move, and their target.
#[derive(Debug, Clone, Copy, Args)]
pub(crate) struct Which {
    /// The first slot, 0 to 1023; slots that are already on the group are skipped
    #[arg(
        long,
        requires_all = ["end", "gid"],
        required_unless_present = "from_gid",
        conflicts_with_all = ["from_gid", "to_gid", "count"]
    )]
    pub(crate) beg: Option<u32>,
    /// The last slot, 0 to 1023
    #[arg(long, requires = "beg")]
    pub(crate) end: Option<u32>,
    /// The group to move them to
    #[arg(long, requires = "beg")]
    pub(crate) gid: Option<u32>,
    /// Alternatively: move slots away from this group, lowest numbers first, except those that are
    /// moving already
    #[arg(long, value_name = "GID", requires_all = ["to_gid", "count"])]
    pub(crate) from_gid: Option<u32>,
    /// The group that receives them
    #[arg(long, value_name = "GID", requires = "from_gid")]
    pub(crate) to_gid: Option<u32>,
    /// The maximum number of slots
    #[arg(long, requires = "from_gid", value_parser = clap::value_parser!(u32).range(1..=1024))]
    pub(crate) count: Option<u32>,
}

/// Waiting for moves to finish.
#[derive(Debug, Clone, Copy, Args)]
pub(crate) struct Follow {
    /// Wait until the slots have moved and their keys are safe at the target, and show the progress
    #[arg(long)]
    pub(crate) wait: bool,
}

/// What to balance the groups by.
#[derive(Debug, Clone, Copy, PartialEq, Eq, ValueEnum)]
pub(crate) enum By {
    /// Slots
    Slots,
    /// Bytes of memory; scans all keys of every master
    Bytes,
    /// Keys; scans all keys of every master
    Keys,
    /// Requests, as the proxies have sampled them in the last minutes
    Load,
}

impl From<By> for api::rebalance_request::By {
    fn from(by: By) -> Self {
        match by {
            By::Slots => Self::Slots,
            By::Bytes => Self::Bytes,
            By::Keys => Self::Keys,
            By::Load => Self::Load,
        }
    }
}

impl Session {
    pub(super) async fn moves(&mut self) -> Result<api::Moves, Failure> {
        Ok(self.client.call(api::GetMovesRequest {}, Api::get_moves).await?)
    }

    pub(super) async fn list_slots(&mut self) -> Result<api::Slots, Failure> {
        Ok(self.client.call(api::ListSlotsRequest {}, Api::list_slots).await?)
    }

    pub(super) async fn pause(&mut self, paused: bool) -> Result<(), Failure> {
        let call = self.named();
        let values = BTreeMap::from([("migration_disabled".to_owned(), paused.to_string())]);
        let request = api::SetSettingsRequest { call, values };
        let changed = self.client.call(request, Api::set_settings).await?;
        self.changed(if paused { "moves are paused" } else { "moves are resumed" }, &changed)
    }

    pub(super) async fn migrate(
        &mut self,
        which: Which,
        consent: MoveConsent,
        follow: Follow,
    ) -> Result<(), Failure> {
        let (beg, end) = (which.beg.unwrap_or(ALL_SLOTS.0), which.end.unwrap_or(ALL_SLOTS.1));
        let gid = which.gid.or(which.to_gid).unwrap_or_default();
        let (request, awaited) = match which.from_gid {
            None => {
                let request = api::MigrateSlotsRequest { beg, end, gid, ..Default::default() };
                (request, (beg..=end).map(|slot| (slot, gid)).collect())
            }
            // The slots are chosen here, so that it is known which ones to wait for.
            Some(from) => {
                let slots = self.list_slots().await?.slots;
                let slots = (0..).zip(&slots).filter(|(id, slot)| {
                    (beg..=end).contains(id) && slot.group == from && slot.action.is_none()
                });
                let count = which.count.map_or(usize::MAX, |count| count as usize);
                let moves: Vec<api::PlannedMove> = slots
                    .take(count)
                    .map(|(slot, _)| api::PlannedMove { slot, from, to: gid })
                    .collect();
                let awaited = moves.iter().map(|one| (one.slot, gid)).collect();
                // Without moves, the group says what is wrong with the request.
                let count = which.count.unwrap_or_default();
                let request = api::MigrateSlotsRequest {
                    beg,
                    end,
                    gid,
                    from_gid: from,
                    count,
                    moves,
                    ..Default::default()
                };
                (request, awaited)
            }
        };
        let what = match which.from_gid {
            Some(from) => format!("slots of group {from} will move to group {gid}"),
            None => format!("slots {beg} to {end} will move to group {gid}"),
        };
        let checked = self.check(&request).await?;
        self.ask_before_moves(&checked, [&what, BEFORE], consent)?;
        self.make_moves(request, confirm::allows(checked.needs, consent), &what, follow).await?;
        if !follow.wait {
            return Ok(());
        }
        self.follow(awaited).await
    }

    /// Finds requests that these moves would break, and keys that they would leave behind.
    async fn check(
        &mut self,
        request: &api::MigrateSlotsRequest,
    ) -> Result<api::MovesChecked, Failure> {
        Ok(self.client.call(request.clone(), Api::check_moves).await?)
    }

    /// Shows what a check has found, and asks for confirmation if there is a risk. If nobody can be
    /// asked, only harms without their flags prevent the moves.
    pub(super) fn ask_before_moves(
        &self,
        checked: &api::MovesChecked,
        [what, label]: [&str; 2],
        consent: MoveConsent,
    ) -> Result<(), Failure> {
        output::memory(checked.memory.as_ref()).inspect(|table| self.output.said(table));
        refuse_impossible(&checked.no_room)?;
        for note in checked.room.iter().chain(&checked.notes) {
            self.output.said(&format!("note: {note}"));
        }
        parted(checked, label).inspect(|requests| eprintln!("{requests}"));
        let is_asked = confirm::accept(checked.needs(), consent)?;
        let is_told = self.output.is_for_people() && !checked.notes.is_empty() && !is_asked;
        if is_told && confirm::answer(what, consent.confirm)? == Answer::No {
            return Err(Failure::Said("nothing was moved".to_owned()));
        }
        Ok(())
    }

    /// Makes a plan, shows it, and carries it out if the operator agrees. With `drain_gid`, empties
    /// that group.
    pub(super) async fn rebalance(
        &mut self,
        by: By,
        drain_gid: u32,
        consent: MoveConsent,
        follow: Follow,
    ) -> Result<(), Failure> {
        let by = api::rebalance_request::By::from(by);
        let request = api::RebalanceRequest { by: by.into(), drain_gid, assign_offline: true };
        let mut plan = self.client.call_for(PLAN_TIME, request, Api::rebalance).await?;
        let (mut no_room, mut needs) = (Vec::new(), Vec::new());
        if !plan.moves.is_empty() {
            let moves = plan.moves.clone();
            let request = api::MigrateSlotsRequest { moves, drain_gid, ..Default::default() };
            let checked = self.check(&request).await?;
            let parted = parted(&checked, BEFORE);
            needs.extend(checked.needs());
            plan.notes.extend(checked.room.into_iter().chain(checked.notes));
            let room = checked.capacity.into_iter().filter(|it| Code::RoomEnough.is_of(it));
            plan.problems.extend(room.chain(checked.problems));
            plan = plan.with_notes(parted.map(|details| problem!(PlanBreaksRequests { details })));
            (no_room, plan.memory) = (checked.no_room, checked.memory);
        }
        let is_empty = plan.moves.is_empty() && plan.assignments.is_empty() && !plan.amends;
        let is_run = consent.confirm && !is_empty;
        if self.output.is_for_people() || !is_run {
            self.output
                .answer("codis.admin.v1.RebalancePlan", &plan, || output::plan(&plan, by))?;
        }
        refuse_impossible(&no_room)?;
        // The plan counts slots that are already moving for their targets.
        let mut awaited = BTreeMap::new();
        if follow.wait {
            let api::Moves { moves, unsafe_moves, .. } = self.moves().await?;
            // An earlier command may have been interrupted after the handover.
            for one in unsafe_moves.iter().filter(|one| [0, one.from].contains(&drain_gid)) {
                awaited.extend(one.slots.iter().map(|slot| (*slot, one.to)));
            }
            let moving = moves.into_iter().filter(|one| [0, one.from].contains(&drain_gid));
            awaited.extend(moving.filter_map(|one| Some((one.slot, one.action?.target))));
        }
        if is_empty && !awaited.is_empty() {
            return self.follow(awaited).await;
        }
        if is_empty || (!self.output.is_for_people() && !is_run) {
            return Ok(());
        }
        let slots = count(plan.moves.len(), "slot");
        awaited.extend(plan.moves.iter().map(|one| (one.slot, one.to)));
        let request =
            api::MigrateSlotsRequest { moves: plan.moves, drain_gid, ..Default::default() };
        let assigned: u32 = plan.assignments.iter().map(|range| range.end - range.beg + 1).sum();
        let question = match assigned {
            0 if plan.amends => {
                format!("this moves {slots}, and keeps all others away from group {drain_gid}")
            }
            0 => format!("this moves {slots}"),
            _ => format!("this assigns {}, and moves {slots}", count(assigned, "offline slot")),
        };
        match confirm::answer(&question, consent.confirm)? {
            Answer::Yes => {}
            Answer::No => return Err(Failure::Said("nothing was moved".to_owned())),
            Answer::NobodyToAsk => {
                self.output.said("nothing was moved: use --confirm to make these moves");
                return Ok(());
            }
        }
        confirm::accept(needs.iter().copied(), consent)?;
        let mut changed = api::Changed::default();
        for range in plan.assignments {
            let range =
                api::AssignSlotsRequest { call: self.change(Wait { no_wait: false }), ..range };
            let next = self.client.call_for(PLAN_TIME, range, Api::assign_slots).await?;
            changed = next.with_notes(changed.problems);
        }
        let what = format!("{} assigned", count(assigned, "slot"));
        if request.moves.is_empty() && !plan.amends {
            return self.changed(&what, &changed);
        } else if assigned > 0 {
            self.output.said(&output::changed(&what, &changed));
        }
        let allows = confirm::allows(needs.into_iter().map(i32::from).collect(), consent);
        self.make_moves(request, allows, &format!("{slots} will move"), follow).await?;
        if !follow.wait {
            return Ok(());
        }
        if plan.amends {
            // The leader may have sent some of the group's slots elsewhere meanwhile.
            let leaving = self.moves().await?.moves.into_iter().filter(|one| one.from == drain_gid);
            awaited.extend(leaving.filter_map(|one| Some((one.slot, one.action?.target))));
        }
        self.follow(awaited).await
    }

    /// Queues moves, and reports it; `what` describes them.
    async fn make_moves(
        &mut self,
        request: api::MigrateSlotsRequest,
        allows: Vec<i32>,
        what: &str,
        follow: Follow,
    ) -> Result<(), Failure> {
        let request = api::MigrateSlotsRequest { call: self.allowing(allows), ..request };
        let changed = self.client.call(request, Api::migrate_slots).await?;
        let text = || output::changed(what, &changed);
        let name = "codis.admin.v1.Changed";
        // With --wait there are several JSON documents, so each is on one line.
        if follow.wait {
            self.output.line(name, &changed, text)
        } else {
            self.output.answer(name, &changed, text)
        }
    }

    /// Waits until these slots, each with its target group, have finished moving, and their keys
    /// are safe there. Ctrl-C ends the wait, but not the moves.
    async fn follow(&mut self, awaited: BTreeMap<u32, u32>) -> Result<(), Failure> {
        let interrupted = tokio::signal::ctrl_c();
        tokio::select! {
            ended = self.follow_to_the_end(awaited) => ended,
            _ = interrupted => Err(Failure::Said(
                "the moves continue without this command: `codis-admin slots status` shows them. \
                 Keep their sources running"
                    .to_owned(),
            )),
        }
    }

    pub(super) fn warn_of_evictions(&self, evicted: u64) {
        if evicted > 0 {
            let keys = count(evicted, "key");
            self.output
                .said(&format!("warning: full targets have evicted {keys} during the moves"));
        }
    }

    async fn follow_to_the_end(&mut self, awaited: BTreeMap<u32, u32>) -> Result<(), Failure> {
        let first = self.moves().await?;
        let mut bar = MoveBar::new(self.output.is_for_people());
        let mut moves = first.clone();
        let (began, mut report) = (Instant::now(), WaitReport::new(Kind::Move));
        let mut progress = Progress::of(&awaited, &first, &moves);
        while !progress.is_over() {
            bar.show(&self.output, &moves, &progress)?;
            tokio::time::sleep((began.elapsed() / 20).clamp(LOOK_MIN, LOOK_EVERY)).await;
            report.update(self).await?;
            moves = self.moves().await?;
            progress = Progress::of(&awaited, &first, &moves);
        }
        let slots = self.list_slots().await?.slots;
        let is_there =
            |slot: u32, gid| slots.get(slot as usize).is_some_and(|slot| slot.group == gid);
        let stayed: Vec<u32> = awaited
            .iter()
            .filter(|(slot, gid)| !is_there(**slot, **gid))
            .map(|(slot, _)| *slot)
            .collect();
        progress.slots_stayed = stayed.len().saturating_sub(progress.slots_left());
        bar.show(&self.output, &moves, &progress)?;
        bar.finish();
        self.warn_of_evictions(progress.evicted);
        refuse_lost(&progress.unsafe_moves)?;
        if !stayed.is_empty() {
            let why = stayed.iter().filter_map(|slot| slots.get(*slot as usize));
            let why = why.map(|slot| slot.given_up.as_str()).find(|why| !why.is_empty());
            let why = why.unwrap_or("their moves were cancelled, or they have moved again since");
            let stayed = codis_state::ranges(stayed);
            return Err(Failure::Said(format!(
                "slots {stayed} are not on their target group: {why}"
            )));
        }
        self.output.said(&format!("{} moved", count(awaited.len(), "slot")));
        Ok(())
    }
}
