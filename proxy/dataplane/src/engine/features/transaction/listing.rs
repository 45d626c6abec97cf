//! KEYS, DBSIZE and RANDOMKEY in their places in a transaction.
//!
//! That is possible in a whole database, because one server has all its keys. A script stands in
//! for each of them, to leave out the reserved keys.

use crate::command::{CommandId, ids};
use crate::resp::{Request, encode};
use codis_conventions::reserved::RESERVED_KEYS;

/// Its keys are the reserved ones, and its arguments the client's request.
const SCRIPT: &str = "\
local command, reserved, keys = ARGV[1]:upper(), {}, {}
for _, key in ipairs(KEYS) do reserved[key] = true end
if command == 'KEYS' then
  for _, key in ipairs(redis.call('KEYS', ARGV[2])) do
    if not reserved[key] then keys[#keys + 1] = key end
  end
  return keys
end
local count = redis.call('DBSIZE') - redis.call('EXISTS', unpack(KEYS))
if command == 'DBSIZE' then return count end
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
    words.extend((0..request.len()).map(|place| request.arg(place)));
    encode::request(&words)
}
