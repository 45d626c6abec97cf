//! Shares scripts with the other proxies, through the leader; see [`codis_state::scripts`].

use super::super::state::State;
use super::{Link, Shared};
use codis_dataplane::messages::ShardMessage;
use codis_proto::link::v1 as wire;
use codis_state::scripts::{Library, News, OWN, Peer};
use parking_lot::Mutex;
use std::collections::VecDeque;
use std::sync::Arc;
use std::time::Duration;
use tokio::sync::watch;
use tokio::time::timeout;

/// How long clients wait for the leader: until it has confirmed their script, or sent all scripts
/// to a proxy that starts. The leader waits half as long for other proxies.
const PATIENCE: Duration = Duration::from_secs(1);

/// The scripts of this proxy. All numbers are serials of its library.
#[derive(Default)]
pub(super) struct Sharing {
    library: Mutex<Library>,
    serial: watch::Sender<u64>,
    /// Up to where all shards have the scripts.
    installed: watch::Sender<u64>,
    /// Up to where all proxies have them, or clients have stopped waiting for that.
    confirmed: watch::Sender<u64>,
    /// The last change that came from a shard.
    own: Mutex<u64>,
    streams: Mutex<u64>,
}

impl Sharing {
    /// Returns the serials before and after the news.
    fn merge(&self, news: News, source: u64) -> (u64, u64) {
        let mut library = self.library.lock();
        let before = library.serial();
        library.merge(news, source);
        self.serial.send_replace(library.serial());
        (before, library.serial())
    }

    fn confirm(&self, serial: u64) {
        self.confirmed.send_modify(|known| *known = serial.max(*known));
    }
}

/// Sends a shard's news to all shards and proxies. When they have them, the `waiter` is told: a
/// shard, and a number for it.
pub(in crate::control) fn share_scripts(
    state: &Arc<State>,
    link: Option<&Link>,
    news: News,
    waiter: Option<(usize, u32)>,
) {
    let proxies = link.map(|link| share(&link.shared, news.clone()));
    let news = Arc::new(news);
    let tell =
        move |done| ShardMessage::Scripts { news: Arc::clone(&news), completes: false, done };
    let shards = state.shards.ask_all(tell);
    let (Some((shard, waiter)), state) = (waiter, Arc::clone(state)) else { return };
    tokio::spawn(async move {
        shards.await;
        if let Some(proxies) = proxies {
            proxies.await;
        }
        // An error means that the shard has ended, so no client is left to tell.
        let _ = state.shards.tell(shard, ShardMessage::ScriptsShared(waiter));
    });
}

/// Sends news to all proxies. The future waits a limited time until they have them.
fn share(shared: &Arc<Shared>, news: News) -> impl Future<Output = ()> + use<> {
    let (before, after) = shared.scripts.merge(news, OWN);
    let mut own = shared.scripts.own.lock();
    if after > before {
        *own = after;
    }
    let (shared, serial) = (Arc::clone(shared), *own);
    async move {
        let mut confirmed = shared.scripts.confirmed.subscribe();
        let is_connected = shared.status.borrow().connected;
        let everywhere = async { confirmed.wait_for(|known| *known >= serial).await.map(drop) };
        if is_connected && timeout(PATIENCE, everywhere).await.is_err() {
            shared.scripts.confirm(serial);
        }
    }
}

/// Passes the scripts of other proxies on to the shards.
pub(super) async fn install(state: Arc<State>, shared: Arc<Shared>) {
    let scripts = &shared.scripts;
    let (mut shards, mut serial) = (Peer::new(OWN), scripts.serial.subscribe());
    let mut confirmed = scripts.confirmed.subscribe();
    let has_all = async { confirmed.wait_for(|known| *known > 0).await.map(drop) };
    let mut has_all = std::pin::pin!(timeout(PATIENCE, has_all));
    let mut is_complete = false;
    loop {
        let completes = tokio::select! {
            biased;
            _ = serial.wait_for(|serial| *serial > shards.sent) => false,
            _ = &mut has_all, if !is_complete => true,
        };
        is_complete |= completes;
        let news = shards.next(&scripts.library.lock()).unwrap_or_default();
        let news = Arc::new(news);
        let tell = |done| ShardMessage::Scripts { news: Arc::clone(&news), completes, done };
        state.shards.ask_all(tell).await;
        scripts.installed.send_replace(shards.sent);
    }
}

/// The part of one stream in this.
pub(super) struct Exchange<'a> {
    scripts: &'a Sharing,
    leader: Peer,
    /// The leader's numbers, each with the serial that the shards must have for its confirmation.
    owed: VecDeque<(u64, u64)>,
}

impl<'a> Exchange<'a> {
    pub(super) fn new(scripts: &'a Sharing) -> Self {
        let mut streams = scripts.streams.lock();
        *streams += 1;
        Self { scripts, leader: Peer::new(OWN + *streams), owed: VecDeque::new() }
    }

    /// Handles a message of the leader.
    pub(super) fn take(&mut self, message: wire::Scripts) {
        let (number, confirmed) = (message.number, message.confirmed);
        let (_, serial) = self.scripts.merge(message.into(), self.leader.source);
        self.owed.extend((number > 0).then_some((number, serial)));
        self.scripts.confirm(confirmed);
    }

    /// Waits until there is a message for the leader.
    pub(super) async fn due(&self) {
        let (mut serial, mut installed) =
            (self.scripts.serial.subscribe(), self.scripts.installed.subscribe());
        let needed = self.owed.front().map_or(u64::MAX, |(_, serial)| *serial);
        tokio::select! {
            _ = serial.wait_for(|serial| (*serial).max(1) > self.leader.sent) => {}
            _ = installed.wait_for(|serial| *serial >= needed) => {}
        }
    }

    /// The next message for the leader.
    pub(super) fn next(&mut self) -> wire::Scripts {
        let news = self.leader.next(&self.scripts.library.lock());
        let numbered = |news: News| wire::Scripts { number: self.leader.sent, ..news.into() };
        let mut message = news.map_or_else(wire::Scripts::default, numbered);
        let installed = *self.scripts.installed.borrow();
        while let Some(&(number, _)) = self.owed.front().filter(|(_, at)| *at <= installed) {
            message.confirmed = number;
            self.owed.pop_front();
        }
        message
    }
}
