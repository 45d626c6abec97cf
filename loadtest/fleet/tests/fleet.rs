//! A few seeds of `make fleet`, with the releases that are installed.

use codis_testbed::sized;
use std::path::Path;
use std::process::Command;

fn run_fleet(folder: &str, args: &[&str]) {
    let program = Path::new(env!("CARGO_BIN_EXE_codis-fleet"));
    // The output is not captured, so that a run that passes still says what it has skipped.
    let status = Command::new("setpriv")
        .args(["--pdeathsig", "KILL", "--"])
        .arg(program)
        .args(args)
        .args(["--skip-missing", "--logs"])
        .arg(Path::new(env!("CARGO_TARGET_TMPDIR")).join(folder))
        .status()
        .expect("setpriv can be run");
    assert!(status.success(), "a seed has failed: its history is above");
}

#[test]
fn random_histories_on_real_servers_break_no_rule() {
    run_fleet("fleet", &[sized("--seeds=1", "--seeds=6"), "--jobs=3"]);
}

#[test]
#[ignore = "runs in make test-full"]
fn each_pair_of_operations_keeps_its_effects_and_the_data() {
    run_fleet("pairs", &["--only-pairs", "--seeds=10000", "--jobs=3"]);
}
