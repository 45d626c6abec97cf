//! Neither a wrong clock nor an old schedule costs a backup or its keys.

use super::{Folder, caught_up, content, exported, fill, from, write};
use crate::bed::{Bed, json, meta, patient};
use codis_testbed::{
    Admin, FakeClock, MemberGroup, MemberOptions, Redis, RedisOptions, eventually, not_tested,
    release_for,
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

#[test]
#[ignore = "runs in make test-full"]
fn a_time_to_live_that_redis_6_replicates_as_a_duration_does_not_begin_again() {
    let Some(program) = release_for("times to live", "redis-6.2") else { return };
    let options = RedisOptions { program: Some(program), ..RedisOptions::default() };
    let (server, store) = (Redis::start_with(options), Folder::new());
    let admin = meta().with_file_name("codis-admin");
    let product = patient(MemberOptions::founders(&meta(), 1), &admin, "");
    product.add_group(1, &[server.address()], 0..=1023);
    let url = store.url();
    product.admin.run(&format!("backup schedule --to {url} --continuous"));
    caught_up(&product.admin, &url);
    let lines = "SET a v EX 1;SETEX b 1 v;SET c v;PEXPIRE c 900;SET long v EX 999;\
                 MULTI;SET renewed v PX 900;PERSIST renewed;EXEC";
    write(&mut server.client(), &lines.split(';').collect::<Vec<_>>());
    let at = caught_up(&product.admin, &url);
    let keys = exported(&product.admin, &format!("{} --at {at:?}", from(&url)));
    let keys = Vec::from_iter(keys.iter().map(|((_, key), (_, expires))| (key.as_str(), *expires)));
    assert_eq!(keys, [("long", true), ("renewed", false)]);
}

#[test]
#[ignore = "runs in make test-full"]
fn a_master_whose_clock_is_off_is_named_in_plans_and_gets_no_restore() {
    let Ok(clock) = FakeClock::new() else { return not_tested("wrong clocks; install faketime") };
    let Some(program) = release_for("wrong clocks", "redis-8.8") else { return };
    clock.set(3600);
    let options = RedisOptions { program: Some(clock.wrap(&program)), ..RedisOptions::default() };
    let (bed, store, server) = (Bed::start(1), Folder::new(), Redis::start_with(options));
    bed.proxies[0].client().run("SET a 1 EX 1800");
    bed.admin.run(&format!("backup create --to {} --wait", store.url()));
    bed.admin.run("group create --gid 3");
    bed.admin.run(&format!("group add --gid 3 --addr {}", server.address()));
    let named = format!("the clock of {} is off by +3600 s", server.address());
    eventually("status names it", || bed.admin.run("status").contains(&named));
    let plan = bed.admin.try_run("slots rebalance");
    assert!(plan.out.contains(&named) || plan.err.contains(&named), "{plan:?}");
    let refused = bed.admin.refused(&format!("backup restore {} --confirm", from(&store.url())));
    assert!(refused.contains(&named) && refused.contains("Nothing was done"), "{refused}");
}
