//! Checks that the generated files match the output of the generator.

use crate::facts::{self, Fact};
use crate::generate::generate;
use crate::redis::Redis;
use codis_dataplane::command::{CommandId, SERVERS, lookup_full_name};
use codis_testbed::Value;
use std::path::Path;

const HOW: &str = "run `make commands`, or where a server has new facts `cargo run -p codis-proxy \
                   --example gen_commands -- HOST:PORT ...`";

#[test]
fn the_checked_in_files_are_what_the_generator_makes_of_running_servers() {
    let Some(facts) = facts_of_the_servers() else {
        return;
    };
    let root = Path::new(env!("CARGO_MANIFEST_DIR"));
    let read = |path: &str| std::fs::read(root.join(path)).expect("a checked-in file");
    let made = generate(SERVERS, facts).expect("all is classified");

    assert!(
        read("dataplane/src/command/table.rs") == made.table.as_bytes(),
        "table.rs is stale: {HOW}"
    );
    assert!(
        read("dataplane/src/command/commands.resp") == made.entries,
        "commands.resp is stale: {HOW}"
    );
    assert!(
        read("../docs/reference/commands.md") == made.page.as_bytes(),
        "commands.md is stale: {HOW}"
    );
    assert!(
        read("../meta/member/src/users/commands.txt") == made.names.as_bytes(),
        "commands.txt is stale: {HOW}"
    );
}

/// The facts of the releases that the table is made from, if they are installed.
fn facts_of_the_servers() -> Option<Vec<Fact>> {
    let gather = |mut server: Redis| facts::gather(&mut server.client).expect("the server answers");
    let mut facts = gather(Redis::start_of_the_table_s_version()?);
    facts::merge(&mut facts, gather(Redis::start("valkey-9.1")?));
    Some(facts::with_added(facts))
}

/// The facts in the checked-in file.
fn checked_in() -> Vec<Fact> {
    let path = Path::new(env!("CARGO_MANIFEST_DIR")).join("dataplane/src/command/commands.resp");
    facts::checked_in(&std::fs::read(path).expect("a checked-in file")).expect("whole entries")
}

#[test]
fn the_page_and_the_table_say_what_the_classes_say() {
    let root = Path::new(env!("CARGO_MANIFEST_DIR"));
    let read = |path: &str| std::fs::read(root.join(path)).expect("a checked-in file");
    let made = generate(SERVERS, checked_in()).expect("all is classified");
    assert!(
        read("dataplane/src/command/commands.resp") == made.entries,
        "commands.resp is stale: {HOW}"
    );
    assert!(
        read("dataplane/src/command/table.rs") == made.table.as_bytes(),
        "table.rs is stale: {HOW}"
    );
    assert!(
        read("../docs/reference/commands.md") == made.page.as_bytes(),
        "commands.md is stale: {HOW}"
    );
}

#[test]
fn a_command_that_nobody_has_classified_stops_the_generator() {
    let mut facts = checked_in();
    let like = facts.iter().find(|fact| fact.name == "ping").expect("PING exists");
    let unknown = Fact {
        name: "frobnicate".to_owned(),
        info: like.info.clone(),
        docs: Value::Array(Vec::new()),
        help: None,
        subcommands: 0,
    };
    facts.push(unknown);
    let error = generate("", facts).err().unwrap_or_default();
    assert_eq!(error, "'frobnicate' is not classified: put it into classes.rs");
}

#[test]
fn a_command_that_the_server_no_longer_has_stops_the_generator() {
    let mut facts = checked_in();
    facts.retain(|fact| fact.name != "ping");
    let error = generate("", facts).err().unwrap_or_default();
    assert_eq!(error, "'ping' is classified, but the server does not have it");
}

#[test]
fn the_table_accepts_as_many_arguments_as_any_release_does() {
    for release in ["redis-6.2", "redis-7.0", "redis-8.8", "valkey-9.1"] {
        let Some(mut server) = Redis::start(release) else { continue };
        let all = server.ask(&["COMMAND"]);
        let nested = all.items().iter().filter_map(|entry| entry.items().get(9));
        for entry in all.items().iter().chain(nested.flat_map(Value::items)) {
            let (name, theirs) = (entry.items()[0].as_str(), entry.items()[1].integer());
            let command = lookup_full_name(name.as_bytes()).map(CommandId::command);
            let Some(command) = command else {
                // Redis 6.2 has STRALGO in place of LCS, and lists two words of HTTP.
                assert!(["stralgo", "post", "host:"].contains(&name), "{release} has {name}");
                continue;
            };
            let ours = i64::from(command.arity);
            let fits = ours == theirs || ours < 0 && -ours <= theirs.abs();
            assert!(fits || !command.supported(), "{name} of {release}: {ours} and {theirs}");
        }
    }
}
