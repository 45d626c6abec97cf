//! Admits a master: lets replicas and proxies use it, for one run of its process.
//!
//! Redis has a trap. A master may restart without its data, or with an old snapshot. Its replicas
//! reconnect within a second, and replace their data with what it has. So replicas follow as a user
//! of their own ([`USER`]), which exists only at run time. A restarted master does not know that
//! user. Its replicas keep their data until a leader has compared it and created the user again.
//! Servers before Redis 6.0 have no users: their replicas follow as usual, and are reported as
//! unprotected.
//!
//! Proxies are kept off in the same way. The run id of the process is stored beside the fence. A
//! proxy uses a connection to the master of a guarded group only if the server is in that run. An
//! old snapshot contains the run id of the process that wrote it.
//!
//! The admission has a copy that survives eviction and flushes, see [`crate::redis::marks`].
//!
//! The group's id stands beside the run id. An address may later lead to a server of another group:
//! a host name is given to another machine, or a container gets the address of one that is gone.
//! Proxies and the leader recognize such a server by its own data. It refuses the replicas, whose
//! password has the id of their group.

use codis_client::good;
use codis_conventions::info::{Info, Replication};
use codis_conventions::reserved::{FENCE_KEY, TICK_KEY};
use codis_conventions::server_errors::Condition;
use codis_problems::{Reason, reason};
use std::io::ErrorKind;
use std::time::Duration;
use tokio::net::{TcpStream, UnixStream};
use tokio::time::timeout;

use crate::redis::commands::replicaof;
use crate::redis::config_file::{self, DUE, STARTED_AS_REPLICA};
use crate::redis::copies::Copies;
use crate::redis::marks::{StoredMarks, insist, numbers, raise_marks};
use crate::redis::password::hashed;
use crate::redis::proven::Proven;
use crate::redis::servers::RedisServers;
use crate::redis::settings::{
    LOGIN_USER as USER, forget_login_of_master, is_user_on, master_user, ordinary_login, set,
    setting, transact, transact_even_if_full, user_has,
};
use crate::redis::setup::{Setup, watch_order};
use crate::redis::{CallError, CallResult, Client, Request, Value, request, saved_user, stream};
use crate::server::{
    HealthCheck, Marks, Masters, Observation, Offset, ProcessAt, Repair, ServerError,
};
use crate::timeouts::{Timeouts, Wait};

/// The password of a replica that must not reconnect to its master.
const CUT_OFF: &str = "cut off by codis: a replica of its group is to be the master";

/// The port of its master for such a replica, if its login cannot be changed. Nothing can listen
/// there.
const NO_PORT: u16 = 0;

/// The commands that the user may run: all that a replica sends to its master.
const RIGHTS: [&str; 4] = ["+psync", "+sync", "+replconf", "+ping"];

/// The position of a master. Without a backlog, its offset stands still.
fn offset_in(info: &Replication) -> Option<Offset> {
    let bytes = info.offset.filter(|_| info.has_backlog == Some(true))?;
    Some(Offset { replication_id: info.id.clone().unwrap_or_default(), bytes })
}

/// Makes a replica follow its master as [`USER`], with this password.
async fn follow_as_user(connection: &mut Client, password: &str) -> CallResult<()> {
    let change = vec![set("masteruser", USER), set("masterauth", password)];
    transact_even_if_full(connection, change).await.map(drop)
}

/// Ends a replica's link to its master, and makes it connect again, to `other_port` if there is
/// one. This also ends an attempt to connect, and a copy in progress, which CLIENT KILL does not.
async fn reconnect(connection: &mut Client, other_port: Option<u16>) -> CallResult<()> {
    match try_reconnect(connection, other_port, false).await {
        Err(CallError::Refused(why)) if Condition::OutOfMemory.is_in(&why) => {
            try_reconnect(connection, other_port, true).await
        }
        done => done,
    }
}

async fn try_reconnect(
    connection: &mut Client,
    other_port: Option<u16>,
    is_full: bool,
) -> CallResult<()> {
    let word = replicaof(connection).await?;
    // The order changes when the server becomes the master. Then it must not follow again.
    let questions = [&watch_order()[..], &[request(&["INFO", "replication"])]].concat();
    let info = connection.calls(&questions).await?.pop().ok_or_else(CallError::odd)?;
    let change = match Replication::parse(&info.into_text()).master() {
        // REPLICAOF does nothing if it names the master that the server has already. Nothing
        // connects to the other one, because both commands run in one step.
        Some((host, port)) => {
            vec![
                request(&[word, "127.0.0.1", "1"]),
                request(&[word, host, &other_port.unwrap_or(port).to_string()]),
            ]
        }
        None => return connection.call(&["UNWATCH"]).await.map(drop),
    };
    let ran = transact(connection, change, is_full).await?;
    ran.map(drop).ok_or_else(|| CallError::Refused("its order has changed just now".to_owned()))
}

/// How a master accepts replicas.
pub(super) enum Access {
    /// As [`USER`], with this password.
    Password(String),
    /// Not before it is admitted.
    Closed,
    NoUsers,
}

impl RedisServers {
    /// The password of [`USER`] that all groups accept, and that older releases give to replicas.
    fn replica_password(&self) -> String {
        hashed(format!("replicas of codis {}", self.password))
    }

    /// The password of [`USER`] that only the masters of one group accept.
    fn group_password(&self, group: u32) -> String {
        format!("{}:{group}", self.replica_password())
    }

    /// The request that gives a master the user for the replicas of `group`, with no other
    /// passwords. Before Redis 6.0 there are no users, so an error is no failure.
    pub(crate) fn replica_user(&self, group: u32) -> Request {
        let [common, own] = [self.replica_password(), self.group_password(group)]
            .map(|it| format!("#{}", hashed(it)));
        let user = ["ACL", "SETUSER", USER, "reset", "on", &common, &own];
        request(&[&user[..], &RIGHTS].concat())
    }

    /// How the server at `master` accepts replicas.
    pub(super) async fn access(&self, master: ProcessAt<'_>) -> Result<Access, ServerError> {
        self.call(master.address, "ACL GETUSER", async |mut connection| {
            connection.ensure(master)?;
            let (admitted, user) = if let Some(setup) = connection.take_setup() {
                let known = (setup.held.copies.fence().admitted, setup.login_user.clone());
                connection.keep(setup);
                known
            } else {
                let question = vec![request(&["ACL", "GETUSER", USER])];
                let (copies, mut user) =
                    Copies::read_between(&mut connection, self.seal(), question, Vec::new())
                        .await?;
                (copies.fence().admitted, user.pop().ok_or_else(CallError::odd)?)
            };
            match is_user_on(&user) {
                None => return Ok(Access::NoUsers),
                Some(false) => return Ok(Access::Closed),
                Some(true) => {}
            }
            let Some(group) = admitted else {
                return Ok(Access::Password(self.replica_password()));
            };
            // An older release may have admitted it.
            let password = self.group_password(group);
            let hash = hashed(&password);
            if !user_has(&user, "passwords", &hash) {
                connection.call(&["ACL", "SETUSER", USER, &format!("#{hash}")]).await?;
            }
            Ok(Access::Password(password))
        })
        .await
    }

    /// Removes `replicaof` from the configuration file of a master, if it has that from its time as
    /// a replica. Returns its setup after that.
    async fn rewrite_if_due(&self, connection: &mut Proven, address: &str) -> CallResult<Setup> {
        let mut setup = Setup::read(connection, self, false).await?;
        let is_due =
            setup.held.copies.is_master && config_file::prepare_by(connection, &mut setup).await?;
        // A rewrite would disconnect replicas that are admitted already.
        if !is_due || setup.has_login_user() == Some(true) {
            return Ok(setup);
        }
        // Its `replicaof` may be an argument. With our login in its file, a former master refuses
        // it.
        if setup.held.copies.get(STARTED_AS_REPLICA) != Some(1) {
            forget_login_of_master(connection, &self.password).await?;
        }
        let about = (address, "so that it stays a master after a restart");
        config_file::rewrite(connection, self.seal(), about).await?;
        Setup::read(connection, self, false).await
    }

    async fn check_health_once(
        &self,
        address: &str,
        raise: Option<(&str, u64)>,
    ) -> CallResult<HealthCheck> {
        let mut connection = self.kept(address).await?;
        let sections = ["server", "replication", "persistence"].map(|it| request(&["INFO", it]));
        let questions =
            Vec::from_iter(sections.into_iter().chain(raise.map(|_| Copies::question())));
        let mut replies = connection.ask(&questions).await?;
        let users = replies.pop_if(|_| raise.is_some()).unwrap_or(Value::Nil);
        let sections = replies.into_iter().map(|reply| good(reply).map(Value::into_text));
        let about: String = sections.collect::<CallResult<_>>()?;
        let Info { process, replication, persistence, .. } = Info::parse(&about);
        if process.shutdown_in_ms.is_some() {
            return Ok(HealthCheck::ShutsDown);
        }
        // A writable replica would accept the tick.
        if !replication.is_master() {
            return Ok(HealthCheck::WITHOUT_MASTER);
        }
        if persistence.is_loading == Some(true) {
            return Ok(HealthCheck::Loads);
        }
        let (run_id, offset) = (process.run_id.unwrap_or_default(), offset_in(&replication));
        let replicas = replication.acknowledged();
        // A connection belongs to one run, so the commands after this reach no other run.
        let Some((_, tick)) = raise.filter(|(run, _)| *run == run_id) else {
            return Ok(HealthCheck::Answers { run_id, tick: None, offset, replicas });
        };
        // The script would hang, and with it the poll that resumes the stream.
        if Copies::of_run(users, &run_id, self.seal()).get(stream::STOPPED).is_some() {
            return Ok(HealthCheck::Answers { run_id, tick: None, offset, replicas });
        }
        let raise = raise_marks("", self.seal(), &[(TICK_KEY, tick)]);
        // Usually one round trip does both.
        let raised = async {
            let (held, mut tick) =
                StoredMarks::read_after(&mut connection, self, vec![raise.clone()]).await?;
            insist(&mut connection, &raise, tick.pop()).await.map(|tick| (held, tick))
        };
        match raised.await {
            Ok((held, tick)) => {
                let [tick] = numbers(tick).ok_or_else(CallError::odd)?;
                // A refusal is tried again at the next tick.
                if let Err(CallError::Lost(error)) =
                    held.restore_keys(&mut connection, &self.secret).await
                {
                    return Err(error.into());
                }
                // A server without copies loses its admission with its keys.
                let is_marked = held.admitted().is_some();
                Ok(HealthCheck::Answers {
                    run_id,
                    tick: Some(if is_marked { tick } else { 0 }),
                    offset,
                    replicas,
                })
            }
            // The server refuses writes, or is busy with a script.
            Err(CallError::Refused(_)) => {
                Ok(HealthCheck::Answers { run_id, tick: None, offset, replicas })
            }
            Err(lost) => Err(lost),
        }
    }
}

impl Masters for RedisServers {
    fn timeouts(&self) -> &Timeouts {
        &self.timeouts
    }

    async fn save(&self, server: ProcessAt<'_>) -> Result<(), crate::NotSaved> {
        self.save_snapshot(server).await
    }

    fn retain(&self, known: impl Fn(&str) -> bool) {
        self.close_others(known);
    }

    async fn check_health(&self, address: &str, raise: Option<(&str, u64)>) -> HealthCheck {
        let twice = async {
            let was_kept = self.has_kept(address);
            let first = self.check_health_once(address, raise).await;
            // A restart breaks the kept connection. That says nothing about the server as it is
            // now.
            if first.is_err() && was_kept {
                self.forget(address);
                return self.check_health_once(address, raise).await;
            }
            first
        };
        let check = match self.timeouts.unless_silent(address, Wait::Urgent, twice).await {
            Ok(Ok(check)) => return check,
            Ok(Err(CallError::Lost(error))) if error.kind() == ErrorKind::ConnectionRefused => {
                HealthCheck::Refused
            }
            Ok(Err(CallError::Lost(_))) | Err(_) => HealthCheck::Silent,
            // An error is an answer too: the password may differ, or maxclients may be reached.
            Ok(Err(CallError::Refused(_))) => HealthCheck::WITHOUT_MASTER,
        };
        self.forget(address);
        check
    }

    async fn resolve_again(&self, addresses: &[String]) {
        self.dialer.names().refresh(addresses).await;
    }

    async fn repair(&self, address: &str, repair: Repair) -> Result<bool, ServerError> {
        self.try_repair(address, repair).await
    }

    async fn info(&self, address: &str) -> Result<Observation, ServerError> {
        self.call(address, "INFO", async |mut connection| {
            Ok(Observation::of_info(&connection.call(&["INFO"]).await?.into_text()))
        })
        .await
    }

    async fn raise_fence_copy(&self, address: &str, fence: u64) -> Result<(), ServerError> {
        self.call(address, "ACL SETUSER", async |mut connection| {
            let mut copies = Copies::read(&mut connection, self.seal()).await?;
            let requests = copies.raise(FENCE_KEY, fence);
            copies.write(&mut connection, requests).await
        })
        .await
    }

    async fn stop_stream(
        &self,
        address: &str,
        order: u64,
        length: Duration,
    ) -> Result<bool, ServerError> {
        let stopped = self.call(address, "EVAL", async |mut connection| {
            let mut setup = Setup::read(&mut connection, self, false).await?;
            stream::stop(&mut connection, &mut setup, order, length).await
        });
        let (held, is_stopped) = stopped.await?;
        ServerError::unless_order(address, held, order).map(|()| is_stopped)
    }

    async fn resume_stream(&self, address: &str) -> Result<(), ServerError> {
        self.call(address, "CLIENT UNPAUSE", async |mut connection| {
            let copies = Copies::read(&mut connection, self.seal()).await?;
            connection.ask(&stream::resume_requests(&copies)).await.map(drop)
        })
        .await
    }

    async fn accepts(&self, address: &str) -> bool {
        let connects = async {
            // The name server may be down or slow.
            match self.dialer.names().known(address).as_slice() {
                _ if address.starts_with('/') => UnixStream::connect(address).await.map(drop),
                [] => TcpStream::connect(address).await.map(drop),
                known => TcpStream::connect(known).await.map(drop),
            }
        };
        let limit = self.timeouts.contact(address).timeout(Wait::Urgent.length());
        matches!(timeout(limit, connects).await, Ok(Ok(())))
    }

    async fn random_keys(
        &self,
        address: &str,
        database: u32,
        count: usize,
    ) -> Result<Vec<Vec<u8>>, ServerError> {
        // Not on the kept connection, which must stay in database 0.
        self.in_time(address, "RANDOMKEY", async {
            let mut connection = self.connect(address).await?;
            connection.call(&["SELECT", &database.to_string()]).await?;
            let keys = connection.calls(&vec![request(&["RANDOMKEY"]); count]).await?;
            Ok(keys.into_iter().filter_map(Value::into_bytes).collect())
        })
        .await
    }

    async fn end_script(&self, address: &str) -> Result<(), ServerError> {
        self.in_time(address, "SCRIPT KILL", async {
            let mut connection = self.connect_unproven(address).await?;
            match connection.call(&["SCRIPT", "KILL"]).await {
                Err(CallError::Refused(why)) if why.contains("FUNCTION KILL") => {
                    connection.call(&["FUNCTION", "KILL"]).await.map(drop)
                }
                ended => ended.map(drop),
            }
        })
        .await
    }

    async fn admit(
        &self,
        address: &str,
        (run_id, group): (&str, u32),
        marks: Marks,
    ) -> Result<(), ServerError> {
        let held = self.call(address, "EVAL", async |mut connection| {
            connection.ensure(ProcessAt { address, run_id })?;
            let mut setup = self.rewrite_if_due(&mut connection, address).await?;
            let mut requests = saved_user::note_harmless(&setup);
            // See `forget_login_of_master`.
            if setup.held.copies.is_master && setup.master_user.as_deref() == Some(USER) {
                requests.extend(ordinary_login(&connection, &self.password));
            }
            // The user comes first, because a master may refuse writes until it has replicas.
            requests.push(self.replica_user(group));
            setup.held.admit(&mut connection, requests, (group, marks), &self.secret).await
        });
        let held = held.await?;
        if marks.order == 0 {
            return Ok(());
        }
        ServerError::unless_order(address, held, marks.order)
    }

    async fn cut_off(&self, replica: &str) -> Result<(), ServerError> {
        self.call(replica, "the commands that cut it off", async |mut connection| {
            let user = master_user(&mut connection).await?;
            if !matches!(user.as_deref(), Some("" | USER)) {
                return reconnect(&mut connection, Some(NO_PORT)).await;
            }
            if user.as_deref() == Some("") {
                // Otherwise the new login would look as if it came from the server's file.
                let mut copies = Copies::read(&mut connection, self.seal()).await?;
                config_file::prepare(&mut connection, &mut copies).await?;
            }
            // The master refuses this password. The user name stays, so that `protect` leaves the
            // replica alone.
            match follow_as_user(&mut connection, CUT_OFF).await {
                Err(CallError::Refused(_)) => {
                    return reconnect(&mut connection, Some(NO_PORT)).await;
                }
                changed => changed?,
            }
            match reconnect(&mut connection, None).await {
                // It cannot be interrupted while it loads its data. `is_cut_off` says whether it
                // has a link afterwards.
                Err(CallError::Refused(why)) if Condition::Loading.is_in(&why) => Ok(()),
                reconnected => reconnected,
            }
        })
        .await
    }

    async fn reconnect(&self, replica: ProcessAt<'_>) -> Result<(), ServerError> {
        self.call(replica.address, "REPLICAOF", async |mut connection| {
            connection.ensure(replica)?;
            reconnect(&mut connection, None).await
        })
        .await
    }

    async fn is_cut_off(&self, replica: &str) -> Result<Option<bool>, ServerError> {
        let own = self.replica_password();
        self.call(replica, "CONFIG GET masterauth", async |mut connection| {
            let user = master_user(&mut connection).await?;
            let password = setting(&mut connection, "masterauth").await?;
            // A link that was made with the former password may be up.
            let info =
                Replication::parse(&connection.call(&["INFO", "replication"]).await?.into_text());
            let is_cut_off = match user.as_deref() {
                // Another password is CUT_OFF, or that of a former `product_auth`.
                Some("" | USER) if info.master_port != Some(NO_PORT) => {
                    user.as_deref() == Some(USER)
                        && password.is_some_and(|password| !password.starts_with(&own))
                        && !info.is_linked()
                }
                _ => info.master_port.is_none_or(|port| port == NO_PORT),
            };
            Ok(Some(is_cut_off))
        })
        .await
    }

    async fn protect(&self, replica: &str, master: &str) -> Result<Option<Reason>, ServerError> {
        let Access::Password(password) =
            self.access(ProcessAt { address: master, run_id: "" }).await?
        else {
            return Ok(Some(reason!(MasterLacksUsers { server: master })));
        };
        let user = self.call(replica, "CONFIG SET masteruser", async |mut connection| {
            let user = master_user(&mut connection).await?;
            if !matches!(user.as_deref(), Some("" | USER)) {
                return Ok((user, None));
            }
            let mut copies = Copies::read(&mut connection, self.seal()).await?;
            let mut is_due = copies.get(DUE).is_some();
            if user.as_deref() == Some("") {
                is_due = config_file::prepare(&mut connection, &mut copies).await?;
                follow_as_user(&mut connection, &password).await?;
            } else {
                // It may be of an older release, another group or a former `product_auth`.
                let is_outdated = |it: String| it != password && it != CUT_OFF;
                if setting(&mut connection, "masterauth").await?.is_some_and(is_outdated) {
                    follow_as_user(&mut connection, &password).await?;
                }
            }
            // A former master may have it.
            connection.ask(&[request(&["ACL", "DELUSER", USER])]).await?;
            // Both servers may restart at once. Then the replica must not follow as its
            // configuration file said before.
            let about = (replica, "so that it does not copy an emptied master after a restart");
            let unsaved = match is_due {
                true => config_file::rewrite(&mut connection, self.seal(), about).await?,
                false => None,
            };
            Ok((Some(USER.to_owned()), unsaved))
        });
        let (user, unsaved) = user.await?;
        Ok(match user {
            Some(user) if user == USER => unsaved.map(|reason| {
                reason!(FileStale { reason, quoted: codis_conventions::shell::word(replica) })
            }),
            Some(user) => Some(reason!(HasOwnUser { user: format!("{user:?}") })),
            None => Some(reason!(ReplicaLacksUsers {})),
        })
    }
}
