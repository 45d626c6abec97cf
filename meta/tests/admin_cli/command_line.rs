//! Command lines, their output and exit codes.

use std::io::{BufRead, BufReader, Read};
use std::process::Stdio;

use codis_testbed::free_port;
use rcgen::{CertifiedKey, generate_simple_self_signed};
use tonic::transport::Identity;

use crate::fake::{BACKUP, Fake};
use crate::{admin, at, command, finished};

#[test]
fn a_wrong_command_line_exits_with_2() {
    for line in [
        "",
        "nothing",
        "group create",
        "group create --gid x",
        "--timeout=soon status",
        "--dashboard=127.0.0.1:18080 --list-group",
    ] {
        let ended = admin(&line.split_whitespace().collect::<Vec<_>>());
        assert_eq!(ended.code, Some(2), "{line}: {ended:?}");
        assert_eq!(ended.stdout, "", "{line}");
        assert_ne!(ended.stderr, "", "{line}");
    }
}

#[test]
fn a_codis_flag_is_answered_with_the_current_command() {
    let ended = admin(&["--dashboard=127.0.0.1:18080", "--create-group", "--gid=1"]);
    assert!(ended.stderr.contains("codis-admin group create --gid N"), "{ended:?}");
}

#[test]
fn help_and_completions_need_no_group() {
    let help = admin(&["group", "promote", "--help"]).done();
    assert!(help.stdout.contains("Examples:\n  codis-admin group promote --addr"), "{help:?}");
    for shell in ["bash", "zsh", "fish", "elvish", "powershell"] {
        let script = admin(&["completion", shell]).done();
        assert!(script.stdout.contains("replica-reads"), "{shell}");
    }
}

#[test]
fn every_address_is_named_when_none_can_be_reached() {
    let addresses = format!("127.0.0.1:{},127.0.0.1:{}", free_port(), free_port());
    let ended = at(&addresses, "--timeout=0.2 status").failed();
    for address in addresses.split(',') {
        assert!(ended.stderr.contains(&format!("{address}: ")), "{ended:?}");
    }

    let ended = at(&addresses, "--timeout=0.2 --json status").failed();
    let error: serde_json::Value = serde_json::from_str(&ended.stderr).expect("JSON");
    assert_eq!(error["code"], "UNAVAILABLE");
    assert!(error["refusal"].is_null());
}

#[test]
fn an_error_in_json_names_the_violated_rule() {
    let fake = Fake::default();
    let served = fake.serve();
    let ended = at(&served.address, "--json group add --gid 9 --addr 10.0.0.1:6379").failed();
    let error: serde_json::Value = serde_json::from_str(&ended.stderr).expect("JSON");
    let expected = serde_json::json!({
        "error": "there is no group 9", "code": "NOT_FOUND", "refusal": "GROUP_UNKNOWN",
        "problem": null,
    });
    assert_eq!(error, expected);
}

#[test]
fn the_token_comes_from_a_flag_the_environment_or_a_file() {
    let fake = Fake::default();
    let served = fake.serve();
    fake.held().token = Some("secret".into());
    let directory = tempfile::tempdir().expect("a directory");
    let file = directory.path().join("auth");
    std::fs::write(&file, "secret\n").expect("written");
    let meta = format!("--meta={}", served.address);

    assert!(admin(&[&meta, "group", "list"]).failed().stderr.contains("token"));
    assert!(admin(&[&meta, "--auth=wrong", "group", "list"]).failed().stderr.contains("token"));
    admin(&[&meta, "--auth=secret", "group", "list"]).done();
    admin(&[&meta, "--auth-file", &file.display().to_string(), "group", "list"]).done();
    let output = command(&["group", "list"])
        .env("CODIS_AUTH", "secret")
        .env("CODIS_META", &served.address)
        .output();
    finished(&output.expect("it starts")).done();
}

#[test]
fn a_token_on_the_command_line_overrides_the_environment() {
    let fake = Fake::default();
    let served = fake.serve();
    fake.held().token = Some("secret".into());
    let directory = tempfile::tempdir().expect("a directory");
    let file = directory.path().join("auth");
    std::fs::write(&file, "secret\n").expect("written");
    let from_file = format!("--auth-file={}", file.display());
    let meta = format!("--meta={}", served.address);
    for given in ["--auth=secret", &from_file] {
        let output = command(&[&meta, given, "group", "list"]).env("CODIS_AUTH", "wrong").output();
        finished(&output.expect("it starts")).done();
    }
    let both = admin(&[&meta, "--auth=secret", &from_file, "group", "list"]);
    assert_eq!(both.code, Some(2), "{both:?}");
}

#[test]
fn tls_is_used_if_a_ca_is_given() {
    let CertifiedKey { cert, signing_key } =
        generate_simple_self_signed(["localhost".to_owned()]).expect("a certificate");
    let directory = tempfile::tempdir().expect("a directory");
    let file = directory.path().join("ca.pem");
    std::fs::write(&file, format!("\u{feff}{}", cert.pem())).expect("written");
    let fake = Fake::default();
    let served = fake.serve_with(Some(Identity::from_pem(cert.pem(), signing_key.serialize_pem())));
    let port = served.address.rsplit_once(':').expect("a port").1;
    let address = format!("localhost:{port}");

    let ca = format!("--tls-ca={}", file.display());
    at(&address, &format!("{ca} group create --gid 1")).done();
    at(&address, "--timeout=0.3 group create --gid 2").failed();
    let unnamed = at(&served.address, &format!("{ca} --timeout=1 group create --gid 2")).failed();
    assert!(!unnamed.stderr.contains("invalid peer certificate"), "{unnamed:?}");
    assert_eq!(fake.held().ran, 1);
}

#[test]
fn nothing_destructive_is_done_without_confirmation() {
    let fake = Fake::default();
    let served = fake.serve();
    fake.held().groups.insert(2, Vec::new());
    fake.held().members.insert(3, "10.0.0.3:18080".into());
    fake.add_server(1, "10.0.0.1:6379", "master", 5);
    let lines = [
        "group del --gid 1 --addr 10.0.0.9:6379",
        "group sync --addr 10.0.0.1:6379",
        "group remove --gid 2",
        "slots offline --beg 0 --end 1023",
        "proxy remove --token aa",
        "proxy remove --token aa --force",
        "meta remove --id 3",
    ];
    for line in lines {
        let ended = at(&served.address, line).failed();
        assert!(ended.stderr.contains("--confirm"), "{line}: {ended:?}");
    }
    {
        let held = fake.held();
        assert_eq!((held.ran, held.members.len()), (0, 1), "nothing was done");
    }
    for line in lines {
        at(&served.address, &format!("{line} --confirm")).done();
    }
    assert_eq!(fake.held().ran, lines.len() - 1, "all but the member's removal are changes");
    assert!(fake.held().members.is_empty());
}

#[test]
fn a_server_is_taken_over_only_after_its_contents_were_shown() {
    let fake = Fake::default();
    let served = fake.serve();
    fake.add_server(1, "10.0.0.1:6379", "master", 0);
    fake.has_groups(1);
    for line in [
        "group take-over --addr 10.0.0.1:6379",
        "group sync --addr 10.0.0.1:6379 --take-over",
        "group add --gid 1 --addr 10.0.0.1:6379 --take-over",
    ] {
        let ended = at(&served.address, line);
        assert_eq!(ended.code, Some(1), "{ended:?}");
        assert!(ended.stdout.contains("__codis_fence__ = 70"), "{ended:?}");
        assert!(ended.stderr.contains("--confirm"), "{ended:?}");
        assert_eq!(fake.held().ran, 0);
        let ended = at(&served.address, &format!("{line} --confirm")).done();
        assert!(ended.stdout.contains("is taken over"), "{ended:?}");
        fake.held().ran = 0;
    }
}

#[test]
fn a_sync_of_a_server_without_keys_needs_no_confirmation() {
    let fake = Fake::default();
    let served = fake.serve();
    fake.add_server(1, "10.0.0.1:6379", "master", 0);
    fake.add_server(1, "10.0.0.2:6379", "slave", 5);
    at(&served.address, "group sync --addr 10.0.0.1:6379").done();
    let ended = at(&served.address, "group sync --addr 10.0.0.2:6379 --detach").done();
    assert!(ended.stdout.contains("is being synced"), "{ended:?}");
}

#[test]
fn a_change_waits_for_the_proxies_unless_told_not_to() {
    let fake = Fake::default();
    let served = fake.serve();
    fake.held().proxies_waiting = vec!["aa".into()];
    let ended = at(&served.address, "group create --gid 1").done();
    assert!(ended.stdout.contains("proxy aa has not applied this change yet"), "{ended:?}");
    assert_eq!(fake.held().wait_ms, Some(2000));
    let ended = at(&served.address, "--json group create --gid 2 --no-wait").done();
    assert_eq!(fake.held().wait_ms, Some(0));
    let expected = serde_json::json!({
        "index": 2, "epoch": 2, "proxies_waiting": ["aa"], "notes": [], "problems": [],
    });
    assert_eq!(ended.json(), expected);
}

#[test]
fn every_list_is_a_table_or_one_json_document() {
    let fake = Fake::default();
    let served = fake.serve();
    fake.add_server(1, "10.0.0.1:6379", "master", 5);
    fake.held().members.insert(1, "10.0.0.1:18080".into());
    for (line, shown) in [
        ("status", "10.0.0.1:6379"),
        ("group list", "10.0.0.1:6379"),
        ("slots list", "0-1023"),
        ("slots status", "no slots are moving"),
        ("proxy list", "no proxy"),
        ("meta status", "10.0.0.1:18080"),
        ("config get", "barrier_deadline"),
        ("config get migration_timeout", "migration_timeout"),
    ] {
        let text = at(&served.address, line).done();
        assert!(text.stdout.contains(shown), "{line}: {text:?}");
        assert!(!text.stdout.contains('\u{1b}'), "no colours without a terminal: {line}");
        let document = at(&served.address, &format!("{line} --json")).done().json();
        assert!(document.is_object() || document.is_array(), "{line}: {document}");
    }
    let document = at(&served.address, "--json config get migration_timeout").done().json();
    assert_eq!(document["settings"].as_array().map(Vec::len), Some(1), "{document}");
    let ended = at(&served.address, "config get nothing").failed();
    assert!(ended.stderr.contains("\"nothing\""), "{ended:?}");
}

#[test]
fn a_status_check_fails_if_there_is_a_problem() {
    let fake = Fake::default();
    let served = fake.serve();
    at(&served.address, "status --check").done();
    fake.held().severe_warnings = 2;
    at(&served.address, "status").done();
    let ended = at(&served.address, "status --check");
    assert_eq!(ended.code, Some(1), "{ended:?}");
    assert!(
        ended.stderr.contains("2 severe warnings") && ended.stdout.contains("shop"),
        "{ended:?}"
    );
}

#[test]
fn a_backup_is_a_file_that_can_be_restored() {
    let fake = Fake::default();
    let served = fake.serve();
    let directory = tempfile::tempdir().expect("a directory");
    let file = directory.path().join("backup");
    let path = file.display();
    at(&served.address, &format!("meta backup {path}")).done();
    assert_eq!(std::fs::read(&file).expect("the file is there"), BACKUP);
    let names = std::fs::read_dir(directory.path()).expect("listed").count();
    assert_eq!(names, 1, "nothing unfinished is left");
    let ended = at(&served.address, &format!("meta backup {path}")).failed();
    assert!(ended.stderr.contains("--force"), "{ended:?}");
    at(&served.address, &format!("meta backup --force {path}")).done();

    at(&served.address, &format!("meta restore {path}")).failed();
    assert!(fake.held().restored.is_empty());
    at(&served.address, &format!("meta restore {path} --confirm")).done();
    assert_eq!(fake.held().restored, [BACKUP]);
}

#[test]
fn a_backup_may_go_to_the_standard_output() {
    let fake = Fake::default();
    let served = fake.serve();
    let meta = format!("--meta={}", served.address);
    let output = command(&[&meta, "meta", "backup", "-"]).output().expect("it starts");
    assert_eq!(output.stdout, BACKUP);
}

#[test]
fn watching_continues_when_a_stream_ends() {
    let fake = Fake::default();
    let served = fake.serve();
    let meta = format!("--meta={}", served.address);
    let mut child =
        command(&[&meta, "watch", "--json"]).stdout(Stdio::piped()).spawn().expect("it starts");
    let stdout = child.stdout.take().expect("it is piped");
    let lines: Vec<String> =
        BufReader::new(stdout).lines().take(3).map(|line| line.expect("a line")).collect();
    child.kill().and_then(|()| child.wait()).expect("it ends");
    for (line, index) in lines.iter().zip(1..) {
        let event: serde_json::Value = serde_json::from_str(line).expect("JSON");
        assert_eq!(event["change"]["index"], index, "{line}");
        assert_eq!(event["change"]["command"]["group_create"]["group"], 7, "{line}");
    }
    assert_eq!(lines.len(), 3);
}

#[test]
fn a_closed_pipe_is_not_an_error() {
    let fake = Fake::default();
    let served = fake.serve();
    let meta = format!("--meta={}", served.address);
    let mut child = command(&[&meta, "watch"])
        .stdout(Stdio::piped())
        .stderr(Stdio::piped())
        .spawn()
        .expect("it starts");
    drop(child.stdout.take());
    let code = child.wait().expect("it ends").code();
    let mut stderr = String::new();
    child.stderr.take().expect("it is piped").read_to_string(&mut stderr).expect("text");
    assert_eq!((code, stderr.as_str()), (Some(0), ""));
}

#[test]
fn output_that_cannot_be_written_does_not_abort_the_program() {
    let full = std::fs::File::create("/dev/full").expect("Linux has it");
    let output = command(&["placement", "programs"]).stdout(full).output().expect("it starts");
    assert_eq!(finished(&output).code, Some(0));
}

#[test]
fn a_url_that_is_refused_is_not_printed_with_its_password() {
    for line in [
        "import --from redis://:secret@127.0.0.1:x",
        "import --from=redis://:sec/secret@127.0.0.1:1",
        "import --from me:secret://x@127.0.0.1:1",
        "import redis://:secret@127.0.0.1:1",
        "verify --from 127.0.0.1:1 --to redis://127.0.0.1:1?password=secret",
        "redis://:secret@127.0.0.1:1",
        "--meta redis://:secret@127.0.0.1:1 status",
        "group add --gid 1 --addr redis://:secret@127.0.0.1:1",
    ] {
        let ended = admin(&line.split(' ').collect::<Vec<_>>());
        assert_eq!(ended.code, Some(2), "{line}: {ended:?}");
        assert!(!ended.stderr.contains("secret"), "{line}: {ended:?}");
    }
}
