//! Reads the state of a server. Nothing here changes it.

use codis_conventions::reserved::{ACKS_KEY, RESERVED_KEYS, StandbyLabel, TICK_KEY, WAIT_KEY};
use codis_conventions::server_errors::Condition;
use codis_problems::reason;
use codis_replication::payload;
use codis_service::address::host_port;
use tokio::time::Instant;

use super::backlog;
use super::commands::knows_all;
use super::config_file::{self, DUE, REWRITTEN, STARTED_AS_REPLICA};
use super::copies::Copies;
use super::marks::{OLD_MOVE_KEYS, StoredMarks, number_in, why_hidden};
use super::password::Logins;
use super::saved_user::{NOT_UNDONE, Saves};
use super::servers::RedisServers;
use super::settings::SYNC_FILES;
use super::setup::Setup;
use super::stream::STOPPED;
use super::{CallError, CallResult, Client, Request, Value, request};
use crate::server::findings::Finding;
use crate::server::settings::Settings;
use crate::server::{Marks, Observation, ServerError};
use crate::timeouts::Wait;

/// How long the status mentions that a configuration file was rewritten, in seconds.
const REWRITE_SHOWN_S: u64 = 3600;

impl RedisServers {
    /// With `inspects`, the connection then keeps the server's [`Setup`].
    pub(super) async fn look_at(
        &self,
        address: &str,
        inspects: bool,
    ) -> Result<Observation, ServerError> {
        let (is_kept, began) = (self.has_kept(address), Instant::now());
        match self.look_once(address, inspects).await {
            // A restart breaks the kept connection. That says nothing about the server as it is
            // now.
            Err(ServerError::Silent { .. })
                if is_kept && began.elapsed() < Wait::Urgent.length() =>
            {
                self.look_once(address, inspects).await
            }
            seen => seen,
        }
    }

    async fn look_once(&self, address: &str, inspects: bool) -> Result<Observation, ServerError> {
        self.call(address, "INFO", async |mut connection| {
            let before = if inspects { Setup::questions(true) } else { Vec::new() };
            let (mut seen, held, replies) = self.read(&mut connection, before).await?;
            self.name_its_master(&mut seen);
            // It may just have loaded its data.
            self.prove(address, &mut connection).await?;
            if inspects && seen.marks.is_some() {
                let lasts = self.timeouts.contact(address).timeout(Wait::Usual.length());
                let setup = Setup::of(replies, held, &connection)?;
                connection.keep(Setup { kept_until: Some(Instant::now() + lasts), ..setup });
            }
            Ok(seen)
        })
        .await
    }

    /// While a master's name cannot be resolved, its replicas are given its last IP address. That
    /// counts as its name until the name server is back.
    fn name_its_master(&self, seen: &mut Observation) {
        let (names, told) = (self.dialer.names(), seen.master().unwrap_or_default());
        if names.fails(&told) {
            seen.findings.insert(Finding::MasterUnresolved);
        } else if let Some(name) = told.parse().ok().and_then(|it| names.failing_name_of(it)) {
            let host = host_port(&name).ok().map(|(host, _)| host.to_owned());
            seen.info.replication.master_host = host;
        }
    }

    /// Usually one round trip. It runs no script, which would hang while the server pauses writes.
    /// Also returns the marks, and the replies to the requests `before` its own.
    async fn read(
        &self,
        connection: &mut Client,
        before: Vec<Request>,
    ) -> CallResult<(Observation, StoredMarks, Vec<Value>)> {
        let [fence, order, mover] = StoredMarks::questions();
        // A server that wants a password answers more than ten arguments with a protocol error,
        // which would hide the reason. So some questions are two requests.
        let mut questions = vec![
            Copies::question(),
            request(&["INFO"]),
            fence,
            order,
            mover,
            request(&["GET", TICK_KEY]),
            request(&["GET", ACKS_KEY]),
            request(&[&["EXISTS"], &RESERVED_KEYS[..]].concat()),
            request(&[&["EXISTS"], &OLD_MOVE_KEYS[..]].concat()),
            request(&["CLIENT", "GETNAME"]),
            request(&["COMMAND", "INFO", "slotsmgrttagone", "slotsrestore"]),
            request(&["DUMP", TICK_KEY]),
            request(&["GET", WAIT_KEY]),
        ];
        let count = questions.len();
        questions.extend(Settings::names().map(|name| request(&["CONFIG", "GET", name])));
        questions.extend(Logins::questions().into_iter().chain([Saves::question()]));
        let asked = Instant::now();
        let mut of_before = connection.ask(&[&before[..], &questions].concat()).await?;
        let mut replies = of_before.split_off(before.len());
        let of_settings = replies.split_off(count);
        let label = replies.pop().and_then(|it| Some(StandbyLabel::parse(it.text()?)?.0));
        let replies: [Value; 12] = replies.try_into().map_err(|_| CallError::odd())?;
        let [users, info, fence, order, mover, tick, acks, reserved, old_keys, name, codis, dump] =
            replies;
        let mut seen = Observation::of_info(&codis_client::good(info)?.into_text());
        seen.clock.take_if(|_| asked.elapsed() > Wait::Usual.length());
        if seen.shuts_down() {
            return Err(std::io::Error::other(reason!(ShuttingDown {})).into());
        }
        let old_keys = old_keys.integer().and_then(|it| u64::try_from(it).ok()).unwrap_or(0);
        seen.findings.extend((old_keys > 0 && seen.is_master()).then_some(Finding::OldMoveKeys));
        let keys = [fence, order, mover];
        let hidden = keys.iter().find_map(why_hidden);
        if hidden.is_some_and(|why| Condition::MasterDown.is_in(why)) {
            seen.findings.insert(Finding::RefusesStaleReads);
        }
        let has_tick_key = matches!(dump, Value::Bytes(_));
        let dump = match dump {
            // From Redis 7.0 on, a server without keys can show its format too.
            Value::Nil => connection.ask(&[request(&["FUNCTION", "DUMP"])]).await?.pop(),
            dump => Some(dump),
        };
        // A server may begin or finish loading between two replies. Its data is then unknown.
        let tick = number_in(TICK_KEY, &tick, self.seal());
        let has_keys = hidden.is_none() && tick.is_some() && !seen.is_loading();
        let tick = tick.filter(|_| has_keys).unwrap_or(0);
        let keys = if has_keys { keys } else { [Value::Nil, Value::Nil, Value::Nil] };
        let held = StoredMarks::of(Copies::of(users, &seen.info, self.seal()), &keys, self);
        // Only its keys show what data a replica has received.
        let [fence, order, _] = if held.copies.is_master { held.numbers() } else { held.keys };
        let logins = note_settings(&mut seen, &held.copies, of_settings)?;
        note_sentinels(connection, &mut seen).await?;
        note_refused_writes(connection, &mut seen).await?;
        seen.findings.extend(self.findings(&held, &logins, has_keys));
        let count = |reply: Value| reply.integer().and_then(|count| u64::try_from(count).ok());
        let seen = Observation {
            peer: connection.peer(),
            dump_format: dump.and_then(Value::into_bytes).as_deref().and_then(payload::version),
            marks: has_keys.then_some(Marks { fence, order }),
            tick,
            has_foreign_tick: has_tick_key && tick == 0 && has_keys,
            acks: count(acks).unwrap_or(0),
            is_admitted: held.admitted().is_some(),
            group: held.fence().group,
            reserved_keys: count(reserved).unwrap_or(0) + old_keys,
            labels: [label, logins.label],
            backlog: backlog::recorded(&held.copies),
            codis: knows_all(&codis),
            no_client: if let Value::Error(text) = name { Some(text) } else { None },
            ..seen
        };
        Ok((seen, held, of_before))
    }

    /// `has_keys` says whether the server has shown the keys of its marks.
    fn findings(&self, held: &StoredMarks, logins: &Logins, has_keys: bool) -> Vec<Finding> {
        let (copies, is_admitted) = (&held.copies, held.admitted().is_some());
        let is_recent = |at: u64| at > 0 && copies.uptime_s < at + REWRITE_SHOWN_S;
        let started_as_replica = copies.get(STARTED_AS_REPLICA) == Some(1);
        let all = [
            (Finding::StartedAsReplica, started_as_replica),
            (Finding::NoFile, started_as_replica && !copies.has_file),
            (Finding::NotAdmitted, copies.is_master && !is_admitted),
            (Finding::NoUsers, !copies.are_kept()),
            (Finding::NoConfig, !logins.has_config()),
            (Finding::PasswordOverridden, logins.is_overridden()),
            (Finding::FileOutdated, copies.get(DUE).is_some() && is_admitted),
            (Finding::FileRewritten, copies.get(REWRITTEN).is_some_and(is_recent)),
            (Finding::UserStaysSaved, copies.get(NOT_UNDONE).is_some()),
            (Finding::CopiesOutdated, has_keys && !held.copy_requests().is_empty()),
            (Finding::StartUnknown, has_keys && config_file::is_start_unknown(copies)),
            (Finding::SyncFilesReplaced, copies.get(SYNC_FILES.mark).is_some()),
            (Finding::PasswordUnused, logins.unused(&self.password, copies.is_master).is_some()),
            (Finding::StreamStopped, copies.get(STOPPED).is_some()),
            (Finding::LeadersLogin, logins.has_leaders_login),
        ];
        all.into_iter().filter_map(|(finding, holds)| holds.then_some(finding)).collect()
    }
}

/// A master that refuses writes because of its disk refuses PING too.
async fn note_refused_writes(connection: &mut Client, seen: &mut Observation) -> CallResult<()> {
    if seen.has_failing_disk()
        && let [Value::Error(why)] = &connection.ask(&[request(&["PING"])]).await?[..]
        && Condition::CannotPersist.is_in(why)
    {
        seen.findings.insert(Finding::RefusesWrites);
    }
    Ok(())
}

/// Each sentinel subscribes to one channel of the servers that it watches.
async fn note_sentinels(connection: &mut Client, seen: &mut Observation) -> CallResult<()> {
    if seen.info.stats.channels > Some(0) {
        let question = request(&["PUBSUB", "NUMSUB", "__sentinel__:hello"]);
        if let [Value::Array(counts)] = &connection.ask(&[question]).await?[..]
            && let [_, Value::Integer(count)] = counts[..]
        {
            seen.sentinels = count.try_into().unwrap_or(0);
        }
    }
    Ok(())
}

/// Adds the settings that matter to `seen`, and returns those of logins.
fn note_settings(
    seen: &mut Observation,
    copies: &Copies,
    mut answers: Vec<Value>,
) -> CallResult<Logins> {
    let saves = answers.pop().filter(|_| copies.is_master && copies.are_kept());
    let logins = Logins::of(answers.split_off(Settings::names().count()))?;
    if let Some(saves) = saves.map(|reply| Saves::of(reply, &logins)) {
        let may_be_hidden = saves.was_reset && (copies.has_file || logins.has_acl_file);
        seen.findings.extend(saves.need_repair(copies).then_some(Finding::UserSaved));
        seen.findings.extend(may_be_hidden.then_some(Finding::SavesForgotten));
    }
    let wanted = Settings::wanted(&seen.info);
    let answers = Settings::names().zip(answers).filter(|(name, _)| wanted.contains(name));
    for (name, value) in answers.flat_map(|(_, answer)| answer.into_fields()) {
        seen.settings.add(&name, &value);
    }
    Ok(logins)
}
