//! What the leader asks Redis servers, and makes them do.
//!
//! Calls that can be repeated use the kept connection to the server. The commands that make a
//! server follow use one of their own, because WATCH is bound to its connection.

use std::collections::BTreeMap;

use codis_conventions::connection;
use codis_conventions::fence::Fence;
use codis_conventions::reserved::{ACKS_KEY, FENCE_KEY, MOVER_KEY, ORDER_KEY, TICK_KEY, WAIT_KEY};
use tokio::time::Instant;

use super::condition::{REPLIES_MAX, SETTINGS, SUBSCRIBERS_DEFAULT, SUBSCRIBERS_MAX};
use super::marks::{TAKE_OVER, numbers, raise_marks, write_marks};
use super::moves::{client_field, older_mover};
use super::redis::servers::{CALL_MAX, RedisServers, in_time};
use super::redis::{CallError, CallResult, Client, Request, Value, request};
use super::server::{Guard, Marks, Processes, Seen, ServerError, Servers};
use super::{info, kind, let_in};

/// What other groups have left on a server, and their proxies that still use it.
#[derive(Debug, Default)]
pub(super) struct Left {
    /// The numbers in the marks, by key.
    pub(super) marks: BTreeMap<String, u64>,
    /// The tokens of the connected proxies, by process.
    pub(super) proxies: BTreeMap<u64, String>,
}

impl RedisServers {
    async fn look_once(&self, address: &str) -> Result<Seen, ServerError> {
        self.call(address, "INFO", async |mut connection| {
            let marks = [(FENCE_KEY, 0), (ORDER_KEY, 0), (TICK_KEY, 0)];
            let questions = [
                request(&["INFO"]),
                raise_marks("", self.seal(), &marks),
                request(&["GET", FENCE_KEY]),
                request(&["GET", ACKS_KEY]),
                request(&["EXISTS", MOVER_KEY, WAIT_KEY, TICK_KEY, ACKS_KEY]),
                request(&["CLIENT", "GETNAME"]),
                request(&["COMMAND", "INFO", "slotsmgrttagone", "slotsrestore"]),
                request(&["DUMP", TICK_KEY]),
            ];
            let mut replies = connection.ask(&questions).await?;
            let refuses =
                |marks: &Value| matches!(marks, Value::Error(why) if why.starts_with("MASTERDOWN"));
            if replies.get(1).is_some_and(refuses) {
                serve_stale_data(&mut connection, address).await?;
                replies = connection.ask(&questions).await?;
            }
            let replies: [Value; 8] = replies.try_into().map_err(|_| CallError::odd())?;
            let [info, marks, fence, acks, keys_of_moves, name, codis, dump] = replies;
            if let Value::Error(text) = info {
                return Err(CallError::Refused(text));
            }
            let mut facts = info::parse(&info.into_text());
            let dump = match dump {
                // From Redis 7.0 on, a server without keys can show its format too.
                Value::Nil => connection.ask(&[request(&["FUNCTION", "DUMP"])]).await?.pop(),
                dump => Some(dump),
            };
            if let Some(format) =
                dump.and_then(Value::into_bytes).as_deref().and_then(kind::format_of)
            {
                facts.info.insert(kind::FORMAT.to_owned(), format.to_string());
            }
            let has_reason = |(_, field, reason): &(&str, &str, &str)| {
                facts.info.get(*field).is_some_and(|said| reason.is_empty() || said == reason)
            };
            let wanted: Vec<&str> =
                SETTINGS.into_iter().filter(has_reason).map(|(setting, ..)| setting).collect();
            facts.info.extend(settings_of(&mut connection, address, &wanted).await?);
            let marks = numbers(marks);
            let tick = marks.map_or(0, |[_, _, tick]| tick);
            let marks = marks.map(|[fence, order, _]| Marks { fence, order });
            let run_id = facts.info.get("run_id").map_or("", String::as_str);
            let fence = fence.into_text();
            let fence = Fence::parse(FENCE_KEY, &fence, &self.secret);
            let is_let_in = |fence: Fence<'_>| !run_id.is_empty() && fence.run == run_id;
            let (let_in, group) = (
                self.is_v1() || fence.is_some_and(is_let_in),
                fence.map_or(0, |fence| fence.group),
            );
            let keys_of_moves = keys_of_moves.integer().and_then(|keys| u64::try_from(keys).ok());
            let no_client = if let Value::Error(text) = name { Some(text) } else { None };
            Ok(Seen {
                facts,
                marks,
                tick,
                acks: acks.integer().and_then(|acks| u64::try_from(acks).ok()).unwrap_or(0),
                let_in,
                group,
                keys_of_moves: keys_of_moves.unwrap_or(0),
                codis: knows_all(&codis),
                no_client,
            })
        })
        .await
    }

    /// Looks for marks of metadata groups, and for their proxies.
    pub(super) async fn left_by_others(&self, address: &str) -> Result<Left, ServerError> {
        self.call(address, "CLIENT LIST", async |mut connection| {
            let questions = [
                raise_marks(
                    "",
                    self.seal(),
                    &[FENCE_KEY, ORDER_KEY, MOVER_KEY].map(|key| (key, 0)),
                ),
                request(&["CLIENT", "LIST"]),
            ];
            let replies: [Value; 2] =
                connection.calls(&questions).await?.try_into().map_err(|_| CallError::odd())?;
            let [marks, list] = replies;
            let [fence, order, mover] = numbers(marks).ok_or_else(CallError::odd)?;
            let marks = [(FENCE_KEY, fence), (ORDER_KEY, order), (MOVER_KEY, mover)];
            let proxy = |line| {
                let named = connection::parse(client_field(line, "name")?)?;
                Some((named.process, named.token.to_owned()))
            };
            Ok(Left {
                marks: marks.map(|(name, held)| (name.to_owned(), held)).into(),
                proxies: list.into_text().lines().filter_map(proxy).collect(),
            })
        })
        .await
    }

    /// Replaces everything that metadata groups have written with `marks`. A server that `follows`
    /// stops following.
    pub(super) async fn take_over(
        &self,
        address: &str,
        follows: bool,
        marks: Marks,
    ) -> Result<(), ServerError> {
        if follows {
            let mut connection = in_time(address, "AUTH", self.connect(address)).await?;
            let word = in_time(address, "COMMAND", replicaof(&mut connection)).await?;
            in_time(address, "REPLICAOF", connection.call(&[word, "NO", "ONE"])).await?;
        }
        self.call(address, "the script that takes it over", async |mut connection| {
            let own = [(FENCE_KEY, marks.fence), (ORDER_KEY, marks.order)];
            let removed = [(ACKS_KEY, 0), (MOVER_KEY, 0), (WAIT_KEY, 0)];
            // A master keeps its tick, so that a replica with older data cannot seem to have more.
            let tick = follows.then_some((TICK_KEY, 0));
            let marks: Vec<_> = own.into_iter().chain(removed).chain(tick).collect();
            let script = raise_marks(TAKE_OVER, self.seal(), &marks);
            write_marks(&mut connection, &script).await.map(drop)
        })
        .await
    }
}

impl Servers for RedisServers {
    async fn look(&self, address: &str) -> Result<Seen, ServerError> {
        let (is_kept, began) = (self.has_kept(address), Instant::now());
        match self.look_once(address).await {
            // A restart breaks the kept connection. That says nothing about the server as it is
            // now.
            Err(ServerError::Silent { .. }) if is_kept && began.elapsed() < CALL_MAX / 2 => {
                self.look_once(address).await
            }
            seen => seen,
        }
    }

    async fn raise(&self, address: &str, marks: Marks) -> Result<Marks, ServerError> {
        self.call(address, "the script that raises its reserved keys", async |mut connection| {
            let marks = [(FENCE_KEY, marks.fence), (ORDER_KEY, marks.order)];
            let script = raise_marks("", self.seal(), &marks);
            let held = numbers(write_marks(&mut connection, &script).await?);
            held.map(|[fence, order]| Marks { fence, order }).ok_or_else(CallError::odd)
        })
        .await
    }

    async fn follow(
        &self,
        address: &str,
        master: Option<&str>,
        guard: Guard,
    ) -> Result<(), ServerError> {
        let mut connection = in_time(address, "AUTH", self.connect(address)).await?;
        let word = in_time(address, "COMMAND", replicaof(&mut connection)).await?;
        let has_config = in_time(address, "CONFIG GET", has_config(&mut connection)).await?;
        let mut attempt = async |is_full: bool| {
            let held = in_time(address, "WATCH", watch(&mut connection, self.seal())).await?;
            refuse_outranked(address, held, guard)?;
            let login = match master {
                Some(master) => self.credentials(&mut connection, master).await?,
                None => None,
            };
            // Without CONFIG, a server follows with the login of its configuration file.
            let login = has_config.then(|| login_requests(login, &self.password));
            let change = change_of_master(word, login.unwrap_or_default(), master, address)?;
            let ran = async {
                match is_full {
                    true => transact_when_full(&mut connection, change).await,
                    false => connection.transact(change).await,
                }
            };
            in_time(address, "REPLICAOF", ran).await
        };
        let ran = match attempt(false).await {
            Err(ServerError::Refused { why, .. }) if why.starts_with("OOM") && has_config => {
                attempt(true).await?
            }
            ran => ran?,
        };
        if ran.is_none() {
            let held = in_time(address, "GET", watch(&mut connection, self.seal())).await?;
            let (Guard::Exactly(order) | Guard::AtMost(order)) = guard;
            return Err(ServerError::Outranked { address: address.to_owned(), held, order });
        }
        // The user for replicas must not get into the snapshot or the configuration file: a
        // restarted master must not have it.
        let _ = in_time(address, "ACL DELUSER", let_in::forget(&mut connection)).await;
        // So that the server still follows after a restart. This fails on a server without a
        // configuration file.
        let _ = in_time(address, "CONFIG REWRITE", connection.call(&["CONFIG", "REWRITE"])).await;
        Ok(())
    }

    async fn forget_ticks(&self, address: &str) -> Result<(), ServerError> {
        self.call(address, "the script that removes its ticks", async |mut connection| {
            let removed = [(TICK_KEY, 0), (ACKS_KEY, 0)];
            let script = raise_marks(TAKE_OVER, self.seal(), &removed);
            write_marks(&mut connection, &script).await.map(drop)
        })
        .await
    }

    async fn kill_older(
        &self,
        address: &str,
        processes: &Processes,
        epoch: u64,
    ) -> Result<usize, ServerError> {
        self.call(address, "CLIENT KILL", async |mut connection| {
            let list = connection.call(&["CLIENT", "LIST"]).await?.into_text();
            let older = list.lines().filter_map(|line| processes.older_connection(line, epoch));
            kill(&mut connection, older).await
        })
        .await
    }

    async fn keep_movers_off(&self, address: &str, term: u64) -> Result<(), ServerError> {
        let what = "the script that raises its mark of moves";
        let held = self.call(address, what, async |mut connection| {
            let script = raise_marks("", self.seal(), &[(MOVER_KEY, term)]);
            let held = write_marks(&mut connection, &script).await?;
            let list = connection.call(&["CLIENT", "LIST"]).await?.into_text();
            let older = list.lines().filter_map(|line| older_mover(line, term));
            kill(&mut connection, older).await?;
            let [held] = numbers(held).ok_or_else(CallError::odd)?;
            Ok(held)
        });
        let held = held.await?;
        if held > term {
            let why = format!("{MOVER_KEY} is {held}, the leader of term {term} has a newer one");
            return Err(ServerError::Refused { address: address.to_owned(), what, why });
        }
        Ok(())
    }

    async fn databases(&self, address: &str) -> Result<Option<u32>, ServerError> {
        let answer = self.call(address, "CONFIG GET", async |mut connection| {
            let pair = connection.call(&["CONFIG", "GET", "databases"]).await?.into_texts();
            Ok(pair.get(1).and_then(|count| count.parse().ok()))
        });
        match answer.await {
            // The server's CONFIG has been renamed.
            Err(ServerError::Refused { .. }) => Ok(None),
            answer => answer,
        }
    }
}

/// Host and port of an address. An IPv6 host is returned without its brackets.
fn host_and_port(address: &str) -> Option<(&str, u16)> {
    let (host, port) = address.rsplit_once(':')?;
    let host = host.strip_prefix('[').and_then(|host| host.strip_suffix(']')).unwrap_or(host);
    Some((host, port.parse().ok()?))
}

/// Makes a replica answer while it has no link to its master. With `replica-serve-stale-data no` it
/// refuses almost every command then, so that nobody could find out what data it has when its
/// master is down. Proxies decide by themselves how old the data may be that they read.
async fn serve_stale_data(connection: &mut Client, address: &str) -> CallResult<()> {
    // The old name of the setting is known to all releases.
    let set = connection.call(&["CONFIG", "SET", "slave-serve-stale-data", "yes"]).await;
    match set {
        Ok(_) => tracing::warn!(
            "{address} refuses commands while its master is down: `replica-serve-stale-data` was \
             set to yes there, because a replica that does not answer cannot replace its master"
        ),
        Err(CallError::Refused(_)) => {}
        Err(lost) => return Err(lost),
    }
    Ok(())
}

/// Raises a server's default limit for subscribers above the size of any message. One large message
/// would make the server close the connection on which all clients of a proxy's shard receive
/// theirs. There is still a limit, because a proxy that hangs reads nothing.
async fn raise_limit_of_subscribers(connection: &mut Client, address: &str) -> CallResult<()> {
    match connection.call(&["CONFIG", "SET", REPLIES_MAX, SUBSCRIBERS_MAX]).await {
        Ok(_) => tracing::info!(
            "`{REPLIES_MAX}` was set to `{SUBSCRIBERS_MAX}` on {address}: one large message would \
             have cut off all subscribers of a proxy"
        ),
        Err(CallError::Refused(_)) => {}
        Err(lost) => return Err(lost),
    }
    Ok(())
}

/// The values of a server's settings, by name; `""` in quotes if one is empty. Settings that the
/// server does not return are left out. A default limit for subscribers is raised.
async fn settings_of(
    connection: &mut Client,
    address: &str,
    names: &[&str],
) -> CallResult<BTreeMap<String, String>> {
    let questions: Vec<Request> =
        names.iter().map(|name| request(&["CONFIG", "GET", name])).collect();
    let answers = connection.ask(&questions).await?;
    let mut values: BTreeMap<String, String> =
        answers.into_iter().flat_map(Value::into_fields).collect();
    values.values_mut().filter(|value| value.is_empty()).for_each(|value| value.push_str("\"\""));
    if values.get(REPLIES_MAX).is_some_and(|limits| limits.contains(SUBSCRIBERS_DEFAULT)) {
        raise_limit_of_subscribers(connection, address).await?;
    }
    Ok(values)
}

/// Watches the order on a server, and returns it.
async fn watch(connection: &mut Client, secret: Option<&str>) -> CallResult<u64> {
    let look = [request(&["WATCH", ORDER_KEY]), raise_marks("", secret, &[(ORDER_KEY, 0)])];
    let held = connection.calls(&look).await?.pop().and_then(numbers);
    let [held] = held.ok_or_else(CallError::odd)?;
    Ok(held)
}

/// Whether an answer to COMMAND INFO describes every command.
fn knows_all(about: &Value) -> bool {
    let is_known = |one: &Value| matches!(one, Value::Array(one) if !one.is_empty());
    matches!(about, Value::Array(all) if all.iter().all(is_known))
}

/// The server's name for REPLICAOF, which was SLAVEOF before Redis 5.0.
async fn replicaof(connection: &mut Client) -> CallResult<&'static str> {
    match connection.call(&["COMMAND", "INFO", "replicaof"]).await {
        Ok(about) if !knows_all(&about) => Ok("SLAVEOF"),
        Err(CallError::Lost(error)) => Err(error.into()),
        _ => Ok("REPLICAOF"),
    }
}

fn refuse_outranked(address: &str, held: u64, guard: Guard) -> Result<(), ServerError> {
    if guard.admits(held) {
        return Ok(());
    }
    let (Guard::Exactly(order) | Guard::AtMost(order)) = guard;
    Err(ServerError::Outranked { address: address.to_owned(), held, order })
}

/// Whether the server has CONFIG under that name.
async fn has_config(connection: &mut Client) -> CallResult<bool> {
    let answer = connection.ask(&[request(&["CONFIG", "GET", "maxmemory"])]).await?.pop();
    Ok(!matches!(answer, Some(Value::Error(why)) if why.starts_with("ERR unknown command")))
}

/// Sets the login of a replica: a user, or else the servers' password. An empty password is set
/// too, because a master without a password refuses a replica that sends one.
fn login_requests(user: Option<(&str, String)>, password: &str) -> Vec<Request> {
    let set = |name: &str, value: &str| request(&["CONFIG", "SET", name, value]);
    match user {
        Some((user, password)) => vec![set("masteruser", user), set("masterauth", &password)],
        None => vec![set("masterauth", password)],
    }
}

/// The transaction that changes which master a server follows.
fn change_of_master(
    word: &str,
    mut login: Vec<Request>,
    master: Option<&str>,
    address: &str,
) -> Result<Vec<Request>, ServerError> {
    let Some(master) = master else { return Ok(vec![request(&[word, "NO", "ONE"])]) };
    let (host, port) = host_and_port(master).ok_or_else(|| ServerError::Refused {
        address: address.to_owned(),
        what: "REPLICAOF",
        why: format!("{master} is not an address that a server can follow"),
    })?;
    login.push(request(&[word, host, &port.to_string()]));
    Ok(login)
}

/// Runs a transaction on a server that is out of memory, and so queues no commands. Its limit is
/// off meanwhile. All requests are sent together, so the limit returns even if the leader dies.
async fn transact_when_full(
    connection: &mut Client,
    requests: Vec<Request>,
) -> CallResult<Option<Vec<Value>>> {
    let limit = connection.call(&["CONFIG", "GET", "maxmemory"]).await?.into_texts().pop();
    let set = |value: &str| vec![request(&["CONFIG", "SET", "maxmemory", value])];
    connection.transact_between(set("0"), requests, set(&limit.ok_or_else(CallError::odd)?)).await
}

/// Closes connections by their ids. Returns how many there were.
async fn kill(
    connection: &mut Client,
    ids: impl Iterator<Item = impl ToString>,
) -> CallResult<usize> {
    let kill = |id: &dyn ToString| request(&["CLIENT", "KILL", "ID", &id.to_string()]);
    let kills: Vec<Request> = ids.map(|id| kill(&id)).collect();
    let killed = connection.calls(&kills).await?;
    Ok(killed.iter().filter(|killed| killed.integer() == Some(1)).count())
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn an_address_is_split_into_host_and_port_as_a_server_expects() {
        assert_eq!(host_and_port("[::1]:6379"), Some(("::1", 6379)));
        assert_eq!(host_and_port("redis-1:1"), Some(("redis-1", 1)));
        assert_eq!(host_and_port("/run/redis.sock"), None);
    }
}
