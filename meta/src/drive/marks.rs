//! The numbers that the leader writes under reserved keys of servers. They never go back.

use super::redis::{CallError, CallResult, Client, Request, Value, request};

/// Raises each key to at least its argument, and returns the resulting numbers. All have the
/// format of the fence, see [`codis_conventions::fence`]. A value without a valid seal counts as 0,
/// and the next round of [`super::poll`] restores its number. With zeros as arguments, the script
/// only reads.
///
/// What stands behind the fence's seal, see [`super::let_in`], is preserved. The DEL is only
/// for servers that are out of memory: a script that has written may continue to write. Otherwise
/// the key keeps its access frequency, which protects it from LFU eviction.
const RAISE_SEALED: &str = "\
local held = {}
for i, key in ipairs(KEYS) do
  local value = redis.pcall('GET', key)
  if type(value) ~= 'string' then value = '' end
  local now, seal, rest = string.match(value, '^(%d+):(%x+)(.*)$')
  if not now or seal ~= redis.sha1hex(key .. now .. rest .. ARGV[1]) then now, rest = '0', '' end
  if tonumber(now) < tonumber(ARGV[i + 1]) then
    now = ARGV[i + 1]
    value = now .. ':' .. redis.sha1hex(key .. now .. rest .. ARGV[1]) .. rest
    if redis.pcall('SET', key, value).err then
      redis.call('DEL', key)
      redis.call('SET', key, value)
    end
  end
  held[i] = now
end
return held";

/// The same under cluster version 1, whose values are plain numbers. A sealed value shows that a
/// later version has begun, and is never replaced.
const RAISE_PLAIN: &str = "\
local held = {}
for i, key in ipairs(KEYS) do
  local value = redis.call('GET', key) or '0'
  local now = string.match(value, '^%d+') or '0'
  if tonumber(now) < tonumber(ARGV[i + 1]) then
    if string.find(value, '^%d+:%x+') then
      return redis.error_reply('ERR ' .. key .. ' is of a later cluster version')
    end
    now = ARGV[i + 1]
    redis.call('DEL', key)
    redis.call('SET', key, now)
  end
  held[i] = now
end
return held";

/// Removes what the moves of cluster version 1 keep on a master: its marks for MIGRATE, and
/// unfinished copies of large keys.
pub(super) const FORGET_V1: &str = "\
if redis.call('EXISTS', '__codis_clean__', '__codis_copies__') == 0 then return end
for _, entry in ipairs(redis.call('SMEMBERS', '__codis_copies__')) do
  local database, name = string.match(entry, '^(%d+) ({__codis_big__}:.*)$')
  if database then
    redis.call('SELECT', database)
    redis.call('DEL', name)
  end
end
redis.call('SELECT', 0)
redis.call('DEL', '__codis_clean__', '__codis_copies__')";

/// Removes all marks in the same step, before [`RAISE_SEALED`] writes those of this group.
pub(super) const TAKE_OVER: &str = "redis.call('DEL', unpack(KEYS))\n";

/// Calls [`RAISE_SEALED`] for some keys, or [`RAISE_PLAIN`] without a secret. The script `before`
/// runs first, in the same step.
pub(super) fn raise_marks(before: &str, secret: Option<&str>, marks: &[(&str, u64)]) -> Request {
    let script = format!("{before}{}", if secret.is_some() { RAISE_SEALED } else { RAISE_PLAIN });
    let mut parts = vec!["EVAL".to_owned(), script, marks.len().to_string()];
    parts.extend(marks.iter().map(|(key, _)| (*key).to_owned()));
    parts.push(secret.unwrap_or_default().to_owned());
    parts.extend(marks.iter().map(|(_, least)| least.to_string()));
    request(&parts)
}

/// Runs a script that writes reserved keys.
///
/// Scripts cannot write while the server has fewer replicas than `min-replicas-to-write`, or after
/// a snapshot has failed (`stop-writes-on-bgsave-error`). A new master has no replicas, because the
/// others follow it only later. So these settings are off while the script runs, and no client's
/// write can come in between.
pub(super) async fn write_marks(connection: &mut Client, script: &Request) -> CallResult<Value> {
    // The old name of `min-replicas-to-write`, which all releases know.
    const OFF: [(&str, &str); 2] =
        [("min-slaves-to-write", "0"), ("stop-writes-on-bgsave-error", "no")];
    let refused = match connection.call(script).await {
        // Before Redis 7.0, the error begins with other words.
        Err(CallError::Refused(why))
            if ["NOREPLICAS", "MISCONF"].iter().any(|w| why.contains(w)) =>
        {
            why
        }
        answer => return answer,
    };
    let mut all = Vec::new();
    let mut again = Vec::new();
    for (name, off) in OFF {
        let known = connection.call(&["CONFIG", "GET", name]).await?.into_texts().pop();
        let known = known.ok_or_else(|| CallError::Refused(refused.clone()))?;
        all.push(request(&["CONFIG", "SET", name, off]));
        again.push(request(&["CONFIG", "SET", name, &known]));
    }
    all.push(script.clone());
    all.extend(again);
    let replies = connection.transact(all).await?;
    replies.and_then(|replies| replies.into_iter().nth(OFF.len())).ok_or_else(CallError::odd)
}

/// The numbers that a script has returned. `None` for any other reply.
pub(super) fn numbers<const N: usize>(reply: Value) -> Option<[u64; N]> {
    let items = reply.into_items()?;
    let numbers = items.iter().map(|item| u64::try_from(item.integer()?).ok());
    numbers.collect::<Option<Vec<u64>>>()?.try_into().ok()
}
