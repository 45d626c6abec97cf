//! Syncs: a server becomes a replica of its group's master, and the master's data replaces its own.
//!
//! Each group runs one sync at a time. The order of a sync on the servers is the epoch of the state
//! that was read just before. The master gets the order first, and the replica receives it with the
//! data. So once the sync is over, no former leader can change the replica. A promotion that begins
//! later has a newer epoch.

use std::time::Duration;

use codis_proto::meta::v1 as pb;
use pb::command::Change;
use tokio::time::{Instant, sleep};

use super::Context;
use super::identity::{self, Doubt};
use super::kind;
use super::member::{Lost, Member};
use super::poll::foreign;
use super::promotion::follow::replication_address;
use super::server::{Guard, Marks, Seen, ServerError, Servers};

/// How often to check a server that is being filled.
const LOOK_EVERY: Duration = Duration::from_millis(200);

/// The pause after the state has refused to begin a sync.
const REFUSED_PAUSE: Duration = Duration::from_secs(1);

/// A sync fails when nothing has changed on the server for this long.
const STUCK_AFTER: Duration = Duration::from_secs(60);

/// A sync fails when it cannot begin for this long. Until then it delays promotions in its group.
const BEGIN_MAX: Duration = Duration::from_secs(5);

/// The next thing to do in a group.
enum Task {
    /// Begin the next sync.
    Begin { address: String, order: u64 },
    /// Continue the running sync.
    Run(Running),
}

/// A running sync, as recorded in the state.
struct Running {
    address: String,
    order: u64,
    master: String,
    epoch: u64,
    group: u32,
    /// The run id that the server had when it was last seen, and whether it has restarted since it
    /// was last in step. `None` if it has never had the group's data.
    run: Option<(String, bool)>,
}

impl Running {
    /// Whether the address of a server with the group's data now leads to one of another group.
    fn leads_elsewhere(&self, seen: &Seen) -> bool {
        let is_another =
            |(run_id, restarted): &(String, bool)| *restarted || run_id != seen.info("run_id");
        seen.is_of_another(self.group) && self.run.as_ref().is_some_and(is_another)
    }
}

impl Task {
    fn of(state: &pb::State, id: u32) -> Option<Task> {
        let group = state.groups.get(&id)?;
        let master = &group.servers.first()?.address;
        let syncs = group.servers.iter().filter_map(|server| Some((server, server.sync?)));
        // The running sync, or else the first one that is waiting.
        let (server, sync) = syncs.min_by_key(|(_, sync)| (!sync.running, sync.order))?;
        let address = server.address.clone();
        if sync.running {
            let (order, master, epoch) = (sync.order, master.clone(), state.epoch);
            let has_data = server.has_followed || server.deposed.is_some();
            let run = has_data.then(|| (server.run_id.clone(), server.restarted));
            return Some(Task::Run(Running { address, order, master, epoch, group: id, run }));
        }
        group.promotion.is_none().then_some(Task::Begin { address, order: sync.order })
    }
}

/// What a leader knows about a sync beyond the state.
struct Attempt {
    order: u64,
    /// The server has been told to follow the master.
    told: bool,
    /// The last progress of the server, and when it was made.
    progress: (u64, u64, bool),
    since: Instant,
    /// The last failure.
    failure: String,
}

impl Attempt {
    fn new(order: u64) -> Attempt {
        let failure = "it cannot connect to the master: see the server's log".to_owned();
        Attempt { order, told: false, progress: (0, 0, false), since: Instant::now(), failure }
    }

    /// Records whether the server has made progress since the last check.
    fn note(&mut self, seen: &Seen) {
        let facts = &seen.facts;
        let left = facts.sync_left_bytes;
        let progress = (left, facts.replication_offset, facts.sync_in_progress);
        // A transfer does not always show its progress. Redis ends it if the master sends nothing.
        let is_copying = facts.sync_in_progress || seen.info("loading") == "1";
        if progress != self.progress || is_copying {
            self.progress = progress;
            self.since = Instant::now();
        }
    }
}

/// Why a sync is not over yet.
enum Unfinished {
    /// The sync is in progress.
    Copying,
    /// The sync may still succeed.
    Trouble(String),
    /// The sync cannot succeed without help.
    Hopeless(String),
}

impl From<ServerError> for Unfinished {
    fn from(error: ServerError) -> Self {
        match error {
            ServerError::Silent { .. } => Unfinished::Trouble(error.to_string()),
            ServerError::Refused { .. } | ServerError::Outranked { .. } => {
                Unfinished::Hopeless(error.to_string())
            }
        }
    }
}

impl From<Doubt> for Unfinished {
    fn from(doubt: Doubt) -> Self {
        match doubt {
            Doubt::Lost(_) | Doubt::Passing(_) => Unfinished::Trouble(doubt.to_string()),
            Doubt::Twin(why) => Unfinished::Hopeless(why),
        }
    }
}

/// Drives the syncs of a group one after the other, until there are none.
pub(super) async fn drive<M: Member, S: Servers>(
    context: &Context<M, S>,
    id: u32,
) -> Result<(), Lost> {
    let mut attempt: Option<Attempt> = None;
    loop {
        let task = context.member.look(move |state| Task::of(state, id)).await?;
        let running = match task {
            None => return Ok(()),
            Some(Task::Begin { address, order }) => {
                let change = pb::GroupSyncAdvance { address, order };
                // Refused if the state has changed meanwhile, or while a server has two addresses.
                if context.member.step(Change::GroupSyncAdvance(change), 0).await?.is_err() {
                    pause(context, id).await?;
                }
                continue;
            }
            Some(Task::Run(running)) => running,
        };
        let attempt = match &mut attempt {
            Some(attempt) if attempt.order == running.order => attempt,
            other => other.insert(Attempt::new(running.order)),
        };
        if let Some(failure) = turn(context, &running, attempt).await {
            let (address, order) = (running.address, running.order);
            let change = pb::GroupSyncFinish { address, order, failure };
            let _ = context.member.step(Change::GroupSyncFinish(change), 0).await?;
        } else {
            sleep(LOOK_EVERY).await;
        }
    }
}

/// Waits for [`REFUSED_PAUSE`], or until the group is to get another master.
async fn pause<M: Member, S: Servers>(context: &Context<M, S>, id: u32) -> Result<(), Lost> {
    let until = Instant::now() + REFUSED_PAUSE;
    loop {
        let applied = context.member.applied();
        let promotes = move |state: &pb::State| {
            state.groups.get(&id).is_none_or(|group| group.promotion.is_some())
        };
        let left = until.saturating_duration_since(Instant::now());
        if left.is_zero() || context.member.peek(promotes).await? {
            return Ok(());
        }
        context.member.applied_beyond(applied, left).await;
    }
}

/// Checks the progress of a sync and takes the next step. `None` while it is running. Otherwise its
/// failure, which is empty if it succeeded.
async fn turn<M: Member, S: Servers>(
    context: &Context<M, S>,
    running: &Running,
    attempt: &mut Attempt,
) -> Option<String> {
    match proceed(context, running, attempt).await {
        Ok(()) => return Some(String::new()),
        Err(Unfinished::Hopeless(failure)) => return Some(failure),
        Err(Unfinished::Trouble(failure)) => attempt.failure = failure,
        Err(Unfinished::Copying) => {}
    }
    let patience = if attempt.told { STUCK_AFTER } else { BEGIN_MAX };
    let stuck = attempt.since.elapsed() >= patience;
    stuck.then(|| format!("no progress for {patience:?}: {}", attempt.failure))
}

async fn proceed<M: Member, S: Servers>(
    context: &Context<M, S>,
    running: &Running,
    attempt: &mut Attempt,
) -> Result<(), Unfinished> {
    let Running { address, master, epoch, .. } = running;
    let seen = context.servers.look(address).await?;
    attempt.note(&seen);
    let of = context.servers.look(master).await?;
    if !of.is_master() {
        let why = format!("{master}, the group's master, follows {} itself", of.facts.master_addr);
        return Err(Unfinished::Hopeless(why));
    }
    if seen.is_linked_to(&of) {
        return Ok(());
    }
    if let Some(why) = kind::unreadable((address, &seen.facts), (master, &of.facts)) {
        return Err(Unfinished::Hopeless(format!("{why}. Upgrade it, then sync it again")));
    }
    if !of.let_in {
        return Err(Unfinished::Trouble(format!(
            "{master}, the group's master, was restarted, and its data is being compared"
        )));
    }
    let link = replication_address(master, &of).map_err(Unfinished::Hopeless)?;
    if attempt.told && !seen.is_master() && seen.facts.master_addr == link {
        return Err(Unfinished::Copying);
    }
    if seen.info("loading") == "1" {
        // It was restarted, and refuses everything until it has its old data.
        attempt.since = Instant::now();
        return Err(Unfinished::Trouble(format!("{address} is loading its data")));
    }
    if running.leads_elsewhere(&seen) {
        return Err(Unfinished::Hopeless(format!(
            "{address} has the data of group {}: correct the address, or remove the server and add \
             it again",
            seen.group
        )));
    }
    identity::ensure_single(context, address, &seen).await?;
    let held = context.servers.raise(master, Marks { fence: 0, order: *epoch }).await?;
    // Barriers may have written newer fences since the state was read.
    let now = context.member.look(|state| state.epoch).await.map_err(Doubt::Lost)?;
    let of_others = foreign(master, held, now);
    let of_others = of_others.or_else(|| foreign(address, seen.marks.unwrap_or_default(), now));
    if let Some(why) = of_others {
        return Err(Unfinished::Hopeless(why));
    }
    if running.run.is_none() && seen.is_master() {
        context.servers.forget_ticks(address).await?;
    }
    // The state was read just before, and said that this sync is running.
    context.servers.follow(address, Some(&link), Guard::AtMost(*epoch)).await?;
    attempt.told = true;
    Err(Unfinished::Copying)
}
