//! FLUSHDB and FLUSHALL: remove all keys of all groups.

use super::Work;
use super::merge::Rule;
use crate::command::{CommandId, FanOut};
use crate::engine::Engine;
use crate::engine::connections::session::Flow;
use crate::engine::servers::flush::flush_request;
use crate::ids::SessionId;
use crate::resp::Request;

impl Engine {
    /// Runs FLUSHDB or FLUSHALL.
    pub(super) fn flush(
        &mut self,
        session: SessionId,
        id: CommandId,
        what: FanOut,
        request: &Request<'_>,
    ) -> Flow {
        match flush_request(self.sessions[session].database, what, request) {
            Some(bytes) => self.ask_all(session, id, Work::Merge(Rule::Alike), &[&bytes]),
            None => self.reject(session, id, "ERR syntax error"),
        }
    }
}
