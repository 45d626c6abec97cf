//! Stores that are damaged, full or unreachable, a store of the first format, and S3.

use super::{Folder, caught_up, content, exported, files, fill, from};
use crate::bed::{Bed, json, meta, operator};
use codis_testbed::{MemberOptions, Process, Sandbox, SmallDisk, Value, eventually, free_port};
use std::fs;
use std::net::TcpStream;
use std::path::Path;
use std::process::Command;

#[test]
fn a_damaged_file_is_named_nothing_is_restored_from_it_and_other_backups_still_work() {
    let (bed, store) = (Bed::start(1), Folder::new());
    let (url, mut client) = (store.url(), bed.proxies[0].client());
    fill(&mut client);
    let first = json(&bed.admin, &format!("backup create --to {url} --wait"));
    let earlier = files(&store.path());
    let second = json(&bed.admin, &format!("backup create --to {url} --wait"));
    let expected = content(&mut client);
    client.run("FLUSHALL");
    let restore = |backup: &serde_json::Value| {
        let name = backup["series"].as_str().expect("a name");
        format!("backup restore {} --name {name} --confirm", from(&url))
    };
    for path in files(&store.path()).iter().filter(|path| !earlier.contains(path)) {
        let (whole, name) = (fs::read(path).expect("a file"), path.display().to_string());
        let mut altered = whole.clone();
        altered[whole.len() / 2] ^= 1;
        let other = fs::read(&earlier[2]).expect("a file");
        for damaged in [&whole[..whole.len() - 1], &altered, &other, b""] {
            fs::write(path, damaged).expect("it can be written");
            let verified = bed.admin.try_run(&format!("backup verify --from {url}"));
            assert!(verified.code == Some(1) && verified.out.contains(&name), "{verified:?}");
            assert!(bed.admin.refused(&restore(&second)).contains(&name));
            assert_eq!(client.run("DBSIZE").integer(), 0);
        }
        fs::write(path, whole).expect("it can be written");
    }
    let (verify, owner) = (format!("backup verify --from {url}"), "codis-backup.json");
    fs::write(store.path().join(owner), "{").expect("it can be written");
    assert!(bed.admin.refused(&verify).contains(owner));
    fs::remove_file(store.path().join(owner)).expect("it exists");
    assert!(bed.admin.refused(&format!("backup create --to {url} --wait")).contains(owner));
    bed.admin.run(&restore(&first));
    assert_eq!(content(&mut client), expected);
    for path in earlier.iter().filter(|path| path.to_string_lossy().contains("/log-")) {
        fs::remove_file(path).expect("it exists");
    }
    assert!(bed.admin.try_run(&verify).out.contains("has lost its log"));
}

#[test]
fn a_full_store_fails_a_backup_and_only_delays_a_continuous_one() {
    let test = "backups::stores::a_full_store_fails_a_backup_and_only_delays_a_continuous_one";
    let Sandbox::Entered = Sandbox::enter(test) else { return };
    let (disk, bed) = (SmallDisk::new(8), Bed::start(1));
    let (url, mut client) =
        (format!("file://{}/a", disk.path().display()), bed.proxies[0].client());
    fill(&mut client);
    bed.admin.run(&format!("backup schedule --to {url} --continuous"));
    caught_up(&bed.admin, &url);
    disk.fill();
    let refused = bed.admin.refused(&format!("backup create --to {url} --wait"));
    assert!(refused.contains("No space left"), "{refused}");
    eventually("status says so", || bed.admin.run("status").contains("is held up: cannot write"));
    client.run("SET during outage");
    disk.empty();
    caught_up(&bed.admin, &url);
    let list = json(&bed.admin, &format!("backup list --from {url}"));
    assert!(list["backups"][1].is_null(), "the failed backup has left nothing: {list}");
    assert_eq!(exported(&bed.admin, &from(&url)), content(&mut client));
}

/// Stores of every format must stay readable, so these files must not change.
#[test]
fn a_store_of_format_1_restores_each_of_its_moments() {
    let url = concat!("file://", env!("CARGO_MANIFEST_DIR"), "/../meta/backup/testdata/format-1");
    let admin = operator(&["127.0.0.1:1".to_owned()]);
    admin.run(&format!("backup verify --from {url}"));
    let list = json(&admin, &format!("backup list --from {url}"));
    let value = |at: &serde_json::Value, key: &str| {
        let at = at.as_str().expect("a time");
        let all = exported(&admin, &format!("{} --at \"{at}\"", from(url)));
        all.get(&(0, key.to_owned())).map(|(value, _)| value.clone())
    };
    let range = &list["backups"][0]["ranges"][0];
    assert_eq!(value(&range["from"], "counter"), Some(Value::bulk("1")));
    assert_eq!(value(&list["flushes"][0]["before"], "counter"), Some(Value::bulk("2")));
    assert_eq!(value(&range["to"], "counter"), None);
}

/// The program `weed` of SeaweedFS.
fn seaweedfs() -> Option<String> {
    let script = concat!(env!("CARGO_MANIFEST_DIR"), "/../scripts/servers.sh");
    let found = Command::new(script).args(["path", "seaweedfs"]).output().ok()?;
    found.status.success().then(|| String::from_utf8_lossy(&found.stdout).trim().to_owned())
}

#[test]
fn s3_keeps_a_continuous_backup_through_an_outage_and_refuses_wrong_credentials() {
    let Some(weed) = seaweedfs() else {
        return codis_testbed::not_tested("backups on S3; run scripts/servers.sh install");
    };
    // SeaweedFS uses many ports, and the programs take their settings from the environment.
    let test = "backups::stores::s3_keeps_a_continuous_backup_through_an_outage_and_refuses_wrong_credentials";
    let Sandbox::Entered = Sandbox::enter(test) else { return };
    let (folder, port) = (Folder::new(), free_port());
    let file = |name: &str, text: &str| {
        let path = folder.0.path().join(name);
        fs::write(&path, text).expect("it can be written");
        path
    };
    let users = r#"{"identities": [{"name": "a", "actions": ["Admin", "Read", "Write", "List"],
        "credentials": [{"accessKey": "id", "secretKey": "right"}]}]}"#;
    let (dir, users) = (folder.0.path().display(), file("users", users));
    let line = format!(
        "server -ip=127.0.0.1 -dir={dir} -master.volumeSizeLimitMB=64 -volume.max=20 \
         -master.telemetry=false -s3 -s3.port={port} -s3.config={}",
        users.display()
    );
    let args: Vec<String> = line.split(' ').map(str::to_owned).collect();
    let s3 = Process::start(Path::new(&weed), &args, &folder.0.path().join("log"));
    eventually("S3 listens", || TcpStream::connect(("127.0.0.1", port)).is_ok());
    let mut shell = Command::new("sh");
    shell.args([
        "-c",
        "echo s3.bucket.create -name shop | \"$0\" shell -master=127.0.0.1:9333",
        &weed,
    ]);
    assert!(shell.output().expect("it runs").status.success());

    let credentials = |secret: &str| {
        file(
            "credentials",
            &format!("[default]\naws_access_key_id = id\naws_secret_access_key = {secret}"),
        )
    };
    let with_s3 = |program: &Path| {
        let name = program.file_name().expect("a name").to_string_lossy();
        let (credentials, program) = (credentials("right"), program.display());
        let script = file(
            &name,
            &format!(
                "#!/bin/sh\nexec env -i PATH=\"$PATH\" AWS_ENDPOINT=http://127.0.0.1:{port} \
             AWS_SHARED_CREDENTIALS_FILE={} {program} \"$@\"",
                credentials.display()
            ),
        );
        fs::set_permissions(&script, std::os::unix::fs::PermissionsExt::from_mode(0o755))
            .expect("own");
        script
    };
    let admin = with_s3(&meta().with_file_name("codis-admin"));
    let bed = Bed::start_with(MemberOptions::founders(&with_s3(&meta()), 1), &admin, "");
    let (url, mut client) = ("s3://shop/backups/a", bed.proxies[0].client());
    fill(&mut client);
    // Several parts of an upload.
    let noise: Vec<u8> = std::iter::repeat_with(|| fastrand::u8(..)).take(1 << 20).collect();
    let large = |n: u32| {
        [b"SET".to_vec(), format!("{{a}}{n}").into(), noise.iter().map(|it| it ^ n as u8).collect()]
    };
    (0..20).for_each(|n| assert_eq!(client.call(&large(n)), Value::ok()));
    let refused = bed.admin.refused("backup create --to s3://missing/a --wait");
    assert!(refused.contains("s3://missing/a"), "{refused}");
    bed.admin.run(&format!("backup create --to {url} --wait"));
    bed.admin.run(&format!("backup schedule --to {url} --continuous"));
    caught_up(&bed.admin, url);
    s3.freeze();
    client.run("SET during outage");
    eventually("the lag grows", || {
        json(&bed.admin, "backup status")["lag_ms"].as_u64() > Some(4000)
    });
    s3.thaw();
    caught_up(&bed.admin, url);
    bed.admin.run(&format!("backup verify --from {url}"));
    assert!(exported(&bed.admin, &from(url)) == content(&mut client));
    bed.admin.run(&format!("backup schedule --to {url} --every 1s --keep 1s --confirm"));
    eventually("the continuous backup expires", || {
        !bed.admin.try_run(&format!("backup list --from {url}")).out.contains("continuous")
    });
    credentials("wrong-secret");
    let refused = bed.admin.refused(&format!("backup list --from {url}"));
    assert!(refused.contains("403") && !refused.contains("wrong-secret"), "{refused}");
}

#[test]
fn a_continuous_backup_whose_snapshot_is_deleted_begins_again() {
    let (bed, store) = (Bed::start(1), Folder::new());
    let (url, mut client) = (store.url(), bed.proxies[0].client());
    fill(&mut client);
    bed.admin.run(&format!("backup schedule --to {url} --continuous"));
    caught_up(&bed.admin, &url);
    let series = || json(&bed.admin, "backup status")["stored"]["last_scheduled"]["series"].clone();
    let first = series();
    fs::remove_file(&files(&store.path())[0]).expect("it is a snapshot");
    eventually("there is a new base", || series() != first);
    caught_up(&bed.admin, &url);
    assert_eq!(exported(&bed.admin, &from(&url)), content(&mut client));
}
