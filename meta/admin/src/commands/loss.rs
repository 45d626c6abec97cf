//! `codis-admin loss ...`

use super::Session;
use crate::cli::Wait;
use crate::{Failure, output};
use clap::{ArgGroup, Subcommand};
use codis_member::client::Api;
use codis_proto::admin::v1 as api;
use codis_proto::meta::v1 as meta;

#[derive(Debug, Subcommand)]
pub(crate) enum LossCommand {
    /// List the losses that nobody has acknowledged
    #[command(after_help = "Example:\n  codis-admin loss list")]
    List,
    /// Remove losses from the list and from `status`; a standby that they hold back goes on
    #[command(
        group = ArgGroup::new("which").required(true),
        after_help = "Examples:\n  codis-admin loss acknowledge --id 3\n  \
                      codis-admin loss acknowledge --all"
    )]
    Acknowledge {
        /// The losses with these ids, separated by commas
        #[arg(long, group = "which", value_delimiter = ',')]
        id: Vec<u64>,
        /// The losses of this group
        #[arg(long, group = "which")]
        gid: Option<u32>,
        /// All losses
        #[arg(long, group = "which")]
        all: bool,
    },
}

impl Session {
    pub(super) async fn loss(&mut self, command: LossCommand) -> Result<(), Failure> {
        let request = api::GetStatusRequest { brief: true };
        let Some(listed) = self.client.call(request, Api::get_status).await?.losses else {
            let said = "the leader runs a release that has no list of losses: see `status`";
            return Err(Failure::Said(said.to_owned()));
        };
        let LossCommand::Acknowledge { id: mut ids, gid, all } = command else {
            let text = || output::losses(&listed.losses);
            return self.output.answer("codis.admin.v1.Losses", &listed, text);
        };
        let chosen = listed.losses.iter().filter(|loss| all || gid == Some(loss.group));
        ids.extend(chosen.map(|loss| loss.id));
        if ids.is_empty() {
            return self.changed("there is no loss to acknowledge", &api::Changed::default());
        }
        let holding = listed.losses.iter().filter(|loss| loss.holds_standby);
        let (released, others): (Vec<_>, Vec<_>) = holding.partition(|loss| ids.contains(&loss.id));
        let change = meta::command::Change::LossesAcknowledge(meta::LossesAcknowledge { ids });
        self.make(change, Wait { no_wait: true }).await?;
        if !released.is_empty() && others.is_empty() {
            self.output.said("note: the standby goes on, and discards the lost writes");
        }
        Ok(())
    }
}
