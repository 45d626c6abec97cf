//! Finds out whether a master that has lost replicas may have been replaced.
//!
//! This matters only while the proxy is cut off from the metadata group. The successor would be one
//! of the lost replicas, so each of them is asked. If all are dead or still replicas, the master
//! has no successor. Without this check, one failed replica would make every proxy unhealthy while
//! the metadata group is down.

use super::state::{Snapshot, State};
use codis_dataplane::config::ProxyConfig;
use codis_dataplane::resp::write;
use codis_dataplane::stats::{IsolatedMaster, LostReplica};
use std::collections::{BTreeMap, BTreeSet};
use std::io::ErrorKind;
use std::sync::Arc;
use std::time::Duration;
use tokio::io::{AsyncRead, AsyncReadExt, AsyncWrite, AsyncWriteExt};
use tokio::net::TcpStream;
use tokio::task::JoinSet;
use tokio_rustls::TlsConnector;

/// How long a replica may take to answer. Load balancers wait about a second for `/healthz`.
const ANSWER_MAX: Duration = Duration::from_millis(500);

/// How much of its answer is read.
const ANSWER_BYTES_MAX: u64 = 16 * 1024;

/// What is at the address of a lost replica.
#[derive(Debug, Clone, PartialEq, Eq)]
enum Found {
    /// The port refuses connections.
    Refused,
    /// A server that has sent this reply to INFO replication.
    Info(String),
    /// There is no answer.
    Unknown,
}

/// The addresses of the masters that may have been replaced.
pub(super) async fn masters(state: &State, snapshot: &Snapshot) -> Vec<String> {
    let isolated = || snapshot.shards.iter().flat_map(|shard| &shard.isolated_masters);
    if isolated().next().is_none() {
        return Vec::new();
    }
    let check = async {
        let lost = isolated().flat_map(|master| &master.lost);
        let mut asked = JoinSet::new();
        for address in lost.map(|replica| replica.address.clone()).collect::<BTreeSet<_>>() {
            let config = Arc::clone(&snapshot.config);
            asked.spawn(async move {
                let found = tokio::time::timeout(ANSWER_MAX, find(&address, &config)).await;
                (address, found.unwrap_or(Found::Unknown))
            });
        }
        let found: BTreeMap<String, Found> = asked.join_all().await.into_iter().collect();
        let doubted = isolated().filter(|master| {
            let is_cleared = |replica| is_no_successor(master, replica, &found[&replica.address]);
            master.lost.is_empty() || !master.lost.iter().all(is_cleared)
        });
        let doubted: BTreeSet<String> = doubted.map(|master| master.address.clone()).collect();
        doubted.into_iter().collect()
    };
    state.replaced.ask(check).await
}

/// Whether there is evidence that a replica has neither replaced its master, nor follows a server
/// that has.
fn is_no_successor(master: &IsolatedMaster, replica: &LostReplica, found: &Found) -> bool {
    match found {
        // A process that ends also closes its connection to the master. If that one fell silent
        // instead, the refusal may come from a firewall.
        Found::Refused => !replica.has_hung,
        Found::Info(info) => {
            let info = codis_conventions::info::Replication::parse(info);
            info.is_replica()
                && (info.is_link_up == Some(false)
                    || info.id.as_ref() == Some(&master.replication_id))
        }
        Found::Unknown => false,
    }
}

async fn find(address: &str, config: &ProxyConfig) -> Found {
    match TcpStream::connect(address).await {
        Ok(stream) => info_of(stream, address, config).await.map_or(Found::Unknown, Found::Info),
        Err(error) if error.kind() == ErrorKind::ConnectionRefused => Found::Refused,
        Err(_) => Found::Unknown,
    }
}

async fn info_of(stream: TcpStream, address: &str, config: &ProxyConfig) -> Option<String> {
    let Some(tls) = codis_dataplane::tls::dialing(config).ok()? else {
        return ask(stream, config).await;
    };
    let name = tls.name_of(address).ok()?;
    ask(TlsConnector::from(tls.config).connect(name, stream).await.ok()?, config).await
}

async fn ask(
    mut stream: impl AsyncRead + AsyncWrite + Unpin,
    config: &ProxyConfig,
) -> Option<String> {
    let mut requests = Vec::new();
    match [&config.backend_user, config.product_auth.expose()].map(str::as_bytes) {
        [[], []] => {}
        [[], password] => write::request(&mut requests, &[b"AUTH", password]),
        [user, password] => write::request(&mut requests, &[b"AUTH", user, password]),
    }
    write::request(&mut requests, &[b"INFO", b"replication"]);
    write::request(&mut requests, &[b"QUIT"]);
    stream.write_all(&requests).await.ok()?;
    stream.flush().await.ok()?;
    let mut replies = Vec::new();
    // Servers may close a TLS connection without notice, which is an error after the replies.
    let _ = stream.take(ANSWER_BYTES_MAX).read_to_end(&mut replies).await;
    String::from_utf8(replies).ok()
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn only_a_replica_that_has_ended_or_follows_no_other_master_is_no_successor() {
        let master =
            IsolatedMaster { address: "a:1".into(), replication_id: "own".into(), lost: vec![] };
        let info = |fields: &str| Found::Info(fields.replace(' ', "\r\n"));
        for (found, has_hung, expected) in [
            (Found::Refused, false, true),
            (Found::Refused, true, false),
            (Found::Unknown, false, false),
            (info("role:master master_replid:new"), false, false),
            (info("role:slave master_link_status:up master_replid:new"), false, false),
            (info("role:slave master_link_status:up master_replid:own"), true, true),
            (info("role:slave master_link_status:down master_replid:new"), true, true),
            (info("-NOAUTH"), false, false),
        ] {
            let replica = LostReplica { address: "b:1".into(), has_hung };
            assert_eq!(is_no_successor(&master, &replica, &found), expected, "{found:?}");
        }
    }
}
