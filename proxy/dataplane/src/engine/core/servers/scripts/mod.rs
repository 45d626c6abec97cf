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
//! [`checks`] sends a script with checks of its keys in place of the client's, and [`repeats`]
//! leaves its text out where it can. [`functions`] does the same for functions. [`replies`] hides
//! all that from the client. With one group, [`watch`] chooses some calls for checks. [`outdated`]
//! handles calls whose topology has changed, and [`admission`] says which must wait or fail.

mod admission;
mod checks;
mod functions;
mod outdated;
mod repeats;
mod replies;
mod watch;

use super::apart::APART_BYTES_MIN;
use crate::command::{CommandId, ids, is_option};
use crate::engine::core::{Call, Core, Flags, Flow, InFlight, Login, NoRoute};
use crate::engine::effect::Effect;
use crate::ids::{BackendId, SessionId};
use crate::resp::request::{Limits, Parsed, Progress, parse};
use crate::resp::{Request, write};
pub(crate) use admission::Obstacle;
use ahash::AHashMap;
use checks::{Checked, Substitute};
use codis_service::hex::hex;
use codis_state::scripts::{BYTES_MAX, Digest, Library, News, OWN, SCRIPTS_MAX, Script, digest};
pub(crate) use outdated::checks_differ;
pub(crate) use repeats::{Company, Retry};
use sha1::{Digest as _, Sha1};
use std::borrow::Cow;
use std::rc::Rc;
use std::sync::Arc;

/// How many new scripts of EVAL a shard tells others about in a second. Some programs send another
/// text with each call.
const TOLD_PER_SECOND_MAX: u32 = 200;

/// The digest that is sent for an unknown script, so that the server replies NOSCRIPT.
const OF_NO_SCRIPT: Digest = [0; 20];

const DEBUGGED: &str = "ERR the script has not run, because this proxy has refused SCRIPT DEBUG: \
                        debug it on a server, or use a new connection to run it";

/// A client's call of a script or a function.
#[derive(Clone, Copy)]
pub(crate) struct ScriptCall<'a> {
    pub(crate) session: SessionId,
    pub(crate) id: CommandId,
    pub(crate) request: &'a Request<'a>,
    pub(crate) database: u16,
    /// That of its script; `None` for a function, and for what is no digest.
    digest: Option<Digest>,
}

impl ScriptCall<'_> {
    /// The name of its function, or the digest of its script in hexadecimal digits.
    pub(crate) fn name(&self) -> Cow<'_, [u8]> {
        self.digest.map_or(self.request.arg(1).into(), |digest| hex(&digest).into_bytes().into())
    }
}

/// A request to send in place of a client's call.
pub(crate) struct Replacement {
    pub(crate) bytes: Vec<u8>,
    /// The script with checks whose text it has.
    text: Option<Rc<Checked>>,
    /// It has a digest in place of the client's text.
    omits_text: bool,
}

impl From<Vec<u8>> for Replacement {
    fn from(bytes: Vec<u8>) -> Self {
        Self { bytes, text: None, omits_text: false }
    }
}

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
    watch: watch::Watch,
    /// By the identity of the group.
    functions: AHashMap<u32, functions::Functions>,
    /// Until when more flushes of scripts are expected, in microseconds.
    flushes_until_us: u64,
    /// When the topology has last changed the checks of calls, in microseconds.
    checks_changed_us: Option<u64>,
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

/// Passes the request at the start of `bytes` to `take`, if it is complete.
pub(crate) fn with_request<T>(bytes: &[u8], take: impl FnOnce(&Request<'_>) -> T) -> Option<T> {
    let mut progress = Progress::default();
    let Parsed::Complete(len) = parse(bytes, &mut progress, &Limits::of(bytes.len())) else {
        return None;
    };
    Some(take(&Request::new(&bytes[..len], &progress.args)))
}

/// A request with another command and script, without its last `less` arguments, and with `more`.
fn replaced(request: &Request<'_>, start: [&[u8]; 2], less: usize, more: &[Vec<u8>]) -> Vec<u8> {
    let added: usize = more.iter().map(Vec::len).sum();
    let mut out = Vec::with_capacity(request.bytes.len() + start[1].len() + added + 48);
    write::array(&mut out, request.len() - less + more.len());
    start.iter().for_each(|word| write::bulk(&mut out, word));
    out.extend_from_slice(request.raw(2, request.len() - less - 2));
    more.iter().for_each(|word| write::bulk(&mut out, word));
    out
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
    pub(crate) fn send_script(&mut self, call: Call<'_>, slot: u16, backend: BackendId) -> Flow {
        let Call { session, id, request } = call;
        if let Some(flow) = self.refuse_debugged(call) {
            return flow;
        }
        let database = self.sessions[session].database;
        let script = self.script_call(call, database);
        let login = match self.admit_script(self.group_of_scripts(backend), script) {
            Ok(login) => login,
            Err(Obstacle::Passing) => return self.wait_for_script(session, id),
            Err(Obstacle::Refusal(text)) => return self.reject(session, id, &text),
        };
        if login != self.sessions[session].login() {
            return self.change_login(session, login).unwrap_or_else(|| self.forward(call, slot));
        }
        if let Some(flow) = self.await_login(session, id, backend) {
            return flow;
        }
        let mut own = [backend];
        if let Err(flow) = self.keep_apart(session, id, request.bytes.len(), &mut own) {
            return flow;
        }
        let [backend] = own;
        if login == Login::Confined {
            self.backends[backend].loaded.get_or_insert_default().has_checks = true;
        }
        let is_alone = self.sessions[session].in_flight() == 0 && self.ends_input(request);
        let company = if is_alone { Company::Alone } else { Company::Pipeline };
        let Some(replacement) = self.prepare_script(backend, script, company) else {
            return self.send(call, backend);
        };
        let written = self.backends[backend].written;
        let send = |request: &Request<'_>| self.send(Call { session, id, request }, backend);
        let flow =
            with_request(&replacement.bytes, send).unwrap_or_else(|| self.send(call, backend));
        if flow == Flow::Next && self.backends[backend].written != written {
            if let Some(checked) = &replacement.text {
                self.note_text(backend, checked);
            }
            if is_alone && replacement.omits_text {
                self.wait_for_answer(session);
            }
        }
        flow
    }

    /// Remembers what a refused SCRIPT DEBUG has asked for. `redis-cli --ldb` ignores its error.
    #[cold]
    pub(crate) fn note_debug_mode(&mut self, Call { session, request, .. }: Call<'_>) {
        let (flags, mode) = (&mut self.sessions[session].flags, request.arg(2));
        if is_option(mode, b"no") {
            flags.remove(Flags::DEBUGS);
        } else if is_option(mode, b"yes") || is_option(mode, b"sync") {
            flags.insert(Flags::DEBUGS);
        }
    }

    /// Refuses a script that its client expects to run in the debugger, which undoes its writes.
    pub(crate) fn refuse_debugged(&mut self, Call { session, id, .. }: Call<'_>) -> Option<Flow> {
        let is_debugged = self.sessions[session].flags.contains(Flags::DEBUGS)
            && matches!(id, ids::EVAL | ids::EVAL_RO | ids::EVALSHA | ids::EVALSHA_RO);
        is_debugged.then(|| self.reject(session, id, DEBUGGED))
    }

    /// A call in a database. Its script is remembered.
    pub(crate) fn script_call<'a>(&mut self, call: Call<'a>, database: u16) -> ScriptCall<'a> {
        let Call { session, id, request } = call;
        let is_function = matches!(id, ids::FCALL | ids::FCALL_RO);
        let digest = if is_function { None } else { self.called_script(id, request) };
        ScriptCall { session, id, request, database, digest }
    }

    /// Makes a session wait for the end of an [`Obstacle::Passing`].
    pub(crate) fn wait_for_script(&mut self, session: SessionId, id: CommandId) -> Flow {
        self.no_route(session, id, 0, NoRoute::Parked)
    }

    /// Prepares a connection for a client's call. Returns the request to send in its place, if that
    /// is another one.
    pub(crate) fn prepare_script(
        &mut self,
        backend: BackendId,
        call: ScriptCall<'_>,
        company: Company,
    ) -> Option<Replacement> {
        let replacement = match call.id {
            ids::FCALL | ids::FCALL_RO => self.call_of_twin(backend, call)?.into(),
            _ => self.replacement_of_script(backend, call, company)?,
        };
        self.backends[backend].loaded.get_or_insert_default().has_checks = true;
        Some(replacement)
    }

    fn replacement_of_script(
        &mut self,
        backend: BackendId,
        call: ScriptCall<'_>,
        company: Company,
    ) -> Option<Replacement> {
        let ScriptCall { id, request, .. } = call;
        let digest = call.digest?;
        let with =
            |name, script: &[u8], more: &[Vec<u8>]| replaced(request, [name, script], 0, more);
        let is_by_digest = matches!(id, ids::EVALSHA | ids::EVALSHA_RO);
        let is_loaded = self.scripts.library.get(&digest).map(|script| script.loaded);
        if is_by_digest && is_loaded.is_none() && self.refuses_unchecked_code() {
            return Some(with(request.arg(0), hex(&OF_NO_SCRIPT).as_bytes(), &[]).into());
        }
        // Since Redis 7.4, a server evicts a script that EVAL has brought before SCRIPT LOAD.
        let needs_loading = is_by_digest || is_loaded == Some(true);
        // An error in a transaction does not show which call it is of.
        let may_use_loader = !needs_loading && company != Company::Transaction;
        let substitute = self.substitute(backend, call, (digest, may_use_loader));
        if needs_loading {
            self.load_script(backend, substitute.as_ref().map_or(digest, |it| it.checked.digest));
        }
        let Substitute { checked, more } = substitute?;
        Some(if is_by_digest {
            with(request.arg(0), checked.name.as_bytes(), &more).into()
        } else if self.may_omit_text(backend, &checked, company) {
            let bytes = with(repeats::by_digest(id), checked.name.as_bytes(), &more);
            Replacement { bytes, text: None, omits_text: true }
        } else {
            let bytes = with(request.arg(0), &checked.body, &more);
            Replacement { bytes, text: Some(checked), omits_text: false }
        })
    }

    /// Passes a request that has just been answered to `take`, as the server has got it.
    fn with_sent<T>(
        &self,
        backend: BackendId,
        entry: &InFlight,
        take: impl Fn(&Request<'_>) -> T,
    ) -> Option<T> {
        let source = &self.backends[backend];
        let in_one_piece = source.piece_from(entry.offset()).and_then(|it| with_request(it, &take));
        in_one_piece.or_else(|| with_request(&source.bytes_from(entry.offset()), &take))
    }

    /// Prepares a connection for a call that is sent again, as it was sent to a server before.
    #[cold]
    pub(crate) fn before_script(
        &mut self,
        backend: BackendId,
        id: CommandId,
        request: &Request<'_>,
    ) {
        // It may be an EVAL that was sent with its digest.
        if runs_script(id)
            && let Ok(ids::EVALSHA | ids::EVALSHA_RO) = crate::command::resolve(request)
            && let Some(digest) = digest_in(request)
        {
            self.load_script(backend, digest);
        }
        if runs_script(id) {
            let loaded = self.backends[backend].loaded.get_or_insert_default();
            // The call may be part of a transaction.
            (loaded.has_checks, loaded.has_queued_checks) = (true, true);
        }
    }

    /// The digest of the script that a client calls. A new script is remembered, and one that is
    /// called by its digest is kept.
    pub(crate) fn called_script(&mut self, id: CommandId, request: &Request<'_>) -> Option<Digest> {
        if matches!(id, ids::EVALSHA | ids::EVALSHA_RO) {
            let digest = digest_in(request)?;
            let unix_us = self.unix_us();
            let renewed = self.scripts.library.renew(&digest, unix_us);
            self.effects.extend(renewed.map(|news| Effect::Scripts { news, waiter: None }));
            return Some(digest);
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

    /// Remembers the script of a request, if that is SCRIPT LOAD.
    pub(crate) fn remember_if_loaded(&mut self, bytes: &[u8]) {
        with_request(bytes, |request| {
            if crate::command::resolve(request) == Ok(ids::SCRIPT_LOAD) {
                self.remember_script(request.arg(2), true);
            }
        });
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
        let checked = self.scripts.checks.sent(&digest).map(|checked| &checked.body);
        let body = checked.or_else(|| self.scripts.body(&digest));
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
        self.expect_flushes();
    }

    /// See [`Engine::on_scripts`](crate::engine::Engine::on_scripts).
    pub(crate) fn on_scripts(&mut self, news: &News, completes: bool) {
        if news.flushed > self.scripts.library.flushed() {
            for (_, backend) in self.backends.iter_mut() {
                backend.loaded.iter_mut().for_each(|loaded| loaded.clear());
            }
            // A proxy that starts hears of the last flush, however old that is.
            if self.scripts.is_complete {
                self.expect_flushes();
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
