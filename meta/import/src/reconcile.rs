//! Ends an import with a comparison, which alone can say that nothing is missing.
//!
//! A sample is enough if the target has gained exactly the keys of the source, has evicted none,
//! and still has the same masters. Otherwise [`Doubt`] says how much more must be compared.

use crate::census::{Census, Counts, Doubt};
use crate::compare::{Depth, Differences};
use crate::key_log::KeyLog;
use crate::lane::Lane;
use crate::origin::Origin;
use crate::verify::{Extras, Verifier};
use crate::{ImportError, OnConflict, Result, Shared, overlap};
use codis_conventions::reserved::RESERVED_KEYS;

/// How much must be compared. `copied` are the keys that the target should have gained, or `None`
/// if their number is unknown.
pub(crate) async fn doubt(
    lane: &mut Lane,
    shared: &Shared,
    copied: Option<&Counts>,
) -> Result<Option<Doubt>> {
    let (before, now) = (shared.census.as_ref(), Census::take(lane).await?);
    let shortfall = || now.as_ref()?.shortfall(before?, copied?);
    Ok(Census::losses(before, now.as_ref()).or_else(shortfall))
}

/// The depth of the comparison. It is announced if it may take long.
pub(crate) fn depth(shared: &Shared, doubt: Option<&Doubt>) -> Depth {
    let depth =
        if shared.verifies { Depth::Values } else { doubt.map_or(Depth::Sample, |it| it.depth) };
    if let Some(Doubt { why, .. }) = doubt.filter(|_| !shared.verifies) {
        let what = if depth == Depth::Keys { "looking up every key" } else { "comparing all data" };
        shared.progress.note(format!("{what}, because {why}"));
    }
    *shared.progress.depth.lock() = Some(depth);
    depth
}

/// Says that the target may have keys of an earlier import, which cannot be told from its own.
pub(crate) fn note_other_keys(shared: &Shared) {
    if shared.on_conflict == OnConflict::Replace && !shared.was_empty() {
        shared.progress.note(
            "keys that the product had before, and that the source lacks, are still there. If an \
             earlier import wrote them, the source has deleted them since: `verify` names them"
                .to_owned(),
        );
    }
}

/// The result of the comparison.
pub(crate) fn verdict(differences: Differences, doubt: Option<Doubt>) -> Result<()> {
    match differences.count {
        0 => Ok(()),
        _ => Err(ImportError::Differs { differences, cause: doubt.map(|doubt| doubt.why) }),
    }
}

/// Compares the target with sources whose clients have stopped. Each comes with the keys whose
/// writes had an unexpected reply.
pub(crate) async fn sources(shared: &Shared, sources: Vec<(Origin, KeyLog)>) -> Result<()> {
    let (mut origins, suspects): (Vec<Origin>, Vec<KeyLog>) = sources.into_iter().unzip();
    if !shared.own.are_replaced() && !shared.is_exact {
        note_other_keys(shared);
    }
    let mut copied = Counts::new();
    for origin in &mut origins {
        for (database, mut count) in origin.counts().await? {
            if origin.source.server().layout.is_some() {
                let reserved = origin.exist(database, &RESERVED_KEYS.map(Vec::from)).await?;
                count.keys = count.keys.saturating_sub(reserved.into_iter().map(u64::from).sum());
            }
            copied.entry(shared.scope.database(database)).or_default().add(count);
        }
    }
    let mut lane = Lane::new(shared.proxies.clone(), 0);
    let is_pool = origins.iter().any(|origin| origin.source.server().share.is_some());
    let is_counted = shared.scope.takes_all() && !is_pool;
    let why = if is_pool {
        "a pool's servers may have old copies"
    } else {
        "--filter makes counts useless"
    };
    let uncounted = Doubt { depth: Depth::Keys, why: why.to_owned() };
    let doubt = doubt(&mut lane, shared, is_counted.then_some(&copied)).await?;
    let depth = depth(shared, doubt.as_ref().or((!is_counted).then_some(&uncounted)));
    if let Some(owners) = shared.owners.get().filter(|_| depth != Depth::Sample) {
        overlap::find(owners, &shared.scope).await?;
    }
    overlap::find_merged(&mut origins, &shared.scope).await?;
    origins.iter_mut().for_each(Origin::read_singly);
    let mut verifier = Verifier {
        lane,
        origins,
        scope: &shared.scope,
        is_skipped: &|database, key| shared.is_skipped(database, key),
        repairs: None,
        depth,
        compared: &shared.progress.compared,
        differences: Differences::default(),
    };
    verifier.sources().await?;
    shared.progress.compared.strays().into_iter().for_each(|note| shared.progress.note(note));
    if shared.is_exact {
        verifier.target(Extras::Delete).await?;
        if verifier.differences.count > 0 && !verifier.are_trusted().await? {
            return Err(ImportError::Replaced { differences: verifier.differences });
        }
    } else if depth == Depth::Values && shared.was_empty() {
        // A lost DEL shows only here. If the target had keys, they cannot be told from such a key.
        verifier.target(Extras::Name).await?;
    }
    for (source, suspects) in suspects.into_iter().enumerate() {
        let mut suspects = suspects.into_keys()?;
        while let Some((database, keys)) =
            suspects.batch()?.filter(|_| verifier.differences.count == 0)
        {
            verifier.keys(source, database, keys).await?;
        }
    }
    verdict(verifier.differences, doubt)
}
