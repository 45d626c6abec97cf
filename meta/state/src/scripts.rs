//! The Lua scripts that clients may call by their digests.
//!
//! They are not part of the replicated state. Each shard, each proxy and the leader has a
//! [`Library`] in memory, and sends its news to the others. Libraries may get the same news several
//! times and in any order: a script is in a library if its stamp is later than the last flush.

use ahash::AHashMap;
use codis_proto::link::v1 as wire;
use std::collections::BTreeMap;
use std::sync::Arc;

/// The SHA-1 digest of a script.
pub type Digest = [u8; 20];

/// Parses a digest of 40 hexadecimal digits.
#[must_use]
pub fn digest(text: &[u8]) -> Option<Digest> {
    if text.len() != 40 {
        return None;
    }
    let digit = |byte: u8| (byte as char).to_digit(16);
    let mut digest = Digest::default();
    for (byte, pair) in digest.iter_mut().zip(text.as_chunks::<2>().0) {
        *byte = (digit(pair[0])? * 16 + digit(pair[1])?) as u8;
    }
    Some(digest)
}

/// How many scripts of SCRIPT LOAD a library keeps, and as many of EVAL...
pub const SCRIPTS_MAX: usize = 4096;

/// ...and the largest total size of either, in bytes.
pub const BYTES_MAX: usize = 16 << 20;

/// A message has no further script after this many bytes, so that it delays no topology.
const MESSAGE_BYTES: usize = 256 << 10;

/// The source of what has not come from a [`Peer`].
pub const OWN: u64 = 0;

/// A script; see [`wire::Script`].
#[derive(Debug, Clone, PartialEq, Eq)]
#[allow(missing_docs, reason = "the message describes the fields")]
pub struct Script {
    pub digest: Digest,
    pub body: Option<Arc<[u8]>>,
    pub stamp: u64,
    pub loaded: bool,
}

impl Script {
    fn bytes(&self) -> usize {
        self.body.as_ref().map_or(0, |body| body.len())
    }
}

/// Changes of a library.
#[derive(Debug, Clone, Default, PartialEq, Eq)]
pub struct News {
    /// The stamp of the last flush.
    pub flushed: u64,
    /// New scripts, the oldest first.
    pub scripts: Vec<Script>,
}

impl From<wire::Scripts> for News {
    fn from(message: wire::Scripts) -> Self {
        let script = |wire::Script { digest, body, stamp, loaded }| {
            let digest = digest.try_into().ok()?;
            Some(Script { digest, body: body.map(Arc::from), stamp, loaded })
        };
        let scripts = message.scripts.into_iter().filter_map(script).collect();
        Self { flushed: message.flushed, scripts }
    }
}

impl From<News> for wire::Scripts {
    fn from(news: News) -> Self {
        let script = |Script { digest, body, stamp, loaded }| {
            let body = body.map(|body| body.to_vec());
            wire::Script { digest: digest.to_vec(), body, stamp, loaded }
        };
        let scripts = news.scripts.into_iter().map(script).collect();
        Self { scripts, flushed: news.flushed, ..Self::default() }
    }
}

/// Scripts of one origin, by serial, each with its source.
#[derive(Debug, Default)]
struct Shelf {
    scripts: BTreeMap<u64, (Script, u64)>,
    bytes: usize,
    /// The room that all scripts so far have taken: their bytes, or their share of [`BYTES_MAX`].
    taken: u64,
}

/// Where a script is.
#[derive(Debug, Clone, Copy)]
struct Place {
    loaded: bool,
    serial: u64,
    /// [`Shelf::taken`] before it was added.
    taken: u64,
}

/// A bounded set of scripts. If there is no room, the oldest are removed. Those of EVAL cannot
/// displace those of SCRIPT LOAD, because some programs send another text with each call. A script
/// that is called by its digest [counts as loaded again](Library::renew).
#[derive(Debug, Default)]
pub struct Library {
    /// By [`Script::loaded`].
    shelves: [Shelf; 2],
    places: AHashMap<Digest, Place>,
    flushed: u64,
    /// The latest stamp of a script.
    latest: u64,
    changes: u64,
}

impl Library {
    /// A number above 0 that rises with every change.
    #[must_use]
    pub fn serial(&self) -> u64 {
        self.changes + 1
    }

    /// The stamp of the last flush.
    #[must_use]
    pub fn flushed(&self) -> u64 {
        self.flushed
    }

    /// The stamp for a script or a flush that comes after everything here, whatever the clock says.
    #[must_use]
    pub fn stamp(&self, unix_us: u64) -> u64 {
        unix_us.max(self.latest.max(self.flushed).saturating_add(1))
    }

    /// The script with this digest.
    #[must_use]
    pub fn get(&self, digest: &Digest) -> Option<&Script> {
        let Place { loaded, serial, .. } = self.places.get(digest)?;
        self.shelves[usize::from(*loaded)].scripts.get(serial).map(|(script, _)| script)
    }

    /// Whether later scripts have taken one in `parts` of the room since this one was added.
    fn is_older_than(&self, digest: &Digest, parts: u64) -> bool {
        self.places.get(digest).is_some_and(|place| {
            self.shelves[usize::from(place.loaded)].taken - place.taken > BYTES_MAX as u64 / parts
        })
    }

    /// Keeps a script that is called by its digest. Returns the news for others, if there is any.
    pub fn renew(&mut self, digest: &Digest, unix_us: u64) -> Option<News> {
        let script = self.get(digest).filter(|it| !it.loaded || self.is_older_than(digest, 2))?;
        let script = Script { stamp: self.stamp(unix_us), loaded: true, ..script.clone() };
        self.add(script.clone(), OWN);
        Some(News { flushed: 0, scripts: vec![script] })
    }

    /// Applies news from [`OWN`] or from the [`Peer`] with this number.
    pub fn merge(&mut self, news: News, source: u64) {
        if news.flushed > self.flushed {
            self.flushed = news.flushed;
            self.changes += 1;
            let all = self.shelves.iter().flat_map(|shelf| shelf.scripts.values());
            let old = all.filter(|(script, _)| script.stamp <= news.flushed);
            let old: Vec<Digest> = old.map(|(script, _)| script.digest).collect();
            old.iter().for_each(|digest| self.remove(digest));
        }
        news.scripts.into_iter().for_each(|script| self.add(script, source));
    }

    fn add(&mut self, script: Script, source: u64) {
        // Another library may find a script old a little earlier than this one does.
        let is_renewed = |known: &Script| {
            script.loaded && script.stamp > known.stamp && self.is_older_than(&script.digest, 4)
        };
        let known = self.get(&script.digest);
        let is_known = known.is_some_and(|it| it.loaded >= script.loaded && !is_renewed(it));
        if is_known || script.stamp <= self.flushed || script.bytes() > BYTES_MAX {
            return;
        }
        self.remove(&script.digest);
        let place = usize::from(script.loaded);
        while let Some((_, (oldest, _))) = self.shelves[place].scripts.first_key_value()
            && (self.shelves[place].scripts.len() >= SCRIPTS_MAX
                || self.shelves[place].bytes + script.bytes() > BYTES_MAX)
        {
            let digest = oldest.digest;
            self.remove(&digest);
        }
        self.changes += 1;
        self.latest = self.latest.max(script.stamp);
        let serial = self.serial();
        let taken = self.shelves[place].taken;
        self.places.insert(script.digest, Place { loaded: script.loaded, serial, taken });
        self.shelves[place].taken += script.bytes().max(BYTES_MAX / SCRIPTS_MAX) as u64;
        self.shelves[place].bytes += script.bytes();
        self.shelves[place].scripts.insert(serial, (script, source));
    }

    fn remove(&mut self, digest: &Digest) {
        let Some(Place { loaded, serial, .. }) = self.places.remove(digest) else { return };
        let shelf = &mut self.shelves[usize::from(loaded)];
        shelf.bytes -= shelf.scripts.remove(&serial).map_or(0, |(script, _)| script.bytes());
    }
}

/// Another library, which gets the news of this one, except for those that came from it.
#[derive(Debug)]
pub struct Peer {
    /// Its number as a source.
    pub source: u64,
    /// The serial up to which it has been sent everything.
    pub sent: u64,
}

impl Peer {
    /// A peer that has been sent nothing.
    #[must_use]
    pub fn new(source: u64) -> Self {
        Self { source, sent: 0 }
    }

    /// The next news for it; `None` if it is up to date.
    pub fn next(&mut self, library: &Library) -> Option<News> {
        if self.sent == library.serial() {
            return None;
        }
        let shelves = library.shelves.iter();
        let mut unsent: Vec<_> =
            shelves.flat_map(|shelf| shelf.scripts.range(self.sent + 1..)).collect();
        unsent.sort_unstable_by_key(|(serial, _)| **serial);
        let mut news = News { flushed: library.flushed, scripts: Vec::new() };
        let mut bytes = 0;
        for (serial, (script, source)) in unsent {
            if bytes >= MESSAGE_BYTES {
                self.sent = serial - 1;
                return Some(news);
            }
            if *source != self.source {
                bytes += script.bytes() + size_of::<Script>();
                news.scripts.push(script.clone());
            }
        }
        self.sent = library.serial();
        Some(news)
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    fn digest(number: usize) -> Digest {
        let mut digest = Digest::default();
        digest[..8].copy_from_slice(&(number as u64).to_be_bytes());
        digest
    }

    fn news(number: usize, bytes: usize, stamp: u64, loaded: bool) -> News {
        let body = Some(vec![b'x'; bytes].into());
        News { flushed: 0, scripts: vec![Script { digest: digest(number), body, stamp, loaded }] }
    }

    #[test]
    fn a_flush_removes_earlier_scripts_in_whatever_order_the_news_arrive() {
        let all =
            [news(1, 1, 5, true), News { flushed: 6, ..News::default() }, news(2, 1, 7, true)];
        for order in [[0, 1, 2], [2, 1, 0], [0, 2, 1], [1, 0, 2]] {
            let mut library = Library::default();
            order.iter().for_each(|place| library.merge(all[*place].clone(), OWN));
            assert_eq!([1, 2].map(|one| library.get(&digest(one)).is_some()), [false, true]);
            assert_eq!(library.stamp(3), 8, "a clock may be behind");
        }
    }

    #[test]
    fn scripts_are_bounded_and_those_of_eval_displace_no_loaded_ones() {
        let mut library = Library::default();
        library.merge(news(0, 1, 1, false), OWN);
        library.merge(news(0, 1, 1, true), OWN);
        (1..2 * SCRIPTS_MAX).for_each(|number| library.merge(news(number, 1, 1, false), OWN));
        assert_eq!(library.places.len(), SCRIPTS_MAX + 1);
        (0..20).for_each(|number| library.merge(news(10_000 + number, 1 << 20, 1, false), OWN));
        assert_eq!((library.places.len(), library.shelves[0].bytes), (17, BYTES_MAX));
        assert!(library.get(&digest(0)).is_some());
    }

    #[test]
    fn a_script_in_use_stays_in_every_library_while_many_others_pass() {
        let (mut own, mut other, mut renewals) = (Library::default(), Library::default(), 0);
        own.merge(news(0, 1, 1, false), OWN);
        for number in 1..6 * SCRIPTS_MAX {
            if let Some(news) = own.renew(&digest(0), 0) {
                renewals += 1;
                other.merge(news, 1);
            }
            for library in [&mut own, &mut other] {
                library.merge(news(number, 1, 1, number % 2 == 0), OWN);
                assert!(library.get(&digest(0)).is_some(), "{number}");
            }
        }
        assert!(renewals < 10, "{renewals}");
    }

    #[test]
    fn a_peer_gets_each_script_once_in_small_messages_and_not_its_own() {
        let mut library = Library::default();
        for number in 0..10 {
            library.merge(news(number, 100_000, 1, number % 2 == 0), u64::from(number == 4));
        }
        let mut peer = Peer::new(1);
        let messages: Vec<News> = std::iter::from_fn(|| peer.next(&library)).collect();
        let sent = messages.iter().flat_map(|news| &news.scripts).map(|script| script.digest);
        assert_eq!(sent.collect::<Vec<_>>(), [0, 1, 2, 3, 5, 6, 7, 8, 9].map(digest));
        assert_eq!(messages.len(), 3);
    }
}
