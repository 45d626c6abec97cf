//! The keys of a request as COMMAND GETKEYS reports them, which is not always correct.
//!
//! Redis first uses the key specifications. If one of them fails, it uses a function specific to
//! the command, which is more lenient than the command itself. Routing uses [`super::keys`]
//! instead.

use super::keys::{follows_specs, migrate, positions, sort_store};
use super::{Begin, CommandId, Find, KeyFlags, ids, is_option};
use crate::resp::Request;

/// One key's argument and what the command does with it.
pub(super) type KeyUse = (u32, KeyFlags);

/// The keys of a request and their use; empty if Redis finds none.
pub(super) fn key_uses(id: CommandId, request: &Request<'_>) -> Vec<KeyUse> {
    let mut uses = Vec::new();
    for spec in id.command().specs {
        match positions(spec, request) {
            Ok(Some(_)) if spec.flags.intersects(KeyFlags::INCOMPLETE) => {
                return lenient(id, request);
            }
            Ok(Some(found)) => uses.extend(found.map(|at| (at, spec.flags))),
            Ok(None) => {}
            Err(_) => return lenient(id, request),
        }
    }
    if let Some(variable) = variable(id, request) {
        uses.iter_mut().for_each(|(_, flags)| *flags = variable);
    }
    uses
}

/// The first key of a request that `is_wanted` selects, given its possible use. It sees all keys.
/// Those that only routing finds count as read and written.
#[inline]
pub fn find_key<'a>(
    id: CommandId,
    request: &Request<'a>,
    is_wanted: impl Fn(&[u8], KeyFlags) -> bool,
) -> Option<&'a [u8]> {
    // Most commands need no list.
    if let [spec] = id.command().specs
        && !spec.flags.intersects(KeyFlags::NOT_KEY | KeyFlags::INCOMPLETE)
        && follows_specs(id)
        && let Ok(Some(found)) = positions(spec, request)
    {
        let flags = variable(id, request).unwrap_or(spec.flags);
        return found.map(|at| request.arg(at as usize)).find(|key| is_wanted(key, flags));
    }
    let all = key_accesses(id, request).into_iter();
    let mut all = all.map(|(at, flags)| (request.arg(at as usize), flags));
    all.find(|(key, flags)| is_wanted(key, *flags)).map(|(key, _)| key)
}

#[inline(never)]
fn key_accesses(id: CommandId, request: &Request<'_>) -> Vec<KeyUse> {
    // SPUBLISH and SSUBSCRIBE have channels that are routed like keys.
    if id.command().specs.iter().all(|spec| spec.flags.intersects(KeyFlags::NOT_KEY)) {
        return Vec::new();
    }
    let mut uses = key_uses(id, request);
    let mut routed = Vec::new();
    // An invalid request does not touch any key.
    if super::keys(id, request, &mut routed).is_ok() {
        let all = KeyFlags::ACCESS | KeyFlags::UPDATE;
        let mut known: Vec<u32> = uses.iter().map(|(key, _)| *key).collect();
        known.sort_unstable();
        let missed = routed.into_iter().filter(|key| known.binary_search(key).is_err());
        uses.extend(missed.map(|key| (key, all)));
    }
    uses
}

/// The flags of a command for which they depend on the arguments; `None` if the spec's flags are
/// right.
fn variable(id: CommandId, request: &Request<'_>) -> Option<KeyFlags> {
    use KeyFlags as K;
    let has = |from: usize, words: &[&str]| {
        let is = |at: usize| words.iter().any(|word| is_option(request.arg(at), word.as_bytes()));
        (from..request.len()).any(is)
    };
    let conditions = ["ifeq", "ifne", "ifdeq", "ifdne"];
    Some(match id {
        ids::SET if has(3, &["get"]) => K::RW | K::ACCESS | K::UPDATE,
        ids::SET if has(3, &conditions) => K::RW | K::UPDATE,
        ids::SET => K::OW | K::UPDATE,
        ids::DELEX if has(2, &conditions) => K::RW | K::DELETE,
        ids::DELEX => K::RM | K::DELETE,
        ids::BITFIELD if bitfield_only_reads(request) => K::RO | K::ACCESS,
        ids::BITFIELD => K::RW | K::ACCESS | K::UPDATE,
        _ => return None,
    })
}

/// Whether a BITFIELD has only GET and OVERFLOW operations.
fn bitfield_only_reads(request: &Request<'_>) -> bool {
    let mut i = 2;
    while i < request.len() {
        let is = |word: &[u8]| is_option(request.arg(i), word);
        i += match () {
            () if is(b"get") => 3,
            () if is(b"overflow") => 2,
            () => return false,
        };
    }
    i == request.len()
}

/// The keys found by the command's own function after a key spec has failed.
fn lenient(id: CommandId, request: &Request<'_>) -> Vec<KeyUse> {
    use KeyFlags as K;
    let store = K::of(&[K::OW, K::UPDATE]);
    let with_store = |key: KeyFlags, stored: Option<u32>| {
        let stored = stored.map(|at| (at, store));
        std::iter::once((1, key)).chain(stored).collect()
    };
    match id {
        ids::SORT => with_store(K::of(&[K::RO, K::ACCESS]), sort_store(request, 0)),
        ids::SORT_RO => with_store(K::of(&[K::RO, K::ACCESS]), None),
        ids::PFMERGE => with_store(K::of(&[K::RW, K::ACCESS, K::INSERT]), None),
        ids::MIGRATE => {
            let mut keys = Vec::new();
            migrate(request, &mut keys);
            keys.into_iter().map(|at| (at, K::of(&[K::RW, K::ACCESS, K::DELETE]))).collect()
        }
        ids::MSETEX => Vec::new(),
        ids::XREAD | ids::XREADGROUP => lenient_streams(request),
        _ => lenient_numkeys(id, request),
    }
}

/// The keys after the first STREAMS that is preceded only by options.
fn lenient_streams(request: &Request<'_>) -> Vec<KeyUse> {
    let mut i = 1;
    while i < request.len() {
        let is = |word: &[u8]| is_option(request.arg(i), word);
        if is(b"streams") {
            let first = i as u32 + 1;
            let count = request.len() as u32 - first;
            let keys = if count.is_multiple_of(2) { count / 2 } else { 0 };
            return (first..first + keys).map(|at| (at, KeyFlags::empty())).collect();
        }
        i += match () {
            () if is(b"block") || is(b"count") => 2,
            () if is(b"group") => 3,
            () if is(b"noack") => 1,
            () => break,
        };
    }
    Vec::new()
}

/// The keys given by a number, parsed like C's `atoi`, followed by the destination.
fn lenient_numkeys(id: CommandId, request: &Request<'_>) -> Vec<KeyUse> {
    let specs = id.command().specs;
    let Some(Begin::Index(at)) =
        specs.iter().find(|spec| matches!(spec.find, Find::Numkeys { .. })).map(|spec| spec.begin)
    else {
        return Vec::new();
    };
    let first = u32::from(at) + 1;
    let room = i64::from(request.len() as u32) - i64::from(first);
    if room < 0 {
        return Vec::new();
    }
    let number = atoi(request.arg(usize::from(at)));
    if !(1..=room).contains(&number) {
        return Vec::new();
    }
    let destination = (specs.len() == 2).then_some(1);
    (first..first + number as u32).chain(destination).map(|at| (at, KeyFlags::empty())).collect()
}

/// The integer at the start of a text, or 0 if there is none.
fn atoi(text: &[u8]) -> i64 {
    let text = text.trim_ascii_start();
    let (negative, digits) = match text {
        [b'-', digits @ ..] => (true, digits),
        [b'+', digits @ ..] => (false, digits),
        digits => (false, digits),
    };
    let digits = digits.iter().take_while(|byte| byte.is_ascii_digit());
    let number = digits.fold(0_i64, |number, digit| {
        number.saturating_mul(10).saturating_add(i64::from(digit - b'0'))
    });
    if negative { -number } else { number }
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::command::{COMMANDS, Route, resolve};
    use crate::resp::encode;
    use std::cell::RefCell;

    #[test]
    fn the_search_for_a_key_sees_all_keys_of_any_request() {
        let words = ["0", "1", "2", "-1", "", "k", "STORE", "STREAMS", "KEYS", "GET", "BY", "PX"];
        let mut random = fastrand::Rng::with_seed(1);
        for command in COMMANDS.iter().flat_map(|command| [command; 60]) {
            let more = (0..random.usize(..9)).map(|_| words[random.usize(..words.len())]);
            let all = Vec::from_iter(command.name.split('|').chain(more).map(str::as_bytes));
            let (bytes, args) = encode::request_with_args(&all);
            let request = Request::new(&bytes, &args);
            let Ok(id) = resolve(&request) else { continue };
            let seen = RefCell::new(Vec::new());
            find_key(id, &request, |key, flags| {
                seen.borrow_mut().push((key.as_ptr(), flags));
                false
            });
            let listed = key_accesses(id, &request);
            let shown = |(at, flags): &KeyUse| (request.arg(*at as usize).as_ptr(), *flags);
            assert_eq!(seen.take(), Vec::from_iter(listed.iter().map(shown)), "{}", command.name);
            let has_other_keys = listed.iter().any(|(at, _)| *at != 1);
            assert!(!(id.command().route == Route::Key && has_other_keys), "{}", command.name);
        }
    }
}
