//! Says in one line what the product survives.

use codis_problems::{Phrase, english, phrase};
use codis_proto::admin::v1 as api;
use codis_state::ranges;

/// How many losses the line explains, and how many names a list has.
const SHOWN_MAX: usize = 3;

/// The first names of a list.
pub(super) fn some_of<'a>(names: impl Iterator<Item = &'a str>) -> String {
    let mut shown: Vec<&str> = names.take(SHOWN_MAX + 1).collect();
    shown.iter_mut().skip(SHOWN_MAX).for_each(|last| *last = "...");
    shown.join(", ")
}

/// What fails with a loss, in brackets.
fn causes(loss: &api::FatalLoss) -> Vec<Phrase> {
    let (count, total) = (loss.members_down, loss.members);
    let parts = [
        (!loss.gids.is_empty()).then(|| phrase!(PartGroups { groups: ranges(loss.gids.clone()) })),
        (total > 0).then(|| phrase!(PartMembers { count, total })),
        loss.proxies.then(|| phrase!(PartProxies {})),
        loss.sentinels.then(|| phrase!(PartSentinels {})),
    ];
    let joints =
        [phrase!(PartsBegin {})].into_iter().chain(std::iter::repeat(phrase!(PartsAnd {})));
    let pairs = joints.zip(parts.into_iter().flatten());
    pairs.flat_map(<[Phrase; 2]>::from).chain([phrase!(PartsEnd {})]).collect()
}

/// Adds the line to the figures.
pub(super) fn added(survival: api::Survival) -> api::Survival {
    let mut phrases = Vec::new();
    phrases.extend(survival.any_machine.then(|| phrase!(SurvivesMachines {})));
    phrases.extend((survival.any_zone == Some(true)).then(|| phrase!(SurvivesZones {})));
    if !survival.without_zone.is_empty() {
        let machines = some_of(survival.without_zone.iter().map(String::as_str));
        phrases.push(phrase!(ZonesUnknown { machines }));
    }
    // Only the smallest kind of loss is news.
    let kind = |it: &api::FatalLoss| (it.machine.is_empty(), it.zone.is_empty());
    let smallest = survival.fatal.chunk_by(|one, other| kind(one) == kind(other)).next();
    let smallest = smallest.unwrap_or_default();
    for (at, loss @ api::FatalLoss { machine, zone, .. }) in smallest.iter().enumerate() {
        if at == SHOWN_MAX && smallest.len() > SHOWN_MAX + 1 {
            phrases.push(phrase!(NorMore { count: smallest.len() - SHOWN_MAX }));
            break;
        }
        phrases.push(match (kind(loss), at) {
            ((true, true), _) => phrase!(HasFailed {}),
            ((false, _), 0) => phrase!(NotMachine { machine }),
            ((false, _), _) => phrase!(NorMachine { machine }),
            (_, 0) => phrase!(NotZone { zone }),
            _ => phrase!(NorZone { zone }),
        });
        phrases.extend(causes(loss));
    }
    api::Survival { text: phrases.iter().map(english).collect(), phrases, ..survival }
}
