//! Copies sources that accept no replica.
//!
//! Their keys are read with SCAN and DUMP ([`copy`]), and again after [`notifications`]. These only
//! keep the last step short. When the clients have stopped, [`finish`] compares every key, and
//! copies those that differ. It deletes the keys that the import has written and no source has.

mod copy;
mod notifications;

pub(crate) use copy::{copy_all, copy_keys, copy_libraries};

use crate::census::Census;
use crate::key_log::KeyLog;
use crate::lane::{Lane, PAUSE};
use crate::live::{Ended, Live, QUIET, stopped};
use crate::origin::Origin;
use crate::progress::Phase;
use crate::reconcile::Extent;
use crate::verify::{Extras, Suspects, Verifier};
use crate::{ImportError, Outcome, Result, Shared, overlap, reconcile};
use codis_conventions::info::{fields, part};
use notifications::Notifications;
use std::collections::BTreeMap;
use std::sync::atomic::Ordering::Relaxed;
use tokio::time::sleep;

/// Copies one source, until it is told to stop.
pub(crate) async fn run(live: Live, mut origin: Origin) -> Result<Ended> {
    let Live { shared, server, number, stop, .. } = &live;
    let slots = origin.slots().await?;
    // Only with --exact, an operator has accepted a source that changed before this run.
    let first = shared.state.lock().scanned.get(&server.name()).cloned();
    origin.trusted = if shared.is_exact { Some(origin.identity().await?) } else { first };
    let notifications = Notifications::of(origin.source.clone()).await;
    let show = |phase, behind| {
        shared.progress.source(*number, |it| (it.phase, it.behind_bytes) = (phase, behind))
    };
    show(Phase::Snapshot, 0);
    let outcome = tokio::select! {
        copied = copy_all(shared, &mut origin, *number) => copied.map(|()| Outcome::Complete)?,
        () = stopped(stop.clone()) => Outcome::Unfinished,
    };
    let (mut lane, mut is_last) =
        (Lane::new(shared.proxies.clone(), *number), outcome == Outcome::Unfinished);
    while !is_last {
        is_last = *stop.borrow();
        let (changes, mut databases) = (notifications.take(), BTreeMap::<u64, Vec<Vec<u8>>>::new());
        show(Phase::Live, changes.bytes());
        for ((database, key), is_written) in changes.keys {
            let to = shared.scope.database(database);
            if !origin.has(database) || !shared.scope.takes(&key) || shared.is_skipped(to, &key) {
                continue;
            } else if server.owns(&key) {
                databases.entry(database).or_default().push(key);
            } else if is_written {
                shared.stray_write(&key);
            }
        }
        for (database, keys) in databases {
            copy_keys((&mut lane, shared), &mut origin, database, keys).await?;
        }
        sleep(PAUSE).await;
    }
    if origin.slots().await? != slots {
        return Err(ImportError::Resharded { address: server.address.clone() });
    }
    show(Phase::Ended, 0);
    Ok(Ended { outcome, origin, suspects: KeyLog::new(&shared.folder) })
}

/// For each source, its identity and how many writes it has run. `None` if it does not count them.
async fn writes(origins: &mut [Origin]) -> Result<Vec<Option<(String, u64)>>> {
    let mut all = Vec::new();
    for origin in origins {
        let (commands, is_replica) = (origin.commands().await?, origin.is_replica().await?);
        let stats = origin.ask_once(&[b"INFO", b"commandstats"]).await?.into_text();
        let stats = Vec::from_iter(
            fields(&stats).filter_map(|(name, it)| Some((name.strip_prefix("cmdstat_")?, it))),
        );
        // A master deletes expired keys on its replicas with these commands.
        let counts = |name: &str| {
            commands.writes(name) && !(is_replica && ["del", "unlink", "hdel"].contains(&name))
        };
        let calls = stats
            .iter()
            .filter(|(name, _)| counts(name))
            .filter_map(|(_, it)| part(it, "calls")?.parse::<u64>().ok());
        let (calls, run) = (calls.sum(), origin.identity().await?);
        all.push((!stats.is_empty()).then_some((run, calls)));
    }
    Ok(all)
}

/// Makes the target equal to sources whose clients have stopped, and gives the verdict.
pub(crate) async fn finish(shared: &Shared, mut origins: Vec<Origin>) -> Result<Outcome> {
    let before = writes(&mut origins).await?;
    sleep(QUIET).await;
    if writes(&mut origins).await? != before {
        return Ok(Outcome::Writers);
    }
    shared.progress.note("comparing all data, because notifications can be lost".to_owned());
    shared.progress.is_judging.store(true, Relaxed);
    overlap::find(shared).await?;
    overlap::find_merged(&mut origins, &shared.scope).await?;
    // The keys of a source that this run lacks would count as deleted.
    let has_all = shared.state.lock().scanned.len() == origins.len();
    let census = Census::take(&mut Lane::new(shared.proxies.clone(), 0)).await?;
    let mut verifier = Verifier::of_import(shared, origins, Extent::of(shared, census.as_ref()));
    verifier.repairs = true;
    if shared.is_exact {
        verifier.target(Extras::Delete).await?;
    } else {
        let extras = if has_all { Extras::Delete } else { Extras::Name };
        deleted_keys(shared, &mut verifier, extras).await?;
        if verifier.differences.count == 0 {
            verifier.target(Extras::Name).await?;
        }
    }
    verifier.sources().await?;
    shared.progress.compared.strays().into_iter().for_each(|note| shared.progress.note(note));
    let doubt = Census::losses(census.as_ref(), Census::take(&mut verifier.lane).await?.as_ref());
    let is_uncounted = before.contains(&None);
    if is_uncounted {
        shared.progress.note(
            "a source does not count its writes: make sure that its clients have stopped"
                .to_owned(),
        );
    }
    if verifier.differences.count == 0 && (doubt.is_some() || is_uncounted) {
        // Keys may have changed on either side since they were compared.
        verifier.repairs = false;
        shared.progress.compared.restart();
        verifier.sources().await?;
    }
    let is_replaced = verifier.differences.count > 0 && !verifier.are_trusted().await?;
    if is_replaced {
        return Err(ImportError::Replaced { differences: verifier.differences });
    } else if writes(&mut verifier.origins).await? != before {
        return Ok(Outcome::Writers);
    }
    // Only now, because no notification says that a library has changed.
    for origin in &mut verifier.origins {
        copy_libraries(shared, origin).await?;
    }
    reconcile::verdict(verifier.differences, doubt).map(|()| Outcome::Complete)
}

/// Finds the keys that the import has written, and that no source has any more.
async fn deleted_keys(shared: &Shared, verifier: &mut Verifier<'_>, extras: Extras) -> Result<()> {
    let Some(written) = shared.written.get() else { return Ok(()) };
    let (mut written, mut suspects) = (written.lock().keys()?, Suspects::default());
    while let Some((database, mut keys)) = written.batch()? {
        // An earlier run may have had another scope.
        keys.retain(|key| shared.scope.takes(key));
        let sources = shared.scope.sources_of(database);
        if verifier.origins.iter().any(|origin| sources.iter().any(|it| origin.has(*it))) {
            verifier.look_up(database, keys, &mut suspects, extras).await?;
        }
    }
    verifier.settle(suspects, extras).await
}
