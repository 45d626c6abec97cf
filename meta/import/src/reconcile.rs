//! Ends an import with a comparison, which alone can say that the copy equals its source.
//!
//! Usually the [`Background`] has compared nearly all keys before the clients were stopped.

use crate::background::Background;
use crate::census::Census;
use crate::compare::Differences;
use crate::key_log::KeyLog;
use crate::lane::Lane;
use crate::origin::Origin;
use crate::verify::{Extras, Verifier};
use crate::{ImportError, OnConflict, Result, Shared, overlap};
use std::sync::atomic::Ordering::Relaxed;

/// Which keys that only the target has count as differences.
#[derive(Debug, Clone, Copy, PartialEq, Eq, PartialOrd, Ord)]
pub(crate) enum Extent {
    /// They belong to the target's other applications.
    Nothing,
    /// Those that it did not have before the import. A deletion may not have reached it.
    New,
    All,
}

impl Extent {
    /// `now` is the present state of the target.
    pub(crate) fn of(shared: &Shared, now: Option<&Census>) -> Self {
        // The replaced keys show that the target had an older copy, whose other keys cannot be told
        // from those of its own applications. An earlier run may have replaced them.
        let had_copy = shared.on_conflict == OnConflict::Replace
            && (shared.own.is_any_replaced() || shared.is_resumed);
        if shared.is_exact || shared.was_empty() || had_copy {
            Self::All
        } else if shared.state.lock().has_leftovers
            || Census::losses(shared.census.as_ref(), now).is_some()
        {
            Self::New
        } else {
            Self::Nothing
        }
    }
}

/// The result of the comparison. `cause` is what has happened to the target.
pub(crate) fn verdict(differences: Differences, cause: Option<String>) -> Result<()> {
    match differences.count {
        0 => Ok(()),
        _ => Err(ImportError::Differs { differences, cause }),
    }
}

/// Compares the target with sources whose clients have stopped. Each comes with the keys whose
/// writes had an unexpected reply.
pub(crate) async fn sources(
    shared: &Shared,
    sources: Vec<(Origin, KeyLog)>,
    background: Option<Background>,
) -> Result<()> {
    let (mut origins, suspects): (Vec<Origin>, Vec<KeyLog>) = sources.into_iter().unzip();
    shared.progress.is_judging.store(true, Relaxed);
    overlap::find_merged(&mut origins, &shared.scope).await?;
    let now = Census::take(&mut Lane::new(shared.proxies.clone(), 0)).await?;
    let remaining = match background {
        Some(background) => background.remaining(shared, now.as_ref()).await,
        None => None,
    };
    let mut verifier = Verifier::of_import(shared, origins, Extent::of(shared, now.as_ref()));
    let extras = if shared.is_exact { Extras::Delete } else { Extras::Name };
    if let Some(names) = remaining {
        verifier.names(&names, extras).await?;
        compare_suspects(&mut verifier, suspects).await?;
    } else {
        overlap::find(shared).await?;
        shared.progress.compared.restart();
        verifier.sources().await?;
        verifier.target(extras).await?;
    }
    shared.progress.compared.strays().into_iter().for_each(|note| shared.progress.note(note));
    let is_trusted = verifier.are_trusted().await?;
    if verifier.differences.count == 0 {
        let why =
            "a source was restarted or replaced during the comparison: continue with --resume";
        return if is_trusted { Ok(()) } else { Err(verifier.origins[0].failed(why)) };
    } else if !is_trusted {
        return Err(ImportError::Replaced { differences: verifier.differences });
    }
    verdict(verifier.differences, Census::losses(shared.census.as_ref(), now.as_ref()))
}

/// A write that had no effect on the target was not tracked there.
async fn compare_suspects(verifier: &mut Verifier<'_>, suspects: Vec<KeyLog>) -> Result<()> {
    for (source, suspects) in suspects.into_iter().enumerate() {
        let mut suspects = suspects.into_keys()?;
        while let Some((database, keys)) =
            suspects.batch()?.filter(|_| verifier.differences.count == 0)
        {
            verifier.keys(source, database, keys).await?;
        }
    }
    Ok(())
}
