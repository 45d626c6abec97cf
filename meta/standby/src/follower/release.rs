//! Releases each moment that the journal has completely: to the disk, the state, and the servers.

use std::fs::File;
use std::io::ErrorKind;
use std::sync::Arc;
use std::time::Duration;

use codis_proto::meta::v1 as pb;
use codis_reconcile::standby;
use codis_state::pairing;
use pb::pairing::Phase;
use pb::pairing_change::{Release, Step};
use tokio::time::{Instant, sleep};

use super::journal::Mark;
use super::{Session, blocking};
use crate::{Result, StandbyError};

/// How long the proxies may take to hold back the reads of slots that change their group.
const PROXIES_MAX: Duration = Duration::from_millis(500);

/// How many moments are remembered while a group does not reach them.
const UNREACHED_MAX: usize = 64;

/// How long a leader tries to complete a moment of another member's journal without that member.
const HOLDER_AFTER: Duration = Duration::from_secs(1);

/// Makes the holder of the released moment the leader, if servers lack what only its journal has.
pub(super) async fn return_to_holder(session: Arc<Session>) -> Result<!> {
    let (context, mut was_needed) = (&session.context, false);
    loop {
        sleep(HOLDER_AFTER).await;
        let (state, holder) = (context.state(), context.pairing().holder);
        let is_needed = {
            let model = session.model();
            let answers = |group: u32| model.fed(&state, group).next().is_some();
            !model.journal.is_connected && model.incomplete(&state).into_iter().any(answers)
        };
        if was_needed && is_needed && context.node.hand_over_to_member(holder).await {
            tracing::warn!(
                "member {holder} is to lead, because it has the standby's newest moment"
            );
        }
        was_needed = is_needed;
    }
}

pub(super) async fn run(session: Arc<Session>) -> Result<!> {
    let (context, mut received) = (&session.context, session.received.subscribe());
    let (mut last, mut after) = (None::<Mark>, context.pairing().releases);
    loop {
        received.mark_unchanged();
        let is_following = pairing::phase(&context.state()) == Phase::Standby;
        let complete = is_following.then(|| session.model().journal.take_complete()).flatten();
        let Some((mark, tracks)) = complete else {
            // The session holds the sender.
            let _ = received.changed().await;
            continue;
        };
        let paths = Vec::from_iter(tracks.values().flat_map(|track| track.lock().take_unsynced()));
        let folder = context.folder.clone();
        let sync = move || {
            let sync = |path| match File::open(path).and_then(|file| file.sync_all()) {
                // It had only bytes after the moment, which a new master lacks.
                Err(error) if error.kind() == ErrorKind::NotFound => Ok(()),
                synced => synced,
            };
            paths.into_iter().try_for_each(sync).map_err(StandbyError::journal(&folder))
        };
        blocking(sync).await?;

        // A group without slots stays where it is until it has a newer position.
        let state = context.state();
        let mut moment = context.pairing().moment.unwrap_or_default();
        moment.positions.retain(|group, _| state.groups.contains_key(group));
        let is_behind = |group: &u32| !mark.moment.positions.contains_key(group);
        moment.behind = moment.positions.keys().copied().filter(is_behind).collect();
        moment.positions.extend(mark.moment.positions.clone());
        moment.ticks.clone_from(&mark.moment.ticks);
        (moment.unix_ms, moment.epoch) = (mark.moment.unix_ms, mark.moment.epoch);
        moment.loss_id_last = mark.moment.loss_id_last;
        let is_new_layout = last.as_ref().is_none_or(|it| !Arc::ptr_eq(&it.layout, &mark.layout));
        let has_new_users = last.as_ref().is_none_or(|it| !Arc::ptr_eq(&it.users, &mark.users));
        let release = Release {
            after,
            holder: context.node.id(),
            moment: Some(moment.clone()),
            layout: is_new_layout.then(|| pb::Layout::clone(&mark.layout)),
            users: has_new_users.then(|| pb::UserList::clone(&mark.users)),
            is_last: mark.is_last,
            generation: Some(mark.generation),
            settings: mark.settings.clone().filter(|it| pairing::settings::lacks(&state, it)),
        };
        let now = context.step(Step::Release(release)).await?;
        if is_new_layout && now.epoch != state.epoch && !mark.is_last {
            context.host.await_proxies(now.epoch, PROXIES_MAX).await?;
        }
        after += 1;

        let mut model = session.model();
        model.journal.problem.clear();
        model.journal.primary_settings.clone_from(&mark.settings);
        let owners = pairing::owners(&now);
        for ((group, track), position) in tracks.into_iter().zip(mark.moment.positions.values()) {
            let released = &mut model.journal.groups.entry(group).or_default().released;
            let before = released.replace((Arc::clone(&track), position.clone()));
            // The offsets of another track say nothing about earlier moments.
            if before.is_some_and(|(before, _)| !Arc::ptr_eq(&before, &track)) {
                model.unreached.retain(|earlier| !earlier.owners.contains(&group));
            }
        }
        if model.unreached.len() >= UNREACHED_MAX {
            model.unreached.pop_back();
        }
        model.unreached.push_back(standby::Release {
            number: after,
            moment,
            owners,
            since: Instant::now(),
            age_ms: mark.age.ms(),
        });
        drop(model);
        session.upstream.released.send_replace(());
        last = Some(mark);
    }
}
