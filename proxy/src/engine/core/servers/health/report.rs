//! Parses the reply to INFO replication.

use codis_conventions::info::{ListedReplica, Replication};

/// After this many seconds without a message, a replica counts as hanging. Replicas send one each
/// second.
const PROMPT_S: u64 = 3;

/// The connected replicas of a master.
#[derive(Debug, Clone, Copy, Default, PartialEq, Eq)]
pub(crate) struct Replicas {
    /// Replicas that are online.
    pub(crate) online: u8,
    /// Online replicas that do not hang.
    pub(crate) prompt: u8,
}

/// An online replica, as its master lists it.
#[derive(Debug, Clone, PartialEq, Eq)]
pub(super) struct Listed {
    pub(super) host: Box<str>,
    pub(super) port: Box<str>,
    /// It does not hang.
    pub(super) is_prompt: bool,
}

impl Listed {
    fn of(replica: &ListedReplica) -> Self {
        Self {
            host: replica.host.as_str().into(),
            port: replica.port.to_string().into(),
            is_prompt: replica.lag_s.is_none_or(|lag| lag <= PROMPT_S),
        }
    }
}

/// The relevant fields.
#[derive(Debug, Clone, PartialEq, Eq)]
pub(super) struct Report {
    pub(super) is_master: bool,
    /// Identifies the history of writes that its data comes from; empty before Redis 4.
    pub(super) replication_id: Box<str>,
    /// Its offset in that history, in bytes.
    pub(super) offset: u64,
    /// Whether a replica is connected to its master.
    pub(super) link_up: bool,
    /// The replicas of a master.
    pub(super) listed: Vec<Listed>,
}

impl Report {
    /// Counts the replicas of a master.
    pub(super) fn replicas(&self) -> Replicas {
        let count = |count: usize| u8::try_from(count).unwrap_or(u8::MAX);
        let prompt = self.listed.iter().filter(|replica| replica.is_prompt);
        Replicas { online: count(self.listed.len()), prompt: count(prompt.count()) }
    }

    /// Parses the reply. Returns an error if it does not describe the server's role.
    pub(super) fn read(reply: &[u8]) -> Result<Self, String> {
        let text = String::from_utf8_lossy(reply);
        if let Some(refusal) = text.strip_prefix('-') {
            return Err(format!("it refuses INFO replication: {}", refusal.trim_end()));
        }
        let info = Replication::parse(&text);
        if info.role.is_none() {
            return Err("its INFO replication names no role".into());
        }
        let offset = if info.is_master() { info.offset } else { info.replica_offset };
        Ok(Self {
            is_master: info.is_master(),
            replication_id: info.id.as_deref().unwrap_or_default().into(),
            // A replica without an offset counts as one that lags.
            offset: offset.unwrap_or(0),
            link_up: info.is_linked(),
            listed: info.online_replicas().map(Listed::of).collect(),
        })
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_replica_reports_its_master_and_its_offset() {
        let reply = b"$200\r\n# Replication\r\nrole:slave\r\nmaster_host:10.0.0.1\r\nmaster_port:6379\r\n\
            master_link_status:up\r\nslave_read_repl_offset:99\r\nslave_repl_offset:98\r\nmaster_replid:abc\r\n\
            master_repl_offset:97\r\n\r\n";
        let report = Report::read(reply).expect("it says so");
        let expected = Report {
            is_master: false,
            replication_id: "abc".into(),
            offset: 98,
            link_up: true,
            listed: Vec::new(),
        };
        assert_eq!(report, expected);
        let refused = Report::read(b"-ERR unknown command 'INFO'\r\n").expect_err("it does not");
        assert_eq!(refused, "it refuses INFO replication: ERR unknown command 'INFO'");
        assert!(Report::read(b"$2\r\nhi\r\n").is_err());
    }

    #[test]
    fn a_master_reports_which_replicas_have_its_data_and_which_of_them_hang() {
        let reply = b"$300\r\n# Replication\r\nrole:master\r\nconnected_slaves:5\r\n\
            slave0:ip=10.0.0.2,port=6379,state=online,offset=98,lag=1\r\n\
            slave1:ip=10.0.0.3,port=6379,state=online,offset=9,lag=40,type=replica\r\n\
            slave2:ip=10.0.0.4,port=6379,state=wait_bgsave,offset=0,lag=0\r\n\
            slave3:ip=10.0.0.5,port=0,state=online,offset=0,lag=0\r\n\
            slave_expires_tracked_keys:0\r\n\r\n";
        let report = Report::read(reply).expect("it says so");
        assert_eq!(report.replicas(), Replicas { online: 2, prompt: 1 });
    }
}
