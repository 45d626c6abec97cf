//! Requests that Redis supports but the proxy cannot serve.

use codis_state::placement::{self, Advice, Placement};

use super::{CommandId, Route, is_option};
use crate::resp::Request;

/// How much of a key is shown in an error, in bytes.
const SHOWN_BYTES_MAX: usize = 64;

/// How every refusal of keys on several servers starts. It is the text of Redis Cluster, which
/// client libraries know.
const CROSSSLOT: &str = "CROSSSLOT Keys in request don't hash to the same slot";

fn shown(key: Option<&[u8]>) -> String {
    match key {
        None => "a watched key or a script without keys".to_owned(),
        Some(key) if key.len() > SHOWN_BYTES_MAX => {
            format!("\"{}...\"", key[..SHOWN_BYTES_MAX].escape_ascii())
        }
        Some(key) => format!("\"{}\"", key.escape_ascii()),
    }
}

/// The error for a request that needs all its keys on one server although these two are on
/// different servers, with advice. `None` stands for an unknown key, of WATCH or of a script. `why`
/// is the reason if other requests of its command are served.
#[must_use]
pub fn crossslot(keys: [Option<&[u8]>; 2], why: Option<&str>, advice: &str) -> String {
    let [one, other] = keys.map(shown);
    let why = why.map(|why| format!(", and {why}")).unwrap_or_default();
    format!("{CROSSSLOT}: {one} and {other} are on different servers{why}; {advice}")
}

/// What puts these keys on one server. It ends with a command, so that this can be pasted.
#[must_use]
pub fn advice(placement: &Placement, database: u16, keys: &[&[u8]]) -> String {
    let advice = placement::advise(placement, database.into(), keys);
    let how = match advice {
        Advice::Database(_) => "keep their whole database on one server",
        _ => "place them together",
    };
    let arguments = advice.arguments().unwrap_or_default();
    format!(
        "give them the same hash tag, as in {{user:42}}:name, or {how}: \
         codis-admin placement add {arguments}"
    )
}

/// What lets a module's command run that needs all keys on one server.
#[must_use]
pub fn advice_for_modules(database: u16) -> String {
    format!("keep the database on one server: codis-admin placement add --db {database} --whole")
}

/// The error for a MOVE between two databases in which rules place the key on different servers.
#[must_use]
pub fn crossslot_of_move(placement: &Placement, key: &[u8], [from, to]: [u16; 2]) -> String {
    let removal = placement.removal(key, [from.into(), to.into()]);
    let key = shown(Some(key));
    format!(
        "{CROSSSLOT}: {key} of database {from} and {key} of database {to} are on different \
         servers; give the key a hash tag, use COPY with DB, or place them together: {removal}"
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
    let place = places.find(|place| is_option(request.arg(*place), b"db"))?;
    database(request.arg(place + 1))
}

/// The error text for a command that is not supported, without the leading `-` and the line end.
#[must_use]
pub fn refusal(id: CommandId) -> Option<String> {
    let command = id.command();
    (command.route == Route::Unsupported)
        .then(|| format!("ERR '{}' is not supported by this proxy: {}", command.name, command.why))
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
        let request = Request::new(request.as_bytes(), &spans);
        refusal(resolve(&request).expect("a valid call"))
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
        let text = crossslot([Some(b"a\r\n"), Some(&[b'x'; 100])], None, "");
        assert!(
            text.starts_with("CROSSSLOT Keys in request don't hash to the same slot: "),
            "{text}"
        );
        assert!(text.contains(&format!("\"a\\r\\n\" and \"{}...\"", "x".repeat(64))), "{text}");
    }

    #[test]
    fn the_refusal_names_a_rule_that_would_put_both_keys_on_one_server() {
        for (one, other, rule) in [
            ("bq:mail:wait", "bq:mail:active", "--program bee-queue"),
            ("my:job:1", "my:queue", "--keys 'my:*' --tag 'my'"),
            ("a", "b", "--db 0 --whole"),
            ("my:{a}", "my:{b}", "--db 0 --whole"),
        ] {
            let text = advice(&Placement::default(), 0, &[one.as_bytes(), other.as_bytes()]);
            assert!(text.ends_with(&format!("codis-admin placement add {rule}")), "{text}");
        }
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
    fn blocking_and_admin_commands_do_not_use_shared_connections() {
        for command in &COMMANDS {
            let forwarded = matches!(command.route, Route::Key | Route::Keys | Route::Split(_));
            let harmful = Flags::BLOCKING | Flags::ADMIN | Flags::PUBSUB;
            assert!(!forwarded || !command.flags.intersects(harmful), "{}", command.name);
        }
    }
}
