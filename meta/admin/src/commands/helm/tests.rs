use super::rules::{Group, Pod, ServerFacts, check, check_trial};
use super::servers::renamed;
use super::values::Values;
use codis_conventions::info::Info;

const USUAL: &str = "run_id:1 role:master dir:/data databases:16 appendonly:no maxmemory-policy:noeviction \
                     used_memory:100 mem_not_counted_for_evict:0 maxmemory:1000";

/// A server with these fields of INFO and settings, which spaces separate.
fn server(changed: &str, title: &str) -> ServerFacts {
    let fields = USUAL.split(' ').chain(changed.split(' ')).filter_map(|it| it.split_once(':'));
    let mut settings = std::collections::BTreeMap::from_iter(fields);
    let info: Info = settings.iter().map(|(name, value)| (*name, *value)).collect();
    settings.insert("proc-title-template", title);
    let settings = settings.into_iter().map(|(name, it)| (name.into(), it.into())).collect();
    ServerFacts { info, settings, ..ServerFacts::default() }
}

/// Each letter is a pod that is ready (`r`), not ready (`u`), silent (`-`) or new (`n`).
fn group(id: u32, pods: &str) -> Group {
    let pod = |(ordinal, letter)| Pod {
        address: format!("codis-group-{id}-{ordinal}.codis-server:6379"),
        facts: match letter {
            'r' => Ok(server("", "codis-asks codis-ready=1")),
            'n' => Ok(server("", "pod-template=new codis-asks codis-ready=1")),
            'u' => Ok(server("", "codis-asks")),
            _ => Err("refused".to_owned()),
        },
    };
    Group { id, write_acks: 0, pods: pods.chars().enumerate().map(pod).collect() }
}

fn values(replicas: usize) -> Values {
    Values { groups: 1, replicas, pod_template: "new".into(), ..Values::default() }
}

/// The name of the refusal, or the ordinals of the pods that must save.
fn verdict(values: &Values, trial: &str, groups: &[Group]) -> String {
    let trial = server(trial, "");
    match check_trial(&trial).and_then(|()| check(values, &trial, groups)) {
        Ok(must_save) => must_save.iter().map(|it| &it[14..15]).collect(),
        Err(harm) => format!("{harm:?}").split([' ', '(']).take(1).collect(),
    }
}

#[test]
fn settings_that_would_lose_data_or_fail_writes_are_refused() {
    for (trial, wanted) in [
        ("hz:20 databases:32 maxmemory:100", ""),
        ("appendonly:yes", "01"),
        ("role:slave", "Line"),
        ("cluster_enabled:1", "Line"),
        ("replica-priority:0", "NoCandidate"),
        ("dir:/other", "OtherFiles"),
        ("databases:4", "FewerDatabases"),
        ("maxmemory:99", "Full"),
        ("maxmemory:99 maxmemory-policy:allkeys-lru", "Evicts"),
        ("min-replicas-to-write:1", "TooFewReplicas"),
    ] {
        assert_eq!(verdict(&values(1), trial, &[group(1, "rr")]), wanted, "{trial}");
    }
}

#[test]
fn a_new_server_needs_the_format_the_modules_and_the_commands_of_the_old_one() {
    let with = |change: fn(&mut ServerFacts)| {
        let mut group = group(1, "rr");
        change(group.pods[1].facts.as_mut().expect("it answers"));
        verdict(&values(1), "", &[group])
    };
    assert_eq!(with(|it| it.is_readable = Some(false)), "OlderRelease");
    assert_eq!(with(|it| it.modules = vec!["search".into()]), "NoModule");
    assert_eq!(with(|it| it.modules = vec!["lua".into()]), "");
    assert_eq!(with(|it| it.loses_commands = [("hset".into(), true)].into()), "Renamed");
    assert_eq!(with(|it| it.loses_commands = [("psync".into(), false)].into()), "Renamed");
    assert_eq!(with(|it| it.loses_commands = [("flushall".into(), true)].into()), "");
    assert_eq!(with(|it| *it = ServerFacts::default()), "Unknown");
    assert_eq!(with(|it| it.info.memory.used_bytes = None), "Unknown");
    assert_eq!(renamed(" Rename-Command \"KEYS\" ''\n# rename-command get x\nhz 1"), ["keys"]);
}

#[test]
fn the_keys_of_groups_that_go_away_need_room_too() {
    let groups = [group(1, "rr"), group(2, "r-")];
    assert_eq!(verdict(&values(1), "maxmemory:200", &groups), "");
    assert_eq!(verdict(&values(1), "maxmemory:199", &groups), "Full");
    assert_eq!(verdict(&Values { memory_limit: 200, ..values(1) }, "", &groups), "AboveLimit");
    assert_eq!(verdict(&values(1), "", &[group(1, "rr"), group(2, "--")]), "GroupSilent");
}

#[test]
fn a_rollout_does_not_begin_with_a_server_that_its_group_needs() {
    for (pods, replicas, wanted, if_allowed) in [
        ("rr", 1, "", ""),
        ("-r", 1, "Indispensable", "1"),
        ("ur", 1, "Indispensable", "1"),
        ("r-", 1, "", ""),
        ("-n", 1, "", ""),
        ("-rr", 2, "", ""),
        ("r", 1, "", ""),
        ("r", 0, "TooFewReplicas", "0"),
        ("n", 0, "", ""),
    ] {
        let (values, groups) = (values(replicas), [group(1, pods)]);
        assert_eq!(verdict(&values, "", &groups), wanted, "{pods}");
        let values = Values { allow_downtime: true, ..values };
        assert_eq!(verdict(&values, "", &groups), if_allowed, "{pods}");
    }
}
