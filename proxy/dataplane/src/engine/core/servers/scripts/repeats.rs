//! Sends a repeated EVAL with checks as EVALSHA, so that the server gets the checks only once.
//!
//! EVAL never fails with NOSCRIPT, but anybody can flush the scripts of a server. So the digest is
//! sent only in two cases:
//!
//! - The call is all that its session has sent, and the session waits for the reply. After NOSCRIPT
//!   the call is sent again with its text, and nothing has overtaken it.
//! - The text is in the same batch of output, so the server reads both at once. A flush can come
//!   between them only if it reads the batch in pieces. The client then gets an error, unless it
//!   has sent nothing since.

use super::checks::Checked;
use super::{digest, replaced};
use crate::command::{CommandId, ids};
use crate::engine::core::{Body, Core, InFlight, Kind};
use crate::ids::BackendId;
use crate::resp::encode;
use codis_state::scripts::SCRIPTS_MAX;

/// For how long after a flush pipelines carry all texts, in microseconds. More flushes may follow.
const AFTER_FLUSH_US: u64 = 10_000_000;

/// How a server's error for an unknown digest begins.
const NOSCRIPT: &[u8] = b"-NOSCRIPT No matching script";

/// What else a session has sent around a call.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(crate) enum Company {
    Alone,
    Pipeline,
    Transaction,
}

/// What [`Core::after_lost_script`] has done.
pub(crate) enum Retry {
    Sent,
    /// The client gets this error.
    Failed(Vec<u8>),
}

/// The command that takes a digest in place of this one's text.
pub(super) fn by_digest(id: CommandId) -> &'static [u8] {
    if id == ids::EVAL_RO { b"EVALSHA_RO" } else { b"EVALSHA" }
}

impl Core {
    /// Whether an EVAL of this script can be sent with its digest.
    pub(super) fn may_omit_text(
        &self,
        backend: BackendId,
        checked: &Checked,
        company: Company,
    ) -> bool {
        let target = &self.backends[backend];
        let sent = target.loaded.as_ref().and_then(|loaded| loaded.texts.get(&checked.digest));
        let Some(offset) = sent else { return false };
        match company {
            Company::Alone => self.routes.is_steady,
            Company::Pipeline => {
                target.is_in_batch(*offset) && self.now_us >= self.scripts.flushes_until_us
            }
            Company::Transaction => false,
        }
    }

    /// Records that the last request of a connection has the text of this script.
    pub(super) fn note_text(&mut self, backend: BackendId, checked: &Checked) {
        let target = &mut self.backends[backend];
        let Some(offset) = target.in_flight.back().map(InFlight::offset) else { return };
        let texts = &mut target.loaded.get_or_insert_default().texts;
        if texts.len() >= SCRIPTS_MAX {
            texts.clear();
        }
        texts.insert(checked.digest, offset);
    }

    pub(super) fn expect_flushes(&mut self) {
        self.scripts.flushes_until_us = self.now_us + AFTER_FLUSH_US;
    }

    /// Handles an error as the server has sent it, if it is NOSCRIPT for a client's EVAL.
    #[cold]
    pub(crate) fn after_lost_script(
        &mut self,
        backend: BackendId,
        entry: &InFlight,
        reply: &[u8],
    ) -> Option<Retry> {
        let (Kind::Reply { session, sequence } | Kind::Silent { session, sequence }) = entry.kind
        else {
            return None;
        };
        if !matches!(entry.command, ids::EVAL | ids::EVAL_RO) || !reply.starts_with(NOSCRIPT) {
            return None;
        }
        // A script that has raised this error has run. One that returns it wraps it.
        if memchr::memmem::find(reply, b"user_script").is_some() {
            return None;
        }
        let again = self.with_sent(backend, entry, |sent| {
            let checked = self.scripts.checks.sent(&digest(sent.arg(1))?);
            let name = entry.command.command().name.as_bytes();
            Some(checked.map(|checked| replaced(sent, [name, &checked.body], 0, &[])))
        })??;
        self.forget_loaded(backend);
        let is_last =
            self.sessions.get(session).is_some_and(|it| it.next == sequence.wrapping_add(1));
        // A handover or a promotion waits only for what was sent before it began.
        let target = &self.backends[backend];
        let is_safe =
            is_last && self.routes.is_steady && target.takes_requests() && !target.retired;
        let Some(again) = again.filter(|_| is_safe && !self.has_outdated_checks(entry)) else {
            return Some(Retry::Failed(encode::error(
                "ERR the script has not run, because the server has just lost its scripts: send \
                 it again",
            )));
        };
        // The client may have sent it for this request. Tracking too many keys is harmless.
        if self.tracked(session).is_some_and(|tracked| tracked.is_optin) {
            self.push_swallowed(backend, ids::CLIENT_CACHING, &[b"CLIENT", b"CACHING", b"YES"]);
        }
        self.push(backend, *entry, Body::Copy(&again));
        Some(Retry::Sent)
    }
}
