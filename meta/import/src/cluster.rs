//! Sends requests to the masters of a Redis Cluster, as its clients do.

use crate::server::Server;
use crate::wire::{Pipeline, is_any};
use codis_client::{Socket, Value};
use codis_conventions::slots::hash_tag;
use codis_replication::CommandStream;
use crc_fast::{CrcAlgorithm, checksum};
use std::io;

const SLOTS: usize = 16_384;

/// The reply to CLUSTER SLOTS.
#[derive(Debug)]
pub(crate) struct Cluster {
    pub(crate) masters: Vec<Server>,
    /// The master of each slot. For a slot without one, the first master gives the error.
    owners: Vec<usize>,
}

/// Whether an error sends its request to another node.
pub(crate) fn is_redirect(error: &str) -> bool {
    error.starts_with("MOVED ") || error.starts_with("ASK ")
}

impl Cluster {
    /// The masters get the login of the node that was asked.
    pub(crate) fn new(reply: Value, asked: &Server) -> io::Result<Self> {
        let (mut masters, mut owners) = (Vec::<Server>::new(), vec![0; SLOTS]);
        for range in reply.into_list() {
            let mut parts = range.into_list().into_iter();
            let mut slot = || usize::try_from(parts.next()?.integer()?).ok();
            let (Some(first), Some(last)) = (slot(), slot()) else { continue };
            let Some(master) = parts.next().and_then(|node| server(node, asked)) else { continue };
            let known = masters.iter().position(|it| it.address == master.address);
            owners.get_mut(first..=last).unwrap_or_default().fill(known.unwrap_or(masters.len()));
            masters.extend(known.is_none().then_some(master));
        }
        match masters.is_empty() {
            true => Err(io::Error::other("it is a node of a Redis Cluster that has no slots")),
            false => Ok(Self { masters, owners }),
        }
    }

    fn owner(&self, key: &[u8]) -> usize {
        let hashed = hash_tag(key).filter(|tag| !tag.is_empty()).unwrap_or(key);
        self.owners[checksum(CrcAlgorithm::Crc16Xmodem, hashed) as usize % SLOTS]
    }

    /// Sends each request to the master of its first key, and adds the replies in their order.
    /// There is a socket for each master.
    pub(crate) async fn run(
        &self,
        sockets: &mut [Socket],
        requests: &Pipeline,
        replies: &mut Vec<Value>,
    ) -> io::Result<()> {
        let mut stream = CommandStream::new(0).with_argument_bytes_max(u64::MAX);
        stream.feed(&requests.bytes);
        let (mut shares, mut order) = (vec![Vec::new(); sockets.len()], Vec::new());
        while let Some(request) = stream.next().map_err(io::Error::other)? {
            let key = 1 + usize::from(is_any(request.name(), &["XGROUP", "BITOP"]));
            let owner = self.owner(request.args().nth(key).unwrap_or_default());
            shares[owner].extend_from_slice(request.as_resp());
            order.push(owner);
        }
        for (socket, share) in sockets.iter_mut().zip(shares) {
            socket.send(&share).await?;
        }
        for owner in order {
            replies.push(sockets[owner].reply().await?);
        }
        Ok(())
    }
}

/// A node of a range of slots. An empty host means the host of the node that was asked.
fn server(node: Value, asked: &Server) -> Option<Server> {
    let mut node = node.into_list().into_iter();
    let host = node.next().and_then(Value::into_bytes).unwrap_or_default();
    let host = String::from_utf8(host).ok()?;
    let port = node.next()?.integer()?;
    let own = || asked.address.rsplit_once(':').map_or("", |(host, _)| host).to_owned();
    let host = match host.as_str() {
        "" | "?" => own(),
        host if host.contains(':') => format!("[{host}]"),
        host => host.to_owned(),
    };
    Some(Server { address: format!("{host}:{port}"), ..asked.clone() })
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_master_is_found_at_the_address_that_its_cluster_reports() {
        let range = |(first, last, host): (i64, i64, &str)| {
            let node = Value::Array(vec![Value::Bytes(host.into()), Value::Integer(7001)]);
            Value::Array(vec![Value::Integer(first), Value::Integer(last), node])
        };
        let asked = Server::parse("redis://:secret@10.0.0.1:7000").expect("good");
        let ranges =
            [(0, 5, "10.0.0.2"), (6, 12_181, ""), (12_182, 12_182, "::1"), (12_183, 16_383, "")];
        let cluster = Cluster::new(Value::Array(ranges.map(range).into()), &asked).expect("whole");
        let addresses = Vec::from_iter(cluster.masters.iter().map(|it| it.address.as_str()));
        assert_eq!(addresses, ["10.0.0.2:7001", "10.0.0.1:7001", "[::1]:7001"]);
        assert!(cluster.masters.iter().all(|it| it.login == asked.login));
        assert_eq!([&b"foo"[..], b"a{foo}b", b"{}foo"].map(|key| cluster.owner(key)), [2, 2, 1]);
    }
}
