//! The slow log of a shard.
//!
//! One slow request delays all others on its server, and their replies come together. The proxy
//! cannot tell which of them has caused that *stall*. So it logs a few of each kind, and counts the
//! others. Otherwise the victims would push the cause out of the log.

use crate::clients::SlowEntry;
use crate::command::CommandId;
use crate::engine::core::servers::health::may_take_long;
use crate::engine::core::{Core, InFlight, Kind};
use crate::ids::{BackendId, SessionId};
use crate::resp::request::strict_integer;
use crate::topology::Address;
use ahash::AHashMap;
use codis_conventions::reserved::is_reserved;
use std::collections::VecDeque;

/// Like Redis, log at most this many arguments...
const ARGS_MAX: usize = 32;
/// ...with at most this many bytes each.
const ARG_BYTES_MAX: usize = 128;

/// How many entries are included in the counters of a shard.
const NEWEST_MAX: usize = 32;

/// How many requests of one kind are logged per stall.
const OF_KIND_MAX: usize = 2;

/// Stands in place of the server if the cache for hot keys has answered.
const CACHE: &str = "cache (hot key)";

/// The newest slow requests, newest first.
#[derive(Debug, Default)]
pub(crate) struct Slowlog {
    entries: VecDeque<SlowEntry>,
    next_id: u64,
    /// The latest stall of each server.
    stalls: AHashMap<Address, Stall>,
}

/// A command, with its script if it runs one. `None` for all commands that cannot take long.
type RequestKind = Option<(CommandId, Vec<u8>)>;

#[derive(Debug)]
struct Stall {
    /// When its first and its latest reply came.
    ended_us: u64,
    latest_us: u64,
    /// The ids of its entries.
    logged: AHashMap<RequestKind, Vec<u64>>,
}

fn kind_of(id: CommandId, args: &[Vec<u8>]) -> RequestKind {
    let runs_script = ["eval", "fcall"].iter().any(|name| id.command().name.starts_with(name));
    let script = args.get(1).filter(|_| runs_script).cloned().unwrap_or_default();
    may_take_long(id).then_some((id, script))
}

/// Whether a request of a fan-out is the client's command, and not one that the proxy adds.
fn is_clients_own(id: CommandId, args: &[Vec<u8>]) -> bool {
    let name = id.command().name.split('|').next().unwrap_or_default();
    args.first().is_some_and(|first| first.eq_ignore_ascii_case(name.as_bytes()))
        && !args.iter().any(|arg| is_reserved(arg))
}

impl Slowlog {
    /// Adds a slow request to its stall. Returns whether it gets the next entry.
    fn admit(&mut self, core: &Core, server: &Address, kind: RequestKind, elapsed_us: u32) -> bool {
        let (now_us, slow_us) = (core.now_us, u64::from(core.settings.slow_us));
        let sent_us = now_us.saturating_sub(elapsed_us.into());
        let is_open = |stall: &Stall| now_us - stall.latest_us < slow_us;
        if !self.stalls.get(server).is_some_and(|it| is_open(it) && sent_us < it.ended_us) {
            self.stalls.retain(|other, stall| other != server && is_open(stall));
        }
        let new = || Stall { ended_us: now_us, latest_us: now_us, logged: AHashMap::new() };
        let stall = self.stalls.entry(Address::clone(server)).or_insert_with(new);
        stall.latest_us = now_us;
        let logged = stall.logged.entry(kind).or_default();
        let Some(last) = logged.get(OF_KIND_MAX - 1) else {
            logged.push(self.next_id);
            return true;
        };
        if let Some(entry) = self.entries.get_mut((self.next_id - 1 - last) as usize) {
            entry.others += 1;
        }
        false
    }

    /// A large reply has come, whose request may be slow by itself.
    pub(crate) fn end_stall(&mut self, server: &Address) {
        if !self.stalls.is_empty() {
            self.stalls.remove(server);
        }
    }

    fn push(&mut self, mut entry: SlowEntry, len_max: usize) {
        entry.id = self.next_id;
        self.next_id += 1;
        self.entries.push_front(entry);
        self.entries.truncate(len_max);
    }
}

/// The arguments of the request at the start of `bytes`, truncated. Arguments that are no longer
/// available are left out.
fn logged_args(bytes: &[u8]) -> Vec<Vec<u8>> {
    let mut rest = bytes;
    let Some(count) = take_number(&mut rest, b'*') else {
        return Vec::new();
    };
    let shown = if count > ARGS_MAX { ARGS_MAX - 1 } else { count };
    let mut args = Vec::with_capacity(shown + 1);
    for _ in 0..shown {
        let Some(len) = take_number(&mut rest, b'$') else {
            break;
        };
        let arg = &rest[..len.min(rest.len())];
        args.push(cut(arg, len));
        rest = rest.get(len + 2..).unwrap_or_default();
    }
    if count > ARGS_MAX {
        args.push(format!("... ({} more arguments)", count - shown).into_bytes());
    }
    args
}

fn cut(arg: &[u8], len: usize) -> Vec<u8> {
    if len <= ARG_BYTES_MAX {
        return arg.to_vec();
    }
    let mut text = arg[..ARG_BYTES_MAX.min(arg.len())].to_vec();
    text.extend_from_slice(format!("... ({} more bytes)", len - ARG_BYTES_MAX).as_bytes());
    text
}

fn take_number(bytes: &mut &[u8], kind: u8) -> Option<usize> {
    let text = bytes.strip_prefix(&[kind])?;
    let end = memchr::memchr(b'\r', text)?;
    let number = strict_integer(&text[..end])?;
    *bytes = text.get(end + 2..)?;
    usize::try_from(number).ok()
}

impl Slowlog {
    /// Logs a request that a backend took long to answer. Its arguments come from the sent bytes,
    /// which are kept until now.
    #[cold]
    pub(crate) fn log_slow(
        &mut self,
        core: &Core,
        backend: BackendId,
        entry: &InFlight,
        elapsed_us: u32,
        has_hot_key: bool,
    ) {
        if core.settings.config.slowlog_max_len == 0 {
            return;
        }
        let source = &core.backends[backend];
        let args = match source.piece_from(entry.offset()) {
            Some(bytes) => {
                logged_args(core.without_checks(entry.command, bytes).as_deref().unwrap_or(bytes))
            }
            None => vec![entry.command.command().name.as_bytes().to_vec()],
        };
        if matches!(entry.kind, Kind::Fan { .. }) && !is_clients_own(entry.command, &args)
            || !self.admit(core, &source.address, kind_of(entry.command, &args), elapsed_us)
        {
            return;
        }
        // The part of a split request that went to this server is logged like a request.
        let session = core.session_of(entry);
        let server = match has_hot_key {
            true => format!("{} (hot key)", source.address),
            false => source.address.to_string(),
        };
        self.add_slow(core, session, args, elapsed_us, server);
    }

    /// Logs a request that has waited long for the cache.
    pub(crate) fn log_slow_hit(
        &mut self,
        core: &Core,
        session: SessionId,
        request: &[u8],
        elapsed_us: u32,
    ) {
        if core.settings.config.slowlog_max_len > 0
            && self.admit(core, &Address::from(CACHE), None, elapsed_us)
        {
            self.add_slow(core, Some(session), logged_args(request), elapsed_us, CACHE.to_owned());
        }
    }

    fn add_slow(
        &mut self,
        core: &Core,
        session: Option<SessionId>,
        args: Vec<Vec<u8>>,
        elapsed_us: u32,
        backend: String,
    ) {
        let session = session.and_then(|session| core.sessions.get(session));
        let name = session.and_then(|session| Some(session.identity.as_ref()?.name.clone()));
        let peer = session.and_then(|session| session.peer);
        let slow = SlowEntry {
            id: 0,
            unix_time_s: core.unix_us().saturating_sub(u64::from(elapsed_us)) / 1_000_000,
            duration_us: u64::from(elapsed_us),
            args,
            addr: peer.map_or_else(String::new, |peer| peer.to_string()),
            name: name.unwrap_or_default(),
            user: session.map_or("", |session| core.users.get(session.user).name()).to_owned(),
            others: 0,
            backend,
        };
        self.push(slow, core.settings.config.slowlog_max_len);
    }

    pub(crate) fn all(&self) -> Vec<SlowEntry> {
        self.entries.iter().cloned().collect()
    }

    /// The newest entries.
    pub(super) fn newest(&self) -> Vec<SlowEntry> {
        self.entries.iter().take(NEWEST_MAX).cloned().collect()
    }

    pub(crate) fn reset(&mut self) {
        self.entries.clear();
        self.stalls.clear();
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::resp::write;

    #[test]
    fn arguments_are_cut_as_redis_cuts_them() {
        let long = b"v".repeat(200);
        let mut bytes = Vec::new();
        write::request(&mut bytes, &[b"SET", b"key", &long]);
        let args = logged_args(&bytes);
        assert_eq!(args[..2], [b"SET".to_vec(), b"key".to_vec()]);
        assert_eq!(args[2], [&long[..128], b"... (72 more bytes)"].concat());

        let many: Vec<&[u8]> = std::iter::repeat_n(&b"a"[..], 40).collect();
        bytes.clear();
        write::request(&mut bytes, &many);
        let args = logged_args(&bytes);
        assert_eq!(args.len(), 32);
        assert_eq!(args[31], b"... (9 more arguments)");
    }

    #[test]
    fn a_request_split_over_two_buffers_is_logged_as_far_as_the_first_one_goes() {
        let mut bytes = Vec::new();
        write::request(&mut bytes, &[b"SET", b"key", b"value"]);
        for end in 0..bytes.len() {
            assert!(logged_args(&bytes[..end]).len() <= 3);
        }
    }
}
