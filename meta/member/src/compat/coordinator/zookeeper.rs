//! Entries in ZooKeeper: ephemeral nodes.

use super::{Coordinator, Entry, READ_MAX, ROOT, path_of};
use std::pin::Pin;
use std::time::Duration;
use zookeeper_client::{
    Acls, Client, CreateMode, CreateOptions, Error, EventType, SessionState, StateWatcher,
    WatchedEvent,
};

/// A node that has been created.
pub(super) struct Held {
    client: Client,
    path: String,
    /// Resolves at the next event of the node.
    node: Pin<Box<dyn Future<Output = WatchedEvent> + Send>>,
    session: StateWatcher,
}

/// Replaces the node of an earlier process with this token, whose session has not ended yet. This
/// is one transaction, so clients always see a node. The library writes it with `Create2`, which
/// ZooKeeper 3.4 lacks, so there it takes two steps.
async fn replace(client: &Client, entry: &Entry, options: &CreateOptions<'_>) -> Result<(), Error> {
    let mut both = client.new_multi_writer();
    both.add_delete(&entry.path, None)?;
    both.add_create(&entry.path, entry.json.as_bytes(), options)?;
    if both.commit().await.is_ok() {
        return Ok(());
    }
    match client.delete(&entry.path, None).await {
        Ok(()) | Err(Error::NoNode) => {}
        Err(error) => return Err(error),
    }
    client.create(&entry.path, entry.json.as_bytes(), options).await.map(drop)
}

async fn connect(zookeeper: &Coordinator, life: Duration) -> Result<Client, Error> {
    // All later releases understand the requests of 3.4.
    let mut connector = Client::connector().with_server_version(3, 4, 0).with_session_timeout(life);
    if !zookeeper.auth.is_empty() {
        connector = connector.with_auth("digest", zookeeper.auth.expose().as_bytes());
    }
    connector.connect(&zookeeper.addr).await
}

/// The entry of a product, or else those of all products.
pub(super) async fn read(
    zookeeper: &Coordinator,
    product: Option<&str>,
) -> Result<Vec<Vec<u8>>, String> {
    let read = async {
        let client = connect(zookeeper, READ_MAX).await?;
        let products = match product {
            Some(product) => vec![product.to_owned()],
            None => client.list_children(ROOT).await?,
        };
        let mut entries = Vec::new();
        for product in products {
            match client.get_data(&path_of(&product)).await {
                Ok((json, _)) => entries.push(json),
                Err(Error::NoNode) => {}
                Err(error) => return Err(error),
            }
        }
        Ok(entries)
    };
    match read.await {
        Err(Error::NoNode) => Ok(Vec::new()),
        read => read.map_err(|error| error.to_string()),
    }
}

impl Held {
    pub(super) async fn make(
        zookeeper: &Coordinator,
        entry: &Entry,
        life: Duration,
    ) -> Result<Self, String> {
        let failed = |error: Error| error.to_string();
        let acls = if zookeeper.auth.is_empty() { Acls::anyone_all() } else { Acls::creator_all() };
        let client = connect(zookeeper, life).await.map_err(failed)?;
        let session = client.state_watcher();
        let path = &entry.path;
        if let Some((parent, _)) = path.rsplit_once('/') {
            client
                .mkdir(parent, &CreateMode::Persistent.with_acls(acls))
                .await
                .map_err(|error| format!("{parent}: {error}"))?;
        }
        let options = CreateMode::Ephemeral.with_acls(acls);
        let created = match client.create(path, entry.json.as_bytes(), &options).await {
            Err(Error::NodeExists) => replace(&client, entry, &options).await,
            created => created.map(drop),
        };
        created.map_err(|error| format!("{path}: {error}"))?;
        let (_, node) = client.check_and_watch_stat(path).await.map_err(failed)?;
        Ok(Self { client, path: path.clone(), node: Box::pin(node.changed()), session })
    }

    pub(super) async fn lost(&mut self) -> String {
        loop {
            tokio::select! {
                state = self.session.changed() => match state {
                    SessionState::Expired => return "its session has expired".to_owned(),
                    SessionState::Closed => return "its session was closed".to_owned(),
                    SessionState::AuthFailed => return "ZooKeeper refuses the password".to_owned(),
                    // The client library reconnects.
                    _ => {}
                },
                event = &mut self.node => {
                    if event.event_type == EventType::NodeDeleted {
                        return "it was deleted".to_owned();
                    }
                    match self.client.check_and_watch_stat(&self.path).await {
                        Ok((Some(_), node)) => self.node = Box::pin(node.changed()),
                        Ok((None, _)) => return "it was deleted".to_owned(),
                        Err(error) => return error.to_string(),
                    }
                }
            }
        }
    }

    pub(super) async fn remove(self) {
        // If this fails, the node is removed with the session, which ends here.
        let _ = self.client.delete(&self.path, None).await;
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use parking_lot::Mutex;
    use std::collections::BTreeMap;
    use std::sync::Arc;
    use tokio::io::{AsyncReadExt, AsyncWriteExt};
    use tokio::net::{TcpListener, TcpStream};

    type Nodes = Arc<Mutex<BTreeMap<Vec<u8>, Vec<u8>>>>;

    /// Splits off a field that starts with its length.
    fn field(bytes: &[u8]) -> (&[u8], &[u8]) {
        let (len, rest) = bytes.split_first_chunk().expect("a length");
        rest.split_at(i32::from_be_bytes(*len).max(0) as usize)
    }

    fn framed(bytes: &[u8]) -> Vec<u8> {
        [&(bytes.len() as u32).to_be_bytes()[..], bytes].concat()
    }

    /// The error code and the body with which ZooKeeper 3.4 answers a request.
    fn answer(nodes: &Nodes, operation: i32, body: &[u8]) -> (i32, Vec<u8>) {
        let mut nodes = nodes.lock();
        match operation {
            // Create, delete and exists.
            1 if nodes.contains_key(field(body).0) => (-110, Vec::new()),
            1 => {
                let (path, rest) = field(body);
                nodes.insert(path.to_vec(), field(rest).0.to_vec());
                (0, framed(path))
            }
            2 => (nodes.remove(field(body).0).map_or(-101, |_| 0), Vec::new()),
            3 => (0, vec![0; 68]),
            // Ping and the end of the session.
            11 | -11 => (0, Vec::new()),
            // A transaction with Create2 cannot be parsed.
            14 => (-5, Vec::new()),
            _ => (-6, Vec::new()),
        }
    }

    async fn serve(mut stream: TcpStream, nodes: Nodes) -> std::io::Result<()> {
        // Version, timeout, session, password, and the flag for read-only servers.
        let session = [&[0, 0, 0, 0, 0, 0, 0x75, 0x30][..], &[1; 8], &framed(&[0; 16]), &[0]];
        let mut greeting = Some(session.concat());
        loop {
            let mut request = vec![0; stream.read_u32().await? as usize];
            stream.read_exact(&mut request).await?;
            let reply = greeting.take().unwrap_or_else(|| {
                let (operation, body) = request[4..].split_first_chunk().expect("a header");
                let (error, body) = answer(&nodes, i32::from_be_bytes(*operation), body);
                [&request[..4], &[0; 8], &error.to_be_bytes(), &body].concat()
            });
            stream.write_all(&framed(&reply)).await?;
        }
    }

    #[tokio::test]
    async fn an_entry_is_created_replaced_and_removed_in_zookeeper_3_4() {
        let listener = TcpListener::bind("127.0.0.1:0").await.expect("a free port");
        let addr = listener.local_addr().expect("it is bound").to_string();
        let nodes = Nodes::default();
        let shared = Arc::clone(&nodes);
        tokio::spawn(async move {
            while let Ok((stream, _)) = listener.accept().await {
                tokio::spawn(serve(stream, Arc::clone(&shared)));
            }
        });
        let (kind, life) = (super::super::Kind::Zookeeper, Duration::from_secs(20));
        let zookeeper = Coordinator { kind, addr, auth: Default::default(), auth_name: "" };
        let entry = |json: &str| Entry { path: "/jodis/shop/proxy-1".into(), json: json.into() };
        let stored = || nodes.lock().get(&b"/jodis/shop/proxy-1"[..]).cloned();
        let _old = Held::make(&zookeeper, &entry("old"), life).await.expect("created");
        assert_eq!(stored(), Some(b"old".to_vec()));
        let new = Held::make(&zookeeper, &entry("new"), life).await.expect("replaced");
        assert_eq!(stored(), Some(b"new".to_vec()));
        new.remove().await;
        assert_eq!(stored(), None);
    }
}
