//! A summary of a value that is the same for the same contents, in any encoding and release.

use std::hash::{DefaultHasher, Hash, Hasher as _};

use super::{Collection, Compactions, Decoder, Element, module};
use crate::payload;
use crate::rdb::parts::Parts;
use crate::rdb::{Damage, Flavour, Kind};
use crate::rewrite::visit_stream;

/// See the module documentation. It can be compared only within one process.
#[derive(Debug, Clone, Copy, Default, PartialEq, Eq)]
pub struct Digest {
    /// The type, if the value consists of elements.
    pub collection: Option<Collection>,
    /// The number of elements.
    pub count: u64,
    /// A hash of the contents.
    pub contents: u64,
    /// A hash of the times at which fields expire.
    pub field_times: u64,
    /// A hash of a stream's consumers, and of how often they got each entry. Replicas miss some.
    pub deliveries: u64,
    /// For a time series: the compaction rules that its bytes show.
    pub compactions: Option<Compactions>,
    /// The value could not be read.
    pub is_damaged: bool,
}

pub(super) fn hash(value: impl Hash) -> u64 {
    let mut hasher = DefaultHasher::new();
    value.hash(&mut hasher);
    hasher.finish()
}

impl Digest {
    /// The digest of a collection without elements.
    #[must_use]
    pub fn of_empty(collection: Collection) -> Self {
        Self { collection: Some(collection), ..Self::default() }
    }

    pub(super) fn of_contents(contents: impl Hash) -> Self {
        Self { contents: hash(contents), ..Self::default() }
    }

    /// Adds the next element, unless it expires by `horizon_ms`. One side of a comparison may have
    /// deleted such a field already.
    pub fn add(&mut self, element: &Element, horizon_ms: u64) {
        let Element { name, value, expires_at_ms } = element;
        if expires_at_ms.is_some_and(|at| at <= horizon_ms) {
            return;
        }
        let own = match self.collection {
            Some(Collection::List) => hash((self.count, name)),
            Some(Collection::Zset) => {
                // Releases print scores in different ways, and some turn -0 into 0.
                let score = std::str::from_utf8(value).ok().and_then(|it| it.parse::<f64>().ok());
                hash((name, score.map(|score| (score + 0.0).to_bits())))
            }
            _ => hash((name, value)),
        };
        self.count += 1;
        self.contents = self.contents.wrapping_add(own);
        let time = expires_at_ms.map_or(0, |at| hash((name, at)));
        self.field_times = self.field_times.wrapping_add(time);
    }
}

/// Makes the digest of a value while its bytes arrive.
#[derive(Debug)]
pub struct Digester {
    kind: Kind,
    horizon_ms: u64,
    decoder: Option<Decoder>,
    digest: Digest,
    /// A value that has no elements.
    whole: Vec<u8>,
}

impl Digester {
    /// For `horizon_ms`, see [`Digest::add`].
    #[must_use]
    pub fn new(kind: Kind, horizon_ms: u64) -> Self {
        let decoder = Decoder::new(kind);
        let digest =
            Digest { collection: decoder.as_ref().map(Decoder::collection), ..Digest::default() };
        Self { kind, horizon_ms, decoder, digest, whole: Vec::new() }
    }

    /// Adds the next bytes of the value.
    pub fn feed(&mut self, bytes: &[u8]) {
        let Some(decoder) = &mut self.decoder else { return self.whole.extend_from_slice(bytes) };
        decoder.feed(bytes);
        let mut elements = Vec::new();
        while decoder.read(&mut elements) == Ok(true) {
            elements.drain(..).for_each(|element| self.digest.add(&element, self.horizon_ms));
        }
    }

    /// The digest of the whole value.
    #[must_use]
    pub fn finish(self) -> Digest {
        if let Some(decoder) = &self.decoder {
            return Digest { is_damaged: !decoder.is_at_end(), ..self.digest };
        }
        let (kind, value) = (self.kind, &self.whole[..]);
        let known = [string, stream, module::digest, array].iter().find_map(|of| of(kind, value));
        known.unwrap_or_else(|| Digest {
            is_damaged: true,
            ..Digest::of_contents((kind.code, value))
        })
    }
}

fn string(kind: Kind, value: &[u8]) -> Option<Digest> {
    let mut text = Vec::new();
    payload::text(kind, value, &mut text).then_some(())?;
    // A HyperLogLog caches its count when it is read.
    if let Some(cache) = text.starts_with(b"HYLL").then(|| text.get_mut(8..16)).flatten() {
        cache.fill(0);
    }
    Some(Digest::of_contents(("string", text)))
}

fn stream(kind: Kind, value: &[u8]) -> Option<Digest> {
    let (mut contents, mut deliveries) = (DefaultHasher::new(), 0_u64);
    visit_stream(
        kind,
        value,
        |part| part.hash(&mut contents),
        |part| deliveries = hash((deliveries, part)),
    )?;
    Some(Digest { contents: contents.finish(), deliveries, ..Digest::default() })
}

/// The parts of an array, whether or not they are compressed.
fn array(kind: Kind, value: &[u8]) -> Option<Digest> {
    let parts = || -> Result<u64, Damage> {
        let (mut parts, mut all) = (Parts::new(value), DefaultHasher::new());
        let len = parts.number()?;
        for _ in 0..parts.number()? {
            parts.number()?.hash(&mut all);
        }
        for _ in 0..len {
            parts.number()?.hash(&mut all);
            match parts.number()? {
                code @ (1 | 2) => (code, parts.take(8)?).hash(&mut all),
                _ => parts.text()?.hash(&mut all),
            }
        }
        Ok(all.finish())
    };
    let is_array = kind == Kind { code: 28, flavour: Flavour::Redis };
    is_array.then(parts)?.ok().map(|parts| Digest::of_contents(("array", parts)))
}
