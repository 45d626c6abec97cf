//! Compares all data while the import still follows its sources, so that the verdict is quick.
//!
//! Invariant: each key has been found equal after its last change in the target, or is in
//! [`Pending`]. Every write of a source reaches the target, so [`Tracking`] reports it like that of
//! any other client. If changes may have been missed, the comparison begins again.

use crate::census::Census;
use crate::discover::first_proxy;
use crate::lane::{Lane, PAUSE};
use crate::origin::Origin;
use crate::progress::Phase;
use crate::reconcile::Extent;
use crate::source::Source;
use crate::tracking::{KeyNames, Tracking};
use crate::verify::{Extras, Verifier};
use crate::{ImportError, Result, Shared, overlap};
use parking_lot::Mutex;
use std::slice;
use std::sync::Arc;
use std::sync::atomic::Ordering::Relaxed;
use std::time::Duration;
use tokio::time::{Instant, sleep};

/// The shortest pause between two comparisons of the changed keys.
const ROUND_PAUSE: Duration = Duration::from_secs(1);
/// How much of the changed values is read per second. A large key may change all the time.
const BYTES_PER_S: f64 = 32e6;
/// How often the target is asked for its changes.
const TRACK_EVERY: Duration = Duration::from_millis(50);

/// The keys that have not been found equal since their last change.
#[derive(Debug, Default)]
struct Pending {
    /// Those that have changed during this round.
    changing: KeyNames,
    /// Those that have last changed in the round before. They are compared next.
    resting: KeyNames,
    /// Those that differed. The source's write may have been on its way.
    different: KeyNames,
}

impl Pending {
    fn on_change(&mut self, name: Vec<u8>) {
        self.resting.remove(&name);
        self.different.remove(&name);
        self.changing.insert(name);
    }

    /// Begins a round, and returns the keys to compare in it.
    fn next_round(&mut self) -> Vec<Vec<u8>> {
        let due = self.resting.take();
        std::mem::swap(&mut self.resting, &mut self.changing);
        due
    }

    fn sets(&mut self) -> [&mut KeyNames; 3] {
        [&mut self.changing, &mut self.resting, &mut self.different]
    }

    fn is_incomplete(&mut self) -> bool {
        self.sets().iter().any(|set| set.is_incomplete())
    }
}

/// Why a comparison has ended early.
enum Interruption {
    /// Another attempt may succeed.
    Passing(String),
    /// The comparison at the end may succeed.
    Lasting(String),
    Failed(ImportError),
}

impl From<ImportError> for Interruption {
    fn from(error: ImportError) -> Self {
        Self::Failed(error)
    }
}

/// A comparison of all data that has ended with the import.
#[derive(Debug)]
pub(crate) struct Background {
    tracking: Tracking,
    pending: Pending,
    /// The target before the first key was compared.
    census: Option<Census>,
    extent: Extent,
}

impl Background {
    /// Compares until all sources have ended. `None` if the end has to compare everything.
    ///
    /// # Errors
    /// Two sources have the same key, or the target has refused the last requests for too long.
    pub(crate) async fn run(
        shared: Arc<Shared>,
        sources: Vec<Arc<Source>>,
    ) -> Result<Option<Self>> {
        let progress = &shared.progress;
        while progress.has_phase(Phase::Waiting) || progress.has_phase(Phase::Snapshot) {
            sleep(TRACK_EVERY).await;
        }
        while progress.has_phase(Phase::Live) {
            let why = match Self::attempt(&shared, &sources).await {
                Ok(compared) => return Ok(Some(compared)),
                Err(Interruption::Lasting(why)) => {
                    progress.note(format!("all data is compared at the end, because {why}"));
                    break;
                }
                Err(Interruption::Failed(error @ ImportError::Overlap { .. })) => {
                    return Err(error);
                }
                Err(Interruption::Failed(error @ ImportError::Target(_)))
                    if !progress.has_phase(Phase::Live) =>
                {
                    return Err(error);
                }
                Err(Interruption::Failed(error)) => error.to_string(),
                Err(Interruption::Passing(why)) => why,
            };
            progress.is_comparing.store(true, Relaxed);
            progress.note(format!("comparing all data again, because {why}"));
            sleep(PAUSE).await;
        }
        progress.is_comparing.store(false, Relaxed);
        Ok(None)
    }

    async fn attempt(shared: &Shared, sources: &[Arc<Source>]) -> Result<Self, Interruption> {
        let servers = match shared.proxies.iter().any(|it| it.is_node) {
            true => &shared.proxies[..],
            false => slice::from_ref(first_proxy(&shared.proxies).await?),
        };
        let tracking = Tracking::open(servers).await;
        let mut tracking = tracking.map_err(lost)?.map_err(|refusal| {
            Interruption::Lasting(format!("the target refuses client tracking ({refusal})"))
        })?;
        let census = Census::take(&mut Lane::new(shared.proxies.clone(), 0)).await?;
        let extent = Extent::of(shared, census.as_ref());
        let pending = Mutex::new(Pending::default());
        let comparison = Comparison { shared, sources, pending: &pending, extent };
        let is_over = &Mutex::new(false);
        let compare = async {
            let whole = async {
                comparison.all_keys().await?;
                shared.progress.is_comparing.store(false, Relaxed);
                Ok(())
            };
            tokio::try_join!(whole, comparison.changed_keys())?;
            *is_over.lock() = true;
            Ok(())
        };
        // A read must not be cancelled, or its reply would end the next one early.
        let track = async {
            while !*is_over.lock() {
                track(&mut tracking, shared, &pending).await?;
                sleep(TRACK_EVERY).await;
            }
            Ok::<(), Interruption>(())
        };
        tokio::try_join!(compare, track)?;
        Ok(Self { tracking, pending: pending.into_inner(), census, extent })
    }

    /// The keys that are left to compare. `None` if that is unknown, or if the target, whose state
    /// is `now`, needs more of its keys looked up than before.
    pub(crate) async fn remaining(
        mut self,
        shared: &Shared,
        now: Option<&Census>,
    ) -> Option<Vec<Vec<u8>>> {
        let pending = Mutex::new(self.pending);
        let is_tracked = track(&mut self.tracking, shared, &pending).await.is_ok();
        let has_same_masters = self.census.zip(now).is_some_and(|(it, now)| it.has_masters_of(now));
        let is_valid = is_tracked && has_same_masters && Extent::of(shared, now) <= self.extent;
        is_valid.then(|| pending.into_inner().sets().into_iter().flat_map(KeyNames::take).collect())
    }
}

fn lost(error: std::io::Error) -> Interruption {
    Interruption::Passing(format!("the target may have changed unnoticed: {error}"))
}

/// Takes the changes that the target has reported.
async fn track(
    tracking: &mut Tracking,
    shared: &Shared,
    pending: &Mutex<Pending>,
) -> Result<(), Interruption> {
    let visit = |name: Vec<u8>| {
        if shared.scope.takes(&name) {
            pending.lock().on_change(name);
        }
    };
    tracking.read(visit).await.map_err(lost)?;
    match pending.lock().is_incomplete() {
        true => Err(Interruption::Lasting("too many keys change or differ".to_owned())),
        false => Ok(()),
    }
}

/// One attempt to compare all data.
#[derive(Clone, Copy)]
struct Comparison<'a> {
    shared: &'a Shared,
    sources: &'a [Arc<Source>],
    pending: &'a Mutex<Pending>,
    extent: Extent,
}

impl<'a> Comparison<'a> {
    fn verifier(self) -> Verifier<'a> {
        let origins = self.sources.iter().cloned().map(Origin::of).collect();
        let mut verifier = Verifier::of_import(self.shared, origins, self.extent);
        let defer = move |name| self.pending.lock().different.insert(name);
        verifier.defer = Some(Box::new(defer));
        verifier
    }

    async fn all_keys(self) -> Result<(), Interruption> {
        self.shared.progress.compared.restart();
        let (mut of_sources, mut of_target) = (self.verifier(), self.verifier());
        for origin in &mut of_sources.origins {
            origin.trusted = Some(origin.identity().await?);
        }
        // Equal values would not show that two sources have the same key.
        overlap::find(self.shared).await?;
        tokio::try_join!(of_sources.sources(), of_target.target(Extras::Name))?;
        // The cursor of a scan means nothing to another process.
        match of_sources.are_trusted().await? {
            true => Ok(()),
            false => Err(Interruption::Passing("a source was restarted or replaced".to_owned())),
        }
    }

    /// Compares the keys that have changed, until the sources have ended.
    async fn changed_keys(self) -> Result<(), Interruption> {
        let is_live = || self.shared.progress.has_phase(Phase::Live);
        let mut verifier = self.verifier();
        while is_live() {
            let (due, before) = (self.pending.lock().next_round(), verifier.bytes);
            verifier.names(&due, Extras::Name).await?;
            let reading = Duration::from_secs_f64((verifier.bytes - before) as f64 / BYTES_PER_S);
            let next = Instant::now() + ROUND_PAUSE.max(reading);
            while is_live() && Instant::now() < next {
                sleep(TRACK_EVERY).await;
            }
        }
        Ok(())
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_key_is_compared_when_it_has_rested_for_a_round() {
        let mut pending = Pending::default();
        pending.different.insert(b"busy".to_vec());
        for name in ["once", "busy"] {
            pending.on_change(name.into());
        }
        assert!(pending.next_round().is_empty());
        pending.on_change("busy".into());
        assert_eq!(pending.next_round(), [b"once"]);
        assert_eq!(pending.next_round(), [b"busy"]);
        assert!(pending.sets().into_iter().all(|set| set.take().is_empty()));
    }
}
