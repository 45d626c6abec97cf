//! Makes sure that scripts are loaded on a master before they are called.
//!
//! SCRIPT LOAD goes to all masters, but a master that joined, was promoted or was restarted later
//! does not have the script. EVAL leaves a script on one master only. So a shard remembers the
//! scripts that it has seen, and each connection remembers which of them were loaded on it.
//!
//! If EVALSHA calls a known script on a connection on which it was not loaded, SCRIPT LOAD is
//! written right before it. No client gets the reply to that. So no request has to be sent twice,
//! and none is overtaken.

use super::apart::APART_BYTES_MIN;
use crate::command::{CommandId, ids};
use crate::engine::core::connections::backend::Digest;
use crate::engine::core::{Call, Core, Flow};
use crate::ids::BackendId;
use crate::resp::Request;
use ahash::AHashMap;
use sha1::{Digest as _, Sha1};
use std::collections::VecDeque;
use std::rc::Rc;

/// How many scripts a shard remembers...
const BODIES_MAX: usize = 4096;

/// ...and their largest total size in bytes.
const BODY_BYTES_MAX: usize = 16 << 20;

/// The scripts that a shard has seen.
#[derive(Debug, Default)]
pub(crate) struct Scripts {
    bodies: AHashMap<Digest, Rc<[u8]>>,
    digests: AHashMap<Rc<[u8]>, Digest>,
    /// The oldest first.
    order: VecDeque<Digest>,
    bytes: usize,
}

impl Scripts {
    /// Remembers a script. If there is no room, the oldest ones are removed.
    pub(crate) fn remember(&mut self, body: &[u8]) {
        // Loading a large script could make the server close the connection.
        if self.digests.contains_key(body) || body.len() >= APART_BYTES_MIN {
            return;
        }
        while self.order.len() >= BODIES_MAX || self.bytes + body.len() > BODY_BYTES_MAX {
            let Some(oldest) = self.order.pop_front() else { break };
            if let Some(body) = self.bodies.remove(&oldest) {
                self.bytes -= body.len();
                self.digests.remove(&body);
            }
        }
        let digest: Digest = Sha1::digest(body).into();
        let body: Rc<[u8]> = body.into();
        self.bytes += body.len();
        self.order.push_back(digest);
        self.bodies.insert(digest, Rc::clone(&body));
        self.digests.insert(body, digest);
    }

    /// Whether a script with this digest, in hexadecimal digits, is known.
    pub(crate) fn has(&self, name: &[u8]) -> bool {
        digest(name).is_some_and(|digest| self.bodies.contains_key(&digest))
    }

    /// Forgets all scripts.
    pub(crate) fn clear(&mut self) {
        *self = Self::default();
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
        let mut own = [backend];
        if let Err(flow) = self.keep_apart(session, id, request.bytes.len(), &mut own) {
            return flow;
        }
        let [backend] = own;
        self.before_script(backend, id, request);
        self.send(call, backend)
    }

    /// Prepares a connection for a script call: loads the script if the server may not have it.
    #[cold]
    pub(crate) fn before_script(
        &mut self,
        backend: BackendId,
        id: CommandId,
        request: &Request<'_>,
    ) {
        match id {
            ids::EVAL | ids::EVAL_RO => self.scripts.remember(request.arg(1)),
            ids::EVALSHA | ids::EVALSHA_RO => {
                if let Some(digest) = digest(request.arg(1)) {
                    self.load_script(backend, digest);
                }
            }
            _ => {}
        }
    }

    /// Sends SCRIPT LOAD if a known script was not loaded on a connection.
    fn load_script(&mut self, backend: BackendId, digest: Digest) {
        let Some(body) = self.scripts.bodies.get(&digest).map(Rc::clone) else { return };
        let target = &mut self.backends[backend];
        // If the call itself cannot be sent now, it is offered again.
        if !target.takes_requests() || !target.has_room(&self.settings) {
            return;
        }
        let loaded = target.loaded.get_or_insert_default();
        if loaded.digests.len() >= 2 * BODIES_MAX {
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

    pub(crate) fn on_scripts(&mut self, loaded: Option<&[u8]>) {
        match loaded {
            Some(body) => self.scripts.remember(body),
            None => self.forget_scripts(),
        }
    }

    /// SCRIPT FLUSH: forgets all scripts.
    pub(crate) fn forget_scripts(&mut self) {
        self.scripts.clear();
        for (_, backend) in self.backends.iter_mut() {
            if let Some(loaded) = &mut backend.loaded {
                loaded.clear();
            }
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_body_is_found_by_its_digest_in_either_letter_case() {
        let mut scripts = Scripts::default();
        scripts.remember(b"return 1");
        let name = b"e0e1f9fabfc9d4800c877a703b823ac0578ff8db";
        assert!(scripts.has(name) && scripts.has(&name.to_ascii_uppercase()));
        assert!(!scripts.has(&name[1..]) && !scripts.has(&[b'g'; 40]));
    }

    #[test]
    fn bodies_are_bounded_by_number_and_by_bytes() {
        let mut scripts = Scripts::default();
        for i in 0..BODIES_MAX + 10 {
            scripts.remember(format!("return {i}").as_bytes());
        }
        assert_eq!((scripts.bodies.len(), scripts.digests.len()), (BODIES_MAX, BODIES_MAX));
        for i in 0..2 * BODY_BYTES_MAX / APART_BYTES_MIN {
            let mut large = vec![b'x'; APART_BYTES_MIN - 10];
            large[0] = i as u8;
            scripts.remember(&large);
            assert!(scripts.digests.contains_key(&large[..]) && scripts.bytes <= BODY_BYTES_MAX);
        }
        let known = scripts.bodies.len();
        scripts.remember(&vec![b'x'; APART_BYTES_MIN]);
        assert_eq!(scripts.bodies.len(), known, "what is too large changes nothing");
    }
}
