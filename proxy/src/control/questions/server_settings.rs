//! The settings of the servers, as CONFIG GET shows them and CONFIG SET changes them.

use super::super::state::State;
use super::config::{failed, unknown};
use super::{Refusal, text};
use codis_dataplane::resp::read;
use codis_dataplane::topology::Address;
use codis_state::server_settings::HARMLESS;
use std::collections::{BTreeMap, BTreeSet};

/// The setting whose letters select keyspace notifications.
const NOTIFY: &str = "notify-keyspace-events";

/// The letters that `A` stands for in every release.
const ALL_CLASSES: &str = "g$lshzxetd";

/// Settings that are not harmless, but are accepted with the value that they have. Test suites
/// turn them off as a matter of course.
const ACCEPTED_UNCHANGED: [&str; 3] = ["appendonly", "maxmemory", "save"];

/// Whether a setting may hold a secret. Modules and later releases add settings, so it is decided
/// by the words of the name.
fn is_secret(name: &str) -> bool {
    let inside = ["pass", "secret", "token", "credential", "license", "seed"];
    let at_end = ["auth", "key", "masteruser", "primaryuser"];
    inside.iter().any(|word| name.contains(word)) || at_end.iter().any(|word| name.ends_with(word))
}

/// The settings of every master that has slots, without the secret ones.
pub(super) struct Shown(Vec<(Address, BTreeMap<String, String>)>);

impl Shown {
    /// Asks the masters. If one does not tell, no setting is known, and the error says why.
    pub(super) async fn ask(state: &State) -> Result<Self, String> {
        let all = state.masters.settings(&state.shards, &state.topology()).await;
        if all.is_empty() {
            return Err("no group has slots yet".to_owned());
        }
        let read = |(master, replies): (Address, Vec<Vec<u8>>)| {
            let reply = replies.first().ok_or_else(|| format!("{master} does not answer"))?;
            let words = read::elements(reply).ok_or_else(|| {
                format!(
                    "{master} does not show its settings ({})",
                    text(read::error(reply).unwrap_or(b"?"))
                )
            })?;
            let words: Vec<String> =
                words.map(|it| text(read::text(it).unwrap_or_default())).collect();
            let pairs = words
                .as_chunks::<2>()
                .0
                .iter()
                .map(|it| (it[0].to_ascii_lowercase(), it[1].clone()));
            Ok((master, pairs.filter(|(name, _)| !is_secret(name)).collect()))
        };
        all.into_iter().map(read).collect::<Result<_, _>>().map(Self)
    }

    /// The settings that any master has.
    pub(super) fn names(&self) -> BTreeSet<&str> {
        self.0.iter().flat_map(|(_, values)| values.keys()).map(String::as_str).collect()
    }

    /// The value that holds for all data. The error names two masters that differ.
    pub(super) fn value(&self, name: &str) -> Result<String, String> {
        let each = || self.0.iter().map(|(master, values)| (master, values.get(name)));
        let (first, value) = each().next().ok_or("no master was asked")?;
        let Some((second, other)) = each().find(|(_, other)| *other != value) else {
            return value.cloned().ok_or_else(|| "no master has it".to_owned());
        };
        let all: Option<Vec<&str>> = each().map(|(_, value)| value.map(String::as_str)).collect();
        all.and_then(|all| weakest(name, &all)).ok_or_else(|| {
            let shown = |it: Option<&String>| it.map_or("none".to_owned(), |it| format!("'{it}'"));
            format!(
                "{first} has {}, but {second} has {}: give all masters the same value, or ask each \
                 with CODIS.SERVER",
                shown(value),
                shown(other)
            )
        })
    }

    /// Whether setting a value would change no master.
    fn holds(&self, name: &str, wanted: &str) -> bool {
        let is_same = |value: &String| match name {
            NOTIFY => letters(value) == letters(wanted),
            _ => value.eq_ignore_ascii_case(wanted),
        };
        self.0.iter().all(|(_, values)| values.get(name).is_some_and(is_same))
    }
}

/// The letters of [`NOTIFY`], with those that `A` stands for.
fn letters(value: &str) -> BTreeSet<char> {
    value.chars().chain(ALL_CLASSES.chars().filter(|_| value.contains('A'))).collect()
}

/// Of different values, the one that promises least. Applications check these settings to learn
/// what they can rely on. `None` for other settings.
fn weakest(name: &str, values: &[&str]) -> Option<String> {
    let first_of =
        |order: &[&str]| order.iter().find(|it| values.contains(it)).map(ToString::to_string);
    let all = || values.iter().copied();
    match name {
        NOTIFY => {
            let common = all().map(letters).reduce(|one, other| &one & &other)?;
            let is_implied = |letter: char| common.contains(&'A') && ALL_CLASSES.contains(letter);
            Some(common.iter().filter(|letter| !is_implied(**letter)).collect())
        }
        "appendonly" => first_of(&["no"]),
        "appendfsync" => first_of(&["no", "everysec"]),
        "save" => first_of(&[""]),
        "maxmemory" => {
            let limits = all().filter_map(|value| value.parse::<u64>().ok());
            limits.filter(|limit| *limit > 0).min().map(|limit| limit.to_string())
        }
        "maxmemory-policy" => {
            let evicts_any = all().find(|policy| policy.starts_with("allkeys"));
            evicts_any.or_else(|| all().find(|policy| *policy != "noeviction")).map(str::to_owned)
        }
        _ => None,
    }
}

/// A setting of servers that a client asks to change.
pub(super) struct Change {
    /// The name that the client used, and the same in lower case.
    pub(super) name: String,
    pub(super) key: String,
    pub(super) value: String,
}

/// Changes the settings on all servers, or none of them.
pub(super) async fn set(state: &State, user: &str, changes: &[Change]) -> Result<(), Refusal> {
    let is_stored = |change: &&Change| state.setter.is_some() && HARMLESS.contains(&&*change.key);
    let (stored, others): (Vec<&Change>, Vec<&Change>) = changes.iter().partition(is_stored);
    if !others.is_empty() {
        let shown = Shown::ask(state).await;
        others.iter().try_for_each(|change| refuse_unless_in_force(change, &shown))?;
    }
    let (Some(setter), Some(first)) = (&state.setter, stored.first()) else { return Ok(()) };
    let values = stored.iter().map(|it| (it.key.clone(), it.value.clone())).collect();
    let operator = super::operator(state, user);
    setter.set(values, operator).await.map_err(|why| match why.starts_with("ERR ") {
        true => Refusal(why),
        false => failed(&first.name, &why),
    })
}

/// Judges a change that cannot be stored.
fn refuse_unless_in_force(change: &Change, shown: &Result<Shown, String>) -> Result<(), Refusal> {
    let Change { name, key, value } = change;
    let is_harmless = HARMLESS.contains(&key.as_str());
    let may_stay = is_harmless || ACCEPTED_UNCHANGED.contains(&key.as_str());
    let advice = "set it on each server, and in its configuration file";
    Err(match shown {
        Ok(shown) if may_stay && shown.holds(key, value) => return Ok(()),
        _ if is_harmless => {
            failed(name, &format!("this proxy has no metadata group that could store it: {advice}"))
        }
        Ok(shown) if !is_secret(key) && !shown.names().contains(key.as_str()) => unknown(name),
        _ => failed(name, &format!("it cannot be set through the proxy: {advice}")),
    })
}

#[cfg(test)]
mod tests {
    use super::*;

    fn shown(name: &str, values: [&str; 2]) -> Shown {
        let master = |(address, value): (&str, &str)| {
            (Address::from(address), [(name.to_owned(), value.to_owned())].into())
        };
        Shown(["a:1", "b:1"].into_iter().zip(values).map(master).collect())
    }

    #[test]
    fn masters_that_differ_show_the_weakest_promise_or_are_named() {
        for (name, values, expected) in [
            (NOTIFY, ["gxE", "gxE"], "gxE"),
            (NOTIFY, ["AKE", "gxE"], "Egx"),
            (NOTIFY, ["AKE", "AE"], "AE"),
            (NOTIFY, ["AKE", ""], ""),
            ("appendonly", ["yes", "no"], "no"),
            ("appendfsync", ["always", "everysec"], "everysec"),
            ("save", ["60 1", ""], ""),
            ("maxmemory", ["0", "7"], "7"),
            ("maxmemory-policy", ["noeviction", "volatile-lru"], "volatile-lru"),
            ("maxmemory-policy", ["volatile-lru", "allkeys-lfu"], "allkeys-lfu"),
        ] {
            assert_eq!(shown(name, values).value(name).as_deref(), Ok(expected), "{values:?}");
        }
        let error = shown("hz", ["10", "20"]).value("hz").expect_err("they differ");
        assert!(error.starts_with("a:1 has '10', but b:1 has '20': "), "{error}");
    }

    #[test]
    fn a_value_holds_if_every_master_has_it_in_any_spelling() {
        assert!(shown(NOTIFY, ["AKE", "AKE"]).holds(NOTIFY, "KEAx"));
        assert!(!shown(NOTIFY, ["AKE", "AE"]).holds(NOTIFY, "AE"));
        assert!(!shown("appendonly", ["no", "yes"]).holds("appendonly", "no"));
    }

    #[test]
    fn secrets_are_known_by_their_names() {
        for name in "requirepass masterauth primaryauth masteruser tls-key-file-pass hash-seed \
                     tls-client-key-file-pass search.api_key ldap.bind-password"
            .split(' ')
        {
            assert!(is_secret(name), "{name}");
        }
        for name in HARMLESS.into_iter().chain(["tracking-table-max-keys", "tls-auth-clients"]) {
            assert!(!is_secret(name), "{name}");
        }
    }
}
