//! Commands for one server that the client names: `CODIS.SERVER host:port command ...`, and Codis's
//! `INFO host:port` and `PING host:port`.
//!
//! Only servers that the topology names can be used. Only commands that leave the state of the
//! connection unchanged are allowed, because the connection is shared. Commands that change a
//! server, or show what the proxy's clients need not know, require `backend_admin_commands`.

use super::Work;
use super::merge::Rule;
use crate::command::{self, CommandId, LookupError, is_option};
use crate::engine::Engine;
use crate::engine::connections::session::Flow;
use crate::engine::routing::route::is_reserved;
use crate::ids::SessionId;
use crate::resp::{Request, write};

/// Commands that any client may run on a named server.
const OPEN: &[&str] = &[
    "ping",
    "echo",
    "time",
    "info",
    "role",
    "dbsize",
    "lastsave",
    "memory|doctor",
    "memory|stats",
    "memory|malloc-stats",
    "latency|doctor",
    "latency|graph",
    "latency|histogram",
    "latency|history",
    "latency|latest",
    "slowlog|len",
    "commandlog|len",
    "module|list",
    "function|list",
    "function|stats",
    "script|exists",
    "pubsub|channels",
    "pubsub|numpat",
    "pubsub|numsub",
];

/// Commands that require `backend_admin_commands`. CONFIG GET, SLOWLOG GET and COMMANDLOG GET show
/// passwords.
const ADMIN: &[&str] = &[
    "config|get",
    "config|set",
    "config|resetstat",
    "config|rewrite",
    "slowlog|get",
    "slowlog|reset",
    "commandlog|get",
    "commandlog|reset",
    "latency|reset",
    "memory|purge",
    "client|list",
    "client|kill",
    "save",
    "bgsave",
    "bgrewriteaof",
    "debug",
];

impl Engine {
    /// Runs `CODIS.SERVER host:port command [argument ...]`.
    pub(super) fn on_server(
        &mut self,
        session: SessionId,
        id: CommandId,
        request: &Request<'_>,
    ) -> Flow {
        let Some(server) = self.server_named(request.arg(1)) else {
            let text = format!(
                "ERR no server of the topology has the address {}: see SLOTSMAPPING for the \
                 addresses",
                String::from_utf8_lossy(request.arg(1))
            );
            return self.reject(session, id, &text);
        };
        let inner = Request { bytes: request.bytes, args: &request.args[2..] };
        let command = match command::resolve(&inner) {
            Ok(command) => command,
            Err(error) => return self.refuse_inner(session, id, &inner, error),
        };
        if let Err(denied) = self.user(session).check(command, &inner) {
            let text = denied.error();
            return self.reject(session, command, &text);
        }
        let name = command.command().name;
        let admitted = OPEN.contains(&name)
            || (ADMIN.contains(&name) && self.settings.config.backend_admin_commands);
        if !admitted {
            let text = match ADMIN.contains(&name) {
                true => {
                    format!("ERR '{name}' on one server is refused: set backend_admin_commands")
                }
                false => format!("ERR '{name}' cannot be run on one server through the proxy"),
            };
            return self.reject(session, id, &text);
        }
        self.send_to_server(session, id, server, &inner)
    }

    fn refuse_inner(
        &mut self,
        session: SessionId,
        id: CommandId,
        inner: &Request<'_>,
        error: LookupError,
    ) -> Flow {
        let text = error.text(inner);
        self.reject(session, id, &String::from_utf8_lossy(&text))
    }

    fn send_to_server(
        &mut self,
        session: SessionId,
        id: CommandId,
        server: u16,
        inner: &Request<'_>,
    ) -> Flow {
        let lane = self.sessions[session].own_lane();
        let backend = self.lane_to(server, lane);
        let words: Vec<&[u8]> = (0..inner.len()).map(|i| inner.arg(i)).collect();
        let mut bytes = Vec::new();
        write::request(&mut bytes, &words);
        if let Err(flow) = self.check(session, id, &[backend]) {
            return flow;
        }
        let mut own = [backend];
        if let Err(flow) = self.keep_apart(session, id, bytes.len(), &mut own) {
            return flow;
        }
        let fan = self.begin(session, id, Work::Merge(Rule::Alike));
        self.put(fan, 0, own[0], &bytes);
        Flow::Next
    }

    /// Runs `INFO host:port [section ...]` or `PING host:port`. Returns `None` if the argument does
    /// not name a server.
    pub(in crate::engine) fn ask_named(
        &mut self,
        session: SessionId,
        id: CommandId,
        request: &Request<'_>,
    ) -> Option<Flow> {
        if request.len() < 2 {
            return None;
        }
        let server = self.server_named(request.arg(1))?;
        if let Some(flow) = self.wait_until_quiet(session) {
            return Some(flow);
        }
        let mut args = request.args.to_vec();
        args.remove(1);
        let inner = Request { bytes: request.bytes, args: &args };
        Some(self.send_to_server(session, id, server, &inner))
    }

    /// The server with this address.
    pub(in crate::engine) fn server_named(&self, address: &[u8]) -> Option<u16> {
        // Only an address has one of these characters. No other argument that clients use here
        // does.
        if !address.iter().any(|byte| matches!(byte, b':' | b'/')) {
            return None;
        }
        let mut servers = (0..).zip(&self.routes.servers);
        let named = servers.find(|(_, server)| server.address().as_bytes() == address);
        named.map(|(index, _)| index)
    }

    /// Runs DEBUG, if it is allowed: on the server of its key, or on all masters.
    pub(super) fn debug(
        &mut self,
        session: SessionId,
        id: CommandId,
        request: &Request<'_>,
    ) -> Flow {
        if !self.settings.config.backend_admin_commands {
            let text = "ERR DEBUG is refused: set backend_admin_commands, or connect to a server";
            return self.reject(session, id, text);
        }
        if is_option(request.arg(1), b"object") && request.len() >= 3 {
            if is_reserved(request.arg(2)) {
                return self.refuse_reserved(session, id);
            }
            let slot = self.routes.slot(self.sessions[session].database, request.arg(2));
            return self.forward(session, id, slot, request);
        }
        self.ask_all(session, id, Work::Merge(Rule::Alike), &[request.bytes])
    }
}
