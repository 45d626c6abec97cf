//! Adds checks of keys to function libraries that lack them: those from before release 0.5, and
//! those that were loaded without a proxy. It also renews the checks of earlier releases.
//!
//! The leader reads a master's libraries whenever their numbers in INFO change, or a proxy reports
//! a function without checks. A proxy writes the checks, because they follow from its command
//! table. [`swap`] puts them on the server, and [`differences`] compares the masters.

mod differences;
mod swap;

use std::collections::{BTreeMap, BTreeSet};
use std::iter::repeat;
use std::sync::Arc;
use std::time::Duration;

use codis_backup::BackupError;
use codis_backup::capture::{Product, ServerConnection};
use codis_conventions::library::{self, CHECKED_BYTES_MAX, original};
use codis_conventions::reserved::ORDER_KEY;
use codis_problems::{Problem, Reason, problem};
use codis_proto::link::v1::{CrossSlot, ScriptDoubt};
use codis_proto::meta::v1 as pb;
use codis_raft::node::{Job, JobError, Node, Wake};
use codis_reconcile::{Operations, Polled};
use codis_service::backoff::Backoff;
use codis_state::{VERSION, pairing};
use parking_lot::Mutex;
use tokio::task::JoinSet;
use tonic::Status;

use super::link::Links;
use swap::Library;

/// How often the masters' last polls are compared, and the longest backoff after a failure. That is
/// short, because functions may be refused until an attempt succeeds.
const INTERVAL: Duration = Duration::from_millis(500);
const BACKOFF_MAX: Duration = Duration::from_secs(2);

/// Why a library has not got its checks this time.
#[derive(Debug, thiserror::Error)]
enum LibraryError {
    #[error(transparent)]
    Server(#[from] BackupError),
    #[error("{}", .0.message())]
    Member(#[from] Status),
    #[error("its master is being replaced")]
    Promotion,
    #[error("a client has changed the library meanwhile")]
    Changed,
    #[error("a client's change of the library {0} may be undone, so repeat it: {1}")]
    Undone(String, Box<Self>),
}

/// What changes when a master gets a library without checks.
#[derive(Debug, PartialEq, Eq)]
struct Fingerprint {
    run_id: String,
    libraries: Option<u64>,
    functions: Option<u64>,
    /// How often proxies have reported functions that are not known to lack checks.
    reports: u64,
    /// All proxies write today's checks.
    renews: bool,
}

/// What the leader has found on the master of a group.
#[derive(Debug, Default)]
struct Examined {
    /// The master's fingerprint before that; `None` if the work has to be repeated.
    fingerprint: Option<Fingerprint>,
    /// The functions that still have no checks, in lower case; `None` if that is unknown.
    unchecked: Option<BTreeMap<String, Lack>>,
    /// Why the work has failed.
    failure: Option<String>,
}

/// Why a function has no checks.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
enum Lack {
    /// Its library cannot have any.
    Lasting,
    /// The attempt to add them has failed, for example on a full server.
    Passing,
}

/// See the module's documentation.
pub(super) struct Libraries {
    node: Node,
    links: Arc<Links>,
    servers: Arc<dyn Operations>,
    product: Arc<dyn Product>,
    /// By group.
    examined: Mutex<BTreeMap<u32, Examined>>,
    differences: Mutex<Vec<Problem>>,
}

/// The master of each group whose functions need checks, and may get them now.
fn masters(data: &pb::State) -> BTreeMap<u32, String> {
    let owners: BTreeSet<u32> = data.slots.iter().map(|slot| slot.group).collect();
    let groups = data.groups.values().filter(|group| owners.contains(&group.id));
    let is_due = pairing::access(data) == pb::Access::ReadWrite;
    let ready = groups.filter(|group| is_due && group.promotion.is_none());
    ready.filter_map(|group| Some((group.id, group.servers.first()?.address.clone()))).collect()
}

/// Adds checks to the libraries that may have changed.
struct AddChecks(Arc<Libraries>);

#[derive(Debug, thiserror::Error)]
#[error("cannot add checks to functions of group {group}: {why}")]
struct ChecksNotAdded {
    group: u32,
    why: String,
}

impl Job for AddChecks {
    const NAME: &'static str = "checks of functions";
    const BACKOFF: Backoff = Backoff::new(INTERVAL, BACKOFF_MAX);

    async fn run(&mut self, _: u64) -> Result<Wake, JobError> {
        let mut failure = None;
        for (group, fingerprint) in self.0.due().await {
            let libraries = Arc::clone(&self.0);
            // A task of its own, because a swap that is cancelled may undo a client's change.
            let examined = tokio::spawn(async move {
                let (mut examined, renews) = (Examined::default(), fingerprint.renews);
                match libraries.examine(group, renews, &mut examined.unchecked).await {
                    // The same plain code may be loaded again before a poll has seen the checks.
                    Ok(true) => {}
                    Ok(false) => examined.fingerprint = Some(fingerprint),
                    Err(error) => examined.failure = Some(error.to_string()),
                }
                examined
            });
            let examined = examined.await?;
            failure = failure.or(examined.failure.clone().map(|why| ChecksNotAdded { group, why }));
            self.0.examined.lock().insert(group, examined);
        }
        failure.map_or(Ok(Wake::after(INTERVAL)), |failure| Err(failure.into()))
    }
}

impl Libraries {
    /// Starts the job. It runs until `tasks` is dropped.
    pub(super) fn start(
        node: &Node,
        (links, servers): (&Arc<Links>, &Arc<dyn Operations>),
        product: &Arc<dyn Product>,
        tasks: &mut JoinSet<()>,
    ) -> Arc<Self> {
        let libraries = Arc::new(Self {
            node: node.clone(),
            links: Arc::clone(links),
            servers: Arc::clone(servers),
            product: Arc::clone(product),
            examined: Mutex::default(),
            differences: Mutex::default(),
        });
        tasks.spawn(node.clone().drive(AddChecks(Arc::clone(&libraries))));
        tasks.spawn(node.clone().drive(differences::Compare::new(Arc::clone(&libraries))));
        libraries
    }

    /// The libraries that were not the same on all masters when they were last compared, and those
    /// that wait for checks.
    pub(super) fn problems(&self) -> Vec<Problem> {
        let differences = self.differences.lock().clone();
        differences.into_iter().chain(self.delay()).collect()
    }

    /// Names a group that has not taken the checks which its functions need to run.
    pub(super) fn delay(&self) -> Option<Problem> {
        let examined = self.examined.lock();
        let mut delayed = examined.iter().filter(|(_, it)| {
            it.unchecked.iter().flatten().any(|(_, lack)| *lack == Lack::Passing)
        });
        let (group, reason) =
            delayed.find_map(|(group, it)| Some((group, it.failure.as_ref()?)))?;
        Some(problem!(FunctionsAwaitChecks { group, reason: Reason::quote(reason) }))
    }

    /// Whether a proxy's report is of a function that has got its checks since, or is about to.
    pub(super) fn cures(&self, data: &pb::State, report: &CrossSlot) -> bool {
        self.seems_outdated(report) && !masters(data).is_empty()
    }

    /// Whether it reports a function without checks that the leader has not found so. One that only
    /// waits for them needs no rule.
    fn seems_outdated(&self, report: &CrossSlot) -> bool {
        let name = report.script.to_ascii_lowercase();
        let is_harmless = |lack: &Lack| *lack == Lack::Passing;
        let has_checks = |group: &Examined| {
            group.unchecked.as_ref().is_some_and(|all| all.get(&name).is_none_or(is_harmless))
        };
        report.doubt() == ScriptDoubt::PlainLibrary && self.examined.lock().values().all(has_checks)
    }

    /// The groups whose libraries may have changed. Forgets those that have none.
    async fn due(&self) -> BTreeMap<u32, Fingerprint> {
        let read = self.node.read_stale(|it| (masters(it.data()), it.data().version == VERSION));
        let (masters, renews) = read.await.unwrap_or_default();
        let poll = self.servers.polled();
        let polled = |(group, address): (u32, String)| Some((group, poll.get(&address)?));
        let mut masters: BTreeMap<_, _> = masters.into_iter().filter_map(polled).collect();
        masters.retain(|_, master| master.last.info.memory.libraries > Some(0));
        let mut reports = if masters.is_empty() { Vec::new() } else { self.links.cross_slots() };
        reports.retain(|report| self.seems_outdated(report));
        let reports = reports.iter().map(|report| report.refused).sum();
        let fingerprint = |(group, master): (&u32, &&Polled)| {
            let (run_id, memory) = (master.last.stored_run_id(), &master.last.info.memory);
            let (libraries, functions) = (memory.libraries, memory.functions);
            let fingerprint =
                Fingerprint { run_id: run_id.to_owned(), libraries, functions, reports, renews };
            master.error.is_none().then_some((*group, fingerprint))
        };
        let mut due: BTreeMap<_, _> = masters.iter().filter_map(fingerprint).collect();
        // Without a proxy, nobody calls functions, and nobody can write their checks.
        let has_proxy = !due.is_empty() && !self.links.protocols().is_empty();
        let mut examined = self.examined.lock();
        examined.retain(|group, _| masters.contains_key(group));
        let known = |group: &u32| examined.get(group)?.fingerprint.as_ref();
        due.retain(|group, fingerprint| has_proxy && known(group) != Some(fingerprint));
        due
    }

    /// Adds checks to the libraries of a group, and returns whether it has changed any. One that
    /// fails does not keep out the others.
    async fn examine(
        &self,
        group: u32,
        renews: bool,
        unchecked: &mut Option<BTreeMap<String, Lack>>,
    ) -> Result<bool, LibraryError> {
        let view = self.product.view(true).await?;
        let connect = || ServerConnection::master(&*self.product, &view, group);
        let mut plain = swap::list(&mut connect().await?, "*").await?;
        plain.retain(|Library { code, .. }| {
            original(code) == code || renews && !library::has_current_checks(code)
        });
        let (mut left, mut result, mut is_changed) = (BTreeMap::new(), Ok(()), false);
        for library in plain {
            // A connection is of no use after a failure.
            let added = self.add_checks(group, connect().await?, &library).await;
            let lack = if added.is_ok() { Lack::Lasting } else { Lack::Passing };
            match added {
                Ok(true) => is_changed = true,
                Ok(false) | Err(_) => left.extend(library.functions.into_iter().zip(repeat(lack))),
            }
            result = result.and(added.map(drop));
        }
        *unchecked = Some(left);
        result.map(|()| is_changed)
    }

    /// Returns whether the library can have checks.
    async fn add_checks(
        &self,
        group: u32,
        mut master: ServerConnection,
        library: &Library,
    ) -> Result<bool, LibraryError> {
        if original(&library.code).len() > CHECKED_BYTES_MAX {
            return Ok(false);
        }
        let Some(checked) = self.links.add_checks(library.code.clone()).await? else {
            return Ok(false);
        };
        // The order of a promotion must be the last write on the old master.
        master.call(&["WATCH", ORDER_KEY]).await?;
        let masters = self.node.read(|state| masters(state.data())).await.map_err(Status::from)?;
        if masters.get(&group) != Some(&master.address) {
            return Err(LibraryError::Promotion);
        }
        if !swap::list(&mut master, &library.name).await?.contains(library) {
            return Err(LibraryError::Changed);
        }
        swap::replace(&mut master, library, checked).await?;
        tracing::info!("added checks to the function library {} of group {group}", library.name);
        Ok(true)
    }
}
