//! Makes sure that scripts are loaded on a master before they are called.
//!
//! SCRIPT LOAD goes to all masters, but a master that joined, was promoted or was restarted later
//! does not have the script. EVAL leaves a script on one master only. So a shard knows the scripts
//! of all shards and proxies, and each connection remembers which of them were loaded on it.
//!
//! If EVALSHA calls a known script on a connection on which it was not loaded, SCRIPT LOAD is
//! written right before it. No client gets the reply to that. So no request has to be sent twice,
//! and none is overtaken.
//!
//! [`checks`] sends a script with checks of its keys in place of the client's, and [`replies`]
//! hides that from the client.

mod checks;
mod replies;

use super::apart::APART_BYTES_MIN;
use crate::command::{CommandId, ids};
use crate::engine::core::{Call, Core, Flow};
use crate::engine::effect::Effect;
use crate::ids::BackendId;
use crate::resp::Request;
use crate::resp::request::{Limits, Parsed, Progress, parse};
use ahash::AHashMap;
use codis_state::scripts::{BYTES_MAX, Digest, Library, News, OWN, SCRIPTS_MAX, Script};
use sha1::{Digest as _, Sha1};
use std::sync::Arc;

/// How many new scripts of EVAL a shard tells others about in a second. Some programs send another
/// text with each call.
const TOLD_PER_SECOND_MAX: u32 = 200;

/// The scripts that a shard knows.
#[derive(Debug, Default)]
pub(crate) struct Scripts {
    library: Library,
    /// The proxy has had time to get the scripts of the other proxies since it started.
    is_complete: bool,
    /// The digests of recent texts, and the size of those in bytes.
    digests: (AHashMap<Arc<[u8]>, Digest>, usize),
    /// A second, and how many scripts of EVAL were told to others in it.
    told: (u32, u32),
    checks: checks::Checks,
}

impl Scripts {
    /// The digest of a text.
    fn digest_of(&mut self, body: &[u8]) -> Digest {
        let (digests, bytes) = &mut self.digests;
        if body.len() >= APART_BYTES_MIN {
            return Sha1::digest(body).into();
        }
        if let Some(digest) = digests.get(body) {
            return *digest;
        }
        if digests.len() >= SCRIPTS_MAX || *bytes + body.len() > BYTES_MAX {
            (*digests, *bytes) = Default::default();
        }
        *bytes += body.len();
        *digests.entry(body.into()).or_insert(Sha1::digest(body).into())
    }

    fn body(&self, digest: &Digest) -> Option<&Arc<[u8]>> {
        self.library.get(digest)?.body.as_ref()
    }

    /// The text of the script with this digest, in hexadecimal digits.
    pub(crate) fn named(&self, name: &[u8]) -> Option<&[u8]> {
        self.body(&digest(name)?).map(Arc::as_ref)
    }

    /// Whether that script can be loaded on demand.
    pub(crate) fn has(&self, name: &[u8]) -> bool {
        self.named(name).is_some()
    }
}

/// Parses a digest of 40 hexadecimal digits.
fn digest(text: &[u8]) -> Option<Digest> {
    if text.len() != 40 {
        return None;
    }
    let digit = |byte: u8| (byte as char).to_digit(16);
    let mut digest = Digest::default();
    for (byte, pair) in digest.iter_mut().zip(text.chunks_exact(2)) {
        *byte = (digit(pair[0])? * 16 + digit(pair[1])?) as u8;
    }
    Some(digest)
}

/// Passes the request at the start of `bytes` to `take`, if it is complete.
fn with_request<T>(bytes: &[u8], take: impl FnOnce(&Request<'_>) -> T) -> Option<T> {
    let mut progress = Progress::default();
    let Parsed::Complete(len) = parse(bytes, &mut progress, &Limits::of(bytes.len())) else {
        return None;
    };
    Some(take(&Request::new(&bytes[..len], &progress.args)))
}

/// The commands that run a script or a function.
pub(crate) const SCRIPTS: [CommandId; 6] =
    [ids::EVAL, ids::EVAL_RO, ids::EVALSHA, ids::EVALSHA_RO, ids::FCALL, ids::FCALL_RO];

/// Whether a command runs a script or a function.
#[inline]
pub(crate) fn runs_script(id: CommandId) -> bool {
    SCRIPTS.contains(&id)
}

impl Core {
    /// Sends a request that runs a script, if the session may run it on this connection. Whatever
    /// the server needs for that is sent first.
    #[cold]
    pub(crate) fn send_script(&mut self, call: Call<'_>, backend: BackendId) -> Flow {
        let Call { session, id, request } = call;
        if let Some(flow) = self.refuse_script(session, id, backend) {
            return flow;
        }
        if self.script_must_wait(self.backends[backend].group, id, request) {
            return self.wait_for_script(session, id);
        }
        let mut own = [backend];
        if let Err(flow) = self.keep_apart(session, id, request.bytes.len(), &mut own) {
            return flow;
        }
        let [backend] = own;
        let database = self.sessions[session].database;
        let replaced = self.prepare_script(backend, id, request, database);
        let send = |request: &Request<'_>| self.send(Call { session, id, request }, backend);
        let sent = replaced.and_then(|bytes| with_request(&bytes, send));
        sent.unwrap_or_else(|| self.send(call, backend))
    }

    /// Prepares a connection for a client's call of a script. Returns the request to send in its
    /// place, if that is another one.
    pub(crate) fn prepare_script(
        &mut self,
        backend: BackendId,
        id: CommandId,
        request: &Request<'_>,
        database: u16,
    ) -> Option<Vec<u8>> {
        let digest = self.called_script(id, request)?;
        let replaced = self.checked_call(backend, (id, request, database), digest);
        if matches!(id, ids::EVALSHA | ids::EVALSHA_RO) {
            self.load_script(backend, replaced.as_ref().map_or(digest, |(digest, _)| *digest));
        }
        let (_, bytes) = replaced?;
        self.backends[backend].loaded.get_or_insert_default().has_checks = true;
        Some(bytes)
    }

    /// Prepares a connection for a call that is sent again, as it was sent to a server before.
    #[cold]
    pub(crate) fn before_script(
        &mut self,
        backend: BackendId,
        id: CommandId,
        request: &Request<'_>,
    ) {
        if let (ids::EVALSHA | ids::EVALSHA_RO, Some(digest)) = (id, digest_in(request)) {
            self.load_script(backend, digest);
        }
        if runs_script(id) && !self.scripts.checks.is_empty() {
            let loaded = self.backends[backend].loaded.get_or_insert_default();
            // The call may be part of a transaction.
            (loaded.has_checks, loaded.has_queued_checks) = (true, true);
        }
    }

    /// The digest of the script that a client calls. A new script is remembered.
    fn called_script(&mut self, id: CommandId, request: &Request<'_>) -> Option<Digest> {
        match id {
            ids::EVALSHA | ids::EVALSHA_RO => return digest_in(request),
            ids::EVAL | ids::EVAL_RO => {}
            _ => return None,
        }
        let digest = self.scripts.digest_of(request.arg(1));
        if self.scripts.library.get(&digest).is_none() {
            let news = self.remember_script(request.arg(1), false);
            let (now, (second, count)) = (self.now_s(), self.scripts.told);
            self.scripts.told = (now, if second == now { count.saturating_add(1) } else { 1 });
            if self.scripts.told.1 <= TOLD_PER_SECOND_MAX {
                self.effects.push(Effect::Scripts { news, waiter: None });
            }
        }
        Some(digest)
    }

    /// Remembers a script of SCRIPT LOAD or of EVAL. Returns the news for others.
    pub(crate) fn remember_script(&mut self, body: &[u8], loaded: bool) -> News {
        let digest = self.scripts.digest_of(body);
        // Larger texts are not kept: loading one could make the server close the connection.
        let body = self.scripts.digests.0.get_key_value(body).map(|(body, _)| Arc::clone(body));
        let stamp = self.scripts.library.stamp(self.unix_us());
        let news = News { flushed: 0, scripts: vec![Script { digest, body, stamp, loaded }] };
        self.scripts.library.merge(news.clone(), OWN);
        news
    }

    /// SCRIPT FLUSH: forgets all scripts. Returns the news for others.
    pub(crate) fn forget_scripts(&mut self) -> News {
        let flushed = self.scripts.library.stamp(self.unix_us());
        let news = News { flushed, scripts: Vec::new() };
        self.on_scripts(&news, false);
        news
    }

    /// Sends SCRIPT LOAD if a known script was not loaded on a connection.
    fn load_script(&mut self, backend: BackendId, digest: Digest) {
        let body = self.scripts.checks.body(&digest).or_else(|| self.scripts.body(&digest));
        let Some(body) = body.map(Arc::clone) else { return };
        let target = &mut self.backends[backend];
        // If the call itself cannot be sent now, it is offered again.
        if !target.takes_requests() || !target.has_room(&self.settings) {
            return;
        }
        let loaded = target.loaded.get_or_insert_default();
        if loaded.digests.len() >= 2 * SCRIPTS_MAX {
            loaded.clear();
        }
        if !loaded.digests.insert(digest) {
            return;
        }
        // If the script cannot be loaded, the call that follows fails with an error.
        self.push_swallowed(backend, ids::SCRIPT_LOAD, &[b"SCRIPT", b"LOAD", &body]);
    }

    /// Forgets the scripts loaded on a connection after the server reported one missing. Another
    /// client has flushed them.
    #[cold]
    pub(crate) fn forget_loaded(&mut self, backend: BackendId) {
        if let Some(loaded) = &mut self.backends[backend].loaded {
            loaded.clear();
        }
    }

    /// See [`Engine::on_scripts`](crate::engine::Engine::on_scripts).
    pub(crate) fn on_scripts(&mut self, news: &News, completes: bool) {
        if news.flushed > self.scripts.library.flushed() {
            for (_, backend) in self.backends.iter_mut() {
                backend.loaded.iter_mut().for_each(|loaded| loaded.clear());
            }
        }
        self.scripts.library.merge(news.clone(), OWN);
        if completes {
            self.scripts.is_complete = true;
            self.wake_parked();
        }
    }
}

/// The digest in a request of EVALSHA.
fn digest_in(request: &Request<'_>) -> Option<Digest> {
    (request.len() > 1).then(|| digest(request.arg(1)))?
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_digest_is_read_in_either_letter_case() {
        let expected = Some(Scripts::default().digest_of(b"return 1"));
        let name = b"e0e1f9fabfc9d4800c877a703b823ac0578ff8db";
        assert_eq!((digest(name), digest(&name.to_ascii_uppercase())), (expected, expected));
        assert_eq!((digest(&name[1..]), digest(&[b'g'; 40])), (None, None));
    }

    #[test]
    fn the_texts_whose_digests_are_remembered_are_bounded() {
        let mut scripts = Scripts::default();
        for number in 0..SCRIPTS_MAX + 10 {
            scripts.digest_of(format!("return {number}").as_bytes());
        }
        assert_eq!(scripts.digests.0.len(), 10);
        scripts.digest_of(&vec![b'x'; APART_BYTES_MIN]);
        assert_eq!(scripts.digests.0.len(), 10, "what is too large changes nothing");
    }
}
