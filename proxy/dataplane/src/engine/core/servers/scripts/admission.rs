//! Decides whether a call of a script or a function runs now, waits or fails.
//!
//! Nothing keeps code without checks from another server's keys, or from the copies of a move. So
//! `script_keys=refuse` refuses it at all times, and its author notices that before the first move.

use super::ScriptCall;
use crate::command::{self, ids};
use crate::engine::core::Core;
use crate::topology::ScriptKeys;
use codis_proto::link::v1::ScriptDoubt;

/// Why a call does not run.
#[derive(Debug)]
pub(crate) enum Obstacle {
    /// It may use keys that a move needs for itself, or the proxy does not know its code yet.
    Passing,
    /// With the error for the client.
    Refusal(String),
}

impl Core {
    /// What keeps a call from a server of this group.
    pub(crate) fn obstacle_to(&mut self, group: u32, call: ScriptCall<'_>) -> Option<Obstacle> {
        if self.routes.topology.rules.script_keys == ScriptKeys::Off {
            return None;
        }
        let doubt = match call.id {
            ids::FCALL | ids::FCALL_RO if !self.checks_functions() => return None,
            ids::FCALL | ids::FCALL_RO => self.doubt_of_function(group, call),
            ids::EVALSHA | ids::EVALSHA_RO
                if !self.scripts.is_complete && !self.scripts.has(call.request.arg(1)) =>
            {
                None
            }
            _ if self.script_keys() == ScriptKeys::Off => return None,
            _ => Some(self.doubt_of_script(call, call.digest?)),
        };
        let Some(doubt) = doubt else { return Some(Obstacle::Passing) };
        let is_unchecked = doubt != ScriptDoubt::None && !self.is_whole(call.database);
        if is_unchecked
            && self.refuses_unchecked_code()
            && let Some(text) = refusal(call, doubt)
        {
            self.note_unchecked(call, doubt, true);
            return Some(Obstacle::Refusal(text));
        }
        // It could write a misplaced key again. One with an unknown text gets NOSCRIPT meanwhile.
        let collects = self.routes.topology.rules.collects_misplaced;
        let waits = is_unchecked && collects && doubt != ScriptDoubt::UnknownText
            || self.gives_keys(group)
                && (is_unchecked || call.digest.is_none_or(|it| self.gets_checks(call, it)));
        waits.then_some(Obstacle::Passing)
    }

    /// Whether code needs checks. A standby's cannot write, and nobody could add checks there.
    pub(super) fn refuses_unchecked_code(&self) -> bool {
        self.refuses_unknown_scripts()
            && self.compatibility().refuses_unchecked_code()
            && !self.routes.topology.rules.has_replicas_as_masters()
    }
}

/// The error for a call without checks. A script with an unknown text gets NOSCRIPT instead.
fn refusal(call: ScriptCall<'_>, doubt: ScriptDoubt) -> Option<String> {
    let start = "ERR the script has not run, because script_keys=refuse cannot check its keys";
    let why = match doubt {
        ScriptDoubt::HiddenCode => "it uses loadstring, load, getfenv, setfenv or _G",
        ScriptDoubt::TooLarge => "it is too large",
        ScriptDoubt::NotLua => "it is not written in Lua",
        // Only the leader knows whether a rule is needed.
        ScriptDoubt::PlainLibrary => {
            return Some(format!(
                "{start}: its library has no checks yet, or uses loadstring, _G or redis as a \
                 value; try again, and if this lasts, see codis-admin status"
            ));
        }
        ScriptDoubt::None | ScriptDoubt::ListsUntagged | ScriptDoubt::UnknownText => return None,
    };
    Some(format!("{start}: {why}; change that, or {}", command::advice_for_modules(call.database)))
}
