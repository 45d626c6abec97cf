//! The reasons in the state and in commands: why a failover, a sync or a move has happened or
//! failed.
//!
//! A reason is stored as a code with arguments, in a field whose name ends with `_code`. The field
//! beside it is empty, except in the replies that [`with_texts`] has prepared.

use std::collections::BTreeMap;

use codis_problems::{Phrase, Reason, english, reason};
use codis_proto::meta::v1 as pb;
use pb::command::Change;
use prost::Message as _;

use crate::limits::{REASON_BYTES_MAX, REASON_DEPTH_MAX, REASON_VALUE_BYTES_MAX};

/// A reason as it is stored: never missing, and within the limits.
#[must_use]
pub fn stored(given: Option<&Phrase>) -> Option<Phrase> {
    Some(given.map_or_else(|| Reason::quote("no reason was given").into(), shortened))
}

/// A reason within the limits. Only its longest arguments lose their ends.
fn shortened(given: &Phrase) -> Phrase {
    let lengths = std::iter::successors(Some(REASON_VALUE_BYTES_MAX), |bytes| {
        (*bytes > 0).then_some(bytes / 2)
    });
    let mut attempts = lengths.map(|bytes| cut(given, bytes, REASON_DEPTH_MAX));
    attempts
        .find(|it| it.encoded_len() <= REASON_BYTES_MAX)
        .unwrap_or_else(|| reason!(TooLong {}).into())
}

/// A reason without the texts of the reasons inside it, and with values of at most `bytes`.
fn cut(given: &Phrase, bytes: usize, depth: usize) -> Phrase {
    let nested = given.reasons.iter().filter(|_| depth > 0);
    let reasons: BTreeMap<String, Phrase> =
        nested.map(|(name, it)| (name.clone(), cut(it, bytes, depth - 1))).collect();
    let values = given.arguments.iter().filter(|(name, _)| !reasons.contains_key(*name));
    let short = |value: &String| value[..value.floor_char_boundary(bytes)].to_owned();
    let arguments = values.map(|(name, value)| (name.clone(), short(value))).collect();
    Phrase { code: given.code.clone(), arguments, reasons }
}

/// Whether a field of the state has this reason already, or is empty as wanted.
#[must_use]
pub fn is_stored(field: Option<&Phrase>, wanted: Option<&Reason>) -> bool {
    match field.zip(wanted) {
        None => field.is_none() && wanted.is_none(),
        // During an upgrade, the state has only the text.
        Some((field, wanted)) => [wanted.clone(), Reason::quote(wanted)]
            .into_iter()
            .any(|it| shortened(&it.into()) == *field),
    }
}

/// Adds the English text of each reason, for a reply of the admin API.
#[must_use]
pub fn with_texts<M: HasReasons>(mut message: M) -> M {
    message.visit(&mut |text, code| *text = text_of(code.as_ref()));
    message
}

/// The English text of a stored reason; empty if there is none.
#[must_use]
pub fn text_of(code: Option<&Phrase>) -> String {
    code.map(english).unwrap_or_default()
}

/// A function that gets the text and the code of a reason.
pub type Visitor<'a> = dyn FnMut(&mut String, &mut Option<Phrase>) + 'a;

/// A message with reasons, at any depth.
pub trait HasReasons {
    /// Calls `visitor` with each of them.
    fn visit(&mut self, visitor: &mut Visitor<'_>);
}

impl<M: HasReasons> HasReasons for Option<M> {
    fn visit(&mut self, visitor: &mut Visitor<'_>) {
        self.iter_mut().for_each(|message| message.visit(visitor));
    }
}

impl<M: HasReasons> HasReasons for Vec<M> {
    fn visit(&mut self, visitor: &mut Visitor<'_>) {
        self.iter_mut().for_each(|message| message.visit(visitor));
    }
}

/// Each row has a message, the two fields of its own reason, and its fields with other messages.
macro_rules! has_reasons {
    ($($message:ty: $(($text:ident, $code:ident))? $($inner:ident)*;)*) => {$(
        impl HasReasons for $message {
            fn visit(&mut self, visitor: &mut Visitor<'_>) {
                $(visitor(&mut self.$text, &mut self.$code);)?
                $(self.$inner.visit(visitor);)*
            }
        }
    )*};
}

has_reasons! {
    pb::Slot: (given_up, given_up_code) action;
    pb::SlotAction: (failure, failure_code);
    pb::Placement: change;
    pb::PlacementChange: (failure, failure_code);
    pb::Group: (promotion_failure, promotion_failure_code) servers promotion;
    pb::Server: (sync_failure, sync_failure_code) deposed;
    pb::Deposed: (reason, reason_code);
    pb::Spare: former;
    pb::spare::Former: server;
    pb::Promotion: failover;
    pb::promotion::Failover: (reason, reason_code);
    pb::Command: change;
}

impl HasReasons for pb::State {
    fn visit(&mut self, visitor: &mut Visitor<'_>) {
        self.groups.values_mut().for_each(|group| group.visit(visitor));
        self.spares.values_mut().for_each(|spare| spare.visit(visitor));
        self.slots.visit(visitor);
        self.placement.visit(visitor);
    }
}

impl HasReasons for Change {
    fn visit(&mut self, visitor: &mut Visitor<'_>) {
        match self {
            Self::SlotActionAdvance(it) => visitor(&mut it.reason, &mut it.reason_code),
            Self::PlacementAdvance(it) => visitor(&mut it.reason, &mut it.reason_code),
            Self::GroupFailover(it) => visitor(&mut it.reason, &mut it.reason_code),
            Self::GroupPromoteAbort(it) => visitor(&mut it.reason, &mut it.reason_code),
            Self::GroupSyncFinish(it) => visitor(&mut it.failure, &mut it.failure_code),
            Self::ServersSeen(it) => visit_map(&mut it.kept, &mut it.kept_code, visitor),
            Self::GroupPromoteFinish(it) => {
                visit_map(&mut it.not_following, &mut it.not_following_code, visitor);
            }
            _ => {}
        }
    }
}

/// Visits the reasons of two maps with the same keys. Each key stays in at least one of them.
fn visit_map(
    texts: &mut BTreeMap<String, String>,
    codes: &mut BTreeMap<String, Phrase>,
    visitor: &mut Visitor<'_>,
) {
    let keys: Vec<String> = texts.keys().chain(codes.keys()).cloned().collect();
    for key in keys {
        let (mut text, mut code) = (texts.remove(&key).unwrap_or_default(), codes.remove(&key));
        visitor(&mut text, &mut code);
        if text.is_empty() {
            code = code.or_else(|| stored(None));
        } else {
            texts.insert(key.clone(), text);
        }
        codes.extend(code.map(|code| (key, code)));
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    fn text(reason: &Reason) -> String {
        text_of(stored(Some(&reason.clone().into())).as_ref())
    }

    #[test]
    fn a_reason_keeps_its_code_and_its_text() {
        let reason = reason!(Silent { server: "a:1", reason: reason!(ConnectionRefused {}) });
        let stored = stored(Some(&reason.clone().into())).expect("never missing");
        assert_eq!(stored.reasons["reason"].code, "reason.ConnectionRefused");
        assert_eq!(stored.arguments, [("server".into(), "a:1".into())].into());
        assert_eq!(text(&reason), "a:1 does not answer (connection refused)");
        assert!(is_stored(Some(&stored), Some(&reason)) && !is_stored(Some(&stored), None));
        assert!(!is_stored(Some(&stored), Some(&reason!(NoRoute {}))));
    }

    #[test]
    fn long_arguments_are_cut_between_characters_and_the_advice_stays() {
        let long = "\u{20ac}".repeat(REASON_BYTES_MAX);
        assert_eq!(text(&Reason::quote(&long)), "\u{20ac}".repeat(REASON_VALUE_BYTES_MAX / 3));
        let reason = reason!(KeyRefused { server: long, key: long, error: long });
        let reason = reason!(SyncAgain { reason, quoted: "a:1" });
        assert!(shortened(&reason.clone().into()).encoded_len() <= REASON_BYTES_MAX);
        assert!(text(&reason).contains("a:1"), "{}", text(&reason));
    }

    #[test]
    fn a_reason_that_is_nested_too_deeply_for_a_snapshot_is_flattened() {
        let deep = (0..60).fold(reason!(NoRoute {}), |reason, _| reason!(InStream { reason }));
        let stored = shortened(&deep.into());
        let levels = std::iter::successors(Some(&stored), |it| it.reasons.get("reason"));
        assert_eq!(levels.count(), REASON_DEPTH_MAX + 1);
    }
}
