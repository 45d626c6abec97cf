//! Where a source is. After a failover, that is the address of the server that continues its
//! replication history.

use crate::server::Server;
use crate::wire;
use codis_conventions::info::Replication;
use codis_service::address;
use parking_lot::Mutex;
use std::collections::BTreeSet;
use std::time::Duration;
use tokio::sync::watch;
use tokio::task::JoinSet;
use tokio::time::timeout;

/// How long another server may take to say what it is.
const PEER_MAX: Duration = Duration::from_secs(2);

/// A source, shared by its link and its other connection.
#[derive(Debug)]
pub(crate) struct Source {
    server: watch::Sender<Server>,
    known: Mutex<Known>,
}

#[derive(Debug, Default)]
struct Known {
    /// The replication id of the link; empty before it is made.
    history: String,
    /// The addresses of all replicas and masters that the source has had.
    peers: BTreeSet<String>,
}

/// The address of a replica's master.
pub(crate) fn master_in(info: &Replication) -> Option<String> {
    info.master().map(|(host, port)| address::join(host, port))
}

/// The servers that a server is linked to.
fn peers_in(info: &Replication) -> impl Iterator<Item = String> {
    info.replicas.iter().map(|it| address::join(&it.host, it.port)).chain(master_in(info))
}

impl Source {
    pub(crate) fn new(server: Server) -> Self {
        Self { server: watch::Sender::new(server), known: Mutex::default() }
    }

    pub(crate) fn server(&self) -> Server {
        self.server.borrow().clone()
    }

    /// Tells of each change of the address.
    pub(crate) fn changes(&self) -> watch::Receiver<Server> {
        self.server.subscribe()
    }

    pub(crate) fn history(&self) -> String {
        self.known.lock().history.clone()
    }

    pub(crate) fn set_history(&self, id: &str) {
        id.clone_into(&mut self.known.lock().history);
    }

    /// Learns from the source's `INFO replication`.
    pub(crate) fn note(&self, info: &Replication) {
        self.known.lock().peers.extend(peers_in(info));
    }

    /// Whether the server with this INFO has the data that the link has followed. Servers before
    /// Redis 4.0 do not tell.
    pub(crate) fn is_continued_by(&self, info: &Replication) -> bool {
        let history = self.history();
        history.is_empty() || info.id.is_none() || info.has_followed(&history)
    }

    /// The `INFO replication` of another server, with the source's login. `None` if it is silent.
    pub(crate) fn ask(&self, address: String) -> impl Future<Output = Option<Replication>> + use<> {
        let server = Server { address, ..self.server() };
        let ask = async move {
            wire::call(&mut wire::connect(&server).await?, &[b"INFO", b"replication"]).await
        };
        async { Some(Replication::parse(&timeout(PEER_MAX, ask).await.ok()?.ok()?.into_text())) }
    }

    /// A peer that is a master in the source's history, and not among the peers in `info`. Returns
    /// its address and INFO; of several, those of the one that is furthest.
    pub(crate) async fn successor(&self, info: &Replication) -> Option<(String, Replication)> {
        let mut peers = self.known.lock().peers.clone();
        peers_in(info).chain([self.server().address]).for_each(|peer| _ = peers.remove(&peer));
        let mut asked = JoinSet::new();
        for peer in peers {
            let info = self.ask(peer.clone());
            asked.spawn(async { Some((peer, info.await?)) });
        }
        let history = self.history();
        let leads = |(_, it): &(String, Replication)| it.is_master() && it.has_followed(&history);
        asked
            .join_all()
            .await
            .into_iter()
            .flatten()
            .filter(leads)
            .max_by_key(|(_, info)| info.offset)
    }

    /// Moves on to a successor, if there is one. Returns whether the address is not `from`.
    pub(crate) async fn fail_over(&self, from: &str) -> bool {
        if self.server().address == from
            && let Some((address, _)) = self.successor(&Replication::default()).await
        {
            self.server.send_if_modified(|server| {
                let is_new = server.address == from;
                if is_new {
                    server.address = address;
                }
                is_new
            });
        }
        self.server().address != from
    }
}

/// The slots of a node's shard in `CLUSTER NODES`, with those that it imports or migrates.
pub(crate) fn slots_in(nodes: &str) -> Option<String> {
    let nodes =
        || nodes.lines().map(|line| line.split(' ').collect::<Vec<_>>()).filter(|it| it.len() >= 8);
    let own = nodes().find(|node| node[2].contains("myself"))?;
    let master = nodes().find(|node| node[0] == own[3]).unwrap_or(own);
    Some(master[8..].join(" "))
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn peers_are_the_replicas_with_a_port_and_the_master() {
        let info = "master_host:::1\r\nmaster_port:7\r\nslave_priority:100\r\n\
                    slave0:ip=10.0.0.2,port=0,state=online\r\nslave1:ip=10.0.0.3,port=8,state=online";
        assert_eq!(
            peers_in(&Replication::parse(info)).collect::<Vec<_>>(),
            ["10.0.0.3:8", "[::1]:7"]
        );
    }

    #[test]
    fn a_replica_of_a_cluster_has_the_slots_of_its_master() {
        let nodes =
            "a h:1@2 master - 0 0 1 connected 0-5 7 [7->-c]\nb h:3@4 slave a 0 0 1 connected";
        for role in ["master", "slave"] {
            let nodes = nodes.replace(role, &format!("myself,{role}"));
            assert_eq!(slots_in(&nodes).as_deref(), Some("0-5 7 [7->-c]"));
        }
    }
}
