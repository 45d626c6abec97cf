//! Changes and events as sentences.

use codis_member::clock::time_text;
use codis_problems::Problem;
use codis_proto::admin::v1 as api;
use time::OffsetDateTime;

/// The result of a change: "group 1 is created (epoch 3)", followed by warnings and notes.
pub(crate) fn changed(what: &str, changed: &api::Changed) -> String {
    let mut text = format!("{what} (epoch {})", changed.epoch);
    for token in &changed.proxies_waiting {
        text.push_str(&format!("\nwarning: proxy {token} has not applied this change yet"));
    }
    text.push_str(&noted("", &changed.notes));
    text
}

/// A problem in the user's language: Chinese if the locale asks for it, otherwise English.
pub(crate) fn problem(problem: &Problem) -> String {
    let set = ["LC_ALL", "LC_MESSAGES", "LANG"].iter().filter_map(|name| std::env::var(name).ok());
    match set.into_iter().find(|locale| !locale.is_empty()) {
        Some(locale) if locale.starts_with("zh") => codis_problems::chinese(problem),
        _ => problem.text.clone(),
    }
}

/// A problem of a status, as people see it.
pub(crate) struct ShownProblem {
    /// Whether it fails `status --check`.
    pub(crate) is_severe: bool,
    pub(crate) text: String,
    pub(crate) details: Vec<String>,
}

/// The problems of a status, one per cause.
pub(crate) fn problems(status: &api::Status) -> Vec<ShownProblem> {
    let shown = |(place, it): (usize, &Problem)| ShownProblem {
        is_severe: place < status.severe_warnings as usize,
        text: problem(it),
        details: it.details.iter().map(problem).collect(),
    };
    status.problems.iter().enumerate().map(shown).collect()
}

/// What was done, followed by the notes for the operator.
pub(crate) fn noted(what: &str, notes: &[String]) -> String {
    let notes = notes.iter().map(|note| format!("\nnote: {note}"));
    what.to_owned() + &notes.collect::<String>()
}

/// The marks that another metadata group has left on a server, and reasons not to take it over.
pub(crate) fn left(addr: &str, found: &api::TakenOver) -> String {
    let mut text = match found.marks.is_empty() {
        true => format!("{addr} has no marks of another metadata group"),
        false => {
            format!("{addr} has {} keys, and these marks of another metadata group:", found.keys)
        }
    };
    for (key, held) in &found.marks {
        text.push_str(&format!("\n  {key} = {held}"));
    }
    if !found.marks.is_empty() && !found.master_addr.is_empty() {
        text.push_str(&format!("\nit follows {}, and would stop doing so", found.master_addr));
    }
    if !found.strangers.is_empty() {
        let strangers = found.strangers.join(", ");
        text.push_str(&format!(
            "\nwarning: proxies that this group does not know are using it: {strangers}. Stop them \
             first"
        ));
    }
    text
}

/// What was done to each server of a release.
pub(crate) fn released(released: &api::Released) -> String {
    let mut text = String::new();
    for server in &released.servers {
        let api::ReleasedServer { addr, master_addr, changes, notes, error, .. } = server;
        let state = match (error.is_empty(), master_addr.is_empty()) {
            (false, _) => "is not completely released".to_owned(),
            (true, true) => "is released, and is a master".to_owned(),
            (true, false) => format!("is released, and follows {master_addr}"),
        };
        text.push_str(&format!("{addr} {state}\n"));
        let nothing =
            (changes.is_empty() && error.is_empty()).then(|| "nothing was left to undo".to_owned());
        let lines = changes.iter().cloned().chain(nothing);
        let lines = lines.chain(notes.iter().map(|note| format!("note: {note}")));
        let lines = lines.chain((!error.is_empty()).then(|| format!("error: {error}")));
        lines.for_each(|line| text.push_str(&format!("  {line}\n")));
    }
    text
}

/// Where a key is.
pub(crate) fn location(found: &api::KeyLocation) -> String {
    let api::KeyLocation { slot, gid, master, target_gid, by_rule } = found;
    let rule = if *by_rule { " (by a placement rule)" } else { "" };
    match (gid, target_gid) {
        (0, _) => format!("slot {slot}{rule}, which is offline"),
        (_, 0) => format!("slot {slot}{rule}, group {gid}, master {master}"),
        _ => {
            format!("slot {slot}{rule}, group {gid}, master {master}; moving to group {target_gid}")
        }
    }
}

/// One line of `watch`.
pub(crate) fn event(event: &api::WatchEvent) -> String {
    use api::watch_event::Event;
    match &event.event {
        Some(Event::Current(current)) => {
            let epoch = current.topology.as_ref().map_or(0, |topology| topology.epoch);
            let now = OffsetDateTime::now_utc().unix_timestamp_nanos() / 1_000_000;
            let now = time_text(u64::try_from(now).unwrap_or(0));
            format!("{now}  {:>8}  epoch {epoch}  watching from here", current.index)
        }
        Some(Event::Change(change)) => accepted(change),
        None => "an unknown event".to_owned(),
    }
}

pub(crate) fn history(history: &api::History) -> String {
    history.changes.iter().map(accepted).collect::<Vec<_>>().join("\n")
}

fn accepted(change: &api::watch_event::Change) -> String {
    let command = change.command.as_ref();
    let by = match command.map_or((0, ""), |it| (it.client, it.operator.as_str())) {
        (0, "") => "the leader".to_owned(),
        (client, "") => format!("client {client:016x}"),
        (_, operator) => operator.to_owned(),
    };
    let time = time_text(command.map_or(0, |command| command.time_unix_ms));
    let api::watch_event::Change { index, epoch, text, .. } = change;
    format!("{time}  {index:>8}  epoch {epoch}  {text}, by {by}")
}

/// What may be lost if `addr` is promoted to master by force.
pub(crate) fn at_stake(group: Option<&api::Group>, addr: &str) -> String {
    let servers = group.map_or(&[][..], |group| &group.servers);
    let facts = |server: &api::Server| server.facts.clone().unwrap_or_default();
    let target = servers.iter().find(|server| server.addr == addr).map(facts).unwrap_or_default();
    let master = servers.first();
    if master.is_some_and(|master| master.addr == addr) {
        return format!(
            "{addr} is the master already. If it waits for a replica, `codis-admin group del` \
             removes that replica, and the group continues with the data of {addr}"
        );
    }
    let name = master.map_or("the current master", |master| master.addr.as_str());
    let answers = |facts: api::ServerFacts| facts.error.is_empty() && !facts.role.is_empty();
    // A restarted master has another stream, although a link to its machine may still be up.
    let has_its_stream = |facts: &api::ServerFacts| {
        facts.info.get("master_replid") == target.info.get("master_replid")
    };
    let source = master.map(facts).filter(has_its_stream);
    let lacks = match (source.is_some_and(answers), target.role.as_str()) {
        _ if servers.iter().any(|server| server.addr == addr && server.incomplete) => {
            format!("{addr} could not run some commands of {name}: these writes are lost")
        }
        (true, "slave") if target.master_link_up => {
            format!("{name} responds: its last writes are copied first, so none should be lost")
        }
        (true, "slave") if target.lag_ms > 0 => format!(
            "writes of {name} that {addr} has not received are lost; {addr} was {:.1} s behind at \
             the last check",
            target.lag_ms as f64 / 1000.0
        ),
        // The lag of a replica grows while its master is silent, although nothing is written. An
        // unknown lag is reported as 0.
        (_, "slave") => format!("writes of {name} that {addr} has not received are lost"),
        // The leader is new, or has never reached the server.
        (_, "") => format!(
            "{addr} has not been checked yet, so it is not known which data of {name} would be lost"
        ),
        _ => format!(
            "{addr} is not a replica and has {} keys: all other data of {name} is lost",
            target.keys
        ),
    };
    let limit = target.max_memory_bytes;
    let is_small = (1..target.used_memory_bytes).contains(&limit)
        && master.map(facts).is_none_or(|it| !(1..=limit).contains(&it.max_memory_bytes));
    let evicts = match is_small {
        true => ". But it uses more than its maxmemory, so it will evict keys or refuse writes",
        false => "",
    };
    format!("this makes {addr} the master. {lacks}{evicts}")
}

#[cfg(test)]
mod tests {
    use super::*;
    use codis_proto::meta::v1::Command;

    #[test]
    fn a_change_is_printed_with_its_epoch_and_notes() {
        let answer = api::Changed {
            epoch: 3,
            proxies_waiting: vec!["abc".into()],
            notes: vec!["it has keys".into()],
            ..api::Changed::default()
        };
        assert_eq!(
            changed("group 1 is created", &answer),
            "group 1 is created (epoch 3)\nwarning: proxy abc has not applied this change \
             yet\nnote: it has keys"
        );
    }

    #[test]
    fn a_takeover_shows_the_server_and_who_uses_it() {
        let none = api::TakenOver::default();
        assert_eq!(left("a:1", &none), "a:1 has no marks of another metadata group");
        let found = api::TakenOver {
            marks: [("__codis_fence__".to_owned(), 70)].into(),
            strangers: vec!["abc".to_owned()],
            keys: 12,
            ..none
        };
        let text = left("a:1", &found);
        for words in ["has 12 keys", "__codis_fence__ = 70", "are using it: abc. Stop them first"] {
            assert!(text.contains(words), "{text}");
        }
    }

    #[test]
    fn the_possible_losses_of_a_forced_promotion_are_shown_as_far_as_known() {
        let server = |addr: &str, role: &str| {
            let facts = api::ServerFacts {
                role: role.into(),
                master_link_up: role == "slave",
                keys: 7,
                ..api::ServerFacts::default()
            };
            let facts = (!role.is_empty()).then_some(facts);
            api::Server { addr: addr.into(), facts, ..api::Server::default() }
        };
        for (master, target, words) in [
            ("master", "slave", "its last writes are copied first"),
            ("master", "master", "has 7 keys: all other data of a:1 is lost"),
            ("master", "", "b:1 has not been checked yet"),
            ("", "", "b:1 has not been checked yet"),
            ("", "slave", "writes of a:1 that b:1 has not received are lost"),
        ] {
            let servers = vec![server("a:1", master), server("b:1", target)];
            let group = api::Group { servers, ..api::Group::default() };
            let said = at_stake(Some(&group), "b:1");
            assert!(said.contains(words), "{said}");
            assert!(at_stake(Some(&group), "a:1").starts_with("a:1 is the master already"));
        }
        for (id, is_linked, lag_ms, end) in [
            ("old", false, 1500, "was 1.5 s behind at the last check"),
            ("old", false, 0, "has not received are lost"),
            ("restarted", true, 0, "has not received are lost"),
        ] {
            let mut servers = vec![server("a:1", "master"), server("b:1", "slave")];
            for (server, id) in servers.iter_mut().zip([id, "old"]) {
                let facts = server.facts.get_or_insert_default();
                facts.info.insert("master_replid".into(), id.into());
                (facts.master_link_up, facts.lag_ms) = (is_linked, lag_ms);
            }
            let said = at_stake(Some(&api::Group { servers, ..api::Group::default() }), "b:1");
            assert!(said.contains(end) && !said.contains("0.0 s"), "{said}");
        }
        for (of_master, warns) in [(0, true), (20, true), (9, false)] {
            let mut servers = vec![server("a:1", "master"), server("b:1", "slave")];
            for (server, limit) in servers.iter_mut().zip([of_master, 9]) {
                let facts = server.facts.get_or_insert_default();
                (facts.used_memory_bytes, facts.max_memory_bytes) = (10, limit);
            }
            let said = at_stake(Some(&api::Group { servers, ..api::Group::default() }), "b:1");
            assert_eq!(said.contains("it will evict keys"), warns, "{said}");
        }
    }

    #[test]
    fn an_event_is_one_line() {
        let time_unix_ms = 1_700_000_000_123;
        let command = Command { client: 1, time_unix_ms, ..Default::default() };
        let text = "group 4 is created".to_owned();
        let change = api::watch_event::Change {
            index: 9,
            epoch: 2,
            command: Some(command),
            text,
            phrase: None,
        };
        let event_ = api::WatchEvent { event: Some(api::watch_event::Event::Change(change)) };
        assert_eq!(
            event(&event_),
            "2023-11-14T22:13:20Z         9  epoch 2  group 4 is created, by client \
             0000000000000001"
        );
    }
}
