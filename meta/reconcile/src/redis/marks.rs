//! The numbers that the leader writes under reserved keys of servers. They never go back.
//!
//! The fence, the order and the mark of moves also have [`Copies`], which a server cannot evict or
//! flush. A copy is written before its key. The keys remain, because transactions watch them,
//! replicas inherit them, and older proxies and servers know nothing else.

use codis_client::good;
use codis_conventions::copies::ADMITTED;
use codis_conventions::fence::{self, Fence};
use codis_conventions::reserved::{FENCE_KEY, MOVER_KEY, ORDER_KEY};
use codis_conventions::server_errors::Condition;

use crate::redis::copies::Copies;
use crate::redis::servers::RedisServers;
use crate::redis::settings::{DISK_NEEDED, REPLICAS_NEEDED, lift, transact_even_if_full};
use crate::redis::{CallError, CallResult, Client, Request, Value, request};
use crate::server::Marks;

/// Raises each key to at least its argument, and returns the resulting numbers. All have the
/// format of the fence, see [`codis_conventions::fence`]. A value without a valid seal counts as 0,
/// and the next round of [`crate::poll`] restores its number.
///
/// What stands behind the fence's seal, see [`crate::redis::admission`], is preserved. The DEL is
/// only for servers that are out of memory: a script that has written may continue to write.
/// Otherwise the key keeps its access frequency, which protects it from LFU eviction.
const RAISE: &str = "\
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

/// Writes the last argument, a run id and a group, beside the fence, and raises the fence. It runs
/// before [`RAISE`], with the same arguments.
const LET_IN: &str = "\
local value = redis.pcall('GET', KEYS[1])
if type(value) ~= 'string' then value = '' end
local now, seal, rest = string.match(value, '^(%d+):(%x+)(.*)$')
if not now or seal ~= redis.sha1hex(KEYS[1] .. now .. rest .. ARGV[1]) then now = '0' end
if tonumber(now) < tonumber(ARGV[2]) then now = ARGV[2] end
redis.call('DEL', KEYS[1])
seal = redis.sha1hex(KEYS[1] .. now .. ARGV[#ARGV] .. ARGV[1])
redis.call('SET', KEYS[1], now .. ':' .. seal .. ARGV[#ARGV])
";

/// The marks that have copies.
pub(crate) const COPIED: [&str; 3] = [FENCE_KEY, ORDER_KEY, MOVER_KEY];

/// The marks of a server, from its keys and their copies.
#[derive(Debug)]
pub(crate) struct StoredMarks {
    pub(crate) copies: Copies,
    /// The numbers under the keys of [`COPIED`]; 0 for a key that is missing.
    pub(crate) keys: [u64; 3],
    /// The run id and the group beside the fence in its key; empty and 0 if there are none.
    beside: (String, u32),
}

impl StoredMarks {
    /// The requests for the keys of [`COPIED`]. A server that pauses writes would run no script.
    pub(crate) fn questions() -> [Request; 3] {
        COPIED.map(|key| request(&["GET", key]))
    }

    /// From the copies, and the replies to [`Self::questions`]. A key that is hidden counts as 0.
    pub(crate) fn of(copies: Copies, replies: &[Value; 3], servers: &RedisServers) -> Self {
        let number = |at: usize| number_in(COPIED[at], &replies[at], servers.seal()).unwrap_or(0);
        let fence = Fence::parse(FENCE_KEY, replies[0].text().unwrap_or_default(), &servers.secret);
        let beside = fence.map(|fence| (fence.run.to_owned(), fence.group)).unwrap_or_default();
        Self { copies, keys: std::array::from_fn(number), beside }
    }

    /// Asks a server.
    pub(crate) async fn read(connection: &mut Client, servers: &RedisServers) -> CallResult<Self> {
        Ok(Self::read_after(connection, servers, Vec::new()).await?.0)
    }

    /// The same in one pipeline with requests `before` it. Also returns their replies.
    pub(crate) async fn read_after(
        connection: &mut Client,
        servers: &RedisServers,
        before: Vec<Request>,
    ) -> CallResult<(Self, Vec<Value>)> {
        let (count, keys) = (before.len(), Self::questions().into());
        let (copies, mut replies) =
            Copies::read_between(connection, servers.seal(), before, keys).await?;
        let keys: [Value; 3] = replies.split_off(count).try_into().map_err(|_| CallError::odd())?;
        match keys.iter().find_map(why_hidden) {
            Some(why) => Err(CallError::Refused(why.to_owned())),
            None => Ok((Self::of(copies, &keys, servers), replies)),
        }
    }

    /// The numbers of [`COPIED`]. A replica's keys overrule its copies, because a takeover of its
    /// master lowers them.
    pub(crate) fn numbers(&self) -> [u64; 3] {
        std::array::from_fn(|place| match self.keys[place] {
            key if key > 0 && !self.copies.is_master => key,
            key => key.max(self.copies.get(COPIED[place]).unwrap_or(0)),
        })
    }

    /// The fence, with the run that is admitted and its group.
    pub(crate) fn fence(&self) -> Fence<'_> {
        let key = Fence { epoch: self.keys[0], run: &self.beside.0, group: self.beside.1 };
        self.copies.fence().with_key(Some(key), &self.copies.run)
    }

    /// The group for which the present run is admitted, if it is.
    pub(crate) fn admitted(&self) -> Option<u32> {
        let fence = self.fence();
        (!fence.run.is_empty() && fence.run == self.copies.run).then_some(fence.group)
    }

    /// The requests that make the copies agree with the keys. So they appear after an upgrade, a
    /// restart and ACL LOAD, and on replicas.
    pub(crate) fn copy_requests(&self) -> Vec<Request> {
        let mut requests = Vec::new();
        for (name, number) in COPIED.into_iter().zip(self.numbers()) {
            requests.extend(self.copies.set(name, (number > 0).then_some(number)));
        }
        let admitted = self.admitted().filter(|_| self.copies.is_master);
        requests.extend(self.copies.set(ADMITTED, admitted.map(u64::from)));
        requests.extend(self.copies.remove_void());
        requests
    }

    /// Writes the keys again that an admitted master has lost.
    pub(crate) async fn restore_keys(
        &self,
        connection: &mut Client,
        secret: &str,
    ) -> CallResult<()> {
        let Some(group) = self.admitted().filter(|_| self.copies.is_master) else { return Ok(()) };
        let numbers = self.numbers();
        if self.beside.0.is_empty() {
            let marks = Marks { fence: numbers[0], order: 0 };
            write_marks(connection, &self.admission(group, marks, secret)).await?;
        }
        if numbers != self.keys {
            let marks: Vec<_> = COPIED.into_iter().zip(numbers).collect();
            write_marks(connection, &raise_marks("", secret, &marks)).await?;
        }
        Ok(())
    }

    /// Admits the present run for `group`, and raises the marks. Returns the resulting order. The
    /// requests `before` go in the same pipeline, and may fail.
    pub(crate) async fn admit(
        &mut self,
        connection: &mut Client,
        mut before: Vec<Request>,
        (group, least): (u32, Marks),
        secret: &str,
    ) -> CallResult<u64> {
        let [fence, order, _] = self.numbers();
        let mut marks = Marks { fence: fence.max(least.fence), order: 0 };
        if self.copies.is_master {
            marks.order = order.max(least.order);
            before.extend(self.copies.raise(FENCE_KEY, marks.fence));
            before.extend(self.copies.raise(ORDER_KEY, marks.order));
            before.extend(self.copies.set(ADMITTED, Some(group.into())));
        }
        let script = self.admission(group, marks, secret);
        // If the server refuses, the keys of old moves only take up space.
        let scripts = vec![request(&["EVAL", FORGET_OLD_MOVES, "0"]), script.clone()];
        let reply = self.copies.write_before(connection, before, scripts).await?.pop();
        let held = numbers(insist(connection, &script, reply).await?);
        held.map(|[_, order]| order).ok_or_else(CallError::odd)
    }

    fn admission(&self, group: u32, marks: Marks, secret: &str) -> Request {
        let marks = [(FENCE_KEY, marks.fence.max(1)), (ORDER_KEY, marks.order)];
        let mut script = raise_marks(LET_IN, secret, &marks);
        script.extend(request(&[fence::rest(&self.copies.run, group)]));
        script
    }
}

/// The error with which a server hides a mark. A client's script can give the key any type.
pub(crate) fn why_hidden(reply: &Value) -> Option<&str> {
    match reply {
        Value::Error(why) if !why.starts_with("WRONGTYPE") => Some(why),
        _ => None,
    }
}

/// The number in the reply to GET of a mark, as [`raise_marks`] reads it. `None` if it is hidden.
pub(crate) fn number_in(key: &str, reply: &Value, secret: &str) -> Option<u64> {
    let text = reply.text().unwrap_or_default();
    let number = Fence::parse(key, text, secret).map(|mark| mark.epoch);
    why_hidden(reply).is_none().then(|| number.unwrap_or(0))
}

/// Requests that must run after marks are raised.
#[derive(Debug, Default)]
pub(crate) struct Sequel {
    pub(crate) requests: Vec<Request>,
    /// What undoes them if they have run too early, because the server has refused the marks.
    pub(crate) undo: Vec<Request>,
}

/// Raises marks of a master, and their copies, to at least these numbers. Returns the resulting
/// numbers, and the replies to the sequel. Usually all of that is one pipeline.
pub(crate) async fn raise<const N: usize>(
    connection: &mut Client,
    copies: &mut Copies,
    mut marks: [(&str, u64); N],
    sequel: Sequel,
) -> CallResult<([u64; N], Vec<Value>)> {
    // A replica must have only the marks of its master, even if it is writable.
    if !copies.is_master {
        let replies = connection.ask(&marks.map(|(key, _)| request(&["GET", key]))).await?;
        if let Some(why) = replies.iter().find_map(why_hidden) {
            return Err(CallError::Refused(why.to_owned()));
        }
        let number = |at: usize| number_in(marks[at].0, &replies[at], copies.seal()).unwrap_or(0);
        let held: [u64; N] = std::array::from_fn(number);
        return match held.iter().zip(marks).all(|(held, (_, least))| *held >= least) {
            true => Ok((held, connection.ask(&sequel.requests).await?)),
            false => Err(CallError::Refused("READONLY it is a replica".to_owned())),
        };
    }
    let requests = marks.iter().flat_map(|(name, least)| copies.raise(name, *least)).collect();
    for (name, least) in &mut marks {
        *least = copies.get(name).unwrap_or(0).max(*least);
    }
    let script = raise_marks("", copies.seal(), &marks);
    let after = [std::slice::from_ref(&script), &sequel.requests].concat();
    let mut replies = copies.write_before(connection, requests, after).await?;
    let reply = replies.remove(0);
    if let Some(held) = numbers(reply.clone()) {
        return Ok((held, replies));
    }
    connection.ask(&sequel.undo).await?;
    let held = match insist(connection, &script, Some(reply)).await {
        // Its disk is full. The keys follow when it can write again.
        Err(CallError::Refused(why))
            if Condition::CannotPersist.is_in(&why) && copies.are_kept() =>
        {
            marks.map(|(_, least)| least)
        }
        held => numbers(held?).ok_or_else(CallError::odd)?,
    };
    Ok((held, connection.ask(&sequel.requests).await?))
}

/// The keys in which the moves of release 0.1 have kept their state. Old snapshots have them.
pub(crate) const OLD_MOVE_KEYS: [&str; 2] = ["__codis_clean__", "__codis_copies__"];

/// Removes what the moves of release 0.1 have kept on a master: its marks for MIGRATE, and
/// unfinished copies of large keys.
pub(crate) const FORGET_OLD_MOVES: &str = "\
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

/// Removes all marks in the same step, before [`RAISE`] writes those of this group.
pub(crate) const TAKE_OVER: &str = "redis.call('DEL', unpack(KEYS))\n";

/// Calls [`RAISE`] for some keys. The script `before` runs first, in the same step.
pub(crate) fn raise_marks(before: &str, secret: &str, marks: &[(&str, u64)]) -> Request {
    let script = format!("{before}{RAISE}");
    let mut parts = vec!["EVAL".to_owned(), script, marks.len().to_string()];
    parts.extend(marks.iter().map(|(key, _)| (*key).to_owned()));
    parts.push(secret.to_owned());
    parts.extend(marks.iter().map(|(_, least)| least.to_string()));
    request(&parts)
}

/// Runs a script that writes reserved keys.
pub(crate) async fn write_marks(connection: &mut Client, script: &Request) -> CallResult<Value> {
    let reply = connection.ask(std::slice::from_ref(script)).await?.pop();
    insist(connection, script, reply).await
}

/// The result of such a script, whose first run has got this reply.
///
/// Scripts cannot write while the server has fewer replicas than `min-replicas-to-write`, or after
/// a snapshot has failed (`stop-writes-on-bgsave-error`). A new master has no replicas, because the
/// others follow it only later. So the script then runs again while these settings are off, and no
/// client's write can come in between.
pub(crate) async fn insist(
    connection: &mut Client,
    script: &Request,
    reply: Option<Value>,
) -> CallResult<Value> {
    let refused = match good(reply.ok_or_else(CallError::odd)?) {
        Err(CallError::Refused(why))
            if Condition::NoReplicas.is_in(&why) || Condition::CannotPersist.is_in(&why) =>
        {
            why
        }
        answer => return answer,
    };
    let lifted = lift(connection, &[REPLICAS_NEEDED, DISK_NEEDED]).await?;
    let (off, again) = lifted.ok_or(CallError::Refused(refused))?;
    let place = off.len();
    let replies = transact_even_if_full(connection, [off, vec![script.clone()], again].concat());
    replies.await?.and_then(|replies| replies.into_iter().nth(place)).ok_or_else(CallError::odd)
}

/// The numbers that a script has returned. `None` for any other reply.
pub(crate) fn numbers<const N: usize>(reply: Value) -> Option<[u64; N]> {
    let items = reply.into_items()?;
    let numbers = items.iter().map(|item| u64::try_from(item.integer()?).ok());
    numbers.collect::<Option<Vec<u64>>>()?.try_into().ok()
}
