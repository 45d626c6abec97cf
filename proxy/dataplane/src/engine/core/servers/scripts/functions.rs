//! Checks the keys of functions; see [`crate::lua::library`].
//!
//! FUNCTION LOAD and FUNCTION RESTORE give libraries their checks, and FCALL calls the twin of a
//! function. A library that has reached the servers in another way has no twins until the leader
//! adds them. So a shard reads the list of functions from each master that it calls them on.

use super::{ScriptCall, replaced};
use crate::command::{CommandId, ids};
use crate::engine::core::{Core, Kind, Lane};
use crate::ids::BackendId;
use crate::lua::library::{self, TWIN};
use crate::resp::{Request, encode, read};
use ahash::AHashMap;
use codis_conventions::server_errors::Condition;
use codis_proto::link::v1::ScriptDoubt;
use codis_replication::payload;

/// A list is read again at this age, in microseconds. At twice that age, calls wait for it.
const REFRESH_US: u64 = 1_000_000;

/// How many names a list remembers as missing.
const MISSING_MAX: usize = 1024;

/// What a master has under the name of a function.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
enum Form {
    WithTwin,
    Plain,
    /// Nothing. If it is loaded meanwhile, that is most likely through a proxy.
    Missing,
}

/// The functions of a group's master.
#[derive(Debug, Default)]
pub(super) struct Functions {
    /// By their names in lower case.
    forms: AHashMap<Vec<u8>, Form>,
    missing: usize,
    /// When the list arrived.
    listed_us: u64,
    /// The name that a new list is being read for.
    asked_for: Option<Vec<u8>>,
}

impl Functions {
    fn take_list(&mut self, reply: &[u8]) {
        let each = |list| read::elements(list).into_iter().flatten();
        let functions = each(reply).filter_map(|library| read::field(library, b"functions"));
        self.forms.retain(|_, form| *form == Form::Missing);
        for function in functions.flat_map(each) {
            let field = |name: &[u8]| read::word(read::field(function, name)?);
            let Some(name) = field(b"name").map(<[u8]>::to_ascii_lowercase) else { continue };
            match name.strip_prefix(TWIN) {
                Some(own) => _ = self.forms.insert(own.to_vec(), Form::WithTwin),
                None if self.forms.get(&name).is_some_and(|form| *form != Form::Missing) => {}
                None => _ = self.forms.insert(name, Form::Plain),
            }
        }
    }
}

impl Core {
    pub(super) fn checks_functions(&self) -> bool {
        self.watches_scripts() || self.checks_scripts()
    }

    /// Whether the function of a call lacks checks. `None` while the call has to wait for the list
    /// of the group's functions.
    pub(super) fn doubt_of_function(
        &mut self,
        group: u32,
        call: ScriptCall<'_>,
    ) -> Option<ScriptDoubt> {
        let name = call.request.arg(1).to_ascii_lowercase();
        let known = self.scripts.functions.entry(group).or_default();
        let (form, age_us) = (known.forms.get(&name).copied(), self.now_us - known.listed_us);
        let is_known = form.is_some() || known.missing >= MISSING_MAX;
        let is_asked = (!is_known || age_us >= REFRESH_US) && self.ask_for_functions(group, name);
        let waits = is_asked && (!is_known || age_us >= 2 * REFRESH_US);
        (!waits).then_some(match form {
            Some(Form::Plain) => ScriptDoubt::PlainLibrary,
            _ => ScriptDoubt::None,
        })
    }

    /// Returns whether the answer will come.
    fn ask_for_functions(&mut self, group: u32, name: Vec<u8>) -> bool {
        if self.scripts.functions.entry(group).or_default().asked_for.is_some() {
            return true;
        }
        let mut masters = self.masters().into_iter();
        let Some(master) =
            masters.find(|it| self.routes.topology.group(it.group).identity() == group)
        else {
            return false;
        };
        let backend = self.lane_to(master.server, Lane::own(0));
        if !self.backends[backend].takes_requests() {
            return false;
        }
        let request = encode::request(&[b"FUNCTION", b"LIST"]);
        self.ask(backend, ids::FUNCTION_LIST, Kind::Twins { group }, &request);
        self.scripts.functions.entry(group).or_default().asked_for = Some(name);
        true
    }

    /// Handles a master's list of functions; `None` if its connection was lost.
    #[cold]
    pub(crate) fn on_twins(&mut self, group: u32, reply: Option<&[u8]>) {
        let needs_checks = self.refuses_unchecked_code();
        let known = self.scripts.functions.entry(group).or_default();
        if let (Some(name), Some(reply)) = (known.asked_for.take(), reply) {
            let is_refused = read::error(reply).is_some();
            if !is_refused {
                known.take_list(reply);
            }
            let is_temporary =
                matches!(Condition::of_reply(reply), Some(Condition::Busy | Condition::Loading));
            // The call of a twin is safe without a list: the server fails it if there is none.
            let is_plain = is_refused && !is_temporary && !needs_checks;
            let form = if is_plain { Form::Plain } else { Form::Missing };
            known.missing += usize::from(!known.forms.contains_key(&name));
            known.forms.entry(name).or_insert(form);
            known.listed_us = self.now_us;
        }
        self.wake_parked();
    }

    /// How many twins a master had when this shard last listed its functions.
    pub(crate) fn twins_listed(&self) -> Option<i64> {
        let known = self.scripts.functions.values().filter(|known| !known.forms.is_empty());
        let forms = known.max_by_key(|known| known.listed_us)?.forms.values();
        Some(forms.filter(|it| **it == Form::WithTwin).count() as i64)
    }

    /// The libraries may have changed.
    pub(crate) fn forget_functions(&mut self) {
        for known in self.scripts.functions.values_mut() {
            (known.forms, known.missing) = Default::default();
        }
    }

    /// The call of a function's twin. Reports a function that has none.
    pub(super) fn call_of_twin(
        &mut self,
        backend: BackendId,
        call: ScriptCall<'_>,
    ) -> Option<Vec<u8>> {
        let (request, name) = (call.request, call.request.arg(1));
        let is_watched = self.watches(call, name);
        if !is_watched && !self.checks_scripts() {
            return None;
        }
        let known = self.scripts.functions.get(&self.group_of_scripts(backend));
        let form = known.and_then(|known| known.forms.get(&name.to_ascii_lowercase()));
        if form == Some(&Form::Plain) {
            self.note_unchecked(call, ScriptDoubt::PlainLibrary, false);
            return None;
        }
        let context =
            self.context(backend, (call, is_watched), |context, rules| context.for_function(rules));
        Some(replaced(request, [request.arg(0), &[TWIN, name].concat()], 0, &[context]))
    }

    /// FUNCTION LOAD or FUNCTION RESTORE with checks in its libraries. They get them with one group
    /// too, because libraries stay when groups are added.
    pub(crate) fn with_library_checks(id: CommandId, request: &Request<'_>) -> Option<Vec<u8>> {
        let checked = library::with_checks;
        let (place, changed) = match id {
            ids::FUNCTION_LOAD => (request.len() - 1, checked(request.arg(request.len() - 1))?),
            ids::FUNCTION_RESTORE => {
                (2, payload::with_libraries(request.arg(2), |code| checked(&code).unwrap_or(code))?)
            }
            _ => return None,
        };
        let mut words: Vec<&[u8]> = (0..request.len()).map(|it| request.arg(it)).collect();
        words[place] = &changed;
        Some(encode::request(&words))
    }
}
