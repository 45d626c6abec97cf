//! KEYS, DBSIZE and RANDOMKEY in their places in a transaction.
//!
//! A script stands in for each of them, to leave out the reserved keys. It runs on the server of a
//! whole database, or else on every server.

use crate::command::{CommandId, ids};
use crate::resp::{Request, encode, read, write};
use codis_conventions::reserved::{COPY_KEY, MARK_KEY, RESERVED_KEYS};

/// Its keys are the reserved ones. Its arguments are the key that counts the copies of a move, the
/// key that is among these counts, and the client's request.
const SCRIPT: &str = "\
local command, reserved, keys = ARGV[3]:upper(), {}, {}
for _, key in ipairs(KEYS) do reserved[key] = true end
if command == 'KEYS' then
  for _, key in ipairs(redis.call('KEYS', ARGV[4])) do
    if not reserved[key] then keys[#keys + 1] = key end
  end
  return keys
end
local count = redis.call('DBSIZE') - redis.call('EXISTS', unpack(KEYS))
local counts = redis.pcall('HVALS', ARGV[1])
if #counts > 0 then count = count + redis.call('EXISTS', ARGV[2]) end
for _, copies in ipairs(counts) do count = count - math.max(tonumber(copies) or 0, 0) end
if command == 'DBSIZE' then return math.max(count, 0) end
for _ = 1, count > 0 and 10000 or 0 do
  local key = redis.call('RANDOMKEY')
  if not reserved[key] then return key end
end
return false";

/// Whether a command lists or counts the keys of a database in one step.
pub(super) fn is_listing(id: CommandId) -> bool {
    matches!(id, ids::KEYS | ids::DBSIZE | ids::RANDOMKEY)
}

/// What the server runs for such a request.
pub(super) fn request_for(request: &Request<'_>) -> Vec<u8> {
    let count = RESERVED_KEYS.len().to_string();
    let mut words: Vec<&[u8]> = vec![b"EVAL", SCRIPT.as_bytes(), count.as_bytes()];
    words.extend(RESERVED_KEYS.iter().map(|key| key.as_bytes()));
    words.extend([COPY_KEY, MARK_KEY].map(str::as_bytes));
    words.extend((0..request.len()).map(|place| request.arg(place)));
    encode::request(&words)
}

/// One reply from those of all servers, none of which is an error. `is_own` says whether the server
/// with an index owns a key, and does not just have a copy.
pub(super) fn join(
    id: CommandId,
    mut replies: Vec<Vec<u8>>,
    is_own: impl Fn(usize, &[u8]) -> bool,
    random: &mut fastrand::Rng,
) -> Vec<u8> {
    match id {
        ids::DBSIZE => encode::integer(replies.iter().filter_map(|it| read::integer(it)).sum()),
        ids::KEYS => {
            let mut keys = Vec::new();
            for (server, reply) in replies.iter().enumerate() {
                let is_shown = |key: &&[u8]| read::text(key).is_some_and(|it| is_own(server, it));
                keys.extend(read::elements(reply).into_iter().flatten().filter(is_shown));
            }
            let mut joined = Vec::new();
            write::array(&mut joined, keys.len());
            joined.extend(keys.concat());
            joined
        }
        _ => {
            let drawn = (0..replies.len()).filter_map(|at| Some((at, read::text(&replies[at])?)));
            let (own, copies): (Vec<_>, Vec<_>) = drawn.partition(|(at, key)| is_own(*at, key));
            match random.choice(own) {
                Some((at, _)) => replies.swap_remove(at),
                None if copies.is_empty() => replies.swap_remove(0),
                None => encode::error("TRYAGAIN RANDOMKEY has found only copies of moving keys"),
            }
        }
    }
}
