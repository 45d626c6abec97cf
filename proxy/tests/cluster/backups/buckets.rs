//! Backups on a real S3 server, whose link is slow and unreliable.

use super::{caught_up, content, exported, fill, fill_with_noise, forks, from};
use crate::bed::{Bed, json, meta};
use codis_testbed::{MemberOptions, S3, S3Faults, converges, eventually, not_tested};
use std::time::Duration;

const URL: &str = "s3://shop/backups/a";

fn start(members: usize) -> Option<(S3, Bed)> {
    let Some(s3) = S3::start() else {
        not_tested("backups on S3; run scripts/servers.sh install");
        return None;
    };
    let founders = MemberOptions::founders(&s3.wrap(&meta()), members);
    let bed = Bed::start_with(founders, &s3.wrap(&meta().with_file_name("codis-admin")), "");
    Some((s3, bed))
}

#[test]
#[ignore = "runs in make test-full"]
fn a_continuous_backup_outlasts_a_store_that_hangs_and_wrong_credentials_are_refused() {
    let Some((s3, bed)) = start(3) else { return };
    let mut client = bed.proxies[0].client();
    fill(&mut client);
    let refused = bed.admin.refused("backup create --to s3://missing/a --wait");
    assert!(refused.contains("s3://missing/a"), "{refused}");
    bed.admin.run(&format!("backup schedule --to {URL} --continuous"));
    caught_up(&bed.admin, URL);
    s3.process.freeze();
    client.run("SET during outage");
    eventually("the lag grows", || {
        json(&bed.admin, "backup status")["lag_ms"].as_u64() > Some(4000)
    });
    bed.admin.run("config set barrier_deadline 50s");
    s3.process.thaw();
    caught_up(&bed.admin, URL);
    bed.admin.run(&format!("backup verify --from {URL}"));
    assert!(exported(&bed.admin, &from(URL)) == content(&mut client));
    bed.admin.run(&format!("backup schedule --to {URL} --every 1s --keep 1s --confirm"));
    converges("the continuous backup expires", || {
        !bed.admin.try_run(&format!("backup list --from {URL}")).out.contains("continuous")
    });
    s3.set_secret("wrong-secret");
    let refused = bed.admin.refused(&format!("backup list --from {URL}"));
    assert!(refused.contains("403") && !refused.contains("wrong-secret"), "{refused}");
}

#[test]
#[ignore = "runs in make test-full"]
fn backups_and_restores_outlast_errors_lost_replies_and_cut_downloads() {
    let Some((s3, bed)) = start(1) else { return };
    let mut client = bed.proxies[0].client();
    fill(&mut client);
    // Several parts of an upload, and more than any connection gets.
    fill_with_noise(&mut client, 35);
    *s3.faults.lock() = S3Faults {
        delay: Duration::from_millis(50),
        refuses_one_in: 4,
        loses_one_in: 7,
        cuts_after: Some(3 << 20),
        ..S3Faults::default()
    };
    bed.admin.run(&format!("backup schedule --to {URL} --continuous"));
    caught_up(&bed.admin, URL);
    s3.faults.lock().refuses_one_in = 1;
    // Many segments wait, and then arrive in any order.
    fill_with_noise(&mut client, 30);
    eventually("status says why", || bed.admin.run("status").contains("503"));
    s3.faults.lock().refuses_one_in = 4;
    let (at, expected) = (caught_up(&bed.admin, URL), content(&mut client));
    bed.admin.run("backup schedule --off");
    client.run("FLUSHALL");
    let ran = bed.admin.try_run(&format!("backup restore {} --at {at:?} --confirm", from(URL)));
    assert!(ran.code == Some(0) && ran.err.contains("is repeated"), "{ran:?}");
    assert!(content(&mut client) == expected);
    assert_eq!(bed.servers.each_ref().map(|[master, _]| forks(master)), [1, 1]);
}

#[test]
#[ignore = "runs in make test-full"]
fn a_bucket_that_takes_no_files_causes_no_snapshot_and_one_that_takes_no_snapshots_only_one() {
    let Some((s3, bed)) = start(1) else { return };
    let schedule = format!("backup schedule --to {URL} --continuous --every 1s");
    bed.admin.run(&format!("backup create --to {URL} --wait"));
    let snapshots = || bed.servers.iter().map(|[master, _]| forks(master)).max();
    // A second schedule would allow another snapshot.
    s3.faults.lock().has_no_room_for = Some("/");
    bed.admin.run(&schedule);
    for (refused, words, most) in [("/", "507", 1), (".rdb", "No server makes another snapshot", 2)]
    {
        s3.faults.lock().has_no_room_for = Some(refused);
        eventually("status says why", || bed.admin.run("status").contains(words));
        std::thread::sleep(Duration::from_secs(4));
        assert_eq!(snapshots(), Some(most));
    }
    s3.faults.lock().has_no_room_for = None;
    bed.admin.run(&schedule);
    caught_up(&bed.admin, URL);
}

#[test]
#[ignore = "runs in make test-full"]
fn a_master_does_not_keep_the_writes_that_a_slow_bucket_cannot_take() {
    let Some((s3, bed)) = start(1) else { return };
    let mut client = bed.proxies[0].client();
    for [master, _] in &bed.servers {
        master.client().call(&["CONFIG", "SET", "client-output-buffer-limit", "replica 0 0 0"]);
    }
    bed.admin.run(&format!("backup schedule --to {URL} --continuous"));
    caught_up(&bed.admin, URL);
    // It takes 64 MB in that time, and never fails.
    s3.faults.lock().delay = Duration::from_secs(20);
    let is_named = (0..300).any(|_| {
        fill_with_noise(&mut client, 5);
        bed.admin.run("backup status").contains("it is slower than they are")
    });
    assert!(is_named);
    s3.faults.lock().delay = Duration::ZERO;
    converges("it spares the master", || {
        bed.admin.run("backup status").contains("No server makes")
    });
    assert_eq!(bed.servers.each_ref().map(|[master, _]| forks(master)), [1, 1]);
}

#[test]
#[ignore = "runs in make test-full"]
fn backups_need_no_right_to_delete_and_go_on_with_a_renewed_key() {
    let Some((s3, bed)) = start(1) else { return };
    s3.faults.lock().forbids_deleting = true;
    let mut client = bed.proxies[0].client();
    fill(&mut client);
    bed.admin.run(&format!("backup create --to {URL} --wait"));
    bed.admin.run(&format!("backup schedule --to {URL} --continuous"));
    caught_up(&bed.admin, URL);
    s3.set_secret("expired");
    client.run("SET during refusal");
    converges("status says why", || bed.admin.run("status").contains("403"));
    s3.set_secret("right");
    caught_up(&bed.admin, URL);
    assert!(exported(&bed.admin, &from(URL)) == content(&mut client));
}
