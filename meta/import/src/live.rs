//! Follows one source: its snapshot, and then its commands, until it is told to stop.

use crate::apply::{Applier, LATE};
use crate::feed::Feed;
use crate::key_log::KeyLog;
use crate::lane::{PATIENCE, PAUSE};
use crate::origin::{LOST_MASTER, Origin};
use crate::progress::Phase;
use crate::server::Server;
use crate::snapshot::Snapshot;
use crate::source::Source;
use crate::state::Position;
use crate::target::Target;
use crate::write::Existing;
use crate::{ImportError, Outcome, Result, Shared, scan};
use codis_replication::link::{LinkError, LinkEvent, Start};
use codis_replication::rdb::Event;
use std::sync::Arc;
use std::time::Duration;
use tokio::sync::watch;
use tokio::time::{Instant, sleep};

/// How often to check the lag behind the source.
const LOOK_EVERY: Duration = Duration::from_millis(500);
/// How often to check the peers of a source, and its slots in a Redis Cluster.
const SLOTS_EVERY: Duration = Duration::from_secs(5);
/// How long no client may write before the source counts as unused.
pub(crate) const QUIET: Duration = Duration::from_secs(1);

/// One source.
#[derive(Debug)]
pub(crate) struct Live {
    pub(crate) shared: Arc<Shared>,
    pub(crate) server: Server,
    /// Where that server is after a failover.
    pub(crate) source: Arc<Source>,
    /// Its index in the progress.
    pub(crate) number: usize,
    pub(crate) stop: watch::Receiver<bool>,
}

/// A source whose import has ended.
#[derive(Debug)]
pub(crate) struct Ended {
    pub(crate) outcome: Outcome,
    pub(crate) origin: Origin,
    /// The keys whose writes had an unexpected reply.
    pub(crate) suspects: KeyLog,
}

/// How a snapshot has ended.
enum Copied {
    Whole,
    /// The rest has a record that this release cannot read.
    Partly(String),
    Stopped,
}

/// The progress of a stop that an operator has requested.
#[derive(Debug, Clone, Copy)]
enum Stopping {
    No,
    /// Wait for everything up to this offset, which the source had when the stop was requested.
    UpTo(u64),
    /// All of that has arrived. From now on no client should write; `writes` is the count so far.
    Quiet {
        since: Instant,
        writes: u64,
    },
    /// Wait for everything up to this offset, which the source had after that.
    Last {
        end: u64,
        writes: u64,
        since: Instant,
    },
}

/// How long commands of the source take to reach the target.
#[derive(Debug, Default)]
struct Lag {
    /// An offset of the source that the target has not reached yet, and when the source had it.
    mark: Option<(Instant, u64)>,
    /// Whether the last such offset was reached in time.
    was_short: bool,
}

impl Lag {
    fn is_late(&self, now: Instant) -> bool {
        !self.was_short || self.mark.is_some_and(|(since, _)| now - since > LATE)
    }

    /// Updates it from the offset that the target has reached, and that of the source.
    fn look(&mut self, now: Instant, reached: u64, source: u64) {
        if self.mark.is_none_or(|(_, offset)| reached >= offset) {
            self.was_short = self.mark.is_some_and(|(since, _)| now - since <= LATE);
            self.mark = Some((now, source));
        }
    }
}

impl Live {
    /// Runs until told to stop. `from` is the position of an earlier import.
    pub(crate) async fn run(mut self, from: Option<Position>) -> Result<Ended> {
        let target = Target::of(&self.shared.proxies).await;
        let target = target.map_err(|error| ImportError::Target(error.to_string()))?;
        let mut origin = target.connect(&self.server).await.map_err(|why| self.failed(why))?;
        origin.source = self.source.clone();
        if self.shared.written.get().is_some() {
            return scan::run(self, origin).await;
        }
        let commands = origin.commands().await?;
        let mut applier = Applier::new(self.shared.clone(), commands, self.server.database);
        (applier.source, applier.share) = (self.number, self.server.share.clone());
        applier.is_of_product = self.server.layout.is_some();
        let start = match &from {
            Some(position) => Start::Behind { id: position.id.clone(), offset: position.offset },
            None => Start::Snapshot { settings: origin.snapshot_settings().await? },
        };
        let since = from.as_ref().map(|_| "the last import ended");
        let slots = origin.slots().await?;
        let had = from.as_ref().and_then(|position| position.slots.as_ref());
        if had.is_some_and(|had| Some(had) != slots.as_ref())
            || slots.as_ref().is_some_and(|it| it.contains('['))
        {
            return Err(ImportError::Resharded { address: self.server.address });
        }
        origin.find_peers().await?;
        let mut feed = self.connect(&origin.source, start, since).await?;
        let copied = match from {
            Some(position) => {
                applier.database = position.database;
                // The earlier import may have written some of these commands before it ended.
                applier.uncertain_until = origin.offset().await?;
                if origin.has_expiring().await? {
                    self.shared.expiring.forget();
                }
                Copied::Whole
            }
            None => self.snapshot(&mut feed, &mut applier.database).await?,
        };
        let is_copied = match copied {
            Copied::Whole => true,
            Copied::Stopped => false,
            Copied::Partly(why) => {
                self.shared.progress.note(format!(
                    "{}: {why}. Its keys are read with DUMP instead",
                    self.server.address
                ));
                scan::copy_libraries(&self.shared, &mut origin).await?;
                let copy = scan::copy_all(&self.shared, &mut origin, self.number);
                let is_copied = tokio::select! {
                    copied = copy => copied.map(|()| true)?,
                    () = stopped(self.stop.clone()) => false,
                };
                // Each copy may or may not include the commands until now.
                applier.uncertain_until = origin.offset().await?;
                is_copied
            }
        };
        let outcome = match is_copied {
            true => self.follow(feed, &mut applier, &mut origin, slots).await?,
            false => Outcome::Unfinished,
        };
        Ok(Ended { outcome, origin, suspects: applier.suspects })
    }

    fn failed(&self, why: impl ToString) -> ImportError {
        ImportError::Source { address: self.server.address.clone(), why: why.to_string() }
    }

    /// Opens the link. If there was one before, `since` says when it ended, and the source must
    /// continue from the earlier position.
    async fn connect(
        &self,
        source: &Arc<Source>,
        start: Start,
        since: Option<&str>,
    ) -> Result<Feed> {
        let give_up = Instant::now() + PATIENCE;
        loop {
            match Feed::open(source, start.clone(), &self.shared.folder).await {
                Ok((feed, is_snapshot)) => match since {
                    Some(since) if is_snapshot => {
                        let (address, since) = (source.server().address, since.to_owned());
                        return Err(ImportError::Backlog { address, since });
                    }
                    _ => return Ok(feed),
                },
                // At the start, a refusal is a mistake that waiting does not fix.
                Err(why) if since.is_none() || Instant::now() > give_up => {
                    return Err(self.failed(why));
                }
                Err(_) => sleep(PAUSE).await,
            }
        }
    }

    /// Copies the snapshot, and sets the `database` that is selected after it.
    async fn snapshot(&mut self, feed: &mut Feed, database: &mut u64) -> Result<Copied> {
        let existing = if self.shared.is_resumed { Existing::Outdated } else { Existing::Conflict };
        let mut snapshot = Snapshot::new(self.shared.clone(), self.server.database, existing);
        (snapshot.source, snapshot.share) = (self.number, self.server.share.clone());
        loop {
            let event = match feed.link.next() {
                Err(LinkError::Snapshot(error)) if error.is_too_new() => {
                    feed.link.skip_snapshot();
                    return snapshot.finish().await.map(|()| Copied::Partly(error.to_string()));
                }
                event => event.map_err(|error| self.failed(error))?,
            };
            match event {
                Some(LinkEvent::Snapshot(Event::End)) => break,
                Some(LinkEvent::Snapshot(event)) => {
                    *database = selected(event).unwrap_or(*database);
                    snapshot.take(event);
                }
                Some(_) => break,
                None => {
                    self.show(feed, Phase::Snapshot, 0);
                    tokio::select! {
                        more = feed.more() => more.map_err(|why| self.failed(format!("the snapshot \
                            was interrupted: {why}")))?,
                        () = stopped(self.stop.clone()) => return Ok(Copied::Stopped),
                    }
                }
            }
            if snapshot.is_full() {
                snapshot.flush().await?;
            }
        }
        snapshot.finish().await?;
        Ok(Copied::Whole)
    }

    async fn follow(
        &mut self,
        mut feed: Feed,
        applier: &mut Applier,
        origin: &mut Origin,
        slots: Option<String>,
    ) -> Result<Outcome> {
        let mut stopping = Stopping::No;
        let mut looked: Option<Instant> = None;
        let (mut lag, mut slots_checked) = (Lag::default(), Instant::now());
        loop {
            applier.is_late = lag.is_late(Instant::now());
            let is_idle = self.apply(&mut feed, applier, origin).await?;
            let offset = feed.link.offset();
            let is_last = matches!(stopping, Stopping::Last { end, .. } if offset >= end);
            let is_due = is_last || slots_checked.elapsed() >= SLOTS_EVERY;
            if applier.has_migrated || is_due && origin.slots().await? != slots {
                return Err(ImportError::Resharded { address: origin.source.server().address });
            }
            if is_due {
                slots_checked = Instant::now();
                origin.find_peers().await?;
            }
            let (id, database) = (origin.source.history(), applier.database);
            self.shared.note(&self.server, Position { id, offset, database, slots: slots.clone() });
            if looked.is_none_or(|looked| looked.elapsed() >= LOOK_EVERY) {
                looked = Some(Instant::now());
                let source = origin.offset().await?;
                lag.look(Instant::now(), offset, source);
                self.show(&feed, Phase::Live, source.saturating_sub(offset));
            }
            if let Stopping::Last { writes, .. } = stopping
                && is_last
            {
                self.show(&feed, Phase::Ended, 0);
                return Ok(if applier.writes > writes {
                    Outcome::Writers
                } else {
                    Outcome::Complete
                });
            }
            stopping = self.stopping(stopping, (offset, is_idle), applier, origin).await?;
            if !is_idle || matches!(stopping, Stopping::Last { end, .. } if offset >= end) {
                continue;
            }
            let more = tokio::select! {
                more = feed.more() => more,
                () = sleep(PAUSE) => Ok(()),
            };
            if let Err(why) = more {
                let start = Start::Behind { id: origin.source.history(), offset };
                let since = format!("the link was lost ({why})");
                feed = self.connect(&origin.source, start, Some(&since)).await?;
            }
        }
    }

    /// Applies the available commands, up to one batch. Returns whether those were all.
    async fn apply(
        &self,
        feed: &mut Feed,
        applier: &mut Applier,
        origin: &mut Origin,
    ) -> Result<bool> {
        let mut is_idle = false;
        while !applier.is_full() && !is_idle {
            match feed.link.next().map_err(|error| self.failed(error))? {
                Some(LinkEvent::Command(command)) => applier.take(&command)?,
                Some(_) => {}
                None => is_idle = true,
            }
        }
        feed.note();
        applier.flush(origin).await?;
        applier.passed(feed.link.offset());
        Ok(is_idle)
    }

    async fn stopping(
        &self,
        stopping: Stopping,
        (offset, is_idle): (u64, bool),
        applier: &Applier,
        origin: &mut Origin,
    ) -> Result<Stopping> {
        Ok(match stopping {
            Stopping::No if *self.stop.borrow() => Stopping::UpTo(origin.offset().await?),
            Stopping::UpTo(end) if offset >= end => {
                Stopping::Quiet { since: Instant::now(), writes: applier.writes }
            }
            Stopping::Quiet { since, writes }
                if applier.writes > writes || since.elapsed() >= QUIET =>
            {
                let present = origin.present().await?;
                if present.has_lost_master {
                    return Err(self.failed(LOST_MASTER));
                }
                if let Some(rival) = present.rival {
                    return Err(origin.failed(format!(
                        "the replica {rival} has become a master, and has writes that were not \
                         copied. If clients use it, import from there with --on-conflict replace. \
                         If not, continue with --resume"
                    )));
                }
                if present.id == origin.source.history() {
                    // The link may have been down meanwhile.
                    Stopping::Last { end: present.offset, writes, since: Instant::now() }
                } else {
                    // The source has restarted. The link finds out whether anything is missing.
                    sleep(PAUSE).await;
                    Stopping::No
                }
            }
            Stopping::Last { end, since, .. }
                if is_idle && offset < end && since.elapsed() > PATIENCE =>
            {
                return Err(origin.failed("the last writes do not arrive: continue with --resume"));
            }
            other => other,
        })
    }

    fn show(&self, feed: &Feed, phase: Phase, behind: u64) {
        let (waiting, refused) = feed.waiting();
        self.shared.progress.set_refused(self.number, refused);
        self.shared.progress.source(self.number, |source| {
            source.phase = match phase {
                Phase::Snapshot if feed.link.snapshot_position() == 0 => Phase::Waiting,
                phase => phase,
            };
            source.snapshot_bytes = feed.link.snapshot_position();
            source.snapshot_size = feed.link.snapshot_size().unwrap_or(0);
            source.behind_bytes = behind;
            source.waiting_bytes = waiting;
        });
    }
}

/// The database of the commands that follow the snapshot, if this event tells it. A replica passes
/// on the commands of its master, which may have sent its last SELECT long before.
fn selected(event: Event<'_>) -> Option<u64> {
    let Event::Aux { name: b"repl-stream-db", value } = event else { return None };
    std::str::from_utf8(value).ok()?.parse().ok()
}

/// Waits until the operator requests a stop.
pub(crate) async fn stopped(mut stop: watch::Receiver<bool>) {
    if stop.wait_for(|stop| *stop).await.is_err() {
        // Nobody is left who could request it.
        std::future::pending::<()>().await;
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn commands_are_late_until_they_have_arrived_in_time() {
        let start = Instant::now();
        let at = |ms| start + Duration::from_millis(ms);
        let mut lag = Lag::default();
        assert!(lag.is_late(at(0)), "a snapshot may have taken any time");
        lag.look(at(0), 10, 100);
        lag.look(at(500), 99, 200);
        assert!(lag.is_late(at(500)));
        lag.look(at(1000), 100, 300);
        assert!(!lag.is_late(at(1000)));
        assert!(lag.is_late(at(3500)), "nothing has arrived since");
        lag.look(at(9000), 300, 400);
        assert!(lag.is_late(at(9000)), "that took 8 s");
        lag.look(at(9500), 400, 500);
        assert!(!lag.is_late(at(9500)));
    }
}
