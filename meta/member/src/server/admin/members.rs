//! The members of the group: their list with progress, and membership changes.

use std::collections::BTreeMap;
use std::net::IpAddr;
use std::time::Duration;

use codis_proto::admin::v1 as api;
use codis_proto::meta::v1 as pb;
use codis_state::version::check_program;
use tokio::time::{Instant, sleep, timeout, timeout_at};
use tonic::{Code, Request, Status};

use crate::server::forward::{self, Route};
use crate::server::refused;
use crate::server::serving::Serving;
use crate::server::{admin, deadline};
use codis_raft::node::{Node, ReadError};
use codis_raft::{self as raft, Change, Refusal, Role};

/// How long a membership change may take if the caller sets no limit.
const MEMBERS_TIMEOUT: Duration = Duration::from_secs(10);

/// How long a new member without a vote may take to name its release. One that is refused answers
/// only after it has given up on reading from the leader.
const HELLO_TIMEOUT: Duration = Duration::from_secs(3);

/// How long it may take to record a change of the members in the history.
const RECORD_TIMEOUT: Duration = Duration::from_secs(2);

/// How often to check whether a change has taken effect.
const LOOK_INTERVAL: Duration = Duration::from_millis(50);

/// How long to retry a refused membership change. The reason may be another one that is still
/// running.
const REFUSED_TIMEOUT: Duration = Duration::from_secs(2);

/// How long to wait for a leadership transfer before it is requested again.
const TRANSFER_RETRY: Duration = Duration::from_secs(2);

pub(super) async fn list(
    serving: &Serving,
    _: Request<api::GetMembersRequest>,
) -> Result<api::Members, Status> {
    let versions = serving.node.read_stale(|state| versions(state.data())).await?;
    Ok(members(&serving.node.status().await?, &versions))
}

/// The program version of each member, as reported at its last start.
pub(super) fn versions(data: &pb::State) -> BTreeMap<u64, String> {
    data.members_seen.iter().map(|(id, seen)| (*id, seen.version.clone())).collect()
}

/// The members, as seen by the member with this status.
pub(super) fn members(status: &raft::Status, versions: &BTreeMap<u64, String>) -> api::Members {
    let ids = status.voters.iter().chain(&status.learners);
    let mut members: Vec<api::Member> = ids.map(|id| member(status, *id, versions)).collect();
    // A member that is not in the group (any more, or yet) still reports itself.
    if !members.iter().any(|member| member.id == status.id) {
        members.push(member(status, status.id, versions));
    }
    members.sort_by_key(|member| member.id);
    api::Members {
        group: status.group,
        leader: status.leader,
        term: status.term,
        commit_index: status.committed,
        members,
    }
}

fn member(status: &raft::Status, id: u64, versions: &BTreeMap<u64, String>) -> api::Member {
    let progress = status.progress.get(&id);
    let role = if id == status.id {
        role_name(status.role)
    } else if id == status.leader {
        "leader"
    } else if status.learners.contains(&id) {
        "learner"
    } else if progress.is_some() {
        "follower"
    } else {
        ""
    };
    let member = api::Member {
        id,
        addr: status.addresses.get(&id).cloned().unwrap_or_default(),
        role: role.to_owned(),
        active: progress.is_some_and(|progress| progress.active),
        matched: progress.map_or(0, |progress| progress.matched),
        version: versions.get(&id).cloned().unwrap_or_default(),
        ..api::Member::default()
    };
    if id != status.id {
        return member;
    }
    api::Member {
        active: status.fault.is_none(),
        matched: status.last_index,
        fault: status.fault.as_ref().map(ToString::to_string).unwrap_or_default(),
        applied: status.applied,
        image_index: status.image_index,
        first_index: status.first_index,
        ..member
    }
}

/// Raft's name for the role of a member.
pub(in crate::server) fn role_name(role: Role) -> &'static str {
    match role {
        Role::Leader => "leader",
        Role::Follower => "follower",
        Role::Candidate => "candidate",
        Role::Learner => "learner",
    }
}

/// Adds a member, and waits for its vote if the caller asks for that.
pub(super) async fn add(
    serving: &Serving,
    request: Request<api::AddMemberRequest>,
) -> Result<api::Members, Status> {
    let to_take = deadline::of_change(request.metadata());
    let mut deadline = deadline::within(request.metadata(), MEMBERS_TIMEOUT);
    let has_deadline = request.metadata().contains_key("grpc-timeout");
    let api::AddMemberRequest { id, addr, wait_ms, call } = request.into_inner();
    let address = codis_state::canonical_address(&addr).map_err(refused::by_rule)?;
    admin::change::request_id(&call.clone().unwrap_or_default())?;
    let node = &serving.node;
    check_addition(&node.status().await?, id, &address)?;
    let is_in = |status: &raft::Status| status.addresses.contains_key(&id);
    let added = pb::MemberChange { id, address: address.clone() };
    let is_new = !is_in(&node.status().await?);
    change(node, Change::AddLearner { id, address }, is_in, to_take).await?;
    if is_new {
        record(node, call, added).await?;
    }
    let has_vote = |status: &raft::Status| status.voters.contains(&id);
    if wait_ms > 0 {
        let wait = Instant::now() + Duration::from_millis(wait_ms);
        deadline = if has_deadline { wait.min(deadline) } else { wait };
        if !seen(node, has_vote, deadline).await? {
            if let Ok(Some(reply)) = timeout(HELLO_TIMEOUT, serving.peers.hello(id)).await {
                let agreed = node.standing().borrow().version;
                check_program(&format!("the new member {id}"), reply.version_max, agreed)
                    .map_err(Status::aborted)?;
            }
            // This code is final, so that clients do not repeat the call.
            return Err(Status::aborted(format!(
                "member {id} was added but has no vote yet, because {}: it gets one automatically \
                 once it has caught up",
                why_no_vote(&node.status().await?, id)
            )));
        }
    }
    list(serving, Request::new(api::GetMembersRequest::default())).await
}

/// Records a change of the members in the history.
async fn record(
    node: &Node,
    call: Option<api::Call>,
    change: pb::MemberChange,
) -> Result<(), Status> {
    let call = call.unwrap_or_default();
    let (operator, id) = (admin::change::operator(&call), admin::change::request_id(&call)?);
    let change = pb::command::Change::MemberChange(change);
    let deadline = Instant::now() + RECORD_TIMEOUT;
    if let Err(error) = node.change_for(&operator, id, 0, change, deadline).await {
        tracing::warn!("the history will lack a change of the members: {error}");
    }
    Ok(())
}

/// Checks whether a member may be added with this id and address.
fn check_addition(status: &raft::Status, id: u64, address: &str) -> Result<(), Status> {
    if id == 0 {
        return Err(Status::invalid_argument("a member's id must be 1 or more"));
    }
    match status.addresses.get(&id) {
        // The same member again: this is a retry.
        Some(known) if known == address => return Ok(()),
        Some(known) => {
            return Err(Status::already_exists(format!(
                "member {id} is already in the group, at {known}: choose another id, or remove it \
                 first"
            )));
        }
        None => {}
    }
    if let Some((other, _)) = status.addresses.iter().find(|(_, known)| *known == address) {
        return Err(Status::already_exists(format!(
            "{address} is the address of member {other}: remove that member first, or correct the \
             address"
        )));
    }
    if ip_of(address).is_some_and(|ip| ip.is_unspecified()) {
        return Err(Status::invalid_argument(format!(
            "{address} means every address of its machine: give the address that the other members \
             can reach"
        )));
    }
    check_reach(status, address)
}

/// Checks that either all members are on one machine, or none has an address that only its own
/// machine can reach. Otherwise the group could lose its leader for good as soon as the new member
/// has a vote.
fn check_reach(status: &raft::Status, address: &str) -> Result<(), Status> {
    let local = is_local(address);
    let apart = status.addresses.iter().find(|(_, known)| is_local(known) != local);
    let Some((other, known)) = apart else { return Ok(()) };
    if local {
        return Err(Status::invalid_argument(format!(
            "{address} can be reached from its own machine only, but there is a member at {known}: \
             give the address that the other member can reach"
        )));
    }
    let first = if status.addresses.len() > 1 { "remove the other members, " } else { "" };
    Err(Status::failed_precondition(format!(
        "member {other} is in the group with the address {known}, which only its own machine can \
         reach: {first}set its host_admin to an address that the new member can reach, and restart \
         it"
    )))
}

/// Whether only its own machine can reach the address.
fn is_local(address: &str) -> bool {
    address.starts_with("localhost:") || ip_of(address).is_some_and(|ip| ip.is_loopback())
}

fn ip_of(address: &str) -> Option<IpAddr> {
    let (host, _) = address.rsplit_once(':')?;
    host.trim_matches(['[', ']']).parse().ok()
}

fn why_no_vote(status: &raft::Status, id: u64) -> String {
    match status.progress.get(&id) {
        Some(progress) if progress.active => {
            format!("it is {} entries behind", status.last_index.saturating_sub(progress.matched))
        }
        _ => "it does not answer".to_owned(),
    }
}

/// Removes a member. The leader transfers its leadership before it is removed.
pub(super) async fn remove(
    serving: &Serving,
    request: Request<api::RemoveMemberRequest>,
) -> Result<api::Members, Status> {
    let deadline = deadline::within(request.metadata(), MEMBERS_TIMEOUT);
    let api::RemoveMemberRequest { id, call } = request.into_inner();
    admin::change::request_id(&call.clone().unwrap_or_default())?;
    let node = &serving.node;
    let status = node.status().await?;
    if !status.voters.contains(&id) && !status.learners.contains(&id) {
        return Err(no_member(id));
    }
    let is_out =
        |status: &raft::Status| !status.voters.contains(&id) && !status.learners.contains(&id);
    if id == node.id() {
        let to = successor(&status).ok_or_else(|| {
            Status::failed_precondition(format!(
                "member {id} is the leader, and no other voting member answers: start or add one \
                 first"
            ))
        })?;
        hand_over(node, to, deadline).await?;
        return removed_by_successor(serving, api::RemoveMemberRequest { id, call }, deadline)
            .await;
    }
    change(node, Change::Remove { id }, is_out, deadline).await?;
    record(node, call, pb::MemberChange { id, address: String::new() }).await?;
    listed_by_leader(serving).await
}

/// Lets the new leader remove this member and record that. It may need a moment until it serves.
async fn removed_by_successor(
    serving: &Serving,
    remove: api::RemoveMemberRequest,
    deadline: Instant,
) -> Result<api::Members, Status> {
    let mut is_repeated = false;
    loop {
        let mut request = Request::new(remove.clone());
        request.set_timeout(deadline.saturating_duration_since(Instant::now()));
        let removed = match forward::route(serving, request) {
            Ok(Route::Leader(mut leader, request)) => {
                forward::reply(serving.node.standing(), leader.remove_member(request)).await
            }
            Ok(Route::Here(_)) => Err(Refusal::NoLeader.into()),
            Err(status) => Err(status),
        };
        match removed {
            Ok(members) => return Ok(members.into_inner()),
            Err(status) if status.code() == Code::NotFound && is_repeated => {
                return listed_by_leader(serving).await;
            }
            Err(status) if status.code() == Code::Unavailable && Instant::now() < deadline => {
                is_repeated = true;
                sleep(LOOK_INTERVAL).await;
            }
            Err(status) => return Err(status),
        }
    }
}

fn no_member(id: u64) -> Status {
    Status::not_found(format!("there is no member {id} in the group: see the list of members"))
}

/// The best member to take over: the one that responds and lacks the fewest log entries.
fn successor(status: &raft::Status) -> Option<u64> {
    let voters = status.voters.iter().filter_map(|id| Some((id, status.progress.get(id)?)));
    let answering = voters.filter(|(_, progress)| progress.active);
    answering.max_by_key(|(_, progress)| progress.matched).map(|(id, _)| *id)
}

/// Transfers the leadership, and returns once the new leader is known here.
pub(super) async fn transfer(
    serving: &Serving,
    request: Request<api::TransferLeadershipRequest>,
) -> Result<api::Members, Status> {
    let deadline = deadline::within(request.metadata(), MEMBERS_TIMEOUT);
    let to = request.into_inner().to;
    let status = serving.node.status().await?;
    if !status.voters.contains(&to) && !status.learners.contains(&to) {
        return Err(no_member(to));
    }
    hand_over(&serving.node, to, deadline).await?;
    listed_by_leader(serving).await
}

async fn hand_over(node: &Node, to: u64, deadline: Instant) -> Result<(), Status> {
    loop {
        match node.transfer_leadership(to).await {
            Err(ReadError::Refused(Refusal::NoLeader | Refusal::Busy))
                if Instant::now() < deadline =>
            {
                sleep(LOOK_INTERVAL).await;
                continue;
            }
            asked => asked?,
        }
        // Repeat the request if it had no effect: it may have been lost.
        let until = deadline.min(Instant::now() + TRANSFER_RETRY);
        let mut standing = node.standing();
        let leads = standing.wait_for(|standing| standing.leader == to);
        if timeout_at(until, leads).await.is_ok() {
            return Ok(());
        }
        if Instant::now() >= deadline {
            // This code is final, so that clients do not repeat the call.
            return Err(Status::aborted(format!(
                "member {to} did not take over the leadership in time: check that it responds and \
                 has caught up"
            )));
        }
    }
}

/// Makes a membership change and waits until it is visible here.
async fn change(
    node: &Node,
    change: Change,
    is_made: impl Fn(&raft::Status) -> bool,
    deadline: Instant,
) -> Result<(), Status> {
    let refused_until = deadline.min(Instant::now() + REFUSED_TIMEOUT);
    // The outcome of an attempt is not always known, but the members show whether the change was
    // made.
    while !is_made(&node.status().await?) {
        let refusal = match node.change_members(vec![change.clone()]).await {
            Ok(_) if seen(node, &is_made, deadline).await? => return Ok(()),
            Ok(_) => return Err(Refusal::NoLeader.into()),
            Err(ReadError::Gone(gone)) => return Err(gone.into()),
            Err(ReadError::Refused(refusal)) => refusal,
        };
        let until =
            if matches!(refusal, Refusal::Membership(_)) { refused_until } else { deadline };
        if Instant::now() >= until {
            return Err(refusal.into());
        }
        sleep(LOOK_INTERVAL).await;
    }
    Ok(())
}

/// Waits until the members meet a condition. Returns `false` if they do not by `deadline`.
async fn seen(
    node: &Node,
    what: impl Fn(&raft::Status) -> bool,
    deadline: Instant,
) -> Result<bool, Status> {
    while !what(&node.status().await?) {
        if Instant::now() >= deadline {
            return Ok(false);
        }
        sleep(LOOK_INTERVAL).await;
    }
    Ok(true)
}

/// The members as seen by the leader, which may have changed by now.
async fn listed_by_leader(serving: &Serving) -> Result<api::Members, Status> {
    match forward::route(serving, Request::new(api::GetMembersRequest::default()))? {
        Route::Here(request) => list(serving, request).await,
        Route::Leader(mut leader, request) => {
            let answer = forward::reply(serving.node.standing(), leader.get_members(request));
            Ok(answer.await?.into_inner())
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    fn status(addresses: &[(u64, &str)]) -> raft::Status {
        raft::Status {
            id: 1,
            group: 7,
            role: Role::Leader,
            leader: 1,
            term: 3,
            committed: 90,
            applied: 90,
            first_index: 1,
            last_index: 90,
            image_index: 1,
            voters: addresses.iter().map(|(id, _)| *id).collect(),
            learners: Vec::new(),
            joint: false,
            addresses: addresses.iter().map(|(id, at)| (*id, (*at).to_owned())).collect(),
            progress: addresses
                .iter()
                .filter(|(id, _)| *id != 1)
                .map(|(id, _)| {
                    (*id, raft::Progress { matched: 90 - id, active: *id != 3, heard: 0 })
                })
                .collect(),
            fault: None,
        }
    }

    #[test]
    fn an_address_that_the_others_cannot_reach_is_refused() {
        let group = status(&[(1, "10.0.0.1:1"), (2, "10.0.0.2:1")]);
        let refused = |id, address| {
            check_addition(&group, id, address).map_err(|status| status.message().to_owned())
        };
        assert_eq!(refused(3, "10.0.0.3:1"), Ok(()));
        assert_eq!(refused(3, "meta-3.example:1"), Ok(()));
        assert_eq!(refused(2, "10.0.0.2:1"), Ok(()), "a retry");
        for (id, address, words) in [
            (0, "10.0.0.3:1", "1 or more"),
            (2, "10.0.0.3:1", "already in the group, at 10.0.0.2:1"),
            (3, "10.0.0.2:1", "the address of member 2"),
            (3, "0.0.0.0:1", "every address of its machine"),
            (3, "[::]:1", "every address of its machine"),
            (3, "127.0.0.1:1", "there is a member at 10.0.0.1:1"),
        ] {
            let said = refused(id, address).expect_err(address);
            assert!(said.contains(words), "{said}");
        }
        let alone = status(&[(1, "127.0.0.1:1")]);
        assert!(check_addition(&alone, 2, "127.0.0.1:2").is_ok(), "all on one machine");
    }

    #[test]
    fn a_remote_member_is_refused_while_another_has_only_a_loopback_address() {
        for (known, words) in [
            (&[(1, "127.0.0.1:1")][..], "reach: set its host_admin"),
            (&[(1, "localhost:1"), (2, "127.0.0.1:2")][..], "reach: remove the other members, set"),
        ] {
            for address in ["10.0.0.3:1", "meta-3.example:1"] {
                let refused = check_addition(&status(known), 3, address).expect_err(address);
                assert!(refused.message().contains(words), "{}", refused.message());
            }
        }
    }

    #[test]
    fn the_leader_hands_over_to_the_responsive_member_that_lags_least() {
        assert_eq!(successor(&status(&[(1, "a:1"), (2, "b:1"), (3, "c:1"), (4, "d:1")])), Some(2));
        assert_eq!(successor(&status(&[(1, "a:1"), (3, "c:1")])), None);
    }

    #[test]
    fn members_are_listed_with_what_the_leader_knows_of_them() {
        let members = members(&status(&[(1, "a:1"), (2, "b:1"), (3, "c:1")]), &BTreeMap::new());
        let rows: Vec<_> = members
            .members
            .iter()
            .map(|one| (one.id, one.role.as_str(), one.active, one.matched))
            .collect();
        let expected =
            [(1, "leader", true, 90), (2, "follower", true, 88), (3, "follower", false, 87)];
        assert_eq!(rows, expected);
    }
}
