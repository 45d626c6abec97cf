//! Scripts of sessions with restricted users.

use super::*;
use crate::users::Users;

const SCRIPT: &str = "EVAL return(1) 1 app:1";

impl Rig {
    /// The connection that is logged in as the session's user.
    fn acting(&self) -> BackendId {
        let mut all = self.engine.core.backends.iter();
        all.find(|(_, backend)| backend.user != 0).expect("there is one").0
    }
}

#[test]
fn the_first_script_moves_a_restricted_session_to_connections_of_its_user() {
    let mut rig = Rig::of_user("+@all");
    let shared = rig.backend("a:1", 0);
    rig.run("GET app:1");
    rig.run(SCRIPT);
    assert_eq!(rig.words(shared), "*2 $3 GET $5 app:1 ");
    rig.says(shared, "$-1\r\n");
    rig.turn();
    let acting = rig.acting();
    assert_eq!(rig.words(acting), "*4 $4 EVAL $9 return(1) $1 1 $5 app:1 ");
    rig.run("GET app:1");
    assert_eq!(rig.words(acting), "*2 $3 GET $5 app:1 ", "nothing overtakes the script");
    rig.answer();
    // Requests that the proxy sends for the session with its own permissions use its own
    // connections.
    rig.run("FLUSHALL");
    assert_eq!(rig.words(acting), "");
    rig.answer();
    rig.run("AUTH app secret");
    rig.run("GET app:1");
    assert_eq!(rig.words(shared), "*2 $3 GET $5 app:1 ");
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
    assert_eq!(rig.words(rig.acting()), "*4 $4 EVAL $9 return(1) $1 1 $5 app:1 ");
    rig.answer();
    rig.replies();
    let settings = Settings { users: Users::default(), ..rig.engine.core.settings.clone() };
    rig.engine.on_settings(settings);
    assert!(rig.turn().contains(&Effect::CloseClient { session: rig.session }), "it is gone");
}

#[test]
fn a_connection_that_watches_keys_under_old_rules_runs_no_more_scripts() {
    let mut rig = Rig::of_user("+@all");
    rig.run("WATCH app:1");
    let before = rig.acting();
    rig.answer();
    rig.replies();
    let users = Rig::of_user("+@all -get").engine.core.settings.users.clone();
    rig.engine.on_settings(Settings { users, ..rig.engine.core.settings.clone() });
    rig.turn();
    for request in ["MULTI", SCRIPT, "EXEC"] {
        rig.run(request);
    }
    assert_eq!(rig.replies(), "+OK\r\n+QUEUED\r\n*-1\r\n");
    assert!(!rig.engine.core.backends.contains(before));
    rig.run("WATCH app:1");
    assert_eq!(rig.words(rig.acting()), "*2 $5 WATCH $5 app:1 ");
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
fn a_transaction_with_the_permissions_of_its_user_can_only_end_with_a_flush() {
    for acts_before in [false, true] {
        let mut rig = Rig::of_user("+@all");
        if acts_before {
            rig.run(SCRIPT);
            rig.answer();
            rig.replies();
        }
        for line in ["MULTI", "FLUSHDB", SCRIPT, "EXEC"] {
            rig.run(line);
        }
        let why = "FLUSHDB must be the last command for a restricted user with scripts.\r\n";
        let replies = rig.replies();
        assert!(replies.ends_with(why) && replies.contains("-EXECABORT "), "{replies}");
        for line in ["MULTI", SCRIPT, "FLUSHDB", "EXEC"] {
            rig.run(line);
        }
        let acting = rig.acting();
        assert!(rig.words(acting).ends_with("*1 $4 EXEC "), "{acts_before}");
    }
}
