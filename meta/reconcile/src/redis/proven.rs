//! Finds out which process a new connection has reached, before anything else uses it.
//!
//! The question for the run id goes with the login. That is all for a process that the state knows.
//! Any other one is asked for its [`Credentials`].

use std::io;
use std::ops::{Deref, DerefMut};

use codis_client::{ConnectError, Login, good};
use codis_conventions::fence::Fence;
use codis_conventions::info::Info;
use codis_conventions::reserved::{FENCE_KEY, is_reserved};
use codis_problems::reason;
use codis_service::names::is_name;
use tokio::time::Instant;

use super::copies::Copies;
use super::servers::{Expected, RedisServers};
use super::setup::Setup;
use super::{CallError, CallResult, Client, Request, Value, request};
use crate::leader::member::Member;
use crate::server::proof::{self, Credentials};
use crate::server::settings::ANNOUNCED;
use crate::server::{ProcessAt, ServerError, master_address};
use crate::timeouts::Wait;

/// A connection to one process, which is not known to be another server.
#[derive(Debug)]
pub(crate) struct Proven {
    client: Client,
    /// Empty if the server reports none.
    pub(crate) run_id: String,
    /// The state does not know the process yet. It may still load another group's data, or become
    /// known under another name.
    is_provisional: bool,
    /// Any use of the connection discards it, because that may change the server.
    setup: Option<Box<Setup>>,
}

impl Deref for Proven {
    type Target = Client;

    fn deref(&self) -> &Client {
        &self.client
    }
}

impl DerefMut for Proven {
    fn deref_mut(&mut self) -> &mut Client {
        self.setup = None;
        &mut self.client
    }
}

impl Proven {
    /// Fails unless it has reached this process.
    pub(super) fn ensure(&self, process: ProcessAt<'_>) -> CallResult<()> {
        process.ensure(&self.run_id).map_err(carrying)
    }

    /// Keeps a setup for the next step, if an inspection has read it.
    pub(super) fn keep(&mut self, setup: Setup) {
        self.setup = setup.kept_until.map(|_| Box::new(setup));
    }

    /// The setup that it has kept, unless that is outdated.
    pub(super) fn take_setup(&mut self) -> Option<Setup> {
        self.setup.take().map(|setup| *setup).filter(|it| Some(Instant::now()) < it.kept_until)
    }
}

/// An error for which [`RedisServers::in_time`] returns `error`.
pub(super) fn carrying(error: ServerError) -> CallError {
    io::Error::other(error).into()
}

impl RedisServers {
    /// Makes a connection that is not kept.
    pub(crate) async fn connect(&self, address: &str) -> CallResult<Proven> {
        let (client, mut replies) =
            self.log_in(address, vec![request(&["INFO", "server"])]).await?;
        let info = good(replies.pop().ok_or_else(CallError::odd)?)?.into_text();
        let run_id = Info::parse(&info).process.run_id.unwrap_or_default();
        let mut connection = Proven { client, run_id, is_provisional: true, setup: None };
        self.prove(address, &mut connection).await.map(|()| connection)
    }

    /// Makes a connection to whichever process answers, for a server that may refuse INFO.
    pub(super) async fn connect_unproven(&self, address: &str) -> CallResult<Client> {
        Ok(self.log_in(address, Vec::new()).await?.0)
    }

    async fn log_in(&self, address: &str, first: Vec<Request>) -> CallResult<(Client, Vec<Value>)> {
        let login = Login::with_password(&self.password);
        let (contact, began) = (self.timeouts.contact(address), Instant::now());
        let (work, first) = (Wait::Usual.length(), (&login, first));
        let connected =
            codis_client::connect_and_ask(&self.dialer, address, first, contact.timeout(work));
        let (socket, replies) = match connected.await {
            Err(ConnectError::Timeout) => Err(io::Error::other(reason!(ConnectTimeout {})))?,
            connected => connected?,
        };
        if !replies.is_empty() {
            // It has taken at least two round trips.
            contact.note(began.elapsed() / 2);
        }
        Ok((Client::new(socket).of_user(self.user()).timed(contact, work), replies))
    }

    /// Completes the proof of a connection, as far as that is possible now.
    pub(super) async fn prove(&self, address: &str, connection: &mut Proven) -> CallResult<()> {
        let node = match &self.expected {
            Expected::ByState(node) if connection.is_provisional => node,
            Expected::Run(run_id) => return connection.ensure(ProcessAt { address, run_id }),
            Expected::ByState(_) | Expected::Any => return Ok(()),
        };
        let (own, run_id) = (address.to_owned(), connection.run_id.clone());
        let is_known = Member::read_stale(node, move |it| proof::is_known(it, &own, &run_id));
        if connection.run_id.is_empty() || is_known.await.map_err(io::Error::other)? {
            connection.is_provisional = false;
            return Ok(());
        }
        let (own, credentials) =
            (address.to_owned(), self.credentials_of(address, connection).await?);
        let checked = Member::read_stale(node, move |it| proof::check(it, &own, &credentials));
        checked.await.map_err(io::Error::other)?.map_err(|mismatch| {
            let (address, run_id) = (address.to_owned(), connection.run_id.clone());
            carrying(ServerError::Wrong { address, run_id, mismatch })
        })
    }

    async fn credentials_of(
        &self,
        address: &str,
        connection: &mut Proven,
    ) -> CallResult<Credentials> {
        let questions = [
            Copies::question(),
            request(&["GET", FENCE_KEY]),
            request(&["INFO"]),
            request(&["CONFIG", "GET", ANNOUNCED]),
        ];
        let replies = connection.ask(&questions).await?.try_into();
        let [users, key, info, announced]: [Value; 4] = replies.map_err(|_| CallError::odd())?;
        let (info, run_id) = (Info::parse(&good(info)?.into_text()), connection.run_id.clone());
        // A client's script can write anything there.
        let is_hidden = matches!(&key, Value::Error(why) if !why.starts_with("WRONGTYPE"));
        let key = key.into_text();
        let key = Fence::parse(FENCE_KEY, &key, &self.secret);
        let group = Copies::of(users, &info, self.seal()).fence().with_key(key, &run_id).group;
        let is_unmarked = !is_hidden && group == 0 && is_name(address);
        let keys = if is_unmarked { some_keys(connection, &info).await? } else { Vec::new() };
        Ok(Credentials {
            run_id,
            keys,
            port: info.process.port,
            announced: announced.into_items().and_then(|mut it| it.pop()).map(Value::into_text),
            group: (!is_hidden).then_some(group),
            has_keys: info.keys() > 0,
            master: master_address(&info.replication),
        })
    }
}

/// About a hundred keys of clients from a server's largest database; none if it refuses to tell.
async fn some_keys(connection: &mut Proven, info: &Info) -> CallResult<Vec<(u32, Vec<u8>)>> {
    let Some((&database, _)) = info.keyspace.iter().max_by_key(|(_, it)| it.keys) else {
        return Ok(Vec::new());
    };
    let questions = [
        request(&["SELECT", &database.to_string()]),
        request(&["SCAN", "0", "COUNT", "100"]),
        request(&["SELECT", "0"]),
    ];
    let page = connection.ask(&questions).await?.into_iter().nth(1).and_then(Value::into_items);
    let keys = page.and_then(|mut it| it.pop()).map(Value::into_list).unwrap_or_default();
    let keys = keys.into_iter().filter_map(Value::into_bytes).filter(|key| !is_reserved(key));
    Ok(keys.map(|key| (database, key)).collect())
}
