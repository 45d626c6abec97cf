//! An import at the end of a history, from a source that stalls, fails over or evicts. If it exits
//! with 0, the product must have the source's data.

use crate::clients::{Session, read_patiently};
use crate::cluster::{Cluster, last_lines, say};
use crate::faults::{Damage, Strike};
use crate::plan::{Disk, Fault, Import, ImportFault, Memory, Persistence, Setup, Victim};
use crate::rules::{Checked, PATIENCE, Rule};
use crate::server::Server;
use crate::values::Command;
use codis_testbed::{Process, Value, eventually};
use fastrand::Rng;
use parking_lot::Mutex;
use std::sync::atomic::{AtomicBool, Ordering::SeqCst};
use std::thread::sleep;
use std::time::{Duration, Instant};

/// Keys that have less time left may expire while they are compared.
const LASTING_MS: i64 = 60_000;
/// A stall is longer than the time to live of the keys that are renewed.
const STALL: Duration = Duration::from_millis(1500);

fn command(line: &str) -> Command {
    line.split(' ').map(Into::into).collect()
}

/// Writes of all types. The first letter after `in:` is the type of a key.
fn writes(rng: &mut Rng, round: u64, is_filling: bool) -> Vec<Command> {
    let (one, other, renewed) = (rng.u8(..40), rng.u8(..40), round.saturating_sub(20));
    let mut lines = vec![
        format!("INCR in:t{one}"),
        format!("RPUSH in:l{one} {round}"),
        format!("LMOVE in:l{one} in:l{other} LEFT RIGHT"),
        format!("HINCRBY in:h{one} f{other} 1"),
        format!("ZADD in:z{one} {round} m{other}"),
        format!("SET in:t-new{round} x"),
        format!("RENAME in:t-new{round} in:t-old{other}"),
        format!("DEL in:t{other}"),
        format!("HSET in:h-session{round} a 1"),
        format!("PEXPIRE in:h-session{round} 1000"),
        format!("HSET in:h-session{renewed} b 2"),
        format!("PEXPIRE in:h-session{renewed} 3600000"),
    ];
    lines.extend(is_filling.then(|| format!("SET in:t-fill{round} {}", "x".repeat(8000))));
    lines.iter().map(|line| command(line)).collect()
}

/// Runs the import, and adds what its fault does to the product to `damages`. Returns a summary.
pub(crate) fn run(
    cluster: &mut Cluster,
    import: Import,
    damages: &mut Vec<Damage>,
) -> Checked<String> {
    let Import { release, fault, choices } = import;
    let (policy, memory, persistence) = ("allkeys-random", Memory::Roomy, Persistence::None);
    let (password, config_renamed, short_repl_timeout, small_replica_buffers) = Default::default();
    let setup = Setup {
        policy,
        memory,
        persistence,
        password,
        config_renamed,
        short_repl_timeout,
        small_replica_buffers,
        ..cluster.setup.clone()
    };
    let [mut master, replica] = [(); 2].map(|()| cluster.start_outside(&setup, release));
    let call =
        |server: &Server, words: &[&str]| drop(server.call(words).expect("the source answers"));
    call(&replica, &["REPLICAOF", &master.host.ip().to_string(), "6379"]);
    eventually("the replica follows", || {
        replica.info().is_ok_and(|it| it.text("master_link_status") == "up")
    });
    let (rng, mut session) = (&mut Rng::with_seed(choices), Session::to(&master.address()));
    for round in 0..100 {
        session.pipeline(&writes(rng, round, false)).expect("the source answers");
    }
    let (log, state) = (cluster.folder.join("import.log"), cluster.folder.join("import.state"));
    let line = format!("import --from {} --state {}", master.address(), state.display());
    let mut process = cluster.spawn(&line, &log);
    let (current, enough) = (Mutex::new(master.address()), AtomicBool::new(false));
    let address = || current.lock().clone();
    std::thread::scope(|scope| {
        scope.spawn(|| {
            for round in (100..).take_while(|_| !enough.load(SeqCst)) {
                let written = Session::to(&address()).pipeline(&writes(
                    rng,
                    round,
                    fault == ImportFault::SourceEvicts,
                ));
                sleep(Duration::from_millis(if written.is_ok() { 20 } else { 200 }));
            }
        });
        let has_position = || std::fs::read_to_string(&state).is_ok_and(|it| it.contains("offset"));
        wait(&mut process, has_position);
        damages.extend(strike(cluster, fault, &mut master, &replica));
        if matches!(
            fault,
            ImportFault::SourceDies | ImportFault::SourceHandsOver | ImportFault::SourceSplits
        ) {
            *current.lock() = replica.address();
        }
        sleep(STALL);
        enough.store(true, SeqCst);
    });
    let evicted = [master.evicted(), cluster.evicted()];
    if process.ended().is_none() {
        process.terminate();
    }
    // A full target refuses writes for a minute before the import gives up.
    (0..2).for_each(|_| wait(&mut process, || false));
    let said = last_lines(&process.printed());
    say(&format!("the import has ended with {:?}: {said}", process.ended()));
    let has_obstacle = cluster.setup.memory != Memory::Roomy
        || matches!(
            fault,
            ImportFault::SourceDies | ImportFault::SourceSplits | ImportFault::TargetDies
        );
    match process.ended() {
        Some(status) if status.success() => {
            let since =
                || [master.evicted().saturating_sub(evicted[0]), cluster.evicted() - evicted[1]];
            compare([&address(), &cluster.proxies[0].address], since)
        }
        Some(_) if has_obstacle => Ok("the import says that it has failed".to_owned()),
        _ => Err(Rule::OperationsEnd.broken(format!("the import fails: {said}"))),
    }
}

/// Waits until the process has ended or the condition holds, for at most [`PATIENCE`].
fn wait(process: &mut Process, condition: impl Fn() -> bool) {
    let began = Instant::now();
    while process.ended().is_none() && !condition() && began.elapsed() < PATIENCE {
        sleep(Duration::from_millis(50));
    }
}

fn strike(
    cluster: &mut Cluster,
    fault: ImportFault,
    master: &mut Server,
    replica: &Server,
) -> Vec<Damage> {
    let (status, mut damages) = (cluster.status().ok(), Vec::new());
    let stall = |server: &Server| {
        server.freeze();
        sleep(STALL);
        server.thaw();
    };
    let promote = || replica.call(&["REPLICAOF", "NO", "ONE"]);
    let done = match (fault, &status) {
        (ImportFault::SourceHandsOver, _) => master.call(&["FAILOVER"]).map(drop),
        (ImportFault::SourceSplits, _) => promote().map(drop),
        (ImportFault::SourceDies, _) => {
            master.kill();
            promote().map(drop)
        }
        (ImportFault::SourceEvicts, _) => master.info().and_then(|info| {
            let limit = (info.number("used_memory") + 200_000).to_string();
            master.call(&["CONFIG", "SET", "maxmemory", &limit]).map(drop)
        }),
        (ImportFault::SourceStalls, _) => {
            stall(master);
            Ok(())
        }
        (ImportFault::TargetStalls, Some(status)) => {
            stall(cluster.server(status.master(status.slots[0].gid)));
            Ok(())
        }
        (ImportFault::TargetDies, Some(status)) => {
            let (gid, rng) = (status.slots[0].gid, &mut Rng::with_seed(0));
            Strike { cluster, status, gid, is_alone: true, rng }
                .run(Fault::Restart(Victim::Master, Disk::Kept))
                .map(|caused| damages = caused)
                .map_err(|broken| broken.to_string())
        }
        (_, None) => Err("the status is unknown".to_owned()),
    };
    say(&format!("{fault:?}: {done:?}"));
    damages
}

/// Reads every key from the source and from the product. Each may lack as many keys as it has
/// `evicted` since the end of the import.
fn compare(addresses: [&str; 2], evicted: impl Fn() -> [u64; 2]) -> Checked<String> {
    let mut sides = addresses.map(Session::to);
    let mut keys = Vec::new();
    for side in &mut sides {
        keys.extend(
            read_patiently(side, &[command("KEYS in:*")])?[0].items().iter().map(Value::text),
        );
    }
    keys.sort();
    keys.dedup();
    let reads = |key: &String| {
        let read = match key.as_bytes()[3] {
            b't' => format!("GET {key}"),
            b'l' => format!("LRANGE {key} 0 -1"),
            b'z' => format!("ZRANGE {key} 0 -1 WITHSCORES"),
            _ => format!("HGETALL {key}"),
        };
        [format!("PTTL {key}"), read, format!("PTTL {key}")].map(|line| command(&line))
    };
    let reads: Vec<Command> = keys.iter().flat_map(reads).collect();
    let [ours, theirs] = sides.each_mut().map(|side| read_patiently(side, &reads));
    let (ours, theirs, mut missing) = (ours?, theirs?, [Vec::new(), Vec::new()]);
    let sorted = |key: &str, value: &Value| match value {
        Value::Array(items) if key.starts_with("in:h") => {
            let mut fields: Vec<String> = items.chunks(2).map(|pair| format!("{pair:?}")).collect();
            fields.sort();
            fields.concat()
        }
        other => format!("{other:?}"),
    };
    for ((key, ours), theirs) in keys.iter().zip(ours.chunks(3)).zip(theirs.chunks(3)) {
        let (left, their_left) = (ours[0].integer(), theirs[0].integer());
        let is_brief = |ms: i64| ms == -2 || (0..LASTING_MS).contains(&ms);
        let is_equal = sorted(key, &ours[1]) == sorted(key, &theirs[1])
            && (left == -1) == (their_left == -1)
            && !is_brief(their_left);
        if theirs[2].integer() == -2 && !is_brief(left) {
            missing[1].push(key);
        } else if ours[2].integer() == -2 && !is_brief(their_left) {
            missing[0].push(key);
        } else if !(is_equal || is_brief(left) && is_brief(their_left)) {
            return Err(Rule::HonestExit
                .broken(format!("after the import, {key} is {theirs:?}, not {ours:?}")));
        }
    }
    for ((side, missing), evicted) in ["source", "product"].iter().zip(missing).zip(evicted()) {
        if missing.len() as u64 > evicted {
            let how = format!("after the import, the {side} lacks these keys: {missing:?}");
            return Err(Rule::HonestExit.broken(how));
        }
    }
    Ok(format!("{} imported keys checked", keys.len()))
}
