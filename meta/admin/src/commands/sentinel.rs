//! `codis-admin sentinel ...`

use super::Session;
use crate::cli::Wait;
use crate::{Failure, output};
use clap::Subcommand;
use codis_member::client::Api;
use codis_proto::admin::v1 as api;

#[derive(Debug, Subcommand)]
pub(crate) enum SentinelCommand {
    /// List the sentinels with the masters that they monitor
    #[command(after_help = "Example:\n  codis-admin sentinel list")]
    List,
    /// Make a sentinel monitor the master of every group
    #[command(after_help = "Example:\n  codis-admin sentinel add --addr 10.0.2.1:26379")]
    Add {
        /// The sentinel: host:port
        #[arg(long, value_parser = codis_service::address::plain)]
        addr: String,
        #[command(flatten)]
        wait: Wait,
    },
    /// Remove a sentinel, and make it forget the masters
    #[command(after_help = "Example:\n  codis-admin sentinel del --addr 10.0.2.1:26379")]
    Del {
        /// The sentinel
        #[arg(long, value_parser = codis_service::address::plain)]
        addr: String,
        #[command(flatten)]
        wait: Wait,
    },
    /// Make all sentinels forget the masters and monitor them again
    #[command(after_help = "Example:\n  codis-admin sentinel resync")]
    Resync,
}

impl Session {
    pub(super) async fn sentinel(&mut self, command: SentinelCommand) -> Result<(), Failure> {
        match command {
            SentinelCommand::List => {
                let sentinels =
                    self.client.call(api::ListSentinelsRequest {}, Api::list_sentinels).await?;
                self.show_sentinels(&sentinels)
            }
            SentinelCommand::Add { addr, wait } => {
                let request =
                    api::AddSentinelRequest { call: self.change(wait), addr: addr.clone() };
                let changed = self.client.call(request, Api::add_sentinel).await?;
                self.changed(&format!("{addr} monitors the master of every group"), &changed)
            }
            SentinelCommand::Del { addr, wait } => {
                let request =
                    api::RemoveSentinelRequest { call: self.change(wait), addr: addr.clone() };
                let changed = self.client.call(request, Api::remove_sentinel).await?;
                self.changed(&format!("{addr} monitors no master of this product"), &changed)
            }
            SentinelCommand::Resync => {
                let sentinels =
                    self.client.call(api::ResyncSentinelsRequest {}, Api::resync_sentinels).await?;
                self.show_sentinels(&sentinels)
            }
        }
    }

    fn show_sentinels(&mut self, sentinels: &api::Sentinels) -> Result<(), Failure> {
        let shown = || output::sentinels(&sentinels.sentinels);
        self.output.answer("codis.admin.v1.Sentinels", sentinels, shown)
    }
}
