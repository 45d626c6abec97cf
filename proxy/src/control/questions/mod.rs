//! Answers commands that concern the whole process, with Redis's replies and error texts.
//!
//! [`answer`] is the table of contents. Each command has a file; [`reply`] writes replies. Nothing
//! here sends a reply: the loop of the control thread does.

mod acl;
mod clients;
mod config;
mod info;
mod latency;
mod reply;
mod server_settings;
mod slowlog;
mod subscribers;
#[cfg(test)]
mod tests;

use super::shards::Missing;
use super::state::State;
use codis_dataplane::messages::Question;
use codis_dataplane::resp::Protocol;
use std::sync::Arc;

/// The error line of a command that is refused, with its code.
#[derive(Debug, Clone, PartialEq, Eq)]
struct Refusal(String);

impl Refusal {
    /// An error with the general code `ERR`.
    fn err(what: impl std::fmt::Display) -> Self {
        Self(format!("ERR {what}"))
    }

    /// Redis's error for options that it does not understand.
    fn syntax() -> Self {
        Self::err("syntax error")
    }
}

impl From<Missing> for Refusal {
    fn from(missing: Missing) -> Self {
        Self::err(missing)
    }
}

/// Answers `question` of `client` with one complete reply in its protocol. `args` is the whole
/// request, starting with the command's name. Its arity has been checked.
pub(super) async fn answer(
    state: &Arc<State>,
    question: Question,
    args: &[Vec<u8>],
    (client, user): (u64, &str),
    protocol: Protocol,
) -> Vec<u8> {
    // The arguments after the command, and those after the subcommand.
    let rest = args.get(1..).unwrap_or_default();
    let options = args.get(2..).unwrap_or_default();
    let reply = match question {
        Question::Info => info::info(state, rest, protocol).await,
        Question::InfoOfNode => {
            info::info(state, rest, protocol).await.map(|info| in_cluster_mode(&info, protocol))
        }
        Question::Subscribers => subscribers::count(state, rest).await,
        Question::ClientList => clients::list(state, options, protocol).await,
        Question::ClientExists => clients::exists(state, args).await,
        Question::ClientKill => clients::kill(state, options, client).await,
        Question::ClientPause => clients::pause(state, options).await,
        Question::ClientUnpause => clients::unpause(state).await,
        Question::ClientUnblock => clients::unblock(state, options).await,
        Question::ConfigGet => config::get(state, options, protocol, false).await,
        Question::ConfigGetOfNode => config::get(state, options, protocol, true).await,
        Question::ConfigSet => config::set(state, user, options).await,
        Question::ConfigRewrite => config::rewrite(state),
        Question::ConfigResetStat => {
            state.reset_stats();
            Ok(reply::ok())
        }
        Question::LatencyHistogram => latency::histogram(state, options, protocol).await,
        Question::SlowlogGet => slowlog::get(state, options).await,
        Question::SlowlogLen => slowlog::len(state).await,
        Question::SlowlogReset => Ok(slowlog::reset(state)),
        Question::AclSetUser => acl::set_user(state, user, options).await,
        Question::AclDelUser => acl::del_user(state, user, options).await,
        Question::AclLog => acl::log(state, options, protocol).await,
        // MONITOR is handled before this function is called.
        Question::Monitor => Err(Refusal::err("MONITOR is not handled here")),
    };
    reply.unwrap_or_else(|Refusal(line)| reply::error(&line))
}

/// The reply to INFO as a node of a Redis Cluster gives it.
fn in_cluster_mode(info: &[u8], protocol: Protocol) -> Vec<u8> {
    let info = text(codis_dataplane::resp::read::text(info).unwrap_or_default())
        .replace("\nredis_mode:standalone\r", "\nredis_mode:cluster\r")
        // As in CLUSTER NODES. Clients would not read from a cluster without masters.
        .replace("\nrole:slave\r", "\nrole:master\r")
        .replace("\ncluster_enabled:0\r", "\ncluster_enabled:1\r");
    reply::verbatim(&info, protocol)
}

/// Who has made a change, for the history.
fn operator(state: &State, user: &str) -> String {
    format!("a client of proxy {} as user {user}", state.facts.proxy_addr)
}

/// Makes an error reply; `line` includes its code.
pub(super) fn refusal(line: &str) -> Vec<u8> {
    reply::error(line)
}

/// Whether an argument is `word`, ignoring case.
fn is(argument: &[u8], word: &str) -> bool {
    argument.eq_ignore_ascii_case(word.as_bytes())
}

/// An argument as text for an error message. Invalid UTF-8 is replaced.
fn text(argument: &[u8]) -> String {
    String::from_utf8_lossy(argument).into_owned()
}

/// Parses an argument as an integer, as strictly as Redis: no sign but `-`, no spaces, no leading
/// zeros.
fn integer(argument: &[u8]) -> Option<i64> {
    let text = std::str::from_utf8(argument).ok()?;
    text.parse::<i64>().ok().filter(|number| number.to_string() == text)
}
