//! What the leader asks Redis servers, and makes them do.
//!
//! Calls that can be repeated use the kept connection to the server. The commands that make a
//! server follow use one of their own, because WATCH is bound to its connection.

use codis_conventions::info::client_field;
use codis_conventions::server_errors::Condition;
use std::collections::BTreeMap;

use codis_conventions::connection;
use codis_conventions::copies::ADMITTED;
use codis_conventions::reserved::{ACKS_KEY, FENCE_KEY, MOVER_KEY, ORDER_KEY, TICK_KEY, WAIT_KEY};
use codis_problems::Problem;
use codis_state::version::V5;
use tokio::time::Instant;

use crate::Unfit;
use crate::moves::older_mover;
use crate::redis::config_file;
use crate::redis::copies::Copies;
use crate::redis::marks::{self, COPIED, StoredMarks, TAKE_OVER, raise_marks, write_marks};
use crate::redis::needed;
use crate::redis::servers::{CALL_MAX, RedisServers, in_time};
use crate::redis::settings::{LOGIN_USER, set, setting, transact};
use crate::redis::{CallError, CallResult, Client, Request, Value, request};
use crate::server::{Guard, Marks, Observation, ProcessAt, Processes, ServerError, Servers};

/// What other groups have left on a server, and their proxies that still use it.
#[derive(Debug, Default)]
pub(crate) struct ForeignTraces {
    /// The numbers in the marks, by key.
    pub(crate) marks: BTreeMap<String, u64>,
    /// The tokens of the connected proxies, by process.
    pub(crate) proxies: BTreeMap<u64, String>,
}

impl RedisServers {
    /// Looks for marks of metadata groups, and for their proxies.
    pub(crate) async fn left_by_others(&self, address: &str) -> Result<ForeignTraces, ServerError> {
        self.call(address, "CLIENT LIST", async |mut connection| {
            let held = StoredMarks::read(&mut connection, self).await?;
            let list = connection.call(&["CLIENT", "LIST"]).await?;
            let proxy = |line| {
                let named = connection::parse(client_field(line, "name")?)?;
                Some((named.process, named.token.to_owned()))
            };
            Ok(ForeignTraces {
                marks: COPIED.map(str::to_owned).into_iter().zip(held.numbers()).collect(),
                proxies: list.into_text().lines().filter_map(proxy).collect(),
            })
        })
        .await
    }

    /// Checks that a server has the commands that the product needs. Returns notes about lost
    /// guarantees, or why it cannot be used.
    pub(crate) async fn check_commands(
        &self,
        address: &str,
    ) -> Result<Result<Vec<Problem>, Unfit>, ServerError> {
        let checked = async {
            let mut connection = self.connect_unproven(address).await?;
            let word = replicaof(&mut connection).await?;
            needed::check(connection, address, word).await
        };
        in_time(address, "COMMAND", checked).await
    }

    /// Replaces everything that metadata groups have written with `marks`. A server that `follows`
    /// stops following.
    pub(crate) async fn take_over(
        &self,
        address: &str,
        follows: bool,
        marks: Marks,
    ) -> Result<(), ServerError> {
        if follows {
            let mut connection = in_time(address, "AUTH", self.connect(address)).await?;
            let word = in_time(address, "COMMAND", replicaof(&mut connection)).await?;
            let stop = async {
                let mut copies = Copies::read(&mut connection, self.seal()).await?;
                config_file::prepare(&mut connection, &mut copies).await?;
                connection.call(&[word, "NO", "ONE"]).await
            };
            in_time(address, "REPLICAOF", stop).await?;
        }
        self.call(address, "EVAL", async |mut connection| {
            let mut copies = Copies::read(&mut connection, self.seal()).await?;
            let names = COPIED.into_iter().chain([ADMITTED]);
            let requests = names.flat_map(|name| copies.set(name, None)).collect();
            copies.write(&mut connection, requests).await?;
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

    /// Deletes all keys of the process `run_id`, if the order on it satisfies `guard`.
    pub(crate) async fn flush(
        &self,
        address: &str,
        run_id: &str,
        guard: Guard,
    ) -> Result<(), ServerError> {
        let mut connection = in_time(address, "AUTH", self.connect(address)).await?;
        let refused = |why: &str| ServerError::Refused {
            address: address.into(),
            what: "FLUSHALL",
            why: why.into(),
        };
        if connection.run_id != run_id {
            return Err(refused("it was restarted"));
        }
        let mut attempt = async |is_full: bool| {
            let held = in_time(address, "WATCH", watch(&mut connection, self)).await?;
            refuse_outranked(address, order_for(guard, &held), guard)?;
            let flush = vec![request(&["FLUSHALL"])];
            in_time(address, "FLUSHALL", transact(&mut connection, flush, is_full)).await
        };
        let ran = match attempt(false).await {
            Err(ServerError::Refused { why, .. }) if Condition::OutOfMemory.is_in(&why) => {
                attempt(true).await?
            }
            ran => ran?,
        };
        ran.map(drop).ok_or_else(|| refused("its order has changed"))
    }
}

impl Servers for RedisServers {
    async fn observe(&self, address: &str) -> Result<Observation, ServerError> {
        let (is_kept, began) = (self.has_kept(address), Instant::now());
        match self.observe_once(address).await {
            // A restart breaks the kept connection. That says nothing about the server as it is
            // now.
            Err(ServerError::Silent { .. }) if is_kept && began.elapsed() < CALL_MAX / 2 => {
                self.observe_once(address).await
            }
            seen => seen,
        }
    }

    async fn raise(&self, address: &str, marks: Marks) -> Result<Marks, ServerError> {
        self.call(address, "EVAL", async |mut connection| {
            let marks = [(FENCE_KEY, marks.fence), (ORDER_KEY, marks.order)];
            let [fence, order] = marks::raise(&mut connection, self.seal(), marks).await?;
            Ok(Marks { fence, order })
        })
        .await
    }

    async fn follow(
        &self,
        server: ProcessAt<'_>,
        master: Option<ProcessAt<'_>>,
        guard: Guard,
    ) -> Result<(), ServerError> {
        let address = server.address;
        let mut connection = in_time(address, "AUTH", self.connect(address)).await?;
        server.ensure(&connection.run_id)?;
        let word = in_time(address, "COMMAND", replicaof(&mut connection)).await?;
        let limit = in_time(address, "CONFIG GET", setting(&mut connection, "maxmemory")).await?;
        let has_config = limit.is_some();
        // Redis resolves the name by itself, and keeps no answer.
        let is_unresolved = |it: &ProcessAt<'_>| self.dialer.names().fails(it.address);
        let last_address = match master.filter(is_unresolved).filter(|_| self.version() >= V5) {
            Some(it) => in_time(it.address, "AUTH", self.kept(it.address)).await?.peer(),
            None => None,
        };
        let link = last_address.map(|it| it.to_string()).or(master.map(|it| it.address.into()));
        let mut rewrites = false;
        let mut attempt = async |is_full: bool| {
            let mut held = in_time(address, "WATCH", watch(&mut connection, self)).await?;
            refuse_outranked(address, order_for(guard, &held), guard)?;
            let login = match master {
                Some(master) => self.credentials(&mut connection, master).await?,
                None => None,
            };
            // Without CONFIG, a server follows with the login of its configuration file.
            let login = has_config.then(|| login_requests(login, &self.password));
            let change =
                change_of_master(word, login.unwrap_or_default(), link.as_deref(), address)?;
            let ran = async {
                rewrites |=
                    has_config && config_file::prepare(&mut connection, &mut held.copies).await?;
                transact(&mut connection, change, is_full).await
            };
            in_time(address, "REPLICAOF", ran).await
        };
        let ran = match attempt(false).await {
            Err(ServerError::Refused { why, .. })
                if Condition::OutOfMemory.is_in(&why) && has_config =>
            {
                attempt(true).await?
            }
            ran => ran?,
        };
        if ran.is_none() {
            let held = in_time(address, "GET", watch(&mut connection, self)).await?;
            let held = order_for(guard, &held);
            let (Guard::Exactly(order) | Guard::AtMost(order)) = guard;
            return Err(ServerError::Outranked { address: address.to_owned(), held, order });
        }
        // A new master's file is rewritten when it is admitted. The change itself has succeeded,
        // and later checks of the server finish what fails here.
        let tidy = async {
            let copies = Copies::read(&mut connection, self.seal()).await?;
            let mut requests = copies.set(ADMITTED, None);
            requests.push(request(&["ACL", "DELUSER", LOGIN_USER]));
            connection.ask(&requests).await?;
            if rewrites && master.is_some() {
                let about = (address, "because it named another master or login");
                config_file::rewrite(&mut connection, self.seal(), about).await?;
            }
            Ok(())
        };
        let _ = in_time(address, "CONFIG REWRITE", tidy).await;
        Ok(())
    }

    async fn forget_ticks(&self, address: &str) -> Result<(), ServerError> {
        self.call(address, "EVAL", async |mut connection| {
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
        let what = "EVAL";
        let held = self.call(address, what, async |mut connection| {
            let [held] = marks::raise(&mut connection, self.seal(), [(MOVER_KEY, term)]).await?;
            let list = connection.call(&["CLIENT", "LIST"]).await?.into_text();
            let older = list.lines().filter_map(|line| older_mover(line, term));
            kill(&mut connection, older).await?;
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
pub(crate) fn host_and_port(address: &str) -> Option<(&str, u16)> {
    let (host, port) = address.rsplit_once(':')?;
    let host = host.strip_prefix('[').and_then(|host| host.strip_suffix(']')).unwrap_or(host);
    Some((host, port.parse().ok()?))
}

/// Watches the order on a server, and then reads its marks.
async fn watch(connection: &mut Client, servers: &RedisServers) -> CallResult<StoredMarks> {
    connection.call(&["WATCH", ORDER_KEY]).await?;
    StoredMarks::read(connection, servers).await
}

/// The order that a guard is compared with. Only its key shows that a replica has received data: a
/// copy remains when the data is replaced.
fn order_for(guard: Guard, held: &StoredMarks) -> u64 {
    match guard {
        Guard::Exactly(_) if !held.copies.is_master => held.keys[1],
        _ => held.numbers()[1],
    }
}

/// Whether an answer to COMMAND INFO describes every command.
pub(crate) fn knows_all(about: &Value) -> bool {
    let is_known = |one: &Value| matches!(one, Value::Array(one) if !one.is_empty());
    matches!(about, Value::Array(all) if all.iter().all(is_known))
}

/// The server's name for REPLICAOF, which was SLAVEOF before Redis 5.0.
pub(crate) async fn replicaof(connection: &mut Client) -> CallResult<&'static str> {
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

/// Sets the login of a replica: a user, or else the servers' password. An empty password is set
/// too, because a master without a password refuses a replica that sends one.
fn login_requests(user: Option<(&str, String)>, password: &str) -> Vec<Request> {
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
