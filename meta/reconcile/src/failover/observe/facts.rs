//! The facts of one pass, and the questions by which a rule asks for more.

use std::collections::BTreeMap;
use std::sync::Arc;

use codis_problems::Reason;
use codis_proto::meta::v1 as pb;
use codis_service::names::is_name;
use tokio::time::Instant;

use super::Votes;
use crate::failover::group::Group;
use crate::server::findings::Finding;
use crate::server::identity::Doubt;
use crate::server::{Observation, Polled, ServerError};

/// A fact that a rule needs, and that has not been observed in this pass.
#[derive(Debug, Clone, PartialEq, Eq)]
pub(crate) enum Question {
    /// The state of one server.
    Server(String),
    /// Only the INFO of the master at this address.
    Info(String),
    /// The states of several servers, in a hurry, because clients are waiting.
    Servers(Vec<String>),
    /// What proxies report about the master at this address.
    Votes(String),
    /// Who reaches the master of a group. It has `refused` the leader's connection, or is silent.
    Reach { group: u32, master: String, refused: bool },
    /// Whether the server with this run id has no other address in the groups.
    Identity { address: String, run_id: String },
    /// Whether the state knows another address of a server. This needs no answer from the server.
    Twin(String),
    /// Whether a replica is cut off from its master.
    CutOff(String),
    /// About how many keys of a server are old copies of keys that have left its group.
    MovedKeys { group: u32, address: String },
    /// A new poll of all servers, after their names have been resolved again.
    Names,
    /// The epoch of the state, by a linearizable read.
    Epoch,
}

/// The result of a rule, or the fact that it needs first.
pub(crate) type Decided<T> = Result<T, Question>;

/// A server's answer. Without one its data is unknown, which no rule may take for none.
pub(crate) type Answer = Result<Observation, ServerError>;

/// Who reaches a master that does not answer the leader.
#[derive(Debug, Clone, Default)]
pub(crate) struct Reach {
    /// Otherwise no proxy uses it.
    pub(crate) has_slots: bool,
    /// Its machine accepts connections, and a proxy has sent it a request that may take long.
    pub(crate) busy: bool,
}

/// What has been observed in one pass. A rule that reads a missing fact gets its [`Question`].
#[derive(Debug, Clone)]
pub(crate) struct Facts {
    /// When the newest fact arrived.
    pub(crate) now: Instant,
    /// The same by the wall clock, only for messages.
    pub(crate) unix_ms: u64,
    /// The last poll of all servers, which may be a few seconds old.
    pub(super) poll: Arc<BTreeMap<String, Polled>>,
    pub(super) servers: BTreeMap<String, Answer>,
    pub(super) info: Option<Answer>,
    pub(crate) votes: Option<Votes>,
    pub(crate) reach: Option<Reach>,
    pub(super) identities: BTreeMap<String, Result<Option<pb::Server>, Doubt>>,
    pub(super) twins: BTreeMap<String, bool>,
    pub(super) cut_off: BTreeMap<String, Option<bool>>,
    pub(super) moved_keys: BTreeMap<String, u64>,
    pub(super) epoch: Option<u64>,
    /// [`Question::Names`] has been answered.
    pub(super) has_names: bool,
    /// Once the replicas have been cut off in this pass: those that could not be, with the reason.
    uncut: Option<BTreeMap<String, Reason>>,
}

impl Facts {
    pub(crate) fn new(poll: Arc<BTreeMap<String, Polled>>, now: Instant, unix_ms: u64) -> Self {
        Facts {
            now,
            unix_ms,
            poll,
            servers: BTreeMap::new(),
            info: None,
            votes: None,
            reach: None,
            identities: BTreeMap::new(),
            twins: BTreeMap::new(),
            cut_off: BTreeMap::new(),
            moved_keys: BTreeMap::new(),
            epoch: None,
            has_names: false,
            uncut: None,
        }
    }

    /// Records the answer of a server.
    pub(crate) fn add(&mut self, address: &str, answer: Answer) {
        self.servers.insert(address.to_owned(), answer);
    }

    /// The answers of servers so far, by address.
    pub(crate) fn answers_mut(&mut self) -> impl Iterator<Item = (&String, &mut Answer)> {
        self.servers.iter_mut()
    }

    /// Records that the replicas of a group were cut off. Their data may have grown until then.
    pub(crate) fn add_cut(&mut self, group: &Group, uncut: BTreeMap<String, Reason>) {
        self.servers.retain(|address, _| group.replica(address).is_none());
        self.uncut = Some(uncut);
    }

    /// What a server reported in the last poll; `None` if it did not answer.
    pub(crate) fn polled(&self, address: &str) -> Option<&Observation> {
        self.poll.get(address)?.answer()
    }

    /// What a server reported when it last answered a poll.
    pub(crate) fn last_polled(&self, address: &str) -> Option<&Observation> {
        self.poll.get(address).map(|polled| &polled.last)
    }

    /// The last poll of every server.
    pub(crate) fn poll(&self) -> &BTreeMap<String, Polled> {
        &self.poll
    }

    /// The same, but made in this pass, with the addresses that the names have now.
    pub(crate) fn newest_poll(&self) -> Decided<&BTreeMap<String, Polled>> {
        if self.has_names { Ok(&self.poll) } else { Err(Question::Names) }
    }

    /// The run id of another server's process, if the last poll has found one at this address.
    pub(crate) fn found_at(&self, address: &str) -> Option<&str> {
        self.poll.get(address)?.wrong_process()
    }

    /// Whether a server is told to follow an address that is known to be wrong. That is one of its
    /// group's replicas. With host names, it is also any other server, an IP address in place of
    /// the master's name, or a name that it cannot connect to because the name server fails.
    pub(crate) fn is_misdirected(&self, group: &Group, server: &Observation) -> bool {
        let Some(told) = server.master() else { return false };
        let peer = self.polled(&group.master.address).and_then(|master| master.peer);
        // Sentinels insist on IP addresses.
        let is_idle = !server.is_linked() && !server.is_copying();
        let is_former_ip = is_idle && !is_name(&told) && is_name(&group.master.address);
        let is_by_ip =
            !group.has_sentinels && (is_former_ip || peer.is_some_and(|it| it.to_string() == told));
        let is_elsewhere =
            told != group.master.address && (is_by_ip || self.poll.contains_key(&told));
        let is_stuck = is_idle && server.has(Finding::MasterUnresolved);
        group.replicas.iter().any(|other| other.address.eq_ignore_ascii_case(&told))
            || group.has_names && (is_elsewhere || is_stuck)
    }

    pub(crate) fn server(&self, address: &str) -> Decided<&Answer> {
        self.servers.get(address).ok_or_else(|| Question::Server(address.to_owned()))
    }

    /// The answers of a group's replicas, in their order.
    pub(crate) fn replicas(&self, group: &Group) -> Decided<Vec<&Answer>> {
        let addresses = || group.replicas.iter().map(|server| &server.address);
        let answers: Option<Vec<_>> = addresses().map(|it| self.servers.get(it)).collect();
        answers.ok_or_else(|| Question::Servers(addresses().cloned().collect()))
    }

    pub(crate) fn info(&self, master: &str) -> Decided<&Answer> {
        self.info.as_ref().ok_or_else(|| Question::Info(master.to_owned()))
    }

    pub(crate) fn votes(&self, master: &str) -> Decided<&Votes> {
        self.votes.as_ref().ok_or_else(|| Question::Votes(master.to_owned()))
    }

    pub(crate) fn reach(&self, group: &Group, refused: bool) -> Decided<&Reach> {
        let master = &group.master.address;
        let question = || Question::Reach { group: group.id, master: master.clone(), refused };
        self.reach.as_ref().ok_or_else(question)
    }

    /// The newest record of a server that has no other address; `None` if it has been removed.
    pub(crate) fn identity(
        &self,
        address: &str,
        seen: &Observation,
    ) -> Decided<&Result<Option<pb::Server>, Doubt>> {
        self.identities.get(address).ok_or_else(|| Question::Identity {
            address: address.to_owned(),
            run_id: seen.stored_run_id().to_owned(),
        })
    }

    pub(crate) fn has_twin(&self, address: &str) -> Decided<bool> {
        self.twins.get(address).copied().ok_or_else(|| Question::Twin(address.to_owned()))
    }

    /// `None` if that is unknown, or the replica cannot be cut off.
    pub(crate) fn is_cut_off(&self, address: &str) -> Decided<Option<bool>> {
        self.cut_off.get(address).copied().ok_or_else(|| Question::CutOff(address.to_owned()))
    }

    pub(crate) fn moved_keys(&self, group: &Group, address: &str) -> Decided<u64> {
        let question = || Question::MovedKeys { group: group.id, address: address.to_owned() };
        self.moved_keys.get(address).copied().ok_or_else(question)
    }

    pub(crate) fn epoch(&self) -> Decided<u64> {
        self.epoch.ok_or(Question::Epoch)
    }

    /// The replicas that could not be cut off, with the reason; `None` before the attempt.
    pub(crate) fn uncut(&self) -> Option<&BTreeMap<String, Reason>> {
        self.uncut.as_ref()
    }
}
