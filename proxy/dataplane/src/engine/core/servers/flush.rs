//! The requests that remove all keys of a server, except the reserved keys that control write
//! access.
//!
//! The reserved keys keep deposed leaders, and proxies that were shut out, away from servers. They
//! must never be missing, not even for a moment. So each master flushes by a script that restores
//! them in the same atomic step, on the master and on its replicas.

use crate::command::{CommandId, FanOut};
use crate::engine::Effect;
use crate::engine::core::Core;
use crate::ids::SessionId;
use crate::resp::{Request, write};
use codis_conventions::reserved::KEPT_KEYS;
use codis_proto::meta::v1::Flush;

/// How many characters of a client's name are reported.
const NAME_CHARS_MAX: usize = 128;

/// Flushes and restores the reserved keys.
///
/// FLUSHALL also ends a running snapshot and replaces the last one, on replicas too. Where it is
/// renamed or forbidden, each database gets FLUSHDB, which backups recognise by a write to the last
/// reserved key. The script writes nothing before its flush, so any condition that forbids scripts
/// to write stops it before that. Once a script has written, it is no longer stopped when memory
/// runs out.
const SCRIPT: &str = "\
if redis.replicate_commands then redis.replicate_commands() end
if ARGV[1] == 'ALL' then redis.call('SELECT', '0') end
local kept = {}
for _, key in ipairs(KEYS) do
  local dump = redis.call('DUMP', key)
  if dump then kept[#kept + 1] = { key, dump, redis.call('PTTL', key) } end
end
local function flush(call, name)
  if ARGV[2] == '' then return call(name) else return call(name, ARGV[2]) end
end
if ARGV[1] ~= 'ALL' then
  flush(redis.call, 'FLUSHDB')
elseif flush(redis.pcall, 'FLUSHALL').err then
  for database in string.gmatch(redis.call('INFO', 'keyspace'), 'db(%d+):') do
    redis.call('SELECT', database)
    flush(redis.call, 'FLUSHDB')
  end
  redis.call('SELECT', '0')
  redis.call('SET', KEYS[#KEYS], 'FLUSHALL')
  redis.call('DEL', KEYS[#KEYS])
end
for _, entry in ipairs(kept) do
  redis.call('RESTORE', entry[1], math.max(entry[3], 0), entry[2])
end
return redis.status_reply('OK')";

fn flush_by_script(out: &mut Vec<u8>, scope: &[u8], mode: &[u8]) {
    let count = KEPT_KEYS.len().to_string();
    let mut words: Vec<&[u8]> = vec![b"EVAL", SCRIPT.as_bytes(), count.as_bytes()];
    words.extend(KEPT_KEYS.iter().map(|key| key.as_bytes()));
    words.extend([scope, mode]);
    write::request(out, &words);
}

impl Core {
    /// Reports that a session's flush is on its way to the servers.
    pub(crate) fn note_flush(&mut self, session: SessionId, (id, database): (CommandId, u16)) {
        let Some(target) = self.sessions.get(session) else { return };
        let name = target.identity.iter().flat_map(|identity| identity.name.chars());
        let flush = Flush {
            command: id.command().name.to_owned(),
            database: database.into(),
            client: target.peer.map_or_else(|| "unix socket".to_owned(), |peer| peer.to_string()),
            name: name.take(NAME_CHARS_MAX).collect(),
            proxy: String::new(),
            unix_ms: self.unix_us() / 1000,
        };
        self.effects.push(Effect::Flush(Box::new(flush)));
    }
}

/// The request to each master for `FLUSHDB [ASYNC|SYNC]` or `FLUSHALL [ASYNC|SYNC]` in this
/// database. `None` if its syntax is wrong.
pub(crate) fn flush_request(database: u16, what: FanOut, request: &Request<'_>) -> Option<Vec<u8>> {
    let mode: &[u8] = match request.len() {
        1 => b"",
        2 if request.arg(1).eq_ignore_ascii_case(b"async") => b"ASYNC",
        2 if request.arg(1).eq_ignore_ascii_case(b"sync") => b"SYNC",
        _ => return None,
    };
    let mut bytes = Vec::new();
    if what == FanOut::FlushDb && database != 0 {
        // This database has no reserved keys.
        let words: &[&[u8]] = if mode.is_empty() { &[b"FLUSHDB"] } else { &[b"FLUSHDB", mode] };
        write::request(&mut bytes, words);
    } else {
        let scope: &[u8] = if what == FanOut::FlushAll { b"ALL" } else { b"ONE" };
        flush_by_script(&mut bytes, scope, mode);
    }
    Some(bytes)
}
