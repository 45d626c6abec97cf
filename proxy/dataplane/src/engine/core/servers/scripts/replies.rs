//! Turns the replies of scripts with checks into those of the clients' scripts, and records what
//! the checks have found.

use super::{digest, runs_script};
use crate::command::ids;
use crate::engine::core::connections::backend::Loaded;
use crate::engine::core::routing::forward::FIRST_ARGUMENT;
use crate::engine::core::{Backend, Core, InFlight, Kind};
use crate::ids::BackendId;
use crate::lua::library::TWIN;
use crate::lua::stray::{self, Stray};
use crate::resp::{Request, encode, read, write};
use codis_service::hex::hex;
use codis_state::placement;
use memchr::memmem::{find, rfind};

/// What precedes the digest in a script's error: from Redis 7 on, and before.
const BEFORE_DIGEST: [&[u8]; 2] = [b" script: ", b"(call to f_"];

/// What precedes the number of a line, in a script and in a function.
const BEFORE_LINE: [&[u8]; 2] = [b"user_script:", b"user_function:"];

/// The error for an unknown function.
const NO_FUNCTION: &[u8] = b"-ERR Function not found";

/// How servers refuse a command of a script, and what follows that for confined code.
const NOT_ALLOWED: [&[u8]; 2] = [b"can't run this command", b"has no permissions to run"];
const CONFINED: &[u8] = b"; the proxy cannot check this code, so it cannot run SELECT, \
    MOVE, COPY, MIGRATE, SWAPDB or a flush: send these alone, or in a small script without \
    loadstring or _G";

impl Backend {
    /// Whether a script with checks, or a confined one, was ever called on it.
    fn has_checks(&self) -> bool {
        self.loaded.as_ref().is_some_and(|loaded| loaded.has_checks)
    }

    /// Whether the reply that continues with `piece` must be seen whole before it is passed on.
    pub(crate) fn may_be_of_checks(&self, entry: &InFlight, piece: &[u8]) -> bool {
        let is_possible = |loaded: &Loaded| match entry.kind {
            Kind::Whole { .. } => loaded.has_queued_checks,
            _ => loaded.has_checks && stray::may_be_wrapped(self.reply.partial.iter().chain(piece)),
        };
        self.loaded.as_deref().is_some_and(is_possible) && !self.reply.streaming
    }
}

impl Core {
    /// The reply for the client, if the server's has traces of checks.
    #[inline(always)]
    pub(crate) fn reply_without_checks(
        &mut self,
        backend: BackendId,
        entry: &InFlight,
        reply: &[u8],
    ) -> Option<Vec<u8>> {
        self.backends[backend].has_checks().then(|| self.cleaned(backend, entry, reply))?
    }

    #[inline(never)]
    fn cleaned(&mut self, backend: BackendId, entry: &InFlight, reply: &[u8]) -> Option<Vec<u8>> {
        if entry.counted() != ids::EXEC {
            return runs_script(entry.command).then(|| self.restored(backend, entry, reply))?;
        }
        let elements = read::elements(reply)?;
        if !elements.clone().any(|element| element[0] == b'-' || stray::is_wrapped(element)) {
            return None;
        }
        let mut out = Vec::with_capacity(reply.len());
        write::array(&mut out, elements.clone().count());
        for element in elements {
            let restored = self.restored(backend, entry, element);
            out.extend_from_slice(restored.as_deref().unwrap_or(element));
        }
        Some(out)
    }

    /// What the checks have found. A script without keys runs where its first argument would be, so
    /// that counts as its first key if one rule can have both names.
    fn stray_in(&self, backend: BackendId, entry: &InFlight, line: &[u8]) -> Option<Stray> {
        let mut stray = Stray::in_line(line)?;
        let argument = |sent: &Request<'_>| {
            let is_keyless = sent.len() > FIRST_ARGUMENT && sent.arg(2) == b"0";
            let first = is_keyless.then(|| sent.arg(FIRST_ARGUMENT))?;
            let (rules, keys) = (&self.routes.topology.placement, [first, &stray.name]);
            let advice = placement::advise(rules, stray.database.into(), &keys);
            (first != stray.name && !advice.rules().is_empty()).then(|| first.to_vec())
        };
        if stray.first.is_empty() && entry.counted() != ids::EXEC {
            stray.first = self.with_sent(backend, entry, argument).flatten().unwrap_or_default();
        }
        Some(stray)
    }

    /// [`Core::reply_without_checks`] for the reply to one call.
    fn restored(&mut self, backend: BackendId, entry: &InFlight, reply: &[u8]) -> Option<Vec<u8>> {
        if let Some((line, result)) = stray::unwrapped(reply) {
            if let Some(stray) = self.stray_in(backend, entry, line) {
                let is_refused = !line.starts_with(stray::REPORTED);
                let advice = self.note_stray(entry, &stray, is_refused);
                if is_refused {
                    // The script has caught the error, so its result may be wrong.
                    let text = line.trim_ascii_end();
                    return Some([b"-ERR ", text, b"; ", advice.as_bytes(), b"\r\n"].concat());
                }
            }
            return Some(match result {
                [] => encode::null(self.backends[backend].protocol),
                result => result.to_vec(),
            });
        }
        let mut error = reply.strip_suffix(b"\r\n").filter(|_| reply[0] == b'-')?.to_vec();
        if error.starts_with(NO_FUNCTION) {
            self.forget_functions();
        }
        for before in BEFORE_DIGEST {
            let Some(start) = rfind(&error, before).map(|at| at + before.len()) else { continue };
            if error[start..].starts_with(TWIN) {
                error.drain(start..start + TWIN.len());
            }
            let sent = error.get(start..start + 40).and_then(digest);
            let checks = &self.scripts.checks;
            let Some(checked) = sent.and_then(|sent| checks.sent(&sent)) else { continue };
            let of_loader =
                || Some(self.with_sent(backend, entry, |it| checks.original_of(it))??.0);
            let original = checked.original.or_else(of_loader).unwrap_or_default();
            error[start..start + 40].copy_from_slice(hex(&original).as_bytes());
        }
        if let Some(stray) = self.stray_in(backend, entry, &error) {
            let advice = self.note_stray(entry, &stray, true);
            BEFORE_LINE.iter().find_map(|before| name_line_of_call(&mut error, before));
            error.truncate(error.strip_suffix(b".").map_or(error.len(), <[u8]>::len));
            error.extend_from_slice(format!("; {advice}").as_bytes());
        }
        if self.backends[backend].is_confined
            && NOT_ALLOWED.iter().any(|words| find(&error, words).is_some())
        {
            error.truncate(error.trim_ascii_end().strip_suffix(b".").unwrap_or(&error).len());
            error.extend_from_slice(CONFINED);
        }
        error.extend_from_slice(b"\r\n");
        Some(error)
    }
}

/// The server names the line of the checks as the place of their error. The text itself begins with
/// the line of the call, which takes its place.
fn name_line_of_call(error: &mut Vec<u8>, before_line: &[u8]) -> Option<()> {
    let digits = |at: usize| {
        let start = at + before_line.len();
        start..start + error[start..].iter().take_while(|byte| byte.is_ascii_digit()).count()
    };
    let of_call = digits(rfind(&error[..find(error, stray::START)?], before_line)?);
    let of_checks = digits(rfind(error, &[b"@", before_line].concat())? + 1);
    let line = error[of_call].to_vec();
    error.splice(of_checks, line);
    Some(())
}
