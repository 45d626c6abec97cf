//! Moves keys from a source to a target with MIGRATE, as release 0.1 has begun to.
//!
//! Keys move by `move.lua`, in one atomic step on the source. MIGRATE replaces nothing: if the
//! target has a key, its copy is valid.
//!
//! If a MIGRATE times out, its RESTORE may still run later, after a client has deleted the key on
//! the target. So the script runs only while the source is *clean*: a hash there has its run id
//! under the target's address. The script removes that mark after a timeout. The leader writes it
//! again when it has killed the connections of earlier MIGRATEs on the target.

use codis_conventions::info::client_field;
use std::time::Duration;

use super::super::link::{CALL_MAX, Link};
use super::super::names::shown;
use super::super::settle;
use super::super::trouble::{Trouble, unfit};
use super::super::{Member, Mover, Servers};
use super::Migration;
use codis_client::{Net, Request, Value, request};

const MOVE: &str = concat!(include_str!("../size.lua"), include_str!("move.lua"));

/// Removes the source's copies of keys. If it arrives late, the source is not clean any more.
const REMOVE: &str = "\
redis.call('SELECT', 0)
local mark = redis.call('HGET', '__codis_clean__', ARGV[2])
redis.call('SELECT', ARGV[3])
if mark ~= ARGV[1] then return redis.error_reply('CODISUNCLEAN the source is not clean') end
local gone = redis.pcall('UNLINK', unpack(KEYS))
if type(gone) == 'table' then gone = redis.call('DEL', unpack(KEYS)) end
return gone";

const CLEAN_KEY: &str = "__codis_clean__";

/// Writes the mark. The HDEL comes first for a source that is out of memory.
const MARK: &str = "\
redis.call('HDEL', KEYS[1], ARGV[1])
return redis.call('HSET', KEYS[1], ARGV[1], ARGV[2])";

/// The last commands that the connection of a MIGRATE can have in CLIENT LIST.
const OF_MIGRATE: [&str; 6] = ["", "NULL", "auth", "select", "restore", "slotsrestore"];

/// The most keys in one step, and the bytes after which it takes no further key.
const STEP_KEYS_MAX: usize = 100;
const STEP_BYTES: u64 = 1 << 20;

/// How long the source waits for the target in an ordinary step, and in one with a large key. It
/// serves no client meanwhile.
const STEP_MAX: Duration = Duration::from_millis(500);
const LARGE_MAX: Duration = Duration::from_secs(30);

/// What the script answers for a key.
const THERE: [i64; 2] = [1, 2];
const LARGE: i64 = 3;
const FAILED: i64 = 4;
const NOT_TRIED: i64 = 5;

/// The connections to both masters.
pub(super) struct Way<'a, M, S, N: Net> {
    mover: &'a Mover<'a, M, S, N>,
    migration: &'a Migration,
    pub(super) source: Link<N::Connection>,
    target: Link<N::Connection>,
}

impl<'a, M: Member, S: Servers, N: Net> Way<'a, M, S, N> {
    pub(super) async fn open(
        mover: &'a Mover<'a, M, S, N>,
        migration: &'a Migration,
    ) -> Result<Self, Trouble> {
        let mut source = mover.open(&migration.source).await?;
        let mut target = mover.open(&migration.target).await?;
        source.refuse_same_server(&mut target).await?;
        Ok(Self { mover, migration, source, target })
    }

    /// Fails if the target may evict keys, which may be why an operator has paused the moves.
    pub(super) async fn refuse_evicting_target(&mut self) -> Result<(), Trouble> {
        let memory = self.target.info(&["memory"]).await?.memory;
        if memory.max_bytes == Some(0) || memory.policy.as_deref() == Some("noeviction") {
            return Ok(());
        }
        Err(unfit!(self.target, MayEvict {}))
    }

    /// Makes the source clean, unless it is.
    pub(super) async fn clean(&mut self) -> Result<(), Trouble> {
        let target = self.migration.target.address.as_str();
        let watch = vec![
            request(&["UNWATCH"]),
            request(&["WATCH", CLEAN_KEY]),
            request(&["HGET", CLEAN_KEY, target]),
        ];
        let held = self.source.all_well_in(0, watch, CALL_MAX).await?.pop();
        if held.as_ref().and_then(Value::text) == Some(self.source.run_id.as_str()) {
            return Ok(());
        }
        // A new connection is accepted after those of earlier MIGRATEs, so it finds them.
        let mut link = self.mover.open(&self.migration.target).await?;
        let list = link.text(&["CLIENT", "LIST"]).await?;
        let kill = |id| request(&["CLIENT", "KILL", "ID", id]);
        link.all_well(list.lines().filter_map(of_migrate).map(kill).collect()).await?;
        let mark = request(&["EVAL", MARK, "1", CLEAN_KEY, target, &self.source.run_id]);
        let write = vec![request(&["MULTI"]), mark, request(&["EXEC"])];
        let written = self.source.all_well_in(0, write, CALL_MAX).await?.pop();
        match written.and_then(Value::into_items).and_then(|mut items| items.pop()) {
            Some(Value::Error(why)) => Err(self.source.refused("the mark for MIGRATE", &why)),
            Some(_) => Ok(()),
            None => Err(Trouble::Stale),
        }
    }

    /// Moves keys of one database.
    pub(super) async fn move_keys(
        &mut self,
        database: u32,
        mut keys: Vec<Vec<u8>>,
    ) -> Result<(), Trouble> {
        let mut alone = Vec::new();
        while !keys.is_empty() {
            let some = keys.split_off(keys.len().saturating_sub(STEP_KEYS_MAX));
            let Some(results) = self.step(database, &some, false).await? else {
                alone.extend(some);
                continue;
            };
            for (key, result) in some.into_iter().zip(results) {
                match result {
                    LARGE => alone.push(key),
                    NOT_TRIED => keys.push(key),
                    _ => {}
                }
            }
        }
        for key in alone {
            let results = self.step(database, std::slice::from_ref(&key), true).await?;
            if results.is_some_and(|results| results == [LARGE]) {
                self.dump_and_restore(database, key).await?;
            }
        }
        Ok(())
    }

    /// Runs the script once. Returns its result for each key, or `None` if the source has become
    /// unclean, and was cleaned. Large keys move only with `any_size`, and then in one piece.
    async fn step(
        &mut self,
        database: u32,
        keys: &[Vec<u8>],
        any_size: bool,
    ) -> Result<Option<Vec<i64>>, Trouble> {
        let Migration { rules, target, .. } = self.migration;
        let (host, port) =
            (target.address.rsplit_once(':')).ok_or_else(|| unfit!(self.target, NoPort {}))?;
        let keeps_copy = settle::is_needed(rules, target);
        let (patience, large) = match any_size {
            true => (LARGE_MAX, u64::MAX.to_string()),
            false => (STEP_MAX, STEP_BYTES.to_string()),
        };
        let arguments = [
            self.source.run_id.as_str(),
            host.trim_matches(['[', ']']),
            port,
            &database.to_string(),
            &patience.as_millis().to_string(),
            if keeps_copy { "COPY" } else { "-" },
            &large,
            &large,
            &STEP_BYTES.to_string(),
            self.mover.password,
            &target.address,
        ];
        let script = vec![(database, eval(MOVE, keys, &arguments))];
        let answer = match self.source.ask(script, patience * 2 + CALL_MAX).await?.pop() {
            Some(Value::Error(why))
                if why.contains("CODISSEVERAL") || why.contains("CODISUNCLEAN") =>
            {
                return self.clean().await.map(|()| None);
            }
            Some(Value::Error(why)) => return Err(self.source.refused("MIGRATE", &why)),
            answer => answer.and_then(Value::into_items).unwrap_or_default(),
        };
        let results: Vec<i64> = answer.iter().take(keys.len()).filter_map(Value::integer).collect();
        if results.len() != keys.len() {
            return Err(unfit!(
                self.source,
                UnlikeRedis { command: codis_problems::Reason::quote("EVAL") }
            ));
        }
        if let Some(failed) = results.iter().position(|result| *result == FAILED) {
            let why = answer.last().and_then(Value::text).unwrap_or_default();
            let key = shown(&keys[failed]);
            return Err(unfit!(self.target, KeyRefused { key, error: why }));
        }
        if keeps_copy {
            let copied = keys.iter().zip(&results).filter(|(_, result)| THERE.contains(result));
            self.remove(database, copied.map(|(key, _)| key.clone()).collect()).await?;
        }
        Ok(Some(results))
    }

    /// Moves a key between servers of Codis 3.2 that the script must leave alone.
    async fn dump_and_restore(&mut self, database: u32, key: Vec<u8>) -> Result<(), Trouble> {
        let ask = |name: &str| vec![name.into(), key.clone()];
        let read = self.source.all_well_in(database, vec![ask("PTTL"), ask("DUMP")], LARGE_MAX);
        let mut read = read.await?;
        let Some(dump) = read.pop().and_then(Value::into_bytes) else { return Ok(()) };
        let left_ms = match read.pop().and_then(|left| left.integer()) {
            Some(left @ 0..) => left.max(1),
            _ => 0,
        };
        let restore = vec![b"RESTORE".to_vec(), key.clone(), left_ms.to_string().into(), dump];
        match self.target.ask(vec![(database, restore)], LARGE_MAX).await?.pop() {
            Some(Value::Error(why)) if !why.starts_with("BUSYKEY") => {
                Err(self.target.refused("RESTORE", &why))
            }
            _ => self.remove(database, vec![key]).await,
        }
    }

    /// Removes keys on the source when the target has stored them as safely as required.
    async fn remove(&mut self, database: u32, keys: Vec<Vec<u8>>) -> Result<(), Trouble> {
        if keys.is_empty() {
            return Ok(());
        }
        let Migration { rules, target, .. } = self.migration;
        self.mover.settle(&mut self.target, rules, target).await?;
        let arguments = [self.source.run_id.as_str(), &target.address, &database.to_string()];
        let script = vec![eval(REMOVE, &keys, &arguments)];
        self.source.all_well_in(database, script, LARGE_MAX).await.map(drop)
    }
}

fn eval(script: &str, keys: &[Vec<u8>], arguments: &[&str]) -> Request {
    [request(&["EVAL", script, &keys.len().to_string()]), keys.to_vec(), request(arguments)]
        .concat()
}

/// The id in a line of CLIENT LIST, if the connection may be that of a MIGRATE.
fn of_migrate(line: &str) -> Option<&str> {
    let is_unnamed = client_field(line, "name").is_none_or(str::is_empty);
    let last = client_field(line, "cmd").unwrap_or_default();
    (is_unnamed && OF_MIGRATE.contains(&last)).then(|| client_field(line, "id"))?
}
