//! What the leader asks Redis servers, and makes them do.

use codis_client::good;
use codis_conventions::info::{Info, client_field};
use std::collections::BTreeMap;

use codis_conventions::connection;
use codis_conventions::copies::ADMITTED;
use codis_conventions::reserved::{ACKS_KEY, FENCE_KEY, MOVER_KEY, ORDER_KEY, TICK_KEY, WAIT_KEY};
use codis_conventions::server_errors::Condition;
use codis_problems::Problem;

use crate::Unfit;
use crate::moves::older_mover;
use crate::redis::config_file;
use crate::redis::copies::Copies;
use crate::redis::follow::refuse_outranked;
use crate::redis::marks::{self, COPIED, Sequel, StoredMarks, TAKE_OVER, raise_marks, write_marks};
use crate::redis::needed;
use crate::redis::servers::RedisServers;
use crate::redis::settings::{DISK_NEEDED, MEMORY_LIMIT, REPLICAS_NEEDED, lift, setting};
use crate::redis::setup::{Setup, watch_order};
use crate::redis::{CallError, CallResult, Client, Request, Value, request};
use crate::server::{
    Guard, Marks, Observation, ProcessAt, Processes, ServerError, Servers, versions,
};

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
    /// guarantees, or why it cannot be used. A process that is no server gets nothing but INFO: a
    /// proxy would pass further requests on to its servers.
    pub(crate) async fn check_commands(
        &self,
        address: &str,
    ) -> Result<Result<Vec<Problem>, Unfit>, ServerError> {
        let checked = async {
            let mut connection = self.connect_unproven(address).await?;
            let info = connection.ask(&[request(&["INFO", "server"])]).await?;
            let info = Info::parse(info.first().and_then(Value::text).unwrap_or_default());
            if let Err(unfit) = versions::refuse_other_kind(address, &info.process) {
                return Ok(Err(unfit));
            }
            let word = replicaof(&mut connection).await?;
            needed::check(connection, address, word).await
        };
        self.in_time(address, "COMMAND", checked).await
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
            let mut connection = self.in_time(address, "AUTH", self.connect(address)).await?;
            let word = self.in_time(address, "COMMAND", replicaof(&mut connection)).await?;
            let stop = async {
                let mut copies = Copies::read(&mut connection, self.seal()).await?;
                config_file::prepare(&mut connection, &mut copies).await?;
                connection.call(&[word, "NO", "ONE"]).await
            };
            self.in_time(address, "REPLICAOF", stop).await?;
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

    /// See [`crate::Operations::answer`].
    pub(crate) async fn answer(
        &self,
        ProcessAt { address, run_id }: ProcessAt<'_>,
        answer: crate::Answer,
        is_expendable: bool,
    ) -> Result<(), ServerError> {
        const AT_SIGTERM: &str = "shutdown-on-sigterm";
        const TITLE: &str = "proc-title-template";
        self.call(address, "CONFIG", async |mut connection| {
            // Redis 6.2 lacks that setting.
            if is_expendable && let Some(flags) = setting(&mut connection, AT_SIGTERM).await? {
                let kept = flags.split(' ').filter(|it| !["default", "force"].contains(it));
                let flags = Vec::from_iter(kept.chain(["force"])).join(" ");
                connection.call(&["CONFIG", "SET", AT_SIGTERM, &flags]).await?;
            }
            let title = setting(&mut connection, TITLE).await?.ok_or_else(CallError::odd)?;
            connection
                .call(&["CONFIG", "SET", TITLE, &answer.added_to(&title, run_id)])
                .await
                .map(drop)
        })
        .await
    }

    /// Raises a mark, and then kills the connections whose ids `older` finds in their lines of
    /// CLIENT LIST. Returns the resulting mark, and how many were killed.
    async fn raise_and_kill(
        &self,
        address: &str,
        mark: (&str, u64),
        older: impl Fn(&str) -> Option<String>,
    ) -> Result<(u64, usize), ServerError> {
        self.call(address, "EVAL", async |mut connection| {
            let mut setup = Setup::read(&mut connection, self, false).await?;
            let list = Sequel { requests: vec![request(&["CLIENT", "LIST"])], undo: Vec::new() };
            let ([held], mut list) =
                marks::raise(&mut connection, &mut setup.held.copies, [mark], list).await?;
            let list = good(list.pop().ok_or_else(CallError::odd)?)?.into_text();
            let ids: Vec<String> = list.lines().filter_map(&older).collect();
            let killed = kill(&mut connection, ids.iter()).await?;
            connection.keep(setup);
            Ok((held, killed))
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
        let mut connection = self.in_time(address, "AUTH", self.connect(address)).await?;
        let refused = |why: &str| ServerError::Refused {
            address: address.into(),
            what: "FLUSHALL",
            why: why.into(),
        };
        if connection.run_id != run_id {
            return Err(refused("it was restarted"));
        }
        let mut attempt = async |limits: &[(&str, &str)]| {
            let held = self.in_time(address, "WATCH", watch(&mut connection, self)).await?;
            refuse_outranked(address, &held, guard)?;
            let flush = async {
                let (off, again) = lift(&mut connection, limits).await?.unwrap_or_default();
                connection.transact_between(off, vec![request(&["FLUSHALL"])], again).await
            };
            self.in_time(address, "FLUSHALL", flush).await
        };
        let obstacles = [Condition::OutOfMemory, Condition::NoReplicas, Condition::CannotPersist];
        let ran = match attempt(&[]).await {
            Err(ServerError::Refused { why, .. }) if obstacles.iter().any(|it| it.is_in(&why)) => {
                attempt(&[MEMORY_LIMIT, REPLICAS_NEEDED, DISK_NEEDED]).await?
            }
            ran => ran?,
        };
        ran.map(drop).ok_or_else(|| refused("its order has changed"))
    }
}

impl Servers for RedisServers {
    async fn observe(&self, address: &str) -> Result<Observation, ServerError> {
        self.look_at(address, false).await
    }

    async fn inspect(&self, address: &str) -> Result<Observation, ServerError> {
        self.look_at(address, true).await
    }

    async fn raise(&self, address: &str, marks: Marks) -> Result<Marks, ServerError> {
        self.call(address, "EVAL", async |mut connection| {
            let marks = [(FENCE_KEY, marks.fence), (ORDER_KEY, marks.order)];
            let mut copies = Copies::read(&mut connection, self.seal()).await?;
            let raised = marks::raise(&mut connection, &mut copies, marks, Sequel::default());
            let ([fence, order], _) = raised.await?;
            Ok(Marks { fence, order })
        })
        .await
    }

    async fn follow(
        &self,
        server: ProcessAt<'_>,
        master: Option<ProcessAt<'_>>,
        guard: Guard,
    ) -> Result<bool, ServerError> {
        self.change_master(server, master, guard).await
    }

    async fn forget_ticks(&self, address: &str) -> Result<(), ServerError> {
        self.call(address, "EVAL", async |mut connection| {
            let removed = [(TICK_KEY, 0), (ACKS_KEY, 0)];
            let script = raise_marks(TAKE_OVER, self.seal(), &removed);
            write_marks(&mut connection, &script).await.map(drop)
        })
        .await
    }

    async fn fence(
        &self,
        address: &str,
        processes: &Processes,
        epoch: u64,
    ) -> Result<usize, ServerError> {
        let older = |line: &str| processes.older_connection(line, epoch).map(str::to_owned);
        Ok(self.raise_and_kill(address, (FENCE_KEY, epoch), older).await?.1)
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
        let older = |line: &str| older_mover(line, term).map(|id| id.to_string());
        let (what, (held, _)) =
            ("EVAL", self.raise_and_kill(address, (MOVER_KEY, term), older).await?);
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
    connection.calls(&watch_order()).await?;
    StoredMarks::read(connection, servers).await
}

/// Whether an answer to COMMAND INFO describes every command.
pub(crate) fn knows_all(about: &Value) -> bool {
    let is_known = |one: &Value| matches!(one, Value::Array(one) if !one.is_empty());
    matches!(about, Value::Array(all) if all.iter().all(is_known))
}

/// The server's name for REPLICAOF, which was SLAVEOF before Redis 5.0.
pub(crate) async fn replicaof(connection: &mut Client) -> CallResult<&'static str> {
    let about = connection.ask(&[request(&["COMMAND", "INFO", "replicaof"])]).await?.pop();
    Ok(replicaof_in(&about.ok_or_else(CallError::odd)?))
}

/// The same, from the reply to COMMAND INFO.
pub(super) fn replicaof_in(about: &Value) -> &'static str {
    if matches!(about, Value::Error(_)) || knows_all(about) { "REPLICAOF" } else { "SLAVEOF" }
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
