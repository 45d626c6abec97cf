use std::sync::Barrier;
use std::sync::atomic::AtomicBool;

use codis_proto::meta::v1::{self as pb, command::Change};
use tempfile::TempDir;
use tokio::task::JoinSet;
use tokio::time::Instant;

use super::*;
use crate::{DiskStore, Founding, Identity, LogStore, StoreError, Write};

/// The only member of a group, with a product.
struct Alone {
    node: Node,
    stopper: Option<Stopper>,
    _dir: TempDir,
}

impl Drop for Alone {
    fn drop(&mut self) {
        if let Some(stopper) = self.stopper.take() {
            stopper.stop();
        }
    }
}

async fn alone() -> Alone {
    alone_on(|disk| disk).await
}

/// The same, on the disk that `wrap` makes of a real one.
async fn alone_on<S: LogStore + Send + 'static>(wrap: impl FnOnce(DiskStore) -> S) -> Alone {
    let dir = tempfile::tempdir().expect("a temporary directory");
    let identity = Identity { group: 7, member: 1 };
    let founding = Founding {
        members: BTreeMap::from([(1, "a:1".to_owned())]),
        snapshot: State::new().snapshot(),
    };
    let (store, loaded) =
        DiskStore::open(dir.path(), identity, Some(&founding)).expect("an empty directory");
    let raft = Config { seed: 1, ..Config::new(1, 7, fastrand::u64(1..)) };
    let config = NodeConfig { raft, tick: Duration::from_millis(10) };
    let (node, stopper) =
        Node::start(config, wrap(store), loaded, Box::new(|_| ())).expect("it starts");
    let create = pb::ProductCreate { name: "demo".into(), cluster: 9, ..Default::default() };
    node.change(None, 0, Change::ProductCreate(create), soon()).await.expect("the product");
    Alone { node, stopper: Some(stopper), _dir: dir }
}

fn soon() -> Instant {
    Instant::now() + Duration::from_secs(60)
}

fn create(group: u32) -> Change {
    Change::GroupCreate(pb::GroupCreate { group })
}

#[tokio::test]
async fn concurrent_changes_all_run_and_each_gets_its_own_index() {
    let alone = alone().await;
    let mut changes = JoinSet::new();
    for group in 1..=200 {
        let node = alone.node.clone();
        changes.spawn(async move { node.change(None, 0, create(group), soon()).await });
    }
    let outcomes = changes.join_all().await;
    let indexes: std::collections::BTreeSet<u64> =
        outcomes.into_iter().map(|outcome| outcome.expect("it is accepted").index).collect();
    assert_eq!(indexes.len(), 200);
    let groups = alone.node.read(|state| state.data().groups.len()).await;
    assert_eq!(groups, Ok(200));
}

#[tokio::test]
async fn a_retry_under_the_same_id_is_given_the_first_outcome() {
    let alone = alone().await;
    let id = Some(RequestId { client: 5, request: 1 });
    let first = alone.node.change(id, 0, create(1), soon()).await.expect("it is accepted");
    assert_eq!(alone.node.change(id, 0, create(1), soon()).await, Ok(first));
    let other = alone.node.change(id, 0, create(2), soon()).await;
    assert!(matches!(other, Err(ChangeError::Refused(_))), "{other:?}");
    let unnamed = alone.node.change(None, 0, create(1), soon()).await;
    assert!(matches!(unnamed, Err(ChangeError::Refused(_))), "{unnamed:?}");
}

#[tokio::test]
async fn events_report_each_accepted_change_once_and_in_log_order() {
    let alone = alone().await;
    let mut events = alone.node.events();
    let id = Some(RequestId { client: 5, request: 1 });
    alone.node.change(id, 0, create(1), soon()).await.expect("it is accepted");
    alone.node.change(id, 0, create(1), soon()).await.expect("a retry");
    alone.node.change(None, 0, create(1), soon()).await.expect_err("it exists");
    let last = alone.node.step(create(2)).await.expect("it is accepted");
    let mut told = Vec::new();
    while told.last().is_none_or(|(index, _)| *index < last.index) {
        match events.recv().await.expect("the member lives") {
            Event::Accepted(change) => told.push((change.index, change.command.change.clone())),
            Event::Replaced => panic!("nothing was replaced"),
        }
    }
    assert!(told.is_sorted_by(|a, b| a.0 < b.0));
    let changes: Vec<_> = told.into_iter().filter_map(|(_, change)| change).collect();
    assert_eq!(changes, [create(1), create(2)]);
}

#[tokio::test]
async fn an_answered_change_is_visible_in_the_standing_and_the_topology() {
    let alone = alone().await;
    let address = "10.0.0.1:6379".to_owned();
    alone.node.step(create(1)).await.expect("it is accepted");
    let add = pb::ServerAdd { group: 1, address, ..Default::default() };
    let added = alone.node.step(Change::ServerAdd(add)).await.expect("it is accepted");
    assert!(alone.node.standing().borrow().applied >= added.index);
    assert_eq!(alone.node.standing().borrow().epoch, added.epoch);
    assert_eq!(alone.node.topology().borrow().epoch, added.epoch);
    assert_eq!(alone.node.members().borrow().voters, [1]);
}

#[tokio::test]
async fn a_member_that_was_stopped_says_so() {
    let mut alone = alone().await;
    alone.stopper.take().expect("it runs").stop();
    let change = alone.node.change(None, 0, create(1), soon()).await;
    assert_eq!(change, Err(ChangeError::Gone(Gone)));
    assert_eq!(alone.node.read_stale(|_| ()).await, Err(Gone));
}

/// A disk whose next write hangs if the flag is set. It does so from one meeting at the barrier to
/// the next.
struct Hanging(DiskStore, Arc<(AtomicBool, Barrier)>);

impl LogStore for Hanging {
    fn write(&mut self, write: &Write) -> Result<(), StoreError> {
        let (hangs, barrier) = &*self.1;
        if hangs.swap(false, Ordering::Relaxed) {
            barrier.wait();
            barrier.wait();
        }
        self.0.write(write)
    }

    fn probe(&mut self) -> Result<(), StoreError> {
        self.0.probe()
    }
}

#[tokio::test]
async fn a_leader_whose_disk_hangs_does_not_lead_until_the_disk_answers() {
    let hang = Arc::new((AtomicBool::new(false), Barrier::new(2)));
    let alone = alone_on(|disk| Hanging(disk, Arc::clone(&hang))).await;
    let mut standing = alone.node.standing();
    hang.0.store(true, Ordering::Relaxed);
    let node = alone.node.clone();
    let change = tokio::spawn(async move { node.change(None, 0, create(1), soon()).await });
    let meeting = Arc::clone(&hang);
    tokio::task::spawn_blocking(move || meeting.1.wait()).await.expect("the write hangs");
    // From here on, the test does not really wait.
    tokio::time::pause();
    let minute = Duration::from_secs(60);
    let steps_down = timeout(minute, standing.wait_for(|standing| !standing.leads)).await.is_ok();
    let read = timeout(minute, alone.node.read(|_| ())).await;
    tokio::time::resume();
    hang.1.wait();
    assert!(steps_down);
    assert!(matches!(read, Ok(Err(ReadError::Refused(Refusal::Storage(_))))), "{read:?}");
    assert!(standing.wait_for(|standing| standing.leads).await.is_ok());
    change.await.expect("it did not panic").expect("it is accepted");
}

#[test]
fn leadership_can_be_passed_to_each_member_in_turn() {
    let next = |own| next_in_turn([1, 2, 5].into_iter().filter(|id| *id != own), own);
    assert_eq!([next(1), next(2), next(5)], [Some(2), Some(5), Some(1)]);
    assert_eq!(next_in_turn([].into_iter(), 1), None);
}

/// Fails in its first two passes, and then waits for changes.
struct Recorder {
    node: Node,
    passes: u32,
    events: tokio::sync::mpsc::UnboundedSender<Option<String>>,
}

impl Job for Recorder {
    const NAME: &'static str = "recorder";

    async fn run(&mut self, _: u64) -> Result<Wake, JobError> {
        self.passes += 1;
        self.events.send(self.node.failed_jobs().remove(Self::NAME)).expect("it is read");
        match self.passes {
            ..=2 => Err(format!("failure {}", self.passes).into()),
            3 => Ok(Wake::ON_CHANGE),
            _ => std::future::pending().await,
        }
    }

    async fn end_term(&mut self) {
        self.events.send(Some("ended".to_owned())).expect("it is read");
    }
}

#[tokio::test]
async fn a_job_is_retried_with_its_last_error_woken_by_a_change_and_cancelled_with_its_term() {
    let alone = alone().await;
    let (events, mut seen) = tokio::sync::mpsc::unbounded_channel();
    let job = Recorder { node: alone.node.clone(), passes: 0, events };
    let driven = tokio::spawn(alone.node.clone().drive(job));
    for expected in [None, Some("failure 1"), Some("failure 2")] {
        assert_eq!(seen.recv().await.expect("it runs").as_deref(), expected);
    }
    alone.node.read(|_| ()).await.expect("it leads");
    assert!(seen.is_empty(), "nothing has changed");
    alone.node.change(None, 0, create(1), soon()).await.expect("it is new");
    assert_eq!(seen.recv().await, Some(None));
    drop(alone);
    driven.await.expect("it ends with the member");
    assert_eq!(seen.recv().await, Some(Some("ended".to_owned())));
}
