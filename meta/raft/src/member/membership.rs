//! Changes of the group's members.
//!
//! A new member joins as a learner: it receives the log, but does not vote. Once it has caught up,
//! it can be promoted. A proposal may contain several changes, so that a member can be replaced in
//! one step. Raft then enters a joint configuration, and leaves it by itself.

use raft::eraftpb::{ConfChangeSingle, ConfChangeType, ConfChangeV2, ConfState};

use super::super::message::{DecodeError, Decoder, Encoder};
use super::super::proposal::{Change, Refusal};
use super::image::Addresses;
use super::outcome::Progress;
use crate::nesting;

/// The maximum number of members of a group, and of changes in one proposal.
const MEMBERS_MAX: usize = 64;

/// The maximum length of a member's address, in bytes.
const ADDRESS_BYTES_MAX: usize = 256;

/// What the leader knows when it checks a change.
pub(super) struct Situation<'a> {
    pub(super) leader: u64,
    pub(super) members: &'a ConfState,
    /// An earlier change has not been applied yet.
    pub(super) change_pending: bool,
    pub(super) committed: u64,
    /// How many entries a learner may lack when it is promoted.
    pub(super) promotion_lag_max: u64,
    pub(super) progress: &'a std::collections::BTreeMap<u64, Progress>,
}

/// Checks changes and converts them to Raft's format.
///
/// # Errors
///
/// [`Refusal::Membership`], with a reason that tells the operator what to do.
pub(super) fn judge(
    changes: &[Change],
    situation: &Situation<'_>,
) -> Result<ConfChangeV2, Refusal> {
    let refuse = |reason: String| Err(Refusal::Membership(reason));
    let members = situation.members;
    if situation.change_pending || !members.voters_outgoing.is_empty() {
        return refuse(
            "another change of members is in progress: wait until it has finished".to_owned(),
        );
    }
    if changes.is_empty() {
        return refuse("this change of members is empty".to_owned());
    }
    if members.voters.len() + members.learners.len() + changes.len() > MEMBERS_MAX {
        return refuse(format!("a group has at most {MEMBERS_MAX} members: remove some first"));
    }
    let mut named = Vec::new();
    let mut voters = members.voters.clone();
    for change in changes {
        let id = change.id();
        if id == 0 || named.contains(&id) {
            return refuse(format!(
                "member id {id} cannot be used here: ids are 1 and up, each once in a change"
            ));
        }
        named.push(id);
        let (is_voter, is_learner) = (members.voters.contains(&id), members.learners.contains(&id));
        match change {
            Change::AddLearner { .. } if is_voter || is_learner => {
                return refuse(format!(
                    "member {id} is already in the group: choose another id or remove it first"
                ));
            }
            Change::AddLearner { address, .. } if address.len() > ADDRESS_BYTES_MAX => {
                return refuse(format!(
                    "the address of member {id} is longer than {ADDRESS_BYTES_MAX} bytes"
                ));
            }
            Change::AddLearner { .. } => {}
            Change::Promote { .. } if is_voter => {
                return refuse(format!("member {id} already has a vote"));
            }
            Change::Promote { .. } if !is_learner => {
                return refuse(format!("member {id} is not in the group: add it first"));
            }
            Change::Promote { .. } => {
                let progress = situation.progress.get(&id);
                let lag = progress.map_or(situation.committed, |progress| {
                    situation.committed.saturating_sub(progress.matched)
                });
                if !progress.is_some_and(|progress| progress.active) {
                    return refuse(format!(
                        "member {id} does not answer: start it before it gets a vote"
                    ));
                }
                if lag > situation.promotion_lag_max {
                    return refuse(format!(
                        "member {id} is still {lag} entries behind: wait until it has caught up"
                    ));
                }
                voters.push(id);
            }
            Change::Remove { .. } if !is_voter && !is_learner => {
                return refuse(format!("member {id} is not in the group"));
            }
            Change::Remove { .. } if id == situation.leader => {
                return refuse(format!(
                    "member {id} is the leader: transfer leadership to another member first"
                ));
            }
            Change::Remove { .. } => voters.retain(|voter| *voter != id),
        }
    }
    let answering = |id: &&u64| {
        **id == situation.leader
            || situation.progress.get(id).is_some_and(|progress| progress.active)
    };
    let active = voters.iter().filter(answering).count();
    if active <= voters.len() / 2 {
        return refuse(format!(
            "only {active} of the {} members that would vote answer, which is no majority: start \
             or remove those that are down first",
            voters.len()
        ));
    }
    Ok(conf_change(changes))
}

fn conf_change(changes: &[Change]) -> ConfChangeV2 {
    let mut conf_change = ConfChangeV2::default();
    let mut addresses = Encoder::default();
    for change in changes {
        let kind = match change {
            Change::AddLearner { id, address } => {
                addresses.u64(*id);
                addresses.sized(address.as_bytes());
                ConfChangeType::AddLearnerNode
            }
            Change::Promote { .. } => ConfChangeType::AddNode,
            Change::Remove { .. } => ConfChangeType::RemoveNode,
        };
        let mut single = ConfChangeSingle { node_id: change.id(), ..ConfChangeSingle::default() };
        single.set_change_type(kind);
        conf_change.mut_changes().push(single);
    }
    conf_change.context = addresses.bytes.into();
    conf_change
}

/// Decodes a change of members from the log, with the addresses that it adds.
///
/// # Errors
///
/// It is not a change that [`judge`] creates.
pub(super) fn read(data: &[u8]) -> Result<(ConfChangeV2, Addresses), String> {
    let change =
        nesting::decode::<nesting::OfConfChange, ConfChangeV2>(data).ok_or("it is damaged")?;
    if change.changes.len() > MEMBERS_MAX || change.changes.iter().any(|one| one.node_id == 0) {
        return Err("it names too many members, or one without an id".to_owned());
    }
    let mut addresses = Addresses::new();
    let mut input = Decoder { bytes: &change.context };
    while !input.bytes.is_empty() {
        let (id, address) = input
            .u64()
            .and_then(|id| Ok((id, input.text()?)))
            .map_err(|error: DecodeError| error.to_string())?;
        addresses.insert(id, address);
    }
    Ok((change, addresses))
}

/// Whether a configuration can be the result of valid changes. The Raft library panics on others.
pub(super) fn is_sound(members: &ConfState) -> bool {
    let ConfState { voters, learners, voters_outgoing, learners_next, auto_leave, .. } = members;
    let lists: [&[u64]; 4] = [voters, learners, voters_outgoing, learners_next];
    let apart = |one: &[u64], other: &[u64]| one.iter().all(|id| !other.contains(id));
    let is_list = |ids: &&[u64]| {
        let once = |(at, id): (usize, &u64)| *id != 0 && !ids[..at].contains(id);
        ids.len() <= MEMBERS_MAX && ids.iter().enumerate().all(once)
    };
    let joint = !voters_outgoing.is_empty();
    lists.iter().all(is_list)
        && !voters.is_empty()
        && apart(learners, voters)
        && apart(learners, voters_outgoing)
        && apart(learners_next, voters)
        && learners_next.iter().all(|id| voters_outgoing.contains(id))
        && (joint || !auto_leave)
}

/// Whether `id` is a member in any role.
pub(super) fn is_member(members: &ConfState, id: u64) -> bool {
    [&members.voters, &members.learners, &members.voters_outgoing, &members.learners_next]
        .into_iter()
        .any(|ids| ids.contains(&id))
}

impl Change {
    /// The member that it concerns.
    pub fn id(&self) -> u64 {
        match self {
            Change::AddLearner { id, .. } | Change::Promote { id } | Change::Remove { id } => *id,
        }
    }
}

#[cfg(test)]
mod tests {
    use std::collections::BTreeMap;

    use super::*;
    use protobuf::Message as _;

    /// Checks changes in a group with voters 1, 2 and 3 and learner 4, led by 1. The members in
    /// `down` do not answer.
    fn judged(changes: &[Change], down: &[u64], learner_at: u64) -> Result<ConfChangeV2, String> {
        let members =
            ConfState { voters: vec![1, 2, 3], learners: vec![4], ..ConfState::default() };
        let progress: BTreeMap<u64, Progress> = [(2, 100), (3, 100), (4, learner_at)]
            .map(|(id, matched)| (id, Progress { matched, active: !down.contains(&id), heard: 0 }))
            .into();
        let situation = Situation {
            leader: 1,
            members: &members,
            change_pending: false,
            committed: 100,
            promotion_lag_max: 10,
            progress: &progress,
        };
        judge(changes, &situation).map_err(|refusal| refusal.to_string())
    }

    #[test]
    fn a_learner_gets_its_vote_only_when_it_has_caught_up() {
        assert!(judged(&[Change::Promote { id: 4 }], &[], 90).is_ok());
        assert_eq!(
            judged(&[Change::Promote { id: 4 }], &[], 89),
            Err("member 4 is still 11 entries behind: wait until it has caught up".to_owned())
        );
        assert!(judged(&[Change::Promote { id: 4 }], &[4], 100).is_err());
    }

    #[test]
    fn a_removal_that_leaves_no_majority_is_refused() {
        assert!(judged(&[Change::Remove { id: 3 }], &[3], 100).is_ok());
        assert_eq!(
            judged(&[Change::Remove { id: 2 }], &[3], 100),
            Err("only 1 of the 2 members that would vote answer, which is no majority: start or \
                 remove those that are down first"
                .to_owned())
        );
    }

    #[test]
    fn the_leader_is_not_removed_before_it_hands_over() {
        assert_eq!(
            judged(&[Change::Remove { id: 1 }], &[], 100),
            Err("member 1 is the leader: transfer leadership to another member first".to_owned())
        );
    }

    #[test]
    fn member_ids_must_be_valid_for_the_change() {
        assert!(judged(&[Change::AddLearner { id: 2, address: String::new() }], &[], 100).is_err());
        assert!(judged(&[Change::AddLearner { id: 0, address: String::new() }], &[], 100).is_err());
        assert!(judged(&[Change::Promote { id: 2 }], &[], 100).is_err());
        assert!(judged(&[Change::Promote { id: 9 }], &[], 100).is_err());
        assert!(judged(&[Change::Remove { id: 9 }], &[], 100).is_err());
        assert!(judged(&[Change::Promote { id: 4 }, Change::Remove { id: 4 }], &[], 100).is_err());
        assert!(judged(&[], &[], 100).is_err());
    }

    #[test]
    fn a_member_is_replaced_in_one_change_and_its_address_goes_with_it() {
        let changes = [
            Change::Promote { id: 4 },
            Change::Remove { id: 3 },
            Change::AddLearner { id: 5, address: "e:5".to_owned() },
        ];
        let conf_change = judged(&changes, &[], 100).expect("the change is possible");
        assert_eq!(conf_change.changes.len(), 3);
        let data = conf_change.write_to_bytes().expect("no field is required");
        let brought = Addresses::from([(5, "e:5".to_owned())]);
        assert_eq!(read(&data), Ok((conf_change, brought)));
    }

    #[test]
    fn a_change_of_members_that_nobody_could_propose_cannot_be_read() {
        let written = |ids: &[u64], context: &[u8]| {
            let single = |id: &u64| ConfChangeSingle { node_id: *id, ..Default::default() };
            let mut change =
                ConfChangeV2 { context: context.to_vec().into(), ..Default::default() };
            change.set_changes(ids.iter().map(single).collect::<Vec<_>>().into());
            change.write_to_bytes().expect("no field is required")
        };
        assert!(read(&written(&[1], &[])).is_ok());
        assert!(read(&[]).is_ok(), "the end of a joint configuration names nobody");
        assert!(read(&written(&[0], &[])).is_err());
        assert!(read(&written(&[1], &[7])).is_err());
        assert!(read(&written(&[1; MEMBERS_MAX + 1], &[])).is_err());
        assert!(read(&[255; 9]).is_err());
    }

    #[test]
    fn a_configuration_that_contradicts_itself_is_invalid() {
        let members = |lists: [&[u64]; 4], auto_leave: bool| {
            let [voters, learners, voters_outgoing, learners_next] = lists.map(<[u64]>::to_vec);
            let state = ConfState {
                voters,
                learners,
                voters_outgoing,
                learners_next,
                auto_leave,
                ..ConfState::default()
            };
            is_sound(&state)
        };
        assert!(members([&[1, 2, 3], &[4], &[], &[]], false));
        assert!(members([&[1, 2, 4], &[], &[1, 2, 3], &[3]], true));
        assert!(!members([&[], &[4], &[], &[]], false), "nobody votes");
        assert!(!members([&[1, 0], &[], &[], &[]], false), "no member is 0");
        assert!(!members([&[1, 1], &[], &[], &[]], false), "one votes twice");
        assert!(!members([&[1, 2], &[2], &[], &[]], false), "one votes and only learns");
        assert!(!members([&[1, 2], &[], &[], &[3]], false), "nobody leaves, and one stays on");
        assert!(
            !members([&[1, 2], &[], &[], &[]], true),
            "there is no joint configuration to leave"
        );
        assert!(!members([&[1], &[2], &[1, 2], &[]], true), "a voter is called a learner too soon");
    }
}
