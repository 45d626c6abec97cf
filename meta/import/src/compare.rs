//! Compares keys of the target with what they should be.

use crate::expiry::now_ms;
use crate::lane::Lane;
use crate::large;
use crate::wire::Pipeline;
use crate::write::Item;
use crate::{ImportError, Result};
use codis_client::{Value, time_series};
use codis_replication::value::{Digest, Digester};
use codis_replication::{Kind, payload};

/// Servers before 7.0 replicate how long a key lives, not when it expires. So a copied key may live
/// longer, by the time that the command took to arrive.
pub(crate) const EXPIRY_SLACK_MS: u64 = 2000;
/// How long the comparison of a large key may take. Its fields that expire meanwhile do not count.
const LARGE_SLACK_MS: u64 = 600_000;
/// How many differences are listed. The others are only counted.
const NAMED_MAX: usize = 1000;

/// The difference of a key that the source lacks.
pub(crate) const EXTRA: &str = "is only in the target";

/// That of a time series whose samples are the same.
const OTHER_RULES: &str = "has other compaction rules in the target";

/// The result of a comparison.
#[derive(Debug, Clone, Default, PartialEq, Eq, serde::Serialize)]
pub struct Differences {
    /// How many keys differ.
    pub count: u64,
    /// A message for each difference, or only for the first ones if there are many.
    pub named: Vec<String>,
    /// How many of the keys only the target has.
    #[serde(skip)]
    pub(crate) extra: u64,
    /// A database in which a time series has other compaction rules.
    #[serde(skip)]
    pub(crate) without_rule: Option<u64>,
}

impl Differences {
    pub(crate) fn add(&mut self, database: u64, key: &[u8], how: &str) {
        self.count += 1;
        self.extra += u64::from(how == EXTRA);
        self.without_rule = self.without_rule.or((how == OTHER_RULES).then_some(database));
        if self.named.len() < NAMED_MAX {
            self.named.push(format!("key '{}' of database {database} {how}", key.escape_ascii()));
        }
    }
}

/// What a key of the target should be.
#[derive(Debug, Clone)]
pub(crate) struct Wanted {
    pub(crate) name: Vec<u8>,
    /// `None` if it should not exist.
    pub(crate) digest: Option<Digest>,
    pub(crate) expires_at_ms: Option<u64>,
    /// The size of its value.
    pub(crate) bytes: usize,
    is_large: bool,
    /// Whether [`Digest::deliveries`] counts.
    has_deliveries: bool,
    /// Fields that expire by then do not count.
    horizon_ms: u64,
    /// How far the clock of the source is ahead of this machine's.
    skew_ms: i64,
}

/// Makes a [`Wanted`] while the value arrives.
#[derive(Debug)]
pub(crate) struct Summary {
    wanted: Wanted,
    kind: Kind,
    digester: Digester,
}

impl Summary {
    /// The key will be compared within `within_ms`.
    pub(crate) fn new(name: &[u8], kind: Kind, expires_at_ms: Option<u64>, within_ms: u64) -> Self {
        let horizon_ms = now_ms() + within_ms;
        let wanted = Wanted { expires_at_ms, horizon_ms, ..Wanted::absent(name) };
        Self { wanted, kind, digester: Digester::new(kind, horizon_ms) }
    }

    pub(crate) fn feed(&mut self, bytes: &[u8]) {
        self.wanted.bytes += bytes.len();
        self.digester.feed(bytes);
    }

    pub(crate) fn finish(self) -> Wanted {
        let is_large = large::is_large(self.kind, self.wanted.bytes);
        Wanted { digest: Some(self.digester.finish()), is_large, ..self.wanted }
    }
}

impl Wanted {
    pub(crate) fn absent(name: &[u8]) -> Self {
        let (name, digest, expires_at_ms) = (name.to_vec(), None, None);
        Self {
            name,
            digest,
            expires_at_ms,
            bytes: 0,
            is_large: false,
            has_deliveries: false,
            horizon_ms: 0,
            skew_ms: 0,
        }
    }

    /// An item that is compared at once.
    pub(crate) fn of(item: &Item) -> Self {
        let Some((kind, value)) = item.payload.as_deref().and_then(payload::open) else {
            return Self::absent(&item.name);
        };
        let within =
            if large::is_large(kind, value.len()) { LARGE_SLACK_MS } else { EXPIRY_SLACK_MS };
        let mut summary = Summary::new(&item.name, kind, item.expires_at_ms, within);
        summary.feed(value);
        summary.finish()
    }

    pub(crate) fn with_deliveries(self, has_deliveries: bool) -> Self {
        Self { has_deliveries, ..self }
    }

    pub(crate) fn with_skew(self, skew_ms: i64) -> Self {
        Self { skew_ms, ..self }
    }

    /// Whether the target may have deleted it by now.
    fn may_be_gone(&self) -> bool {
        self.digest.is_none_or(|digest| digest.collection.is_some() && digest.count == 0)
            || self.expires_at_ms.is_some_and(|at| at <= self.source_ms() + EXPIRY_SLACK_MS)
    }

    fn source_ms(&self) -> u64 {
        now_ms().saturating_add_signed(self.skew_ms)
    }

    fn is_time_series(&self) -> bool {
        self.digest.is_some_and(|digest| digest.compactions.is_some())
    }

    /// How the target's value differs.
    fn other_value(&self, theirs: Option<Digest>) -> Option<&'static str> {
        let counted =
            |it: Digest| if self.has_deliveries { it } else { Digest { deliveries: 0, ..it } };
        match (self.digest.map(counted), theirs.map(counted)) {
            (None, _) => Some(EXTRA),
            (Some(ours), Some(theirs)) if ours == theirs => None,
            (Some(ours), Some(theirs))
                if ours == Digest { field_times: ours.field_times, ..theirs } =>
            {
                Some("has fields that expire at another time in the target")
            }
            (Some(ours), Some(theirs))
                if ours == Digest { compactions: ours.compactions, ..theirs } =>
            {
                Some(OTHER_RULES)
            }
            _ => Some("has another value in the target"),
        }
    }

    /// How the expiry differs, from the replies to PTTL and to PEXPIRETIME, which older servers
    /// lack.
    fn other_expiry(&self, left_ms: i64, at_ms: Option<i64>) -> Option<&'static str> {
        let is_near = |ours: u64, theirs: u64| ours.abs_diff(theirs) <= EXPIRY_SLACK_MS;
        let is_same = match (self.expires_at_ms, u64::try_from(left_ms)) {
            (Some(ours), Ok(left)) => {
                is_near(ours, self.source_ms().saturating_add(left))
                    || at_ms.is_some_and(|at| is_near(ours, at.unsigned_abs()))
            }
            (ours, theirs) => ours.is_none() && theirs.is_err(),
        };
        (!is_same).then_some("expires at another time in the target")
    }
}

/// A key that differs, and how.
pub(crate) type Different = (Vec<u8>, &'static str);

/// Those of the keys that differ in a database of the target.
pub(crate) async fn compare(
    lane: &mut Lane,
    database: u64,
    keys: Vec<Wanted>,
) -> Result<Vec<Different>> {
    let in_pieces = |key: &Wanted| key.digest.and_then(|it| it.collection).filter(|_| key.is_large);
    let mut questions = Pipeline::default();
    for key in &keys {
        let is_dumped = key.digest.is_some() && in_pieces(key).is_none();
        questions.add(&[if is_dumped { b"DUMP" } else { b"TYPE" }, &key.name]);
        questions.add(&[b"PTTL", &key.name]);
        if key.expires_at_ms.is_some() {
            questions.add(&[b"PEXPIRETIME", &key.name]);
        }
        // It also removes a rule whose other time series is not on the same server.
        if key.is_time_series() {
            questions.add(&[b"TS.INFO", &key.name]);
        }
    }
    let mut replies = lane.ask(database, &questions).await?.into_iter();
    let mut next = || replies.next().unwrap_or(Value::Nil);
    let mut different = Vec::new();
    for key in keys {
        let (dumped, left_ms) = (ImportError::of_target(next())?, ImportError::of_target(next())?);
        let at_ms = key.expires_at_ms.and_then(|_| next().integer());
        let rules = key.is_time_series().then(|| time_series::compactions(next()));
        let how = match left_ms.integer() {
            Some(-2) | None => (!key.may_be_gone()).then_some("is missing in the target"),
            // It has expired a moment earlier in the source.
            Some(left_ms @ 0..)
                if key.digest.is_none() && left_ms.unsigned_abs() <= EXPIRY_SLACK_MS =>
            {
                None
            }
            Some(left_ms) => {
                let expiry = key.other_expiry(left_ms, at_ms);
                let theirs = match in_pieces(&key) {
                    Some(kind) => {
                        large::digest(lane, (database, &key.name), kind, key.horizon_ms).await?
                    }
                    None => dumped.bytes().and_then(payload::open).map(|(kind, value)| {
                        let mut digester = Digester::new(kind, key.horizon_ms);
                        digester.feed(value);
                        Digest { compactions: rules, ..digester.finish() }
                    }),
                };
                // A large key may have expired while it was read.
                key.other_value(theirs).filter(|_| !(key.is_large && key.may_be_gone())).or(expiry)
            }
        };
        different.extend(how.map(|how| (key.name, how)));
    }
    Ok(different)
}

/// Whether each of these keys exists in the target.
pub(crate) async fn exist<T: AsRef<[u8]>>(
    lane: &mut Lane,
    database: u64,
    keys: &[T],
) -> Result<Vec<bool>> {
    let mut found = Vec::with_capacity(keys.len());
    for some in keys.chunks(1000) {
        let mut questions = Pipeline::default();
        some.iter().for_each(|key| questions.add(&[b"EXISTS", key.as_ref()]));
        for reply in lane.ask(database, &questions).await? {
            found.push(ImportError::of_target(reply)? == Value::Integer(1));
        }
    }
    Ok(found)
}
