//! Copies the data of other Redis servers into a Codis product while clients keep writing to them,
//! and compares both sides.
//!
//! An import follows a source like a replica. [`live`] copies its snapshot ([`snapshot`]), and then
//! applies its commands ([`apply`]). It writes to the product through the proxies, like any client,
//! so slots may move and masters may change meanwhile. Writing to the masters directly would only
//! save a hop, and RESTORE is limited by the servers anyway.
//!
//! The way out is the same copy, with the product's masters as its sources.
//!
//! - [`feed`] is the link to a source, which is read continuously. [`spool`] holds what the target
//!   cannot accept yet. [`source`] follows it through a failover.
//! - [`origin`] asks the source what its stream does not contain. [`scan`] reads all keys in this
//!   way if there is no link, or if the snapshot is of an unknown format.
//! - [`commands`] knows what a command changes, [`expiry`] what expires, and [`batch`] which
//!   replies are right.
//! - [`write`] writes values, [`large`] does so in pieces, and [`functions`] copies libraries.
//!   [`lane`] is a connection to the proxies, or to a [`cluster`].
//! - [`file`] reads files instead of a source.
//! - [`reconcile`] gives the verdict. It uses the target's [`census`], and [`compare`]s keys, as
//!   [`verify`](verify()) does. [`background`] compares most of them earlier, and learns from
//!   [`tracking`] which have changed since.
//! - [`discover`](discover()) finds the masters of a Redis Cluster. [`rights`] and [`target`]
//!   refuse an import that cannot end well. [`twemproxy`] finds the servers of a pool.
//!   [`product`] proves which product a connection has reached.
//! - [`own`] knows the keys that the target had before, and [`overlap`] those of other sources.
//! - [`state`] records the progress of an import, so that another one can continue it.

mod apply;
mod background;
mod batch;
mod census;
mod cluster;
mod commands;
mod compare;
mod discover;
mod error;
mod expiry;
mod feed;
mod file;
mod functions;
mod key_log;
mod lane;
mod large;
mod live;
mod origin;
mod overlap;
mod own;
mod product;
mod progress;
mod reconcile;
mod rights;
mod scan;
mod scope;
mod server;
mod snapshot;
mod source;
mod spool;
mod state;
mod target;
mod tracking;
mod twemproxy;
mod verify;
mod wire;
mod write;

pub use compare::Differences;
pub use discover::{discover, discover_target};
pub use error::{ImportError, Result};
pub use file::{Coverage, Extra, Surplus, conflicts, import_file, import_own_file};
pub use product::{Product, reach_product};
pub use progress::{Phase, Progress, Seen, SourceProgress, printable};
pub use scope::{InvalidPatterns, Scope};
pub use server::Server;
pub use twemproxy::{Char, PoolOptions, Share, pool_servers};
pub use verify::{Compared, verify};

use background::Background;
use census::Census;
use expiry::Expiring;
use key_log::KeyLog;
use lane::Lane;
use live::{Ended, Live};
use origin::Origin;
use overlap::Owners;
use own::OwnKeys;
use parking_lot::Mutex;
use rights::Side;
use source::Source;
use state::{Named, Position, Skipped, State};
use std::path::{Path, PathBuf};
use std::sync::atomic::Ordering::Relaxed;
use std::sync::{Arc, OnceLock};
use std::time::Duration;
use tokio::sync::watch;
use tokio::task::JoinSet;

/// How often the progress is saved.
const SAVE_EVERY: Duration = Duration::from_secs(1);

/// What to do with keys that already exist in the target when a snapshot contains them.
#[derive(Debug, Clone, Copy, PartialEq, Eq, Default)]
pub enum OnConflict {
    /// Stop the import.
    #[default]
    Stop,
    /// Leave them unchanged, whatever the source writes to them.
    Skip,
    /// Replace them.
    Replace,
}

/// The settings of an import.
#[derive(Debug, Clone)]
pub struct Settings {
    /// Proxies of the target. If one does not answer, another is used.
    pub proxies: Vec<Server>,
    /// Which keys are copied.
    pub scope: Scope,
    /// What to do with keys that already exist.
    pub on_conflict: OnConflict,
    /// The folder for data that the target cannot accept yet.
    pub folder: PathBuf,
    /// The file in which the progress is saved.
    pub state: PathBuf,
    /// Continue an earlier import.
    pub resume: bool,
    /// Compare all data after the sources have stopped, instead of while they are followed.
    pub verify: bool,
    /// Delete the target's keys that the sources lack. It needs [`OnConflict::Replace`].
    pub is_exact: bool,
    /// Read the sources with SCAN and DUMP, instead of following them as a replica.
    pub scans: bool,
}

impl Settings {
    /// A new import of all keys, whose files are in `folder`.
    #[must_use]
    pub fn new(proxies: Vec<Server>, folder: &Path) -> Self {
        Self {
            proxies,
            scope: Scope::default(),
            on_conflict: OnConflict::Stop,
            folder: folder.to_owned(),
            state: folder.join("codis-import.state"),
            resume: false,
            verify: false,
            is_exact: false,
            scans: false,
        }
    }

    fn lane(&self) -> Lane {
        Lane::new(self.proxies.clone().into(), 0)
    }

    /// Checks the rights at the first proxy that answers, and counts the target's keys.
    async fn prepare_target(&self) -> Result<Option<Census>> {
        let proxy = discover::first_proxy(&self.proxies).await?;
        rights::check(proxy, Side::Target, self.scope.takes_all()).await.map_err(|error| {
            ImportError::Proxy { address: proxy.address.clone(), why: error.to_string() }
        })?;
        Census::take(&mut self.lane()).await
    }
}

/// The result of an import that was told to stop. The worst of its sources counts.
#[derive(Debug, Clone, Copy, PartialEq, Eq, PartialOrd, Ord)]
pub enum Outcome {
    /// The target has all data of the sources.
    Complete,
    /// Clients still write to a source. Their writes from now on are missing in the target.
    Writers,
    /// A snapshot was not copied completely.
    Unfinished,
}

/// The state that all parts of an import share.
#[derive(Debug)]
struct Shared {
    proxies: Arc<[Server]>,
    scope: Scope,
    on_conflict: OnConflict,
    folder: PathBuf,
    is_resumed: bool,
    is_exact: bool,
    /// The target before the first key was written; `None` if that is unknown.
    census: Option<Census>,
    expiring: Expiring,
    own: OwnKeys,
    /// Set if there are several sources, unless a Redis Cluster or a pool keeps their keys apart.
    owners: OnceLock<Owners>,
    /// Set if the sources are scanned: the keys that have been written to the target.
    written: OnceLock<Mutex<KeyLog>>,
    progress: Arc<Progress>,
    /// Keys of the target that must not be changed.
    skipped: Mutex<Skipped>,
    state: Mutex<State>,
}

impl Shared {
    fn new(
        settings: &Settings,
        progress: Arc<Progress>,
        (state, skipped, own): (State, Skipped, OwnKeys),
    ) -> Arc<Self> {
        Arc::new(Self {
            proxies: settings.proxies.clone().into(),
            scope: settings.scope.clone(),
            on_conflict: settings.on_conflict,
            folder: settings.folder.clone(),
            is_resumed: settings.resume,
            is_exact: settings.is_exact,
            census: state.census.clone(),
            expiring: Expiring::default(),
            own,
            owners: OnceLock::new(),
            written: OnceLock::new(),
            progress,
            skipped: Mutex::new(skipped),
            state: Mutex::new(state),
        })
    }

    fn skip(&self, database: u64, key: &[u8]) {
        let is_new = self.skipped.lock().add(database, key);
        self.progress.skipped.fetch_add(is_new.into(), Relaxed);
    }

    /// A client has written a key on a server of a pool that does not own it.
    fn stray_write(&self, key: &[u8]) {
        self.progress.trouble(format!(
            "key '{}' was written on a server that does not own it: the pool's file is not the one \
             in use, a server is ejected, or a script or a client bypasses the pool",
            key.escape_ascii()
        ));
    }

    fn was_empty(&self) -> bool {
        self.census.as_ref().is_some_and(Census::is_empty)
    }

    fn is_skipped(&self, database: u64, key: &[u8]) -> bool {
        self.skipped.lock().has(database, key)
    }

    fn note(&self, source: &Server, position: Position) {
        self.state.lock().positions.insert(source.name(), position);
    }
}

/// Copies the data of the sources, and then their clients' writes, until `stop` is true.
///
/// # Errors
/// The reason why it ended early.
pub async fn import(
    sources: Vec<Server>,
    settings: &Settings,
    progress: Arc<Progress>,
    stop: watch::Receiver<bool>,
) -> Result<Outcome> {
    // The folder may be needed only hours later.
    let folder = &settings.folder;
    tempfile::tempfile_in(folder).map_err(|error| ImportError::no_room(folder, &error))?;
    let (mut named, mut runs, mut may_overlap) = (Vec::new(), Vec::new(), false);
    for server in &sources {
        let mut origin = Origin::new(server.clone());
        let checked = rights::check(server, Side::Source, settings.scope.takes_all()).await;
        checked.map_err(|error| origin.failed(error))?;
        named.push(Named { name: server.name(), histories: origin.histories().await? });
        if settings.scans {
            runs.push((server.name(), origin.identity().await?));
        }
        if server.share.is_some()
            && let [other, ..] = origin.other_databases().await?[..]
        {
            progress.note(format!(
                "database {other} has keys too. It is not the pool's, and is left out"
            ));
        }
        may_overlap |= sources.len() > 1 && server.share.is_none() && !origin.is_cluster().await?;
    }
    let census = settings.prepare_target().await?;
    if sources.iter().any(|source| source.layout.is_some()) {
        target::refuse_managed(&mut settings.lane()).await?;
    }
    let names: Vec<String> = sources.iter().map(Server::name).collect();
    let skips = settings.on_conflict == OnConflict::Skip;
    let mut state = State::at_start(&settings.state, &named, (settings.resume, skips))?;
    state.bind(&settings.state, settings.proxies.first().and_then(|it| it.product.clone()))?;
    let mut is_live = state.is_live(&names, settings.scans);
    let skipped = match settings.resume {
        true => Skipped::load(&settings.state)?,
        false => Some(Skipped::begin(&settings.state, skips)?),
    };
    if settings.resume && skips && state.has_begun && (!is_live || skipped.is_none()) {
        return Err(ImportError::Indistinct);
    }
    let mut skipped = skipped.unwrap_or_default();
    if settings.on_conflict == OnConflict::Replace && !skipped.is_empty() {
        // The keys that were skipped are to be replaced now, so everything is copied again.
        skipped = Skipped::begin(&settings.state, false)?;
        state.positions.clear();
        is_live &= settings.scans;
    }
    if names.iter().any(|name| state.positions.contains_key(name)) {
        // What the earlier import could not copy is still missing.
        progress.recall(state.troubles, state.not_copied.clone());
    }
    // A command must not build on a key that an earlier snapshot has left.
    let is_listed = state.has_begun && (is_live || !settings.is_exact);
    let own = if is_listed {
        OwnKeys::load(settings)?
    } else {
        OwnKeys::scan(settings).await?.save(settings)?
    };
    // Saved before the first key is written.
    if !state.has_begun {
        state.census = census;
    }
    let has_begun = state.has_begun && settings.resume;
    state.begin(is_live);
    let keys = settings.state.with_added_extension("keys");
    let written =
        settings.scans.then(|| KeyLog::at(&keys, !state.scanned.is_empty())).transpose()?;
    // What one way of copying has recorded is outdated by the other.
    if settings.scans {
        state.positions.clear()
    } else {
        state.scanned.clear()
    }
    runs.into_iter().for_each(|(name, run)| _ = state.scanned.entry(name).or_insert(run));
    state.write(&settings.state)?;
    let shared = Shared::new(settings, progress, (state.clone(), skipped, own));
    written.into_iter().for_each(|keys| _ = shared.written.set(keys.into()));
    let followed = Vec::from_iter(sources.iter().cloned().map(Source::new).map(Arc::new));
    if may_overlap {
        shared.owners.get_or_init(|| Owners::new(followed.clone(), has_begun));
    }
    let compares_early = !settings.scans && !settings.verify;
    shared.progress.is_comparing.store(compares_early, Relaxed);
    let (mut running, mut background) = (JoinSet::new(), JoinSet::new());
    for (server, source) in sources.into_iter().zip(followed.clone()) {
        let from = state.positions.get(&server.name()).cloned();
        let (number, stop) = (shared.progress.add_source(&server.address), stop.clone());
        running.spawn(Live { shared: shared.clone(), server, source, number, stop }.run(from));
    }
    if compares_early {
        background.spawn(Background::run(shared.clone(), followed));
    }
    let mut outcome = Outcome::Complete;
    let (mut ended_sources, mut compared) = (Vec::new(), None);
    let mut save = tokio::time::interval(SAVE_EVERY);
    let ended = loop {
        tokio::select! {
            ended = running.join_next() => match ended {
                None => break Ok(outcome),
                Some(Ok(Ok(Ended { outcome: ended, origin, suspects }))) => {
                    outcome = outcome.max(ended);
                    ended_sources.push((origin, suspects));
                }
                Some(Ok(Err(error))) => break Err(error),
                Some(Err(error)) => break Err(ImportError::Target(error.to_string())),
            },
            Some(Ok(ended)) = background.join_next() => match ended {
                Ok(ended) => compared = ended,
                Err(error) => break Err(error),
            },
            _ = save.tick() => save_state(&shared, settings)?,
        }
    };
    // Continuing would meet the same write again, so a new import may replace this one.
    shared.state.lock().is_complete |= matches!(ended, Err(ImportError::Overlap { .. }));
    // Saved first, because the comparison may be interrupted.
    save_state(&shared, settings)?;
    let outcome = ended?;
    if outcome != Outcome::Complete {
        return Ok(outcome);
    }
    let verdict = match settings.scans {
        _ if shared.progress.has_troubles() => Ok(Outcome::Complete),
        true => scan::finish(&shared, ended_sources.into_iter().map(|it| it.0).collect()).await,
        false => match background.join_next().await.and_then(Result::ok).unwrap_or(Ok(compared)) {
            Ok(compared) => reconcile::sources(&shared, ended_sources, compared)
                .await
                .map(|()| Outcome::Complete),
            Err(error) => Err(error),
        },
    };
    // Continuing would not repair a difference, so a new import may replace this one.
    shared.state.lock().is_complete = matches!(
        verdict,
        Ok(Outcome::Complete)
            | Err(ImportError::Differs { .. }
                | ImportError::Overlap { .. }
                | ImportError::Replaced { .. })
    );
    save_state(&shared, settings)?;
    verdict
}

fn save_state(shared: &Shared, settings: &Settings) -> Result<()> {
    // In this order, because all keys that were skipped before a position must be known there.
    let mut state = shared.state.lock().clone();
    // Read later than the positions, so that no problem before them is missing.
    let seen = shared.progress.seen();
    (state.troubles, state.not_copied) = (seen.troubles, seen.not_copied);
    shared.skipped.lock().save(&settings.state)?;
    state.write(&settings.state)
}
