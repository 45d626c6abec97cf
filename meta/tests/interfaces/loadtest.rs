//! The `--json` output and the exit codes of codis-loadtest.

use codis_testbed::{Process, Proxy, eventually, free_port, split_words};
use serde_json::Value as Json;

use crate::admin::report;
use crate::list::List;
use crate::product::{program, run};

pub(crate) fn observe(proxy: &Proxy, found: &mut List) {
    let target = format!("--target {} --clients 2 --json", proxy.address());
    for (command, rest) in [
        ("run", "--warmup 0s --duration 1500ms --rate 200 --mix set --quiet"),
        ("check", "--duration 1s --rate 200 --timeout 30s"),
    ] {
        let ran = run(&format!("codis-loadtest {command} {target} {rest}"));
        match serde_json::from_str(&ran.out) {
            Ok(json) => {
                found.add_json(&format!("json codis-loadtest {command} "), &json, is_opaque)
            }
            Err(_) => report(command, &ran.err),
        }
    }
    let failed = run("codis-loadtest check --faults /dev/null/none.toml");
    found.add("exit codis-loadtest: failure", failed.code.unwrap_or(-1));
    cluster(found);
}

fn is_opaque(_: &str) -> bool {
    false
}

fn cluster(found: &mut List) {
    let folder = tempfile::tempdir().expect("a temporary folder can be made");
    let [proxy, admin, member] = [(); 3].map(|()| free_port());
    let args = split_words(&format!(
        "cluster --json --members 1 --proxies 1 --shards 1 --groups 1 --replicas 1 \
         --proxy-port {proxy} --admin-port {admin} --member-port {member}"
    ));
    let mut cluster = Process::start(&program("codis-loadtest"), &args, &folder.path().join("out"));
    let addresses = |printed: &str| {
        let json = &printed[printed.find('{')?..];
        serde_json::Deserializer::from_str(json).into_iter::<Json>().next()?.ok()
    };
    eventually("the cluster has started or failed", || {
        addresses(&cluster.printed()).is_some() || cluster.ended().is_some()
    });
    let Some(json) = addresses(&cluster.printed()) else {
        return report("cluster", &cluster.printed());
    };
    found.add_json("json codis-loadtest cluster ", &json, is_opaque);
    cluster.terminate();
    cluster.wait();
}
