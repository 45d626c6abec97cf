//! Neither a wrong clock nor an old schedule costs a backup or its keys.

use super::{Folder, caught_up, content, fill, write};
use crate::bed::{Bed, json, meta};
use codis_testbed::{
    Admin, FakeClock, MemberGroup, MemberOptions, Redis, eventually, not_tested, release_for,
};

#[test]
fn a_restore_from_a_machine_whose_clock_is_off_has_the_keys_that_have_not_expired() {
    let Ok(clock) = FakeClock::new() else { return not_tested("wrong clocks; install faketime") };
    // Debian's server hangs at its start with libfaketime.
    let own = Some(Redis::program()).filter(|program| program.is_absolute());
    let Some(replay) = own.or_else(|| release_for("wrong clocks", "redis-8.8")) else { return };
    let (bed, store) = (Bed::start(1), Folder::new());
    let (url, mut client) = (store.url(), bed.proxies[0].client());
    fill(&mut client);
    bed.admin.run(&format!("backup schedule --to {url} --continuous"));
    caught_up(&bed.admin, &url);
    // A server on that machine replays these.
    write(&mut client, &["APPEND s:1 more", "SET short v PX 1000"]);
    let at = caught_up(&bed.admin, &url);
    let expected = content(&mut client);
    let program = clock.wrap(&meta().with_file_name("codis-admin"));
    let replay = replay.display();
    let restore =
        format!("backup restore --from {url} --replay-server {replay} --at {at:?} --confirm");
    for seconds in [86_400, -86_400] {
        clock.set(seconds);
        client.run("FLUSHALL");
        let ran = Admin::new(&program, bed.admin.members()).try_run(&restore);
        assert!(ran.code == Some(0) && ran.err.contains("this machine is off by"), "{ran:?}");
        assert_eq!(content(&mut client), expected);
    }
}

#[test]
#[ignore = "runs in make test-full"]
fn a_schedule_from_a_metadata_backup_deletes_nothing_until_it_is_set_again() {
    let (mut bed, store) = (Bed::start(1), Folder::new());
    let (url, file) = (store.url(), store.0.path().join("meta").display().to_string());
    let short = format!("backup schedule --to {url} --every 1s --keep 1s --confirm");
    let last = |admin: &Admin| {
        let status = json(admin, "backup status");
        status["stored"]["last_scheduled"]["series"].as_str().map(|it| store.path().join(it))
    };
    let next = |admin: &Admin| {
        let before = last(admin);
        eventually("there is another backup", || last(admin) != before);
        last(admin).expect("it has a name")
    };
    bed.admin.run(&short);
    bed.admin.run(&format!("meta backup {file}"));
    bed.admin.run(&format!("backup schedule --to {url} --every 1s --keep 30d"));
    let kept = next(&bed.admin);
    bed.group.members[0].kill();

    let group = MemberGroup::start(MemberOptions::founders(&meta(), 1));
    let admin = Admin::new(&meta().with_file_name("codis-admin"), &group.addresses());
    bed.proxies.clear();
    admin.run(&format!("meta restore {file} --confirm"));
    (0..4).for_each(|_| drop(next(&admin)));
    assert!(kept.exists());
    admin.run(&short);
    eventually("it expires", || !kept.exists());
}
