//! Sends scripts with checks of their keys in place of the clients' scripts; see [`crate::lua`].
//!
//! That is done only if `script_keys` asks for it and there are several groups.

use super::{digest, with_request};
use crate::command::{CommandId, ids};
use crate::engine::core::servers::apart::APART_BYTES_MIN;
use crate::engine::core::{Core, Flow, NoRoute};
use crate::ids::{BackendId, SessionId};
use crate::lua::{self, SlotBits};
use crate::resp::{Request, write};
use crate::slots::SlotSet;
use crate::topology::{GroupIndex, ScriptKeys, SlotState, Topology};
use ahash::AHashMap;
use codis_service::hex::hex;
use codis_state::scripts::{BYTES_MAX, Digest, SCRIPTS_MAX};
use sha1::{Digest as _, Sha1};
use std::rc::Rc;
use std::sync::Arc;

/// The digest that is sent for an unknown script, so that the server replies NOSCRIPT.
const OF_NO_SCRIPT: Digest = [0; 20];

/// A script with checks.
#[derive(Debug)]
pub(super) struct Checked {
    body: Arc<[u8]>,
    digest: Digest,
    /// The same in hexadecimal digits.
    name: String,
    /// The digest of the client's script.
    pub(super) original: Digest,
}

/// What scripts need to know about a group.
#[derive(Debug)]
struct Home {
    slots: SlotBits,
    /// Keys are being handed over to another group.
    gives_keys: bool,
}

/// The scripts with checks of a shard. All of it is made again when it is needed.
#[derive(Debug, Default)]
pub(super) struct Checks {
    /// The topology that `homes` and `of_original` are for.
    topology: Option<Arc<Topology>>,
    /// By the number of the group.
    homes: AHashMap<u32, Home>,
    /// By the digest of the client's script; `None` if that needs no checks.
    of_original: AHashMap<Digest, Option<Rc<Checked>>>,
    /// By their own digests. Those for earlier placement rules stay, as calls may be in flight.
    sent: AHashMap<Digest, Rc<Checked>>,
    bytes: usize,
}

impl Checks {
    pub(super) fn sent(&self, digest: &Digest) -> Option<&Checked> {
        self.sent.get(digest).map(Rc::as_ref)
    }

    pub(super) fn body(&self, digest: &Digest) -> Option<&Arc<[u8]>> {
        self.sent(digest).map(|checked| &checked.body)
    }

    pub(super) fn is_empty(&self) -> bool {
        self.sent.is_empty()
    }

    fn follow(&mut self, topology: &Arc<Topology>) {
        if self.topology.as_ref().is_some_and(|known| Arc::ptr_eq(known, topology)) {
            return;
        }
        let known = self.topology.replace(Arc::clone(topology));
        if known.is_some_and(|known| known.placement != topology.placement) {
            self.of_original.clear();
        }
        self.homes.clear();
    }

    fn home(&mut self, topology: &Topology, group: u32) -> &Home {
        self.homes.entry(group).or_insert_with(|| {
            let is_own = |index: GroupIndex| topology.group(index).id == group;
            let own = || {
                let all = (0..).zip(&topology.slots);
                all.filter(|(_, slot)| slot.state.group().is_some_and(is_own))
            };
            Home {
                slots: SlotBits::of(&own().map(|(number, _)| number).collect::<SlotSet>()),
                gives_keys: own().any(|(_, slot)| !matches!(slot.state, SlotState::Stable(_))),
            }
        })
    }

    /// The script with checks for a client's script, if it needs any.
    fn of(&mut self, topology: &Topology, original: Digest, body: &[u8]) -> Option<Rc<Checked>> {
        if let Some(known) = self.of_original.get(&original) {
            return known.clone();
        }
        if self.of_original.len().max(self.sent.len()) >= 2 * SCRIPTS_MAX || self.bytes > BYTES_MAX
        {
            (self.of_original, self.sent, self.bytes) = Default::default();
        }
        let fits = |body: &[u8]| body.len() < APART_BYTES_MIN;
        let body = fits(body).then(|| lua::with_checks(body, &topology.placement)).flatten();
        let checked = body.filter(|body| fits(body)).map(|body| {
            let digest: Digest = Sha1::digest(&body).into();
            self.bytes += body.len();
            let checked = Checked { body: body.into(), digest, name: hex(&digest), original };
            let checked = Rc::new(checked);
            self.sent.insert(digest, Rc::clone(&checked));
            checked
        });
        self.of_original.insert(original, checked.clone());
        checked
    }
}

/// A request with another argument 1, without its last `less` arguments, and with one `more`.
fn replaced(request: &Request<'_>, script: &[u8], less: usize, more: Option<&[u8]>) -> Vec<u8> {
    let mut out = Vec::with_capacity(request.bytes.len() + script.len() + 160);
    write::array(&mut out, request.len() - less + usize::from(more.is_some()));
    write::bulk(&mut out, request.arg(0));
    write::bulk(&mut out, script);
    out.extend_from_slice(request.raw(2, request.len() - less - 2));
    more.into_iter().for_each(|more| write::bulk(&mut out, more));
    out
}

impl Core {
    /// What happens now if a script uses a key of another server.
    pub(crate) fn script_keys(&self) -> ScriptKeys {
        let topology = &self.routes.topology;
        if topology.groups.len() > 1 { topology.rules.script_keys } else { ScriptKeys::Off }
    }

    /// Whether a script is refused although servers may have it: nobody has its text any more, so
    /// it cannot be checked. The client then loads it again.
    pub(crate) fn is_unknown_script(&self, name: &[u8]) -> bool {
        self.script_keys() == ScriptKeys::Refuse
            && digest(name).is_some_and(|digest| self.scripts.library.get(&digest).is_none())
    }

    fn with_checks(
        &mut self,
        request: &Request<'_>,
        id: CommandId,
        digest: Digest,
    ) -> Option<Rc<Checked>> {
        let (scripts, topology) = (&mut self.scripts, &self.routes.topology);
        let body = match id {
            ids::EVAL | ids::EVAL_RO => request.arg(1),
            _ => scripts.library.get(&digest)?.body.as_deref()?,
        };
        scripts.checks.follow(topology);
        scripts.checks.of(topology, digest, body)
    }

    /// Whether a call of a script on a server of this group has to wait: because it may use keys
    /// that are being handed over, or because the scripts of other proxies have not arrived yet.
    pub(crate) fn script_must_wait(
        &mut self,
        group: u32,
        id: CommandId,
        request: &Request<'_>,
    ) -> bool {
        if self.routes.topology.rules.script_keys == ScriptKeys::Off {
            return false;
        }
        let is_by_digest = matches!(id, ids::EVALSHA | ids::EVALSHA_RO);
        if is_by_digest && !self.scripts.is_complete && !self.scripts.has(request.arg(1)) {
            return true;
        }
        self.scripts.checks.follow(&self.routes.topology);
        self.script_keys() != ScriptKeys::Off
            && self.scripts.checks.home(&self.routes.topology, group).gives_keys
            && self
                .called_script(id, request)
                .is_some_and(|digest| self.with_checks(request, id, digest).is_some())
    }

    /// Makes a session wait after [`Core::script_must_wait`].
    pub(crate) fn wait_for_script(&mut self, session: SessionId, id: CommandId) -> Flow {
        self.no_route(session, id, 0, NoRoute::Parked)
    }

    /// The digest and the request to send in place of a client's call, if it is to be checked.
    pub(super) fn checked_call(
        &mut self,
        backend: BackendId,
        (id, request, database): (CommandId, &Request<'_>, u16),
        digest: Digest,
    ) -> Option<(Digest, Vec<u8>)> {
        let refuses = match self.script_keys() {
            ScriptKeys::Off => return None,
            mode => mode == ScriptKeys::Refuse,
        };
        if refuses && self.scripts.library.get(&digest).is_none() {
            return Some((OF_NO_SCRIPT, replaced(request, hex(&OF_NO_SCRIPT).as_bytes(), 0, None)));
        }
        let checked = self.with_checks(request, id, digest)?;
        let home = self.scripts.checks.home(&self.routes.topology, self.backends[backend].group);
        let first_key = (request.len() > 3 && request.arg(2) != b"0").then(|| request.arg(3));
        let placement = &self.routes.topology.placement;
        let shared = first_key.and_then(|key| placement.shared_prefix(database.into(), key));
        let last = lua::last_argument(&home.slots, refuses, shared, database);
        let script = match id {
            ids::EVAL | ids::EVAL_RO => &checked.body,
            _ => checked.name.as_bytes(),
        };
        Some((checked.digest, replaced(request, script, 0, Some(&last))))
    }

    /// The client's request, if the one at the start of `sent` calls a script with checks.
    pub(crate) fn without_checks(&self, id: CommandId, sent: &[u8]) -> Option<Vec<u8>> {
        if !super::runs_script(id) || self.scripts.checks.is_empty() {
            return None;
        }
        with_request(sent, |request| {
            let script = (request.len() > 3).then(|| request.arg(1))?;
            let original = |digest| Some(self.scripts.checks.sent(&digest)?.original);
            Some(match id {
                ids::EVAL | ids::EVAL_RO => {
                    let body = self.scripts.body(&original(Sha1::digest(script).into())?)?;
                    replaced(request, body, 1, None)
                }
                _ => replaced(request, hex(&original(digest(script)?)?).as_bytes(), 1, None),
            })
        })?
    }
}
