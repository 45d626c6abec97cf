//! The `--json` output and the exit codes of codis-admin, and the settings of the product.

use std::collections::BTreeSet;

use codis_testbed::{Process, Proxy, eventually};
use serde_json::Value as Json;

use crate::list::{ANY, List};
use crate::product::{Product, program};

/// The paths whose content is a server's INFO, or depends on timing. All of them are gRPC messages,
/// so their fields are in the list as such.
fn is_opaque(path: &str) -> bool {
    [".facts.info", "].stats", ".sources", ".action", "].usage", ".agreed_unix_ms"]
        .iter()
        .any(|end| path.ends_with(end))
        || (path.starts_with("json codis-admin keys") && path.contains('.'))
}

/// Runs a command, and notes the last value that it prints.
fn run(product: &Product, line: &str, found: &mut List) {
    let ran = product.admin.try_run(&format!("--json {line}"));
    let words = line.split(' ').take_while(|word| !word.starts_with('-')).take(2);
    let name = format!("json codis-admin {} ", words.collect::<Vec<_>>().join(" "));
    let last = serde_json::Deserializer::from_str(&ran.out).into_iter::<Json>().last();
    match last {
        Some(Ok(value)) if ran.code == Some(0) => found.add_json(&name, &value, is_opaque),
        _ => report(line, &ran.err),
    }
}

#[allow(clippy::print_stderr, reason = "the output of a failed test explains what is missing")]
pub(crate) fn report(probe: &str, error: &str) {
    eprintln!("nothing is noted for `{probe}`: {}", error.lines().next().unwrap_or_default());
}

/// Creates two groups with all slots.
pub(crate) fn set_up(product: &Product, found: &mut List) {
    let [first, second] = product.masters.each_ref().map(|master| master.address());
    let replica = product.replica.address();
    for line in [
        "group create --gid 1",
        "group create --gid 2",
        &format!("group add --gid 1 --addr {first} --datacenter east"),
        &format!("group add --gid 2 --addr {second}"),
        &format!("group add --gid 1 --addr {replica}"),
        &format!("group sync --addr {replica} --confirm"),
        &format!("group replica-reads --gid 1 --addr {replica} --enabled true"),
        "slots assign --beg 0 --end 511 --gid 1",
        "slots assign --beg 512 --end 1023 --gid 2",
    ] {
        run(product, line, found);
    }
}

pub(crate) fn operate(product: &Product, proxy: &Proxy, found: &mut List) {
    let folder = tempfile::tempdir().expect("a temporary folder can be made");
    let (spare, replica) = (product.spare.address(), product.replica.address());
    product.spare.client().run("SET imported value");
    let rdb = folder.path().join("dump.rdb");
    std::fs::write(&rdb, product.spare.snapshot()).expect("the folder can be written");
    proxy.client().run("FLUSHALL");
    for line in [
        "status",
        "group list",
        "slots list",
        "proxy list",
        "meta status",
        "config get",
        "keys hot",
        "keys big",
        "sentinel list",
        "sentinel resync",
        "placement list",
        "placement suggest",
        "backup status",
        "loss list",
        "risk list",
        "standby status",
        "user set shop on >secret ~* +get",
        "user limit shop --connections 10",
        "user list",
        "user remove shop --confirm",
        "group write-acks --gid 1 --replicas 0",
        "config set migration_interval 0s",
        &format!("group take-over --addr {spare}"),
        &format!("import --rdb {} --to redis://{}", rdb.display(), proxy.address()),
        &format!("verify --from redis://{spare} --to redis://{}", proxy.address()),
        "slots pause",
        "slots migrate --beg 0 --end 1 --gid 2",
        "slots status",
        "slots cancel --beg 0 --end 1",
        "group drain --gid 2",
        "slots offline --beg 0 --end 9 --confirm",
        "slots assign --beg 0 --end 9 --gid 1",
        "slots rebalance",
        "slots resume",
        &format!("group promote --gid 1 --addr {replica}"),
        "group create --gid 3",
        &format!("group add --gid 3 --addr {}", product.empty.address()),
        &format!("group del --gid 3 --addr {} --confirm", product.empty.address()),
        "group remove --gid 3 --confirm",
        &format!("group release --addr {} --confirm", product.empty.address()),
    ] {
        run(product, line, found);
    }
    watch(product, folder.path(), found);
    let refused = product.admin.try_run("--json group create --gid 1");
    found.add("exit codis-admin: failure", refused.code.unwrap_or(-1));
    if let Ok(error) = serde_json::from_str(&refused.err) {
        found.add_json("json codis-admin error ", &error, is_opaque);
    }
}

/// Notes both kinds of events.
fn watch(product: &Product, folder: &std::path::Path, found: &mut List) {
    let args = [format!("--meta={}", product.member.address()), "--json".into(), "watch".into()];
    let watcher = Process::start(&program("codis-admin"), &args, &folder.join("out"));
    let event = |word: &str| {
        let printed = watcher.printed();
        serde_json::from_str::<Json>(printed.lines().find(|line| line.contains(word))?).ok()
    };
    eventually("the watcher has the current state", || event("current").is_some());
    product.admin.run("group create --gid 4");
    eventually("the watcher has the change", || event("group_create").is_some());
    for event in ["current", "group_create"].into_iter().filter_map(event) {
        found.add_json("json codis-admin watch ", &event, is_opaque);
    }
}

/// Sets each setting to its default, and to its limits or choices. The product must not have
/// servers yet, because it could not work with some of the limits.
pub(crate) fn settings(product: &Product, found: &mut List) {
    let all: Json = serde_json::from_str(&product.admin.run("--json config get")).expect("JSON");
    for setting in all["settings"].as_array().expect("a list of settings") {
        let text = |field: &str| setting[field].as_str().expect("text");
        let (name, values) = (text("name"), text("values"));
        found.add(format!("setting {name}"), ANY);
        let prefix = format!("setting {name} accepts ");
        let mut values: BTreeSet<&str> = match values.split_once(" from ") {
            Some((_, range)) => range.split(" to ").collect(),
            None => values.split(" or ").filter(|word| !word.contains(' ')).collect(),
        };
        values.insert(text("default"));
        let set = |value| product.admin.try_run(&format!("config set {name}={value} --no-wait"));
        for value in values.into_iter().filter(|value| !value.is_empty()) {
            if set(value).code == Some(0) {
                found.add(format!("{prefix}{value}"), ANY);
            }
        }
        let _ = set(text("value"));
    }
}
