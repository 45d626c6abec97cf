use codis_problems::{Remedy, texts};

use super::*;

/// The problems of a status whose servers have not been diagnosed yet.
fn of(mut status: api::Status, found: Vec<Problem>, troubles: Vec<Problem>) -> Vec<Problem> {
    let syncs = Syncs { troubles: &troubles, is_standby: false };
    status.groups.iter_mut().flat_map(|all| &mut all.groups).for_each(|it| diagnose(it, &syncs));
    super::of(&status, found, troubles)
}

fn silent(role: &str, server: &str) -> Problem {
    problem!(ServerSilent { role, server, group: 1, reason: Reason::quote("refused") })
}

fn sound() -> api::Status {
    let facts = api::ServerFacts { role: "master".into(), ..Default::default() };
    let server = api::Server { addr: "a:1".into(), facts: Some(facts), ..Default::default() };
    let group = api::Group { gid: 1, servers: vec![server], slots: 1024, ..Default::default() };
    let slot = pb::Slot { group: 1, ..Default::default() };
    let model = pb::Proxy { token: "p".into(), acked_epoch: 7, ..Default::default() };
    let proxy = api::Proxy { model: Some(model), ..Default::default() };
    let member = api::Member { id: 1, active: true, role: "leader".into(), ..Default::default() };
    api::Status {
        epoch: 7,
        groups: Some(api::Groups { groups: vec![group] }),
        slots: Some(api::Slots { epoch: 7, slots: vec![slot; 1024] }),
        proxies: Some(api::Proxies { proxies: vec![proxy], leaving: vec![] }),
        members: Some(api::Members { members: vec![member], ..Default::default() }),
        ..Default::default()
    }
}

#[test]
fn a_healthy_product_causes_no_warning() {
    assert_eq!(of(sound(), Vec::new(), Vec::new()), []);
}

#[test]
fn a_proxy_that_has_refused_its_changed_file_is_a_problem() {
    let mut status = sound();
    for proxy in status.proxies.iter_mut().flat_map(|all| &mut all.proxies) {
        proxy.stats.get_or_insert_default().kept_authentication = vec!["session_auth".into()];
    }
    let problems = of(status, Vec::new(), Vec::new());
    assert!(problems.len() == 1 && Code::ReloadRefused.is_of(&problems[0]), "{problems:?}");
    assert!(problems[0].text.contains("session_auth"));
}

#[test]
fn each_problem_is_a_warning_and_outages_come_first() {
    let mut status = sound();
    status.epoch = 8;
    if let Some(members) = &mut status.members {
        members.members[0].active = false;
    }
    if let Some(slots) = &mut status.slots {
        slots.slots[5].group = 0;
        let failure_code = Some(Reason::quote("no room").into());
        slots.slots[6].action = Some(pb::SlotAction { failure_code, ..Default::default() });
        slots.slots[7].given_up_code = Some(Reason::quote("the target is gone").into());
    }
    status.moves = Some(api::Moves { paused: true, ..Default::default() });
    if let Some(proxies) = &mut status.proxies {
        let lost =
            pb::Proxy { token: "l".into(), presence: Presence::Lost.into(), ..Default::default() };
        proxies.proxies.push(api::Proxy { model: Some(lost), ..Default::default() });
        proxies.leaving.push("f".into());
    }
    if let Some(groups) = &mut status.groups {
        groups.groups[0].servers[0].facts = None;
        groups.groups[0].promotion_failure_code = Some(Reason::quote("it was slow").into());
        groups.groups[0].promotion_failure_unix_ms = 1000;
        groups.groups[0].write_acks = 1;
    }
    let found = vec![
        problem!(PlacementPending { reason: Reason::quote("b:2 has no room") }),
        problem!(ServerTwice { server: "a:1", group: 1, other: "b:2", other_group: 2 }),
    ];
    let fence = problem!(ProxiesNotFenced {
        proxies: "f",
        reason: Reason::quote("the fence cannot be written")
    });
    let problems = of(status, found, vec![fence, silent("master", "a:1")]);
    let severe = problems.iter().filter(|problem| problem.severity() < Severity::Note).count();
    let warnings = texts(&problems);
    for (place, words) in [
        (0, "master a:1 of group 1 has not been checked"),
        (1, "accepts no writes: 0 replicas follow its master, but write_acks requires 1"),
        (2, "1 slots belong to no group, the first is 5"),
        (3, "lead to one server"),
        (4, "the fence cannot be written"),
        (5, "member 1 at"),
        (6, "not connected to the group but may still be serving clients: l"),
        (7, "not shut out of every server yet: f"),
        (8, "placement rules are not in force yet: b:2 has no room"),
        (9, "failed at 1970-01-01T00:00:01Z and was rolled back: it was slow"),
        (10, "were abandoned, the first is slot 7: the target is gone"),
        (11, "the first is 6: no room"),
        (12, "1 slots are to move, but moves are paused"),
        (13, "have not applied epoch 8 yet: p"),
    ] {
        assert!(warnings[place].contains(words), "{place}: {}", warnings[place]);
    }
    assert_eq!((warnings.len(), severe), (14, 8));
}

#[test]
fn a_silent_server_is_reported_once_and_is_an_outage_only_as_a_master() {
    let mut status = sound();
    let server = |role, addr: &str| {
        let (error, problem) = ("refused".into(), Some(silent(role, addr)));
        let facts = Some(api::ServerFacts { error, problem, ..Default::default() });
        api::Server { addr: addr.into(), facts, ..Default::default() }
    };
    if let Some(groups) = &mut status.groups {
        groups.groups[0].servers = vec![server("master", "a:1"), server("replica", "b:1")];
    }
    let down = problem!(MasterDown {
        server: "a:1",
        group: 1,
        reason: Reason::quote("no"),
        obstacle: Reason::quote("b:1 too")
    });
    let old = problem!(MasterCutOffFromProxies { server: "a:1", group: 1, count: 1, total: 2 });
    let troubles = vec![down, old, silent("master", "a:1"), silent("replica", "b:1")];
    let found = of(status, Vec::new(), troubles);
    assert_eq!(texts(&found), ["both servers of group 1 are down. Start them."]);
    assert_eq!((found[0].severity(), found[0].effect()), (Severity::Outage, Effect::Errors));
    let causes = found[0].causes.iter();
    let found = causes.map(|it| (&*it.code, server_of(it), it.severity(), it.effect()));
    let expected = [
        ("ServerSilent", "a:1", Severity::Outage, Effect::Errors),
        ("MasterDown", "a:1", Severity::Outage, Effect::Errors),
        ("ServerSilent", "b:1", Severity::Risk, Effect::None),
    ];
    assert_eq!(found.collect::<Vec<_>>(), expected);
}

#[test]
fn a_full_target_has_one_warning_during_an_attempt_and_between_two() {
    let reason = codis_problems::reason!(Timeout { time: "1s" });
    let full = problem!(TargetFull { group: 1, target: 2, reason });
    // During an upgrade, the state has only the text.
    for failure in [None, Some(reason.clone()), Some(Reason::quote(reason))] {
        let failure_code = failure.map(Into::into);
        let mut status = sound();
        status.moves = Some(api::Moves { problems: vec![full.clone()], ..Default::default() });
        if let Some(slots) = &mut status.slots {
            slots.slots[6].action = Some(pb::SlotAction { failure_code, ..Default::default() });
        }
        let expected = "the move from group 1 to group 2 is retried: no answer within 1s";
        assert_eq!(texts(&of(status, Vec::new(), Vec::new())), [expected]);
    }
}

#[test]
fn a_lost_data_center_does_not_hide_other_warnings() {
    let mut status = sound();
    if let Some(groups) = &mut status.groups {
        let server = |number| api::Server { addr: format!("r:{number}"), ..api::Server::default() };
        groups.groups[0].servers.extend((0..500).map(server));
    }
    let troubles = (0..500).map(|number| silent("replica", &format!("r:{number}"))).collect();
    let found = of(status, Vec::new(), troubles);
    assert_eq!(found.len(), SERVERS_MAX + 1);
    assert!(found.iter().all(|problem| problem.severity() == Severity::Risk));
    let last = found.last().expect("there are some");
    assert_eq!(last.text, "480 more servers have problems: see codis-admin group list");
}

#[test]
fn long_lists_are_shortened() {
    let names = ["1", "2", "3", "4", "5", "6", "7"].map(str::to_owned);
    assert_eq!(some_of(&names), "1, 2, 3, 4, 5 and 2 more");
}

fn server(facts: Option<api::ServerFacts>) -> api::Server {
    api::Server { addr: "b:2".to_owned(), facts, ..api::Server::default() }
}

fn facts(role: &str, master_addr: &str, master_link_up: bool) -> api::ServerFacts {
    let (role, master_addr) = (role.to_owned(), master_addr.to_owned());
    api::ServerFacts { role, master_addr, master_link_up, ..api::ServerFacts::default() }
}

fn loading(role: &str) -> api::Server {
    let problem = Some(problem!(ServerLoading { role, server: "b:2", group: 1, percent: 5 }));
    server(Some(api::ServerFacts { problem, ..facts(role, "a:1", true) }))
}

#[test]
fn a_healthy_server_causes_no_warning() {
    assert_eq!(complaint(&server(Some(facts("master", "", false))), None), None);
    assert_eq!(complaint(&server(Some(facts("slave", "A:1", true))), Some("a:1")), None);
}

#[test]
fn a_lost_link_is_explained_by_a_sync_that_repeats() {
    let repeats =
        problem!(SyncRepeats { server: "b:2", group: 1, count: 3, reason: Reason::quote("why") });
    let problem = Some(repeats.clone());
    let replica = server(Some(api::ServerFacts { problem, ..facts("slave", "a:1", false) }));
    let master = api::Server { addr: "a:1".to_owned(), ..server(None) };
    let found = super::server(1, &replica, Some(&master)).expect("it has no link");
    assert!(Code::ReplicaDisconnected.is_of(&found));
    assert_eq!(found.details, [repeats]);
}

#[test]
fn every_problem_of_a_server_is_reported() {
    let (error, error_code) = ("refused".to_owned(), Some(Reason::quote("refused").into()));
    let silent = api::ServerFacts { error, error_code, ..facts("slave", "a:1", true) };
    let mut unsynced = server(Some(facts("slave", "a:1", true)));
    unsynced.sync_failure_code = Some(Reason::quote("no room").into());
    let mut replaced = server(Some(facts("master", "", false)));
    replaced.deposed = Some(pb::Deposed::default());
    let mut too_old = replaced.clone();
    too_old.sync_failure_code = Some(Reason::quote("too old").into());
    for (server, master, words) in [
        (server(None), None, "not been checked"),
        (replaced, Some("a:1"), "will become a replica of a:1"),
        (too_old, Some("a:1"), "should follow a:1: too old"),
        (server(Some(silent)), Some("a:1"), "does not answer (refused)"),
        (server(Some(facts("slave", "c:3", true))), None, "follows c:3, but should be a master"),
        (server(Some(facts("master", "", false))), Some("a:1"), "should follow a:1"),
        (
            server(Some(facts("slave", "c:3", true))),
            Some("a:1"),
            "follows c:3, but should follow a:1",
        ),
        (
            server(Some(facts("slave", "a:1", false))),
            Some("a:1"),
            "lost the connection to its master",
        ),
        (unsynced, Some("a:1"), "could not be synced: no room"),
        (loading("master"), None, "is loading its data"),
        (loading("slave"), Some("a:1"), "is loading its data"),
    ] {
        let said = complaint(&server, master).expect(words).text;
        assert!(said.contains(words), "{said}");
    }
}

/// The problem of a server that should follow a master which serves, or be the master.
fn complaint(it: &api::Server, master: Option<&str>) -> Option<Problem> {
    let master = master
        .map(|addr| api::Server { addr: addr.into(), ..server(Some(facts("master", "", false))) });
    super::server(1, it, master.as_ref())
}

#[test]
fn many_losses_are_counted_but_the_newest_and_the_certain_are_named() {
    let mut all: Vec<_> =
        (1..=30).map(|group| pb::DataLoss { group, ..Default::default() }).collect();
    all[0].set_extent(pb::data_loss::Extent::All);
    let said = texts(&losses(&all, &pb::State::default()));
    assert!(said[0].contains("group 1 ") && said[1].contains("group 30 "), "{said:?}");
    assert_eq!(said[20..], ["10 more losses are in `codis-admin loss list`"]);
}

#[test]
fn a_sync_is_advised_only_while_the_master_serves() {
    let serves = facts("master", "", false);
    let info = [(codis_reconcile::FINDINGS.to_owned(), "not-admitted".to_owned())].into();
    for (master, end) in [
        (serves.clone(), "--confirm` then replaces its data"),
        (api::ServerFacts { info, ..serves.clone() }, "b:2, which serves no clients yet"),
        (api::ServerFacts { error: "no".into(), ..serves }, "b:2, which does not answer"),
    ] {
        let master = server(Some(master));
        for it in [facts("master", "", false), facts("slave", "c:3", true)] {
            let problem = super::server(1, &server(Some(it)), Some(&master)).expect(end);
            assert!(problem.text.ends_with(end), "{problem:?}");
            assert_eq!(problem.remedy() == Remedy::SyncServer, end.contains("--confirm`"));
        }
    }
}

#[test]
fn the_risk_of_a_restart_is_reported_until_it_is_acknowledged() {
    for (findings, acknowledged, expected) in [
        ("started-as-replica,no-file", false, Some(Severity::Risk)),
        ("started-as-replica", false, Some(Severity::Note)),
        ("started-as-replica,no-file", true, None),
        ("password-overridden", true, Some(Severity::Risk)),
    ] {
        let mut status = sound();
        let server = &mut status.groups.as_mut().expect("it has one").groups[0].servers[0];
        let info = &mut server.facts.as_mut().expect("it was polled").info;
        info.insert(codis_reconcile::FINDINGS.to_owned(), findings.to_owned());
        server.acknowledged = acknowledged;
        let problems = of(status, Vec::new(), Vec::new());
        assert_eq!(problems.first().map(Problem::severity), expected, "{findings}");
    }
}

#[test]
fn a_certain_loss_is_a_risk_and_that_of_a_cache_only_until_the_old_master_follows_again() {
    use Severity::{Note, Risk};
    use pb::data_loss::Extent;
    // The severities: with persistence, and in a cache with and without the old master.
    for (extent, lag_ms, keys_after, severities, words) in [
        (Extent::Seconds, 19_500, 90, [Risk, Risk, Note], "lost the writes of about the last 20 s"),
        (Extent::Seconds, 700, 90, [Note, Risk, Note], "lost the writes of about the last 1 s"),
        (Extent::SkippedCommands, 0, 90, [Risk, Risk, Note], "could not run"),
        (Extent::All, 0, 0, [Risk, Risk, Note], "without any of the 100 keys"),
        (Extent::WritesOfProxy, 0, 90, [Note, Note, Note], "writes of a proxy"),
        (Extent::Unknown, 0, 100, [Note, Note, Note], "it is unknown"),
        (Extent::Unknown, 0, 90, [Risk, Note, Note], "it is unknown"),
    ] {
        let keys = Some(pb::KeyCounts { before: 100, after: keys_after });
        let loss =
            pb::DataLoss { id: 1, extent: extent.into(), lag_ms, keys, ..Default::default() };
        let cache = pb::DataLoss { expires: true, ..loss.clone() };
        let after = |hours, (loss, has_old_master)| {
            losses::of(loss, &pb::State { hours, ..Default::default() }, has_old_master)
        };
        let all = [(&loss, false), (&cache, true), (&cache, false)].map(|case| after(2, case));
        assert_eq!(after(1, (&cache, false)).severity() == Risk, extent == Extent::All, "{words}");
        assert!(all[0].text.contains(words), "{all:?}");
        assert_eq!(all.map(|problem| problem.severity()), severities, "{words}");
    }
}

#[test]
fn a_sync_is_advised_only_once_the_leader_has_declined_it() {
    let mut status = sound();
    let stray = api::Server { addr: "b:1".into(), ..server(Some(facts("master", "", false))) };
    status.groups.iter_mut().for_each(|all| all.groups[0].servers.push(stray.clone()));
    let codes = |troubles| {
        let found = of(status.clone(), Vec::new(), troubles);
        found.into_iter().map(|problem| problem.code).collect::<Vec<_>>()
    };
    assert_eq!(codes(Vec::new()), ["ReplicaAwaitsSync"]);
    let declined =
        problem!(ReplicaIsMaster { server: "b:1", group: 1, master: "a:1", quoted: "b:1" });
    assert_eq!(codes(vec![declined.clone()]), ["ReplicaIsMaster"]);
    assert_eq!(of(sound(), Vec::new(), vec![declined]), [], "it has been synced since");
}

#[test]
fn a_server_has_no_advice_of_its_own_to_run_a_sync_that_the_leader_does() {
    let remedy = |facts, sync| {
        let mut group = sound().groups.expect("it has one").groups.remove(0);
        group.servers.push(api::Server { addr: "b:1".into(), sync, ..server(Some(facts)) });
        diagnose(&mut group, &Syncs { troubles: &[], is_standby: false });
        group.servers.pop().and_then(|it| it.problem).expect("it has a problem").remedy()
    };
    let queued = Some(pb::Sync::default());
    assert_eq!(remedy(facts("master", "", false), None), Remedy::CheckServer);
    assert_eq!(remedy(facts("slave", "a:0", false), None), Remedy::CheckServer);
    assert_eq!(remedy(facts("slave", "x:1", true), queued), Remedy::CheckServer);
    assert_eq!(remedy(facts("slave", "x:1", true), None), Remedy::SyncServer);
}

#[test]
fn a_restarted_master_gets_commands_only_if_it_does_not_resume_by_itself() {
    let mut status = sound();
    let down = api::ServerFacts { error: "refused".into(), ..Default::default() };
    let down = api::Server { addr: "b:1".into(), ..server(Some(down)) };
    status.groups.iter_mut().for_each(|all| all.groups[0].servers.push(down.clone()));
    let shown = |trouble| {
        let details = vec![problem!(CandidateUnknown {
            server: "b:1",
            group: 1,
            reason: Reason::quote("no")
        })];
        let found = of(status.clone(), Vec::new(), vec![Problem { details, ..trouble }]);
        assert_eq!(found.len(), 1, "{found:?}");
        texts(found.iter().chain(&found[0].details)).join("\n")
    };
    let resumes = shown(problem!(RestartedMasterResumes { server: "a:1", group: 1, seconds: 9 }));
    assert!(resumes.contains("or in 9 s") && !resumes.contains("codis-admin"), "{resumes}");
    let waits =
        shown(problem!(MasterAwaitsReplica { server: "a:1", group: 1, reason: Reason::quote("") }));
    assert!(waits.ends_with("`codis-admin group del --gid 1 --addr b:1 --confirm`"), "{waits}");
    assert!(waits.contains("its offset is unknown") && !waits.contains("promote"), "{waits}");
}

#[test]
fn no_text_offers_a_command_with_a_placeholder() {
    for entry in codis_problems::catalogue::ENTRIES {
        let words: Vec<&str> = entry.english.split([' ', '`']).collect();
        let is_placeholder = |pair: &[&str]| {
            pair[0].starts_with("--") && pair[1].starts_with(|it: char| it.is_ascii_uppercase())
        };
        assert!(!words.windows(2).any(is_placeholder), "{}", entry.code);
    }
}
