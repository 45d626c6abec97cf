//! Connections of the migrator to servers.
//!
//! On its first connection to a server in a term, the migrator raises a reserved key there to its
//! term. Then it kills the connections of older terms. A migrator that finds a newer term leaves.
//! Each connection puts its term into its name before it reads the key. So an older connection is
//! either found and killed by the newer leader, or sees that leader's term.
//!
//! Commands sent on a lost connection may still run later. So the server must kill that connection
//! before another one replaces it.

use codis_conventions::info::{Info, client_field};
use codis_conventions::shell::word;
use codis_problems::{Reason, reason};
use std::collections::BTreeMap;
use std::sync::Arc;
use std::sync::atomic::{AtomicU64, Ordering};
use std::time::Duration;

use codis_conventions::fence::{Fence, secret_of};
use codis_conventions::reserved::{FENCE_KEY, MOVER_KEY};
use codis_proto::meta::v1 as pb;
use parking_lot::Mutex;

use super::abilities::Abilities;
use super::trouble::{Trouble, unfit};
use crate::redis::copies::Copies;
use crate::redis::marks::raise_marks;
use crate::server::ProcessAt;
use crate::server::versions;
use codis_client::{ConnectError, Connection, Login, Net, Request, Value, request, resp};

/// How long a server may take for commands that need little work.
pub(super) const CALL_MAX: Duration = Duration::from_secs(1);

/// The prefix of a migrator's connection name, before the term.
pub(crate) const NAME: &str = "codis-mover:";

/// The name of a connection that only reads.
const VISITOR: &str = "codis-visitor";

/// The same for a server that need not be a master.
const REPLICA_VISITOR: &str = "codis-replica-visitor";

/// What the migrator remembers about a process within a term.
#[derive(Debug, Default)]
pub(super) struct Host {
    memory: Mutex<HostMemory>,
}

#[derive(Debug, Default)]
struct HostMemory {
    /// `None` until the marks were written.
    abilities: Option<Abilities>,
    /// The numbers of connections that were lost with requests in flight.
    strays: Vec<i64>,
}

/// The processes that were reached in this term, by their run ids.
#[derive(Debug, Default)]
pub(super) struct Hosts {
    hosts: Mutex<BTreeMap<String, Arc<Host>>>,
    /// How many connections have got unique names.
    numbered: AtomicU64,
}

impl Hosts {
    fn get(&self, run_id: &str) -> Arc<Host> {
        Arc::clone(self.hosts.lock().entry(run_id.to_owned()).or_default())
    }

    /// Forgets the processes with other run ids, unless a request may still run there.
    pub(super) fn retain(&self, exists: impl Fn(&str) -> bool) {
        self.hosts.lock().retain(|run_id, host| {
            exists(run_id) || Arc::strong_count(host) > 1 || !host.memory.lock().strays.is_empty()
        });
    }
}

/// A connection to a server that is ready for use.
pub(super) struct Link<C> {
    connection: C,
    address: String,
    host: Arc<Host>,
    id: i64,
    /// The run id of the server.
    pub(super) run_id: String,
    pub(super) release: Release,
    pub(super) abilities: Abilities,
    database: u32,
    /// The longest time that an answer may take.
    patience: Duration,
    /// A reply is missing or unexpected, so later replies could be matched to the wrong requests.
    is_behind: bool,
    /// The number of requests that were sent ahead, and whose answers have not been read.
    ahead: usize,
}

impl<C> Drop for Link<C> {
    fn drop(&mut self) {
        if self.ahead > 0 {
            self.note_stray();
        }
    }
}

impl<C> Link<C> {
    /// Remembers that requests of this connection may still run.
    fn note_stray(&self) {
        if self.id != 0 {
            self.host.memory.lock().strays.push(self.id);
        }
    }
}

/// Connects to a process for the leader of `term`. See the module documentation.
pub(super) async fn open<N: Net>(
    net: &N,
    hosts: &Hosts,
    process: ProcessAt<'_>,
    password: &str,
    term: u64,
) -> Result<Link<N::Connection>, Trouble> {
    let name = format!("{NAME}{term}");
    let mut link = connect(net, (process.address, password), &name).await?;
    process.ensure(&link.run_id)?;
    link.host = hosts.get(if link.run_id.is_empty() { process.address } else { &link.run_id });
    if link.id == 0 {
        let number = hosts.numbered.fetch_add(1, Ordering::Relaxed);
        link.find_by_name(&format!("{name}:{number}")).await?;
    }
    link.raise(&secret_of(password), term).await?;
    link.tidy(term).await?;
    Ok(link)
}

/// Connects to a server only to read.
pub(super) async fn visit<N: Net>(
    net: &N,
    address: &str,
    password: &str,
) -> Result<Link<N::Connection>, Trouble> {
    let mut link = connect(net, (address, password), VISITOR).await?;
    link.abilities = link.abilities().await?;
    Ok(link)
}

/// Connects to a server of any role only to read, with the abilities of an old one.
pub(super) async fn visit_any<N: Net>(
    net: &N,
    address: &str,
    password: &str,
) -> Result<Link<N::Connection>, Trouble> {
    connect(net, (address, password), REPLICA_VISITOR).await
}

/// Connects to the process that the state knows as a replica, only to read its settings.
pub(super) async fn visit_replica<N: Net>(
    net: &N,
    pb::Server { address, run_id, .. }: &pb::Server,
    password: &str,
) -> Result<Link<N::Connection>, Trouble> {
    let link = connect(net, (address, password), REPLICA_VISITOR).await?;
    ProcessAt { address, run_id }.ensure(&link.run_id)?;
    Ok(link)
}

/// Connects to a server, and logs in.
pub(super) async fn log_in<N: Net>(
    net: &N,
    address: &str,
    password: &str,
) -> Result<N::Connection, Trouble> {
    let login = Login::with_password(password);
    let connected = codis_client::connect(net, address, &login, CALL_MAX).await;
    let address = address.to_owned();
    connected.map_err(|error| match error {
        ConnectError::Timeout => Trouble::Away { address, why: reason!(ConnectTimeout {}) },
        ConnectError::Lost(error) => Trouble::Away { address, why: Reason::from(&error) },
        ConnectError::Refused(why) => {
            Trouble::Refused { address, what: Reason::quote("AUTH"), why }
        }
    })
}

async fn connect<N: Net>(
    net: &N,
    (address, password): (&str, &str),
    name: &str,
) -> Result<Link<N::Connection>, Trouble> {
    let connection = log_in(net, address, password).await?;
    let mut link = Link {
        connection,
        address: address.to_owned(),
        host: Arc::default(),
        id: 0,
        run_id: String::new(),
        release: None,
        abilities: Abilities::default(),
        database: 0,
        patience: Duration::MAX,
        is_behind: false,
        ahead: 0,
    };
    link.introduce(name).await.map(|()| link)
}

impl<C: Connection> Link<C> {
    pub(super) fn address(&self) -> &str {
        &self.address
    }

    /// Limits the time for every answer from now on, whatever the caller allows.
    pub(super) fn hurry(&mut self, most: Duration) {
        self.patience = most;
    }

    /// Names the connection and checks which server it has reached.
    async fn introduce(&mut self, name: &str) -> Result<(), Trouble> {
        let words: [&[&str]; 3] = [&["CLIENT", "SETNAME", name], &["CLIENT", "ID"], &["INFO"]];
        let requests = words.map(request);
        let names: Vec<String> = requests.iter().map(name_of).collect();
        let requests = requests.into_iter().map(|request| (0, request)).collect();
        let answers = self.ask(requests, CALL_MAX).await?;
        let last = answers.len() - 1;
        for (place, (answer, name)) in answers.iter().zip(names).enumerate() {
            match answer {
                // Servers before Redis 5.0 do not support CLIENT ID.
                Value::Error(why) if place + 1 != last || !why.starts_with("ERR") => {
                    return Err(self.refused(&name, why));
                }
                _ => {}
            }
        }
        let [.., id, info] = answers.as_slice() else {
            return Err(self.away(reason!(RepliesMissing {})));
        };
        let info = Info::parse(info.text().unwrap_or_default());
        (self.id, self.release) = (id.integer().unwrap_or(0), release(&info));
        let Info { process, replication, .. } = info;
        if !replication.is_master() && name != REPLICA_VISITOR {
            let master = replication.master().map(|(host, port)| format!("{host}:{port}"));
            return Err(unfit!(self, NotMaster { master: master.unwrap_or_default() }));
        }
        self.run_id = process.run_id.ok_or_else(|| self.unlike_redis("INFO"))?;
        Ok(())
    }

    /// Checks that a leader has admitted the server for `group` since it was started.
    pub(super) async fn ensure_admitted(
        &mut self,
        group: u32,
        password: &str,
    ) -> Result<(), Trouble> {
        let secret = secret_of(password);
        let copy = self.copies(&secret).await?.fence();
        let fence = self.text(&["GET", FENCE_KEY]).await?;
        match copy.with_key(Fence::parse(FENCE_KEY, &fence, &secret), &self.run_id) {
            fence if fence.run != self.run_id => {}
            fence if fence.group == group => return Ok(()),
            fence => {
                return Err(unfit!(self, HoldsOtherGroup { other: fence.group, group }));
            }
        }
        Err(unfit!(self, NotCompared {}))
    }

    /// Finds the connection's number by giving it a unique name, which still contains the term.
    async fn find_by_name(&mut self, own: &str) -> Result<(), Trouble> {
        let ask = vec![request(&["CLIENT", "SETNAME", own]), request(&["CLIENT", "LIST"])];
        let list = self.all_well(ask).await?.pop().map(Value::into_text).unwrap_or_default();
        let mut lines = list.lines().filter(|line| client_field(line, "name") == Some(own));
        let id = lines.next().and_then(|line| client_field(line, "id")?.parse().ok());
        self.id = id.ok_or_else(|| self.unlike_redis("CLIENT LIST"))?;
        Ok(())
    }

    /// The copies of the server's marks, which eviction and flushes do not remove.
    async fn copies(&mut self, secret: &str) -> Result<Copies, Trouble> {
        let users = self.ask(vec![(0, Copies::question())], CALL_MAX).await?.pop();
        Ok(Copies::of_run(users.unwrap_or(Value::Nil), &self.run_id, secret))
    }

    /// Raises the mark on the server. Fails if a higher one is there.
    async fn raise(&mut self, secret: &str, term: u64) -> Result<(), Trouble> {
        let mut copies = self.copies(secret).await?;
        let requests = copies.raise(MOVER_KEY, term);
        if !requests.is_empty() {
            self.ask(requests.into_iter().map(|request| (0, request)).collect(), CALL_MAX).await?;
            copies = self.copies(secret).await?;
        }
        let least = copies.get(MOVER_KEY).unwrap_or(0).max(term);
        let raise = raise_marks("", secret, &[(MOVER_KEY, least)]);
        let held = self.all_well(vec![raise]).await?.pop().and_then(Value::into_items);
        let held = held.and_then(|items| items.first().and_then(Value::integer));
        match held {
            Some(held) if u64::try_from(held).is_ok_and(|held| held == term) => Ok(()),
            Some(held) => Err(unfit!(self, OtherTerm { held, term, quoted: word(&self.address) })),
            None => Err(self.unlike_redis("EVAL")),
        }
    }

    /// On the first connection to a run of the server, determines its abilities and kills older
    /// connections. On every connection, kills lost ones.
    async fn tidy(&mut self, term: u64) -> Result<(), Trouble> {
        let (known, strays) = {
            let memory = self.host.memory.lock();
            (memory.abilities, memory.strays.clone())
        };
        let mut ids = strays.clone();
        if let Some(abilities) = known {
            self.abilities = abilities;
        } else {
            self.abilities = self.abilities().await?;
            ids.extend(self.older(term).await?);
        }
        let kills = ids.iter().map(|id| request(&["CLIENT", "KILL", "ID", &id.to_string()]));
        self.all_well(kills.collect()).await?;
        let mut memory = self.host.memory.lock();
        memory.abilities = Some(self.abilities);
        memory.strays.retain(|id| !strays.contains(id));
        Ok(())
    }

    /// Refuses a second connection that leads to the same server. Otherwise, leftover keys removed
    /// for one address could be the only copy for the other.
    pub(super) async fn refuse_same_server(&mut self, later: &mut Link<C>) -> Result<(), Trouble> {
        // An answer proves that this server was still in the same run when the other connection was
        // made.
        self.all_well(vec![request(&["PING"])]).await?;
        if self.run_id != later.run_id {
            return Ok(());
        }
        Err(unfit!(later, SameServer { other: self.address }))
    }

    /// Asks what the server can do. Refuses one that lacks a command needed for moves.
    pub(super) async fn abilities(&mut self) -> Result<Abilities, Trouble> {
        let answer = self.all_well(vec![Abilities::question()]).await?.pop();
        Abilities::read(answer)
            .map_err(|command| unfit!(self, CommandMissing { command: Reason::quote(command) }))
    }

    /// The connections on the server that belong to leaders before `term`.
    async fn older(&mut self, term: u64) -> Result<Vec<i64>, Trouble> {
        let list = self.text(&["CLIENT", "LIST"]).await?;
        Ok(list.lines().filter_map(|line| older_mover(line, term)).collect())
    }

    /// Sends requests in one batch, each for its own database. The server's errors are among the
    /// answers.
    pub(super) async fn ask(
        &mut self,
        requests: Vec<(u32, Request)>,
        patience: Duration,
    ) -> Result<Vec<Value>, Trouble> {
        let mut answers = Vec::with_capacity(requests.len());
        let mut requests = requests.into_iter().peekable();
        while let Some((database, _)) = requests.peek() {
            let database = *database;
            self.select(database).await?;
            let mut sent = Vec::new();
            while let Some((_, request)) = requests.next_if(|(of, _)| *of == database) {
                sent.push(self.abilities.adapt_requests(request));
            }
            answers.extend(self.send(sent, patience).await?);
        }
        Ok(answers)
    }

    /// Changes the database. Nothing is sent after a SELECT until it is answered: if the database
    /// does not exist, it would go to another one.
    async fn select(&mut self, database: u32) -> Result<(), Trouble> {
        if database == self.database {
            return Ok(());
        }
        let select = vec![b"SELECT".to_vec(), database.to_string().into_bytes()];
        if let Some(Value::Error(why)) = self.send(vec![select], CALL_MAX).await?.pop() {
            return Err(self.refused(&format!("SELECT {database}"), &why));
        }
        self.database = database;
        Ok(())
    }

    async fn send(
        &mut self,
        requests: Vec<Request>,
        patience: Duration,
    ) -> Result<Vec<Value>, Trouble> {
        let mut bytes = Vec::new();
        requests.iter().for_each(|request| resp::encode(request, &mut bytes));
        self.exchange(&bytes, requests.len(), patience).await
    }

    /// Sends encoded requests for one database, whose answers must then be read with
    /// [`Self::answers`]. The database can only be changed if no answers are missing.
    pub(super) async fn send_ahead(
        &mut self,
        database: u32,
        (requests, count): (&[u8], usize),
        patience: Duration,
    ) -> Result<(), Trouble> {
        self.select(database).await?;
        self.ahead += count;
        self.push(requests, patience).await
    }

    /// Reads the answers to requests that were sent ahead. The server's errors are among them.
    pub(super) async fn answers(
        &mut self,
        count: usize,
        patience: Duration,
    ) -> Result<Vec<Value>, Trouble> {
        let later = self.ahead.saturating_sub(count);
        self.ahead = 0;
        let answers = self.exchange(&[], count, patience).await;
        self.ahead = later;
        answers
    }

    async fn exchange(
        &mut self,
        requests: &[u8],
        count: usize,
        patience: Duration,
    ) -> Result<Vec<Value>, Trouble> {
        if std::mem::replace(&mut self.is_behind, true) || self.ahead > 0 {
            return Err(self.lost(reason!(RepliesMissing {})));
        }
        match self.connection.exchange(requests, count, patience.min(self.patience)).await {
            Ok(answers) if answers.len() == count => {
                self.is_behind = false;
                Ok(answers)
            }
            Ok(_) => Err(self.lost(reason!(RepliesMissing {}))),
            Err(error) => Err(self.lost(Reason::from(&error))),
        }
    }

    /// Sends quick requests that must not fail.
    pub(super) async fn all_well(&mut self, requests: Vec<Request>) -> Result<Vec<Value>, Trouble> {
        self.all_well_in(self.database, requests, CALL_MAX).await
    }

    /// Sends one request that must succeed. Returns the text of its answer, or else an empty one.
    pub(super) async fn text(&mut self, words: &[&str]) -> Result<String, Trouble> {
        let answer = self.all_well(vec![request(words)]).await?.pop();
        Ok(answer.map(Value::into_text).unwrap_or_default())
    }

    /// Sections of INFO. Servers before Redis 7.0 take one section per request.
    pub(super) async fn info(&mut self, sections: &[&str]) -> Result<Info, Trouble> {
        let ask = sections.iter().map(|section| request(&["INFO", section])).collect();
        let answers = self.all_well(ask).await?;
        let texts = answers.into_iter().filter_map(Value::into_bytes);
        Ok(Info::parse(&String::from_utf8_lossy(&texts.collect::<Vec<_>>().concat())))
    }

    /// Like [`Link::ask_well`], for one database.
    pub(super) async fn all_well_in(
        &mut self,
        database: u32,
        requests: Vec<Request>,
        patience: Duration,
    ) -> Result<Vec<Value>, Trouble> {
        let requests = requests.into_iter().map(|request| (database, request)).collect();
        self.ask_well(requests, patience).await
    }

    /// Like [`Link::ask`], but returns the server's errors as errors.
    pub(super) async fn ask_well(
        &mut self,
        requests: Vec<(u32, Request)>,
        patience: Duration,
    ) -> Result<Vec<Value>, Trouble> {
        let names: Vec<String> = requests.iter().map(|(_, request)| name_of(request)).collect();
        let answers = self.ask(requests, patience).await?;
        for (answer, name) in answers.iter().zip(names) {
            if let Value::Error(why) = answer {
                return Err(self.refused(&name, why));
            }
        }
        Ok(answers)
    }

    /// Begins a request whose last argument has `length` bytes. They follow with [`Link::push`].
    pub(super) async fn begin(
        &mut self,
        database: u32,
        head: Request,
        length: u64,
    ) -> Result<(), Trouble> {
        self.select(database).await?;
        let mut bytes = Vec::new();
        resp::encode_head(&head, length, &mut bytes);
        self.push(&bytes, CALL_MAX).await
    }

    /// Sends a piece of the argument.
    pub(super) async fn push(&mut self, bytes: &[u8], patience: Duration) -> Result<(), Trouble> {
        let pushed = self.connection.push(bytes, patience.min(self.patience)).await;
        pushed.map_err(|error| self.lost(Reason::from(&error)))
    }

    /// Reads the reply to the request.
    pub(super) async fn finish(&mut self, what: &str, patience: Duration) -> Result<(), Trouble> {
        let replies = self.connection.exchange(b"\r\n", 1, patience.min(self.patience)).await;
        match replies.map(|mut replies| replies.pop()) {
            Ok(Some(Value::Error(why))) => Err(self.refused(what, &why)),
            Ok(_) => Ok(()),
            Err(error) => Err(self.lost(Reason::from(&error))),
        }
    }

    /// Reports that the connection is lost. It must be killed on the server before another one is
    /// used.
    pub(super) fn lost(&self, why: Reason) -> Trouble {
        self.note_stray();
        self.away(why)
    }

    /// Reports that a second connection to the server failed, which has nothing in flight.
    pub(super) fn away(&self, why: Reason) -> Trouble {
        Trouble::Away { address: self.address.clone(), why }
    }

    /// Reports a reply that the command never has.
    pub(super) fn unlike_redis(&self, command: &str) -> Trouble {
        unfit!(self, UnlikeRedis { command: Reason::quote(command) })
    }

    pub(super) fn refused(&self, what: &str, why: &str) -> Trouble {
        Trouble::Refused {
            address: self.address.clone(),
            what: Reason::quote(what),
            why: why.to_owned(),
        }
    }

    /// Reports that a target has refused the copy of a key.
    pub(super) fn refused_copy(&self, key: &[u8], why: &str) -> Trouble {
        let what = codis_problems::reason!(CopyOfKey { key: super::names::shown(key) });
        Trouble::Refused { address: self.address.clone(), what, why: why.to_owned() }
    }
}

/// A command's name, for messages.
fn name_of(request: &Request) -> String {
    request.first().map(|name| String::from_utf8_lossy(name).into_owned()).unwrap_or_default()
}

/// A server's vendor and version, if it reports them.
pub(super) type Release = Option<(&'static str, String)>;

pub(super) fn release(info: &Info) -> Release {
    versions::reported(info).map(|(vendor, version)| (vendor.name, version.to_owned()))
}

/// The connection id in a line of CLIENT LIST, if the connection belongs to a leader before `term`.
pub(crate) fn older_mover(line: &str, term: u64) -> Option<i64> {
    let rest = client_field(line, "name")?.strip_prefix(NAME)?;
    // A number may follow that makes the name unique.
    let of = rest.split(':').next()?.parse::<u64>().ok()?;
    (of < term).then(|| client_field(line, "id")?.parse().ok())?
}

#[cfg(test)]
mod tests {
    use codis_testbed::Redis;

    use super::*;
    use crate::redis::servers::RedisServers;
    use crate::server::Masters;
    use codis_client::Dialer;

    #[test]
    fn movers_of_older_terms_are_found_in_the_list() {
        let line =
            |name: &str| format!("id=7 addr=10.0.0.1:5 laddr=10.0.0.2:6379 fd=8 name={name} age=1");
        for (name, older) in [
            ("codis-mover:4", true),
            ("codis-mover:4:17", true),
            ("codis-mover:5:4", false),
            ("codis-mover:5", false),
            ("codis-mover:x", false),
            ("codis-proxy:a:4", false),
            ("", false),
        ] {
            assert_eq!(older_mover(&line(name), 5), older.then_some(7), "{name}");
        }
    }

    #[tokio::test]
    async fn a_restarted_master_is_used_only_once_it_was_let_in() {
        let mut redis = Redis::start();
        let (sockets, servers) = (Dialer::default(), RedisServers::new(String::new()));
        let address = redis.address();
        let visit = async || visit(&sockets, &address, "").await.expect("it answers");
        let mut link = visit().await;
        assert!(link.ensure_admitted(1, "").await.is_err());
        servers
            .admit(&address, (&link.run_id, 1), crate::Marks { fence: 1, order: 0 })
            .await
            .expect("it answers");
        assert_eq!(link.ensure_admitted(1, "").await, Ok(()));
        assert!(link.ensure_admitted(2, "").await.is_err(), "its data is of another group");
        let snapshot = redis.snapshot();
        redis.restart_with(Some(&snapshot));
        assert!(visit().await.ensure_admitted(1, "").await.is_err());
    }
}
