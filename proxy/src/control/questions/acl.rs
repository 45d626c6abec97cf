//! `ACL SETUSER`, `DELUSER` and `LOG`, which concern all proxies. The shard has checked that the
//! client may run them.

use super::super::state::State;
use super::{Refusal, integer, is, reply, text};
use codis_dataplane::engine::{ACL_LOG_ENTRIES_MAX, AclLog};
use codis_dataplane::resp::{Protocol, write};
use codis_dataplane::users::User;
use codis_member::users::hashed;
use codis_proto::link::v1::{AclLogEntry, ReadAclLog};
use codis_proto::meta::v1::{UserEdit, UsersChange};
use std::time::{SystemTime, UNIX_EPOCH};

/// How many entries `ACL LOG` returns by default.
const COUNT_DEFAULT: u32 = 10;

/// `ACL SETUSER name [rule ...]`
pub(super) async fn set_user(
    state: &State,
    user: &str,
    options: &[Vec<u8>],
) -> Result<Vec<u8>, Refusal> {
    let (name, rules) = options.split_first().ok_or_else(Refusal::syntax)?;
    let name = String::from_utf8(name.clone()).ok();
    let rules: Option<Vec<String>> = rules.iter().map(|rule| hashed(rule)).collect();
    let (name, rules) = name.zip(rules).ok_or_else(|| {
        Refusal::err("names and patterns of users must be UTF-8: use ? or * for other bytes")
    })?;
    let edits = vec![UserEdit { name, rules, ..UserEdit::default() }];
    change(state, user, UsersChange { edits, remove: Vec::new() }).await.map(|_| reply::ok())
}

/// `ACL DELUSER name ...`
pub(super) async fn del_user(
    state: &State,
    user: &str,
    names: &[Vec<u8>],
) -> Result<Vec<u8>, Refusal> {
    let remove = names.iter().map(|name| text(name)).collect();
    let removed = change(state, user, UsersChange { remove, edits: Vec::new() }).await?;
    Ok(reply::integer(removed.into()))
}

async fn change(state: &State, user: &str, change: UsersChange) -> Result<u32, Refusal> {
    codis_state::users::check_request(&change).map_err(Refusal::err)?;
    let setter = state.setter.as_ref().ok_or_else(|| {
        Refusal::err("this proxy has no metadata group to store users: edit [[users]] in its file")
    })?;
    let operator = super::operator(state, user);
    let is_removed =
        |it: &&User| it.is_central() && change.remove.iter().any(|name| name == it.name());
    let known = state.users().iter().filter(is_removed).count() as u32;
    setter.change_users(change, operator, known).await.map_err(Refusal::err)
}

/// `ACL LOG [count | RESET]`
pub(super) async fn log(
    state: &State,
    options: &[Vec<u8>],
    protocol: Protocol,
) -> Result<Vec<u8>, Refusal> {
    let read = match options {
        [] => ReadAclLog { count: COUNT_DEFAULT, reset: false },
        [word] if is(word, "reset") => ReadAclLog { count: 0, reset: true },
        [count] => {
            let count = integer(count);
            let count =
                count.ok_or_else(|| Refusal::err("value is not an integer or out of range"))?;
            ReadAclLog { count: count.clamp(0, ACL_LOG_ENTRIES_MAX as i64) as u32, reset: false }
        }
        _ => {
            let text = "unknown subcommand or wrong number of arguments for 'LOG'. Try ACL HELP.";
            return Err(Refusal::err(text));
        }
    };
    let of_all = match &state.setter {
        Some(setter) => setter.acl_log(read).await.map_err(Refusal::err)?,
        None => None,
    };
    let entries = match of_all {
        Some(entries) => AclLog::merged(entries, read.count),
        None => state.shards.acl_log(read).await?,
    };
    if read.reset {
        return Ok(reply::ok());
    }
    let mut out = Vec::new();
    write::array(&mut out, entries.len());
    entries.iter().for_each(|entry| push_entry(&mut out, entry, protocol));
    Ok(out)
}

/// Appends an entry with the ten fields of Redis 7.2.
fn push_entry(out: &mut Vec<u8>, entry: &AclLogEntry, protocol: Protocol) {
    let number = |out: &mut Vec<u8>, name: &str, value: u64| {
        write::bulk(out, name.as_bytes());
        write::integer(out, value as i64);
    };
    let text = |out: &mut Vec<u8>, name: &str, value: &[u8]| {
        write::bulk(out, name.as_bytes());
        write::bulk(out, value);
    };
    let now_ms =
        SystemTime::now().duration_since(UNIX_EPOCH).unwrap_or_default().as_millis() as u64;
    let age_s = (now_ms.saturating_sub(entry.updated_unix_us / 1000) as f64 / 1e3).to_string();
    write::map(out, protocol, 10);
    number(out, "count", entry.count);
    text(out, "reason", entry.reason.as_bytes());
    text(out, "context", entry.context.as_bytes());
    text(out, "object", &entry.object);
    text(out, "username", &entry.username);
    write::bulk(out, b"age-seconds");
    match protocol {
        Protocol::Resp2 => write::bulk(out, age_s.as_bytes()),
        Protocol::Resp3 => out.extend_from_slice(format!(",{age_s}\r\n").as_bytes()),
    }
    text(out, "client-info", entry.client_info.as_bytes());
    // Proxies share no counter, but their clocks also give a number that grows.
    number(out, "entry-id", entry.created_unix_us);
    number(out, "timestamp-created", entry.created_unix_us / 1000);
    number(out, "timestamp-last-updated", entry.updated_unix_us / 1000);
}
