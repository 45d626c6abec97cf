//! Requests that Redis supports but the proxy cannot serve.

use codis_state::placement;

use super::{CommandId, Route, ids};
use crate::resp::Request;
use crate::slots;

/// How much of a key is shown in an error, in bytes.
const SHOWN_BYTES_MAX: usize = 64;

/// The error for a request that needs all its keys on one server although these two are on
/// different servers. It has the text of Redis Cluster, which client libraries know, followed by
/// advice. `None` stands for an unknown key, of WATCH or of a script.
#[must_use]
pub fn crossslot(database: u16, keys: [Option<&[u8]>; 2]) -> String {
    let shown = |key: Option<&[u8]>| match key {
        None => "a watched key or a script without keys".to_owned(),
        Some(key) if key.len() > SHOWN_BYTES_MAX => {
            format!("\"{}...\"", key[..SHOWN_BYTES_MAX].escape_ascii())
        }
        Some(key) => format!("\"{}\"", key.escape_ascii()),
    };
    let known: Vec<&[u8]> = keys.into_iter().flatten().collect();
    let rule = placement::advise(database.into(), &known).arguments();
    let rule = rule.map(|arguments| {
        format!(", or place them together: codis-admin placement add {arguments}")
    });
    let [one, other] = keys.map(shown);
    format!(
        "CROSSSLOT Keys in request don't hash to the same slot: {one} and {other} are on different \
         servers; give them the same hash tag, as in {{user:42}}:name{}",
        rule.unwrap_or_default()
    )
}

/// Parses the number of a database.
#[must_use]
pub fn database(text: &[u8]) -> Option<u16> {
    std::str::from_utf8(text).ok()?.parse().ok()
}

/// The database that COPY writes its second key to, if the request names one.
#[must_use]
pub fn copies_to(request: &Request<'_>) -> Option<u16> {
    let mut places = 3..request.len().saturating_sub(1);
    let place = places.find(|place| request.arg(*place).eq_ignore_ascii_case(b"db"))?;
    database(request.arg(place + 1))
}

/// The error text for a request that is refused, without the leading `-` and the line end. `slot`
/// returns the slot of a key.
///
/// Always `None` for [`Route::Key`] and [`Route::Split`], so callers can skip it for these.
#[must_use]
pub fn refusal(
    id: CommandId,
    request: &Request<'_>,
    slot: impl Fn(&[u8]) -> u16,
) -> Option<String> {
    let command = id.command();
    let (what, why) = match id {
        _ if command.route == Route::Unsupported => ("", command.why),
        ids::SORT | ids::SORT_RO if sort_reads_elsewhere(request, &slot) => {
            (" with BY or GET of keys in other slots", "they may be on other servers")
        }
        _ => return None,
    };
    Some(format!("ERR '{}'{what} is not supported by this proxy: {why}", command.name))
}

/// Whether SORT's BY or GET may read keys outside the slot of the sorted key.
fn sort_reads_elsewhere(request: &Request<'_>, slot: impl Fn(&[u8]) -> u16) -> bool {
    let slot = slot(request.arg(1));
    sort_patterns(request).iter().any(|(_, pattern)| !stays_in(slot, pattern))
}

/// The patterns in the BY and GET options of a SORT, each with the option's name.
#[must_use]
pub fn sort_patterns<'a>(request: &Request<'a>) -> Vec<(&'static str, &'a [u8])> {
    let mut patterns = Vec::new();
    let mut i = 2;
    while i < request.len() {
        let is = |word: &str| request.arg(i).eq_ignore_ascii_case(word.as_bytes());
        if let Some(option) = ["BY", "GET"].into_iter().find(|option| is(option))
            && i + 1 < request.len()
        {
            patterns.push((option, request.arg(i + 1)));
        }
        i += match () {
            () if is("limit") => 3,
            () if is("store") || is("by") || is("get") => 2,
            () => 1,
        };
    }
    patterns
}

/// Whether all keys that a pattern can produce are in the slot, whatever replaces its `*`. A
/// pattern without `*` produces no key.
fn stays_in(slot: u16, pattern: &[u8]) -> bool {
    let Some(star) = memchr::memchr(b'*', pattern) else {
        return true;
    };
    // The hash tag must be closed before the `*`, because the inserted element may contain braces.
    let before = &pattern[..star];
    let open = memchr::memchr(b'{', before);
    let closed = open.is_some_and(|open| memchr::memchr(b'}', &before[open..]).is_some());
    closed && slots::slot(pattern) == slot
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::command::{COMMANDS, Flags, resolve};
    use crate::resp::Span;

    /// The refusal of a request whose arguments are separated by spaces.
    fn refused(request: &str) -> Option<String> {
        let mut start = 0;
        let spans: Vec<Span> = request
            .split(' ')
            .map(|word| {
                let span = Span { start, len: word.len() as u32 };
                start += span.len + 1;
                span
            })
            .collect();
        let request = Request { bytes: request.as_bytes(), args: &spans };
        refusal(resolve(&request).expect("a valid call"), &request, slots::slot)
    }

    #[test]
    fn an_unsupported_command_is_refused_by_its_name() {
        let text = refused("SWAPDB 0 1").expect("a refusal");
        assert!(
            text.starts_with("ERR 'swapdb' is not supported by this proxy: servers "),
            "{text}"
        );
        let text = refused("script DEBUG yes").expect("a refusal");
        assert!(text.starts_with("ERR 'script|debug' is not supported by this proxy: "), "{text}");
    }

    #[test]
    fn keys_on_different_servers_are_named_and_long_ones_cut() {
        let text = crossslot(0, [Some(b"a\r\n"), Some(&[b'x'; 100])]);
        assert!(
            text.starts_with("CROSSSLOT Keys in request don't hash to the same slot: "),
            "{text}"
        );
        assert!(text.contains(&format!("\"a\\r\\n\" and \"{}...\"", "x".repeat(64))), "{text}");
    }

    #[test]
    fn the_refusal_names_a_rule_that_would_put_both_keys_on_one_server() {
        for (one, other, rule) in [
            ("bull:mail:wait", "bull:mail:active", "--program bullmq"),
            ("my:job:1", "my:queue", "--keys 'my:*' --tag 'my'"),
            ("a", "b", "--db 1 --tag one"),
        ] {
            let text = crossslot(0, [Some(one.as_bytes()), Some(other.as_bytes())]);
            assert!(text.contains(&format!("codis-admin placement add {rule}")), "{text}");
        }
        let text = crossslot(0, [Some(b"{a}"), Some(b"{b}")]);
        assert!(!text.contains("placement"), "hash tags win: {text}");
    }

    #[test]
    fn every_unsupported_command_has_a_reason() {
        for command in &COMMANDS {
            let must = !command.supported() && !command.container();
            assert!(!must || !command.why.is_empty(), "{} has no reason", command.name);
            assert!(!command.supported() || command.why.is_empty(), "{}", command.name);
        }
    }

    #[test]
    fn sort_is_refused_when_its_patterns_may_lead_to_other_slots() {
        for allowed in [
            "SORT k",
            "SORT k BY nosort GET #",
            "SORT k LIMIT 0 BY BY plain",
            "SORT {t}k BY {t}w_* GET {t}o_*->f STORE {t}d",
            "SORT_RO {t}k BY w{t}_*",
            "SORT k STORE by",
        ] {
            assert_eq!(refused(allowed), None, "{allowed}");
        }
        for foreign in [
            "SORT k BY w_*",
            "SORT {t}k GET o_*",
            "SORT {t}k BY w_*{t}",
            "SORT {t}k BY {t*}",
            "SORT {t}k BY {u}w_*",
            "SORT_RO k GET # GET *",
        ] {
            assert!(refused(foreign).is_some(), "{foreign}");
        }
    }

    #[test]
    fn blocking_and_admin_commands_do_not_use_shared_connections() {
        for command in &COMMANDS {
            let forwarded = matches!(command.route, Route::Key | Route::Keys | Route::Split(_));
            let harmful = Flags::of(&[Flags::BLOCKING, Flags::ADMIN, Flags::PUBSUB]);
            assert!(!forwarded || !command.flags.any(harmful), "{}", command.name);
        }
    }
}
