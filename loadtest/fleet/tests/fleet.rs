//! A few seeds of `make fleet`, with the releases that are installed.

use codis_testbed::sized;
use std::path::Path;
use std::process::Command;

#[test]
fn random_histories_on_real_servers_break_no_rule() {
    let program = Path::new(env!("CARGO_BIN_EXE_codis-fleet"));
    // The output is not captured, so that a run that passes still says what it has skipped.
    let status = Command::new("setpriv")
        .args(["--pdeathsig", "KILL", "--"])
        .arg(program)
        .args([sized("--seeds=1", "--seeds=6"), "--jobs=3", "--skip-missing", "--logs"])
        .arg(Path::new(env!("CARGO_TARGET_TMPDIR")).join("fleet"))
        .status()
        .expect("setpriv can be run");
    assert!(status.success(), "a seed has failed: its history is above");
}
