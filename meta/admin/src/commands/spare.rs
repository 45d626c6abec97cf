//! `codis-admin spare ...`

use super::Session;
use crate::cli::Wait;
use crate::{Failure, output};
use clap::Subcommand;
use codis_member::client::Api;
use codis_proto::admin::v1 as api;
use codis_proto::meta::v1 as meta;

#[derive(Debug, Subcommand)]
pub(crate) enum SpareCommand {
    /// Put an empty server into the pool
    #[command(after_help = "Example:\n  codis-admin spare add --addr 10.0.9.1:6379 --zone east")]
    Add {
        /// The server: host:port, or the path of a unix socket
        #[arg(long, value_parser = codis_service::address::plain)]
        addr: String,
        /// Its zone or data center: it replaces replicas whose master is in another one
        #[arg(long, visible_alias = "datacenter", default_value = "", hide_default_value = true)]
        zone: String,
        /// Delete the server's keys, and end its replication
        #[arg(long)]
        wipe: bool,
    },
    /// Take a server out of the pool; its keys are kept
    #[command(after_help = "Example:\n  codis-admin spare del --addr 10.0.9.1:6379")]
    Del {
        /// The server
        #[arg(long, value_parser = codis_service::address::plain)]
        addr: String,
        /// Forget it at once, and leave the marks of Codis on it
        #[arg(long)]
        force: bool,
    },
    /// List the spares with their state
    #[command(after_help = "Example:\n  codis-admin spare list")]
    List,
}

impl Session {
    pub(super) async fn spare(&mut self, command: SpareCommand) -> Result<(), Failure> {
        match command {
            SpareCommand::Add { addr, zone: datacenter, wipe } => {
                let what = format!("{addr} is a spare");
                let request = api::AddSpareRequest { call: self.named(), addr, datacenter, wipe };
                let changed = self.client.call(request, Api::add_spare).await?;
                self.changed(&what, &changed)
            }
            SpareCommand::Del { addr: address, force: at_once } => {
                let change =
                    meta::command::Change::SpareRemove(meta::SpareRemove { address, at_once });
                self.make(change, Wait { no_wait: true }).await
            }
            SpareCommand::List => {
                let shape = api::Shape { spares: self.shape().await?.spares, ..Default::default() };
                self.output
                    .answer("codis.admin.v1.Shape", &shape, || output::shape::spares(&shape.spares))
            }
        }
    }
}
