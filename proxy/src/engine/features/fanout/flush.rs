//! FLUSHDB and FLUSHALL: remove all keys of all groups.

use super::merge::Rule;
use super::{FanOuts, Work};
use crate::command::{CommandId, FanOut};
use crate::engine::core::Core;
use crate::engine::core::connections::session::Flow;
use crate::engine::core::servers::flush::flush_request;
use crate::ids::SessionId;
use crate::resp::Request;

impl FanOuts {
    /// Runs FLUSHDB or FLUSHALL.
    pub(super) fn flush(
        &mut self,
        core: &mut Core,
        session: SessionId,
        id: CommandId,
        what: FanOut,
        request: &Request<'_>,
    ) -> Flow {
        match flush_request(core.sessions[session].database, what, request) {
            Some(bytes) => self.ask_all(core, session, id, Work::Merge(Rule::Alike), &[&bytes]),
            None => core.reject(session, id, "ERR syntax error"),
        }
    }
}
