//! The commands that a server must neither rename nor forbid.

use codis_conventions::server_errors::Condition;
use codis_problems::{Problem, problem};

use super::{CallError, CallResult, Client, Request, Value, request};
use crate::Unfit;

const ALWAYS: &str = "proxies and the leader need";
const REPLICATION: &str = "replicas and slot moves need";
const MOVES: &str = "slot moves need";

/// The commands without which a server is refused, with valid arguments, and who needs them.
/// REPLICAOF stands for SLAVEOF on servers that have only that.
const NEEDED: [(&str, &str, &str); 21] = [
    ("CLIENT SETNAME", "a", ALWAYS),
    ("CLIENT LIST", "", ALWAYS),
    ("CLIENT KILL", "ID 0", ALWAYS),
    ("INFO", "", ALWAYS),
    ("PING", "", ALWAYS),
    ("SELECT", "0", ALWAYS),
    ("EVAL", "return 0", ALWAYS),
    ("GET", KEY, ALWAYS),
    ("SET", "__codis_fence__ a", ALWAYS),
    ("DEL", KEY, ALWAYS),
    ("EXISTS", KEY, ALWAYS),
    ("REPLICAOF", "NO ONE", "failovers and syncs need"),
    ("PSYNC", "? -1", REPLICATION),
    ("REPLCONF", "capa eof", REPLICATION),
    ("SCAN", "0", MOVES),
    ("TYPE", KEY, MOVES),
    ("PTTL", KEY, MOVES),
    ("DUMP", KEY, MOVES),
    ("RESTORE", "__codis_fence__ 0 a", MOVES),
    ("HSET", "__codis_fence__ a a", MOVES),
    ("PEXPIRE", "__codis_fence__ 1", MOVES),
];

/// The commands without which a guarantee is lost. CONFIG and ACL are reported for as long as they
/// are missing, see [`crate::server::problems`].
const WANTED: [(&str, &str, Lack); 3] = [
    ("WAIT", "0 0", |server| problem!(WaitMissing { server })),
    ("BGSAVE", "", |server| problem!(BgsaveMissing { server })),
    ("SCRIPT KILL", "", |server| problem!(ScriptKillMissing { server })),
];

/// Makes the problem of the server that lacks a command.
type Lack = fn(&str) -> Problem;

const KEY: &str = codis_conventions::reserved::FENCE_KEY;

/// Whether a reply says that the command is renamed or forbidden.
fn is_missing(reply: &Value) -> bool {
    matches!(reply, Value::Error(why) if Condition::UnknownCommand.is_in(why) || why.contains("NOPERM"))
}

/// The refusal of a server that lacks a command.
fn refusal(address: &str, (command, who): (&'static str, &'static str)) -> Unfit {
    Unfit::CommandMissing { server: address.to_owned(), command, who }
}

/// Checks the commands of the server at `address`, whose name for REPLICAOF is `replicaof`. Returns
/// a note for each guarantee that it loses, or why it cannot be used.
///
/// No command runs. They are queued in a transaction, which ends with the connection.
pub(crate) async fn check(
    mut connection: Client,
    address: &str,
    replicaof: &str,
) -> CallResult<Result<Vec<Problem>, Unfit>> {
    // From Redis 7.0 on, a transaction refuses PSYNC before it checks the permission.
    let user = if connection.user().is_empty() { "default" } else { connection.user() };
    let dry = connection.ask(&[request(&["ACL", "DRYRUN", user, "PSYNC", "?", "-1"])]).await?;
    if dry.first().and_then(Value::text).is_some_and(|said| said.contains("no permissions")) {
        return Ok(Err(refusal(address, ("PSYNC", REPLICATION))));
    }
    let frame = [request(&["EXEC"]), request(&["WATCH", KEY]), request(&["MULTI"])];
    let replies = connection.ask(&frame).await?;
    if let Some(place) = replies.iter().position(is_missing) {
        return Ok(Err(refusal(address, (["EXEC", "WATCH", "MULTI"][place], ALWAYS))));
    }
    if let Some(Value::Error(why)) = replies.last() {
        return Err(CallError::Refused(why.clone()));
    }
    let probe = |(command, arguments): (&str, &str)| -> Request {
        let command = if command == "REPLICAOF" { replicaof } else { command };
        request(&command.split(' ').chain(arguments.split_whitespace()).collect::<Vec<_>>())
    };
    let all = NEEDED.map(|it| (it.0, it.1)).into_iter().chain(WANTED.map(|it| (it.0, it.1)));
    let probes: Vec<Request> = all.map(probe).collect();
    let replies = connection.ask(&probes).await?;
    let (needed, wanted) = replies.split_at(NEEDED.len());
    if let Some(place) = needed.iter().position(is_missing) {
        let (command, _, who) = NEEDED[place];
        return Ok(Err(refusal(address, (command, who))));
    }
    let lacking = WANTED.iter().zip(wanted).filter(|(_, reply)| is_missing(reply));
    Ok(Ok(lacking.map(|((.., lack), _)| lack(address)).collect()))
}
