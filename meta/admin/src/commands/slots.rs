//! `codis-admin slots ...`

use super::Session;
use super::moves::{By, Follow, Which};
use crate::cli::MoveConsent;
use crate::cli::{Consent, Wait};
use crate::{Failure, confirm, output};
use clap::{Args, Subcommand};
use codis_member::client::Api;
use codis_proto::admin::v1 as api;
use codis_proto::meta::v1 as meta;
use meta::command::Change;

/// A range of slots, including the first and the last one.
#[derive(Debug, Clone, Copy, Args)]
pub(crate) struct Range {
    /// The first slot, 0 to 1023
    #[arg(long)]
    pub(crate) beg: u32,
    /// The last slot, 0 to 1023
    #[arg(long)]
    pub(crate) end: u32,
}

impl From<Range> for meta::SlotRange {
    fn from(Range { beg: first, end: last }: Range) -> Self {
        Self { first, last }
    }
}

#[derive(Debug, Subcommand)]
pub(crate) enum SlotsCommand {
    /// List the slots of each group
    #[command(after_help = "Example:\n  codis-admin slots list")]
    List,
    /// Assign offline slots to a group
    #[command(after_help = "Example:\n  codis-admin slots assign --beg 0 --end 511 --gid 1")]
    Assign {
        #[command(flatten)]
        range: Range,
        /// The group's number
        #[arg(long)]
        gid: u32,
        /// Assign them although other groups may have keys in them, which clients cannot find then
        #[arg(long)]
        allow_hidden_keys: bool,
        #[command(flatten)]
        wait: Wait,
    },
    /// Take slots offline: their keys stay on the servers, but clients cannot use them
    #[command(after_help = "Example:\n  codis-admin slots offline --beg 0 --end 511 --confirm")]
    Offline {
        #[command(flatten)]
        range: Range,
        #[command(flatten)]
        consent: Consent,
        #[command(flatten)]
        wait: Wait,
    },
    /// After `meta restore`: scan the masters, and give each slot that is in doubt to the only
    /// group that has its keys
    #[command(after_help = "Example:\n  codis-admin slots recover")]
    Recover {
        /// Also assign slots without keys, as in the restored topology
        #[arg(long)]
        empty: bool,
        #[command(flatten)]
        consent: Consent,
    },
    /// Move slots with their keys to another group, without interrupting clients
    #[command(after_help = "Examples:
  codis-admin slots migrate --beg 0 --end 511 --gid 2
  codis-admin slots migrate --from-gid 1 --to-gid 2 --count 100 --wait

The moves are queued and continue without this command. See `codis-admin slots status`.
Confirmation is needed only if requests that work now would be refused afterwards, because
their keys would be on several groups.")]
    Migrate {
        #[command(flatten)]
        which: Which,
        #[command(flatten)]
        consent: MoveConsent,
        #[command(flatten)]
        follow: Follow,
    },
    /// Plan the fewest moves that balance the groups, show them, and carry them out; offline slots
    /// are assigned
    #[command(after_help = "Examples:
  codis-admin slots rebalance                          # shows the plan, then asks
  codis-admin slots rebalance --by bytes --confirm --wait

Without a terminal and without --confirm, the plan is only shown.")]
    Rebalance {
        /// What to balance the groups by
        #[arg(long, value_enum, default_value_t = By::Slots)]
        by: By,
        #[command(flatten)]
        consent: MoveConsent,
        #[command(flatten)]
        follow: Follow,
    },
    /// Cancel moves that are not finished; the slots stay in their group
    #[command(after_help = "Example:\n  codis-admin slots cancel --beg 0 --end 1023")]
    Cancel {
        #[command(flatten)]
        range: Range,
    },
    /// Pause all moves; keys that were copied so far are discarded
    #[command(after_help = "Example:\n  codis-admin slots pause")]
    Pause,
    /// Resume paused moves
    #[command(after_help = "Example:\n  codis-admin slots resume")]
    Resume,
    /// Show the slots that are moving or waiting, their speed, and what holds them up
    #[command(after_help = "Examples:
  codis-admin slots status
  codis-admin --json slots status | jq '.moves | length'")]
    Status,
}

impl Session {
    pub(super) async fn slots(&mut self, command: SlotsCommand) -> Result<(), Failure> {
        match command {
            SlotsCommand::List => {
                let slots = self.list_slots().await?;
                self.output.answer("codis.admin.v1.Slots", &slots, || output::slots(&slots.slots))
            }
            SlotsCommand::Assign { range, gid, allow_hidden_keys, wait } => {
                let allows =
                    Vec::from_iter(allow_hidden_keys.then_some(api::Harm::HiddenKeys.into()));
                let call = self.change(wait).map(|call| api::Call { allows, ..call });
                let request = api::AssignSlotsRequest { call, beg: range.beg, end: range.end, gid };
                let changed = self
                    .client
                    .call_for(super::moves::PLAN_TIME, request, Api::assign_slots)
                    .await?;
                let what = format!("slots {} to {} are on group {gid}", range.beg, range.end);
                self.changed(&what, &changed)
            }
            SlotsCommand::Offline { range, consent, wait } => {
                let what = format!(
                    "this takes slots {} to {} offline: requests for their keys will fail",
                    range.beg, range.end
                );
                confirm::ask(&what, consent.confirm)?;
                let change = meta::SlotsOffline { slots: Some(range.into()) };
                self.make(Change::SlotsOffline(change), wait).await
            }
            SlotsCommand::Recover { empty, consent } => self.recover(empty, consent).await,
            SlotsCommand::Migrate { which, consent, follow } => {
                self.migrate(which, consent, follow).await
            }
            SlotsCommand::Rebalance { by, consent, follow } => {
                self.rebalance(by, 0, consent, follow).await
            }
            SlotsCommand::Cancel { range } => {
                let change = meta::SlotActionCancel { slots: Some(range.into()) };
                self.make(Change::SlotActionCancel(change), Wait { no_wait: true }).await
            }
            SlotsCommand::Pause => self.pause(true).await,
            SlotsCommand::Resume => self.pause(false).await,
            SlotsCommand::Status => {
                let moves = self.moves().await?;
                self.output.answer("codis.admin.v1.Moves", &moves, || output::moves(&moves))
            }
        }
    }
}
