//! MONITOR: sends a line for every request that this proxy runs to each client that asked for it.
//!
//! While a client on any shard runs MONITOR, a flag on each session sends its requests through the
//! extra checks. So MONITOR costs nothing at other times. A line goes immediately to the monitoring
//! clients of its own shard. Once per turn, lines go to the other shards by way of the control
//! thread, which knows which shards have monitoring clients.

use crate::clients::{self, CutReason};
use crate::command::{self, CommandId, ids, is_option};
use crate::engine::core::{Call, Core, Flags, Flow};
use crate::engine::effect::Effect;
use crate::ids::SessionId;
use crate::resp::Request;
use std::collections::BTreeSet;
use std::io::Write;

/// How much of an argument is shown, in bytes.
const ARG_BYTES_MAX: usize = 64 * 1024;

/// Commands that may write indirectly. Servers do not report this in COMMAND.
const MAY_REPLICATE: [CommandId; 5] =
    [ids::EVAL, ids::EVALSHA, ids::FCALL, ids::PUBLISH, ids::SPUBLISH];

/// Shown instead of a password.
const REDACTED: &[u8] = b"(redacted)";

/// The clients that run MONITOR.
#[derive(Debug, Default)]
pub(crate) struct Monitors {
    /// Whether there is one on any shard.
    on: bool,
    /// Whether there is one on another shard.
    elsewhere: bool,
    /// Sessions of this shard.
    sessions: Vec<SessionId>,
    /// Lines that have not been sent to the other shards.
    lines: Vec<u8>,
}

impl Monitors {
    /// Whether any client runs MONITOR.
    #[inline]
    pub(crate) fn on(&self) -> bool {
        self.on
    }

    /// The state without the sessions of this shard.
    pub(crate) fn elsewhere_alone(&self) -> Self {
        Self { on: self.elsewhere, elsewhere: self.elsewhere, ..Self::default() }
    }
}

/// Whether an argument is part of the credentials of AUTH or HELLO.
fn is_secret(id: CommandId, request: &Request<'_>, arg: usize) -> bool {
    match id {
        ids::AUTH => arg > 0,
        ids::HELLO => {
            let names_auth = |at: usize| is_option(request.arg(at), b"AUTH");
            (2..arg).any(|at| at + 2 >= arg && names_auth(at))
        }
        _ => false,
    }
}

/// Appends an argument in Redis's format.
fn quote(line: &mut Vec<u8>, arg: &[u8]) {
    line.push(b'"');
    for &byte in &arg[..arg.len().min(ARG_BYTES_MAX)] {
        match byte {
            b'\\' | b'"' => line.extend_from_slice(&[b'\\', byte]),
            b'\n' => line.extend_from_slice(b"\\n"),
            b'\r' => line.extend_from_slice(b"\\r"),
            b'\t' => line.extend_from_slice(b"\\t"),
            7 => line.extend_from_slice(b"\\a"),
            8 => line.extend_from_slice(b"\\b"),
            b' '..=b'~' => line.push(byte),
            _ => {
                let _ = write!(line, "\\x{byte:02x}");
            }
        }
    }
    if arg.len() > ARG_BYTES_MAX {
        let _ = write!(line, "... ({} more bytes)", arg.len() - ARG_BYTES_MAX);
    }
    line.push(b'"');
}

impl Monitors {
    pub(crate) fn on_monitoring(&mut self, core: &mut Core, shards: &BTreeSet<usize>) {
        self.on = !shards.is_empty();
        self.elsewhere = shards.iter().any(|shard| *shard != core.shard);
        for (_, session) in core.sessions.iter_mut() {
            match self.on {
                true => session.flags.insert(Flags::MONITORED),
                false => session.flags.remove(Flags::MONITORED),
            }
        }
    }

    pub(crate) fn on_monitor_lines(&mut self, core: &mut Core, lines: &[u8]) {
        let monitors = std::mem::take(&mut self.sessions);
        for session in &monitors {
            if core.sessions[*session].flags.contains(Flags::REPLY_OFF) {
                continue;
            }
            core.push_to_session(*session, lines);
            let held = core.sessions.get(*session).map_or(0, |target| target.reply_bytes());
            if held > core.settings.monitor_output_bytes_max {
                core.cut(*session, CutReason::Output);
            }
        }
        self.sessions = monitors;
    }

    /// Handles the control thread's reply to MONITOR.
    pub(crate) fn on_monitor_answer(&mut self, core: &mut Core, session: SessionId, reply: &[u8]) {
        if self.sessions.contains(&session) {
            return;
        }
        if reply.starts_with(b"+") {
            self.sessions.push(session);
        } else {
            self.end_session(core, session);
        }
    }

    /// Ends MONITOR for a session that is closed or sent RESET.
    pub(crate) fn end_session(&mut self, core: &mut Core, session: SessionId) {
        let target = &mut core.sessions[session];
        if target.flags.contains(Flags::MONITOR) {
            target.flags.remove(Flags::MONITOR);
            core.effects.push(Effect::MonitorEnded { client: target.client });
            self.sessions.retain(|monitor| *monitor != session);
        }
    }

    /// Shows a request that has run.
    pub(crate) fn show_to_monitors(&mut self, core: &mut Core, call: Call<'_>, database: u16) {
        let Call { session, id, request } = call;
        let Some(target) = core.sessions.get(session) else { return };
        // A queued request was shown when it was queued. Scripts have the flag `skip_monitor` only
        // because Redis shows them before they run.
        if !self.on
            || id.command().flags.intersects(command::Flags::ADMIN)
            || target.flags.contains(Flags::REPLAYING)
        {
            return;
        }
        let mut line = Vec::with_capacity(request.bytes.len().min(ARG_BYTES_MAX) + 64);
        let (now, peer) = (core.unix_us(), clients::address(target.peer));
        // Writing to memory cannot fail.
        let _ = write!(line, "+{}.{:06} [{database} {peer}]", now / 1_000_000, now % 1_000_000);
        for arg in 0..request.len() {
            line.push(b' ');
            let shown = if is_secret(id, request, arg) { REDACTED } else { request.arg(arg) };
            quote(&mut line, shown);
        }
        line.extend_from_slice(b"\r\n");
        self.on_monitor_lines(core, &line);
        if self.elsewhere {
            self.lines.extend_from_slice(&line);
        }
    }

    /// Passes on the lines for the other shards.
    #[inline]
    pub(crate) fn send_monitor_lines(&mut self, core: &mut Core) {
        if !self.lines.is_empty() {
            let lines = std::mem::take(&mut self.lines);
            core.effects.push(Effect::Monitored { lines });
        }
    }
}

/// Refuses a command that a monitoring session may not run, with Redis's error text.
pub(crate) fn refuse_to_monitor(
    core: &mut Core,
    session: SessionId,
    id: CommandId,
) -> Option<Flow> {
    let keyspace = command::Flags::of(&[command::Flags::WRITE, command::Flags::READONLY]);
    let refused = id.command().flags.intersects(keyspace) || MAY_REPLICATE.contains(&id);
    refused.then(|| core.reject(session, id, "ERR Replica can't interact with the keyspace"))
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::resp::Span;

    #[test]
    fn an_argument_is_written_as_redis_writes_it() {
        let mut line = Vec::new();
        quote(&mut line, b"a \"b\"\\\r\n\t\x07\x08\x00\xff~");
        assert_eq!(line, br#""a \"b\"\\\r\n\t\a\b\x00\xff~""#);
    }

    #[test]
    fn a_long_argument_is_cut_and_says_so() {
        let mut line = Vec::new();
        quote(&mut line, &vec![b'a'; ARG_BYTES_MAX + 3]);
        assert!(line.ends_with(b"aa... (3 more bytes)\""));
    }

    #[test]
    fn credentials_are_hidden_at_any_position() {
        let secrets = |id, text: &'static str| {
            let words: Vec<&str> = text.split(' ').collect();
            let mut start = 0;
            let spans: Vec<Span> = words
                .iter()
                .map(|word| {
                    let span = Span { start, len: word.len() as u32 };
                    start += span.len + 1;
                    span
                })
                .collect();
            let request = Request::new(text.as_bytes(), &spans);
            let secret = (0..words.len()).filter(|arg| is_secret(id, &request, *arg));
            secret.map(|arg| words[arg]).collect::<Vec<_>>()
        };
        assert_eq!(secrets(ids::AUTH, "AUTH user pass"), ["user", "pass"]);
        assert_eq!(secrets(ids::HELLO, "HELLO 3 auth u p SETNAME n"), ["u", "p"]);
        assert_eq!(secrets(ids::HELLO, "HELLO 3 SETNAME n AUTH u p"), ["u", "p"]);
        assert!(secrets(ids::GET, "GET auth").is_empty());
    }
}
