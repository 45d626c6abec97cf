//! A short version of the fuzz tests, with fixed seeds: valid files and streams with a few bytes
//! changed. `make fuzz` runs the full version.

#[allow(unreachable_pub, reason = "public in the fuzzing crate")]
#[path = "../../../proxy/fuzz/src/snapshots.rs"]
mod snapshots;
#[allow(unreachable_pub, reason = "public in the fuzzing crate")]
#[path = "../../../proxy/fuzz/src/streams.rs"]
mod streams;

const FILES: [&[u8]; 5] = [
    include_bytes!("../testdata/redis-2.8.rdb"),
    include_bytes!("../testdata/redis-5.0.rdb"),
    include_bytes!("../testdata/redis-7.0-lfu.rdb"),
    include_bytes!("../testdata/redis-8.2.rdb"),
    include_bytes!("../testdata/valkey-9.1.rdb"),
];

const STREAM: &[u8] = b"\x07\x08*2\r\n$6\r\nSELECT\r\n$1\r\n3\r\n*3\r\n$3\r\nSET\r\n$1\r\nk\r\n\
    $12\r\n*1\r\n$4\r\nPING\r\n\n\n*0\r\n\
    *4\r\n$4\r\nMSET\r\n$1\r\na\r\n$0\r\n\r\n$1\r\nb\r\n*1\r\n$4\r\nPING\r\n";

/// Changes a few bytes: replaces, removes or duplicates them.
fn mutate(rng: &mut fastrand::Rng, bytes: &mut Vec<u8>) {
    for _ in 0..rng.usize(1..6) {
        let at = rng.usize(..bytes.len());
        match rng.u8(..4) {
            0 => bytes[at] = rng.u8(..),
            1 => bytes[at] = bytes[rng.usize(..bytes.len())],
            2 if bytes.len() > 2 => _ = bytes.remove(at),
            _ => bytes.insert(at, bytes[at]),
        }
    }
}

#[test]
fn files_read_the_same_however_they_are_cut() {
    let mut rng = fastrand::Rng::with_seed(1);
    for round in 0..codis_testbed::sized(3_000, 20_000) {
        let mut bytes = [&[rng.u8(..)], FILES[round % FILES.len()]].concat();
        mutate(&mut rng, &mut bytes);
        snapshots::run(&bytes);
    }
}

#[test]
fn streams_read_the_same_however_they_are_cut() {
    let mut rng = fastrand::Rng::with_seed(2);
    for _ in 0..codis_testbed::sized(20_000, 100_000) {
        let mut bytes = STREAM.to_vec();
        mutate(&mut rng, &mut bytes);
        streams::run(&bytes);
    }
}
