//! Passes the scripts of each proxy on to all others; see [`codis_state::scripts`].
//!
//! The leader keeps them in memory only. A new leader gets them from the proxies, which send all
//! that they know when they connect.

use std::collections::{HashMap, VecDeque};
use std::sync::Arc;
use std::time::Duration;

use codis_proto::link::v1::Scripts;
use codis_state::scripts::{Library, OWN, Peer, digest};
use parking_lot::Mutex;
use tokio::sync::watch;
use tokio::time::{Instant, sleep_until};

/// How long a confirmation waits for a proxy that does not answer.
const PATIENCE: Duration = Duration::from_millis(500);

/// The number of the primary as a source of scripts. No proxy has it.
const PRIMARY: u64 = u64::MAX;

/// The scripts of all proxies.
#[derive(Default)]
pub(in crate::server) struct Hub {
    inner: Mutex<Inner>,
    /// The serial of the library.
    serial: watch::Sender<u64>,
    /// The serial that all proxies have confirmed.
    everywhere: watch::Sender<u64>,
}

#[derive(Default)]
struct Inner {
    library: Library,
    /// The serial that each stream's proxy has confirmed, by its number as a source.
    confirmed: HashMap<u64, u64>,
    sources: u64,
}

impl Hub {
    /// Changes the library or the confirmations, and wakes the streams that this concerns.
    fn change<T>(&self, change: impl FnOnce(&mut Inner) -> T) -> T {
        let mut inner = self.inner.lock();
        let result = change(&mut inner);
        let serial = inner.library.serial();
        let everywhere = inner.confirmed.values().copied().min().unwrap_or(serial);
        self.serial.send_if_modified(|known| std::mem::replace(known, serial) != serial);
        self.everywhere.send_if_modified(|known| std::mem::replace(known, everywhere) < everywhere);
        result
    }

    /// Whether a proxy has sent the script with this digest, in hexadecimal digits.
    pub(in crate::server) fn has(&self, name: &str) -> bool {
        digest(name.as_bytes()).is_some_and(|it| self.inner.lock().library.get(&it).is_some())
    }

    /// The next scripts that a standby lacks.
    pub(in crate::server) fn news_for(&self, standby: &mut Peer) -> Option<Scripts> {
        standby.next(&self.inner.lock().library).map(Scripts::from)
    }

    /// Passes scripts of the primary on to all proxies.
    pub(in crate::server) fn add_of_primary(&self, scripts: Scripts) {
        self.change(|inner| inner.library.merge(scripts.into(), PRIMARY));
    }
}

/// A confirmation that a proxy waits for.
struct Owed {
    number: u64,
    /// The serial that all proxies must have.
    serial: u64,
    deadline: Instant,
}

/// The part of one stream in this. It begins with the proxy's first message about scripts.
pub(super) struct Exchange {
    hub: Arc<Hub>,
    peer: Option<Peer>,
    owed: VecDeque<Owed>,
}

impl Exchange {
    pub(super) fn new(hub: &Arc<Hub>) -> Self {
        Self { hub: Arc::clone(hub), peer: None, owed: VecDeque::new() }
    }

    /// Handles a message of the proxy.
    pub(super) fn take(&mut self, message: Scripts) {
        let (number, confirmed) = (message.number, message.confirmed);
        let (before, serial) = self.hub.change(|inner| {
            let peer = self.peer.get_or_insert_with(|| {
                inner.sources += 1;
                Peer::new(OWN + inner.sources)
            });
            let known = inner.confirmed.entry(peer.source).or_default();
            *known = confirmed.max(*known);
            let before = inner.library.serial();
            inner.library.merge(message.into(), peer.source);
            (before, inner.library.serial())
        });
        match self.owed.back_mut() {
            _ if number == 0 => {}
            Some(last) if before == serial && last.serial == serial => last.number = number,
            _ => self.owed.push_back(Owed { number, serial, deadline: Instant::now() + PATIENCE }),
        }
    }

    /// Waits until there is a message for the proxy.
    pub(super) async fn due(&self) {
        let Some(peer) = &self.peer else { return std::future::pending().await };
        let (mut serial, mut everywhere) =
            (self.hub.serial.subscribe(), self.hub.everywhere.subscribe());
        let confirmable = async {
            let Some(owed) = self.owed.front() else { return std::future::pending().await };
            tokio::select! {
                _ = everywhere.wait_for(|serial| *serial >= owed.serial) => {}
                () = sleep_until(owed.deadline) => {}
            }
        };
        tokio::select! {
            _ = serial.wait_for(|serial| *serial > peer.sent) => {}
            () = confirmable => {}
        }
    }

    /// The next message for the proxy.
    pub(super) fn next(&mut self) -> Scripts {
        let Some(peer) = &mut self.peer else { return Scripts::default() };
        let news = peer.next(&self.hub.inner.lock().library);
        let mut message =
            news.map_or_else(Scripts::default, |news| Scripts { number: peer.sent, ..news.into() });
        let (everywhere, now) = (*self.hub.everywhere.borrow(), Instant::now());
        // The first confirmation also tells a proxy that it has all scripts.
        while let Some(owed) = self.owed.front()
            && owed.serial <= peer.sent
            && (owed.serial <= everywhere || owed.deadline <= now)
        {
            message.confirmed = owed.number;
            self.owed.pop_front();
        }
        message
    }
}

impl Drop for Exchange {
    fn drop(&mut self) {
        if let Some(peer) = &self.peer {
            self.hub.change(|inner| inner.confirmed.remove(&peer.source));
        }
    }
}
