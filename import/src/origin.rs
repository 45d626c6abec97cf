//! Asks a source for what its stream does not contain: the positions of keys in commands, and the
//! current value of a key.

use crate::ImportError;
use crate::commands::Commands;
use crate::lane::{PATIENCE, PAUSE, Replies};
use crate::server::Server;
use crate::wire::{Reply, Wire, request};
use crate::write::{Item, passing};
use codis_replication::link::Temporary;
use codis_replication::payload;
use codis_replication::rdb::Flavour;
use std::io;
use tokio::time::{Instant, sleep};

/// The memory for values that are read together. A single value may be larger.
const READ_BYTES: usize = 16 << 20;
const READ_KEYS: usize = 64;

/// A second connection to a source.
#[derive(Debug)]
pub(crate) struct Origin {
    server: Server,
    /// The name of its connections; empty for none.
    name: String,
    wire: Option<Wire>,
    /// How many keys are read together: fewer if they are large.
    keys: usize,
    /// Whether it is a node of a Redis Cluster; `None` until it was asked.
    is_cluster: Option<bool>,
}

/// A copy of a key at one moment.
#[derive(Debug)]
pub(crate) struct Copy {
    pub(crate) item: Item,
    /// Its remaining time to live.
    pub(crate) ttl_ms: Option<u64>,
    /// The replication offset of that moment. Changes of the key up to there are already in `item`.
    pub(crate) offset: u64,
}

/// The state of a source's stream.
#[derive(Debug)]
pub(crate) struct Present {
    /// The id of its replication history. A server that restarted without it has another one, in
    /// which old offsets mean nothing.
    pub(crate) id: String,
    pub(crate) offset: u64,
    /// It is a replica, and does not get the writes of its master.
    pub(crate) has_lost_master: bool,
}

impl Origin {
    pub(crate) fn new(server: Server) -> Self {
        Self { server, name: String::new(), wire: None, keys: READ_KEYS, is_cluster: None }
    }

    /// Like [`Self::new`], with a name for its connections.
    pub(crate) fn named(server: Server, name: &str) -> Self {
        Self { name: name.to_owned(), ..Self::new(server) }
    }

    fn failed(&self, why: impl ToString) -> ImportError {
        ImportError::Source { address: self.server.address.clone(), why: why.to_string() }
    }

    /// Sends requests that may run twice, and reads as many replies. Sends them again while the
    /// source cannot answer, for example because it runs a long script.
    async fn run(&mut self, bytes: &[u8], count: usize) -> Result<Vec<Reply>, ImportError> {
        let give_up = Instant::now() + PATIENCE;
        loop {
            let why = match self.try_run(bytes, count).await {
                Ok(replies) => match passing(&replies) {
                    Some(error) => error.to_owned(),
                    None => return Ok(replies),
                },
                Err(error) => error.to_string(),
            };
            if Instant::now() > give_up {
                return Err(self.failed(why));
            }
            // A refused transaction may still be open on this connection.
            self.wire = None;
            sleep(PAUSE).await;
        }
    }

    async fn connect(&self) -> io::Result<Wire> {
        let mut wire = Wire::connect(&self.server).await?;
        if !self.name.is_empty() {
            // The name is only a hint to other imports, and some hosted servers refuse it.
            let named = [wire.call(&[b"CLIENT", b"SETNAME", self.name.as_bytes()]).await?];
            if let Some(error) = passing(&named) {
                return Err(io::Error::other(error.to_owned()));
            }
        }
        Ok(wire)
    }

    async fn try_run(&mut self, bytes: &[u8], count: usize) -> io::Result<Vec<Reply>> {
        let mut wire = match self.wire.take() {
            Some(wire) => wire,
            None => self.connect().await?,
        };
        wire.send(bytes).await?;
        let mut replies = Vec::with_capacity(count);
        for _ in 0..count {
            replies.push(wire.reply().await?);
        }
        self.wire = Some(wire);
        Ok(replies)
    }

    pub(crate) async fn call(&mut self, args: &[&[u8]]) -> Result<Reply, ImportError> {
        let mut bytes = Vec::new();
        request(&mut bytes, args);
        let reply = self.run(&bytes, 1).await?.pop().unwrap_or(Reply::Bulk(None));
        reply.good().map_err(|error| self.failed(format!("{}: {error}", args[0].escape_ascii())))
    }

    /// Sends one request for a database.
    pub(crate) async fn call_in(
        &mut self,
        database: u64,
        args: &[&[u8]],
    ) -> Result<Reply, ImportError> {
        let mut bytes = Vec::new();
        request(&mut bytes, &[b"SELECT", database.to_string().as_bytes()]);
        request(&mut bytes, args);
        let mut replies = self.run(&bytes, 2).await?.into_iter();
        let selected = replies.next().unwrap_or(Reply::Bulk(None)).good();
        selected.map_err(|error| self.failed(format!("SELECT {database}: {error}")))?;
        let reply = replies.next().unwrap_or(Reply::Bulk(None)).good();
        reply.map_err(|error| self.failed(format!("{}: {error}", args[0].escape_ascii())))
    }

    /// Which of these keys exist.
    pub(crate) async fn exist(
        &mut self,
        database: u64,
        keys: &[Vec<u8>],
    ) -> Result<Vec<bool>, ImportError> {
        let mut bytes = Vec::new();
        keys.iter().for_each(|key| request(&mut bytes, &[b"EXISTS", key]));
        let replies = self.ask(database, &bytes, keys.len()).await?;
        Ok(replies.into_iter().map(|reply| reply == Reply::Integer(1)).collect())
    }

    /// Sends requests that only read a database.
    pub(crate) async fn ask(&mut self, database: u64, requests: &[u8], count: usize) -> Replies {
        let mut bytes = Vec::new();
        request(&mut bytes, &[b"SELECT", database.to_string().as_bytes()]);
        bytes.extend_from_slice(requests);
        Ok(self.run(&bytes, count + 1).await?.split_off(1))
    }

    pub(crate) async fn commands(&mut self) -> Result<Commands, ImportError> {
        Ok(Commands::new(self.call(&[b"COMMAND"]).await?))
    }

    /// The settings to change while the source begins a snapshot. Since Redis 7.0 it waits 5 s for
    /// more replicas before that. Empty if it does not wait, or does not tell its settings.
    pub(crate) async fn snapshot_settings(&mut self) -> Result<Vec<Temporary>, ImportError> {
        let mut ask = Vec::new();
        request(&mut ask, &[b"CONFIG", b"GET", b"repl-diskless-sync*"]);
        let answer = self.run(&ask, 1).await?.pop().map(Reply::items).unwrap_or_default();
        Ok(without_delay(&answer.into_iter().map(Reply::text).collect::<Vec<_>>()))
    }

    /// The current offset of the source's stream.
    pub(crate) async fn offset(&mut self) -> Result<u64, ImportError> {
        let info = self.call(&[b"INFO", b"replication"]).await?;
        offset(info).ok_or_else(|| self.failed("INFO has no master_repl_offset"))
    }

    /// The current state of the source's stream.
    pub(crate) async fn present(&mut self) -> Result<Present, ImportError> {
        let info = self.call(&[b"INFO"]).await?.bytes().unwrap_or_default();
        let info = String::from_utf8_lossy(&info);
        let field = |name| info.lines().find_map(|line| line.strip_prefix(name)).map(str::trim);
        let offset = field("master_repl_offset:").and_then(|offset| offset.parse().ok());
        Ok(Present {
            // Before Redis 4.0, the id is that of the process.
            id: field("master_replid:").or_else(|| field("run_id:")).unwrap_or_default().to_owned(),
            offset: offset.ok_or_else(|| self.failed("INFO has no master_repl_offset"))?,
            has_lost_master: field("master_link_status:").is_some_and(|status| status != "up"),
        })
    }

    /// The keys of a command according to the source; `None` if it cannot tell.
    pub(crate) async fn keys_of(
        &mut self,
        args: &[Vec<u8>],
    ) -> Result<Option<Vec<Vec<u8>>>, ImportError> {
        let mut whole: Vec<&[u8]> = vec![b"COMMAND", b"GETKEYS"];
        whole.extend(args.iter().map(Vec::as_slice));
        let mut bytes = Vec::new();
        request(&mut bytes, &whole);
        Ok(match self.run(&bytes, 1).await?.pop() {
            Some(Reply::Array(keys)) => Some(keys.into_iter().filter_map(Reply::bytes).collect()),
            _ => None,
        })
    }

    /// Whether it is a node of a Redis Cluster.
    pub(crate) async fn is_cluster(&mut self) -> Result<bool, ImportError> {
        if let Some(known) = self.is_cluster {
            return Ok(known);
        }
        let info = self.call(&[b"INFO", b"cluster"]).await?.bytes().unwrap_or_default();
        let is_cluster = String::from_utf8_lossy(&info).contains("cluster_enabled:1");
        self.is_cluster = Some(is_cluster);
        Ok(is_cluster)
    }

    /// Reads some of these keys, and removes them from the end of the list.
    pub(crate) async fn copy(
        &mut self,
        database: u64,
        keys: &mut Vec<Vec<u8>>,
    ) -> Result<Vec<Copy>, ImportError> {
        let some = keys.split_off(keys.len().saturating_sub(self.keys));
        // In a cluster, a transaction may only have keys of one slot.
        let at_once = if self.is_cluster().await? { 1 } else { some.len().max(1) };
        let mut bytes = Vec::new();
        request(&mut bytes, &[b"SELECT", database.to_string().as_bytes()]);
        let mut count = 1;
        for keys in some.chunks(at_once) {
            // A transaction, so that the offset matches the values.
            request(&mut bytes, &[b"MULTI"]);
            request(&mut bytes, &[b"TIME"]);
            for key in keys {
                request(&mut bytes, &[b"DUMP", key]);
                request(&mut bytes, &[b"PTTL", key]);
            }
            request(&mut bytes, &[b"INFO", b"replication"]);
            request(&mut bytes, &[b"EXEC"]);
            count += 2 * keys.len() + 4;
        }
        let replies = self.run(&bytes, count).await?;
        // The first error says more than the EXECABORT that follows it.
        if let Some(Reply::Error(error)) =
            replies.iter().find(|reply| matches!(reply, Reply::Error(_)))
        {
            return Err(self.failed(error));
        }
        let answers = replies.into_iter().filter(|reply| matches!(reply, Reply::Array(_)));
        let mut copies = Vec::with_capacity(some.len());
        let mut names = some.into_iter();
        for answer in answers {
            let names = names.by_ref().take(at_once);
            let read = copied(names, answer.items());
            copies.extend(read.map_err(|why| self.failed(why))?);
        }
        let payloads = copies.iter().filter_map(|copy| copy.item.payload.as_ref());
        let size: usize = payloads.map(Vec::len).sum();
        self.keys =
            if size > READ_BYTES { (self.keys / 4).max(1) } else { (self.keys * 2).min(READ_KEYS) };
        Ok(copies)
    }
}

/// Parses the answer of a transaction: the time, each key's value and time to live, and the offset.
fn copied(
    names: impl Iterator<Item = Vec<u8>>,
    mut answers: Vec<Reply>,
) -> Result<Vec<Copy>, String> {
    let offset = answers.pop().and_then(offset).ok_or("INFO has no master_repl_offset")?;
    let mut answers = answers.into_iter();
    let now_ms = answers.next().and_then(time_ms).ok_or("it does not report its time")?;
    let mut copies = Vec::new();
    for name in names {
        let dumped = answers.next().unwrap_or(Reply::Bulk(None));
        let dumped = dumped.good().map_err(|error| error.to_string())?.bytes();
        let ttl_ms = answers.next().and_then(|ttl| u64::try_from(ttl.integer()?).ok());
        copies.push(Copy { item: item(name, dumped, ttl_ms, now_ms), ttl_ms, offset });
    }
    Ok(copies)
}

fn item(name: Vec<u8>, dumped: Option<Vec<u8>>, ttl_ms: Option<u64>, now_ms: u64) -> Item {
    // Use the version that the type needs, instead of the source's.
    let opened = dumped.as_deref().and_then(payload::open);
    Item {
        name,
        payload: opened.map(|(kind, value)| payload::seal(kind, value)),
        from: opened.map_or(Flavour::Redis, |(kind, _)| kind.flavour),
        expires_at_ms: ttl_ms.map(|ttl| now_ms + ttl),
        usage: None,
    }
}

fn time_ms(time: Reply) -> Option<u64> {
    let mut parts =
        time.items().into_iter().filter_map(|part| part.integer()).map(i64::unsigned_abs);
    Some(parts.next()? * 1000 + parts.next()? / 1000)
}

fn offset(info: Reply) -> Option<u64> {
    let info = info.bytes()?;
    let info = std::str::from_utf8(&info).ok()?;
    info.lines().find_map(|line| line.strip_prefix("master_repl_offset:"))?.trim().parse().ok()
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
