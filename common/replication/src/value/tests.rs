use super::*;
use crate::{Event, RdbReader, payload};
use std::collections::BTreeMap;

/// The answers of servers to `DUMP`, for the same commands (`testdata/make.py`).
const DUMPS: [&str; 7] = [
    include_str!("../../testdata/redis-2.8.dump"),
    include_str!("../../testdata/redis-3.2.dump"),
    include_str!("../../testdata/redis-5.0.dump"),
    include_str!("../../testdata/redis-6.2.dump"),
    include_str!("../../testdata/redis-7.0.dump"),
    include_str!("../../testdata/redis-8.2.dump"),
    include_str!("../../testdata/valkey-9.1.dump"),
];

fn unhex(text: &str) -> Vec<u8> {
    let byte = |at: usize| u8::from_str_radix(&text[at..at + 2], 16).expect("hex");
    (0..text.len()).step_by(2).map(byte).collect()
}

/// The digest of each key, with its bytes fed in pieces of this size.
fn digests(dump: &str, piece: usize) -> BTreeMap<String, Digest> {
    let digest = |line: &str| {
        let [database, key, dumped] = line.split(' ').collect::<Vec<_>>()[..] else {
            panic!("{line}");
        };
        let dumped = unhex(dumped);
        let (kind, value) = payload::open(&dumped).expect("a payload");
        let mut digester = Digester::new(kind, 0);
        value.chunks(piece).for_each(|bytes| digester.feed(bytes));
        (format!("{database} {}", unhex(key).escape_ascii()), digester.finish())
    };
    dump.lines().map(digest).collect()
}

#[test]
fn the_same_contents_have_the_same_digest_in_every_release() {
    let mut first = BTreeMap::new();
    for (dump, piece) in DUMPS.into_iter().flat_map(|dump| [(dump, 1), (dump, usize::MAX)]) {
        for (key, digest) in digests(dump, piece) {
            assert!(!digest.is_damaged, "{key}");
            // Older releases have refused the times of these fields.
            if key.starts_with("0 fields:") && digest.field_times == 0 {
                continue;
            }
            assert_eq!(*first.entry(key.clone()).or_insert(digest), digest, "{key}");
        }
    }
    assert_eq!((first["0 list:long"].count, first["0 set:long"].count), (170, 21));
    assert_ne!(first["0 fields:small"].field_times, 0);
    assert_ne!(first["0 set:small"], first["0 set:long"]);
}

#[test]
fn the_order_counts_only_in_lists_and_expired_fields_do_not_count() {
    let of = |collection, names: [&str; 2], expires_at_ms| {
        let mut digest = Digest::of_empty(collection);
        for name in names {
            digest.add(&Element { name: name.into(), expires_at_ms, ..Element::default() }, 10);
        }
        digest
    };
    let (set, list, hash) = (Collection::Set, Collection::List, Collection::Hash);
    assert_eq!(of(set, ["a", "b"], None), of(set, ["b", "a"], None));
    assert_ne!(of(list, ["a", "b"], None), of(list, ["b", "a"], None));
    assert_ne!(of(hash, ["a", "b"], Some(11)), of(hash, ["a", "b"], Some(12)));
    assert_eq!(of(hash, ["a", "b"], Some(10)), Digest::of_empty(hash));
}

fn digest_of(code: u8, value: &[u8]) -> Digest {
    let mut digester = Digester::new(Kind { code, flavour: Flavour::Redis }, 0);
    digester.feed(value);
    digester.finish()
}

#[test]
fn a_zipmap_equals_the_hash_that_a_server_makes_of_it() {
    let zipmap = b"\x0e\x02\x01a\x01\x02xZZ\x01b\x01\x00y\xff";
    assert_eq!(digest_of(9, zipmap), digest_of(4, b"\x02\x01b\x01y\x01a\x01x"));
    assert!(digest_of(9, &zipmap[..10]).is_damaged);
}

#[test]
fn compression_does_not_count_in_modules_and_arrays() {
    // Nine times `a`: as it is, and with LZF.
    let (plain, packed) = (&b"\x09aaaaaaaaa"[..], &b"\xc3\x04\x09\x00a\xc0\x00"[..]);
    for (code, head, end) in [(7, &b"\x01\x05"[..], &b"\x00"[..]), (28, b"\x01\x00\x07\x00", b"")] {
        let of = |text: &[u8]| digest_of(code, &[head, text, end].concat());
        assert_eq!(of(plain), of(packed));
        assert_ne!(of(plain), of(b"\x09aaaaaaaab"));
    }
}

/// The files are from RedisTimeSeries 8.2. `raw` has a label, and a compaction rule for each of
/// `sums`, which is not compressed, and `averages`. `plain` has no rule.
#[test]
fn a_time_series_of_a_snapshot_equals_its_dump_except_for_its_rules() {
    let dumps = include_str!("../../testdata/time-series.dump");
    let dumped = digests(dumps, 1);
    let mut reader = RdbReader::new();
    reader.feed(include_bytes!("../../testdata/time-series.rdb"));
    let (mut name, mut saved) = (String::new(), BTreeMap::<_, Vec<u8>>::new());
    while let Some(event) =
        reader.next().expect("a snapshot").filter(|it| !matches!(it, Event::End))
    {
        match event {
            Event::Key(key) => name = format!("0 {}", key.name.escape_ascii()),
            Event::Value { bytes, .. } => saved.entry(name.clone()).or_default().extend(bytes),
            _ => {}
        }
    }
    assert_eq!(saved.len(), 4);
    for (name, value) in saved {
        let none = Compactions::default();
        assert_eq!(dumped[&name].compactions, Some(none), "{name}");
        let compactions = Some(match name.as_str() {
            "0 plain" => none,
            "0 raw" => {
                none.with_rule(b"averages", "AVG", [10, 0]).with_rule(b"sums", "SUM", [10, 0])
            }
            _ => none.with_source(b"raw"),
        });
        assert_eq!(digest_of(7, &value), Digest { compactions, ..dumped[&name] }, "{name}");
    }
    // The first sample of `raw` is 1.5, and is in the header of its first chunk.
    let changed = dumps.replace("3ff8000000000000", "3ff9000000000000");
    assert_ne!(digests(&changed, 1)["0 raw"], dumped["0 raw"]);
}
