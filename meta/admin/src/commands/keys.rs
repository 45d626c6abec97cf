//! `codis-admin keys ...` and `codis-admin slowlog`

use super::Session;
use crate::{Failure, output};
use clap::Subcommand;
use codis_conventions::text;
use codis_member::client::Api;
use codis_member::load;
use codis_proto::admin::v1 as api;
use codis_proto::link::v1::Stats;
use std::ffi::OsString;
use std::time::Duration;

/// How long the leader may take to read the servers.
const MEASURING_MAX: Duration = Duration::from_secs(120);

/// How many keys are listed.
const KEYS_MAX: usize = 50;

#[derive(Debug, Subcommand)]
pub(crate) enum KeysCommand {
    /// List the keys with the most requests, as the proxies sample them
    #[command(after_help = "Example:\n  codis-admin keys hot")]
    Hot,
    /// List the largest keys among those that clients have used in the last minutes
    #[command(after_help = "Example:\n  codis-admin keys big")]
    Big,
    /// Estimate the memory, the keys and the share without expiry, by database and key pattern
    #[command(after_help = "Example:\n  codis-admin keys memory")]
    Memory {
        /// How many patterns to show; JSON has all
        #[arg(long, value_name = "N", default_value_t = 20)]
        count: usize,
    },
    /// Show the slot, the group and the master of a key
    #[command(after_help = "Example:\n  codis-admin keys locate user:7")]
    Locate {
        /// The key
        key: OsString,
        /// Its database
        #[arg(long, value_name = "N", default_value_t = 0)]
        db: u32,
    },
}

impl Session {
    pub(super) async fn keys(&mut self, command: KeysCommand) -> Result<(), Failure> {
        match command {
            KeysCommand::Hot => self.list_keys(true).await,
            KeysCommand::Big => self.list_keys(false).await,
            KeysCommand::Memory { count } => self.key_memory(count).await,
            KeysCommand::Locate { key, db: database } => {
                let request = api::LocateKeyRequest { database, key: key.into_encoded_bytes() };
                let found = self.client.call(request, Api::locate_key).await?;
                self.output
                    .answer("codis.admin.v1.KeyLocation", &found, || output::location(&found))
            }
        }
    }

    async fn key_memory(&mut self, count: usize) -> Result<(), Failure> {
        let request = api::EstimateMemoryRequest {};
        let found = self.client.call_for(MEASURING_MAX, request, Api::estimate_memory).await?;
        let text = || output::key_memory(&found, count);
        self.output.answer("codis.admin.v1.MemoryEstimate", &found, text)?;
        match found.notes.len() {
            0 => Ok(()),
            groups => {
                Err(Failure::Said(format!("the estimate lacks {}", text::count(groups, "group"))))
            }
        }
    }

    pub(super) async fn slow_log(&mut self, count: u32) -> Result<(), Failure> {
        let request = api::GetSlowLogRequest { count };
        let log = self.client.call_for(MEASURING_MAX, request, Api::get_slow_log).await?;
        self.output.answer("codis.admin.v1.SlowLog", &log, || output::slow_log(&log))
    }

    /// Lists the hot keys, or else the big ones.
    async fn list_keys(&mut self, are_hot: bool) -> Result<(), Failure> {
        let request = api::GetStatusRequest { brief: true };
        let status = self.client.call(request, Api::get_status).await?;
        let proxies = status.proxies.unwrap_or_default().proxies;
        // What a lost proxy reported last is outdated.
        let connected = || proxies.iter().filter(|proxy| proxy.connected);
        let stats = || connected().filter_map(|proxy| proxy.stats.as_ref());
        let mut found = Stats::default();
        match are_hot {
            true => found.hot_keys = load::hot_keys(stats().flat_map(|it| &it.hot_keys), KEYS_MAX),
            false => found.big_keys = load::big_keys(stats().flat_map(|it| &it.big_keys), KEYS_MAX),
        }
        self.output.answer("codis.link.v1.Stats", &found, || match are_hot {
            true => output::hot_keys(&found.hot_keys),
            false => output::big_keys(&found.big_keys),
        })
    }
}
