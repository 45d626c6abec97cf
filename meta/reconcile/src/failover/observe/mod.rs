//! The observer: gathers facts about servers. It decides nothing, and writes only the tick.
//!
//! [`poll`] asks every server in rounds, and [`check_health`] checks a master more often. Every
//! other fact is gathered only when a rule asks for it, so a healthy group costs nothing more.

mod contents;
mod facts;
mod lags;
mod listed;
mod moved;
pub(crate) mod poll;
mod processes;
mod reports;
mod stalls;
mod steps;

use std::time::Duration;

use codis_client::Contact;
use codis_proto::meta::v1 as pb;
use codis_state::identity::twins;
use futures_util::future::join_all;
use tokio::time::{Instant, timeout_at};

use super::group::Group;
use super::memory::{Master, Outage};
use crate::Context;
use crate::leader::member::{Lost, Member};
use crate::server::identity::{self, Doubt};
use crate::server::{HealthCheck, Masters};
use crate::timeouts::Wait;
use codis_raft::node::unix_ms;

pub(crate) use facts::{Answer, Decided, Facts, Question, Reach};
pub(crate) use reports::{Reports, Vote, Votes};

/// How often the tick is raised.
const TICK_EVERY: Duration = Duration::from_secs(1);

/// The result of a master's health check.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(crate) enum Health {
    /// It answers in the run that is admitted.
    Healthy,
    /// The same, and it has accepted a new tick. This happens once a second.
    Ticked,
    /// It answers, but in another run, without its marks, or not as a master that accepts writes.
    Changed,
    /// The same, because it loads its data.
    Loads,
    /// It answers, but is about to exit, and has paused writes.
    ShutsDown,
    /// Nothing listens at its address.
    Refused,
    Silent,
}

/// The facts at the start of a pass.
pub(crate) fn begin<M: Member, S: Masters>(context: &Context<M, S>) -> Facts {
    Facts::new(context.polled(), Instant::now(), unix_ms())
}

/// Checks a master, and raises its tick if that is due.
pub(crate) async fn check_health<M, S: Masters>(
    context: &Context<M, S>,
    group: &Group,
    master: &mut Master,
) -> Health {
    // Without a first tick, a master that restarts with all its data would seem to have none.
    let is_time = master.last.tick == 0 || master.ticked.elapsed() >= TICK_EVERY;
    let is_due = !master.run_id.is_empty() && is_time;
    let raise = is_due.then(|| (&*master.run_id, master.tick_min.max(master.last.tick + 1)));
    let check = context.servers.check_health(&master.address, raise);
    let contact = context.servers.timeouts().contact(&master.address);
    let deadline = match master.unanswered {
        Some(_) => master.silent_since(&context.reports.of(&master.address), Instant::now()),
        None => master.answered,
    } + group.after;
    master.unanswered.get_or_insert_with(Instant::now);
    let check = until_silent_at(deadline, &contact, check).await;
    let is_refused = matches!(check, Some(HealthCheck::Refused));
    master.refuses = is_refused.then(|| master.refuses.unwrap_or_else(Instant::now));
    master.outage.has_sign |= !matches!(check, Some(HealthCheck::Silent) | None);
    if !master.outage.has_sign {
        let votes = context.reports.of(&master.address);
        let silent = master.answered.elapsed().saturating_sub(TICK_EVERY);
        let has_all = votes.against(Duration::ZERO) + votes.idle >= group.proxies;
        let may_have_served = !has_all || votes.unheard.is_some_and(|unheard| unheard < silent);
        master.outage = Outage { has_sign: false, was_silent: true, may_have_served };
    }
    let (run_id, tick, offset, replicas) = match check {
        Some(HealthCheck::Answers { run_id, tick, offset, replicas }) => {
            (run_id, tick.filter(|tick| *tick > 0), offset, replicas)
        }
        Some(HealthCheck::Loads) => {
            (master.answered, master.unanswered) = (Instant::now(), None);
            master.changed.get_or_insert(master.answered);
            return Health::Loads;
        }
        Some(HealthCheck::ShutsDown) => {
            (master.answered, master.unanswered) = (Instant::now(), None);
            return Health::ShutsDown;
        }
        Some(HealthCheck::Refused) => return Health::Refused,
        Some(HealthCheck::Silent) | None => return Health::Silent,
    };
    (master.answered, master.unanswered) = (Instant::now(), None);
    if run_id == master.run_id {
        offset.iter().for_each(|offset| master.last.pass(master.answered, offset));
        let offsets = (offset.map_or(0, |it| it.bytes), replicas);
        let round_trip = |address: &str| context.servers.timeouts().contact(address).round_trip();
        master.paces.note(group, master.answered, offsets, round_trip);
    }
    if run_id != master.run_id || run_id.is_empty() || is_due && tick.is_none() {
        master.changed.get_or_insert(master.answered);
        return Health::Changed;
    }
    (master.changed, master.served, master.outage) = (None, master.answered, Outage::default());
    let Some(tick) = tick else { return Health::Healthy };
    (master.last.tick, master.last.is_lower_bound, master.ticked) = (tick, false, master.answered);
    Health::Ticked
}

/// Ends a check at the deadline, so that a master that hangs is judged without delay. One that has
/// answered since the check began may only be distant, and have other calls to answer first.
async fn until_silent_at<T>(
    deadline: Instant,
    contact: &Contact,
    check: impl Future<Output = T>,
) -> Option<T> {
    let (began, mut check) = (Instant::now(), Box::pin(check));
    match timeout_at(deadline, &mut check).await {
        Ok(result) => Some(result),
        Err(_) if began >= deadline || contact.heard() > Some(began) => Some(check.await),
        Err(_) => None,
    }
}

/// Adds the fact that a rule has asked for.
pub(super) async fn answer<M: Member, S: Masters>(
    context: &Context<M, S>,
    question: Question,
    facts: &mut Facts,
) -> Result<(), Lost> {
    let Context { member, servers, .. } = context;
    match question {
        Question::Server(address) => facts.add(&address, servers.observe(&address).await),
        Question::Info(address) => facts.info = Some(servers.info(&address).await),
        Question::Servers(addresses) => {
            let asked =
                addresses.iter().map(|address| observe_within(context, address, Wait::Urgent));
            let answers = join_all(asked).await;
            facts.servers.extend(addresses.into_iter().zip(answers));
        }
        Question::Votes(master) => facts.votes = Some(context.reports.of(&master)),
        Question::Reach { group, master, refused } => {
            let has_slots = move |state: &pb::State| state.slots.iter().any(|it| it.group == group);
            let has_slots = member.read_stale(has_slots).await?;
            // A machine that is down accepts no connections. A busy process has the kernel do that.
            let may_be_busy = !refused && has_slots && context.reports.of(&master).is_busy();
            let busy = may_be_busy && servers.accepts(&master).await;
            facts.reach = Some(Reach { has_slots, busy });
        }
        Question::Identity { address, run_id } => {
            let record = match identity::ensure_single(context, &address, &run_id).await {
                Err(Doubt::Lost(lost)) => return Err(lost),
                record => record,
            };
            facts.identities.insert(address, record);
        }
        Question::Twin(address) => {
            let own = address.clone();
            let has_twin = member.read_linearizable(move |state| {
                twins(state).iter().flat_map(|twins| twins.servers).any(|(_, one)| one == own)
            });
            facts.twins.insert(address, has_twin.await?);
        }
        Question::CutOff(address) => {
            let is_cut_off = servers.is_cut_off(&address).await.ok().flatten();
            facts.cut_off.insert(address, is_cut_off);
        }
        Question::MovedKeys { group, address } => {
            let keys = moved::estimate(context, (group, &address)).await?;
            facts.moved_keys.insert(address, keys);
        }
        Question::Names => {
            poll::with_names(context).await?;
            // The answers so far may be of processes that the names have left.
            (facts.poll, facts.has_names) = (context.polled(), true);
            facts.servers.clear();
        }
        Question::Epoch => facts.epoch = Some(member.read_linearizable(|state| state.epoch).await?),
    }
    Ok(())
}

/// Reads the state of a server, unless it is silent for too long.
async fn observe_within<M, S: Masters>(
    context: &Context<M, S>,
    address: &str,
    wait: Wait,
) -> Answer {
    context.servers.timeouts().within(address, wait, context.servers.observe(address)).await
}

#[cfg(test)]
mod tests {
    use super::*;
    use tokio::time::sleep;

    /// Whether a check ends by itself, with a deadline after 2 s and a reply after each pause.
    async fn ends(pauses_ms: &[u64]) -> bool {
        let contact = Contact::default();
        contact.note(Duration::ZERO);
        let check = async {
            for pause in pauses_ms.iter().map(|ms| Duration::from_millis(*ms)) {
                sleep(pause).await;
                contact.note(pause);
            }
        };
        until_silent_at(Instant::now() + Duration::from_secs(2), &contact, check).await.is_some()
    }

    #[tokio::test(start_paused = true)]
    async fn only_the_check_of_a_silent_master_ends_at_the_deadline() {
        assert!(ends(&[200; 15]).await);
        assert!(ends(&[1900]).await);
        assert!(!ends(&[2100]).await);
    }
}
