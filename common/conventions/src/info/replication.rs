//! The section `replication` of INFO. Redis has used its names since 3.2, and Valkey uses them too.

use super::{Field, fields, index, part};
use crate::section;

/// Whether a server follows another one.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub enum Role {
    /// It follows nobody.
    Master,
    /// It follows a master, or tries to.
    Replica,
    /// A role of a fork, such as KeyDB's `active-replica`.
    Other,
}

impl Field for Role {
    fn parse(text: &str) -> Option<Self> {
        match text {
            "" => None,
            "master" => Some(Self::Master),
            "slave" => Some(Self::Replica),
            _ => Some(Self::Other),
        }
    }
}

/// A replica, as its master lists it.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct ListedReplica {
    /// The address that it has announced, or else that of its connection.
    pub host: String,
    /// Never 0.
    pub port: u16,
    /// It has received its snapshot.
    pub is_online: bool,
    /// The seconds since its last acknowledgement.
    pub lag_s: Option<u64>,
    /// The offset that it has acknowledged.
    pub offset: Option<u64>,
}

impl ListedReplica {
    /// Its host and port, as one text.
    #[must_use]
    pub fn name(&self) -> String {
        format!("{}:{}", self.host, self.port)
    }
}

/// A position in a replication stream. Offsets in different streams cannot be compared.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub struct Position<'a> {
    /// The replication id.
    pub id: &'a str,
    /// The number of bytes before the position.
    pub offset: u64,
}

section! {
    /// What a server reports about its replication.
    Replication {
        role: Role = "role",
        /// Servers before Redis 4.0 have none.
        id: String = "master_replid",
        /// How far its own stream has come. See also [`Self::data_offset`].
        offset: u64 = "master_repl_offset",
        /// It consists of zeros if there is none. See also [`Self::former_position`].
        former_id: String = "master_replid2",
        /// The first byte of the former stream that it lacks.
        former_end: u64 = "second_repl_offset",
        /// A master creates it when its first replica connects. Until then, its offset stands
        /// still.
        has_backlog: bool = "repl_backlog_active",
        backlog_bytes: u64 = "repl_backlog_size",
        backlog_first_byte: u64 = "repl_backlog_first_byte_offset",
        /// This includes processes that copy keys.
        followers: u64 = "connected_slaves",
        /// Only with `min-replicas-to-write`.
        good_replicas: u64 = "min_slaves_good_slaves",
        master_host: String = "master_host",
        master_port: u16 = "master_port",
        is_link_up: bool = "master_link_status",
        link_down_s: u64 = "master_link_down_since_seconds",
        /// It is 1 if it cannot resume: before Redis 7.0, from the start of a full sync on.
        replica_offset: u64 = "slave_repl_offset",
        priority: u64 = "slave_priority",
        is_syncing: bool = "master_sync_in_progress",
        sync_total_bytes: u64 = "master_sync_total_bytes",
        sync_left_bytes: u64 = "master_sync_left_bytes",
        sync_idle_s: u64 = "master_sync_last_io_seconds_ago";
        /// Processes that copy keys announce no port, and are left out.
        replicas: Vec<ListedReplica>,
    }
}

impl Replication {
    /// Parses the text of INFO.
    #[must_use]
    pub fn parse(text: &str) -> Self {
        let mut parsed = Self::default();
        fields(text).for_each(|(name, value)| parsed.add(name, value));
        parsed
    }

    pub(super) fn add(&mut self, name: &str, value: &str) {
        if index::<u32>(name, "slave").is_none() {
            return self.take(name, value);
        }
        let port = part(value, "port").and_then(u16::parse).filter(|port| *port != 0);
        self.replicas.extend(port.map(|port| ListedReplica {
            host: part(value, "ip").unwrap_or_default().to_owned(),
            port,
            is_online: part(value, "state") == Some("online"),
            lag_s: part(value, "lag").and_then(u64::parse),
            offset: part(value, "offset").and_then(u64::parse),
        }));
    }

    /// Whether it is known to be a master.
    #[must_use]
    pub fn is_master(&self) -> bool {
        self.role == Some(Role::Master)
    }

    /// Whether it is known to be a replica.
    #[must_use]
    pub fn is_replica(&self) -> bool {
        self.role == Some(Role::Replica)
    }

    /// Whether it is known to have a link to its master.
    #[must_use]
    pub fn is_linked(&self) -> bool {
        self.is_link_up == Some(true)
    }

    /// The host and the port of its master.
    #[must_use]
    pub fn master(&self) -> Option<(&str, u16)> {
        self.master_host.as_deref().zip(self.master_port)
    }

    /// The replicas that have its data, and follow it.
    pub fn online_replicas(&self) -> impl Iterator<Item = &ListedReplica> {
        self.replicas.iter().filter(|replica| replica.is_online)
    }

    /// Their names, and the offsets that they have acknowledged.
    #[must_use]
    pub fn acknowledged(&self) -> Vec<(String, u64)> {
        self.online_replicas().map(|it| (it.name(), it.offset.unwrap_or(0))).collect()
    }

    /// The offset up to which its data has the writes of its stream.
    #[must_use]
    pub fn data_offset(&self) -> Option<u64> {
        self.replica_offset.filter(|offset| self.is_replica() && *offset != 1).or(self.offset)
    }

    /// The position of its data.
    #[must_use]
    pub fn position(&self) -> Option<Position<'_>> {
        Some(Position { id: self.id.as_deref()?, offset: self.data_offset()? })
    }

    /// Where it left its former stream: at its promotion, or when it loaded a snapshot.
    #[must_use]
    pub fn former_position(&self) -> Option<Position<'_>> {
        let id = self.former_id.as_deref().filter(|id| id.bytes().any(|byte| byte != b'0'))?;
        Some(Position { id, offset: self.former_end?.checked_sub(1)? })
    }

    /// Whether its present or its former stream has this id.
    #[must_use]
    pub fn has_followed(&self, id: &str) -> bool {
        [&self.id, &self.former_id].into_iter().flatten().any(|own| own == id)
    }

    /// The lowest offset after which a replica can resume.
    #[must_use]
    pub fn backlog_start(&self) -> Option<u64> {
        self.backlog_first_byte.filter(|_| self.has_backlog != Some(false))?.checked_sub(1)
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    fn parse(fields: &str) -> Replication {
        Replication::parse(&fields.replace(' ', "\r\n"))
    }

    #[test]
    fn only_numbered_fields_with_a_port_are_replicas() {
        let listed = parse(
            "slave_priority:100 slave0:ip=a,port=0,state=online slave1:ip=b,port=10,state=online \
             slave2:ip=c,port=11,state=send_bulk,lag=3",
        );
        let brief = |it: &ListedReplica| (it.host.clone(), it.port, it.lag_s);
        let all = [("b".into(), 10, None), ("c".into(), 11, Some(3))];
        assert_eq!(Vec::from_iter(listed.replicas.iter().map(brief)), all);
        assert_eq!(Vec::from_iter(listed.online_replicas().map(brief)), all[..1]);
    }

    #[test]
    fn a_missing_offset_is_no_position() {
        let offset = |fields| parse(fields).position().map(|position| position.offset);
        assert_eq!(offset("role:master master_replid:a"), None);
        assert_eq!(offset("role:master master_replid:a master_repl_offset:0"), Some(0));
        let replica = "role:slave master_replid:a master_repl_offset:7 slave_repl_offset";
        let (linked, syncing) = (format!("{replica}:8"), format!("{replica}:1"));
        assert_eq!([offset(&linked), offset(&syncing)], [Some(8), Some(7)]);
        assert_eq!(parse("master_replid2:000 second_repl_offset:-1").former_position(), None);
    }
}
