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

impl Replicas {
    /// Counts the replicas of a master.
    pub(super) fn of(report: &Replication) -> Self {
        let count = |count: usize| u8::try_from(count).unwrap_or(u8::MAX);
        let prompt = report.online_replicas().filter(|replica| is_prompt(replica));
        Self { online: count(report.online_replicas().count()), prompt: count(prompt.count()) }
    }
}

/// Whether an online replica does not hang.
pub(super) fn is_prompt(replica: &ListedReplica) -> bool {
    replica.lag_s.is_none_or(|lag| lag <= PROMPT_S)
}

/// The replication id; empty before Redis 4.0.
pub(super) fn id(report: &Replication) -> &str {
    report.id.as_deref().unwrap_or_default()
}

/// Parses the reply. Returns an error if it does not describe the server's role.
pub(super) fn read(reply: &[u8]) -> Result<Replication, String> {
    let text = String::from_utf8_lossy(reply);
    if let Some(refusal) = text.strip_prefix('-') {
        return Err(format!("it refuses INFO replication: {}", refusal.trim_end()));
    }
    let report = Some(Replication::parse(&text)).filter(|report| report.role.is_some());
    report.ok_or_else(|| "its INFO replication names no role".into())
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_replica_reports_its_master_and_its_offset() {
        let reply = b"$200\r\n# Replication\r\nrole:slave\r\nmaster_host:10.0.0.1\r\nmaster_port:6379\r\n\
            master_link_status:up\r\nslave_read_repl_offset:99\r\nslave_repl_offset:98\r\nmaster_replid:abc\r\n\
            master_repl_offset:97\r\n\r\n";
        let report = read(reply).expect("it says so");
        assert!(report.is_replica() && report.is_linked() && report.replicas.is_empty());
        assert_eq!((id(&report), report.replica_offset), ("abc", Some(98)));
        let refused = read(b"-ERR unknown command 'INFO'\r\n").expect_err("it does not");
        assert_eq!(refused, "it refuses INFO replication: ERR unknown command 'INFO'");
        assert!(read(b"$2\r\nhi\r\n").is_err());
    }

    #[test]
    fn a_master_reports_which_replicas_have_its_data_and_which_of_them_hang() {
        let reply = b"$300\r\n# Replication\r\nrole:master\r\nconnected_slaves:5\r\n\
            slave0:ip=10.0.0.2,port=6379,state=online,offset=98,lag=1\r\n\
            slave1:ip=10.0.0.3,port=6379,state=online,offset=9,lag=40,type=replica\r\n\
            slave2:ip=10.0.0.4,port=6379,state=wait_bgsave,offset=0,lag=0\r\n\
            slave3:ip=10.0.0.5,port=0,state=online,offset=0,lag=0\r\n\
            slave_expires_tracked_keys:0\r\n\r\n";
        let report = read(reply).expect("it says so");
        assert_eq!(Replicas::of(&report), Replicas { online: 2, prompt: 1 });
    }
}
