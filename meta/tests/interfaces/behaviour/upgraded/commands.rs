//! Commands that change something, as a script without a terminal runs them.

use codis_testbed::{Value, eventually};

use super::{Promise, Trial, check, server, without_wording};

/// Schedules backups, waits for `count` of them, and returns the start of that command.
fn schedule(trial: &Trial, store: &tempfile::TempDir, count: usize) -> String {
    let line = format!("backup schedule --to file://{}", store.path().display());
    let every = if count > 1 { "1s" } else { "6h" };
    trial.cluster.admin.run(&format!("{line} --every {every} --keep 30d"));
    let mut made = Vec::new();
    eventually("the backups are made", || {
        std::thread::sleep(std::time::Duration::from_millis(200));
        let status = trial.json("backup status");
        made.extend(status["stored"]["last_scheduled"]["series"].as_str().map(str::to_owned));
        made.dedup();
        made.len() >= count
    });
    line
}

#[test]
fn harmless_commands_work_and_a_total_loss_fails_the_check_in_every_product() {
    check("harmless-commands", Promise::Oldest, |trial| {
        let (mut servers, store) = ([server("")], tempfile::tempdir().expect("a folder"));
        trial.add_groups(&servers);
        let mut client = trial.add_proxy("");
        assert_eq!(client.run("SET key value"), Value::ok());
        let line = schedule(trial, &store, 1);
        for options in ["--every 6h --keep 14d", "--every 30M --keep 30d"] {
            trial.note_exit(options, &format!("{line} {options}"));
            let stored = trial.json("backup status")["stored"]["schedule"].take();
            let seconds = format_args!("{} and {} s", stored["every_s"], stored["keep_s"]);
            trial.note(&format!("schedule after {options}"), seconds);
        }
        trial.cluster.admin.run("backup schedule --off");
        trial.note_exit("replace_after=30M", "config set replace_after=30M");
        let set = "CONFIG SET session_recv_timeout 45M";
        trial.note(set, without_wording(client.run(set)));
        trial.note_check("before a loss");
        servers[0].restart();
        eventually("the loss is reported", || {
            trial.json("status")["problems"].to_string().contains("RestartLostAll")
        });
        trial.note_check("after the loss of all keys without persistence");
    });
}

#[test]
#[ignore = "runs in make test-full"]
fn commands_that_delete_data_need_consent_as_before() {
    check("deleting-commands", Promise::OwnRelease, |trial| {
        let servers = ["--maxmemory 8mb --maxmemory-policy allkeys-lru", ""].map(server);
        let store = tempfile::tempdir().expect("a folder");
        trial.add_groups(&servers);
        let mut client = trial.add_proxy("");
        let line = schedule(trial, &store, 4);
        trial.note_exit("--keep 1s", &format!("{line} --every 1h --keep 1s"));
        trial.note_exit("--every 1h --keep 30m", &format!("{line} --every 1h --keep 30m"));
        trial.cluster.admin.run("backup schedule --off");
        // The small server has the slot of `apple`, and none of these keys yet.
        let keys = (0..).map(|number| format!("big:{number}"));
        let keys = keys.filter(|key| codis_conventions::slots::slot(key.as_bytes()) >= 512);
        keys.take(12).for_each(|key| drop(client.call(&["SETRANGE", &key, "900000", "v"])));
        trial.note_exit("a rule that evicts", "placement add --keys big:* --tag apple --detach");
    });
}

#[test]
fn a_set_up_script_builds_the_same_product_as_before() {
    check("set-up", Promise::OwnRelease, |trial| {
        let servers = ["--maxmemory 100mb", "--maxmemory 300mb", ""].map(server);
        let [small, large, spare] = servers.each_ref().map(|one| one.address());
        trial.note_exit("create", &format!("create {small}=east {large} --replicas 0 --confirm"));
        let groups = trial.json("group list")["groups"].take();
        let mut slots = [0, 1].map(|at| groups[at]["slots"].as_u64().unwrap_or(0));
        slots.sort_unstable();
        trial.note("slots of unequal servers", slots);
        trial.note_exit("--zone East", &format!("spare add --addr {spare} --zone East"));
        let mut client = trial.add_proxy("");
        trial.note_exit("placement add --db", "placement add --db 1 --tag jobs");
        client.pipeline(&["SELECT 1", "MSET apple 1 red 1 {apple} 1 {red} 1"]);
        let mut keys = [0, 1].map(|at| {
            servers[at].client().pipeline(&["SELECT 1", "EXISTS apple red {apple} {red}"])[1]
                .integer()
        });
        keys.sort_unstable();
        trial.note("keys of that database per server", keys);
    });
}

#[test]
fn an_operator_raises_the_compatibility_after_a_plan_and_can_go_back() {
    if !crate::product::Programs::under_test().is_this_build() {
        return;
    }
    let (mut trial, servers) = (Trial::start("0.4", Some([].into())), [server("")]);
    trial.add_groups(&servers);
    let (mut client, admin) = (trial.add_proxy_with(""), &trial.cluster.admin);
    let plan = admin.refused("config set compatibility=0.6");
    assert!(plan.contains("then: each node lists") && plan.contains("--confirm"), "{plan}");
    assert!(admin.run("status").contains("compatibility 0.4"));
    for (release, timeout) in [("0.6", "0"), ("0.4", "1s")] {
        admin.run(&format!("config set compatibility={release} --confirm"));
        eventually("the proxy follows", || {
            client.run("CONFIG GET backend_ping_timeout").items()[1].text() == timeout
        });
    }
}
