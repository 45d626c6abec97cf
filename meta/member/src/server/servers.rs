//! What the port needs from the driver of the Redis servers.

use std::collections::BTreeMap;
use std::sync::Arc;

use codis_problems::Problem;
use codis_proto::admin::v1::{self as api, ServerFacts};
use codis_proto::link::v1::Silence;

use codis_reconcile::moves::{Memory, Verdicts};
use codis_reconcile::{
    Fit, KeySample, Lost, Observation, Polled, Reset, SentinelSeen, SlotWeight, Unfit,
};

/// The Redis servers, as the leader talks to them.
#[tonic::async_trait]
pub trait Servers: Send + Sync + 'static {
    /// Checks whether a server may be added to a group.
    ///
    /// # Errors
    /// Why it may not.
    async fn check_new_server(&self, gid: u32, addr: &str) -> Result<Fit, Unfit>;

    /// Reads a server that need not be in a group.
    ///
    /// # Errors
    /// Why it did not answer.
    async fn observe(&self, addr: &str) -> Result<Observation, String> {
        Err(format!("{addr} cannot be asked"))
    }

    /// The number of databases on a server; `None` if it does not say.
    async fn databases(&self, _addr: &str) -> Option<u32> {
        None
    }

    /// Checks a server before it enters the pool. The inner error says why it cannot.
    ///
    /// # Errors
    /// Why it did not answer.
    async fn examine(&self, addr: &str) -> Result<Result<Observation, Unfit>, String> {
        self.observe(addr).await.map(Ok)
    }

    /// Resets one run of a server in the pool.
    ///
    /// # Errors
    /// Why that is not complete.
    async fn reset(&self, addr: &str, _run_id: &str, _how: Reset) -> Result<(), String> {
        Err(format!("{addr} cannot be asked"))
    }

    /// Ends the link of a group's replica to its master.
    ///
    /// # Errors
    /// Why it did not answer.
    async fn cut_off(&self, _gid: u32, addr: &str) -> Result<(), String> {
        Err(format!("{addr} cannot be asked"))
    }

    /// Queries every server now, and records in the state what has to be recorded there.
    ///
    /// # Errors
    /// This member is no longer the leader.
    async fn ask_all(&self) -> Result<(), Lost>;

    /// Reports what another metadata group has left on a server. With `confirm`, takes the server
    /// over for this group.
    ///
    /// # Errors
    /// Why it could not be done.
    async fn take_over(&self, addr: &str, confirm: bool) -> Result<api::TakenOver, String>;

    /// Undoes what Codis has done to servers that are in no group, or only shows why it would not.
    ///
    /// # Errors
    /// Why it could not be done.
    async fn release(&self, _asked: api::ReleaseServersRequest) -> Result<api::Released, String> {
        Err("the servers cannot be asked".to_owned())
    }

    /// Writes the fence on a master that is about to receive slots.
    ///
    /// # Errors
    /// Why the master does not hold the fence.
    async fn prepare_master(&self, addr: &str) -> Result<(), String>;

    /// Finds out whether the servers accept these settings, without changing them.
    ///
    /// # Errors
    /// A server's error, or why that is unknown.
    async fn try_settings(&self, _values: &BTreeMap<String, String>) -> Result<(), String> {
        Err("the servers cannot be asked".to_owned())
    }

    /// Gives every server the stored settings now.
    ///
    /// # Errors
    /// Why a server does not have them.
    async fn enforce_settings(&self) -> Result<(), String> {
        Err("the servers cannot be asked".to_owned())
    }

    /// What each server last reported about itself, by address. Empty on a member that is not the
    /// leader.
    fn facts(&self) -> Arc<BTreeMap<String, ServerFacts>>;

    /// The same for rules.
    fn polled(&self) -> Arc<BTreeMap<String, Polled>> {
        Arc::default()
    }

    /// The progress of the slot moves. The list `moves` itself is empty.
    fn moves(&self) -> api::Moves;

    /// What is known about the old copies of moved keys.
    fn verdicts(&self) -> Verdicts {
        Verdicts::default()
    }

    /// Takes a proxy's report of the masters that do not answer it.
    fn heard(&self, _proxy: &str, _silences: Vec<Silence>) {}

    /// Counts the keys and bytes of each slot on a master. In each database, the first `keys_max`
    /// keys stand for all.
    ///
    /// # Errors
    /// Why its keys could not be scanned.
    async fn weigh(&self, addr: &str, keys_max: u64) -> Result<Vec<SlotWeight>, String>;

    /// Asks a master now about its memory.
    ///
    /// # Errors
    /// Why it did not answer.
    async fn memory(&self, addr: &str) -> Result<Memory, String>;

    /// Reads a sample of a master's keys, from each of its databases, large enough to be
    /// representative.
    ///
    /// # Errors
    /// Why they could not be read.
    async fn sample(&self, addr: &str) -> Result<Vec<KeySample>, String>;

    /// What each sentinel monitors, by the sentinel's address. Empty on a member that is not the
    /// leader.
    fn sentinels(&self) -> Arc<BTreeMap<String, api::Sentinel>> {
        Arc::default()
    }

    /// Queries a sentinel now about itself and the masters of the product. Any member can do this.
    ///
    /// # Errors
    /// Why it did not answer.
    async fn look_at_sentinel(&self, sentinel: &str) -> Result<SentinelSeen, String> {
        Err(format!("{sentinel} cannot be asked"))
    }

    /// Makes a sentinel forget the masters of the product.
    ///
    /// # Errors
    /// Why it did not forget them.
    async fn forget_masters(&self, _sentinel: &str) -> Result<(), String> {
        Ok(())
    }

    /// Problems with the servers: what failed there, or is not as it should be.
    fn troubles(&self) -> Vec<Problem>;

    /// Recent events that need no remedy, such as the restart of a master.
    fn news(&self) -> Vec<Problem> {
        Vec::new()
    }
}
