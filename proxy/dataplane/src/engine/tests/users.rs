//! The users of the topology, and their limits.

use super::*;
use crate::stats::UserMetrics;
use crate::users::CentralUsers;
use codis_proto::link::v1::{Shares, UserShare};
use codis_proto::meta::v1 as pb;

const SECOND_US: u64 = 1_000_000;

pub(super) fn user(name: &str, rules: &str) -> pb::UserEdit {
    let rules = rules.split(' ').map(str::to_owned).collect();
    pb::UserEdit { name: name.into(), rules, ..Default::default() }
}

pub(super) fn shop() -> pb::UserEdit {
    user("shop", "on nopass ~* &* +@all")
}

pub(super) fn shop_with_rate(requests: u64) -> pb::UserEdit {
    pb::UserEdit { requests_per_second: Some(requests), ..shop() }
}

fn topology(epoch: u64, master: &str, users: &[pb::UserEdit]) -> Arc<Topology> {
    let stored = |edit: &pb::UserEdit| {
        let user = codis_state::users::edited(pb::User::default(), edit, &|_, _| Ok(()));
        (edit.name.clone(), user.expect("the rules are valid"))
    };
    let users = pb::Topology { users: users.iter().map(stored).collect(), ..Default::default() };
    let without = Arc::unwrap_or_clone(one_group(epoch, master, &[]));
    Arc::new(Topology { users: CentralUsers::of(&users), ..without })
}

impl Rig {
    /// A session that is logged in as the user `shop`.
    pub(super) fn of_shop(shop: pb::UserEdit) -> Self {
        let mut rig = Self::new(Settings { shards: 1, ..settings() });
        rig.has_users(&[shop]);
        rig.run("AUTH shop any");
        assert_eq!(rig.replies(), "+OK\r\n");
        rig
    }

    pub(super) fn has_users(&mut self, users: &[pb::UserEdit]) {
        self.epoch += 1;
        self.engine.on_topology(&topology(self.epoch, "a:1", users));
        self.turn();
    }

    /// How many requests of each session are served in this time, if each gets this reply.
    fn served<const N: usize>(
        &mut self,
        sessions: [SessionId; N],
        (us, reply): (u64, &str),
    ) -> [usize; N] {
        let (backend, start_us) = (self.backend("a:1", 0), self.engine.core.now_us);
        let mut counts = [0; N];
        for now_us in (start_us..=start_us + us).step_by(10_000) {
            self.to(now_us);
            loop {
                self.turn();
                let count = requests(&self.sent(backend)).len();
                self.says(backend, &reply.repeat(count));
                for (session, count) in sessions.iter().zip(&mut counts) {
                    self.session = *session;
                    let replies = self.replies();
                    // A limit on bytes may divide a reply.
                    assert!(reply.repeat(replies.len() / reply.len() + 2).contains(&replies));
                    *count += replies.matches('$').count();
                }
                if count == 0 {
                    break;
                }
            }
        }
        counts
    }

    fn usage(&self, name: &str) -> UserMetrics {
        self.engine.stats().users.get(name).copied().unwrap_or_default()
    }
}

#[test]
fn nobody_gets_in_before_the_users_are_known() {
    let mut rig = Rig::new(settings());
    rig.engine = Engine::new(Settings { follows_group: true, ..settings() }, 0, 0, 1);
    rig.session = rig.engine.on_client_open(1, None);
    for line in ["GET k", "PING", "AUTH any", "AUTH shop any", "HELLO 3", "HELLO 3 AUTH shop any"] {
        rig.run(line);
        assert!(rig.replies().starts_with("-LOADING "), "{line}");
    }
    rig.has_users(&[user("default", "off"), shop()]);
    rig.run("PING");
    assert!(rig.replies().starts_with("-NOAUTH "));
    rig.run("AUTH shop any");
    assert_eq!(rig.replies(), "+OK\r\n");
}

#[test]
fn an_open_session_follows_its_users_rules_and_ends_with_it() {
    let mut rig = Rig::of_shop(shop());
    rig.has_users(&[user("shop", "on nopass +@all -echo")]);
    rig.run("ECHO a");
    assert!(rig.replies().starts_with("-NOPERM "));
    assert_eq!(rig.usage("shop").refusals, 1);
    rig.has_users(&[user("next", "on nopass +@all")]);
    assert!(!rig.engine.core.is_open(rig.session));
    assert_eq!(rig.usage("next"), UserMetrics::default());
}

#[test]
fn a_revoked_login_ends_open_sessions_only_if_the_proxy_has_heard_of_it_late() {
    for is_cut_off in [false, true] {
        let mut rig = Rig::of_shop(shop());
        rig.engine.on_cut_off(is_cut_off);
        rig.has_users(&[user("shop", "on nopass +ping")]);
        assert!(rig.engine.core.is_open(rig.session));
        rig.has_users(&[user("shop", "on +ping")]);
        assert_eq!(rig.engine.core.is_open(rig.session), !is_cut_off);
    }
}

#[test]
fn sessions_over_a_limit_take_turns_and_get_no_errors() {
    let mut rig = Rig::of_shop(shop_with_rate(100));
    rig.ask(&GET.repeat(600));
    let first = rig.next_client();
    rig.run("AUTH shop any");
    assert_eq!(rig.replies(), "+OK\r\n");
    rig.ask(&GET.repeat(600));
    let sessions = [first, rig.session];
    let burst: usize = rig.served(sessions, (0, "$-1\r\n")).iter().sum();
    assert!((98..=102).contains(&burst), "the requests of one second: {burst}");
    let counts = rig.served(sessions, (2 * SECOND_US, "$-1\r\n"));
    assert!(counts.iter().all(|count| (95..=105).contains(count)), "{counts:?}");
    assert!(rig.usage("shop").held_us > 3 * SECOND_US);

    let share = UserShare { requests: 0.2, bytes: 0.2, connections: 0 };
    rig.engine.on_shares(&Shares { users: [("shop".into(), share)].into() });
    let shared: usize = rig.served(sessions, (2 * SECOND_US, "$-1\r\n")).iter().sum();
    assert!((38..=42).contains(&shared), "{shared}");

    rig.has_users(&[shop()]);
    let rest: usize = rig.served(sessions, (SECOND_US, "$-1\r\n")).iter().sum();
    assert_eq!(burst + counts[0] + counts[1] + shared + rest, 1200);
    assert_eq!((rig.usage("shop").requests, rig.usage("shop").connections), (1202, 2));
}

#[test]
fn replies_count_against_a_limit_on_bytes() {
    let mut rig = Rig::of_shop(pb::UserEdit { bytes_per_second: Some(400_000), ..shop() });
    rig.ask(&GET.repeat(1000));
    let (reply, sessions) = (bulk(&"v".repeat(20_000)), [rig.session]);
    let mut second = || {
        rig.engine.demand();
        rig.served(sessions, (SECOND_US, &reply))[0]
    };
    let counts: Vec<usize> = (0..8).map(|_| second()).collect();
    assert!((170..=190).contains(&counts.iter().sum::<usize>()), "{counts:?}");
    assert!(counts[4..].iter().all(|count| (18..=22).contains(count)), "{counts:?}");
}

#[test]
fn a_burst_of_bytes_delays_only_its_own_session() {
    let value = "v".repeat(500_000);
    for (line, reply) in [("GET k".to_owned(), bulk(&value)), (format!("SET k {value}"), bulk(""))]
    {
        let mut rig = Rig::of_shop(pb::UserEdit { bytes_per_second: Some(100_000), ..shop() });
        let backend = rig.backend("a:1", 0);
        rig.runs(&[&line]);
        let (burst, other) = (rig.next_client(), rig.session);
        rig.run("AUTH shop any");
        let (mut received, mut answers) = (0, 0);
        while received < reply.len() {
            rig.to(rig.engine.core.now_us + 5_000);
            rig.turn();
            if !rig.sent(backend).is_empty() {
                rig.says(backend, &reply);
            }
            rig.session = burst;
            received += rig.replies().len();
            rig.session = other;
            if !rig.replies().is_empty() {
                answers += 1;
                rig.run("PING");
            }
        }
        assert!((4..5).contains(&(rig.engine.core.now_us / SECOND_US)), "{}", &line[..3]);
        assert!(answers > 200, "{answers}");
    }
}

#[test]
fn large_writes_over_a_limit_run_one_after_another() {
    let mut rig = Rig::of_shop(pb::UserEdit { bytes_per_second: Some(200_000), ..shop() });
    for _ in 0..12 {
        rig.next_client();
        rig.runs(&["AUTH shop any", &format!("SET k {}", "v".repeat(99_000))]);
    }
    let backend = rig.backend("a:1", 0);
    let counts = Vec::from_iter((0..=5).map(|second| {
        rig.to(second * SECOND_US);
        let count = requests(&rig.sent(backend)).len();
        rig.says(backend, &"+OK\r\n".repeat(count));
        count
    }));
    assert!(counts.iter().all(|count| (1..=3).contains(count)), "{counts:?}");
}

#[test]
fn a_held_session_delays_neither_a_barrier_nor_another_user() {
    let mut rig = Rig::of_shop(shop_with_rate(1));
    rig.ask(&GET.repeat(100));
    rig.answer();
    rig.next_client();
    rig.ask(&GET.repeat(100));
    assert_eq!(rig.served([rig.session], (0, "$-1\r\n")), [100]);
    rig.engine.on_topology(&topology(9, "b:1", &[shop_with_rate(1)]));
    assert_eq!(rig.settled(), [9]);
}

#[test]
fn a_login_does_not_wait_for_the_limits_of_the_default_user() {
    let default = pb::UserEdit { name: "default".into(), ..shop_with_rate(1) };
    let mut rig = Rig::new(Settings { shards: 1, ..settings() });
    rig.has_users(&[default, shop()]);
    rig.ask(&GET.repeat(100));
    rig.answer();
    rig.replies();
    let held = rig.session;
    for _ in 0..10 {
        rig.next_client();
        rig.ask("*3 $4 AUTH $4 shop $1 x *1 $4 PING *1 $4 PING ");
        rig.turn();
        assert_eq!(rig.replies(), "+OK\r\n+PONG\r\n+PONG\r\n");
    }
    assert_eq!(rig.served([held], (5 * SECOND_US / 2, "$-1\r\n")), [3], "nor do they use them up");
}

#[test]
fn a_connection_over_the_limit_waits_a_second_for_a_free_place() {
    let mut rig = Rig::of_shop(pb::UserEdit { connections: Some(1), ..shop() });
    let first = rig.next_client();
    rig.run("AUTH shop any");
    assert_eq!(rig.replies(), "");
    rig.engine.on_client_closed(first);
    rig.turn();
    assert_eq!(rig.replies(), "+OK\r\n");

    rig.next_client();
    rig.run("HELLO 3 AUTH shop any");
    rig.to(SECOND_US + 1);
    let refusal = "-ERR max number of clients reached: user 'shop' may have 1 connection\r\n";
    assert_eq!(rig.replies(), refusal);
    assert_eq!((rig.usage("shop").connections, rig.usage("shop").refusals), (1, 1));
}
