//! FLUSHDB and FLUSHALL: remove all keys of all groups.

use super::merge::Rule;
use super::{FanOuts, Work};
use crate::command::FanOut;
use crate::engine::core::servers::flush::flush_request;
use crate::engine::core::{Call, Core, Flow};

impl FanOuts {
    /// Runs FLUSHDB or FLUSHALL.
    pub(super) fn flush(&mut self, core: &mut Core, call: Call<'_>, what: FanOut) -> Flow {
        let Call { session, id, request } = call;
        match flush_request(core.sessions[session].database, what, request) {
            Some(bytes) => self.ask_all(core, session, id, Work::Merge(Rule::Alike), &[&bytes]),
            None => core.reject(session, id, "ERR syntax error"),
        }
    }
}
