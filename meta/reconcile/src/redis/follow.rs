//! Changes which master a server follows, in a transaction that a newer order aborts.

use codis_conventions::copies::ADMITTED;
use codis_conventions::info::Replication;
use codis_conventions::reserved::WAIT_KEY;
use codis_conventions::server_errors::Condition;
use codis_problems::reason;

use super::admission::Access;
use super::commands::host_and_port;
use super::config_file;
use super::marks::{StoredMarks, write_marks};
use super::proven::{Proven, carrying};
use super::servers::{Kept, RedisServers};
use super::settings::{LOGIN_USER, READ_ONLY, STALE_DATA, set, transact};
use super::setup::Setup;
use super::{CallError, CallResult, Request, request, stream};
use crate::server::{Guard, ProcessAt, ServerError};

/// The master that a server is to follow.
struct Upstream<'a> {
    address: &'a str,
    /// The address that the server is given.
    link: String,
    /// This matters only to a server that can log in as a user.
    access: Result<Access, ServerError>,
}

/// Where the leader of a standby is the master of a server. Nothing listens at the port 0.
#[derive(Clone, Copy)]
pub(crate) struct LeadersPort<'a> {
    pub(crate) host: &'a str,
    pub(crate) number: u16,
    pub(crate) password: &'a str,
}

/// What a server is to follow.
enum Master<'a> {
    Server(Upstream<'a>),
    Leader(LeadersPort<'a>),
}

/// A change of master for the server at `address`.
struct Change<'a> {
    address: &'a str,
    master: Option<Master<'a>>,
    guard: Guard,
}

impl RedisServers {
    /// See [`crate::Servers::follow`].
    pub(super) async fn change_master(
        &self,
        server: ProcessAt<'_>,
        master: Option<ProcessAt<'_>>,
        guard: Guard,
    ) -> Result<bool, ServerError> {
        let master = match master {
            Some(master) => Some(Master::Server(self.upstream(master).await?)),
            None => None,
        };
        self.change(server, master, guard).await
    }

    /// The same for a server of a standby.
    pub(crate) async fn follow_leader(
        &self,
        server: ProcessAt<'_>,
        port: LeadersPort<'_>,
        guard: Guard,
    ) -> Result<(), ServerError> {
        self.change(server, Some(Master::Leader(port)), guard).await.map(drop)
    }

    /// Deletes the label in the data of a master, which would let a standby's leader overwrite it.
    pub(crate) async fn remove_label(&self, address: &str) -> Result<(), ServerError> {
        let script = request(&["EVAL", "return redis.call('DEL', KEYS[1])", "1", WAIT_KEY]);
        let delete = async |mut to: Kept| match write_marks(&mut to, &script).await {
            // One full disk must not keep all groups from taking writes.
            Err(CallError::Refused(why)) if Condition::CannotPersist.is_in(&why) => Ok(()),
            deleted => deleted.map(drop),
        };
        self.call(address, "DEL", delete).await
    }

    async fn change(
        &self,
        server: ProcessAt<'_>,
        master: Option<Master<'_>>,
        guard: Guard,
    ) -> Result<bool, ServerError> {
        let change = Change { address: server.address, master, guard };
        let run = async |mut connection: Kept| {
            connection.ensure(server)?;
            let ran = match self.attempt(&mut connection, &change, false).await {
                Err(CallError::Refused(why)) if Condition::OutOfMemory.is_in(&why) => {
                    self.attempt(&mut connection, &change, true).await
                }
                ran => ran,
            };
            // It may still watch the order.
            ran.inspect_err(|_| connection.abandon())
        };
        self.call(server.address, "REPLICAOF", run).await
    }

    async fn upstream<'a>(&self, master: ProcessAt<'a>) -> Result<Upstream<'a>, ServerError> {
        let address = master.address;
        // Redis resolves the name by itself, and keeps no answer.
        let last_address = match self.dialer.names().fails(address) {
            true => self.in_time(address, "AUTH", self.kept(address)).await?.peer(),
            false => None,
        };
        let link = last_address.map_or_else(|| address.to_owned(), |it| it.to_string());
        let access = self.access(master).await;
        Ok(Upstream { address, link, access })
    }

    async fn attempt(
        &self,
        to: &mut Proven,
        change: &Change<'_>,
        is_full: bool,
    ) -> CallResult<bool> {
        let Change { address, master, guard } = change;
        let mut setup = Setup::read(to, self, true).await?;
        refuse_outranked(address, &setup.held, *guard).map_err(carrying)?;
        let requests = match master {
            Some(Master::Server(master)) => self.follow_requests(&setup, master)?,
            Some(Master::Leader(port)) => vec![
                set("masteruser", LOGIN_USER),
                set("masterauth", port.password),
                set(READ_ONLY.name, READ_ONLY.wanted),
                set(STALE_DATA.name, STALE_DATA.wanted),
                // A copy that evicts would lack keys at the right offset.
                set("slave-ignore-maxmemory", "yes"),
                request(&[setup.replicaof, port.host, &port.number.to_string()]),
            ],
            None => vec![request(&[setup.replicaof, "NO", "ONE"])],
        };
        let rewrites = setup.has_config && config_file::prepare_by(to, &mut setup).await?;
        if transact(to, requests, is_full).await?.is_none() {
            let held = StoredMarks::read(to, self).await?;
            return Err(carrying(outranked(address, &held, *guard)));
        }
        if matches!(master, Some(Master::Leader(LeadersPort { number: 0, .. }))) {
            // Its replicas must stay connected for its last writes.
            return Ok(false);
        }
        // The change itself has succeeded, and later checks of the server finish what fails here.
        Ok(self.tidy(to, change, setup, rewrites).await.unwrap_or(false))
    }

    /// The transaction that makes a server follow.
    fn follow_requests(&self, setup: &Setup, master: &Upstream<'_>) -> CallResult<Vec<Request>> {
        let login =
            |user, password: &str| vec![set("masteruser", user), set("masterauth", password)];
        // An empty password is set too, because a master without one refuses a replica that sends
        // one. Without CONFIG, a server follows with the login of its configuration file.
        let ordinary = Vec::from_iter(setup.has_config.then(|| set("masterauth", &self.password)));
        let mut requests = match setup.master_user.as_deref().map(|user| (user, &master.access)) {
            Some((_, Err(error))) => return Err(carrying(error.clone())),
            Some((_, Ok(Access::Closed))) => {
                let (address, why) = (master.address.to_owned(), reason!(ReplicasNotAdmitted {}));
                return Err(carrying(ServerError::Silent { address, why }));
            }
            Some((_, Ok(Access::Password(password)))) => login(LOGIN_USER, password),
            // It would refuse the user that the replica had at its last master.
            Some((LOGIN_USER, Ok(Access::NoUsers))) => login(self.user(), &self.password),
            Some((_, Ok(Access::NoUsers))) | None => ordinary,
        };
        let (host, port) = host_and_port(&master.link).ok_or_else(|| {
            CallError::Refused(format!(
                "{} is not an address that a server can follow",
                master.link
            ))
        })?;
        requests.push(request(&[setup.replicaof, host, &port.to_string()]));
        Ok(requests)
    }

    /// Removes what a server has from its former role. A new master's file is rewritten when it is
    /// admitted. Returns whether it has a link to its master by then.
    async fn tidy(
        &self,
        to: &mut Proven,
        Change { address, master, .. }: &Change<'_>,
        mut setup: Setup,
        rewrites: bool,
    ) -> CallResult<bool> {
        let mut requests = setup.held.copies.set(ADMITTED, None);
        // A replica that is paused would not run the writes of its master.
        requests.extend(stream::resume_requests(&setup.held.copies));
        if master.is_some() || setup.has_login_user() == Some(true) {
            requests.push(request(&["ACL", "DELUSER", LOGIN_USER]));
        }
        if requests.is_empty() {
            setup.held.copies.is_master = true;
            to.keep(setup);
            return Ok(false);
        }
        requests.push(request(&["INFO", "replication"]));
        let info = to.ask(&requests).await?.pop().ok_or_else(CallError::odd)?.into_text();
        if rewrites && master.is_some() {
            let about = (*address, "because it named another master or login");
            config_file::rewrite(to, self.seal(), about).await?;
        }
        Ok(master.is_some() && Replication::parse(&info).is_linked())
    }
}

/// The order that a guard is compared with. Only its key shows that a replica has received data: a
/// copy remains when the data is replaced.
fn order_for(guard: Guard, held: &StoredMarks) -> u64 {
    match guard {
        Guard::Exactly(_) if !held.copies.is_master => held.keys[1],
        _ => held.numbers()[1],
    }
}

fn outranked(address: &str, held: &StoredMarks, guard: Guard) -> ServerError {
    let (Guard::Exactly(order) | Guard::AtMost(order)) = guard;
    ServerError::Outranked { address: address.to_owned(), held: order_for(guard, held), order }
}

/// Fails unless the order on a server satisfies `guard`.
pub(super) fn refuse_outranked(
    address: &str,
    held: &StoredMarks,
    guard: Guard,
) -> Result<(), ServerError> {
    match guard.admits(order_for(guard, held)) {
        true => Ok(()),
        false => Err(outranked(address, held, guard)),
    }
}
