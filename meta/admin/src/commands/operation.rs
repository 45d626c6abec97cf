//! `codis-admin operation ...`, and what all waiting commands read from that list.

use std::collections::BTreeSet;
use std::time::{Duration, Instant};

use clap::Subcommand;
use codis_member::client::{Api, ClientError};
use codis_problems::english;
use codis_proto::admin::v1 as api;
use codis_proto::meta::v1 as meta;
use codis_state::operations::Kind;
use meta::command::Change;
use meta::import_change::Step;

use super::Session;
use crate::cli::Wait;
use crate::{Failure, output};

/// How often a waiting command reads the list. Shorter waits are not mentioned.
const READ_EVERY: Duration = Duration::from_secs(1);

#[derive(Debug, Subcommand)]
pub(crate) enum OperationCommand {
    /// List what is running, how far it is, and what it waits for
    #[command(after_help = "Example:\n  codis-admin operation list")]
    List,
    /// Accept what an interrupted import or restore has left; no data changes
    #[command(after_help = "Example:\n  codis-admin operation acknowledge --id 3")]
    Acknowledge {
        /// Its id in `operation list`
        #[arg(long)]
        id: u64,
    },
    /// Let a group evict keys for the moves that are queued or planned
    #[command(after_help = "Example:\n  codis-admin operation allow-eviction --gid 2")]
    AllowEviction {
        /// The group that receives the keys
        #[arg(long)]
        gid: u32,
    },
}

/// Tells an operator once about each other operation that holds up those of one kind.
pub(super) struct WaitReport {
    kind: Kind,
    read: Instant,
    said: BTreeSet<String>,
}

impl WaitReport {
    pub(super) fn new(kind: Kind) -> Self {
        Self { kind, read: Instant::now(), said: BTreeSet::new() }
    }

    pub(super) async fn update(&mut self, session: &mut Session) -> Result<(), ClientError> {
        if self.read.elapsed() < READ_EVERY {
            return Ok(());
        }
        let listed = session.operations().await?.operations;
        let own = listed.iter().filter(|operation| operation.kind == self.kind.name());
        for name in own.flat_map(|operation| &operation.awaits) {
            let awaited = listed.iter().filter(|other| other.phrase.as_ref() == Some(name));
            let obstacles = awaited.flat_map(|other| other.obstacles.first()).map(output::problem);
            for line in [format!("waiting for {}", english(name))].into_iter().chain(obstacles) {
                if self.said.insert(line.clone()) {
                    session.output.said(&line);
                }
            }
        }
        self.read = Instant::now();
        Ok(())
    }
}

impl Session {
    /// The running operations.
    pub(super) async fn operations(&mut self) -> Result<api::Operations, ClientError> {
        self.client.call(api::ListOperationsRequest {}, Api::list_operations).await
    }

    pub(super) async fn operation(&mut self, command: OperationCommand) -> Result<(), Failure> {
        match command {
            OperationCommand::List => {
                let request = api::ListOperationsRequest {};
                let listed = self.client.call(request, Api::list_operations).await?;
                let text =
                    || output::operations(&listed).unwrap_or("nothing is running".to_owned());
                self.output.answer("codis.admin.v1.Operations", &listed, text)
            }
            OperationCommand::Acknowledge { id } => {
                let import = Some(meta::Import { id, ..meta::Import::default() });
                let change = Some(meta::ImportChange { step: Step::Acknowledge.into(), import });
                let request = api::ChangeImportRequest { call: self.named(), change, keys: None };
                let changed = self.client.call(request, Api::change_import).await?;
                self.changed(&format!("the operation {id} is acknowledged"), &changed)
            }
            OperationCommand::AllowEviction { gid: group } => {
                let change = Change::EvictionAllow(meta::EvictionAllow { group });
                self.make(change, Wait { no_wait: true }).await
            }
        }
    }
}
