//! Asks a source for what its stream does not contain: the positions of keys in commands, and the
//! current value of a key.

mod values;

use crate::commands::Commands;
use crate::lane::{PATIENCE, PAUSE, Replies};
use crate::server::Server;
use crate::source::{Source, master_in, slots_in};
use crate::wire::{self, Pipeline, VALUES_BYTES_MAX, good, scanned};
use crate::write::passing;
use crate::{ImportError, Result};
use codis_client::{Socket, Value};
use codis_conventions::info::{Info, Replication, keyspace, part};
use codis_conventions::server_errors::Condition;
use codis_replication::link::Temporary;
use std::io;
use std::sync::Arc;
use tokio::time::{Instant, sleep};

pub(crate) const LOST_MASTER: &str = "it has lost the connection to its master, whose last writes \
                                      may be missing: connect it again, and continue with --resume";
const NO_OFFSET: &str = "INFO has no replication offset";

/// A second connection to a source.
#[derive(Debug)]
pub(crate) struct Origin {
    pub(crate) source: Arc<Source>,
    /// The name of its connections; empty for none.
    name: String,
    /// The connection, and the address that it goes to.
    socket: Option<(Socket, String)>,
    /// The next replies have values of keys.
    expects_values: bool,
    /// Its reads only serve a comparison.
    is_comparing: bool,
    /// How many keys are read together: more as long as they are small.
    keys: usize,
    /// Whether it is a node of a Redis Cluster; `None` until it was asked.
    is_cluster: Option<bool>,
    /// Its `evicted_keys` when [`Self::present`] was last called.
    evicted: Option<u64>,
    /// Its [identity](Self::identity) when it was known to have the data that was copied.
    pub(crate) trusted: Option<String>,
}

/// The state of a source's stream.
#[derive(Debug)]
pub(crate) struct Present {
    /// The id of its replication history. A server that restarted without it has another one, in
    /// which old offsets mean nothing.
    pub(crate) id: String,
    /// The offset of its last write. For a replica, that of its master, if that answers.
    pub(crate) offset: u64,
    /// A former replica that has become a master, and has writes of its own.
    pub(crate) rival: Option<String>,
    /// It is a replica, and does not get the writes of its master.
    pub(crate) has_lost_master: bool,
}

impl Origin {
    pub(crate) fn new(server: Server) -> Self {
        Self::of(Arc::new(Source::new(server)))
    }

    /// Another connection to a source.
    pub(crate) fn of(source: Arc<Source>) -> Self {
        Self {
            source,
            name: String::new(),
            socket: None,
            expects_values: false,
            is_comparing: false,
            keys: 1,
            is_cluster: None,
            evicted: None,
            trusted: None,
        }
    }

    /// Like [`Self::new`], with a name for its connections.
    pub(crate) fn named(server: Server, name: &str) -> Self {
        Self { name: name.to_owned(), ..Self::new(server) }
    }

    pub(crate) fn failed(&self, why: impl ToString) -> ImportError {
        ImportError::Source { address: self.source.server().address, why: why.to_string() }
    }

    /// Whether this database is copied.
    pub(crate) fn has(&self, database: u64) -> bool {
        self.source.server().database.is_none_or(|only| only == database)
    }

    /// Sends requests that may run twice, and reads their replies. Sends them again while the
    /// source cannot answer, for example because it runs a long script, and to its successor.
    async fn run(&mut self, requests: &Pipeline) -> Replies {
        let give_up = Instant::now() + PATIENCE;
        loop {
            let server = self.source.server();
            let why = match self.try_run(&server, requests).await {
                Ok(replies) => match passing(&replies) {
                    Some(error) => error.to_owned(),
                    None => return Ok(replies),
                },
                Err(error) if error.kind() == io::ErrorKind::InvalidData => {
                    return Err(self.failed(error));
                }
                Err(_) if self.source.fail_over(&server.address).await => continue,
                Err(error) => error.to_string(),
            };
            if Instant::now() > give_up {
                return Err(self.failed(why));
            }
            // A refused transaction may still be open on this connection.
            self.socket = None;
            sleep(PAUSE).await;
        }
    }

    async fn connect(&self, server: &Server) -> io::Result<Socket> {
        let mut socket = wire::connect(server).await?;
        if !self.name.is_empty() {
            // The name is only a hint to other imports, and some hosted servers refuse it.
            let name: &[&[u8]] = &[b"CLIENT", b"SETNAME", self.name.as_bytes()];
            if let Some(error) = passing(&[wire::call(&mut socket, name).await?]) {
                return Err(io::Error::other(error.to_owned()));
            }
        }
        if self.is_comparing {
            wire::spare_idle_times(&mut socket).await?;
        }
        if self.is_cluster == Some(true) {
            // A master that has become a replica redirects reads otherwise.
            wire::call(&mut socket, &[b"READONLY"]).await?;
        }
        Ok(socket)
    }

    async fn try_run(&mut self, server: &Server, requests: &Pipeline) -> io::Result<Vec<Value>> {
        let mut socket = match self.socket.take().filter(|(_, to)| *to == server.address) {
            Some((socket, _)) => socket,
            None => self.connect(server).await?,
        };
        socket.limit_replies(if self.expects_values {
            VALUES_BYTES_MAX
        } else {
            wire::REPLY_BYTES_MAX
        });
        let replies = socket.round_trip(&requests.bytes, requests.count).await?;
        self.socket = Some((socket, server.address.clone()));
        Ok(replies)
    }

    /// Returns the reply, even if it is an error.
    pub(crate) async fn ask_once(&mut self, args: &[&[u8]]) -> Result<Value> {
        Ok(self.run(&Pipeline::of(args)).await?.pop().unwrap_or(Value::Nil))
    }

    pub(crate) async fn call(&mut self, args: &[&[u8]]) -> Result<Value> {
        let reply = self.ask_once(args).await?;
        good(reply).map_err(|error| self.failed(format!("{}: {error}", args[0].escape_ascii())))
    }

    /// Sends requests that only read a database.
    async fn ask(&mut self, database: u64, requests: &Pipeline) -> Replies {
        let mut all = Pipeline::of(&[b"SELECT", database.to_string().as_bytes()]);
        all.bytes.extend_from_slice(&requests.bytes);
        all.count += requests.count;
        let mut replies = self.run(&all).await?;
        let selected = good(replies.remove(0));
        selected.map_err(|error| self.failed(format!("SELECT {database}: {error}")))?;
        Ok(replies)
    }

    /// The next cursor, and the keys at this one.
    pub(crate) async fn scan(
        &mut self,
        database: u64,
        cursor: &[u8],
    ) -> Result<(Option<Vec<u8>>, Vec<Vec<u8>>)> {
        let scan = Pipeline::of(&[b"SCAN", cursor, b"COUNT", b"500"]);
        let reply = good(self.ask(database, &scan).await?.pop().unwrap_or(Value::Nil));
        reply.map(scanned).map_err(|error| self.failed(format!("SCAN: {error}")))
    }

    /// Which of these keys exist.
    pub(crate) async fn exist(&mut self, database: u64, keys: &[Vec<u8>]) -> Result<Vec<bool>> {
        let mut found = Vec::with_capacity(keys.len());
        for some in keys.chunks(1000) {
            let mut questions = Pipeline::default();
            some.iter().for_each(|key| questions.add(&[b"EXISTS", key]));
            let replies = match self.ask(database, &questions).await {
                Err(_) if self.lacks(database).await? => return Ok(vec![false; keys.len()]),
                replies => replies?,
            };
            for reply in replies {
                found.push(match reply {
                    // Another node of its cluster has that slot.
                    Value::Error(error) if error.starts_with("MOVED ") => false,
                    reply => good(reply).map_err(|error| self.failed(error))? == Value::Integer(1),
                });
            }
        }
        Ok(found)
    }

    /// Whether it has no database of this number.
    async fn lacks(&mut self, database: u64) -> Result<bool> {
        let reply = self.ask_once(&[b"SELECT", database.to_string().as_bytes()]).await?;
        let says = |why: &str| ["out of range", "cluster mode"].iter().any(|it| why.contains(it));
        Ok(matches!(reply, Value::Error(why) if says(&why)))
    }

    /// The databases that are copied and have keys.
    pub(crate) async fn databases(&mut self) -> Result<Vec<u64>> {
        let info = self.call(&[b"INFO", b"keyspace"]).await?.into_text();
        let listed = keyspace(&info).map(|(database, _)| database);
        let copied = Vec::from_iter(listed.filter(|database| self.has(*database)));
        if !copied.is_empty() {
            return Ok(copied);
        }
        // Only a scan shows that it is empty. Some services shorten INFO.
        match self.source.server().database.or(info.contains("# Keyspace").then_some(0)) {
            Some(database) => Ok(vec![database]),
            None => Err(self
                .failed("INFO does not list its databases: name each, as in redis://HOST:PORT/0")),
        }
    }

    /// The databases that have keys, and are not copied.
    pub(crate) async fn other_databases(&mut self) -> Result<Vec<u64>> {
        let info = self.call(&[b"INFO", b"keyspace"]).await?.into_text();
        Ok(keyspace(&info).map(|(database, _)| database).filter(|it| !self.has(*it)).collect())
    }

    /// Whether any key or field has a time to live.
    pub(crate) async fn has_expiring(&mut self) -> Result<bool> {
        let info = self.call(&[b"INFO", b"keyspace"]).await?.into_text();
        let names = ["expires", "subexpiry", "keys_with_volatile_items"];
        let has = |counts| names.iter().filter_map(|name| part(counts, name)).any(|it| it != "0");
        Ok(keyspace(&info).any(|(_, counts)| has(counts)))
    }

    /// The replication ids under which it continues a link.
    pub(crate) async fn histories(&mut self) -> Result<Vec<String>> {
        let info = self.info(&[b"replication"]).await?.replication;
        Ok(info.id.into_iter().chain(info.former_id).collect())
    }

    /// The slots of its shard; `None` unless it is in a Redis Cluster or a product.
    pub(crate) async fn slots(&mut self) -> Result<Option<String>> {
        if !self.is_cluster().await? {
            return Ok(self.source.server().layout);
        }
        Ok(slots_in(&self.call(&[b"CLUSTER", b"NODES"]).await?.into_text()))
    }

    /// The code of its function libraries, or its refusal.
    pub(crate) async fn libraries(&mut self) -> Result<Result<Vec<String>, String>> {
        let code = |one: Value| one.into_fields().remove("library_code");
        Ok(match self.ask_once(&[b"FUNCTION", b"LIST", b"WITHCODE"]).await? {
            Value::Error(why) if !Condition::UnknownCommand.is_in(&why) => Err(why),
            list => Ok(list.into_list().into_iter().filter_map(code).collect()),
        })
    }

    /// Its process, and its replication history.
    pub(crate) async fn identity(&mut self) -> Result<String> {
        Ok(identity(&self.info(&[]).await?))
    }

    /// Whether it has the data that it had when it was last trusted. If not, a key that it lacks
    /// may be lost instead of deleted.
    pub(crate) async fn is_trusted(&mut self) -> Result<bool> {
        let Info { process, replication, .. } = self.info(&[]).await?;
        let Some((run, history)) = self.trusted.as_ref().and_then(|it| it.split_once(' ')) else {
            return Ok(false);
        };
        Ok(process.run_id.unwrap_or_default() == run
            && (history.is_empty() || replication.has_followed(history)))
    }

    /// Fails if it is a replica that gets no writes.
    pub(crate) async fn is_replica(&mut self) -> Result<bool> {
        match self.info(&[b"replication"]).await?.replication {
            info if info.is_link_up == Some(false) => Err(self.failed(LOST_MASTER)),
            info => Ok(info.master().is_some()),
        }
    }

    pub(crate) async fn commands(&mut self) -> Result<Commands> {
        Ok(Commands::new(self.call(&[b"COMMAND"]).await?))
    }

    /// The settings to change while the source begins a snapshot. Since Redis 7.0 it waits 5 s for
    /// more replicas before that. Empty if it does not wait, or does not tell its settings.
    pub(crate) async fn snapshot_settings(&mut self) -> Result<Vec<Temporary>> {
        let ask = Pipeline::of(&[b"CONFIG", b"GET", b"repl-diskless-sync*"]);
        Ok(without_delay(&self.run(&ask).await?.pop().map(Value::into_texts).unwrap_or_default()))
    }

    /// The current offset of the source's stream.
    pub(crate) async fn offset(&mut self) -> Result<u64> {
        let info = self.info(&[b"replication"]).await?.replication;
        info.offset.ok_or_else(|| self.failed(NO_OFFSET))
    }

    /// Learns which servers may replace the source: its replicas, and those of its master.
    pub(crate) async fn find_peers(&mut self) -> Result<()> {
        let info = self.info(&[b"replication"]).await?.replication;
        self.source.note(&info);
        if let Some(master) = master_in(&info) {
            // That may take long, if it cannot be reached from here.
            let (source, asked) = (self.source.clone(), self.source.ask(master));
            tokio::spawn(async move { asked.await.inspect(|info| source.note(info)).is_some() });
        }
        Ok(())
    }

    /// The current state of the source's stream.
    pub(crate) async fn present(&mut self) -> Result<Present> {
        let info = self.info(&[]).await?;
        self.trusted = Some(identity(&info));
        let Info { process, replication, stats, .. } = info;
        self.evicted = stats.evicted_keys;
        // Before Redis 4.0, the id is that of the process.
        let id = replication.id.clone().or(process.run_id).unwrap_or_default();
        let of_master = match master_in(&replication) {
            Some(master) => self.source.ask(master).await,
            None => None,
        };
        let of_master = of_master.filter(|info| info.id.as_ref() == Some(&id));
        let offset = of_master.as_ref().unwrap_or(&replication).offset;
        let has_written = |(_, info): &(String, Replication)| {
            info.former_id.as_ref() == Some(&id) && info.offset >= info.former_end
        };
        let rival = self.source.successor(&replication).await.filter(has_written);
        Ok(Present {
            id,
            offset: offset.ok_or_else(|| self.failed(NO_OFFSET))?,
            rival: rival.map(|(address, _)| address),
            has_lost_master: replication.is_link_up == Some(false),
        })
    }

    /// One section of INFO, or with none the usual ones.
    async fn info(&mut self, section: &[&[u8]]) -> Result<Info> {
        Ok(Info::parse(&self.call(&[&[&b"INFO"[..]], section].concat()).await?.into_text()))
    }

    /// Whether it has evicted keys since the end of the import. Reads can cause that.
    pub(crate) async fn has_evicted(&mut self) -> Result<bool> {
        let Some(before) = self.evicted else { return Ok(false) };
        let now = self.info(&[b"stats"]).await?.stats.evicted_keys;
        // A restart changes the count too.
        Ok(now.is_some_and(|now| now != before) && self.is_trusted().await?)
    }

    /// The keys of a command according to the source; `None` if it cannot tell.
    pub(crate) async fn keys_of(&mut self, args: &[Vec<u8>]) -> Result<Option<Vec<Vec<u8>>>> {
        let mut whole: Vec<&[u8]> = vec![b"COMMAND", b"GETKEYS"];
        whole.extend(args.iter().map(Vec::as_slice));
        Ok(match self.run(&Pipeline::of(&whole)).await?.pop() {
            Some(Value::Array(keys)) => {
                Some(keys.into_iter().filter_map(Value::into_bytes).collect())
            }
            _ => None,
        })
    }

    /// Whether it is a node of a Redis Cluster.
    pub(crate) async fn is_cluster(&mut self) -> Result<bool> {
        if let Some(known) = self.is_cluster {
            return Ok(known);
        }
        let is_cluster = self.info(&[b"cluster"]).await?.process.is_cluster == Some(true);
        self.is_cluster = Some(is_cluster);
        if is_cluster {
            self.run(&Pipeline::of(&[b"READONLY"])).await?;
        }
        Ok(is_cluster)
    }
}

fn identity(Info { process, replication, .. }: &Info) -> String {
    [&process.run_id, &replication.id].map(|it| it.as_deref().unwrap_or_default()).join(" ")
}

/// The change that prevents a delay, from the names and values of `repl-diskless-sync*`.
fn without_delay(settings: &[String]) -> Vec<Temporary> {
    let value = |name| {
        settings.as_chunks().0.iter().find_map(|[known, value]| (known == name).then_some(value))
    };
    let delay = value("repl-diskless-sync-delay");
    // Only releases that have this setting wait by default. They can be told not to reply to the
    // change, which would disturb the link.
    let delay = delay.filter(|_| value("repl-diskless-sync-max-replicas").is_some());
    let none = |usual: &String| Temporary {
        name: "repl-diskless-sync-delay",
        during: "0",
        usual: usual.clone(),
    };
    delay.map(none).into_iter().collect()
}

#[cfg(test)]
mod tests {
    use super::*;
    use tokio::io::{AsyncReadExt as _, AsyncWriteExt as _};
    use tokio::net::TcpListener;

    #[tokio::test]
    async fn a_source_that_runs_a_long_script_is_asked_again() {
        let listener = TcpListener::bind("127.0.0.1:0").await.expect("a free port");
        let address = listener.local_addr().expect("it is bound").to_string();
        tokio::spawn(async move {
            for answer in
                ["-BUSY Redis is busy running a script.\r\n", "$20\r\nmaster_repl_offset:7\r\n"]
            {
                let (mut stream, _) = listener.accept().await.expect("a connection");
                let _ = stream.read(&mut [0; 100]).await.expect("a request");
                stream.write_all(answer.as_bytes()).await.expect("it is open");
            }
        });
        assert_eq!(Origin::new(Server::at(address)).offset().await.expect("the script ends"), 7);
    }

    #[test]
    fn the_snapshot_delay_of_a_source_is_removed_only_if_its_release_supports_that() {
        let of =
            |text: &str| without_delay(&text.split(' ').map(str::to_owned).collect::<Vec<_>>());
        let old = "repl-diskless-sync yes repl-diskless-sync-delay 5";
        assert_eq!(of(old), []);
        let changed = of(&format!("{old} repl-diskless-sync-max-replicas 0"));
        assert_eq!(changed.len(), 1);
        assert_eq!((changed[0].during, &*changed[0].usual), ("0", "5"));
        assert_eq!(of(""), []);
    }
}
