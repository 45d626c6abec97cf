//! The records of imports and restores. These run in an operator's command, not on the leader.
//!
//! The command begins its record, renews it, and finishes it before it reports success. If it fails
//! or falls silent, the record stays as interrupted, until a later one replaces it or an operator
//! acknowledges it. A silent command may still be writing. So silence decides nothing about its
//! result: it can finish as long as no other one has written its keys.

use codis_proto::meta::v1 as pb;
use pb::RefusalCode as Code;
use pb::import_change::Step;

use crate::limits::TEXT_BYTES_MAX;
use crate::operations::table::Verdict;
use crate::operations::{self, Scope, Wanted};
use crate::refusal::Refusal;
use crate::{text, version};

/// How many records the state has at most.
const COUNT_MAX: usize = 256;

/// How many databases or patterns a record has at most.
pub const FILTERS_MAX: usize = 16;

/// Whether two may write the same key. Patterns are compared up to their first special character.
pub(crate) fn may_share_keys(one: &pb::Import, other: &pb::Import) -> bool {
    fn any_pair<T>(one: &[T], other: &[T], meet: impl Fn(&T, &T) -> bool) -> bool {
        let meets = |own| other.iter().any(|it| meet(own, it));
        one.is_empty() || other.is_empty() || one.iter().any(meets)
    }
    fn prefix(pattern: &str) -> &str {
        pattern.split(['*', '?', '[', '\\']).next().unwrap_or_default()
    }
    any_pair(&one.databases, &other.databases, u64::eq)
        && any_pair(&one.patterns, &other.patterns, |one, other| {
            prefix(one).starts_with(prefix(other)) || prefix(other).starts_with(prefix(one))
        })
}

/// Whether `new` does all that the interrupted `old` has left undone.
fn replaces(new: &pb::Import, old: &pb::Import) -> bool {
    (old.is_interrupted && old.id < new.id)
        && (new.is_restore, &new.source) == (old.is_restore, &old.source)
        && (new.databases.is_empty() || new.databases == old.databases)
        && (new.patterns.is_empty() || new.patterns == old.patterns)
}

pub(super) fn change(data: &mut pb::State, change: &pb::ImportChange) -> Result<(), Refusal> {
    let import = change.import.clone().unwrap_or_default();
    let known = data.imports.iter().position(|it| it.token == import.token);
    let own = known.filter(|at| !data.imports[*at].is_overtaken).ok_or_else(|| {
        Refusal::new(
            Code::ImportUnknown,
            "the metadata group has not heard from this command for a while, and another one or an \
             operator has taken its place: see `codis-admin history`, and repeat it",
        )
    });
    match change.step() {
        Step::Unspecified => {
            return Err(Refusal::new(Code::Malformed, "the step is missing: report it"));
        }
        Step::Begin if known.is_none() => begin(data, import)?,
        Step::Begin | Step::Renew => data.imports[own?].is_interrupted = false,
        Step::Abandon => drop(data.imports.remove(own?)),
        step @ (Step::Interrupt | Step::Finish) => {
            let own = &mut data.imports[own?];
            own.is_interrupted = true;
            let own = own.clone();
            data.imports
                .retain(|it| !(replaces(&own, it) || it.id == own.id && step == Step::Finish));
        }
        Step::Acknowledge => acknowledge(data, import.id)?,
    }
    Ok(())
}

fn check_record(import: &pb::Import) -> Result<(), Refusal> {
    let is_fit =
        import.token != 0 && import.databases.len().max(import.patterns.len()) <= FILTERS_MAX;
    Refusal::unless(is_fit, Code::InvalidValue, || {
        format!("an import needs a token, and has at most {FILTERS_MAX} databases and patterns")
    })?;
    let mut texts = import.patterns.iter().chain([&import.source]);
    texts.try_for_each(|it| text::check_text("source or pattern", it, TEXT_BYTES_MAX))
}

fn begin(data: &mut pb::State, import: pb::Import) -> Result<(), Refusal> {
    check_record(&import)?;
    let wanted = if import.is_restore { Wanted::Restore } else { Wanted::Import };
    let scope = Scope { import: Some(import.clone()), ..Scope::default() };
    operations::admit(data, wanted, &scope)?;
    operations::start(data, wanted, &scope)?;
    let mut all = data.imports.clone();
    for other in operations::running(data).iter().filter(|_| import.is_restore) {
        if other.decides(data.version, (wanted, &scope), Verdict::Amends) {
            all.iter_mut().filter(|it| it.id == other.id()).for_each(|it| it.is_overtaken = true);
        }
    }
    if all.len() >= COUNT_MAX {
        let oldest = all.iter().position(|it| it.is_interrupted && !it.is_restore);
        all.remove(oldest.ok_or_else(|| {
            let message = format!("{COUNT_MAX} imports and restores are listed: wait for some");
            Refusal::new(Code::LimitReached, message)
        })?);
    }
    data.import_id_last += 1;
    let id = data.import_id_last;
    if import.is_restore {
        data.restore_id_last = id;
    }
    all.push(pb::Import { id, is_interrupted: false, is_overtaken: false, ..import });
    data.imports = all;
    Ok(())
}

fn acknowledge(data: &mut pb::State, id: u64) -> Result<(), Refusal> {
    let at = data.imports.iter().position(|it| it.id == id).ok_or_else(|| {
        let message = format!("no operation has the id {id}: see `codis-admin operation list`");
        Refusal::new(Code::ImportUnknown, message)
    })?;
    Refusal::unless(data.imports[at].is_interrupted, Code::ImportUnderWay, || {
        format!(
            "the operation {id} is running: stop its command, and wait until it is listed as interrupted"
        )
    })?;
    data.imports.remove(at);
    Ok(())
}

/// See [`crate::invariants`].
pub(super) fn is_sound(data: &pb::State) -> bool {
    let ids = data.imports.iter().map(|import| import.id);
    let ids = [0].into_iter().chain(ids).chain([data.import_id_last.saturating_add(1)]);
    (data.version >= version::V6 || data.import_id_last == 0)
        && data.imports.len() <= COUNT_MAX
        && ids.is_sorted_by(|one, next| one < next)
        && data.imports.iter().all(|import| check_record(import).is_ok())
}
