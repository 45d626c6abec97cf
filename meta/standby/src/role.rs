//! Starts and ends the tasks of the product's role, as a job of the leader.

use std::sync::Arc;

use codis_raft::node::{Job, JobError, Wake};
use codis_state::pairing;
use tokio::task::JoinSet;

use crate::context::Context;
use crate::{follower, primary};

pub(crate) struct Role {
    context: Arc<Context>,
    /// Whether the tasks are those of a standby, and the tasks.
    work: Option<(bool, JoinSet<()>)>,
    may_have_journal: bool,
}

impl Role {
    pub(crate) fn new(context: Arc<Context>) -> Self {
        Self { context, work: None, may_have_journal: true }
    }

    fn start(&mut self, is_standby: bool) -> crate::Result<()> {
        let (mut tasks, own) = (JoinSet::new(), Arc::clone(&self.context));
        let threads = self.context.threads()?;
        match is_standby {
            true => tasks.spawn_on(follower::run(own), &threads),
            false => tasks.spawn(primary::run(own)),
        };
        self.may_have_journal |= is_standby;
        self.work = Some((is_standby, tasks));
        Ok(())
    }

    /// The holder keeps its journal, because the servers may lack some of it.
    async fn remove_unused_journal(&mut self) {
        let node = &self.context.node;
        let (id, is_current) = (node.id(), node.standing().borrow().leader != 0);
        let holds = node.read_stale(move |it| it.data().pairing.iter().any(|it| it.holder == id));
        if self.may_have_journal && is_current && holds.await == Ok(false) {
            self.may_have_journal = !self.context.remove_journal().await;
        }
    }
}

impl Job for Role {
    const NAME: &'static str = "standby";

    async fn run(&mut self, _: u64) -> Result<Wake, JobError> {
        let is_paired = self.context.node.read_stale(|it| it.data().pairing.is_some()).await?;
        let mut wanted = None;
        if is_paired || self.work.is_some() {
            let state = self.context.read_stale().await?;
            wanted = state.pairing.as_ref().map(|_| pairing::is_standby(&state));
        }
        if self.work.as_ref().is_some_and(|(is_standby, _)| Some(*is_standby) != wanted) {
            self.end_term().await;
        }
        if let Some(is_standby) = wanted.filter(|_| self.work.is_none()) {
            self.start(is_standby)?;
        }
        if wanted != Some(true) {
            self.remove_unused_journal().await;
        }
        Ok(Wake::ON_CHANGE)
    }

    async fn end_term(&mut self) {
        if let Some((_, tasks)) = &mut self.work {
            tasks.shutdown().await;
            self.context.forget();
        }
        self.work = None;
    }

    async fn while_following(&mut self) {
        self.remove_unused_journal().await;
    }
}

impl Drop for Role {
    fn drop(&mut self) {
        self.work = None;
        self.context.stop_threads();
    }
}
