//! Function libraries with checks.
//!
//! Such a library registers each function twice. Under its own name it runs unchecked, so the
//! library works on any server. Its *twin* takes a context as a last argument. A comment at the end
//! has the client's own code.

use super::plan::{self, Check};
use super::text::{checks, marked, part, parts_for, replaced};
use super::{is_lua, parse, split_shebang};
use codis_conventions::library::{
    AFTER_CHECKS, BEFORE_LENGTH, CHECKED_BYTES_MAX, EDITION, original,
};
use memchr::memmem;

/// What the name of a twin begins with.
pub(crate) const TWIN: &[u8] = b"__codis_";

/// A library with checks. `None` if they would miss something, or it is too large or invalid.
#[must_use]
pub fn with_checks(library: &[u8]) -> Option<Vec<u8>> {
    let library = Some(original(library)).filter(|code| code.len() <= CHECKED_BYTES_MAX)?;
    let (shebang, code) = split_shebang(library).filter(|(shebang, _)| is_lua(shebang))?;
    let facts = parse::facts_of(code).filter(|facts| !facts.hides_code() && !facts.takes_dots)?;
    let mut plan = plan::of(facts);
    // While a library is loaded, `redis` is another table, and nothing can copy it.
    if plan.checks.iter().any(|(_, check)| *check == Check::Table) {
        return None;
    }
    plan.checks.extend(plan.registrars.into_iter().map(|span| (span, Check::Registrar)));
    let checks = checks(&parts_for(&plan.checks));
    let mut close = b"]=".to_vec();
    // A longer run of `=` makes a longer bracket, so this ends after a few steps.
    while memmem::find(library, &close).is_some() {
        close.resize(2 * close.len(), b'=');
    }
    let text = [
        shebang,
        EDITION,
        b"local __codis_context,__codis_state,__codis_keys='' ",
        &replaced(&checks, b"__codis_rules", b"cjson.decode(state.rest)"),
        &replaced(part("register"), b"__codis_end", part("end")),
        AFTER_CHECKS,
        &marked(code, &plan.checks, plan.room),
        b"\nend)()\n--[",
        &close[1..],
        b"[",
        library,
        &close,
        b"]",
        BEFORE_LENGTH,
        library.len().to_string().as_bytes(),
    ]
    .concat();
    Some(text)
}
