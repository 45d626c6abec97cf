//! Lets replicas and proxies use a master, for one run of its process.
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
//! The group's id stands beside the run id. An address may later lead to a server of another group:
//! a host name is given to another machine, or a container gets the address of one that is gone.
//! Proxies and the leader recognize such a server by its own data.
//!
//! Cluster version 1 has none of this: every master counts as let in.

use codis_conventions::fence::{self, Fence};
use codis_conventions::reserved::{FENCE_KEY, ORDER_KEY, TICK_KEY};
use sha2::{Digest, Sha256};
use std::io::ErrorKind;
use std::time::Duration;
use tokio::net::{TcpStream, UnixStream};
use tokio::time::timeout;

use super::info;
use super::marks::{FORGET_V1, numbers, raise_marks, write_marks};
use super::redis::servers::{RedisServers, in_time};
use super::redis::{CallError, CallResult, Client, Value, request};
use super::server::{Masters, Pulse, ServerError};

/// The user that replicas follow as.
const USER: &str = "codis-replica";

/// The password of a replica that must not reconnect to its master.
const CUT_OFF: &str = "cut off by codis: a replica of its group is to be the master";

/// Why a replica cannot follow as that user.
const NO_USERS: &str =
    "it does not support users, which need Redis 6.0 or newer and the command CONFIG";

/// The commands that the user may run: all that a replica sends to its master.
const RIGHTS: [&str; 4] = ["+psync", "+sync", "+replconf", "+ping"];

/// The time limit for a check of a master's pulse.
const PULSE_MAX: Duration = Duration::from_millis(500);

/// Writes a run id and a group beside the fence, and raises the fence to at least the argument.
const LET_IN: &str = "\
local value = redis.pcall('GET', KEYS[1])
if type(value) ~= 'string' then value = '' end
local now, seal, rest = string.match(value, '^(%d+):(%x+)(.*)$')
if not now or seal ~= redis.sha1hex(KEYS[1] .. now .. rest .. ARGV[1]) then now = '0' end
if tonumber(now) < tonumber(ARGV[2]) then now = ARGV[2] end
redis.call('DEL', KEYS[1])
seal = redis.sha1hex(KEYS[1] .. now .. ARGV[3] .. ARGV[1])
redis.call('SET', KEYS[1], now .. ':' .. seal .. ARGV[3])";

fn hex(text: &str) -> String {
    Sha256::digest(text).iter().map(|byte| format!("{byte:02x}")).collect()
}

/// Removes the user from a server that now follows another one.
pub(super) async fn forget(connection: &mut Client) -> CallResult<()> {
    connection.call(&["ACL", "DELUSER", USER]).await.map(drop)
}

/// Whether a server has the user. `None` if it does not support users, or does not say.
async fn has_user(connection: &mut Client) -> CallResult<Option<bool>> {
    match connection.call(&["ACL", "GETUSER", USER]).await {
        Ok(user) => Ok(Some(user != Value::Nil)),
        Err(CallError::Refused(_)) => Ok(None),
        Err(lost) => Err(lost),
    }
}

/// A replica's setting `masteruser`. `None` if it has no such setting, or does not say.
async fn master_user(connection: &mut Client) -> CallResult<Option<String>> {
    match connection.call(&["CONFIG", "GET", "masteruser"]).await {
        Ok(pair) => Ok(pair.into_texts().into_iter().nth(1)),
        Err(CallError::Refused(_)) => Ok(None),
        Err(lost) => Err(lost),
    }
}

/// The run id of a server.
async fn run_id_of(connection: &mut Client) -> CallResult<String> {
    let info = connection.call(&["INFO", "server"]).await?.into_text();
    Ok(info::parse(&info).info.remove("run_id").unwrap_or_default())
}

/// Makes a replica follow its master as [`USER`], with this password.
async fn follow_as_user(connection: &mut Client, password: &str) -> CallResult<()> {
    let set = |name: &str, value: &str| request(&["CONFIG", "SET", name, value]);
    let change = vec![set("masteruser", USER), set("masterauth", password)];
    connection.transact(change).await.map(drop)
}

/// Gives a former replica the ordinary login back. Its own replicas do not have [`USER`], so it
/// could not follow one of them after Redis's FAILOVER command, and would block writes for ever.
async fn forget_login(connection: &mut Client, password: &str) -> CallResult<()> {
    if master_user(connection).await?.as_deref() == Some(USER) {
        let set = |name: &str, value: &str| request(&["CONFIG", "SET", name, value]);
        connection.ask(&[set("masteruser", ""), set("masterauth", password)]).await?;
    }
    Ok(())
}

/// Ends a replica's link to its master, and makes it connect again. This also ends an attempt to
/// connect, and a copy in progress, which CLIENT KILL does not.
async fn reconnect(connection: &mut Client) -> CallResult<()> {
    // The order changes when the server becomes the master. Then it must not follow again.
    let questions = [request(&["WATCH", ORDER_KEY]), request(&["INFO", "replication"])];
    let info = connection.calls(&questions).await?.pop().ok_or_else(CallError::odd)?;
    let info = info::parse(&info.into_text()).info;
    let change = match (info.get("master_host"), info.get("master_port")) {
        // REPLICAOF does nothing if it names the master that the server has already. Nothing
        // connects to the other one, because both commands run in one step.
        (Some(host), Some(port)) => vec![
            request(&["REPLICAOF", "127.0.0.1", "1"]),
            request(&["REPLICAOF", host.as_str(), port.as_str()]),
        ],
        _ => vec![request(&["PING"])],
    };
    let ran = connection.transact(change).await?;
    ran.map(drop).ok_or_else(|| CallError::Refused("its order has changed just now".to_owned()))
}

impl RedisServers {
    /// The password of [`USER`], derived from the servers' password alone.
    fn replica_password(&self) -> String {
        hex(&format!("replicas of codis {}", self.password))
    }

    /// The credentials with which the server behind `replica` is to follow `master`. `None` if one
    /// of them does not support users.
    pub(super) async fn credentials(
        &self,
        replica: &mut Client,
        master: &str,
    ) -> Result<Option<(&'static str, String)>, ServerError> {
        let user = in_time(master, "CONFIG GET", master_user(replica)).await?;
        let Some(user) = user.filter(|_| !self.is_v1()) else { return Ok(None) };
        let known = self
            .call(master, "ACL GETUSER", async |mut connection| has_user(&mut connection).await);
        match known.await? {
            Some(true) => Ok(Some((USER, self.replica_password()))),
            // It would refuse the user that the replica had at its last master.
            None => Ok((user == USER).then(|| ("", self.password.clone()))),
            Some(false) => Err(ServerError::Silent {
                address: master.to_owned(),
                why:
                    "replicas are not let in yet: it was restarted, and its data is being compared"
                        .to_owned(),
            }),
        }
    }

    async fn pulse_once(&self, address: &str, raise: Option<(&str, u64)>) -> CallResult<Pulse> {
        let mut connection = self.kept(address).await?;
        let run_id = run_id_of(&mut connection).await?;
        // A connection belongs to one run, so the commands after this reach no other run.
        let Some((_, tick)) = raise.filter(|(run, _)| *run == run_id && !self.is_v1()) else {
            return Ok(Pulse::Beats { run_id, tick: None });
        };
        let raise = raise_marks("", self.seal(), &[(TICK_KEY, tick)]);
        match write_marks(&mut connection, &raise).await {
            Ok(tick) => {
                let [tick] = numbers(tick).ok_or_else(CallError::odd)?;
                // If the run id that was let in is gone, the server has been flushed.
                let fence = connection.call(&["GET", FENCE_KEY]).await?;
                let fence = fence.into_text();
                let fence = Fence::parse(FENCE_KEY, &fence, &self.secret);
                let is_marked = fence.is_some_and(|fence| fence.run == run_id);
                Ok(Pulse::Beats { run_id, tick: Some(if is_marked { tick } else { 0 }) })
            }
            // The server refuses writes, or is busy with a script.
            Err(CallError::Refused(_)) => Ok(Pulse::Beats { run_id, tick: None }),
            Err(lost) => Err(lost),
        }
    }
}

impl Masters for RedisServers {
    async fn pulse(&self, address: &str, raise: Option<(&str, u64)>) -> Pulse {
        let twice = async {
            let was_kept = self.has_kept(address);
            let first = self.pulse_once(address, raise).await;
            // A restart breaks the kept connection. That says nothing about the server as it is
            // now.
            if first.is_err() && was_kept {
                self.forget(address);
                return self.pulse_once(address, raise).await;
            }
            first
        };
        let pulse = match timeout(PULSE_MAX, twice).await {
            Ok(Ok(pulse)) => return pulse,
            Ok(Err(CallError::Lost(error))) if error.kind() == ErrorKind::ConnectionRefused => {
                Pulse::Refused(error.to_string())
            }
            Ok(Err(CallError::Lost(error))) => Pulse::Silent(error.to_string()),
            // An error is an answer too: the password may differ, or maxclients may be reached.
            Ok(Err(CallError::Refused(_))) => Pulse::Beats { run_id: String::new(), tick: None },
            Err(_) => Pulse::Silent(format!("no answer within {PULSE_MAX:?}")),
        };
        self.forget(address);
        pulse
    }

    async fn accepts(&self, address: &str) -> bool {
        let connects = async {
            match address.starts_with('/') {
                true => UnixStream::connect(address).await.map(drop),
                false => TcpStream::connect(address).await.map(drop),
            }
        };
        matches!(timeout(PULSE_MAX, connects).await, Ok(Ok(())))
    }

    async fn end_script(&self, address: &str) -> Result<(), ServerError> {
        self.call(address, "SCRIPT KILL", async |mut connection| {
            match connection.call(&["SCRIPT", "KILL"]).await {
                Err(CallError::Refused(why)) if why.contains("FUNCTION KILL") => {
                    connection.call(&["FUNCTION", "KILL"]).await.map(drop)
                }
                ended => ended.map(drop),
            }
        })
        .await
    }

    async fn let_in(
        &self,
        address: &str,
        (run_id, group): (&str, u32),
        fence: u64,
    ) -> Result<(), ServerError> {
        let what = "the script that lets replicas and proxies in";
        let password = hex(&self.replica_password());
        let done = self.call(address, what, async |mut connection| {
            if run_id_of(&mut connection).await? != run_id {
                return Ok(false);
            }
            if self.is_v1() {
                return Ok(true);
            }
            // The user comes first, because a master may refuse writes until it has replicas.
            // Before Redis 6.0 there are no users.
            let password = format!("#{password}");
            let user = ["ACL", "SETUSER", USER, "reset", "on", &password];
            let made = connection.call(&[&user[..], &RIGHTS].concat()).await;
            if let Err(CallError::Lost(error)) = made {
                return Err(error.into());
            }
            forget_login(&mut connection, &self.password).await?;
            let least = fence.max(1).to_string();
            let rest = fence::rest(run_id, group);
            let script = ["EVAL", LET_IN, "1", FENCE_KEY, &self.secret, &least, &rest];
            write_marks(&mut connection, &request(&script)).await?;
            // If the server refuses, the keys only take up space.
            connection.ask(&[request(&["EVAL", FORGET_V1, "0"])]).await.map(|_| true)
        });
        match done.await? {
            true => Ok(()),
            false => Err(ServerError::Silent {
                address: address.to_owned(),
                why: "it has been restarted just now".to_owned(),
            }),
        }
    }

    async fn cut_off(&self, replica: &str) -> Result<(), ServerError> {
        let what = "CONFIG SET masterauth";
        let user = self.call(replica, what, async |mut connection| {
            let user = master_user(&mut connection).await?;
            if matches!(user.as_deref(), Some("" | USER)) {
                // The master refuses this password. The user name stays, so that `protect` leaves
                // the replica alone.
                follow_as_user(&mut connection, CUT_OFF).await?;
                match reconnect(&mut connection).await {
                    // It cannot be interrupted while it loads its data. `is_cut_off` says whether
                    // it has a link afterwards.
                    Err(CallError::Refused(why)) if why.starts_with("LOADING") => {}
                    reconnected => reconnected?,
                }
                return Ok(Some(USER.to_owned()));
            }
            Ok(user)
        });
        let why = match user.await? {
            Some(user) if user == USER => return Ok(()),
            Some(user) => format!("it follows as the user {user:?} of its own configuration"),
            None => NO_USERS.to_owned(),
        };
        Err(ServerError::Refused { address: replica.to_owned(), what, why })
    }

    async fn is_cut_off(&self, replica: &str) -> Result<Option<bool>, ServerError> {
        let own = self.replica_password();
        self.call(replica, "CONFIG GET masterauth", async |mut connection| {
            let user = master_user(&mut connection).await?;
            let pair = connection.call(&["CONFIG", "GET", "masterauth"]).await?.into_texts();
            // A link that was made with the former password may be up.
            let info = connection.call(&["INFO", "replication"]).await?.into_text();
            // Another password is CUT_OFF, or that of a former `product_auth`.
            let is_cut_off = user.as_deref() == Some(USER)
                && pair.get(1).is_some_and(|password| *password != own)
                && !info::parse(&info).master_link_up;
            Ok(matches!(user.as_deref(), Some("" | USER)).then_some(is_cut_off))
        })
        .await
    }

    async fn protect(&self, replica: &str, master: &str) -> Result<Option<String>, ServerError> {
        let known = self
            .call(master, "ACL GETUSER", async |mut connection| has_user(&mut connection).await);
        if known.await? != Some(true) {
            return Ok(Some(format!(
                "{master} does not support users, which need Redis 6.0 or newer"
            )));
        }
        let password = self.replica_password();
        let user = self.call(replica, "CONFIG SET masteruser", async |mut connection| {
            let user = master_user(&mut connection).await?;
            if !matches!(user.as_deref(), Some("" | USER)) {
                return Ok((user, None));
            }
            if user.as_deref() == Some("") {
                follow_as_user(&mut connection, &password).await?;
            }
            // A former master may have it, and must not save it.
            let _ = forget(&mut connection).await;
            // Both servers may restart at once. Then the replica must not follow as its
            // configuration file said before.
            let unsaved = match connection.call(&["CONFIG", "REWRITE"]).await {
                Err(CallError::Refused(why)) if !why.contains("without a config file") => Some(why),
                Err(CallError::Lost(error)) => return Err(error.into()),
                _ => None,
            };
            Ok((Some(USER.to_owned()), unsaved))
        });
        let (user, unsaved) = user.await?;
        Ok(match user {
            Some(user) if user == USER => unsaved.map(|why| {
                format!(
                    "after a restart of its own, because it cannot write its configuration file: \
                     {why}"
                )
            }),
            Some(user) => Some(format!("it follows as the user {user:?} of its own configuration")),
            None => Some(NO_USERS.to_owned()),
        })
    }
}
