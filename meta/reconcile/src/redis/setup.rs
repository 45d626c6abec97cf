//! Reads in one round trip everything that a change of a server's role depends on.

use std::collections::BTreeMap;

use codis_client::good;
use codis_conventions::info::Info;
use codis_conventions::reserved::ORDER_KEY;

use super::commands::replicaof_in;
use super::marks::StoredMarks;
use super::password::Logins;
use super::saved_user::Saves;
use super::servers::RedisServers;
use super::settings::{LOGIN_USER, is_user_on, master_user_in};
use super::{CallError, CallResult, Client, Value, request};

/// See the module documentation.
pub(super) struct Setup {
    pub(super) held: StoredMarks,
    /// Its name for REPLICAOF.
    pub(super) replicaof: &'static str,
    pub(super) has_config: bool,
    /// See [`super::settings::master_user`].
    pub(super) master_user: Option<String>,
    /// See [`super::settings::has_login_user`].
    pub(super) has_login_user: Option<bool>,
    /// How often it has run each command.
    pub(super) calls: BTreeMap<String, u64>,
    pub(super) saves: Saves,
}

impl Setup {
    /// Asks a server. With `watches`, the next transaction fails if the order changes meanwhile.
    pub(super) async fn read(
        connection: &mut Client,
        servers: &RedisServers,
        watches: bool,
    ) -> CallResult<Self> {
        // The role is read after the login, because a promotion may change both at any moment.
        let mut questions = vec![
            request(&["COMMAND", "INFO", "replicaof"]),
            request(&["CONFIG", "GET", "masteruser"]),
            request(&["ACL", "GETUSER", LOGIN_USER]),
            Saves::question(),
        ];
        let count = questions.len();
        questions.extend(Logins::questions());
        questions.extend(watches.then(|| request(&["WATCH", ORDER_KEY])));
        let (held, mut replies) = StoredMarks::read_after(connection, servers, questions).await?;
        replies.pop_if(|_| watches).map(good).transpose()?;
        let logins = Logins::of(replies.split_off(count))?;
        let [about, login, user, stats]: [Value; 4] =
            replies.try_into().map_err(|_| CallError::odd())?;
        Ok(Self {
            held,
            replicaof: replicaof_in(&about),
            has_config: logins.has_config(),
            master_user: master_user_in(login, connection),
            has_login_user: is_user_on(&user),
            calls: Info::parse(stats.text().unwrap_or_default()).stats.calls,
            saves: Saves::of(stats, &logins),
        })
    }
}
