//! A summary of a value that is the same for the same contents, in any encoding and release.

use std::hash::{DefaultHasher, Hash, Hasher as _};

use super::{Collection, Decoder, Element};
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
    /// The contents are unknown, as those of a module's value. So the hash covers its parts.
    pub is_opaque: bool,
}

fn hash(value: impl Hash) -> u64 {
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

    /// The digest of the whole value. That of a damaged one equals no other.
    #[must_use]
    pub fn finish(self) -> Digest {
        if let Some(decoder) = &self.decoder {
            return Digest { is_opaque: !decoder.is_at_end(), ..self.digest };
        }
        let mut text = Vec::new();
        let (mut stream, mut deliveries) = (DefaultHasher::new(), 0_u64);
        let known = if payload::text(self.kind, &self.whole, &mut text) {
            // A HyperLogLog caches its count when it is read.
            if let Some(cache) = text.starts_with(b"HYLL").then(|| text.get_mut(8..16)).flatten() {
                cache.fill(0);
            }
            Some(hash(("string", text)))
        } else {
            let visited = visit_stream(
                self.kind,
                &self.whole,
                |part| part.hash(&mut stream),
                |part| deliveries = hash((deliveries, part)),
            );
            visited.map(|()| stream.finish()).or_else(|| vector_set(self.kind, &self.whole))
        };
        let contents = known.or_else(|| parts_of(self.kind, &self.whole).ok());
        let contents = contents.unwrap_or_else(|| hash((self.kind.code, &self.whole)));
        Digest { contents, deliveries, is_opaque: known.is_none(), ..self.digest }
    }
}

/// The hash of the parts of a module's value or an array, whether or not they are compressed.
fn parts_of(kind: Kind, value: &[u8]) -> Result<u64, Damage> {
    const OTHER: Damage = Damage("a module's value or an array");
    let (mut parts, mut all) = (Parts::new(value), DefaultHasher::new());
    // The type of a module, or the length of an array.
    let first = parts.number()?;
    match (kind.code, kind.flavour) {
        (7, _) => loop {
            match parts.number()? {
                0 => break,
                1 | 2 => parts.number()?.hash(&mut all),
                code @ (3 | 4) => parts.take(4 * (code - 2))?.hash(&mut all),
                5 => parts.text()?.hash(&mut all),
                _ => return Err(OTHER),
            }
        },
        (28, Flavour::Redis) => {
            for _ in 0..parts.number()? {
                parts.number()?.hash(&mut all);
            }
            for _ in 0..first {
                parts.number()?.hash(&mut all);
                match parts.number()? {
                    code @ (1 | 2) => (code, parts.take(8)?).hash(&mut all),
                    _ => parts.text()?.hash(&mut all),
                }
            }
        }
        _ => return Err(OTHER),
    }
    Ok(hash((kind.code, first, all.finish())))
}

/// The hash of a vector set's elements, with their attributes and vectors. Loading changes the
/// order of elements and links, and each server that runs VADD chooses the links at random.
fn vector_set(kind: Kind, value: &[u8]) -> Option<u64> {
    /// The nine letters of the module's type, without its version.
    const NAME: u64 = 0xbde7_2da2_bb1e_b400 >> 10;
    const HAS_PROJECTION: u64 = 1;
    let mut parts = Parts::new(value);
    (kind.code == 7 && parts.number().ok()? >> 10 == NAME).then_some(())?;
    // Each field follows the number of its type, and 0 ends them. A string counts by its hash.
    let mut fields: Vec<(bool, u64)> = Vec::new();
    loop {
        fields.push(match parts.number().ok()? {
            0 => break,
            2 => (false, parts.number().ok()?),
            5 => (true, hash(parts.text().ok()?)),
            _ => return None,
        });
    }
    let (_, flags) = fields.get(3)?;
    let (header, rest) =
        fields.split_at_checked(if flags & HAS_PROJECTION == 0 { 4 } else { 6 })?;
    // An element has some strings, numbers for its links, and one for the scale of its vector.
    let elements = rest.chunk_by(|(is_text, _), (next_is_text, _)| *is_text || !next_is_text);
    let without_links = |element: &[(bool, u64)]| {
        hash((&element[..element.partition_point(|(is_text, _)| *is_text)], element.last()))
    };
    Some(elements.map(without_links).fold(hash(header), u64::wrapping_add))
}
