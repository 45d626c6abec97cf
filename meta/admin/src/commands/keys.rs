//! `codis-admin keys ...`

use super::Session;
use crate::{Failure, output};
use clap::Subcommand;
use codis_member::client::Api;
use codis_member::load;
use codis_proto::admin::v1 as api;
use codis_proto::link::v1::Stats;

/// How many keys are listed.
const KEYS_MAX: usize = 50;

#[derive(Debug, Clone, Copy, Subcommand)]
pub(crate) enum KeysCommand {
    /// List the keys with the most requests, as the proxies sample them
    #[command(after_help = "Example:\n  codis-admin keys hot")]
    Hot,
    /// List the largest keys among those that clients have used in the last minutes
    #[command(after_help = "Example:\n  codis-admin keys big")]
    Big,
}

impl Session {
    pub(super) async fn keys(&mut self, command: KeysCommand) -> Result<(), Failure> {
        let request = api::GetStatusRequest { brief: true };
        let status = self.client.call(request, Api::get_status).await?;
        let proxies = status.proxies.unwrap_or_default().proxies;
        // What a lost proxy reported last is outdated.
        let connected = || proxies.iter().filter(|proxy| proxy.connected);
        let stats = || connected().filter_map(|proxy| proxy.stats.as_ref());
        let mut found = Stats::default();
        match command {
            KeysCommand::Hot => {
                let lists = stats().flat_map(|stats| &stats.hot_keys);
                found.hot_keys = load::hot_keys(lists, KEYS_MAX);
            }
            KeysCommand::Big => {
                let lists = stats().flat_map(|stats| &stats.big_keys);
                found.big_keys = load::big_keys(lists, KEYS_MAX);
            }
        }
        self.output.answer("codis.link.v1.Stats", &found, || match command {
            KeysCommand::Hot => output::hot_keys(&found.hot_keys),
            KeysCommand::Big => output::big_keys(&found.big_keys),
        })
    }
}
