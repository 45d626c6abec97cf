//! Keeps replicas outside a group from confirming its writes.
//!
//! WAIT returns only a number. So ROLE follows it in the same packet, and shows which replicas that
//! number stands for. If too few of them are the group's own, the next WAIT asks for as many more
//! as were not. A slow or dead outside replica therefore delays nothing.

use crate::engine::core::Server;
use crate::resp::read;
use codis_conventions::info::Replication;
use codis_proto::meta::v1::OwnReplicas;
use codis_state::own_replicas;
use std::sync::Arc;

/// The check of one reply to WAIT.
#[derive(Debug)]
pub(super) struct Check {
    own: Arc<OwnReplicas>,
    /// It uses INFO, which takes the server longer than ROLE.
    pub(super) by_info: bool,
    /// The reply to WAIT, once it has arrived.
    pub(super) counted: Vec<u8>,
}

impl Check {
    /// `None` if all replicas of this master count.
    pub(super) fn at(master: &Server) -> Option<Self> {
        let own = master.own_replicas.clone()?;
        Some(Self { own, by_info: master.health.lacks_role, counted: Vec::new() })
    }

    /// Whether it counts the replicas that count for this master now.
    pub(super) fn is_current(&self, master: &Server) -> bool {
        master.own_replicas.as_ref() == Some(&self.own)
    }

    pub(super) fn question(&self) -> &'static [&'static [u8]] {
        if self.by_info { &[b"INFO", b"replication"] } else { &[b"ROLE"] }
    }

    /// How many of `count` replicas are outside the group; `None` if `reply` is an error.
    pub(super) fn outside(&self, count: i64, reply: &[u8]) -> Option<i64> {
        let listed = match self.by_info {
            true => Replication::parse(&String::from_utf8_lossy(read::text(reply)?)).acknowledged(),
            false => listed(reply)?,
        };
        own_replicas::outside(&self.own, listed, usize::try_from(count).ok()?).try_into().ok()
    }
}

/// The names and offsets in a master's reply to ROLE.
fn listed(reply: &[u8]) -> Option<Vec<(String, u64)>> {
    let one = |replica: &[u8]| {
        let mut words = read::elements(replica)?.map(|it| str::from_utf8(read::text(it)?).ok());
        let (host, port, offset) = (words.next()??, words.next()??, words.next()??);
        // Processes that copy keys announce no port.
        (port != "0").then_some((format!("{host}:{port}"), offset.parse().ok()?))
    };
    Some(read::elements(read::elements(reply)?.nth(2)?)?.filter_map(one).collect())
}
