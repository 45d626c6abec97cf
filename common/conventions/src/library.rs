//! Function libraries as servers have them: with checks of their keys, and the client's own code in
//! a comment at the end.

use memchr::memmem;

/// What precedes the length of the client's code, at the very end.
pub const BEFORE_LENGTH: &[u8] = b"--codis:";

/// What separates the checks from the code that calls them.
pub const AFTER_CHECKS: &[u8] = b";(function() ";

/// A comment in the checks. It changes when the leader has to renew those of earlier releases.
pub const EDITION: &[u8] = b"--[[edition 2]]";

/// Larger libraries get no checks.
pub const CHECKED_BYTES_MAX: usize = 999_999;

/// The client's own code of a library, with checks or without.
#[must_use]
pub fn original(library: &[u8]) -> &[u8] {
    let inner = || {
        let (rest, digits) = library.split_at(memmem::rfind(library, BEFORE_LENGTH)?);
        let len: usize = std::str::from_utf8(&digits[BEFORE_LENGTH.len()..]).ok()?.parse().ok()?;
        let end = memchr::memrchr(b']', rest.strip_suffix(b"]")?)?;
        let code = &rest[end.checked_sub(len)?..end];
        code.starts_with(b"#!").then_some(code)
    };
    inner().unwrap_or(library)
}

/// Whether a library has the checks of this release.
#[must_use]
pub fn has_current_checks(library: &[u8]) -> bool {
    let checks = memmem::find(library, AFTER_CHECKS).filter(|_| original(library) != library);
    checks.is_some_and(|end| memmem::find(&library[..end], EDITION).is_some())
}
