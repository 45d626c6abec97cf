//! Ensures that a server is not also in the groups under another address, before it loses its data.
//!
//! `codis_state::identity` decides what follows if two addresses lead to one server. It uses the
//! run ids in the state, which may be a second old, while a name may lead to another server by now.
//! So every server is polled again here. That is conclusive if the server is in the same run before
//! and after: any other address that leads to it has reported that run id meanwhile. Servers that
//! are looked at together share a poll.

use codis_problems::{Reason, reason};
use codis_proto::meta::v1 as pb;
use codis_state::identity;

use crate::Context;
use crate::leader::member::{Lost, Member};
use crate::poll;
use crate::server::{Masters, ServerError, Servers};

/// Why a server may also be in the groups under another address.
#[derive(Debug, Clone, PartialEq, Eq, thiserror::Error)]
#[error("{}", Reason::from(self))]
pub(crate) enum Doubt {
    /// See [`Lost`].
    Lost(#[from] Lost),
    /// It is unknown at the moment.
    Passing(Reason),
    /// It is in the groups under another address.
    Twin(Reason),
}

impl From<&Doubt> for Reason {
    fn from(doubt: &Doubt) -> Reason {
        match doubt {
            Doubt::Lost(_) => reason!(NotLeader {}),
            Doubt::Passing(reason) | Doubt::Twin(reason) => reason.clone(),
        }
    }
}

/// Ensures that the server at `address`, which has just reported `run_id`, has no other address in
/// the groups. Returns its newest record; `None` if it has been removed.
pub(crate) async fn ensure_single<M: Member, S: Masters>(
    context: &Context<M, S>,
    address: &str,
    run_id: &str,
) -> Result<Option<pb::Server>, Doubt> {
    poll::now(context).await?;
    same_run(context, address, run_id).await?;
    let own = address.to_owned();
    let record = context.member.read_linearizable(move |state| {
        let twins = identity::twins(state);
        let found = twins.iter().find(|twins| twins.servers.iter().any(|(_, one)| *one == own));
        let mut servers = state.groups.values().flat_map(|group| &group.servers);
        let record = servers.find(|server| server.address == own).cloned();
        found.map_or(Ok(record), |twins| Err(Doubt::Twin(twins.problem().into())))
    });
    record.await?
}

/// Refuses a server that was restarted since it reported `run_id`, or whose name now leads to
/// another server.
pub(crate) async fn same_run<M: Member, S: Servers>(
    context: &Context<M, S>,
    address: &str,
    run_id: &str,
) -> Result<(), Doubt> {
    let now = context.servers.observe(address).await;
    let now = now.map_err(|error| Doubt::Passing(Reason::from(&error)))?;
    if now.stored_run_id() == run_id {
        return Ok(());
    }
    Err(Doubt::Passing(reason!(RestartedMeanwhile { server: address })))
}

/// Cuts a replica of `group` off from its master. Leaves a server of another group alone.
pub(crate) async fn cut_off<M, S: Masters>(
    context: &Context<M, S>,
    group: u32,
    address: &str,
) -> Result<(), ServerError> {
    if context.servers.observe(address).await.is_ok_and(|seen| seen.is_of_another(group)) {
        return Ok(());
    }
    context.servers.cut_off(address).await
}
