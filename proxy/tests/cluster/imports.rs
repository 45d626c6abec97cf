//! Copies another Redis server into the product while clients write to it, and slots are migrated.

use crate::authority::{Authority, Identity};
use crate::bed::{Bed, PROXY};
use codis_testbed::{
    Client, Process, Redis, RedisOptions, Value, beside, converges, free_port, sized,
};
use std::path::Path;
use std::sync::atomic::{AtomicBool, Ordering};
use std::thread;

/// Writes that a single server supports, but a product with keys in several slots does not.
fn write(client: &mut Client, i: usize) {
    for line in [
        format!("RENAME a{} b{}", i % 20, i % 7),
        format!("SET a{} {i}", i % 20),
        format!("MSET a{} x b{} y", i % 20, i % 7),
        format!("INCR counter:{}", i % 5),
        format!("LMOVE list:{} list:{} LEFT RIGHT", i % 5, i % 3),
        format!("RPUSH list:{} {i}", i % 5),
        format!("SDIFFSTORE difference set:{} set:{}", i % 3, i % 4),
        format!("SADD set:{} {i}", i % 4),
        format!("DEL a{} b{}", i % 11, i % 3),
        "EVAL \"return redis.call('INCR', KEYS[1])\" 1 scripted".to_owned(),
    ] {
        client.run(&line);
    }
}

#[test]
fn a_redis_is_copied_under_writes_while_slots_move() {
    let bed = Bed::start(1);
    let source = Redis::start();
    let mut client = source.client();
    client.run("CONFIG SET repl-diskless-sync-delay 0");
    client.run("SET __codis_fence__ 5");
    for i in sized(4000, 0)..5000 {
        client.run(&format!("SET key:{i} value:{i}"));
    }
    let folder = tempfile::tempdir().expect("a folder");
    let state = folder.path().join("state").display().to_string();
    let from = source.address();
    let members = bed.group.addresses().join(",");
    let args = ["--meta", &members, "import", "--from", &from, "--state", &state].map(Into::into);
    let admin = beside(Path::new(PROXY), "codis-admin");
    let mut import = Process::start(&admin, &args, &folder.path().join("log"));
    let enough = AtomicBool::new(false);
    thread::scope(|scope| {
        let (mut writer, enough) = (source.client(), &enough);
        scope.spawn(move || {
            for i in 0.. {
                write(&mut writer, i);
                thread::sleep(std::time::Duration::from_millis(sized(1, 0)));
                if enough.load(Ordering::Relaxed) {
                    break;
                }
            }
        });
        let mut target = bed.proxies[0].client();
        let mut is_there = |key: &str| target.run(&format!("EXISTS {key}")) == Value::Integer(1);
        converges("the snapshot is copied", || is_there("key:4999"));
        bed.admin.run("slots migrate --beg 0 --end 99 --gid 2 --wait");
        converges("the commands are copied", || is_there("scripted"));
        let other = folder.path().join("other").display().to_string();
        let own = bed.servers[0][0].address();
        for (from, why) in [
            (&from, "another import copies it to the same product"),
            (&own, "it is a server of the product that this import writes to"),
        ] {
            let said = bed.admin.refused(&format!("import --from {from} --state {other}"));
            assert!(said.contains(why), "{said}");
        }
        enough.store(true, Ordering::Relaxed);
    });
    import.terminate();
    let ended = import.wait();
    let printed = import.printed();
    assert!(ended.success(), "{ended}: {printed}");
    assert!(printed.contains("nothing is missing: switch your clients now"), "{printed}");
    assert!(printed.contains("all that the source shows"), "{printed}");
    let compared = bed.admin.run(&format!("verify --from {from}"));
    assert!(compared.contains(", 0 differ"), "{compared}");
    // A key that exists only in the product is also found.
    bed.proxies[0].client().run("SET extra 1");
    assert_eq!(
        bed.admin.refused(&format!("verify --from {from}")).trim(),
        "codis-admin: 1 key differs"
    );
}

#[test]
fn a_redis_that_speaks_only_tls_is_copied_if_its_certificate_is_trusted() {
    let bed = Bed::start(1);
    let authority = Authority::new();
    let Identity { certificate, key } = authority.sign("source");
    let ca = authority.ca().display().to_string();
    let port = free_port().to_string();
    let mut args = vec!["--tls-port".to_owned(), port.clone()];
    for (option, file) in [
        ("--tls-cert-file", &certificate),
        ("--tls-key-file", &key),
        ("--tls-ca-cert-file", &authority.ca()),
    ] {
        args.extend([option.to_owned(), file.display().to_string()]);
    }
    let source = Redis::start_with(RedisOptions { password: "secret", args, ..Default::default() });
    let mut client = source.client();
    client.run("CONFIG SET repl-diskless-sync-delay 0");
    client.run("SET key value");

    let plain = source.address();
    let to = "--to redis://127.0.0.1:1 --to redis://:wrong@";
    for (options, error) in [
        (format!("--from redis://:wrong@{plain}"), "WRONGPASS"),
        (format!("--from redis://{plain}"), "NOAUTH"),
        (format!("--from redis://:secret@{plain} {to}{}", bed.proxies[0].address()), "AUTH"),
    ] {
        let refused = bed.admin.refused(&format!("import {options}"));
        assert!(refused.contains(error), "{refused}");
    }

    let from = format!("rediss://:secret@127.0.0.1:{port}");
    let refused = bed.admin.refused(&format!("import --from {from}"));
    assert!(refused.contains("rediss:// needs --cacert FILE"), "{refused}");
    let stranger = Authority::new();
    let other = stranger.ca().display().to_string();
    let refused = bed.admin.refused(&format!("import --from {from} --cacert {other}"));
    assert!(refused.contains("was not issued by the configured CA: name the CA"), "{refused}");
    // The server requires client certificates.
    let refused = bed.admin.refused(&format!("import --from {from} --cacert {ca}"));
    assert!(refused.contains(&format!("127.0.0.1:{port}")), "{refused}");

    let folder = tempfile::tempdir().expect("a folder");
    let state = folder.path().join("state").display().to_string();
    let (certificate, key) = (certificate.display().to_string(), key.display().to_string());
    let secured = ["--cacert", &ca, "--cert", &certificate, "--key", &key];
    let members = bed.group.addresses().join(",");
    let args = ["--meta", &members, "import", "--from", &from, "--state", &state];
    let args: Vec<String> = args.into_iter().chain(secured).map(Into::into).collect();
    let admin = beside(Path::new(PROXY), "codis-admin");
    let mut import = Process::start(&admin, &args, &folder.path().join("log"));
    let mut target = bed.proxies[0].client();
    converges("the snapshot is copied", || target.run("GET key") == Value::bulk("value"));
    client.run("SET later 1");
    converges("a later write is copied", || target.run("GET later") == Value::bulk("1"));
    import.terminate();
    let ended = import.wait();
    assert!(ended.success(), "{ended}: {}", import.printed());
    let compared = bed.admin.run(&format!("verify --from {from} {}", secured.join(" ")));
    assert!(compared.contains(", 0 differ"), "{compared}");
}

#[test]
fn a_file_from_standard_input_may_move_data_between_groups() {
    let bed = Bed::start(1);
    let mut lines = Vec::new();
    for at in 0..20 {
        lines.extend([
            format!("SET old{at} {at} PXAT 1000"),
            format!("RENAME old{at} text{at}"),
            format!("PEXPIREAT text{at} 4102444800123"),
            format!("RPUSH from{at} a b"),
            format!("SORT from{at} ALPHA STORE list"),
            format!("LMOVE from{at} list RIGHT LEFT"),
            format!("SADD set{at} m{at} n{at}"),
            format!("SMOVE set{at} set m{at}"),
            format!("SUNIONSTORE union union set{at}"),
            format!("ZADD zset{at} 1 m"),
            format!("ZUNIONSTORE zset 2 zset zset{at}"),
            format!("MSETEX 2 a{at} 1 b{at} 2 PXAT 4102444800123"),
        ]);
    }
    let folder = tempfile::tempdir().expect("a folder");
    let path = folder.path().join("commands");
    let encoded = lines.iter().map(|line| codis_testbed::encode(&codis_testbed::split_words(line)));
    std::fs::write(&path, encoded.collect::<Vec<_>>().concat()).expect("there is room");
    let members = bed.group.addresses().join(",");
    let ran = std::process::Command::new(beside(Path::new(PROXY), "codis-admin"))
        .args(["--meta", &members, "import", "--verify", "--aof", "-"])
        .stdin(std::fs::File::open(&path).expect("it is there"))
        .output()
        .expect("it starts");
    let printed = String::from_utf8_lossy(&[ran.stdout, ran.stderr].concat()).into_owned();
    assert!(ran.status.success() && printed.contains("nothing is missing"), "{printed}");
    let mut target = bed.proxies[0].client();
    for (line, expected) in [
        ("DBSIZE", 6 * 20 + 4),
        ("LLEN list", 3),
        ("SCARD set", 20),
        ("SCARD union", 20),
        ("PEXPIRETIME text7", 4_102_444_800_123),
        ("PEXPIRETIME b7", 4_102_444_800_123),
    ] {
        assert_eq!(target.run(line), Value::Integer(expected), "{line}");
    }
    assert_eq!(target.run("ZSCORE zset m"), Value::bulk("20"));
}
