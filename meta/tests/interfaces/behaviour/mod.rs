//! In each situation, the programs still say what every release has said.
//!
//! A *fact* is a line such as `status groups[1].out_of_sync = true`. `records/` has the facts of
//! each situation, with the releases that gave them. `probes` collects them from the outside, so it
//! also works on earlier releases: `make behaviour RELEASE=0.4 OF=FOLDER`.
//!
//! The situations here are only read. `upgraded` has replies to clients, and commands that change
//! something.

mod alerts;
mod probes;
mod record;
mod stage;
mod upgraded;

use std::time::{Duration, Instant};

use codis_testbed::{PATIENCE, Value, sized};

use probes::PROBES;
use record::Record;
use stage::Stage;

/// How long a recording waits for a release to notice a situation.
const SETTLING_TIME: Duration = Duration::from_secs(12);

/// Brings a product with this many members into a situation, and compares or records its facts.
/// Releases before `since` cannot get into it.
fn check(name: &str, (members, since): (usize, &str), cause: impl FnOnce(&mut Stage)) {
    let recorded = std::env::var("CODIS_RECORD_RELEASE").ok();
    if recorded.as_deref().is_some_and(|release| record::order(release) < record::order(since)) {
        return;
    }
    let mut stage = Stage::start(members);
    cause(&mut stage);
    let mut record = Record::read(name);
    match recorded {
        Some(release) => {
            std::thread::sleep(SETTLING_TIME);
            record.add(&release, stable_facts(&stage, &release));
            record.write(name);
        }
        None => compare(&stage, &record),
    }
}

/// The facts that hold for several seconds.
fn stable_facts(stage: &Stage, release: &str) -> probes::Facts {
    let sample = |_| {
        std::thread::sleep(Duration::from_secs(1));
        let facts = PROBES.iter().flat_map(|(_, probe)| probe(stage));
        facts.chain(alerts::firing(stage, release)).collect::<probes::Facts>()
    };
    (0..4).map(sample).reduce(|all, more| &all & &more).unwrap_or_default()
}

fn compare(stage: &Stage, record: &Record) {
    assert!(!record.releases().is_empty(), "nothing is recorded: run `make behaviour`");
    let deadline = Instant::now() + PATIENCE;
    let await_facts = |kind: &str, probe: &dyn Fn() -> probes::Facts| loop {
        let found = probe();
        let missing = record.missing(kind, &found);
        if missing.is_empty() {
            return;
        }
        let found = Vec::from_iter(found).join("\n");
        assert!(
            Instant::now() < deadline,
            "scripts for these releases would break; see docs/reference/interfaces.md:\n{}\n\n\
             The programs say:\n{found}",
            missing.join("\n")
        );
        std::thread::sleep(Duration::from_millis(500));
    };
    for (kind, probe) in PROBES {
        await_facts(kind, &|| probe(stage));
    }
    // Most alerts are the same in all releases, so the small size takes only the oldest ones.
    let releases = record.releases().into_iter().filter(|release| alerts::exist_in(release));
    for release in releases.take(sized(1, usize::MAX)).take_while(|_| alerts::can_be_evaluated()) {
        await_facts(&format!("alerts of {release}"), &|| alerts::firing(stage, release));
    }
}

#[test]
fn a_healthy_product_is_reported_as_before() {
    check("healthy", (1, "0.1"), |_| ());
}

#[test]
#[ignore = "runs in make test-full"]
fn a_dead_replica_is_reported_as_before() {
    check("dead-replica", (1, "0.1"), |stage| stage.replica.kill());
}

#[test]
fn a_dead_master_is_reported_as_before() {
    check("dead-master", (1, "0.1"), |stage| stage.master.kill());
}

#[test]
fn a_replaced_master_is_reported_as_before() {
    check("replaced-master", (1, "0.2"), |stage| {
        stage.allow_failovers();
        stage.master.kill();
    });
}

#[test]
#[ignore = "runs in make test-full"]
fn a_dead_group_is_reported_as_before() {
    check("dead-group", (1, "0.1"), |stage| {
        stage.replica.kill();
        stage.master.kill();
        stage.allow_failovers();
    });
}

#[test]
#[ignore = "runs in make test-full"]
fn a_dead_server_without_a_replica_is_reported_as_before() {
    check("dead-single", (1, "0.1"), |stage| stage.single.kill());
}

#[test]
#[ignore = "runs in make test-full"]
fn a_master_that_hangs_in_a_script_is_reported_as_before() {
    check("busy-master", (1, "0.1"), |stage| {
        let mut client = stage.single.client();
        assert_eq!(client.run("CONFIG SET lua-time-limit 1"), Value::ok());
        client.send("EVAL \"while true do end\" 0\r\n");
    });
}

#[test]
#[ignore = "runs in make test-full"]
fn a_master_at_its_maxclients_is_reported_as_before() {
    check("full-master", (1, "0.1"), |stage| {
        let mut client = stage.single.client();
        assert_eq!(client.run("SUBSCRIBE stays").error(), None);
        let lines = ["CONFIG SET maxclients 1", "CLIENT KILL TYPE normal"];
        assert_eq!(stage.single.client().pipeline(&lines)[0], Value::ok());
        stage.client = Some(client);
    });
}

#[test]
#[ignore = "runs in make test-full"]
fn too_few_replicas_for_write_acks_are_reported_as_before() {
    check("write-acks", (1, "0.2"), |stage| {
        stage.cluster.admin.run("group write-acks --gid 1 --replicas 1");
        stage.replica.kill();
    });
}

#[test]
#[ignore = "runs in make test-full"]
fn a_paused_move_and_offline_slots_are_reported_as_before() {
    check("paused-move", (1, "0.1"), |stage| {
        stage.cluster.admin.run("config set migration_disabled=true");
        stage.cluster.admin.run("slots migrate --beg 0 --end 9 --gid 2");
        stage.cluster.admin.run("slots offline --beg 1020 --end 1023 --confirm");
    });
}

#[test]
#[ignore = "runs in make test-full"]
fn a_finished_move_is_reported_as_before() {
    check("finished-move", (1, "0.1"), |stage| {
        stage.cluster.admin.run("slots migrate --beg 0 --end 9 --gid 2 --wait");
    });
}

#[test]
#[ignore = "runs in make test-full"]
fn a_dead_proxy_is_reported_as_before() {
    check("dead-proxy", (1, "0.1"), |stage| stage.cluster.proxies[0].process_mut().kill());
}

#[test]
#[ignore = "runs in make test-full"]
fn a_dead_member_is_reported_as_before() {
    check("dead-member", (3, "0.1"), |stage| stage.cluster.group.members[2].kill());
}

#[test]
#[ignore = "runs in make test-full"]
fn a_group_without_a_leader_is_reported_as_before() {
    check("no-leader", (3, "0.1"), |stage| {
        stage.cluster.group.members[1..].iter_mut().for_each(codis_testbed::Member::kill);
    });
}
