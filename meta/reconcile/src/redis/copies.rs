//! Reads and writes the copies of marks on a server, see [`codis_conventions::copies`].

use codis_client::good;
use codis_conventions::copies::{FenceCopy, MarkCopy};
use codis_conventions::info::Info;
use codis_conventions::reserved::PREFIX;

use super::{CallError, CallResult, Client, Request, Value, request};

/// The copies on a server, as they were read, and the process that has them.
#[derive(Debug)]
pub(crate) struct Copies {
    /// The run id of the process.
    pub(crate) run: String,
    pub(crate) is_master: bool,
    /// It was started with a configuration file.
    pub(crate) has_file: bool,
    /// How long it has been running.
    pub(crate) uptime_s: u64,
    /// It seals the copies.
    secret: String,
    /// The users with the reserved prefix. `None` if the server has no ACL, and keeps no copies.
    users: Option<Vec<String>>,
}

impl Copies {
    /// The request for the users. It must come before INFO, so that the users of a server that has
    /// just become a master are never treated as those of a replica.
    pub(crate) fn question() -> Request {
        request(&["ACL", "USERS"])
    }

    /// From the reply to [`Copies::question`], and a server's INFO.
    pub(crate) fn of(users: Value, info: &Info, secret: &str) -> Self {
        let Info { process, replication, .. } = info;
        Self {
            is_master: replication.is_master(),
            has_file: process.config_file.is_some(),
            uptime_s: process.uptime_s.unwrap_or(0),
            ..Self::of_run(users, process.run_id.as_deref().unwrap_or_default(), secret)
        }
    }

    /// The same for a master of which only the run id is known.
    pub(crate) fn of_run(users: Value, run: &str, secret: &str) -> Self {
        Self {
            run: run.to_owned(),
            is_master: true,
            has_file: false,
            uptime_s: 0,
            secret: secret.to_owned(),
            users: own_users(users).filter(|_| !run.is_empty()),
        }
    }

    /// Asks a server.
    pub(crate) async fn read(connection: &mut Client, secret: &str) -> CallResult<Self> {
        Ok(Self::read_between(connection, secret, Vec::new(), Vec::new()).await?.0)
    }

    /// The same in one pipeline with requests `before` and `after` it. Also returns their replies.
    pub(crate) async fn read_between(
        connection: &mut Client,
        secret: &str,
        before: Vec<Request>,
        after: Vec<Request>,
    ) -> CallResult<(Self, Vec<Value>)> {
        let sections = ["server", "replication"].map(|section| request(&["INFO", section]));
        let (place, own) = (before.len(), [vec![Self::question()], sections.into()].concat());
        let mut replies = connection.ask(&[before, own, after].concat()).await?;
        let own = Vec::from_iter(replies.drain(place..place + 3)).try_into();
        let [users, process, replication]: [Value; 3] = own.map_err(|_| CallError::odd())?;
        let info = [good(process)?.into_text(), good(replication)?.into_text()].join("\n");
        Ok((Self::of(users, &Info::parse(&info), secret), replies))
    }

    /// The secret with which they were read.
    pub(crate) fn seal(&self) -> &str {
        &self.secret
    }

    /// Whether the server can keep copies.
    pub(crate) fn are_kept(&self) -> bool {
        self.users.is_some()
    }

    fn users(&self) -> impl Iterator<Item = &str> {
        self.users.iter().flatten().map(String::as_str)
    }

    /// The copy that a user stands for, if it counts in this run.
    fn parse<'a>(&self, user: &'a str) -> Option<MarkCopy<'a>> {
        MarkCopy::parse(user).filter(|copy| copy.run == self.run)
    }

    /// The number of a mark, if it has a copy.
    pub(crate) fn get(&self, name: &str) -> Option<u64> {
        let named = self.users().filter(|user| user.starts_with(name));
        let copies = named.filter_map(|user| self.parse(user));
        copies.filter(|copy| copy.name == name).map(|copy| copy.number).max()
    }

    /// What the copies say about the fence. Only a master can be admitted.
    pub(crate) fn fence(&self) -> FenceCopy {
        let copy = FenceCopy::of(self.users(), &self.run);
        FenceCopy { admitted: copy.admitted.filter(|_| self.is_master), ..copy }
    }

    /// The requests that raise a mark to at least `number`.
    pub(crate) fn raise(&self, name: &str, number: u64) -> Vec<Request> {
        let highest = self.get(name).unwrap_or(0).max(number);
        self.set(name, (highest > 0).then_some(highest))
    }

    /// The requests that replace the copies of a mark that were read. `None` removes them.
    pub(crate) fn set(&self, name: &str, number: Option<u64>) -> Vec<Request> {
        let wanted = number.filter(|_| self.are_kept()).map(|number| self.user(name, number));
        let is_new = |wanted: &&String| self.users().all(|user| user != *wanted);
        let is_old = |user: &&str| user.starts_with(name) && Some(*user) != wanted.as_deref();
        let added = wanted.as_ref().filter(is_new).map(|user| add(user));
        added.into_iter().chain(delete(self.users().filter(is_old))).collect()
    }

    /// Whether a leader with another password has written the copy of a mark.
    pub(crate) fn is_of_other_password(&self, name: &str) -> bool {
        self.get(name).is_some_and(|number| !self.set(name, Some(number)).is_empty())
    }

    /// Whether the server has loaded the copy of a mark that another run has saved.
    pub(crate) fn has_void(&self, name: &str) -> bool {
        let mut copies = self.users().filter_map(MarkCopy::parse);
        copies.any(|copy| copy.name == name && copy.run != self.run)
    }

    /// The request that removes the users that do not count: those of other runs.
    pub(crate) fn remove_void(&self) -> Option<Request> {
        delete(self.users().filter(|user| self.parse(user).is_none()))
    }

    /// The request that removes all copies, and the requests that bring them back.
    pub(crate) fn set_aside(&self) -> (Option<Request>, Vec<Request>) {
        let valid = self.users().filter(|user| self.parse(user).is_some());
        (delete(self.users()), valid.map(add).collect())
    }

    fn user(&self, name: &str, number: u64) -> String {
        MarkCopy { name, number, run: &self.run }.user(self.seal())
    }

    /// Sends requests of this type, and reads the copies again. A server that refuses them counts
    /// as one that keeps no copies.
    pub(crate) async fn write(
        &mut self,
        connection: &mut Client,
        requests: Vec<Request>,
    ) -> CallResult<()> {
        if !requests.is_empty() {
            self.write_before(connection, requests, Vec::new()).await?;
        }
        Ok(())
    }

    /// The same in one pipeline with requests `after` them. Returns the replies to those.
    pub(crate) async fn write_before(
        &mut self,
        connection: &mut Client,
        mut requests: Vec<Request>,
        after: Vec<Request>,
    ) -> CallResult<Vec<Value>> {
        if requests.is_empty() {
            return connection.ask(&after).await;
        }
        requests.push(Self::question());
        let count = requests.len();
        let mut replies = connection.ask(&[requests, after].concat()).await?;
        let of_after = replies.split_off(count);
        let is_refused = replies.iter().any(|reply| matches!(reply, Value::Error(_)));
        self.users = replies.pop().and_then(own_users).filter(|_| !is_refused);
        Ok(of_after)
    }
}

fn own_users(reply: Value) -> Option<Vec<String>> {
    let users = reply.into_items()?.into_iter().map(Value::into_text);
    Some(users.filter(|user| user.starts_with(PREFIX)).collect())
}

/// A new user is disabled, and has no password and no commands.
fn add(user: &str) -> Request {
    request(&["ACL", "SETUSER", user])
}

/// The request that deletes users, if there are any.
pub(crate) fn delete<'a>(users: impl Iterator<Item = &'a str>) -> Option<Request> {
    let words: Vec<&str> = ["ACL", "DELUSER"].into_iter().chain(users).collect();
    (words.len() > 2).then(|| request(&words))
}
