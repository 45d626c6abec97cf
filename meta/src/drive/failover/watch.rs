//! Checks the pulse of each group's master, and acts on the result.

use std::collections::BTreeSet;
use std::sync::{Arc, PoisonError};
use std::time::Duration;

use codis_proto::meta::v1 as pb;
use pb::command::Change;
use tokio::task::JoinSet;
use tokio::time::{Instant, sleep, timeout_at};

use super::choice::{
    Contender, Gone, Restarted, choose, has_confirmed, misses_replica, promoted_outside, restarted,
    silent,
};
use super::judge::{Looks, Verdict, judge};
use super::lineage::first_tick;
use super::reports::Votes;
use super::returns::{self, Chores};
use super::view::View;
use crate::drive::Context;
use crate::drive::identity::{self, Doubt};
use crate::drive::member::{Lost, Member};
use crate::drive::server::{Masters, Pulse, Seen};
use crate::drive::troubles::About;

/// How often a healthy master is checked, and an unhealthy one.
const PULSE_EVERY: Duration = Duration::from_millis(500);
const PULSE_EVERY_ILL: Duration = Duration::from_millis(100);

/// How often the tick is raised.
const TICK_EVERY: Duration = Duration::from_secs(1);

/// How long a restarted master waits for replicas that do not answer and may have more data: the
/// minimum, and the time unless it is known to have all its data.
const REPLICAS_MIN: Duration = Duration::from_secs(1);
const REPLICAS_MAX: Duration = Duration::from_secs(60);

/// The minimum time between two occasions on which a member gives up leadership because it alone
/// cannot reach a master.
const STEP_DOWN_EVERY: Duration = Duration::from_secs(60);

/// How long a master must be silent before a change of master that someone else made is accepted,
/// if there are no automatic failovers.
const OUTSIDE_AFTER: Duration = Duration::from_secs(2);

/// How long to wait for new groups before checking anyway.
const GROUPS_EVERY: Duration = Duration::from_secs(1);

/// What a leader remembers about a group's master.
struct Watch {
    address: String,
    /// When it last answered. Before its first answer, when this leader began to watch it.
    answered: Instant,
    /// The run id in which it is let in; empty until this is known.
    run_id: String,
    tick: u64,
    /// The lowest tick that may be written; see [`first_tick`].
    tick_min: u64,
    ticked: Instant,
    /// Since when it has answered in a run that is not let in.
    unmet: Option<Instant>,
    /// Since when it has waited for silent replicas that may have more data.
    waits: Option<Instant>,
    /// Whether the group has slots, and the epoch for which this is known.
    has_slots: Option<(u64, bool)>,
    chores: Chores,
}

impl Watch {
    fn new(address: &str) -> Watch {
        let now = Instant::now();
        Watch {
            address: address.to_owned(),
            answered: now,
            run_id: String::new(),
            tick: 0,
            tick_min: 0,
            ticked: now,
            unmet: None,
            waits: None,
            has_slots: None,
            chores: Chores::default(),
        }
    }

    /// The last known facts of a master that does not answer.
    fn gone(&self) -> Gone {
        Gone { tick: self.tick }
    }

    fn meet(&mut self, seen: &Seen) {
        self.run_id = seen.info("run_id").to_owned();
        self.tick = self.tick.max(seen.tick);
        self.tick_min = self.tick_min.max(if self.tick == 0 { first_tick(seen) } else { 0 });
        (self.unmet, self.waits) = (None, None);
    }

    /// Whether a restarted master should continue to wait for replicas that do not answer, or still
    /// load their data. A new leader does not know what the master had.
    fn is_patient(&self, view: &View, master: &Seen, contenders: &[Contender]) -> bool {
        let chosen = view.replicas.iter().filter_map(|server| server.deposed.as_ref());
        let known = chosen.map(|deposed| deposed.tick).max().unwrap_or(0).max(self.tick);
        let has_all = self.tick > 0 && master.tick >= known;
        let patience = if has_all { view.after.max(REPLICAS_MIN) } else { REPLICAS_MAX };
        self.waits.is_none_or(|since| since.elapsed() < patience)
            || !has_all && contenders.iter().any(Contender::loads)
    }
}

/// Keeps a task running for each group, until it is dropped.
pub(in crate::drive) async fn run<M: Member, S: Masters>(context: &Arc<Context<M, S>>) {
    let mut tasks = JoinSet::new();
    let mut watched = BTreeSet::new();
    loop {
        let applied = context.member.applied();
        for id in context.member.peek(groups_with_a_master).await.unwrap_or_default() {
            if watched.insert(id) {
                let context = Arc::clone(context);
                tasks.spawn(async move {
                    watch(&context, id).await;
                    id
                });
            }
        }
        tokio::select! {
            biased;
            Some(ended) = tasks.join_next() => match ended {
                Ok(id) => drop(watched.remove(&id)),
                // A task panicked, which has been reported: restart all of them.
                Err(_) => { tasks.abort_all(); watched.clear(); sleep(GROUPS_EVERY).await; }
            },
            () = context.member.applied_beyond(applied, GROUPS_EVERY) => {}
        }
    }
}

/// The task of a group without servers would end at once, and be started again without a pause.
fn groups_with_a_master(state: &pb::State) -> Vec<u32> {
    let groups = state.groups.values().filter(|group| !group.servers.is_empty());
    groups.map(|group| group.id).collect()
}

/// Watches the master of a group for as long as it has one.
async fn watch<M: Member, S: Masters>(context: &Context<M, S>, id: u32) {
    let mut known: Option<Watch> = None;
    loop {
        let Ok(Some(view)) = context.member.peek(move |state| View::of(state, id)).await else {
            context.troubles.set(About::Master(id), None);
            return;
        };
        let watch = match &mut known {
            Some(watch) if watch.address == view.master.address => watch,
            other => other.insert(Watch::new(&view.master.address)),
        };
        // A member that is no longer the leader is stopped elsewhere.
        let is_well = !view.promoting && look(context, &view, watch).await.unwrap_or(false);
        sleep(if is_well { PULSE_EVERY } else { PULSE_EVERY_ILL }).await;
    }
}

/// Checks the master once. Returns whether it is healthy.
async fn look<M: Member, S: Masters>(
    context: &Context<M, S>,
    view: &View,
    watch: &mut Watch,
) -> Result<bool, Lost> {
    let is_due = !watch.run_id.is_empty() && watch.ticked.elapsed() >= TICK_EVERY;
    let (run_id, tick) = (watch.run_id.clone(), watch.tick_min.max(watch.tick + 1));
    let pulse = context.servers.pulse(&watch.address, is_due.then_some((&*run_id, tick)));
    let deadline = watch.answered + view.after;
    // The call ends at the deadline, so that a master that hangs is judged without delay.
    let pulse = match Instant::now() < deadline {
        true => timeout_at(deadline, pulse).await,
        false => Ok(pulse.await),
    };
    match pulse.unwrap_or_else(|_| Pulse::Silent("no answer in time".to_owned())) {
        Pulse::Beats { run_id, tick } => {
            watch.answered = Instant::now();
            // A master that accepts no writes may have become a replica.
            let is_odd = is_due && tick.is_none_or(|tick| tick == 0);
            if run_id != watch.run_id || is_odd || watch.run_id.is_empty() {
                return greet(context, view, watch).await;
            }
            if let Some(tick) = tick {
                (watch.tick, watch.ticked) = (tick, watch.answered);
                returns::look_after(context, view, &watch.run_id, &mut watch.chores).await?;
            }
            context.troubles.set(About::Master(view.id), None);
            Ok(true)
        }
        Pulse::Refused(_) => miss(context, view, watch, true).await,
        Pulse::Silent(_) => miss(context, view, watch, false).await,
    }
}

/// Handles a master that has not answered.
async fn miss<M: Member, S: Masters>(
    context: &Context<M, S>,
    view: &View,
    watch: &mut Watch,
    refused: bool,
) -> Result<bool, Lost> {
    if view.after.is_zero() {
        if watch.answered.elapsed() >= OUTSIDE_AFTER && !view.has_sentinels {
            follow_outside(context, view, watch).await?;
        }
        return Ok(false);
    }
    // No proxy uses the master of a group without slots. So none reports it, as if it answered.
    let (votes, users) = match has_slots(context, view, watch).await? {
        true => (context.reports.of(&watch.address), view.proxies),
        false => (Votes::default(), 0),
    };
    // A machine that is down accepts no connections. A busy process has the kernel do that.
    let busy = votes.busy && !refused && context.servers.accepts(&watch.address).await;
    let silent = watch.answered.elapsed();
    let looks = Looks { silent, refused, busy, votes, users, after: view.after };
    let about =
        |reason: &str| format!("the master {} of group {}: {reason}", watch.address, view.id);
    if view.has_sentinels {
        if looks.silent >= view.after {
            let waits = about("it does not answer, and its sentinels have not replaced it yet");
            context.troubles.set(About::Master(view.id), Some(waits));
        }
        return Ok(false);
    }
    match judge(&looks) {
        Verdict::Wait => {}
        Verdict::Down(reason) => fail_over(context, view, watch, reason).await?,
        Verdict::Busy(reason) | Verdict::NoWord(reason) => {
            context.troubles.set(About::Master(view.id), Some(about(&reason)));
        }
        Verdict::LeaderAlone(reason) => {
            let sentence = format!(
                "{}. Nothing is changed, because the fault is in this member's network; another \
                 member should lead",
                about(&reason)
            );
            context.troubles.set(About::Master(view.id), Some(sentence));
            step_down(context).await;
        }
    }
    Ok(false)
}

/// Whether the group has slots.
async fn has_slots<M: Member, S: Masters>(
    context: &Context<M, S>,
    view: &View,
    watch: &mut Watch,
) -> Result<bool, Lost> {
    let id = view.id;
    let found = match watch.has_slots {
        Some((epoch, known)) if epoch == view.epoch => known,
        _ => {
            context.member.peek(move |state| state.slots.iter().any(|one| one.group == id)).await?
        }
    };
    watch.has_slots = Some((view.epoch, found));
    Ok(found)
}

/// Lets another member lead, but not too often.
async fn step_down<M: Member, S: Masters>(context: &Context<M, S>) {
    {
        let mut last = context.stepped_down.lock().unwrap_or_else(PoisonError::into_inner);
        if last.is_some_and(|last| last.elapsed() < STEP_DOWN_EVERY) {
            return;
        }
        *last = Some(Instant::now());
    }
    context.member.step_down().await;
}

/// Replaces a master that is down with the best replica.
async fn fail_over<M: Member, S: Masters>(
    context: &Context<M, S>,
    view: &View,
    watch: &Watch,
    reason: String,
) -> Result<(), Lost> {
    let master = watch.gone();
    let mut contenders = view.ask_replicas(context).await;
    if view.acks > 0 && best_of(view, &contenders, &master).is_ok() {
        // From now on, too few replicas confirm what a proxy writes to the old master.
        contenders = view.cut_off_replicas(context).await;
    }
    match best_of(view, &contenders, &master) {
        Ok((best, seen)) => {
            let cut_off = view.acks > 0;
            begin(context, view, (&best.address, seen.data()), cut_off, reason).await
        }
        Err(why) => {
            let (master, id) = (&view.master.address, view.id);
            let sentence = format!("the master {master} of group {id} is down: {reason}; {why}");
            context.troubles.set(About::Master(id), Some(sentence));
            Ok(())
        }
    }
}

/// Without automatic failovers, somebody else may replace a master that is down: a script, or a
/// cloud provider.
async fn follow_outside<M: Member, S: Masters>(
    context: &Context<M, S>,
    view: &View,
    watch: &Watch,
) -> Result<(), Lost> {
    let contenders = view.ask_replicas(context).await;
    let Some((one, _)) = promoted_outside(&contenders, &watch.gone()) else { return Ok(()) };
    let reason = format!("it does not answer, and someone has made {} the master", one.address);
    fail_over(context, view, watch, reason).await
}

/// Makes the group follow a replica that was made the master by someone else.
pub(in crate::drive) async fn follow<M: Member, S: Masters>(
    context: &Context<M, S>,
    id: u32,
    master: &str,
    reason: String,
) -> Result<(), Lost> {
    let view = context.member.look(move |state| View::of(state, id)).await?;
    let Some(view) = view.filter(|view| !view.promoting) else { return Ok(()) };
    // Its data is not compared, because the old master may have written more since.
    begin(context, &view, (master, (0, 0)), false, reason).await
}

/// The replica that replaces a master that is down. It has every confirmed write.
fn best_of<'a>(
    view: &View,
    contenders: &'a [Contender],
    master: &Gone,
) -> Result<(&'a Contender, &'a Seen), String> {
    if let Some((one, seen)) = promoted_outside(contenders, master)
        && has_confirmed(seen, contenders, (view.acks, master)).is_ok()
    {
        return Ok((one, seen));
    }
    if view.after.is_zero() {
        return Err("automatic failovers are off (failover_after is 0)".to_owned());
    }
    let (best, seen) = choose(contenders, &view.master.datacenter, master)?;
    has_confirmed(seen, contenders, (view.acks, master))?;
    Ok((best, seen))
}

/// Begins the failover, if the group is unchanged and this member is still the leader. `cut_off`
/// says whether the replicas were cut off from the master before their data was compared.
async fn begin<M: Member, S: Masters>(
    context: &Context<M, S>,
    view: &View,
    (target, (tick, acks)): (&str, (u64, u64)),
    cut_off: bool,
    reason: String,
) -> Result<(), Lost> {
    let (id, master) = (view.id, view.master.address.clone());
    let now = context.member.look(move |state| {
        let now = View::of(state, id)?;
        (!now.promoting && now.master.address == master).then_some(now.epoch)
    });
    let Some(epoch) = now.await? else { return Ok(()) };
    let master = &view.master.address;
    let said = format!("group {id}: {target} replaces its master {master}: {reason}");
    let target = target.to_owned();
    let sync_steps = view.sync_steps;
    let change = pb::GroupFailover { group: id, target, reason, tick, cut_off, acks, sync_steps };
    match context.member.step(Change::GroupFailover(change), epoch).await? {
        Ok(_) => tracing::warn!("{said}"),
        Err(pb::RefusalCode::ServerTwice) => {
            let why = "but that server has another address in the groups too: see the warnings";
            context.troubles.set(About::Master(id), Some(format!("{said}; {why}")));
        }
        // The group has changed meanwhile, and is checked again.
        Err(_) => {}
    }
    Ok(())
}

/// The master answers in a run that this leader does not know. Returns whether it is let in.
async fn greet<M: Member, S: Masters>(
    context: &Context<M, S>,
    view: &View,
    watch: &mut Watch,
) -> Result<bool, Lost> {
    // It is silent again, and the next check will handle that.
    let Ok(master) = context.servers.look(&watch.address).await else { return Ok(false) };
    let lost = match leads_elsewhere(context, view, &master).await? {
        None if master.is_master() => None,
        None => Some(recognise(context, view, &master).await?),
        elsewhere => Some(elsewhere),
    };
    if let Some(lost) = lost {
        let since = watch.unmet.get_or_insert_with(Instant::now).elapsed();
        let is_automatic = !view.after.is_zero() && !view.has_sentinels;
        if let Some(reason) = lost.filter(|_| is_automatic && since >= view.after) {
            fail_over(context, view, watch, reason).await?;
        }
        return Ok(false);
    }
    if master.let_in && !master.is_of_another(view.id) {
        watch.meet(&master);
        return Ok(true);
    }
    if master.info("run_id") == watch.run_id {
        // It has been flushed, and has lost its marks.
        return let_in(context, view, watch, &master).await.map(|()| true);
    }
    let since = watch.unmet.get_or_insert_with(Instant::now).elapsed();
    let contenders = view.ask_replicas(context).await;
    if master.marks.is_none() {
        // It is loading its data. If that takes long, a replica can take over sooner.
        if !view.after.is_zero() && !view.has_sentinels && since >= view.after {
            let reason = format!(
                "it was restarted, and has been loading its data for {:.1} s",
                since.as_secs_f64()
            );
            return fail_over(context, view, watch, reason).await.map(|()| false);
        }
        return Ok(false);
    }
    compare(context, view, watch, (&master, &contenders)).await
}

/// Compares a restarted master with its replicas. Either it is let in, or one of them replaces it.
async fn compare<M: Member, S: Masters>(
    context: &Context<M, S>,
    view: &View,
    watch: &mut Watch,
    (master, contenders): (&Seen, &[Contender]),
) -> Result<bool, Lost> {
    // A confirmed write may exist only on the replicas that do not answer.
    let is_unsure = view.acks > 0 && silent(master, contenders) >= view.acks as usize;
    let waits = is_unsure || watch.is_patient(view, master, contenders);
    let found = match restarted(master, (contenders, &view.master.datacenter), waits) {
        Restarted::LetIn
            if (waits || view.acks > 0) && misses_replica(master, watch.tick, contenders) =>
        {
            Restarted::Wait
        }
        found => found,
    };
    if !matches!(found, Restarted::Wait) {
        watch.waits = None;
    }
    let (best, seen) = match found {
        Restarted::Wait => {
            watch.waits.get_or_insert_with(Instant::now);
            let sentence = format!(
                "the master {} of group {} was restarted, and serves no clients yet: a replica \
                 that may have more data does not answer, has replica-priority 0, or has data of \
                 unknown age. Start it, or \
                 make a server the master by `codis-admin group promote --gid {} --addr A --force`; \
                 or remove it from the group to continue without it",
                watch.address, view.id, view.id
            );
            context.troubles.set(About::Master(view.id), Some(sentence));
            return Ok(false);
        }
        Restarted::LetIn => return let_in(context, view, watch, master).await.map(|()| true),
        Restarted::Replace(best, seen) => (&best.address, seen),
    };
    // Remembers that the master has less data, in case that replica stops answering.
    watch.tick = watch.tick.max(seen.tick);
    let less = format!(
        "it was restarted with less data than {best} has: it has the writes up to tick {}.{}, \
         {best} up to {}.{}",
        master.tick, master.acks, seen.tick, seen.acks
    );
    if view.after.is_zero() {
        let sentence = format!(
            "the master {} of group {}: {less}. No client can use it, and no replica copies it. \
             `codis-admin group promote --gid {} --addr {best} --force` continues with the data of \
             {best}; to continue without it, remove the replicas from the group",
            watch.address, view.id, view.id
        );
        context.troubles.set(About::Master(view.id), Some(sentence));
        return Ok(false);
    }
    if view.acks > 0 {
        // A former leader may still let them follow it, and confirm writes.
        view.cut_off_replicas(context).await;
    }
    begin(context, view, (best, seen.data()), view.acks > 0, less).await.map(|()| false)
}

/// Lets replicas and proxies use the master in its current run.
async fn let_in<M: Member, S: Masters>(
    context: &Context<M, S>,
    view: &View,
    watch: &mut Watch,
    master: &Seen,
) -> Result<(), Lost> {
    let id = view.id;
    // A former leader must not let in a master that the current leader is about to replace.
    let is_theirs = context.member.look(move |state| {
        View::of(state, id).filter(|now| !now.promoting).map(|now| (now.master.address, now.fence))
    });
    let Some((_, fence)) = is_theirs.await?.filter(|(now, _)| *now == watch.address) else {
        return Ok(());
    };
    let run_id = master.info("run_id");
    match context.servers.let_in(&watch.address, (run_id, id), fence).await {
        Ok(()) => {
            if !watch.run_id.is_empty() && watch.run_id != run_id {
                tracing::warn!(
                    "the master {} of group {id} was restarted and has all the data of its \
                     replicas: it stays the master",
                    watch.address
                );
            }
            watch.meet(master);
            context.troubles.set(About::Master(id), None);
        }
        Err(error) => {
            let sentence = format!("clients cannot use the master of group {id} yet: {error}");
            context.troubles.set(About::Master(id), Some(sentence));
        }
    }
    Ok(())
}

/// Why the address of the group's master leads to a server of another group, if it does: the name
/// or the address of a machine that is gone may be given to another one. A server that an operator
/// has moved to this group has been in the same run since then.
async fn leads_elsewhere<M: Member, S: Masters>(
    context: &Context<M, S>,
    view: &View,
    master: &Seen,
) -> Result<Option<String>, Lost> {
    if !master.is_of_another(view.id) {
        return Ok(None);
    }
    match identity::ensure_single(context, &view.master.address, master).await {
        Ok(()) => {}
        Err(Doubt::Lost(lost)) => return Err(lost),
        Err(doubt) => return Ok(Some(doubt.to_string())),
    }
    let (id, run_id) = (view.id, master.info("run_id").to_owned());
    let was_moved = context.member.look(move |state| {
        let master = View::of(state, id).map(|view| view.master);
        master.is_some_and(|master| !master.restarted && master.run_id == run_id)
    });
    let of = master.group;
    Ok((!was_moved.await?).then(|| format!("its address leads to a server of group {of}")))
}

/// The master follows another server. If that server is in the group and no other has more data,
/// someone has changed the master, and the group follows. Otherwise returns why the group has lost
/// its master, if it has.
async fn recognise<M: Member, S: Masters>(
    context: &Context<M, S>,
    view: &View,
    master: &Seen,
) -> Result<Option<String>, Lost> {
    let mut others = view.ask_replicas(context).await;
    let leads = |one: &Contender| {
        one.seen.as_ref().is_ok_and(|seen| seen.is_master() && master.is_linked_to(seen))
    };
    let Some(place) = others.iter().position(leads) else {
        // Its configuration says whom it followed before. `poll` reports it.
        let of = &master.facts.master_addr;
        let is_lost = !master.facts.master_link_up && !master.is_copying();
        return Ok(is_lost.then(|| format!("it follows {of}, and has no link to it")));
    };
    let leader = others.swap_remove(place);
    let Ok(seen) = &leader.seen else { return Ok(None) };
    let address = &leader.address;
    let is_unsure = view.acks > 0 && silent(seen, &others) >= view.acks as usize;
    let found = restarted(seen, (&others, &view.master.datacenter), is_unsure);
    if leader.deposed || !matches!(found, Restarted::LetIn) {
        return Ok(Some(format!("it follows {address}, which lacks data that another server has")));
    }
    let reason = format!("someone has made {address} the master, and the old one follows it");
    begin(context, view, (address, seen.data()), false, reason).await.map(|()| None)
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn only_groups_with_a_master_are_watched() {
        let group = |id, servers| (id, pb::Group { id, servers, ..Default::default() });
        let groups = [group(1, Vec::new()), group(2, vec![pb::Server::default()])].into();
        let state = pb::State { groups, ..Default::default() };
        assert_eq!(groups_with_a_master(&state), [2]);
    }
}
