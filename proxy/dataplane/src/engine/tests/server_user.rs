//! Scripts of sessions with restricted users.

use super::*;
use crate::users::Users;

const SCRIPT: &str = "EVAL return(1) 1 app:1";
const SENT: &str = "*4 $4 EVAL $9 return(1) $1 1 $5 app:1 ";

impl Rig {
    /// The connection that is logged in as the session's user.
    fn acting(&self) -> BackendId {
        let mut all = self.engine.core.backends.iter();
        all.find(|(_, backend)| backend.user != 0).expect("there is one").0
    }
}

#[test]
fn requests_follow_a_script_to_the_connection_of_its_user_only_while_it_is_in_flight() {
    let mut rig = Rig::of_user("+@all");
    let shared = rig.backend("a:1", 0);
    rig.run("GET app:1");
    rig.run(SCRIPT);
    assert_eq!(rig.words(shared), "*2 $3 GET $5 app:1 ");
    rig.says(shared, "$-1\r\n");
    rig.turn();
    let acting = rig.acting();
    assert_eq!(rig.words(acting), SENT);
    rig.run("GET app:1");
    rig.run("DBSIZE");
    assert_eq!(rig.words(acting), "*2 $3 GET $5 app:1 ", "it need not wait for the script");
    assert_eq!(rig.words(shared), "", "it needs the proxy's permissions, and overtakes nothing");
    rig.says(acting, "$-1\r\n$-1\r\n");
    rig.turn();
    assert!(rig.words(shared).contains("DBSIZE"));
    rig.answer();
    rig.run(SCRIPT);
    rig.answer();
    rig.run("GET app:1");
    assert_eq!(rig.words(shared), "*2 $3 GET $5 app:1 ");
}

#[test]
fn a_user_that_a_server_has_refused_is_tried_again_by_a_later_script() {
    let mut rig = Rig::of_user("+@all");
    rig.unknown = Some("codis:app:");
    rig.run(SCRIPT);
    assert!(rig.replies().starts_with("-ERR scripts of user 'app' cannot run"));
    rig.unknown = None;
    rig.to(2_000_000);
    rig.run(SCRIPT);
    assert_eq!(rig.words(rig.acting()), SENT);
}

#[test]
fn a_large_script_gets_a_dedicated_connection_that_sends_it_only_as_its_user() {
    let mut rig = Rig::of_user("+@all");
    rig.run(SCRIPT);
    rig.answer();
    rig.replies();
    let large = format!("{SCRIPT} {}", "x".repeat(1_000_000));
    rig.unknown = Some("codis:app:");
    rig.run(&large);
    let reply = rig.replies();
    assert!(reply.contains("it does not accept a user with the same limits"), "{reply}");
    rig.unknown = None;
    rig.run(&large);
    let own = rig.only_dedicated("a:1");
    assert!(rig.engine.core.backends[own].user != 0 && rig.words(own).starts_with("*5 $4 EVAL "));
}

#[test]
fn a_new_password_replaces_the_connections_of_users() {
    let mut rig = Rig::of_user("+@all");
    rig.run(SCRIPT);
    rig.answer();
    let before = rig.acting();
    let product_auth = "new".into();
    rig.engine.on_settings(Settings { product_auth, ..rig.engine.core.settings.clone() });
    rig.turn();
    assert!(!rig.engine.core.backends.contains(before));
}

#[test]
fn a_server_without_acl_users_runs_everything_except_scripts_of_restricted_users() {
    let mut rig = Rig::of_user("+@all");
    rig.unknown = Some("codis:app:");
    rig.run(SCRIPT);
    let reply = rig.replies();
    assert!(reply.starts_with("-ERR scripts of user 'app' cannot run on a:1: "), "{reply}");
    assert!(
        reply.ends_with("6.2 or newer and permission for ACL SETUSER (ERR unknown command)\r\n")
    );
    rig.run("GET app:1");
    rig.answer();
    assert_eq!(rig.replies(), "$-1\r\n");
    rig.run("MULTI");
    rig.run(SCRIPT);
    rig.run("EXEC");
    assert!(rig.replies().starts_with("+OK\r\n+QUEUED\r\n-ERR scripts of user 'app' cannot run"));
    let acting = rig.acting();
    assert_eq!(rig.words(acting), "", "no script has reached the server");
}

#[test]
fn changed_rules_apply_to_open_sessions() {
    let mut rig = Rig::of_user("+@all");
    rig.run(SCRIPT);
    rig.answer();
    rig.replies();
    let before = rig.acting();
    let again = |rig: &mut Rig, rules: &str| {
        let users = Rig::of_user(rules).engine.core.settings.users.clone();
        let settings = Settings { users, ..rig.engine.core.settings.clone() };
        rig.engine.on_settings(settings);
        rig.turn();
    };
    again(&mut rig, "+@all -get");
    rig.run("GET app:1");
    assert!(rig.replies().starts_with("-NOPERM "), "no longer allowed");
    rig.run(SCRIPT);
    assert!(
        !rig.engine.core.backends.contains(before),
        "the server knew the user by the old rules"
    );
    assert_eq!(rig.words(rig.acting()), SENT);
    rig.answer();
    rig.replies();
    let settings = Settings { users: Users::default(), ..rig.engine.core.settings.clone() };
    rig.engine.on_settings(settings);
    assert!(rig.turn().contains(&Effect::CloseClient { session: rig.session }), "it is gone");
}

#[test]
fn a_script_after_watch_runs_between_two_logins_under_the_present_rules() {
    let mut rig = Rig::of_user("+@all");
    rig.run("WATCH app:1");
    let watching = rig.only_dedicated("a:1");
    rig.answer();
    let users = Rig::of_user("+@all -get").engine.core.settings.users.clone();
    let user = users.get(1).at_servers("", false);
    rig.engine.on_settings(Settings { users, ..rig.engine.core.settings.clone() });
    rig.runs(&["MULTI", SCRIPT, "INCR app:1", "EXEC"]);
    rig.replies();
    let sent = Vec::from_iter(requests(&rig.sent(watching)).iter().map(|words| words.join(" ")));
    let enable = format!("ACL SETUSER {} on {}", user.name, user.password_rule());
    let login = format!("AUTH {} {}", user.name, user.password);
    let own = "AUTH default ";
    assert_eq!(sent, [own, "PING", "MULTI", &enable, &login, SCRIPT, own, "INCR app:1"]);
    rig.says(watching, &format!("+OK\r\n+PONG\r\n+OK\r\n{}", "+QUEUED\r\n".repeat(5)));
    rig.turn();
    assert_eq!(rig.words(watching), "*1 $4 EXEC ");
    rig.says(watching, "*5\r\n+OK\r\n+OK\r\n:1\r\n-WRONGPASS no\r\n:2\r\n");
    rig.turn();
    assert_eq!(rig.replies(), "*2\r\n:1\r\n:2\r\n");
    assert!(!rig.engine.core.backends.contains(watching), "it is still logged in as the user");
}

#[test]
fn a_wait_that_has_taken_an_element_returns_it_even_under_new_rules() {
    const FOUND: &str = "*2\r\n$5\r\napp:1\r\n$1\r\nv\r\n";
    let mut rig = Rig::of_user("+@all");
    rig.run("BLPOP app:1 0");
    let own = rig.only_dedicated("a:1");
    let users = Rig::of_user("+@all -blpop").engine.core.settings.users.clone();
    rig.engine.on_settings(Settings { users, ..rig.engine.core.settings.clone() });
    rig.says(own, FOUND);
    rig.turn();
    assert_eq!(rig.replies(), FOUND);
    rig.run("BLPOP app:1 0");
    assert!(rig.replies().starts_with("-NOPERM "));
}

#[test]
fn queued_commands_and_subscriptions_end_under_new_rules() {
    let user = |commands: &str, channel: &str| {
        let text = format!(
            "[[users]]\nname = \"default\"\nno_password = true\ncommands = \"{commands}\"\nkeys = [\"*\"]\n\
             channels = [\"{channel}\"]\n"
        );
        crate::config::parse(&text, "proxy.toml").expect("valid").config.users
    };
    let mut rig = Rig::new(Settings { users: user("+@all", "*"), ..settings() });
    let listener = rig.engine.on_client_open(2, None);
    rig.run("MULTI");
    rig.run("DEL a");
    let session = std::mem::replace(&mut rig.session, listener);
    rig.run("SUBSCRIBE pay");
    let users = user("+@all -del", "news:*");
    rig.engine.on_settings(Settings { users, ..rig.engine.core.settings.clone() });
    assert!(rig.turn().contains(&Effect::CloseClient { session: listener }));
    rig.session = session;
    rig.run("EXEC");
    let replies = rig.replies();
    assert!(replies.contains("NOPERM"), "{replies}");
    let shared = rig.backend("a:1", 0);
    assert_eq!(rig.words(shared), "");
}

#[test]
fn a_transaction_that_needs_only_the_permissions_of_its_user_takes_no_extra_round_trip() {
    let mut rig = Rig::of_user("+@all");
    rig.runs(&["MULTI", SCRIPT, "INCR app:1", "EXEC"]);
    let expected = format!("*1 $5 MULTI {SENT}*2 $4 INCR $5 app:1 *1 $4 EXEC ");
    assert_eq!(rig.words(rig.acting()), expected);
}
