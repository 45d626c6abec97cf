//! Finds an offset in the writes of each group, such that together they are one moment.
//!
//! All proxies hold back new writes, and wait for those in flight. Then the masters are asked for
//! their offsets, and the writes continue. So every acknowledged write is before the cut, and no
//! request to several servers is on both sides. A proxy ends its hold by itself if the leader is
//! slow or dies, and the attempt then does not count.

use super::hold::{ANSWER_MAX, Holders, RoundTrips};
use super::server::{ServerConnection, URGENT_SILENCE_MAX};
use super::{Product, View};
use crate::{BackupError, Layout, Result, moment};
use codis_conventions::connection;
use codis_conventions::info::client_field;
use codis_proto::meta::v1 as pb;
use futures_util::future::{join_all, try_join_all};
use std::collections::BTreeMap;
use std::sync::Arc;
use std::time::Duration;
use tokio::runtime::Handle;
use tokio::time::{Instant, sleep, sleep_until};

/// How long writes may be held, besides the time that a proxy's distance takes. The limit doubles
/// after each cut that it was too short for, and halves after some that it was enough for.
const HOLD_MIN: Duration = Duration::from_millis(20);
const HOLD_MAX: Duration = Duration::from_millis(320);
const CUTS_PER_HALVING: u32 = 20;

/// How long cuts pause after one that has failed with the longest limit. Writes that never finish
/// in time must not make all others wait.
const REST: Duration = Duration::from_secs(3);

/// A connection that has been idle for this many seconds had no request during the cut.
const IDLE_S_MIN: u64 = 2;

/// Cuts are made this long before each full second, which they then stand for, in milliseconds.
pub const CUT_LEAD_MS: u64 = 100;

/// One moment of the product.
#[derive(Debug, Clone, Default)]
pub struct Cut {
    /// It has every write that was acknowledged before this time, in milliseconds since 1970.
    pub unix_ms: u64,
    /// It has no write that was sent after this time. That is the same time if writes were held.
    pub(super) until_unix_ms: u64,
    /// The replication id and the offset of each group that has slots.
    pub positions: BTreeMap<u32, (String, u64)>,
    /// The ticks that their masters had just before.
    pub ticks: BTreeMap<u32, u64>,
    pub(super) layout: Layout,
    /// When it was made, by the monotonic clock.
    pub at: Option<Instant>,
}

impl Cut {
    /// Whether a state has each key where it was at this cut.
    #[must_use]
    pub fn fits(&self, state: &pb::State) -> bool {
        self.layout.serves_like(&Layout::of(state))
    }
}

/// Makes the cuts of a member, one at a time. Backups and a standby share them.
pub struct Cuts {
    /// The member's runtime. Cuts run there, because clients wait for them.
    member: Handle,
    cutter: tokio::sync::Mutex<Cutter>,
}

impl Cuts {
    /// It makes them on the member's runtime.
    #[must_use]
    pub fn new(member: Handle) -> Self {
        Self { member, cutter: Default::default() }
    }
}

/// The time until the next regular cut. All who make one every second use these times.
#[must_use]
pub fn until_next_cut() -> Duration {
    let now = moment::now() + CUT_LEAD_MS;
    Duration::from_millis(moment::next_second(now + 1) - now)
}

/// Makes a regular cut, which says whether it has succeeded, and waits until the next one is due.
///
/// A cut with a distant proxy can take over a second. The next one then begins at once, because
/// marks that are two seconds apart leave a gap.
pub(super) async fn on_schedule(cut: impl Future<Output = bool>) {
    let due = Instant::now() + until_next_cut();
    match cut.await {
        true => sleep_until(due).await,
        false => sleep(until_next_cut()).await,
    }
}

#[derive(Default)]
struct Cutter {
    masters: BTreeMap<u32, ServerConnection>,
    round_trips: RoundTrips,
    /// How often the limit of the hold is doubled, in units of [`CUTS_PER_HALVING`].
    strain: u32,
    rests_until: Option<Instant>,
    /// The last result, and when its attempts began.
    last: Option<(u64, Result<Cut>)>,
}

/// A cut that has begun at `due_ms` or later. Series that are written together share it.
pub async fn cut_after(product: &Arc<dyn Product>, due_ms: u64) -> Result<Cut> {
    let own = Arc::clone(product);
    let cut = product.cuts().member.spawn(async move {
        let mut cutter = own.cuts().cutter.lock().await;
        let now = moment::now();
        let rests = cutter.rests_until.is_some_and(|until| Instant::now() < until);
        let stands = |(began_ms, _): &&(u64, _)| rests || (due_ms..=now).contains(began_ms);
        if let Some((_, cut)) = cutter.last.as_ref().filter(stands) {
            return cut.clone();
        }
        let cut = cutter.cut(&*own).await;
        cutter.last = Some((now, cut.clone()));
        cut
    });
    cut.await.map_err(|error| error.to_string())?
}

impl Cutter {
    async fn cut(&mut self, product: &dyn Product) -> Result<Cut> {
        let view = product.view(false).await?;
        if view.is_migrating {
            return Err("a move that an older release began has to end first".to_owned().into());
        }
        // A dead master or proxy is found before any client waits.
        let ticks = self.reach_masters(product, &view).await?;
        let mut proxies = product.proxies();
        // The writes of one server have one order anyway.
        let is_single = self.masters.len() == 1;
        proxies.retain(|_, _| !is_single);
        let holders = Holders::reach(product, proxies, &mut self.round_trips).await;
        let cut = loop {
            let is_last = self.limit() == HOLD_MAX;
            match self.attempt(&holders).await {
                Ok(cut) => break cut,
                Err(error) if is_last => {
                    self.rests_until = Some(Instant::now() + REST);
                    return Err(error);
                }
                Err(error @ BackupError::Server { .. }) => return Err(error),
                Err(_) => self.strain += CUTS_PER_HALVING,
            }
        };
        self.strain = self.strain.saturating_sub(1);
        if !is_single {
            let masters = self.masters.values_mut();
            try_join_all(masters.map(|master| refuse_others(master, &holders))).await?;
        }
        let layout = product.view(true).await?.layout;
        match layout.serves_like(&view.layout) {
            true => Ok(Cut { layout, ticks, ..cut }),
            false => Err("the topology has just changed".to_owned().into()),
        }
    }

    /// Returns their ticks.
    async fn reach_masters(
        &mut self,
        product: &dyn Product,
        view: &View,
    ) -> Result<BTreeMap<u32, u64>> {
        let mut known = std::mem::take(&mut self.masters);
        let reached = view.layout.owners().map(|group| {
            let address = view.layout.master(group).unwrap_or_default();
            let known = known.remove(&group).filter(|it| it.address == address && it.is_usable());
            async move {
                let connect =
                    ServerConnection::master_within(product, view, group, URGENT_SILENCE_MAX);
                let mut master = match known {
                    Some(master) => master,
                    None => connect.await?,
                };
                let tick = master.tick().await?;
                Ok::<_, BackupError>((group, master, tick))
            }
        });
        let (mut ticks, mut result) = (BTreeMap::new(), Ok(()));
        for reached in join_all(reached).await {
            result = result.and(reached.map(|(group, master, tick)| {
                self.masters.insert(group, master);
                ticks.extend(tick.map(|tick| (group, tick)));
            }));
        }
        match result {
            Ok(()) if self.masters.is_empty() => Err("no group has slots".to_owned().into()),
            result => result.map(|()| ticks),
        }
    }

    async fn attempt(&mut self, holders: &Holders<'_>) -> Result<Cut> {
        let (number, limit) = (fastrand::u64(1..), self.limit());
        let read = async {
            holders.hold(number, limit).await?;
            let (unix_ms, at) = (moment::now(), Some(Instant::now()));
            let positions = self.masters.iter_mut().map(|(group, master)| async move {
                let (id, offset, _) = master.stream().await?;
                Ok::<_, BackupError>((*group, (id, offset)))
            });
            let positions = try_join_all(positions).await?.into_iter().collect();
            // Writes go on if there is one master, which has answered at some time in between.
            let until_unix_ms = if self.masters.len() == 1 { moment::now() } else { unix_ms };
            Ok(Cut { unix_ms, until_unix_ms, positions, at, ..Cut::default() })
        };
        let cut: Result<Cut> = read.await;
        let released = holders.release(number).await;
        cut.and_then(|cut| released.map(|()| cut))
    }

    fn limit(&self) -> Duration {
        HOLD_MAX.min(HOLD_MIN * (1 << self.strain.div_ceil(CUTS_PER_HALVING)))
    }
}

/// Fails if a proxy that did not hold its writes may have used a master.
async fn refuse_others(master: &mut ServerConnection, holders: &Holders<'_>) -> Result<()> {
    let clients = master.call(&["CLIENT", "LIST", "TYPE", "normal"]).await?.into_text();
    let is_idle = |line: &str| {
        client_field(line, "idle").and_then(|it| it.parse::<u64>().ok()) >= Some(IDLE_S_MIN)
    };
    let active = clients.lines().filter(|line| !is_idle(line));
    let mut proxies = active.filter_map(|line| connection::parse(client_field(line, "name")?));
    match proxies.find(|proxy| !holders.includes(proxy.token, proxy.process)) {
        None => Ok(()),
        Some(proxy) => Err(BackupError::Other(format!(
            "a process of proxy {} serves clients, but does not answer the leader within \
             {ANSWER_MAX:?}: see `codis-admin proxy list`, and check its link to the leader",
            proxy.token
        ))),
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    /// The time between the end of a cut that takes `time` and the start of the next.
    async fn pause_after(time: Duration, succeeds: bool) -> Duration {
        let began = Instant::now();
        on_schedule(async {
            sleep(time).await;
            succeeds
        })
        .await;
        began.elapsed() - time
    }

    #[tokio::test(start_paused = true)]
    async fn only_a_slow_cut_that_succeeds_is_followed_at_once() {
        let slow = Duration::from_millis(1200);
        assert_eq!(pause_after(slow, true).await, Duration::ZERO);
        assert!(pause_after(slow, false).await > Duration::ZERO);
        assert!(pause_after(Duration::ZERO, true).await > Duration::ZERO);
    }
}
