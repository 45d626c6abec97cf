//! What a member asks of its reconciler. It is a trait, so that members can be tested without
//! servers.

use std::collections::BTreeMap;
use std::sync::Arc;

use codis_client::{Request, Value};
use codis_problems::{Problem, Reason};
use codis_proto::admin::v1::{self as api, ServerFacts};
use codis_proto::link::v1::Silence;
use codis_proto::meta::v1 as pb;
use codis_service::names::Names;

use super::error::OperationResult as Result;
use super::member::Lost;
use crate::moves::{KeyChoice, KeySample, KeyUsage, Memory, SlotWeight, Verdicts};
use crate::standby::{Journal, Upstream};
use crate::{Fit, Observation, Polled, Reset, SentinelSeen};

/// See the module documentation. What the leader remembers is empty on other members.
#[async_trait::async_trait]
pub trait Operations: Send + Sync + 'static {
    /// Checks a server that is to be added to a group, in any position.
    async fn check_new_server(&self, gid: u32, addr: &str) -> Result<Fit>;

    /// Reads a server that need not be in a group, after the repairs that it needs.
    async fn poll(&self, addr: &str) -> Result<Observation>;

    /// The number of databases on a server; `None` if it does not say.
    async fn databases(&self, addr: &str) -> Option<u32>;

    /// Checks a server before it enters the pool.
    async fn examine(&self, addr: &str) -> Result<Observation>;

    /// Resets one run of a server in the pool.
    async fn reset(&self, addr: &str, run_id: &str, how: Reset) -> Result<()>;

    /// Writes an answer into the title of one run of a server. One that `is_expendable` then stops
    /// even if it cannot write its files.
    async fn answer(
        &self,
        addr: &str,
        run_id: &str,
        answer: crate::Answer,
        is_expendable: bool,
    ) -> Result<()>;

    /// Polls every server now instead of at the next round, and records in the state what it needs.
    async fn ask_all(&self) -> std::result::Result<(), Lost>;

    /// Reports what another metadata group has left on a server. With `confirm`, takes it over.
    async fn take_over(&self, addr: &str, confirm: bool) -> Result<api::TakenOver>;

    /// Undoes what Codis has done to servers that are in no group, or only shows why it would not.
    async fn release(&self, asked: api::ReleaseServersRequest) -> Result<api::Released>;

    /// Writes the marks on a master, so that it refuses proxies and leaders that are out of date.
    /// After an error, the reconciler retries by itself.
    async fn prepare_master(&self, addr: &str) -> Result<()>;

    /// Waits until no proxy can use a master with a topology that is older than `epoch`.
    async fn pass_barrier(&self, epoch: u64) -> Result<()>;

    /// Sets what the servers of a standby follow.
    fn set_upstream(&self, upstream: Option<Arc<Upstream<dyn Journal>>>);

    /// Why the servers of a standby hold up a switchover or a promotion.
    fn standby_trouble(&self) -> Option<String>;

    /// Finds out whether the servers of all groups, and `others`, accept these settings. None is
    /// changed.
    async fn try_settings(
        &self,
        values: &BTreeMap<String, String>,
        others: &[String],
    ) -> Result<()>;

    /// The value of a setting on a server; `None` if it does not say.
    async fn setting(&self, addr: &str, name: &str) -> Option<String>;

    /// Whether a server has a command, or a category such as `@json`; `None` if unknown.
    async fn knows(&self, addr: &str, name: &str) -> Option<bool>;

    /// Deletes the users that proxies have made on servers for the scripts of these users. A server
    /// that does not answer keeps them.
    async fn remove_script_users(&self, names: &[String]);

    /// Gives every server the stored settings now. After an error, the reconciler retries.
    async fn enforce_settings(&self) -> Result<()>;

    /// The latest poll of every server, by address.
    fn polled(&self) -> Arc<BTreeMap<String, Polled>>;

    /// The same for operators.
    fn facts(&self) -> Arc<BTreeMap<String, ServerFacts>>;

    /// The host names of the servers, as this member has resolved them.
    fn names(&self) -> Arc<Names>;

    /// The progress of slot moves. Its list `moves` is empty, because the queue is in the state.
    fn moves(&self) -> api::Moves;

    /// What is known about the old copies of moved keys.
    fn verdicts(&self) -> Verdicts;

    /// Records which masters do not answer a proxy. Proxies report this every second.
    fn heard(&self, proxy: &str, silences: Vec<Silence>);

    /// Records which servers answer a proxy, but are overloaded.
    fn heard_late(&self, addresses: Vec<String>);

    /// Counts the keys and bytes of each slot on a master. In each database, the first `keys_max`
    /// keys stand for all.
    async fn weigh(&self, addr: &str, keys_max: u64) -> Result<Vec<SlotWeight>>;

    /// The same as if these placement rules were in effect.
    async fn weigh_by(
        &self,
        addr: &str,
        rules: &[pb::PlacementRule],
        keys_max: u64,
    ) -> Result<Vec<SlotWeight>>;

    /// Asks a server now about its memory.
    async fn memory(&self, addr: &str) -> Result<Memory>;

    /// Why a whole database cannot leave a master; `None` if it has no search index there.
    async fn index_of(&self, addr: &str, database: u32) -> Result<Option<Reason>>;

    /// A type of some keys of one master that another one cannot hold, by a sample.
    async fn lacking_type(&self, source: &str, target: &str) -> Result<Option<String>>;

    /// Reads a representative sample of the keys in each database of a master.
    async fn sample(&self, addr: &str) -> Result<Vec<KeySample>>;

    /// Estimates what the keys of a master or a replica use, by database and pattern.
    async fn key_usage(&self, addr: &str, choice: KeyChoice<'_>) -> Result<KeyUsage>;

    /// Sends requests that change nothing to a server. Any member can do this.
    async fn read(&self, addr: &str, requests: Vec<Request>) -> Result<Vec<Value>>;

    /// What each sentinel watches, and its problems, by address.
    fn sentinels(&self) -> Arc<BTreeMap<String, api::Sentinel>>;

    /// Asks a sentinel now about itself and the masters of the product. Any member can do this.
    async fn observe_sentinel(&self, sentinel: &str) -> Result<SentinelSeen>;

    /// Makes a sentinel forget the masters of the product. If the sentinel is still in the state,
    /// it is configured again at once.
    async fn forget_masters(&self, sentinel: &str) -> Result<()>;

    /// What the reconciler cannot do or finds wrong.
    fn problems(&self) -> Vec<Problem>;

    /// Events of the last hour that need no remedy, such as the restart of a master.
    fn news(&self) -> Vec<Problem>;
}
