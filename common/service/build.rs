//! Finds the commit that is being built, for `src/release.rs`.

use std::path::Path;
use std::process::Command;

/// How many digits of a commit's hash are shown.
const DIGITS: usize = 8;
/// The group limits the length of the version that members and proxies report.
const COMMIT_BYTES_MAX: usize = 64;

fn main() -> Result<(), String> {
    println!("cargo::rerun-if-env-changed=CODIS_COMMIT");
    let given = std::env::var("CODIS_COMMIT").ok().filter(|commit| !commit.is_empty());
    let commit = given.unwrap_or_else(|| match std::env::var("PROFILE").as_deref() {
        // Most crates depend on this one, so each commit would rebuild them.
        Ok("debug") => "dev".to_owned(),
        _ => checked_out().unwrap_or_else(|| "unknown".to_owned()),
    });
    // These are the characters of build metadata in Semantic Versioning.
    let allowed = |c: char| c.is_ascii_alphanumeric() || c == '-' || c == '.';
    if commit.len() > COMMIT_BYTES_MAX || !commit.chars().all(allowed) {
        return Err(format!(
            "CODIS_COMMIT is `{commit}`: give up to {COMMIT_BYTES_MAX} letters, digits, dots and \
             hyphens, such as a commit's hash"
        ));
    }
    let is_hash = commit.len() > DIGITS && commit.chars().all(|c| c.is_ascii_hexdigit());
    let shown = if is_hash { &commit[..DIGITS] } else { &commit };
    println!("cargo::rustc-env=CODIS_BUILT_COMMIT={shown}");
    Ok(())
}

/// The commit that git has checked out. Cargo runs this script again when that changes.
fn checked_out() -> Option<String> {
    // Sources that were unpacked inside another repository do not have its commit.
    git(&["ls-files", "--error-unmatch", "build.rs"])?;
    let branch = git(&["symbolic-ref", "--quiet", "HEAD"]);
    for name in ["HEAD", "reftable"].into_iter().chain(branch.as_deref()) {
        let path = git(&["rev-parse", "--git-path", name])?;
        // Cargo takes a missing file as changed. A packed branch has none until its next commit,
        // so its directory is watched instead.
        let levels = if name == "reftable" { 1 } else { usize::MAX };
        if let Some(path) = Path::new(&path).ancestors().take(levels).find(|path| path.exists()) {
            println!("cargo::rerun-if-changed={}", path.display());
        }
    }
    git(&["rev-parse", "HEAD"])
}

/// The output of git, if it is installed and succeeds.
fn git(arguments: &[&str]) -> Option<String> {
    let output = Command::new("git").args(arguments).output().ok()?;
    let text = String::from_utf8(output.stdout).ok()?;
    output.status.success().then(|| text.trim().to_owned())
}
