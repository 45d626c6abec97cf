//! The releases of Redis and Valkey that `scripts/servers.sh` installs.

use crate::not_tested;
use std::path::PathBuf;
use std::process::Command;

/// The program of a release such as `redis-8.8`: that of `scripts/servers.sh`, or else the one in
/// `PATH`. `None` if neither is of that release.
#[must_use]
pub fn installed_release(name: &str) -> Option<PathBuf> {
    let script = concat!(env!("CARGO_MANIFEST_DIR"), "/../../scripts/servers.sh");
    let in_path = || {
        let (kind, version) = name.split_once('-')?;
        let program = format!("{kind}-server");
        output(&program, &["--version"])?.contains(&format!(" v={version}.")).then_some(program)
    };
    output(script, &["path", name]).or_else(in_path).map(PathBuf::from)
}

/// The same for a test, which says that `subject` is skipped if the release is missing.
#[must_use]
pub fn release_for(subject: &str, name: &str) -> Option<PathBuf> {
    let program = installed_release(name);
    if program.is_none() {
        not_tested(&format!("{subject} on {name}; run scripts/servers.sh install"));
    }
    program
}

/// What a program prints, if it succeeds.
fn output(program: &str, args: &[&str]) -> Option<String> {
    let output = Command::new(program).args(args).output().ok()?;
    output.status.success().then(|| String::from_utf8_lossy(&output.stdout).trim().to_owned())
}
