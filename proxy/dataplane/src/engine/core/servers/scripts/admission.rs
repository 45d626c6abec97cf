//! Decides whether a call of a script or a function runs now, waits or fails.
//!
//! Nothing keeps code without checks from another server's keys, or from the copies of a move. So
//! `script_keys=refuse` refuses it at all times, and its author notices that before the first move.
//! In a whole database it runs, but as a server user that cannot reach the other databases.

use super::ScriptCall;
use crate::command::{self, ids};
use crate::engine::core::{Core, Login};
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
    /// As whom a call runs on a server of this group, or what keeps it from there.
    pub(crate) fn admit_script(
        &mut self,
        group: u32,
        call: ScriptCall<'_>,
    ) -> Result<Login, Obstacle> {
        let login = self.login_for_scripts(call.session);
        if self.routes.topology.rules.script_keys == ScriptKeys::Off {
            return Ok(login);
        }
        let doubt = match call.id {
            ids::FCALL | ids::FCALL_RO if !self.checks_functions() => return Ok(login),
            ids::FCALL | ids::FCALL_RO => self.doubt_of_function(group, call),
            ids::EVALSHA | ids::EVALSHA_RO
                if !self.scripts.is_complete && !self.scripts.has(call.request.arg(1)) =>
            {
                None
            }
            _ if self.script_keys() == ScriptKeys::Off => return Ok(login),
            _ => match call.digest {
                Some(digest) => Some(self.doubt_of_script(call, digest)),
                None => return Ok(login),
            },
        };
        let doubt = doubt.ok_or(Obstacle::Passing)?;
        let (is_unchecked, is_whole) = (doubt != ScriptDoubt::None, self.is_whole(call.database));
        let refusal = refusal(call, doubt).filter(|_| self.refuses_unchecked_code());
        let is_confined = refusal.is_some();
        if let Some(text) = refusal.filter(|_| !is_whole) {
            self.note_unchecked(call, doubt, true);
            return Err(Obstacle::Refusal(text));
        }
        // It could write a misplaced key again. One with an unknown text gets NOSCRIPT meanwhile.
        let collects = self.routes.topology.rules.collects_misplaced && !is_whole;
        let waits = is_unchecked && collects && doubt != ScriptDoubt::UnknownText
            || self.gives_keys(group)
                && (is_unchecked || call.digest.is_none_or(|it| self.gets_checks(call, it)));
        match waits {
            true => Err(Obstacle::Passing),
            false => Ok(if is_confined { Login::Confined } else { login }),
        }
    }

    /// Whether code needs checks. A standby's cannot write, and nobody could add checks there.
    pub(crate) fn refuses_unchecked_code(&self) -> bool {
        self.refuses_unknown_scripts() && !self.routes.topology.rules.has_replicas_as_masters()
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
