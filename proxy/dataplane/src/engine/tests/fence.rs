//! The fence on servers, and the reserved keys.

use super::*;
use codis_conventions::copies::{ADMITTED, MarkCopy};
use codis_conventions::fence::{Fence, secret_of};
use codis_conventions::reserved::FENCE_KEY;

/// A server's reply with this fence.
fn fence(epoch: u64, run: &str, group: u32) -> String {
    let value = Fence { epoch, run, group }.sealed(FENCE_KEY, &secret_of(""));
    format!("${}\r\n{value}\r\n", value.len())
}

impl Rig {
    /// Loses the connection to a:1 and reconnects.
    fn reconnect(&mut self) -> BackendId {
        let backend = self.backend("a:1", 0);
        self.engine.on_backend_closed(backend, "gone");
        // The longest pause after a first failure.
        self.to(self.engine.core.now_us + 20_000);
        self.serve();
        backend
    }

    fn is_ready(&self, backend: BackendId) -> bool {
        self.engine.core.backends[backend].state == backend::State::Ready
    }

    /// The error for a request that cannot be sent.
    fn refusal(&mut self) -> String {
        self.ask(GET);
        self.serve();
        self.replies()
    }
}

fn following() -> Settings {
    let mut settings = settings();
    settings.follows_group = true;
    settings.reconnect_us_max = 1_000_000;
    settings
}

impl Rig {
    /// Closes the connection to the server and opens it again, up to the handshake.
    fn reopen(&mut self) -> BackendId {
        let backend = self.backend("a:1", 0);
        self.engine.on_backend_closed(backend, "gone");
        self.to(1_000_000);
        self.engine.finish_turn();
        assert!(matches!(self.engine.take_effects(Vec::new())[..], [Effect::Connect { .. }]));
        self.engine.on_backend_open(backend);
        backend
    }
}

#[test]
fn the_fence_is_read_after_the_name_is_given_and_before_the_database_is_chosen() {
    let mut settings = settings();
    settings.product_auth = "secret".into();
    let mut rig = Rig::new(settings);
    rig.ask("*2 $6 SELECT $1 3 ");
    rig.ask(GET);
    rig.engine.finish_turn();
    let effects = rig.engine.take_effects(Vec::new());
    let [Effect::Connect { backend, .. }] = effects[..] else { panic!("{effects:?}") };
    rig.engine.on_backend_open(backend);
    let greeting = String::from_utf8(rig.sent(backend)).expect("text");
    let expected = "*2 $4 AUTH $6 secret *2 $6 CLIENT $4 INFO \
                    *3 $6 CLIENT $7 SETNAME $19 codis-proxy:token:1 *2 $4 INFO $6 server \
                    *2 $3 GET $15 __codis_fence__ *2 $6 SELECT $1 3 ";
    assert_eq!(greeting, expected.replace(' ', "\r\n"));
    for reply in ["+OK\r\n", "+OK\r\n", "+OK\r\n", "+OK\r\n", "$-1\r\n"] {
        rig.engine.on_backend_bytes(backend, reply.as_bytes());
        assert!(!rig.is_ready(backend));
    }
    rig.engine.on_backend_bytes(backend, b"+OK\r\n");
    assert!(rig.is_ready(backend));
}

#[test]
fn a_fence_that_is_not_ahead_lets_the_connection_be_used() {
    let mut rig = Rig::new(following());
    rig.fence = fence(1, "", 0);
    let backend = rig.reconnect();
    assert!(rig.is_ready(backend));
}

#[test]
fn a_fence_that_is_ahead_keeps_the_proxy_out_until_it_has_that_topology() {
    let mut rig = Rig::new(following());
    rig.fence = fence(3, "", 0);
    let backend = rig.reconnect();
    assert_eq!(
        rig.refusal(),
        "-ERR backend a:1 is down: the server's fence is at epoch 3, this proxy has the topology \
         of epoch 1: waiting for a newer topology\r\n"
    );
    rig.install("a:1", &[]);
    assert!(!rig.is_ready(backend), "epoch 2 is not enough");
    // No time passes here.
    rig.install("a:1", &[]);
    assert!(rig.is_ready(backend));
}

#[test]
fn a_server_whose_client_command_is_renamed_is_used_only_without_a_metadata_group() {
    let renamed =
        b"-ERR unknown command 'CLIENT'\r\n-ERR unknown command 'CLIENT'\r\n+OK\r\n$-1\r\n";
    for (settings, is_used) in [(settings(), true), (following(), false)] {
        let mut rig = Rig::new(settings);
        let backend = rig.reopen();
        rig.engine.on_backend_bytes(backend, renamed);
        assert_eq!(rig.is_ready(backend), is_used);
        let why = &rig.engine.core.backends[backend].last_error;
        assert_eq!(why.contains("remove `rename-command CLIENT`"), !is_used, "{why}");
    }
}

#[test]
fn a_topology_that_arrives_while_a_fenced_connection_closes_allows_reconnecting_too() {
    let mut rig = Rig::new(following());
    rig.fence = fence(2, "", 0);
    let backend = rig.reopen();
    rig.engine
        .on_backend_bytes(backend, format!("+OK\r\n+OK\r\n+OK\r\n*0\r\n{}", rig.fence).as_bytes());
    rig.engine.on_topology(&one_group(2, "a:1", &[]));
    assert_eq!(rig.engine.core.backends[backend].state, backend::State::Closing);
    rig.serve();
    assert!(rig.is_ready(backend));
}

#[test]
fn requests_that_waited_for_a_connection_are_judged_by_the_topology_that_routed_them() {
    for failover_wait_us in [0, 5_000_000] {
        let mut rig = Rig::new(Settings { failover_wait_us, ..following() });
        rig.install("10.0.0.1:1", &[]);
        // A second connection on its first attempt: requests wait for it.
        rig.ask("*2 $6 SELECT $1 3 ");
        rig.ask(GET);
        rig.engine.finish_turn();
        let effects = rig.engine.take_effects(Vec::new());
        let [Effect::Connect { backend, .. }] = effects[..] else { panic!("{effects:?}") };
        rig.engine.on_topology(&one_group(3, "b:1", &["10.0.0.1:1"]));
        rig.engine.on_backend_open(backend);
        let greeting = format!("+OK\r\n+OK\r\n+OK\r\n*0\r\n{}+OK\r\n", fence(3, "", 0));
        rig.engine.on_backend_bytes(backend, greeting.as_bytes());
        assert!(!rig.is_ready(backend));
        rig.serve();
        let replies = rig.replies();
        match failover_wait_us {
            0 => assert!(replies.contains("the server's fence is at epoch 3"), "{replies}"),
            _ => assert_eq!(requests(&rig.sent(rig.backend("b:1", 3))), [["GET", "k"]]),
        }
        rig.engine.audit().expect("healthy");
    }
}

#[test]
fn a_write_that_waits_for_a_connection_is_not_sent_to_a_name_that_has_left_its_group() {
    let mut rig = Rig::new(Settings { failover_wait_us: 5_000_000, ..following() });
    rig.ask("*2 $6 SELECT $1 3 *3 $3 SET $1 k $1 v ");
    rig.engine.finish_turn();
    let effects = rig.engine.take_effects(Vec::new());
    let [Effect::Connect { backend, .. }] = effects[..] else { panic!("{effects:?}") };
    // The name is a spare's now, and leads to an empty server without a fence.
    rig.engine.on_topology(&one_group(2, "b:1", &[]));
    rig.engine.on_backend_open(backend);
    assert_eq!(rig.sent(backend), b"");
    rig.serve();
    assert_eq!(requests(&rig.sent(rig.backend("b:1", 3))), [["SET", "k", "v"]]);
    rig.engine.audit().expect("healthy");
}

#[test]
fn a_script_that_waited_for_a_connection_does_not_pass_a_fence_with_older_checks() {
    let checked = |epoch, has_other_slots: bool| {
        let mut topology = Topology::clone(&one_group(epoch, "a:1", &[]));
        if has_other_slots {
            topology.slots[0].state = SlotState::Offline;
        }
        Arc::new(topology)
    };
    for has_other_slots in [false, true] {
        let mut rig = Rig::new(following());
        rig.engine.on_topology(&checked(2, false));
        rig.serve();
        rig.ask("*2 $6 SELECT $1 3 ");
        rig.ask("*4 $4 EVAL $9 return(1) $1 1 $1 k ");
        rig.engine.finish_turn();
        let connects = |effect| match effect {
            Effect::Connect { backend, .. } => Some(backend),
            _ => None,
        };
        let effects = rig.engine.take_effects(Vec::new());
        let backend = effects.into_iter().find_map(connects).expect("it connects");
        rig.engine.on_topology(&checked(3, has_other_slots));
        rig.engine.on_backend_open(backend);
        let greeting = format!("+OK\r\n+OK\r\n+OK\r\n*0\r\n{}+OK\r\n", fence(3, "", 0));
        rig.engine.on_backend_bytes(backend, greeting.as_bytes());
        assert_eq!(rig.is_ready(backend), !has_other_slots);
        rig.serve();
        assert_eq!(rig.replies().contains("-ERR"), has_other_slots);
    }
}

#[test]
fn a_proxy_that_follows_no_group_says_so_when_it_meets_a_fence() {
    let mut rig = Rig::new(settings());
    rig.fence = fence(17, "", 0);
    rig.reconnect();
    let refusal = rig.refusal();
    assert!(
        refusal.contains("belongs to a metadata group, and this proxy follows none"),
        "{refusal}"
    );
}

#[test]
fn a_fence_written_by_a_client_script_keeps_no_proxy_out() {
    let old = fence(1, "", 0);
    for forged in ["$5\r\nhello\r\n", "$1\r\n9\r\n", &old.replacen("\r\n1:", "\r\n9:", 1)] {
        for settings in [settings(), following()] {
            let mut rig = Rig::new(settings);
            rig.fence = forged.into();
            let backend = rig.reconnect();
            assert!(rig.is_ready(backend), "{forged:?}");
        }
    }
}

#[test]
fn a_server_that_holds_the_data_of_another_group_is_not_used() {
    let own = one_group(1, "a:1", &[]).groups[0].id;
    for (group, is_used) in [(own, true), (0, true), (own + 1, false)] {
        let mut rig = Rig::new(following());
        rig.fence = fence(1, "two", group);
        let backend = rig.reconnect();
        assert_eq!(rig.is_ready(backend), is_used);
        if !is_used {
            let refusal = rig.refusal();
            assert!(refusal.contains("leads to a server of group"), "{refusal}");
        }
    }
}

#[test]
fn an_address_that_changes_its_group_is_checked_again_though_no_process_is_named() {
    let mut rig = Rig::new(following());
    rig.fence = fence(1, "two", 1);
    let backend = rig.reconnect();
    assert!(rig.is_ready(backend));
    let mut topology = Topology::clone(&one_group(2, "a:1", &[]));
    topology.groups[0].id = 2;
    rig.engine.on_topology(&Arc::new(topology));
    let refusal = rig.refusal();
    assert!(refusal.contains("leads to a server of group 1, but belongs to group 2"), "{refusal}");
}

#[test]
fn a_loading_or_busy_server_passes_on_its_error_and_is_not_down() {
    for words in [
        "-LOADING Redis is loading the dataset in memory\r\n",
        "-BUSY Redis is busy running a script. You can only call SCRIPT KILL or SHUTDOWN \
         NOSAVE.\r\n",
    ] {
        let mut rig = Rig::new(following());
        rig.fence = words.into();
        rig.reconnect();
        assert_eq!(rig.refusal(), words);
        let states = rig.engine.stats().backends.into_iter().map(|backend| backend.state);
        assert!(!states.into_iter().any(|state| state == crate::stats::BackendState::Down));
    }
}

#[test]
fn a_master_that_only_answers_loading_is_reported_as_silent() {
    let mut rig = Rig::new(following());
    rig.fence = "-LOADING Redis is loading the dataset in memory\r\n".into();
    rig.reconnect();
    for step in 1..=30 {
        rig.to(step * 100_000);
        rig.refusal();
    }
    let silences = rig.engine.core.silences();
    let master = silences.iter().find(|it| it.address == "a:1").expect("it is a master");
    assert!(master.silent_us() >= 2_900_000, "{master:?}");
}

#[test]
fn an_endless_reply_to_the_handshake_is_not_buffered_for_ever() {
    let mut rig = Rig::new(following());
    rig.fence = "$1000000\r\n".into();
    let backend = rig.reconnect();
    for _ in 0..20 {
        rig.engine.on_backend_bytes(backend, &[b'7'; 10_000]);
    }
    assert!(rig.refusal().contains("is too long"));
}

#[test]
fn the_reserved_keys_are_refused_however_they_are_named() {
    let mut rig = Rig::new(settings());
    let backend = rig.backend("a:1", 0);
    for key in codis_conventions::reserved::RESERVED_KEYS {
        // First use a neighbour in the same slot. The shortcut that it leaves must not let the
        // reserved key through.
        let tag = String::from_utf8_lossy(crate::slots::tag(key.as_bytes())).into_owned();
        let neighbour = format!("{{{tag}}}");
        let mut requests = Vec::new();
        for request in [
            "GET @",
            "SET @ 1",
            "DEL @",
            "MGET a @",
            "MSET a 1 @ 2",
            "RENAME @ {#}x",
            "EVAL x 1 @",
            "SORT {#}x STORE @",
        ] {
            let args: Vec<String> =
                request.split(' ').map(|arg| arg.replace('@', key).replace('#', &tag)).collect();
            let args: Vec<&[u8]> = args.iter().map(|arg| arg.as_bytes()).collect();
            let mut bytes = Vec::new();
            crate::resp::write::request(&mut bytes, &args);
            requests.push(bytes);
        }
        for request in requests {
            rig.ask(&format!("*2 $3 GET ${} {neighbour} ", neighbour.len()));
            assert!(!rig.sent(backend).is_empty());
            rig.engine.on_backend_bytes(backend, b"$-1\r\n");
            rig.engine.on_client_bytes(rig.session, &request);
            assert_eq!(rig.replies(), "$-1\r\n-ERR the key is reserved by codis\r\n");
            assert!(rig.sent(backend).is_empty());
        }
    }
}

/// A topology in which a:1 is the master of a guarded group.
fn guarded(epoch: u64) -> Arc<Topology> {
    let mut topology = Topology::clone(&one_group(epoch, "a:1", &[]));
    topology.groups[0].guarded = true;
    Arc::new(topology)
}

#[test]
fn a_restarted_master_serves_nobody_until_its_run_id_is_stored_with_its_fence() {
    let mut rig = Rig::new(following());
    rig.engine.on_topology(&guarded(2));
    for old in ["$-1\r\n".to_owned(), fence(1, "", 0), fence(1, "one", 1)] {
        rig.fence.clone_from(&old);
        let backend = rig.reconnect();
        assert!(!rig.is_ready(backend), "{old:?}");
        let refusal = rig.refusal();
        assert!(refusal.contains("was restarted: it is not used until"), "{refusal}");
    }
    rig.fence = fence(1, "two", 1);
    rig.to(rig.engine.core.now_us + 2_000_000);
    rig.serve();
    let backend = rig.backend("a:1", 0);
    assert!(rig.is_ready(backend));
    // FLUSHALL removes the fence but does not change the run.
    rig.fence = "$-1\r\n".into();
    let backend = rig.reconnect();
    assert!(rig.is_ready(backend));
}

#[test]
fn a_master_without_replicas_must_be_the_process_of_the_topology_or_be_admitted() {
    let lost = "$-1\r\n".to_owned();
    for (checks_run, known, stored, is_used) in [
        (true, "two", &lost, true),
        (true, "one", &lost, false),
        (true, "", &lost, false),
        (true, "one", &fence(1, "one", 1), false),
        (true, "one", &fence(1, "two", 1), true),
        (false, "one", &lost, true),
    ] {
        let mut rig = Rig::new(following());
        let mut topology = Topology::clone(&one_group(2, "a:1", &[]));
        let tenure = &mut topology.groups[0].tenure;
        (tenure.checks_run, tenure.process) = (checks_run, crate::topology::Process::of(known));
        rig.engine.on_topology(&Arc::new(topology));
        rig.engine.on_cut_off(true);
        rig.fence.clone_from(stored);
        let backend = rig.reconnect();
        assert_eq!(rig.is_ready(backend), is_used, "{checks_run} {known} {stored:?}");
    }
}

#[test]
fn a_plain_fence_counts_only_with_a_topology_that_the_first_release_has_persisted() {
    for has_plain_fences in [true, false] {
        let mut settings = following();
        settings.bearer = "token:1f".into();
        let mut rig = Rig::new(settings);
        let topology = Topology {
            epoch: 2,
            has_plain_fences,
            ..Topology::clone(&rig.engine.core.routes.topology)
        };
        rig.engine.on_topology(&Arc::new(topology));
        rig.serve();
        let backend = rig.reopen();
        let greeting = String::from_utf8(rig.sent(backend)).expect("text");
        assert!(greeting.contains("codis-proxy:token:1f:2\r"), "{greeting}");
        rig.engine.on_backend_bytes(backend, b"+OK\r\n+OK\r\n+OK\r\n*0\r\n$1\r\n9\r\n");
        assert_eq!(rig.is_ready(backend), !has_plain_fences, "the fence is ahead of the topology");
    }
}

/// A server's reply to ACL USERS, with these copies after `others` other users.
fn users(others: usize, copies: &[(&str, u64, &str)]) -> String {
    let copy = |&(name, number, run)| MarkCopy { name, number, run }.user(&secret_of(""));
    let names = (0..others).map(|n| format!("tenant-{n}")).chain(copies.iter().map(copy));
    let names: Vec<String> = names.map(|name| format!("${}\r\n{name}\r\n", name.len())).collect();
    format!("*{}\r\n{}", names.len(), names.concat())
}

#[test]
fn the_copies_of_an_evicted_fence_decide_who_may_use_a_master() {
    let own = u64::from(one_group(1, "a:1", &[]).groups[0].id);
    for (copies, refusal) in [
        (&[(FENCE_KEY, 2, "two"), (ADMITTED, own, "two")][..], ""),
        (&[(FENCE_KEY, 3, "two"), (ADMITTED, own, "two")], "fence is at epoch 3"),
        (&[(FENCE_KEY, 3, "one"), (ADMITTED, own, "two")], ""),
        (&[(FENCE_KEY, 2, "one"), (ADMITTED, own, "one")], "was restarted"),
        (&[(ADMITTED, own + 1, "two")], "leads to a server of group"),
    ] {
        let mut rig = Rig::new(following());
        rig.engine.on_topology(&guarded(2));
        rig.users = users(1, copies);
        let backend = rig.reconnect();
        let why = &rig.engine.core.backends[backend].last_error;
        assert!(why.contains(refusal), "{copies:?}: {why}");
        assert_eq!(rig.is_ready(backend), refusal.is_empty(), "{copies:?}: {why}");
    }
}

#[test]
fn a_server_without_acl_is_judged_by_the_key_of_its_fence() {
    for reply in ["-ERR unknown command 'ACL'\r\n", "-NOPERM no\r\n"] {
        for (epoch, is_used) in [(1, true), (2, false)] {
            let mut rig = Rig::new(following());
            (rig.users, rig.fence) = (reply.into(), fence(epoch, "", 0));
            let backend = rig.reconnect();
            assert_eq!(rig.is_ready(backend), is_used, "{reply}");
        }
    }
}

#[test]
fn the_copy_of_the_fence_is_found_among_any_number_of_users() {
    for (epoch, is_used) in [(1, true), (2, false)] {
        let mut rig = Rig::new(following());
        let backend = rig.reopen();
        let users = users(20_000, &[(FENCE_KEY, epoch, "two")]);
        for piece in format!("+OK\r\n+OK\r\n+OK\r\n{users}$-1\r\n").as_bytes().chunks(999) {
            rig.engine.on_backend_bytes(backend, piece);
        }
        let why = &rig.engine.core.backends[backend].last_error;
        assert_eq!((rig.is_ready(backend), why.contains("epoch 2")), (is_used, !is_used), "{why}");
    }
}

#[test]
fn a_password_that_a_server_repeats_does_not_reach_clients() {
    let mut settings = settings();
    settings.product_auth = "secret".into();
    let mut rig = Rig::new(settings);
    let backend = rig.reopen();
    let echo = b"-ERR unknown command 'AUTH', with args beginning with: 'secret' \r\n";
    rig.engine.on_backend_bytes(backend, echo);
    let refusal = rig.refusal();
    assert!(refusal.contains("'AUTH'") && !refusal.contains("secret"), "{refusal}");
}
