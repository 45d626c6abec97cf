//! Sends scripts with checks of their keys in place of the clients' scripts; see [`crate::lua`].
//!
//! That is done if there are several groups, if the call is [watched](super::watch), or if the
//! script uses cursors.

use super::{ScriptCall, Scripts, digest, replaced};
use crate::command::{CommandId, ids};
use crate::engine::core::Core;
use crate::engine::core::routing::forward::FIRST_ARGUMENT;
use crate::engine::core::servers::apart::APART_BYTES_MIN;
use crate::ids::BackendId;
use crate::lua::context::{Context, SlotBits};
use crate::lua::library::TWIN;
use crate::lua::{Analysis, Marked, original_of_chunk};
use crate::resp::Request;
use crate::resp::request::strict_integer;
use crate::slots::SlotSet;
use crate::topology::{Group, GroupIndex, SlotState, Topology};
use ahash::AHashMap;
use codis_conventions::slots::hash_tag;
use codis_proto::link::v1::ScriptDoubt;
use codis_service::hex::hex;
use codis_state::placement::{Neighbours, Placement};
use codis_state::scripts::{BYTES_MAX, Digest, SCRIPTS_MAX};
use sha1::{Digest as _, Sha1};
use std::cell::{Cell, OnceCell};
use std::rc::Rc;
use std::sync::Arc;

/// How many calls of a text run in a loader, before servers get it as a script.
const LOADER_CALLS: u32 = 8;

/// The most that the checks and the rules add to a script, in bytes.
const CHECKS_BYTES_MAX: usize = 128 << 10;

/// A script with checks, or a loader.
#[derive(Debug)]
pub(super) struct Checked {
    pub(super) body: Arc<[u8]>,
    pub(super) digest: Digest,
    /// The same in hexadecimal digits.
    pub(super) name: String,
    /// The digest of the client's script; `None` for a loader.
    pub(super) original: Option<Digest>,
}

/// A client's script.
#[derive(Debug)]
struct Known {
    analysis: Analysis,
    loader_calls: Cell<u32>,
    checked: OnceCell<Rc<Checked>>,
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
    /// The topology that `homes`, `known` and `loaders` are for.
    topology: Option<Arc<Topology>>,
    /// By [`Group::identity`].
    homes: AHashMap<u32, Home>,
    /// By their digests.
    known: AHashMap<Digest, Rc<Known>>,
    known_bytes: usize,
    /// By their first lines.
    loaders: AHashMap<Vec<u8>, Rc<Checked>>,
    /// By their own digests. Those for earlier placement rules stay, as calls may be in flight.
    sent: AHashMap<Digest, Rc<Checked>>,
    sent_bytes: usize,
}

/// What a server runs in place of a client's script.
pub(super) struct Substitute {
    pub(super) checked: Rc<Checked>,
    /// The arguments that follow those of the client.
    pub(super) more: Vec<Vec<u8>>,
}

impl Checks {
    pub(super) fn sent(&self, digest: &Digest) -> Option<&Rc<Checked>> {
        self.sent.get(digest)
    }

    fn follow(&mut self, topology: &Arc<Topology>) {
        if self.topology.as_ref().is_some_and(|known| Arc::ptr_eq(known, topology)) {
            return;
        }
        let known = self.topology.replace(Arc::clone(topology));
        if known.is_some_and(|known| known.placement != topology.placement) {
            (self.known, self.known_bytes, self.loaders) = Default::default();
        }
        self.homes.clear();
    }

    fn home(&mut self, topology: &Arc<Topology>, group: u32) -> &Home {
        self.follow(topology);
        self.homes.entry(group).or_insert_with(|| {
            let is_own = |index: GroupIndex| topology.group(index).identity() == group;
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

    /// What is known about a client's script. It has no `body` if that is too large to keep.
    fn of(&mut self, original: Digest, body: Option<&[u8]>) -> Rc<Known> {
        if let Some(known) = self.known.get(&original) {
            return Rc::clone(known);
        }
        if self.known.len() >= 2 * SCRIPTS_MAX || self.known_bytes > BYTES_MAX {
            (self.known, self.known_bytes) = Default::default();
        }
        let len = |analysis: &Analysis| analysis.marked.as_ref().map_or(0, Marked::len);
        let analysis = body.filter(|body| body.len() < APART_BYTES_MIN).map(Analysis::of);
        let analysis = analysis.filter(|it| len(it) + CHECKS_BYTES_MAX < APART_BYTES_MIN);
        let analysis = analysis.unwrap_or_else(|| Analysis::unchecked(ScriptDoubt::TooLarge));
        self.known_bytes += len(&analysis);
        let known = Known { analysis, loader_calls: Cell::new(0), checked: OnceCell::new() };
        Rc::clone(self.known.entry(original).or_insert(Rc::new(known)))
    }

    fn add(&mut self, body: Vec<u8>, original: Option<Digest>) -> Rc<Checked> {
        if self.sent.len() >= 2 * SCRIPTS_MAX || self.sent_bytes > BYTES_MAX {
            *self = Self::default();
        }
        let digest: Digest = Sha1::digest(&body).into();
        self.sent_bytes += body.len();
        let checked = Checked { body: body.into(), digest, name: hex(&digest), original };
        Rc::clone(self.sent.entry(digest).or_insert(Rc::new(checked)))
    }

    fn loader(&mut self, marked: &Marked, placement: &Placement) -> Rc<Checked> {
        if let Some(loader) = self.loaders.get(marked.shebang()) {
            return Rc::clone(loader);
        }
        let loader = self.add(marked.loader(placement), None);
        Rc::clone(self.loaders.entry(marked.shebang().to_vec()).or_insert(loader))
    }

    /// The digest of the client's script, and how many arguments were added, if a request calls a
    /// script with checks.
    pub(super) fn original_of(&self, sent: &Request<'_>) -> Option<(Digest, usize)> {
        let script = (sent.len() > 3).then(|| sent.arg(1))?;
        let own = digest(script).unwrap_or_else(|| Sha1::digest(script).into());
        match self.sent(&own)?.original {
            Some(original) => Some((original, 1)),
            None => Some((digest(original_of_chunk(sent.arg(sent.len() - 2))?)?, 2)),
        }
    }
}

impl Scripts {
    /// Whether a call may use other keys than it declares. The code of functions is not known here.
    pub(crate) fn may_compute_keys(&mut self, id: CommandId, request: &Request<'_>) -> bool {
        let script = request.arg(1);
        let known = match id {
            ids::EVAL | ids::EVAL_RO => {
                let own = self.digest_of(script);
                Some(self.checks.of(own, Some(script)))
            }
            ids::EVALSHA | ids::EVALSHA_RO => digest(script)
                .and_then(|own| Some(self.checks.of(own, self.library.get(&own)?.body.as_deref()))),
            _ => None,
        };
        known
            .is_none_or(|it| it.analysis.marked.is_some() || it.analysis.doubt != ScriptDoubt::None)
    }
}

/// The key that has decided the slot of a call, and the others that are in it.
fn neighbours<'a>(
    placement: &Placement,
    ScriptCall { request, database, .. }: ScriptCall<'a>,
) -> (Option<&'a [u8]>, Option<Neighbours<'a>>) {
    let is_keyless = request.arg(2) == b"0";
    if is_keyless && placement.of_database(database.into()).is_some() {
        return (None, placement.neighbours(database.into(), b""));
    }
    let key = (request.len() > FIRST_ARGUMENT).then(|| request.arg(FIRST_ARGUMENT));
    (key, key.and_then(|key| placement.neighbours(database.into(), key)))
}

/// Whether the arguments of a call show that it uses no key of another slot.
fn stays_in_slot(marked: &Marked, placement: &Placement, call: ScriptCall<'_>) -> bool {
    let (_, Some(neighbours)) = neighbours(placement, call) else { return false };
    let request = call.request;
    let words: Vec<&[u8]> = (FIRST_ARGUMENT..request.len()).map(|it| request.arg(it)).collect();
    let keys = strict_integer(request.arg(2)).and_then(|count| usize::try_from(count).ok());
    let words = keys.and_then(|keys| words.split_at_checked(keys));
    words.is_some_and(|words| marked.stays_among(neighbours, words))
}

impl Core {
    /// Whether a script could use a key of another server.
    pub(super) fn checks_scripts(&self) -> bool {
        self.routes.topology.groups.len() > 1
    }

    /// The [`Group::identity`] of a connection's server.
    pub(super) fn group_of_scripts(&self, backend: BackendId) -> u32 {
        let target = &self.backends[backend];
        if target.group != 0 {
            return target.group;
        }
        let has_it = |group: &&Group| {
            group.master == target.address
                || group.replicas.iter().any(|set| set.contains(&target.address))
        };
        self.routes.topology.groups.iter().find(has_it).map_or(0, Group::identity)
    }

    /// Whether a script is refused although servers may have it: nobody has its text any more, so
    /// it cannot be checked. The client then loads it again.
    pub(crate) fn is_unknown_script(&self, name: &[u8]) -> bool {
        self.refuses_unchecked_code()
            && digest(name).is_some_and(|digest| self.scripts.library.get(&digest).is_none())
    }

    /// Whether code needs checks, because several groups have slots.
    pub(super) fn refuses_unchecked_code(&self) -> bool {
        self.checks_scripts() && !self.routes.has_one_owner
    }

    /// Whether a group hands keys over, which a call with checks might use.
    pub(super) fn gives_keys(&mut self, group: u32) -> bool {
        self.scripts.checks.home(&self.routes.topology, group).gives_keys
    }

    fn known_script(&mut self, call: ScriptCall<'_>, digest: Digest) -> Option<Rc<Known>> {
        let scripts = &mut self.scripts;
        let body = match call.id {
            ids::EVAL | ids::EVAL_RO => Some(call.request.arg(1)),
            _ => scripts.library.get(&digest)?.body.as_deref(),
        };
        scripts.checks.follow(&self.routes.topology);
        Some(scripts.checks.of(digest, body))
    }

    /// Why a script cannot be checked, if that is so.
    pub(super) fn doubt_of_script(&mut self, call: ScriptCall<'_>, digest: Digest) -> ScriptDoubt {
        self.known_script(call, digest).map_or(ScriptDoubt::UnknownText, |it| it.analysis.doubt)
    }

    /// Records a call that may compute the names of keys which only a rule keeps on its server.
    pub(super) fn note_if_joined(&mut self, call: ScriptCall<'_>, doubt: ScriptDoubt) {
        let key = neighbours(&self.routes.topology.placement, call).0.unwrap_or_default();
        if hash_tag(key).is_some() && doubt == ScriptDoubt::None {
            return;
        }
        let known = call.digest.map(|digest| self.known_script(call, digest));
        let computes = known.is_none_or(|it| it.is_some_and(|it| it.analysis.marked.is_some()));
        let placement = &self.routes.topology.placement;
        if !computes && doubt == ScriptDoubt::None || !placement.covers(call.database.into(), key) {
            return;
        }
        let is_unchecked = doubt != ScriptDoubt::None;
        if is_unchecked && self.is_whole(call.database) && doubt != ScriptDoubt::UnknownText {
            // Only the leader knows whether a library just waits for its checks.
            let doubt = if call.digest.is_some() { doubt } else { ScriptDoubt::None };
            self.note_joined_script(call, key, doubt);
        } else if !is_unchecked {
            self.note_joined_script(call, key, doubt);
        }
    }

    /// Whether a call of the script with this digest gets checks.
    pub(super) fn gets_checks(&mut self, call: ScriptCall<'_>, digest: Digest) -> bool {
        let known = self.known_script(call, digest);
        let marked = known.as_ref().and_then(|known| known.analysis.marked.as_ref());
        marked.is_some_and(|it| !stays_in_slot(it, &self.routes.topology.placement, call))
    }

    /// The context of a call on this connection, as `write` spells it.
    pub(super) fn context(
        &mut self,
        backend: BackendId,
        (call, is_watched): (ScriptCall<'_>, bool),
        write: impl FnOnce(&Context<'_>, &Placement) -> Vec<u8>,
    ) -> Vec<u8> {
        let (group, cursor_tag) = (self.group_of_scripts(backend), self.tag_for_scripts(backend));
        let topology = &self.routes.topology;
        let (key, neighbours) = neighbours(&topology.placement, call);
        let own = is_watched.then(|| {
            let of_key = key.map(|key| self.routes.slot(call.database, key));
            let slot = of_key.or(topology.placement.of_database(call.database.into()));
            SlotBits::of(&slot.into_iter().collect())
        });
        let slots = own.as_ref().unwrap_or(&self.scripts.checks.home(topology, group).slots);
        let context =
            Context { slots, cursor_tag, is_watched, database: call.database, key, neighbours };
        write(&context, &topology.placement)
    }

    /// What to run in place of the script with this digest; `None` if the call needs no checks.
    /// Reports a script that cannot be checked.
    pub(super) fn substitute(
        &mut self,
        backend: BackendId,
        call: ScriptCall<'_>,
        (digest, may_use_loader): (Digest, bool),
    ) -> Option<Substitute> {
        let is_watched = self.watches(call, &digest);
        let Some(known) = self.known_script(call, digest) else {
            if is_watched {
                self.note_unchecked(call, ScriptDoubt::UnknownText, false);
            }
            return None;
        };
        let walks = known.analysis.marked.as_ref().is_some_and(|marked| marked.walks);
        if !is_watched && !self.checks_scripts() && !walks {
            return None;
        }
        if known.analysis.doubt != ScriptDoubt::None {
            self.note_unchecked(call, known.analysis.doubt, false);
        }
        let (checks, placement) = (&mut self.scripts.checks, &self.routes.topology.placement);
        let marked = known.analysis.marked.as_ref()?;
        if stays_in_slot(marked, placement, call) {
            return None;
        }
        let mut more = Vec::with_capacity(2);
        let is_new = known.checked.get().is_none() && known.loader_calls.get() < LOADER_CALLS;
        let checked = if may_use_loader && is_new && marked.fits_loader() {
            known.loader_calls.update(|calls| calls + 1);
            more.push(marked.chunk(&hex(&digest)));
            checks.loader(marked, placement)
        } else {
            let add = || checks.add(marked.script(placement), Some(digest));
            Rc::clone(known.checked.get_or_init(add))
        };
        more.push(self.context(backend, (call, is_watched), |context, _| context.for_script()));
        Some(Substitute { checked, more })
    }

    /// The client's request, if the one at the start of `sent` has checks.
    pub(crate) fn without_checks(&self, id: CommandId, sent: &[u8]) -> Option<Vec<u8>> {
        if !super::runs_script(id) {
            return None;
        }
        super::with_request(sent, |request| {
            // An EXEC is in flight under the command of a script in its transaction.
            if request.len() <= FIRST_ARGUMENT {
                return None;
            }
            let name = id.command().name.to_ascii_uppercase();
            let with =
                |script: &[u8], less| replaced(request, [name.as_bytes(), script], less, &[]);
            if matches!(id, ids::FCALL | ids::FCALL_RO) {
                return Some(with(request.arg(1).strip_prefix(TWIN)?, 1));
            }
            let (original, less) = self.scripts.checks.original_of(request)?;
            Some(match id {
                ids::EVAL | ids::EVAL_RO => with(self.scripts.body(&original)?, less),
                _ => with(hex(&original).as_bytes(), less),
            })
        })?
    }
}
