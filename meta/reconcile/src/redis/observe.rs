//! Reads the state of a server, and keeps the leader's traces there in order.

use std::collections::BTreeMap;

use codis_conventions::copies::ADMITTED;
use codis_conventions::reserved::{ACKS_KEY, FENCE_KEY, RESERVED_KEYS, TICK_KEY};
use codis_conventions::server_errors::Condition;
use codis_problems::reason;
use codis_proto::admin::v1::ServerFacts;

use crate::redis::admission::process_of;
use crate::redis::commands::knows_all;
use crate::redis::config_file::{self, DUE, REWRITTEN, STARTED_AS_REPLICA};
use crate::redis::copies::Copies;
use crate::redis::marks::{COPIED, StoredMarks, V1_KEYS, numbers, raise_marks};
use crate::redis::password::Logins;
use crate::redis::servers::RedisServers;
use crate::redis::settings::{
    READ_ONLY, STALE_DATA, SUBSCRIBERS, SYNC_FILES, forget_login_of_master, renew_login,
};
use crate::redis::{CallError, CallResult, Client, Request, Value, request};
use crate::server::info;
use crate::server::problems::{
    DISKLESS, FINDINGS, Finding, REPLIES_MAX, SETTINGS, SUBSCRIBERS_DEFAULT,
};
use crate::server::versions;
use crate::server::{Marks, Observation, ServerError};

/// How long the status mentions that a configuration file was rewritten, in seconds.
const REWRITE_SHOWN_S: u64 = 3600;

impl RedisServers {
    pub(crate) async fn observe_once(&self, address: &str) -> Result<Observation, ServerError> {
        self.call(address, "INFO", async |mut connection| {
            self.look_at(&mut connection, address).await
        })
        .await
    }

    async fn look_at(&self, connection: &mut Client, address: &str) -> CallResult<Observation> {
        // The scripts below would hang, and with them all other calls on this connection.
        if process_of(connection).await?.shuts_down {
            return Err(std::io::Error::other(reason!(ShuttingDown {})).into());
        }
        // A server that wants a password answers more than ten arguments with a protocol error,
        // which would hide the reason. So some questions are two requests.
        let questions = [
            Copies::question(),
            request(&["INFO"]),
            raise_marks("", self.seal(), &COPIED.map(|key| (key, 0))),
            raise_marks("", self.seal(), &[(TICK_KEY, 0)]),
            request(&["GET", FENCE_KEY]),
            request(&["GET", ACKS_KEY]),
            request(&[&["EXISTS"], &RESERVED_KEYS[..]].concat()),
            request(&[&["EXISTS"], &V1_KEYS[..]].concat()),
            request(&["CLIENT", "GETNAME"]),
            request(&["COMMAND", "INFO", "slotsmgrttagone", "slotsrestore"]),
            request(&["DUMP", TICK_KEY]),
        ];
        let mut replies = connection.ask(&questions).await?;
        if matches!(replies.get(2), Some(Value::Error(why)) if Condition::MasterDown.is_in(why)) {
            STALE_DATA.apply(connection, self.seal(), address).await?;
            replies = connection.ask(&questions).await?;
        }
        let replies: [Value; 11] = replies.try_into().map_err(|_| CallError::odd())?;
        let [users, info, marks, tick, fence, acks, reserved, of_v1, name, codis, dump] = replies;
        if let Value::Error(text) = info {
            return Err(CallError::Refused(text));
        }
        let info = info.into_text();
        let mut facts = info::parse(&info);
        let has_tick_key = matches!(dump, Value::Bytes(_));
        let dump = match dump {
            // From Redis 7.0 on, a server without keys can show its format too.
            Value::Nil => connection.ask(&[request(&["FUNCTION", "DUMP"])]).await?.pop(),
            dump => Some(dump),
        };
        if let Some(format) = dump
            .and_then(Value::into_bytes)
            .as_deref()
            .and_then(codis_replication::payload::version)
        {
            facts.info.insert(versions::FORMAT.to_owned(), format.to_string());
        }
        // A server may begin or finish loading between two replies. Its data is then unknown.
        let has_loaded = facts.info.get("loading").is_none_or(|loading| loading == "0");
        let marks = numbers(marks).zip(numbers(tick)).filter(|_| has_loaded);
        let (keys, [tick]) = marks.unwrap_or_default();
        let mut held =
            StoredMarks::of(Copies::of(users, &info, self.seal()), keys, fence, &self.secret);
        // Only its keys show what data a replica has received.
        let [fence, order, _] = if held.copies.is_master { held.numbers() } else { keys };
        let (is_admitted, group) = (self.is_v1() || held.admitted().is_some(), held.fence().group);
        if marks.is_some() {
            if let Some(group) =
                held.admitted().filter(|_| held.copies.is_of_other_password(ADMITTED))
            {
                // The former password must no longer let anybody read the data as a replica.
                self.set_replica_user(connection, group).await?;
                renew_login(connection, &self.password).await?;
            }
            held.copy_keys(connection).await?;
            config_file::note_start(connection, &mut held.copies).await?;
        }
        self.add_settings(connection, address, &mut held, &mut facts).await?;
        let count = |reply: Value| reply.integer().and_then(|count| u64::try_from(count).ok());
        Ok(Observation {
            facts,
            marks: marks.map(|_| Marks { fence, order }),
            tick,
            has_foreign_tick: has_tick_key && tick == 0 && marks.is_some(),
            acks: count(acks).unwrap_or(0),
            is_admitted,
            group,
            reserved_keys: count(reserved).unwrap_or(0) + count(of_v1).unwrap_or(0),
            codis: knows_all(&codis),
            no_client: if let Value::Error(text) = name { Some(text) } else { None },
        })
    }

    /// Adds the settings that matter to `facts`, and the [`FINDINGS`]. An empty value is `""` in
    /// quotes, and settings that the server does not return are left out. Corrects the settings
    /// that can be corrected without harm.
    async fn add_settings(
        &self,
        connection: &mut Client,
        address: &str,
        held: &mut StoredMarks,
        facts: &mut ServerFacts,
    ) -> CallResult<()> {
        let has_reason = |(_, field, reason): &&(&str, &str, &str)| {
            facts.info.get(*field).is_some_and(|said| reason.is_empty() || said == reason)
        };
        let wanted = SETTINGS.iter().filter(has_reason);
        let mut questions: Vec<Request> =
            wanted.map(|(name, ..)| request(&["CONFIG", "GET", name])).collect();
        let count = questions.len();
        questions.extend(Logins::questions());
        let mut answers = connection.ask(&questions).await?;
        let logins = Logins::of(answers.split_off(count))?;
        let mut values: BTreeMap<String, String> =
            answers.into_iter().flat_map(Value::into_fields).collect();
        values
            .values_mut()
            .filter(|value| value.is_empty())
            .for_each(|value| value.push_str("\"\""));
        if values.get(REPLIES_MAX).is_some_and(|limits| limits.contains(SUBSCRIBERS_DEFAULT)) {
            SUBSCRIBERS.apply(connection, self.seal(), address).await?;
        }
        facts.info.extend(values);
        let (is_admitted, can_undo) = (held.admitted().is_some(), held.copies.are_kept());
        for (one, is_due) in
            [(READ_ONLY, is_admitted), (SYNC_FILES, can_undo && needs_no_file(facts))]
        {
            if is_due && facts.info.get(one.name).is_some_and(|value| value == one.found) {
                one.apply(connection, self.seal(), address).await?;
            }
        }
        if !info::never_saves(facts) {
            // Somebody wants a snapshot after all.
            SYNC_FILES.undo(connection, &mut held.copies).await?;
        }
        if logins.enforce(connection, (&self.password, self.seal()), address).await? {
            // This connection would hide that new ones are refused.
            return Err(CallError::Refused("NOAUTH it requires its password now".to_owned()));
        }
        let copies = &mut held.copies;
        let may_have_login = logins.has_leaders_login && copies.is_master && is_admitted;
        if may_have_login && forget_login_of_master(connection, &self.password).await? {
            // Release 0.2 left the login on new masters, and in their files.
            let rewritten = copies.set(REWRITTEN, copies.get(REWRITTEN).or(Some(0)));
            copies.write(connection, rewritten).await?;
        }
        let is_recent = |at: u64| at > 0 && copies.uptime_s < at + REWRITE_SHOWN_S;
        let started_as_replica = copies.get(STARTED_AS_REPLICA) == Some(1);
        let findings = [
            (Finding::StartedAsReplica, started_as_replica),
            (Finding::NoFile, started_as_replica && !copies.has_file),
            (Finding::NotAdmitted, copies.is_master && !is_admitted && !self.is_v1()),
            (Finding::NoUsers, !copies.are_kept() && !self.is_v1()),
            (Finding::NoConfig, !logins.has_config()),
            (Finding::PasswordOverridden, logins.is_overridden()),
            (Finding::FileOutdated, copies.get(DUE).is_some() && is_admitted),
            (Finding::FileRewritten, copies.get(REWRITTEN).is_some_and(is_recent)),
        ];
        let found = findings.into_iter().filter(|(_, holds)| *holds).map(|(one, _)| one.word());
        let found = found.collect::<Vec<_>>().join(",");
        if !found.is_empty() {
            facts.info.insert(FINDINGS.to_owned(), found);
        }
        Ok(())
    }
}

/// Whether nobody would miss a server's snapshot file after a sync. A master that syncs through its
/// disk would also remove the file from which it may have loaded its data.
fn needs_no_file(facts: &ServerFacts) -> bool {
    let is = |name: &str, value: &str| facts.info.get(name).is_some_and(|it| it == value);
    let has_loaded_none = facts.keys == 0 || is("rdb_last_load_keys_loaded", "0");
    info::never_saves(facts) && (facts.role != "master" || is(DISKLESS, "yes") || has_loaded_none)
}
