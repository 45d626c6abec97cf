//! Checks of a server before it is added to a group.

use codis_conventions::shell::word;
use codis_problems::{Problem, Reason, problem};
use codis_proto::meta::v1 as pb;
use codis_state::{identity, pairing};

use crate::failover::decide::roles::foreign;
use crate::failover::inquiry;
use crate::leader::member::Member;
use crate::poll;
use crate::redis::config_file;
use crate::redis::servers::RedisServers;
use crate::server::identity::same_run;
use crate::server::problems::remarks_on;
use crate::server::versions;
use crate::server::{Marks, Masters, Observation, Servers};
use crate::{Context, OperationError, OperationResult, Unfit};

/// The default number of databases of a server.
const DATABASES: u32 = 16;

/// A server that can be added to its group.
#[derive(Debug, Clone, Default, PartialEq)]
pub struct Fit {
    /// Hints for the operator.
    pub notes: Vec<Problem>,
    /// The run id of its process. Empty if the server was not checked, because the state already
    /// has the answer.
    pub run_id: String,
}

/// The part of the state that concerns the server's new group.
struct NewGroup {
    master: Option<String>,
    epoch: u64,
    is_standby: bool,
}

/// See [`crate::Operations::check_new_server`].
pub(crate) async fn new_server<M: Member>(
    context: &Context<M, RedisServers>,
    gid: u32,
    addr: &str,
) -> OperationResult<Fit> {
    let address = addr.to_owned();
    let place = context.member.read_linearizable(move |state| place(state, gid, &address)).await?;
    let Some(NewGroup { master, epoch, is_standby }) = place else {
        // The state itself has the answer: a refusal, or for a retry the result of the first
        // attempt.
        return Ok(Fit::default());
    };
    let (seen, of_commands) = match examine(&context.servers, addr, gid).await {
        Err(OperationError::Server(error)) => return Err(OperationError::Unreachable(error)),
        examined => examined?,
    };
    refuse_known(context, addr, &seen).await?;
    let databases = context.servers.databases(addr).await?;
    let notes = match master {
        None => first(addr, gid, &seen, databases, epoch)?,
        Some(master) => further(context, addr, &seen, databases, (&master, is_standby)).await?,
    };
    let notes = notes.into_iter().chain(remarks_on(addr, gid, &seen.findings)).chain(of_commands);
    let notes = notes.chain(rewrite(&context.servers, addr, &seen).await).collect();
    Ok(Fit { notes, run_id: seen.stored_run_id().to_owned() })
}

/// Reads a server that is to join, after its repairs. Also returns the guarantees that it loses for
/// lack of commands.
pub(super) async fn examine(
    servers: &RedisServers,
    addr: &str,
    gid: u32,
) -> OperationResult<(Observation, Vec<Problem>)> {
    let notes = match servers.check_commands(addr).await {
        // A repair may let the leader log in.
        Err(error) => {
            inquiry::repaired(servers, addr, Err(error)).await?;
            servers.check_commands(addr).await??
        }
        Ok(checked) => checked?,
    };
    let seen = inquiry::poll(servers, addr).await?;
    refuse_unfit(addr, gid, &seen)?;
    Ok((seen, notes))
}

/// What is going to happen to the file of a replica, see [`config_file`].
async fn rewrite(servers: &RedisServers, server: &str, seen: &Observation) -> Option<Problem> {
    let file = seen.info.process.config_file.as_ref().filter(|_| !seen.is_master())?;
    let hazard =
        servers.call(server, "ACL USERS", async |mut it| config_file::hazard(&mut it).await);
    Some(match hazard.await.ok()? {
        Some(reason) => problem!(FileNotRewritten { server, file, reason }),
        None => problem!(FileWillBeRewritten { server, file }),
    })
}

/// `None` if the group does not exist, or the server is already in a group.
fn place(state: &pb::State, gid: u32, addr: &str) -> Option<NewGroup> {
    let mut servers = state.groups.values().flat_map(|group| &group.servers);
    if servers.any(|server| server.address == addr) {
        return None;
    }
    let master = state.groups.get(&gid)?.servers.first();
    let (master, is_standby) = (master.map(|it| it.address.clone()), pairing::is_standby(state));
    Some(NewGroup { master, epoch: state.epoch, is_standby })
}

fn refuse_unfit(addr: &str, gid: u32, seen: &Observation) -> Result<(), Unfit> {
    versions::refuse_unsupported(addr, seen)?;
    if seen.is_loading() || seen.marks.is_none() {
        return Err(Unfit::Loading(addr.to_owned()));
    }
    seen.without_client(addr, gid).map_or(Ok(()), |problem| Err(problem.into()))
}

/// Refuses a server that is already in a group under another address. All known servers are polled
/// for this. The state has the last word, because another call may be adding the same server now.
pub(crate) async fn refuse_known<M: Member, S: Masters>(
    context: &Context<M, S>,
    addr: &str,
    seen: &Observation,
) -> OperationResult<()> {
    poll::now(context).await?;
    same_run(context, addr, seen.stored_run_id()).await.map_err(|doubt| Reason::from(&doubt))?;
    let (address, run_id) = (addr.to_owned(), seen.stored_run_id().to_owned());
    let known = move |state: &pb::State| identity::refuse_known(state, &address, &run_id);
    let known = context.member.read_linearizable(known).await?;
    known.map_err(|refusal| Reason::quote(refusal.message).into())
}

fn first(
    addr: &str,
    gid: u32,
    seen: &Observation,
    databases: Option<u32>,
    epoch: u64,
) -> Result<Vec<Problem>, Unfit> {
    if !seen.is_master() {
        let follows = seen.master().unwrap_or_default();
        return Err(Unfit::FirstIsReplica { server: addr.to_owned(), follows });
    }
    if let Some(problem) = foreign(addr, gid, seen.marks.unwrap_or_default(), epoch) {
        return Err(problem.into());
    }
    let few =
        |count: u32| problem!(FewDatabases { server: addr, count, last: count.saturating_sub(1) });
    let few = databases.filter(|count| *count < DATABASES).map(few);
    Ok(versions::note_of_age(addr, seen).into_iter().chain(few).collect())
}

async fn further<M: Member, S: Servers>(
    context: &Context<M, S>,
    addr: &str,
    seen: &Observation,
    databases: Option<u32>,
    (master, is_standby): (&str, bool),
) -> Result<Vec<Problem>, Unfit> {
    // The master may be down, which may be the reason why a server is added.
    let of = context.servers.observe(master).await.ok();
    let unreadable = |of: &Observation| versions::unreadable((addr, seen), (master, of));
    if let Some(why) = of.as_ref().and_then(unreadable) {
        return Err(Unfit::OlderThanMaster(why));
    }
    refuse_fewer_databases(context, addr, databases, master).await?;
    let is_newer = of.as_ref().is_some_and(|of| !versions::can_follow(of, seen));
    let newer = is_newer.then(|| problem!(ServerNewer { server: addr, master }));
    if is_standby && (seen.is_master() || seen.labels[1].is_some()) {
        // The leader makes it follow, or `status` says why not.
        return Ok(Vec::from_iter(newer));
    }
    Ok(role_notes(addr, seen, (master, of.as_ref()))?.into_iter().chain(newer).collect())
}

/// What is to be done to make a further server a replica of `master`, whose answer is `of`.
fn role_notes(
    addr: &str,
    seen: &Observation,
    (master, of): (&str, Option<&Observation>),
) -> Result<Vec<Problem>, Unfit> {
    let quoted = word(addr);
    if seen.is_master() {
        let keys = seen.keys_of_clients();
        return Ok(vec![problem!(NewReplicaIsMaster { server: addr, keys, quoted, master })]);
    }
    let linked = of.is_some_and(|of| seen.is_linked_to(of));
    if linked {
        return Ok(Vec::new());
    }
    let follows = seen.master().unwrap_or_default();
    if follows != master {
        let (server, master) = (addr.to_owned(), master.to_owned());
        return Err(Unfit::FollowsAnother { server, follows, master });
    }
    Ok(vec![problem!(NewReplicaDisconnected { server: addr, master, quoted })])
}

/// A replica with fewer databases than its master would fail at the first key of a database that it
/// lacks.
async fn refuse_fewer_databases<M: Member, S: Servers>(
    context: &Context<M, S>,
    addr: &str,
    databases: Option<u32>,
    master: &str,
) -> Result<(), Unfit> {
    let wanted = context.servers.databases(master).await.ok().flatten();
    match (databases, wanted) {
        (Some(has), Some(wanted)) if has < wanted => {
            Err(Unfit::FewerDatabases { server: addr.into(), has, master: master.into(), wanted })
        }
        _ => Ok(()),
    }
}

/// See [`crate::Operations::prepare_master`].
pub(crate) async fn prepare_master<M: Member, S: Servers>(
    context: &Context<M, S>,
    addr: &str,
) -> OperationResult<()> {
    let address = addr.to_owned();
    let marks = context.member.read_linearizable(move |state| {
        let is_it = |group: &&pb::Group| {
            group.servers.first().is_some_and(|server| server.address == address)
        };
        let promoting =
            state.groups.values().find(is_it).is_some_and(|group| group.promotion.is_some());
        // While a promotion runs, the order on its servers belongs to that promotion.
        let order = if promoting { 0 } else { state.epoch };
        Marks { fence: state.fence_epoch, order }
    });
    let raised = context.servers.raise(addr, marks.await?).await;
    raised.map(drop).map_err(|error| OperationError::NotFenced(addr.to_owned(), error))
}
