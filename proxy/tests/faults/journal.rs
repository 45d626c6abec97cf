//! Records the events that each member reports, and the replies to operators.

use crate::calls::{Member, connect};
use codis_proto::admin::v1::watch_event::{Change, Current, Event};
use codis_proto::admin::v1::{Changed, RequestId, WatchRequest};
use codis_proto::meta::v1::Topology;
use parking_lot::Mutex;
use prost::Message as _;
use std::collections::{BTreeMap, HashMap};
use std::sync::Arc;
use std::time::Duration;
use tokio::time::{sleep, timeout};

/// How long a request for a member's state may take.
const LOOK: Duration = Duration::from_secs(2);

/// The pause between two requests for a member's whole topology.
const BETWEEN_LOOKS: Duration = Duration::from_millis(50);

/// Everything that members and operators have reported since the start of the run.
#[derive(Debug, Default)]
pub struct Journal(Mutex<Pages>);

#[derive(Debug, Default)]
struct Pages {
    /// The topology of each epoch, and the first member that showed it.
    topologies: BTreeMap<u64, (usize, Vec<u8>)>,
    /// The command at each index, the epoch after it, and the first member that reported it.
    commands: BTreeMap<u64, (usize, u64, Vec<u8>)>,
    /// The index at which a request was executed, by client and number.
    ran: HashMap<(u64, u64), u64>,
    /// The index and the epoch that an operator got as a reply, by client and number.
    acknowledged: HashMap<(u64, u64), (u64, u64)>,
    /// How many requests for the state of each member have succeeded.
    looks: BTreeMap<usize, u64>,
    /// The contradictions found.
    contradictions: Vec<String>,
}

/// The size of a journal.
#[derive(Debug, Clone, Copy)]
pub struct Extent {
    pub members: usize,
    pub acknowledged: usize,
    pub commands: usize,
    pub epochs: usize,
}

impl Journal {
    /// Records that a change was acknowledged to an operator.
    pub fn acknowledged(&self, id: RequestId, changed: &Changed) {
        let mut pages = self.pages();
        pages.acknowledged.insert((id.client, id.request), (changed.index, changed.epoch));
    }

    /// Follows every member until the tasks are aborted.
    pub fn follow(self: &Arc<Self>, addresses: &[String]) -> Vec<tokio::task::JoinHandle<()>> {
        let mut tasks = Vec::new();
        for (number, member) in connect(addresses).into_iter().enumerate() {
            tasks.push(tokio::spawn(follow_changes(Arc::clone(self), number, member.clone())));
            tasks.push(tokio::spawn(look_again_and_again(Arc::clone(self), number, member)));
        }
        tasks
    }

    /// Checks that members do not contradict each other or the replies to operators.
    ///
    /// # Panics
    /// There is a contradiction. The message describes it.
    pub fn check(&self) -> Extent {
        let pages = self.pages();
        let mut wrong = pages.contradictions.clone();
        for (id, (index, epoch)) in &pages.acknowledged {
            let told =
                format!("request {id:x?} was acknowledged at index {index} and epoch {epoch}");
            match pages.ran.get(id) {
                Some(ran) if ran != index => wrong.push(format!("{told}, but ran at index {ran}")),
                Some(_) if pages.commands[index].1 != *epoch => {
                    wrong.push(format!(
                        "{told}, but that index has epoch {}",
                        pages.commands[index].1
                    ));
                }
                // The change may have been missed by all watchers. The final state shows whether it
                // was executed.
                _ => {}
            }
        }
        assert!(wrong.is_empty(), "{}", wrong.join("\n"));
        assert_eq!(pages.looks.len(), 3, "not every member was looked at: {:?}", pages.looks);
        drop(pages);
        self.extent()
    }

    /// How much has been recorded.
    pub fn extent(&self) -> Extent {
        let pages = self.pages();
        Extent {
            members: pages.looks.len(),
            acknowledged: pages.acknowledged.len(),
            commands: pages.commands.len(),
            epochs: pages.topologies.len(),
        }
    }

    fn pages(&self) -> parking_lot::MutexGuard<'_, Pages> {
        self.0.lock()
    }

    fn saw_topology(&self, member: usize, topology: &Topology) {
        let mut pages = self.pages();
        *pages.looks.entry(member).or_default() += 1;
        let bytes = topology.encode_to_vec();
        let epoch = topology.epoch;
        let (first, known) =
            pages.topologies.entry(epoch).or_insert_with(|| (member, bytes.clone()));
        if *known != bytes {
            let what = format!("members {first} and {member} differ at epoch {epoch}");
            pages.contradictions.push(what);
        }
    }

    fn saw_change(&self, member: usize, change: &Change) {
        let mut pages = self.pages();
        let Change { index, epoch, command, .. } = change;
        let Some(command) = command else {
            pages
                .contradictions
                .push(format!("member {member} told of no command at index {index}"));
            return;
        };
        let bytes = command.encode_to_vec();
        let entry = pages.commands.entry(*index);
        let (first, known_epoch, known) = entry.or_insert_with(|| (member, *epoch, bytes.clone()));
        if *known != bytes || known_epoch != epoch {
            let what = format!("members {first} and {member} differ at index {index}: {command:?}");
            pages.contradictions.push(what);
        }
        if command.client != 0 {
            let id = (command.client, command.request);
            let ran = *pages.ran.entry(id).or_insert(*index);
            if ran != *index {
                pages
                    .contradictions
                    .push(format!("request {id:x?} ran at indexes {ran} and {index}"));
            }
        }
    }
}

async fn follow_changes(journal: Arc<Journal>, number: usize, mut member: Member) {
    loop {
        if let Ok(Ok(stream)) = timeout(LOOK, member.watch(WatchRequest { all: true })).await {
            let mut stream = stream.into_inner();
            // A frozen member sends nothing for a while. If it stays frozen, the connection's pings
            // end the stream.
            while let Ok(Some(message)) = stream.message().await {
                match message.event {
                    Some(Event::Change(change)) => journal.saw_change(number, &change),
                    Some(Event::Current(current)) => saw_current(&journal, number, &current),
                    None => {}
                }
            }
        }
        sleep(BETWEEN_LOOKS * codis_testbed::sized(5, 1)).await;
    }
}

async fn look_again_and_again(journal: Arc<Journal>, number: usize, mut member: Member) {
    loop {
        if let Ok(Some(current)) = timeout(LOOK, look(&mut member)).await {
            saw_current(&journal, number, &current);
        }
        sleep(BETWEEN_LOOKS * codis_testbed::sized(5, 1)).await;
    }
}

fn saw_current(journal: &Journal, number: usize, current: &Current) {
    if let Some(topology) = &current.topology {
        journal.saw_topology(number, topology);
    }
}

/// The state of a member, without asking the leader.
pub async fn look(member: &mut Member) -> Option<Current> {
    let stream = member.watch(WatchRequest { all: false }).await.ok()?;
    match stream.into_inner().message().await.ok()??.event? {
        Event::Current(current) => Some(current),
        Event::Change(_) => None,
    }
}

#[cfg(test)]
mod tests {
    use super::Journal;
    use codis_proto::admin::v1::watch_event::Change;
    use codis_proto::admin::v1::{Changed, RequestId};
    use codis_proto::meta::v1::{Command, Topology};

    fn change(index: u64, request: u64) -> Change {
        let command = Command { client: 7, request, ..Command::default() };
        Change { index, epoch: 1, command: Some(command), ..Change::default() }
    }

    /// A journal with three members that agree.
    fn journal() -> Journal {
        let journal = Journal::default();
        for member in 0..3 {
            journal.saw_topology(member, &Topology { epoch: 1, ..Topology::default() });
            journal.saw_change(member, &change(5, 1));
        }
        journal
    }

    #[test]
    fn members_that_agree_pass() {
        let journal = journal();
        let id = RequestId { client: 7, request: 1 };
        journal.acknowledged(id, &Changed { index: 5, epoch: 1, ..Changed::default() });
        assert_eq!(journal.check().commands, 1);
    }

    #[test]
    #[should_panic(expected = "differ at epoch 1")]
    fn two_topologies_at_one_epoch_are_detected() {
        let journal = journal();
        journal.saw_topology(2, &Topology { epoch: 1, removals: 1, ..Topology::default() });
        journal.check();
    }

    #[test]
    #[should_panic(expected = "differ at index 5")]
    fn two_commands_at_one_index_are_detected() {
        let journal = journal();
        journal.saw_change(1, &change(5, 2));
        journal.check();
    }

    #[test]
    #[should_panic(expected = "ran at indexes 5 and 6")]
    fn a_request_that_runs_twice_is_detected() {
        let journal = journal();
        journal.saw_change(0, &change(6, 1));
        journal.check();
    }

    #[test]
    #[should_panic(expected = "but ran at index 5")]
    fn an_acknowledgement_of_another_index_is_detected() {
        let journal = journal();
        let id = RequestId { client: 7, request: 1 };
        journal.acknowledged(id, &Changed { index: 6, epoch: 1, ..Changed::default() });
        journal.check();
    }
}
