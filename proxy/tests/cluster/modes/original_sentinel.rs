//! Sends the same requests to a real Sentinel and to the Sentinel port.

use super::{connect, is_in_table, master, start};
use codis_testbed::{Client, Process, Redis, Value, eventually, free_port};
use tempfile::TempDir;

/// Both answer these alike. `NAME` stands for the master's name.
const ALIKE: &[&str] = &[
    "PING",
    "PING hello",
    "ROLE",
    "ACL WHOAMI",
    "CLIENT ID",
    "CLIENT SETNAME app",
    "CLIENT GETNAME",
    "CLIENT NO-EVICT ON",
    "CLIENT TRACKING ON OPTIN",
    "CLIENT TRACKING OFF",
    "CLIENT TRACKING ON BCAST PREFIX a",
    "CLIENT TRACKING OFF",
    "CLIENT TRACKING ON OPTIN OPTOUT",
    "CLIENT TRACKING ON REDIRECT 99999",
    "SENTINEL",
    "SENTINEL MASTERS",
    "SENTINEL MASTER NAME",
    "SENTINEL MASTER other",
    "SENTINEL MASTER",
    "SENTINEL GET-MASTER-ADDR-BY-NAME NAME",
    "SENTINEL GET-MASTER-ADDR-BY-NAME other",
    "SENTINEL REPLICAS NAME",
    "SENTINEL SLAVES NAME",
    "SENTINEL SENTINELS NAME",
    "SENTINEL SENTINELS other",
    "SENTINEL CKQUORUM NAME",
    "SENTINEL MYID",
    "SENTINEL NOTHING",
    "GET a",
    "SELECT 0",
    "ECHO a",
    "MULTI",
    "CLUSTER SLOTS",
    "UNSUBSCRIBE +slave",
    "SUBSCRIBE +switch-master",
    "PSUBSCRIBE +s*",
    "PING",
    "SENTINEL MYID",
    "PUNSUBSCRIBE",
    "UNSUBSCRIBE",
];

/// A Sentinel runs these, and the port refuses them. Each has its row in the manual.
const REFUSED: &[(&str, &str)] = &[
    ("`CLIENT LIST`", "CLIENT LIST"),
    ("`CLIENT KILL`", "CLIENT KILL ID 99999"),
    ("`COMMAND`", "COMMAND COUNT"),
    ("`ACL`", "ACL USERS"),
    ("`SENTINEL`", "SENTINEL SET NAME quorum 1"),
    ("`SENTINEL`", "SENTINEL RESET other"),
];

/// A reply without numbers, addresses and ids. The names of fields stay.
fn shape(reply: &Value) -> Value {
    let is_text = |text: &[u8]| text.iter().all(|byte| !byte.is_ascii_digit());
    match reply {
        Value::Integer(_) => Value::Integer(0),
        Value::Bulk(text) if !is_text(text) => Value::bulk(""),
        // Releases differ in the rest.
        Value::Error(text) if text.starts_with(b"ERR unknown command") => Value::bulk("unknown"),
        Value::Array(items) => Value::Array(items.iter().map(shape).collect()),
        Value::Map(items) => Value::Map(items.iter().map(shape).collect()),
        other => other.clone(),
    }
}

/// Starts a Sentinel that monitors this server under this name.
fn start_sentinel(folder: &TempDir, name: &str, master: &Redis) -> (Process, u16) {
    let (port, monitored) = (free_port(), master.port());
    let file = folder.path().join(format!("{port}.conf"));
    let lines =
        format!("port {port}\nbind 127.0.0.1\nsentinel monitor {name} 127.0.0.1 {monitored} 1\n");
    std::fs::write(&file, lines).expect("it can be written");
    let args = [file.display().to_string(), "--sentinel".to_owned()];
    let process =
        Process::start(&Redis::program(), &args, &folder.path().join(format!("{port}.log")));
    eventually("it listens", || Client::try_connect(("127.0.0.1", port)).is_ok());
    (process, port)
}

#[test]
fn the_sentinel_port_answers_like_one_of_three_sentinels() {
    let (folder, redis) = (TempDir::new().expect("a folder"), Redis::start());
    if redis.client().run("CLIENT NO-EVICT ON").error().is_some() {
        return codis_testbed::not_applicable("Sentinels before release 7 have other errors");
    }
    let (_bed, nodes) = start(3);
    let (ours, (name, _)) = (nodes[1].sentinel, master(nodes[1].sentinel));
    let sentinels = [(); 3].map(|()| start_sentinel(&folder, &name, &redis));
    let theirs = sentinels[0].1;
    let ask =
        |client: &mut Client, line: &str| client.run(&line.replace(" NAME", &format!(" {name}")));
    eventually("the Sentinels know each other", || {
        let others = ask(&mut connect(theirs), "SENTINEL SENTINELS NAME");
        let is_up = |other: &&Value| other.field("flags") == Some(&Value::bulk("sentinel"));
        others.items().iter().filter(is_up).count() == 2
    });
    for protocol in ["HELLO 2", "HELLO 3"] {
        let mut both = [ours, theirs].map(connect);
        let [ours, theirs] = both.each_mut().map(|client| client.run(protocol));
        for field in ["mode", "proto"] {
            assert_eq!(ours.field(field), theirs.field(field), "{field}");
        }
        for (subject, line) in REFUSED {
            let [ours, theirs] = both.each_mut().map(|client| ask(client, line).error());
            assert!(ours.is_some() && theirs.is_none(), "{line}: {ours:?} for {theirs:?}");
            assert!(is_in_table(subject), "{subject}");
        }
        for line in ALIKE {
            let [ours, theirs] = both.each_mut().map(|client| shape(&ask(client, line)));
            // Some releases name the container's subcommand here, and others do not.
            let are_refused =
                *line == "SENTINEL MYID" && ours.error().and(theirs.error()).is_some();
            assert!(ours == theirs || are_refused, "{line}: {ours:?} for {theirs:?}");
        }
    }
    for (valkey, redis) in [
        ("PRIMARIES", "MASTERS"),
        ("PRIMARY NAME", "MASTER NAME"),
        ("GET-PRIMARY-ADDR-BY-NAME NAME", "GET-MASTER-ADDR-BY-NAME NAME"),
    ] {
        let [new, old] =
            [valkey, redis].map(|it| ask(&mut connect(ours), &format!("SENTINEL {it}")));
        assert!(new == old && new.error().is_none(), "{valkey}: {new:?}");
    }
}

/// rueidis and valkey-go are in no registry that the tests use. These are their requests to a
/// Sentinel, with the default options. They give up if any but CLIENT SETINFO fails.
#[test]
fn the_sentinel_port_accepts_the_handshake_of_rueidis() {
    let (_bed, nodes) = start(1);
    let (name, _) = master(nodes[0].sentinel);
    let mut client = connect(nodes[0].sentinel);
    let replies = client.pipeline(&[
        "HELLO 3",
        "CLIENT TRACKING ON OPTIN",
        "CLIENT SETINFO LIB-NAME rueidis",
        "CLIENT SETINFO LIB-VER 1.0.70",
        "UNSUBSCRIBE +switch-master",
        "PING",
        "SUBSCRIBE +switch-master",
        &format!("SENTINEL SENTINELS {name}"),
        &format!("SENTINEL GET-MASTER-ADDR-BY-NAME {name}"),
    ]);
    assert!(replies.iter().all(|reply| reply.error().is_none()), "{replies:?}");
    let mut master = connect(replies[8].items()[1].text().parse().expect("a port"));
    let replies = master.pipeline(&["HELLO 3", "CLIENT TRACKING ON OPTIN", "ROLE"]);
    assert_eq!((&replies[1], replies[2].items()[0].as_str()), (&Value::ok(), "master"));
}
