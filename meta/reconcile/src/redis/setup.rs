//! Reads in one round trip everything that a change of a server's role or marks depends on.
//!
//! The steps of a promotion follow each other closely. So a connection [keeps](Proven::keep) the
//! setup that an inspection has read, and each step updates it. No step then has to read first.
//! This is as safe as a read of its own, after which a leader may also freeze for any time.

use std::collections::BTreeMap;

use codis_client::good;
use codis_conventions::info::Info;
use codis_conventions::reserved::ORDER_KEY;
use tokio::time::Instant;

use super::commands::replicaof_in;
use super::marks::StoredMarks;
use super::password::Logins;
use super::proven::Proven;
use super::saved_user::Saves;
use super::servers::RedisServers;
use super::settings::{LOGIN_USER, is_user_on, master_user_in};
use super::{CallError, CallResult, Client, Request, Value, request, stream};

/// See the module documentation.
#[derive(Debug)]
pub(super) struct Setup {
    pub(super) held: StoredMarks,
    /// Its name for REPLICAOF.
    pub(super) replicaof: &'static str,
    pub(super) has_config: bool,
    /// See [`super::settings::master_user`].
    pub(super) master_user: Option<String>,
    /// Its reply to ACL GETUSER for [`LOGIN_USER`].
    pub(super) login_user: Value,
    /// The time between its pings to replicas.
    pub(super) ping_period_s: Option<u64>,
    /// How often it has run each command.
    pub(super) calls: BTreeMap<String, u64>,
    pub(super) saves: Saves,
    /// The next transaction fails if the order has changed since it was read.
    pub(super) is_watched: bool,
    /// Until when its connection may keep it. `None` unless an inspection has read it.
    pub(super) kept_until: Option<Instant>,
}

/// The requests that watch the order, and nothing else.
pub(super) fn watch_order() -> [Request; 2] {
    [request(&["UNWATCH"]), request(&["WATCH", ORDER_KEY])]
}

impl Setup {
    /// The requests that go before those for the marks.
    pub(super) fn questions(watches: bool) -> Vec<Request> {
        // The role is read after the login, because a promotion may change both at any moment.
        let mut questions = vec![
            request(&["COMMAND", "INFO", "replicaof"]),
            request(&["CONFIG", "GET", "masteruser"]),
            request(&["ACL", "GETUSER", LOGIN_USER]),
            request(&["CONFIG", "GET", stream::PING_PERIOD]),
            Saves::question(),
        ];
        questions.extend(Logins::questions());
        questions.extend(watch_order().into_iter().filter(|_| watches));
        questions
    }

    /// From the replies to [`Self::questions`], and the marks.
    pub(super) fn of(
        mut replies: Vec<Value>,
        held: StoredMarks,
        connection: &Client,
    ) -> CallResult<Self> {
        let watch = replies.split_off(Self::questions(false).len()).pop().map(good).transpose()?;
        let logins = Logins::of(replies.split_off(replies.len() - Logins::questions().len()))?;
        let [about, login, login_user, ping_period, stats]: [Value; 5] =
            replies.try_into().map_err(|_| CallError::odd())?;
        Ok(Self {
            held,
            replicaof: replicaof_in(&about),
            has_config: logins.has_config(),
            master_user: master_user_in(login, connection),
            login_user,
            ping_period_s: ping_period.into_texts().pop().and_then(|it| it.parse().ok()),
            calls: Info::parse(stats.text().unwrap_or_default()).stats.calls,
            saves: Saves::of(stats, &logins),
            is_watched: watch.is_some(),
            kept_until: None,
        })
    }

    /// Takes the one that a connection has kept, or asks the server.
    pub(super) async fn read(
        connection: &mut Proven,
        servers: &RedisServers,
        watches: bool,
    ) -> CallResult<Self> {
        if let Some(kept) = connection.take_setup().filter(|kept| kept.is_watched || !watches) {
            return Ok(Self { is_watched: false, ..kept });
        }
        let (held, replies) =
            StoredMarks::read_after(connection, servers, Self::questions(watches)).await?;
        Self::of(replies, held, connection)
    }

    /// See [`super::settings::has_login_user`].
    pub(super) fn has_login_user(&self) -> Option<bool> {
        is_user_on(&self.login_user)
    }
}
