//! How much a run tests: the size of its tests, and what it has to leave out.

use std::io::Write;

/// `small` in `make test`, and `full` with `CODIS_TEST_SIZE=full`, as in `make test-full`.
///
/// # Panics
/// The variable names no size.
pub fn sized<T>(small: T, full: T) -> T {
    match std::env::var("CODIS_TEST_SIZE").unwrap_or_default().as_str() {
        "" | "small" => small,
        "full" => full,
        other => panic!("CODIS_TEST_SIZE={other} is neither `small` nor `full`"),
    }
}

/// Reports that this machine lacks something that a test needs, and how to get it. `make test`
/// lists it at the end, and fails with `CI=true`.
pub fn not_tested(what: &str) {
    report("NOT TESTED", what);
}

/// Reports that the server under test, or the kernel, does not have the feature that a test is
/// about. `make test` lists it at the end.
pub fn not_applicable(why: &str) {
    report("NOT APPLICABLE", why);
}

fn report(kind: &str, text: &str) {
    // `cargo test` would hide `eprintln!`.
    let _ = std::io::stderr().write_all(format!("{kind}: {text}\n").as_bytes());
}
