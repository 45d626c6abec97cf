//! Reports the certificates of members and proxies before they expire.

use std::collections::BTreeMap;
use std::sync::Arc;
use std::time::Duration;

use codis_problems::{Problem, Severity, problem};
use codis_proto::admin::v1 as api;
use codis_proto::link::v1::Certificate;
use codis_raft::node::{Job, JobError, Node, Wake, unix_ms};
use codis_service::clock::Reading;
use codis_service::tls::{NOTICE_S, Validity, shown_time};
use futures_util::future::join_all;
use parking_lot::Mutex;
use tokio::time::{Instant, timeout};

use super::clocks::Clocks;
use crate::load;
use crate::transport::Peers;

/// How often the leader asks the other members, and how long it waits for them.
const ASK_EVERY: Duration = Duration::from_secs(5);

/// A later answer says too little about a clock.
const ANSWER_TIMELY: Duration = Duration::from_secs(2);

/// Returns the certificates that this member uses now.
pub type OwnCertificates = Arc<dyn Fn() -> Vec<Validity> + Send + Sync>;

/// Certificates as a program reports them to the leader.
#[must_use]
pub fn reported(all: &[Validity]) -> Vec<Certificate> {
    let one = |&Validity { setting, from_unix_s, until_unix_s }| Certificate {
        setting: setting.to_owned(),
        from_unix_s,
        until_unix_s,
    };
    all.iter().map(one).collect()
}

/// The certificates of all members.
pub(super) struct Certificates {
    pub(super) own: OwnCertificates,
    /// The last answer of each other member. One whose certificate has expired cannot be asked.
    others: Mutex<BTreeMap<u64, Vec<Certificate>>>,
}

/// Asks the other members for their certificates and their clocks.
pub(super) struct AskMembers {
    pub(super) node: Node,
    pub(super) peers: Peers,
    pub(super) certificates: Arc<Certificates>,
    pub(super) clocks: Arc<Clocks>,
}

impl Job for AskMembers {
    const NAME: &'static str = "certificates";

    async fn run(&mut self, _: u64) -> Result<Wake, JobError> {
        let Self { node, peers, certificates, clocks } = &*self;
        let members = Arc::clone(&node.members().borrow());
        let others = members.voters.iter().chain(&members.learners).copied();
        let ask = async |id: u64| {
            let (asked, reply) =
                (Instant::now(), timeout(ASK_EVERY, peers.hello(id)).await.ok().flatten());
            let timely = reply.as_ref().filter(|_| asked.elapsed() < ANSWER_TIMELY);
            clocks.note_member(id, timely.and_then(|reply| Reading::of(reply.clock_unix_ms)));
            certificates.others.lock().extend(reply.map(|reply| (id, reply.certificates)));
        };
        let others = Vec::from_iter(others.filter(|id| *id != node.id()));
        join_all(others.into_iter().map(ask)).await;
        Ok(Wake::after(ASK_EVERY))
    }
}

impl Certificates {
    pub(super) fn new(own: OwnCertificates) -> Arc<Self> {
        Arc::new(Self { own, others: Mutex::default() })
    }

    /// What the member `me` reports in this status.
    pub(super) fn problems(&self, me: u64, status: &api::Status) -> Vec<Problem> {
        let mut known = self.others.lock().clone();
        known.insert(me, reported(&(self.own)()));
        let members = status.members.iter().flat_map(|all| &all.members);
        let members = members.filter_map(|it| Some((known.get(&it.id)?, it.addr.as_str())));
        let proxies = status.proxies.iter().flat_map(|all| load::present(&all.proxies));
        let all = members.chain(proxies.map(|(stats, proxy)| (&stats.certificates, proxy)));
        let (now_s, mut due) = (unix_ms() / 1000, BTreeMap::<_, Vec<&str>>::new());
        for (certificates, holder) in all {
            for one in certificates.iter().filter(|it| it.until_unix_s < now_s + NOTICE_S) {
                due.entry((one.until_unix_s, one.from_unix_s, &one.setting))
                    .or_default()
                    .push(holder);
            }
        }
        let mut found = Vec::new();
        for ((until_s, from_s, setting), holders) in due {
            let (holders, time) = (holders.join(", "), shown_time(until_s));
            let mut problem = match until_s < now_s {
                true => problem!(CertificateExpired { setting, holders, time }),
                false => problem!(CertificateExpires { setting, holders, time }),
            };
            // Tools renew a short-lived certificate after two thirds of its life.
            let is_overdue = until_s.saturating_sub(now_s) <= until_s.saturating_sub(from_s) / 4;
            if !is_overdue {
                problem.set_severity(Severity::Note);
            }
            found.push(problem);
        }
        found
    }
}
