//! `codis-admin risk ...`

use super::Session;
use crate::cli::Wait;
use crate::{Failure, output};
use clap::Subcommand;
use codis_member::client::Api;
use codis_proto::admin::v1 as api;
use codis_proto::meta::v1 as meta;

#[derive(Debug, Subcommand)]
pub(crate) enum RiskCommand {
    /// List the risks that apply, and those that are acknowledged
    #[command(after_help = "Example:\n  codis-admin risk list")]
    List,
    /// Accept a risk, so that `status` does not report it
    #[command(after_help = "Examples:
  codis-admin risk acknowledge --code GroupsWithoutReplica --gid 2
  codis-admin risk acknowledge --code GroupsWithoutReplica --undo")]
    Acknowledge {
        /// The risk's code, as `risk list` shows it
        #[arg(long)]
        code: String,
        /// Only for this group, instead of all present and future ones
        #[arg(long, value_parser = clap::value_parser!(u32).range(1..))]
        gid: Option<u32>,
        /// Report it again
        #[arg(long)]
        undo: bool,
    },
}

impl Session {
    pub(super) async fn risk(&mut self, command: RiskCommand) -> Result<(), Failure> {
        let request = api::GetStatusRequest { brief: true };
        let Some(risks) = self.client.call(request, Api::get_status).await?.risks else {
            let said = "the leader runs a release that has no list of risks: see `status`";
            return Err(Failure::Said(said.to_owned()));
        };
        let RiskCommand::Acknowledge { code, gid, undo } = command else {
            return self.output.answer("codis.admin.v1.Risks", &risks, || output::risks(&risks));
        };
        let risk = Some(meta::Risk { code, group: gid.unwrap_or(0) });
        let change = meta::command::Change::RiskAcknowledge(meta::RiskAcknowledge { risk, undo });
        self.make(change, Wait { no_wait: true }).await
    }
}
