//! Suggests placement rules that put the keys of a request on one server.

use std::collections::{BTreeMap, BTreeSet};

use codis_conventions::shell::option;
use codis_conventions::slots::hash_tag;
use codis_proto::link::v1::{CrossSlot, ScriptDoubt};
use codis_proto::meta::v1 as pb;

use super::kinds::{id_start, is_separator};
use super::{Placement, Program, extended, programs};
use crate::placement_rules::RULES_MAX;

/// The longest prefix of a suggested rule, in bytes. It leaves room for a name in the pattern.
const STEM_BYTES_MAX: usize = crate::placement_rules::TEXT_BYTES_MAX - 8;

/// What would put keys on one server that are on several now.
#[derive(Debug, Clone)]
pub enum Advice {
    /// The rules of a known program.
    Program(&'static Program),
    /// A rule for their namespace.
    Rule(pb::PlacementRule),
    /// Such a rule in place of narrower ones, which separate them.
    Replacement(pb::PlacementRule),
    /// No pattern can keep them together, so their whole database goes to one slot. Another
    /// database would lack the data that their program has already.
    Database(u32),
    /// Rules for single databases separate the two ends of a MOVE. These commands remove them.
    Removal(String),
    /// No rule helps yet, because proxies lack the text of the script.
    Load,
    /// No rule helps, because the request has no keys and needs all data on one server.
    OneGroup,
}

impl Advice {
    /// The arguments of `codis-admin placement add`, or `None` if no rule helps.
    #[must_use]
    pub fn arguments(&self) -> Option<String> {
        match self {
            Self::Program(program) => Some(format!("--program {}", program.name)),
            Self::Rule(rule) => {
                let database = rule.database.map(|database| format!("--db {database} "));
                let database = database.unwrap_or_default();
                let (keys, tag) = (option("--keys", &rule.keys), option("--tag", &rule.tag));
                Some(format!("{database}{keys} {tag}"))
            }
            Self::Replacement(rule) => Some(Self::Rule(rule.clone()).arguments()? + " --replace"),
            Self::Database(database) => Some(format!("--db {database} --whole")),
            Self::Removal(_) | Self::Load | Self::OneGroup => None,
        }
    }

    /// The rules to add, if they are complete.
    #[must_use]
    pub fn rules(&self) -> &[pb::PlacementRule] {
        match self {
            Self::Program(program) => &program.rules,
            Self::Rule(rule) => std::slice::from_ref(rule),
            // Not for a whole database, because other programs may use it.
            Self::Replacement(_)
            | Self::Database(_)
            | Self::Removal(_)
            | Self::Load
            | Self::OneGroup => &[],
        }
    }
}

/// A piece of advice, with the requests that it is for, as indexes into a list.
#[derive(Debug, Clone)]
pub struct Suggestion {
    /// What to do.
    pub advice: Advice,
    /// The requests that it is for.
    pub requests: Vec<usize>,
}

/// The prefix of all keys of the program that has these keys: their common prefix up to its first
/// colon, or else up to its first separator. A rule for a longer prefix would let the request run,
/// but leave out other keys that the program uses with these. So would a prefix with an id.
fn namespace<K: AsRef<[u8]>>(keys: &[K]) -> &[u8] {
    let all = || keys.iter().map(K::as_ref);
    let Some(longest) = all().max_by_key(|key| key.len()) else { return &[] };
    // A key may be the name of the namespace itself, and is then in the slot of its tag.
    let is_common = |end: &usize| {
        all().all(|key| key.starts_with(&longest[..=*end]) || key == &longest[..*end])
    };
    let name_len = id_start(longest).unwrap_or(longest.len());
    let first =
        |fits: fn(u8) -> bool| (1..name_len).find(|end| fits(longest[*end])).filter(is_common);
    first(|byte| byte == b':').or_else(|| first(is_separator)).map_or(&[], |end| &longest[..=end])
}

/// The key of a MOVE, and its two databases.
fn moved(request: &CrossSlot) -> Option<(&[u8], [u32; 2])> {
    let ("move", [key, to]) = (&request.command[..], &request.keys[..]) else { return None };
    Some((key, [request.database, std::str::from_utf8(to).ok()?.parse().ok()?]))
}

/// The slots that a request needs on one server, as far as they are known.
#[must_use]
pub fn slots_of(placement: &Placement, request: &CrossSlot) -> BTreeSet<u16> {
    match moved(request) {
        Some((key, databases)) => databases.map(|of| placement.place(of, key)).into(),
        None => request.keys.iter().map(|key| placement.place(request.database, key)).collect(),
    }
}

/// Whether rules put all these keys of a database in one slot. For a single key: whether a rule
/// covers it at all. An empty name stands for an unknown key, which needs a rule too.
#[must_use]
pub fn joins<K: AsRef<[u8]>>(placement: &Placement, database: u32, keys: &[K]) -> bool {
    if let [only] = keys {
        return placement.covers(database, only.as_ref());
    }
    let slot = |key: &K| match key.as_ref().is_empty() {
        true => placement.slot(database, key.as_ref()),
        false => Some(placement.place(database, key.as_ref())),
    };
    let mut slots = keys.iter().map(slot);
    let first = slots.next().flatten();
    first.is_some() && slots.all(|slot| slot == first)
}

/// Whether a request that has failed would work under these rules.
#[must_use]
pub fn is_cured(placement: &Placement, request: &CrossSlot) -> bool {
    if moved(request).is_some() {
        return slots_of(placement, request).len() <= 1;
    }
    match placement.of_whole(request.database) {
        Some(_) => !needs_one_group(request) && request.doubt() != ScriptDoubt::UnknownText,
        None => {
            request.doubt() == ScriptDoubt::None
                && joins(placement, request.database, &request.keys)
        }
    }
}

/// Whether a request concerns more than one database. An EXEC without known keys has scripts, and
/// the commands of modules have a dot in their names.
fn needs_one_group(request: &CrossSlot) -> bool {
    let is_of_database = request.command == "exec" || request.command.contains('.');
    request.keys.is_empty() && request.doubt() == ScriptDoubt::None && !is_of_database
}

/// Suggests how to put these keys of a database on one server, in addition to the rules of
/// `placement`. `keys` has only the keys whose names are known.
#[must_use]
pub fn advise<K: AsRef<[u8]>>(placement: &Placement, database: u32, keys: &[K]) -> Advice {
    // Hash tags and older rules go before a new rule with a pattern.
    if keys.iter().any(|key| hash_tag(key.as_ref()).is_some()) {
        return Advice::Database(database);
    }
    let of_namespace = pattern_of(namespace(keys)).map(|stem| rule_for(&stem));
    if keys.iter().any(|key| placement.slot(database, key.as_ref()).is_some()) {
        let wider = of_namespace.filter(|rule| keys.len() > 1 && placement.can_give_way_to(rule));
        return wider.map_or(Advice::Database(database), Advice::Replacement);
    }
    if let Some(program) =
        programs().iter().find(|program| joins(&program.placement, database, keys))
    {
        return Advice::Program(program);
    }
    of_namespace.map_or(Advice::Database(database), |rule| Advice::Rule(only_in(database, rule)))
}

/// The rule for all keys with a prefix, which ends with a separator.
fn rule_for(stem: &str) -> pb::PlacementRule {
    rule(&format!("{stem}*"), &stem[..stem.len() - 1])
}

/// A prefix as a pattern and a tag spell it; `None` if no rule can have it.
fn pattern_of(stem: &[u8]) -> Option<String> {
    let stem = std::str::from_utf8(stem).ok()?;
    let pattern = stem.replace('\\', r"\\").replace('<', r"\<").replace('*', r"\*");
    let fits = (1..=STEM_BYTES_MAX).contains(&pattern.len());
    (fits && !stem.contains(|c: char| c.is_control() || c == '{' || c == '}')).then_some(pattern)
}

/// Limits a rule to one database, so that keys of other databases stay where they are. Rules for
/// database 0 are not limited: most programs use no other database.
fn only_in(database: u32, rule: pb::PlacementRule) -> pb::PlacementRule {
    pb::PlacementRule { database: Some(database).filter(|database| *database != 0), ..rule }
}

fn rule(keys: &str, tag: &str) -> pb::PlacementRule {
    pb::PlacementRule { database: None, keys: keys.into(), tag: tag.into(), whole: false }
}

/// Suggests rules that would allow these requests, in addition to the existing `rules`. Requests
/// that are allowed already are skipped.
///
/// # Errors
/// What is wrong with `rules`.
pub fn suggest(
    rules: &[pb::PlacementRule],
    requests: &[CrossSlot],
) -> Result<Vec<Suggestion>, String> {
    let known = Placement::of(rules)?;
    let mut programs: BTreeMap<&str, Suggestion> = BTreeMap::new();
    let mut stems: BTreeMap<String, Vec<usize>> = BTreeMap::new();
    let mut replacements: BTreeMap<String, Suggestion> = BTreeMap::new();
    let mut databases: BTreeMap<u32, Vec<usize>> = BTreeMap::new();
    let mut removals: BTreeMap<String, Vec<usize>> = BTreeMap::new();
    let (mut keyless, mut unknown) = (Vec::new(), Vec::new());
    for (place, request) in requests.iter().enumerate().filter(|(_, it)| !is_cured(&known, it)) {
        let advice = match moved(request) {
            Some((key, databases)) => Advice::Removal(known.removal(key, databases)),
            None if needs_one_group(request) => Advice::OneGroup,
            None if request.doubt() == ScriptDoubt::UnknownText => Advice::Load,
            None if request.doubt() != ScriptDoubt::None => Advice::Database(request.database),
            None => advise(&known, request.database, &request.keys),
        };
        match advice {
            Advice::Program(program) => {
                let advice = Advice::Program(program);
                let new = || Suggestion { advice, requests: Vec::new() };
                programs.entry(&program.name).or_insert_with(new).requests.push(place);
            }
            Advice::Rule(rule) => {
                let stem = rule.keys.trim_end_matches('*').to_owned();
                stems.entry(stem).or_default().push(place);
            }
            Advice::Replacement(ref rule) => {
                let known = replacements.entry(rule.keys.clone());
                known.or_insert(Suggestion { advice, requests: Vec::new() }).requests.push(place);
            }
            Advice::Database(whole) => databases.entry(whole).or_default().push(place),
            Advice::Removal(commands) => removals.entry(commands).or_default().push(place),
            Advice::Load => unknown.push(place),
            Advice::OneGroup => keyless.push(place),
        }
    }
    let by_stem = joined(stems).into_iter().map(|(rule, of)| {
        let databases: BTreeSet<u32> = of.iter().map(|place| requests[*place].database).collect();
        let one = databases.first().copied().filter(|_| databases.len() == 1);
        Suggestion { advice: Advice::Rule(only_in(one.unwrap_or_default(), rule)), requests: of }
    });
    let mut all: Vec<Suggestion> = programs.into_values().chain(by_stem).collect();
    // These rules must work together, and fit into the state.
    let mut then = rules.to_vec();
    for one in &all {
        then = Some(extended(&then, one.advice.rules()))
            .filter(|it| it.len() <= RULES_MAX)
            .unwrap_or(then);
    }
    let then = Placement::of(&then)?;
    for one in &mut all {
        for place in one.requests.extract_if(.., |place| !is_cured(&then, &requests[*place])) {
            databases.entry(requests[place].database).or_default().push(place);
        }
    }
    all.retain(|one| !one.requests.is_empty());
    all.extend(replacements.into_values());
    let others = databases.into_iter().map(|(whole, of)| (Advice::Database(whole), of));
    let removals = removals.into_iter().map(|(commands, of)| (Advice::Removal(commands), of));
    let others =
        others.chain(removals).chain([(Advice::Load, unknown), (Advice::OneGroup, keyless)]);
    let others = others.filter(|(_, requests)| !requests.is_empty());
    all.extend(others.map(|(advice, requests)| Suggestion { advice, requests }));
    Ok(all)
}

/// One rule per prefix that does not start with another one.
fn joined(stems: BTreeMap<String, Vec<usize>>) -> Vec<(pb::PlacementRule, Vec<usize>)> {
    // In sorted order, a prefix comes before all longer ones that start with it.
    let mut shortest: Vec<(String, Vec<usize>)> = Vec::new();
    for (stem, requests) in stems {
        match shortest.last_mut().filter(|(shorter, _)| stem.starts_with(shorter.as_str())) {
            Some((_, known)) => known.extend(requests),
            None => shortest.push((stem, requests)),
        }
    }
    shortest.into_iter().map(|(stem, requests)| (rule_for(&stem), requests)).collect()
}

#[cfg(test)]
mod tests {
    use super::*;

    fn request(database: u32, keys: &[&str]) -> CrossSlot {
        let keys = keys.iter().map(|key| key.as_bytes().to_vec()).collect();
        CrossSlot { database, keys, ..CrossSlot::default() }
    }

    /// The suggestions as arguments of the command line, with their requests.
    fn suggested(rules: &[pb::PlacementRule], requests: &[CrossSlot]) -> Vec<(String, Vec<usize>)> {
        let all = suggest(rules, requests).expect("the rules are good");
        let shown = |one: Suggestion| (one.advice.arguments().unwrap_or_default(), one.requests);
        all.into_iter().map(shown).collect()
    }

    #[test]
    fn a_known_program_is_named_and_others_get_a_rule_by_their_names() {
        let advice =
            |keys: &[&str]| advise(&Placement::default(), 0, keys).arguments().unwrap_or_default();
        assert_eq!(advice(&["bq:mail:wait", "bq:mail:active"]), "--program bee-queue");
        assert_eq!(
            advice(&["rq:queues"]),
            "--program rq",
            "of a watched key the other is not known"
        );
        assert_eq!(advice(&["bull:mail:wait", "bull:video:wait"]), "--program bullmq");
        assert_eq!(advice(&["my:a", "my:b"]), "--keys 'my:*' --tag 'my'");
        assert!(advice(&["a", "b"]).starts_with("--db 0"));
        assert!(
            advise(&Placement::default(), 3, &["a", "b"])
                .arguments()
                .is_some_and(|text| text.starts_with("--db 3"))
        );
        let in_third = advise(&Placement::default(), 3, &["my:a", "my:b"]).arguments();
        assert_eq!(in_third.as_deref(), Some("--db 3 --keys 'my:*' --tag 'my'"));
        for (stem, expected) in [
            ("it's", r"--keys 'it'\''s:*' --tag 'it'\''s'"),
            ("用户", "--keys '用户:*' --tag '用户'"),
            ("-a", "--keys='-a:*' --tag='-a'"),
            ("<a>*", r"--keys '\<a>\*:*' --tag '\<a>\*'"),
            ("a\n", "--db 0 --whole"),
            ("a{", "--db 0 --whole"),
            (&"x".repeat(300), "--db 0 --whole"),
        ] {
            let keys = [format!("{stem}:a"), format!("{stem}:b")];
            let requests = [request(0, &[&keys[0], &keys[1]])];
            assert_eq!(suggested(&[], &requests), [(expected.to_owned(), vec![0])]);
        }
        assert_eq!(advice(&["{a}:1", "{b}:1"]), "--db 0 --whole");
    }

    #[test]
    fn a_rule_is_for_the_whole_namespace_of_a_program() {
        for (keys, expected) in [
            (["plan:jobs:by_time", "plan:jobs:by_name:a"], "--keys 'plan:*' --tag 'plan'"),
            (["my-app:jobs:1", "my-app:jobs:2"], "--keys 'my-app:*' --tag 'my-app'"),
            (["app_jobs_a:1", "app_jobs_b:1"], "--keys 'app_*' --tag 'app'"),
            (["tasks", "tasks:default"], "--keys 'tasks:*' --tag 'tasks'"),
            (["run-5e0c4a6b-9d7f:a", "run-5e0c4a6b-9d7f:b"], "--keys 'run-*' --tag 'run'"),
            (["5e0c4a6b-9d7f:a", "5e0c4a6b-9d7f:b"], "--db 0 --whole"),
            (["", "tasks:default"], "--db 0 --whole"),
            (["agenda:jobs:by_next_run_at", "agenda:job:"], "--program agenda"),
            (["b_mail_api_settings", "b_mail_api_job_weights"], "--program bottleneck"),
            (["docket:stream", "docket:runs:a"], "--program pydocket"),
            (["dramatiq", "dramatiq:default.msgs"], "--program dramatiq"),
        ] {
            assert_eq!(suggested(&[], &[request(0, &keys)]), [(expected.to_owned(), vec![0])]);
        }
    }

    #[test]
    fn one_rule_is_made_of_many_requests_that_are_alike() {
        let requests = [
            request(0, &["jobs:mail:wait", "jobs:mail:active"]),
            request(0, &["jobs:video:wait", "jobs:video:active"]),
            request(0, &["my:cart:1", "my:cart:2"]),
            request(0, &["my:cart:1", "my:list"]),
            request(0, &["a", "b"]),
            request(0, &["{a}", "{b}"]),
        ];
        let known = [rule("done:*", "done")];
        let more = [&requests[..], &[request(0, &["done:1", "done:2"])]].concat();
        let expected = [
            ("--keys 'jobs:*' --tag 'jobs'", vec![0, 1]),
            ("--keys 'my:*' --tag 'my'", vec![2, 3]),
            ("--db 0 --whole", vec![4, 5]),
        ];
        let expected = expected.map(|(text, requests)| (text.to_owned(), requests));
        assert_eq!(suggested(&known, &more), expected);
    }

    #[test]
    fn a_move_between_databases_needs_the_removal_of_the_rules_that_separate_them() {
        let of = |database, keys| pb::PlacementRule { database: Some(database), ..rule(keys, "t") };
        let known = [of(1, ""), of(2, "my:*"), of(3, "")];
        let to = |database| CrossSlot { command: "move".into(), ..request(0, &["my:a", database]) };
        let all = suggest(&known, &[to("2"), to("4")]).expect("the rules are good");
        let [Suggestion { advice: Advice::Removal(commands), requests }] = &all[..] else {
            panic!("{all:?}")
        };
        assert_eq!(commands, "codis-admin placement remove --db 2 --keys 'my:*'");
        assert_eq!(requests, &[0], "no rule separates databases 0 and 4");
    }

    #[test]
    fn no_rule_is_suggested_that_an_older_one_makes_useless() {
        let known = [rule("my:a*", "elsewhere")];
        let requests = [request(0, &["my:a", "my:b"])];
        assert_eq!(suggested(&known, &requests)[0].0, "--keys 'my:*' --tag 'my' --replace");
        let wider = [rule("m<x>:a", "<x>")];
        assert_eq!(suggested(&wider, &requests)[0].0, "--db 0 --whole");
        let both = [request(0, &["bq:a:1", "bq:a:2"]), request(0, &["bq:a:1", "bq:b:1"])];
        assert_eq!(suggested(&[], &both)[1], ("--db 0 --whole".to_owned(), vec![1]));
    }

    #[test]
    fn a_whole_database_cures_all_requests_that_stay_in_it() {
        let of = |command: &str, keys, doubt: ScriptDoubt| CrossSlot {
            command: command.into(),
            doubt: doubt.into(),
            ..request(0, keys)
        };
        let requests = [
            of("ft.search", &[], ScriptDoubt::None),
            of("eval", &["{a}", "{b}"], ScriptDoubt::None),
            of("eval", &["my:a", "my:*"], ScriptDoubt::ListsUntagged),
            of("fcall", &[], ScriptDoubt::PlainLibrary),
            of("eval", &[], ScriptDoubt::None),
        ];
        let expected = [("--db 0 --whole", vec![0, 1, 2, 3]), ("", vec![4])];
        let expected = expected.map(|(text, requests)| (text.to_owned(), requests));
        assert_eq!(suggested(&[rule("my:*", "my")], &requests), expected);
        assert_eq!(suggested(&[super::super::whole_database(0)], &requests), expected[1..]);
    }

    #[test]
    fn a_suggested_rule_puts_the_keys_in_one_slot() {
        let mut random = fastrand::Rng::with_seed(3);
        let mut helped = 0;
        for _ in 0..3000 {
            let mut key = || {
                let parts = (0..random.usize(1..5))
                    .map(|_| *random.choice(&["a", "用户", "<\\*", "rq", "bull"]).expect("some"));
                parts.collect::<Vec<_>>().join(":")
            };
            let requests: Vec<CrossSlot> = (0..4).map(|_| request(0, &[&key(), &key()])).collect();
            for Suggestion { advice, requests: of } in suggest(&[], &requests).expect("no rules") {
                let placement = Placement::of(advice.rules()).expect("they are rules");
                for place in of.iter().filter(|_| !advice.rules().is_empty()) {
                    assert!(
                        joins(&placement, 0, &requests[*place].keys),
                        "{advice:?} {requests:?}"
                    );
                    helped += 1;
                }
            }
        }
        assert!(helped > 1000, "only {helped} requests were helped");
    }
}
