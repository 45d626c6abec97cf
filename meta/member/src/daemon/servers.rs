//! The driver, as the port's calls use it.

use std::collections::BTreeMap;
use std::sync::Arc;

use codis_problems::Problem;
use codis_proto::admin::v1::{self as api, ServerFacts};
use codis_proto::link::v1::Silence;

use crate::server::Servers;
use codis_reconcile::moves::{Memory, Verdicts};
use codis_reconcile::{
    Fit, KeySample, Lost, Observation, Polled, Reconciler, Reset, SentinelSeen, SlotWeight, Unfit,
};

#[tonic::async_trait]
impl Servers for Reconciler {
    async fn check_new_server(&self, gid: u32, addr: &str) -> Result<Fit, Unfit> {
        Reconciler::check_new_server(self, gid, addr).await
    }

    async fn observe(&self, addr: &str) -> Result<Observation, String> {
        Reconciler::observe(self, addr).await
    }

    async fn databases(&self, addr: &str) -> Option<u32> {
        Reconciler::databases(self, addr).await
    }

    async fn examine(&self, addr: &str) -> Result<Result<Observation, Unfit>, String> {
        Reconciler::examine(self, addr).await
    }

    async fn reset(&self, addr: &str, run_id: &str, how: Reset) -> Result<(), String> {
        Reconciler::reset(self, addr, run_id, how).await
    }

    async fn cut_off(&self, gid: u32, addr: &str) -> Result<(), String> {
        Reconciler::cut_off(self, gid, addr).await
    }

    async fn ask_all(&self) -> Result<(), Lost> {
        Reconciler::ask_all(self).await
    }

    async fn take_over(&self, addr: &str, confirm: bool) -> Result<api::TakenOver, String> {
        Reconciler::take_over(self, addr, confirm).await
    }

    async fn release(&self, asked: api::ReleaseServersRequest) -> Result<api::Released, String> {
        Reconciler::release(self, asked).await
    }

    async fn prepare_master(&self, addr: &str) -> Result<(), String> {
        Reconciler::prepare_master(self, addr).await
    }

    async fn try_settings(&self, values: &BTreeMap<String, String>) -> Result<(), String> {
        Reconciler::try_settings(self, values).await
    }

    async fn enforce_settings(&self) -> Result<(), String> {
        Reconciler::enforce_settings(self).await
    }

    fn facts(&self) -> Arc<BTreeMap<String, ServerFacts>> {
        Reconciler::facts(self)
    }

    fn polled(&self) -> Arc<BTreeMap<String, Polled>> {
        Reconciler::polled(self)
    }

    fn moves(&self) -> api::Moves {
        Reconciler::moves(self)
    }

    fn verdicts(&self) -> Verdicts {
        Reconciler::verdicts(self)
    }

    fn heard(&self, proxy: &str, silences: Vec<Silence>) {
        Reconciler::heard(self, proxy, silences);
    }

    async fn weigh(&self, addr: &str, keys_max: u64) -> Result<Vec<SlotWeight>, String> {
        Reconciler::weigh(self, addr, keys_max).await
    }

    async fn memory(&self, addr: &str) -> Result<Memory, String> {
        Reconciler::memory(self, addr).await
    }

    async fn sample(&self, addr: &str) -> Result<Vec<KeySample>, String> {
        Reconciler::sample(self, addr).await
    }

    fn sentinels(&self) -> Arc<BTreeMap<String, api::Sentinel>> {
        Reconciler::sentinels(self)
    }

    async fn look_at_sentinel(&self, sentinel: &str) -> Result<SentinelSeen, String> {
        Reconciler::look_at_sentinel(self, sentinel).await.map_err(|reason| reason.to_string())
    }

    async fn forget_masters(&self, sentinel: &str) -> Result<(), String> {
        Reconciler::forget_masters(self, sentinel).await.map_err(|reason| reason.to_string())
    }

    fn troubles(&self) -> Vec<Problem> {
        Reconciler::problems(self)
    }

    fn news(&self) -> Vec<Problem> {
        Reconciler::news(self)
    }
}
