//! Checks that the generated files match the output of the generator.

use crate::facts::{self, Fact};
use crate::generate::generate;
use crate::redis::Redis;
use crate::server::Value;
use codis_proxy::command::{REDIS_VERSION, SERVERS};
use std::path::Path;

const HOW: &str = "run `make commands`, or where a server has new facts `cargo run -p codis-proxy \
                   --example gen_commands -- HOST:PORT ...`";

#[test]
fn the_checked_in_files_are_what_the_generator_makes_of_a_running_server() {
    let Some(mut redis) = Redis::start_of_the_table_s_version() else {
        return;
    };
    let root = Path::new(env!("CARGO_MANIFEST_DIR"));
    let read = |path: &str| std::fs::read(root.join(path)).expect("a checked-in file");
    let facts = all_facts(&mut redis);
    let made = generate(REDIS_VERSION, SERVERS, facts).expect("all is classified");

    assert!(read("src/command/table.rs") == made.table.as_bytes(), "table.rs is stale: {HOW}");
    assert!(read("src/command/commands.resp") == made.entries, "commands.resp is stale: {HOW}");
    assert!(
        read("../docs/reference/commands.md") == made.page.as_bytes(),
        "commands.md is stale: {HOW}"
    );
}

/// The facts of the running server, and those of newer servers from when the files were generated.
fn all_facts(redis: &mut Redis) -> Vec<Fact> {
    let mut facts = facts::gather(&mut redis.client).expect("the server answers");
    let path = Path::new(env!("CARGO_MANIFEST_DIR")).join("src/command/commands.resp");
    facts::merge(&mut facts, facts_of(&std::fs::read(path).expect("a checked-in file")));
    facts::with_added(facts)
}

/// The facts in the checked-in file.
fn facts_of(entries: &[u8]) -> Vec<Fact> {
    facts::checked_in(entries).expect("whole entries")
}

#[test]
fn the_page_and_the_table_say_what_the_classes_say() {
    let root = Path::new(env!("CARGO_MANIFEST_DIR"));
    let read = |path: &str| std::fs::read(root.join(path)).expect("a checked-in file");
    let facts = facts_of(&read("src/command/commands.resp"));
    let made = generate(REDIS_VERSION, SERVERS, facts).expect("all is classified");
    assert!(read("src/command/commands.resp") == made.entries, "commands.resp is stale: {HOW}");
    assert!(read("src/command/table.rs") == made.table.as_bytes(), "table.rs is stale: {HOW}");
    assert!(
        read("../docs/reference/commands.md") == made.page.as_bytes(),
        "commands.md is stale: {HOW}"
    );
}

#[test]
fn a_command_that_nobody_has_classified_stops_the_generator() {
    let Some(mut redis) = Redis::start_of_the_table_s_version() else {
        return;
    };
    let mut facts = all_facts(&mut redis);
    let like = facts.iter().find(|fact| fact.name == "ping").expect("PING exists");
    let unknown = Fact {
        name: "frobnicate".to_owned(),
        info: like.info.clone(),
        docs: Value::Array(Vec::new()),
        help: None,
        subcommands: 0,
    };
    facts.push(unknown);
    let error = generate("7.0", "", facts).err().unwrap_or_default();
    assert_eq!(error, "'frobnicate' is not classified: put it into classes.rs");
}

#[test]
fn a_command_that_the_server_no_longer_has_stops_the_generator() {
    let Some(mut redis) = Redis::start_of_the_table_s_version() else {
        return;
    };
    let mut facts = all_facts(&mut redis);
    facts.retain(|fact| fact.name != "ping");
    let error = generate("7.0", "", facts).err().unwrap_or_default();
    assert_eq!(error, "'ping' is classified, but the server does not have it");
}
