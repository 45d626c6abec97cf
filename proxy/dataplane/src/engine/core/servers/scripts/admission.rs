//! Decides whether a call of a script or a function runs now, waits or fails.
//!
//! Nothing keeps code without checks from another server's keys, or from the copies of a move. So
//! it is refused whenever several groups have slots, and its author notices that before a move.
//! In a whole database it runs, but as a server user that cannot reach the other databases.

use super::ScriptCall;
use crate::command::{self, ids};
use crate::engine::core::{Core, Login};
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
        let doubt = match call.id {
            ids::FCALL | ids::FCALL_RO if !self.checks_functions() => return Ok(login),
            ids::FCALL | ids::FCALL_RO => self.doubt_of_function(group, call),
            ids::EVALSHA | ids::EVALSHA_RO
                if self.awaits_scripts() && !self.scripts.has(call.request.arg(1)) =>
            {
                None
            }
            _ if !self.checks_scripts() => return Ok(login),
            _ => match call.digest {
                Some(digest) => Some(self.doubt_of_script(call, digest)),
                None => return Ok(login),
            },
        };
        let doubt = doubt.ok_or(Obstacle::Passing)?;
        if self.notes_joined_keys() {
            self.note_if_joined(call, doubt);
        }
        let (is_unchecked, is_whole) = (doubt != ScriptDoubt::None, self.is_whole(call.database));
        let refusal = refusal(call, doubt).filter(|_| self.refuses_unchecked_code());
        let is_confined = refusal.is_some() && self.confines_unchecked_code();
        if let Some(text) = refusal.filter(|_| !is_whole) {
            self.note_unchecked(call, doubt, true);
            return Err(Obstacle::Refusal(text));
        }
        let waits = self.gives_keys(group)
            && (is_unchecked || call.digest.is_none_or(|it| self.gets_checks(call, it)));
        match waits {
            true => Err(Obstacle::Passing),
            false => Ok(if is_confined { Login::Confined } else { login }),
        }
    }

    /// Whether such code needs its own user in a whole database. A standby's code cannot write.
    pub(crate) fn confines_unchecked_code(&self) -> bool {
        self.refuses_unchecked_code() && !self.routes.topology.rules.has_replicas_as_masters()
    }

    /// Whether other proxies may still tell this one their scripts.
    fn awaits_scripts(&self) -> bool {
        self.settings.follows_group && !self.scripts.is_complete
    }
}

/// The error for a call without checks. A script with an unknown text gets NOSCRIPT instead.
fn refusal(call: ScriptCall<'_>, doubt: ScriptDoubt) -> Option<String> {
    let start = "ERR the script has not run, because the proxy cannot check its keys";
    let why = match doubt {
        ScriptDoubt::HiddenCode => "it uses loadstring, load, getfenv, setfenv or _G",
        ScriptDoubt::TooLarge => "it is too large",
        ScriptDoubt::NotLua => "it is not written in Lua",
        // Only the leader knows whether a rule is needed.
        ScriptDoubt::PlainLibrary => {
            return Some(format!(
                "{start}: its library has no checks yet, or uses loadstring, _G or redis as a \
                 value; load it again through a proxy, and if this lasts, see codis-admin status"
            ));
        }
        ScriptDoubt::None | ScriptDoubt::ListsUntagged | ScriptDoubt::UnknownText => return None,
    };
    Some(format!("{start}: {why}; change that, or {}", command::advice_for_modules(call.database)))
}
