//! Measures the CPU time of an idle leader that watches many real servers.

use crate::group::Group;
use crate::large::{restore, state_after};
use codis_bench::Programs;
use codis_conventions::info::field;
use codis_proto::meta::v1 as meta;
use codis_testbed::{Redis, RedisOptions, Value, even_slots, eventually};
use meta::command::Change;
use std::time::{Duration, Instant};

const SETTLING: Duration = Duration::from_secs(10);

/// Prints a section with a row for each number of groups.
pub(crate) async fn measure(programs: &Programs, counts: &[usize], duration: Duration) {
    println!("## An idle leader of three members, with groups of two servers\n");
    println!("| groups | % of a core | memory, MB |\n|--:|--:|--:|");
    for count in counts {
        let servers: Vec<[Redis; 2]> = (0..*count).map(|_| pair()).collect();
        let mut group = Group::empty(programs, 3).await;
        restore(&group, &state_after(changes(&servers))).await;
        // It is idle once it has let every master in, and has raised its tick there.
        for [_, replica] in &servers {
            let has_tick = || replica.client().run("EXISTS __codis_tick__") == Value::Integer(1);
            eventually("the leader watches the group", has_tick);
        }
        tokio::time::sleep(SETTLING).await;
        group.until_led().await;
        let (began, before) = (Instant::now(), group.leader_process());
        tokio::time::sleep(duration).await;
        let (after, took) = (group.leader_process(), began.elapsed());
        let percent = (after.cpu_ns - before.cpu_ns) as f64 / took.as_nanos() as f64 * 100.0;
        println!("| {count} | {percent:.1} | {} |", after.resident_bytes >> 20);
        let status = group.admin().run("status");
        let count_well = status.lines().filter(|line| line.contains(" ok ")).count();
        assert!(count_well >= 2 * count, "not every server is well: {status}");
    }
    println!();
}

/// A master and its replica. They wake up rarely, because hundreds of them share the machine.
fn pair() -> [Redis; 2] {
    let start = |more: &[&str]| {
        let args = [&["--hz", "1", "--repl-diskless-sync-delay", "0"], more].concat();
        let args = args.into_iter().map(str::to_owned).collect();
        Redis::start_with(RedisOptions { args, ..RedisOptions::default() })
    };
    let master = start(&[]);
    let replica = start(&["--replicaof", "127.0.0.1", &master.port().to_string()]);
    [master, replica]
}

fn changes(groups: &[[Redis; 2]]) -> Vec<Change> {
    let mut changes = Vec::new();
    for (group, servers) in (1..).zip(groups) {
        changes.push(Change::GroupCreate(meta::GroupCreate { group }));
        for server in servers {
            let about = server.client().run("INFO server").text();
            let run_id = field(&about, "run_id").expect("every server has one").to_owned();
            let add = meta::ServerAdd { group, run_id, ..meta::ServerAdd::default() };
            changes.push(Change::ServerAdd(meta::ServerAdd { address: server.address(), ..add }));
        }
        let (first, last) = even_slots(group, groups.len()).into_inner();
        let slots = Some(meta::SlotRange { first, last });
        changes.push(Change::SlotsAssign(meta::SlotsAssign { slots, group }));
    }
    changes
}
