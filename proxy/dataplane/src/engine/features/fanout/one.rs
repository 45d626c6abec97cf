//! Commands for one server that the client names: `CODIS.SERVER host:port command ...`, and Codis's
//! `INFO host:port` and `PING host:port`.
//!
//! Only servers that the topology names can be used. Only commands that leave the state of the
//! connection unchanged are allowed, because the connection is shared. Commands that change a
//! server, or show what the proxy's clients need not know, require `backend_admin_commands`.

use super::merge::Rule;
use super::{FanOuts, Work};
use crate::command::{self, CommandId, LookupError, is_option};
use crate::engine::core::{Call, Core, Flow, is_reserved};
use crate::engine::features::fanout::check;
use crate::ids::SessionId;
use crate::resp::{Request, encode};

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
    "hotkeys|get",
    "hotkeys|reset",
    "hotkeys|start",
    "hotkeys|stop",
    "latency|reset",
    "memory|purge",
    "client|list",
    "client|kill",
    "save",
    "bgsave",
    "bgrewriteaof",
    "debug",
];

impl FanOuts {
    /// Runs `CODIS.SERVER host:port command [argument ...]`.
    pub(super) fn on_server(&mut self, core: &mut Core, call: Call<'_>) -> Flow {
        let Call { session, id, request } = call;
        let Some(server) = core.routes.server_named(request.arg(1)) else {
            let text = format!(
                "ERR no server of the topology has the address {}: see SLOTSMAPPING for the \
                 addresses",
                String::from_utf8_lossy(request.arg(1))
            );
            return core.reject(session, id, &text);
        };
        let inner = Request::new(request.bytes, &request.args[2..]);
        let command = match command::resolve(&inner) {
            Ok(command) => command,
            Err(error) => return refuse_inner(core, session, id, &inner, error),
        };
        if let Err(denied) = core.user(session).check(command, &inner) {
            let text = denied.error();
            return core.reject(session, command, &text);
        }
        let name = command.command().name;
        let admitted = OPEN.contains(&name)
            || (ADMIN.contains(&name) && core.settings.config.backend_admin_commands);
        if !admitted {
            let text = match ADMIN.contains(&name) {
                true => {
                    format!("ERR '{name}' on one server is refused: set backend_admin_commands")
                }
                false => format!("ERR '{name}' cannot be run on one server through the proxy"),
            };
            return core.reject(session, id, &text);
        }
        self.send_to_server(core, session, id, server, &inner)
    }

    fn send_to_server(
        &mut self,
        core: &mut Core,
        session: SessionId,
        id: CommandId,
        server: u16,
        inner: &Request<'_>,
    ) -> Flow {
        let lane = core.sessions[session].lane();
        let backend = core.lane_to(server, lane);
        let words: Vec<&[u8]> = (0..inner.len()).map(|i| inner.arg(i)).collect();
        let bytes = encode::request(&words);
        // No replica can answer in its place.
        if !core.backends[backend].takes_requests() {
            let text = core.down_text(backend);
            return core.fail(session, id, &text);
        }
        if let Err(flow) = check(core, session, id, &[backend]) {
            return flow;
        }
        let mut own = [backend];
        if let Err(flow) = core.keep_apart(session, id, bytes.len(), &mut own) {
            return flow;
        }
        let fan = self.begin(core, session, id, Work::Merge(Rule::Alike));
        self.put(core, fan, 0, own[0], &bytes);
        Flow::Next
    }

    /// Runs `INFO host:port [section ...]` or `PING host:port`. Returns `None` if the argument does
    /// not name a server.
    pub(crate) fn ask_named(&mut self, core: &mut Core, call: Call<'_>) -> Option<Flow> {
        let Call { session, id, request } = call;
        if request.len() < 2 {
            return None;
        }
        let server = core.routes.server_named(request.arg(1))?;
        if let Some(flow) = core.wait_until_quiet(session) {
            return Some(flow);
        }
        let mut args = request.args.to_vec();
        args.remove(1);
        let inner = Request::new(request.bytes, &args);
        Some(self.send_to_server(core, session, id, server, &inner))
    }

    /// Runs DEBUG, if it is allowed: on the server of its key, or on all masters.
    pub(super) fn debug(&mut self, core: &mut Core, call: Call<'_>) -> Flow {
        let Call { session, id, request } = call;
        if !core.settings.config.backend_admin_commands {
            let text = "ERR DEBUG is refused: set backend_admin_commands, or connect to a server";
            return core.reject(session, id, text);
        }
        if is_option(request.arg(1), b"object") && request.len() >= 3 {
            if is_reserved(request.arg(2)) {
                return core.refuse_reserved(session, id);
            }
            let slot = core.routes.slot(core.sessions[session].database, request.arg(2));
            return core.forward(call, slot);
        }
        self.ask_all(core, session, id, Work::Merge(Rule::Alike), &[request.bytes])
    }
}

fn refuse_inner(
    core: &mut Core,
    session: SessionId,
    id: CommandId,
    inner: &Request<'_>,
    error: LookupError,
) -> Flow {
    let text = error.text(inner);
    core.reject(session, id, &String::from_utf8_lossy(&text))
}
