//! Resolves host names for the shards, which must not wait for a name server themselves.

use super::state::State;
use codis_dataplane::config::ProtoType;
use codis_dataplane::messages::ShardMessage;
use std::net::SocketAddr;
use std::sync::Arc;

/// The address to connect to for `address` (`host:port`).
///
/// # Errors
/// A sentence that names the address.
pub(super) async fn resolve(state: &State, address: &str) -> Result<SocketAddr, String> {
    let found = state.names.resolve(address).await.map_err(|error| error.to_string())?;
    Ok(choose(&found, state.config().proto_type))
}

/// Tells the shards whenever the name of a server moves.
pub(super) async fn follow(state: Arc<State>) {
    let in_use = || {
        let topology = state.topology();
        let replicas = topology.groups.iter().flat_map(|group| group.replicas.iter().flatten());
        let all = topology.groups.iter().map(|group| &group.master).chain(replicas);
        std::future::ready(all.map(ToString::to_string).collect())
    };
    let tell = async {
        let mut seen = 0;
        loop {
            for name in state.names.moved(&mut seen).await {
                state.shards.tell_all(|| ShardMessage::NameMoved(name.as_str().into()));
            }
        }
    };
    tokio::join!(state.names.follow(in_use), tell);
}

/// Prefers IPv4 unless clients connect over IPv6. A name such as `localhost` often has both, but
/// most servers listen only on IPv4. `found` is not empty.
fn choose(found: &[SocketAddr], proto: ProtoType) -> SocketAddr {
    let wants_v6 = proto == ProtoType::Tcp6;
    *found.iter().find(|address| address.is_ipv6() == wants_v6).unwrap_or(&found[0])
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn ipv4_is_preferred_unless_clients_connect_by_ipv6() {
        let [v4, v6] = ["127.0.0.1:1", "[::1]:1"].map(|it| it.parse().expect("an address"));
        assert_eq!(choose(&[v6, v4], ProtoType::Tcp4), v4);
        assert_eq!(choose(&[v6, v4], ProtoType::Unix), v4);
        assert_eq!(choose(&[v4, v6], ProtoType::Tcp6), v6);
        assert_eq!(choose(&[v6], ProtoType::Tcp4), v6);
    }
}
