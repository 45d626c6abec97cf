//! Commands that only the servers know. They are checked like all others.

use super::several::two_servers;
use super::*;

/// SHA-256 of `secret`.
const HASH: &str = "2bb80d537b1da3e38bd30361aa855686bde0eacd7162fef6a25fe97bf527a25b";

impl Rig {
    /// A server, and a session whose user may run these commands on keys that begin with `app:`.
    pub(super) fn of_user(commands: &str) -> Self {
        let text = format!(
            "[[users]]\nname = \"app\"\npasswords = [\"{HASH}\"]\ncommands = \"{commands}\"\nkeys \
             = [\"app:*\"]"
        );
        let loaded = crate::config::parse(&text, "proxy.toml").expect("a valid file");
        let users = Settings::new(&loaded.config, "token").users;
        let mut rig = Self::new(Settings { users, ..settings() });
        rig.run("AUTH app secret");
        assert_eq!(rig.replies(), "+OK\r\n");
        rig
    }

    /// Makes the session use a command with one key, which the server then describes.
    fn learns(&mut self, line: &str, flag: &str) {
        let name = line.split(' ').next().expect("a name").to_lowercase();
        self.run(line);
        let shared = self.backend("a:1", 0);
        assert_eq!(self.words(shared), format!("*3 $7 COMMAND $4 INFO ${} {name} ", name.len()));
        let told = format!(
            "*1\r\n*6\r\n${}\r\n{name}\r\n:-2\r\n*1\r\n+{flag}\r\n:1\r\n:1\r\n:1\r\n",
            name.len()
        );
        self.says(shared, &told);
        self.turn();
    }
}

#[test]
fn a_command_that_only_servers_know_obeys_the_rules_of_the_sessions_user() {
    let mut rig = Rig::of_user("+get +kind.set");
    let shared = rig.backend("a:1", 0);
    rig.learns("KIND.DEL app:1", "write");
    let refused = "-NOPERM this user has no permissions to run the 'kind.del' command\r\n";
    assert_eq!(rig.replies(), refused);
    rig.learns("KIND.SET other 1", "write");
    assert!(
        rig.replies().starts_with("-NOPERM this user has no permissions to access one of the keys")
    );
    assert_eq!(rig.words(shared), "", "nothing has reached the server");
    rig.run("KIND.SET app:1 1");
    assert_eq!(rig.words(shared), "*3 $8 KIND.SET $5 app:1 $1 1 ");
}

#[test]
fn a_command_that_only_servers_know_waits_while_clients_are_paused_for_it() {
    let mut rig = Rig::new(settings());
    let shared = rig.backend("a:1", 0);
    rig.engine.pause_clients(500_000, false);
    rig.learns("KIND.SET k 1", "write");
    assert_eq!(rig.words(shared), "", "it writes");
    rig.engine.unpause_clients();
    rig.turn();
    assert_eq!(rig.words(shared), "*3 $8 KIND.SET $1 k $1 1 ");
}

#[test]
fn a_command_that_only_servers_know_is_queued_in_a_transaction() {
    let mut rig = Rig::new(settings());
    let shared = rig.backend("a:1", 0);
    rig.run("MULTI");
    rig.learns("KIND.SET k 1", "write");
    rig.run("KIND.SET l 1");
    rig.run("EXEC");
    assert!(rig.replies().ends_with("+QUEUED\r\n+QUEUED\r\n"));
    assert_eq!(rig.words(shared).matches("KIND.SET").count(), 2);
    rig.answer();
    rig.replies();
    rig.run("KIND.SET __codis_fence__ 1");
    assert_eq!(rig.replies(), "-ERR the key is reserved by codis\r\n");
}

#[test]
fn client_caching_also_applies_to_a_command_that_only_servers_know() {
    let mut rig = Rig::new(settings());
    rig.learns("KIND.GET k", "readonly");
    rig.answer();
    rig.run("HELLO 3");
    rig.run("CLIENT TRACKING ON OPTIN");
    rig.run("CLIENT CACHING YES");
    rig.run("KIND.GET k");
    let tracker = rig.tracker("a:1");
    assert_eq!(rig.words(tracker), "*3 $6 CLIENT $7 CACHING $3 YES *2 $8 KIND.GET $1 k ");
}

#[test]
fn an_option_of_a_newer_release_reaches_the_server() {
    let mut rig = Rig::new(settings());
    let backend = rig.backend("a:1", 0);
    rig.run("ZRANK k a WITHSCORE");
    assert_eq!(rig.words(backend), "*4 $5 ZRANK $1 k $1 a $9 WITHSCORE ");
}

#[test]
fn an_index_command_in_a_transaction_keeps_its_place_or_is_refused_if_there_are_several_groups() {
    for has_several in [false, true] {
        let mut rig = if has_several { two_servers() } else { Rig::new(settings()) };
        let shared = rig.backend("a:1", 0);
        rig.run("MULTI");
        rig.learns("FT.DROPINDEX names DD", "write");
        rig.run("SET l 1");
        rig.run("EXEC");
        let sent = rig.lines(shared);
        let refused = rig.replies().contains("-ERR 'ft.dropindex' is not supported by this proxy");
        assert_eq!(refused, has_several);
        match has_several {
            true => assert!(sent.is_empty(), "{sent:?}"),
            false => assert_eq!(sent, ["MULTI", "FT.DROPINDEX names DD", "SET l 1", "EXEC"]),
        }
    }
}

#[test]
fn an_error_from_a_server_does_not_make_a_command_unknown() {
    let mut rig = Rig::new(settings());
    let shared = rig.backend("a:1", 0);
    rig.run("MULTI");
    rig.run("KIND.SET k 1");
    assert!(rig.words(shared).starts_with("*3 $7 COMMAND $4 INFO "));
    rig.says(shared, "-BUSY a script runs\r\n");
    rig.turn();
    assert_eq!(rig.replies(), "+OK\r\n-BUSY a script runs\r\n");
    assert_eq!(rig.words(shared), "", "a busy server is not asked again at once");
    rig.run("EXEC");
    assert!(rig.replies().starts_with("-EXECABORT "));
    rig.to(200_000);
    rig.learns("KIND.SET k 1", "write");
    assert_eq!(rig.words(shared), "*3 $8 KIND.SET $1 k $1 1 ");
}

#[test]
fn the_relatives_of_mget_in_modules_are_split() {
    for (line, last, step, [at_a, at_b]) in [
        ("JSON.MGET x k y $.p", 1, 1, ["JSON.MGET x y $.p", "JSON.MGET k $.p"]),
        ("TS.MADD x 1 2 k 3 4 y 5 6", -1, 3, ["TS.MADD x 1 2 y 5 6", "TS.MADD k 3 4"]),
    ] {
        let mut rig = two_servers();
        rig.runs(&[line]);
        let (a, b) = (rig.backend("a:1", 0), rig.backend("b:1", 0));
        let told =
            format!("*1\r\n*6\r\n$1\r\nx\r\n:-3\r\n*1\r\n+module\r\n:1\r\n:{last}\r\n:{step}\r\n");
        for backend in [a, b] {
            assert!(rig.lines(backend)[0].starts_with("COMMAND INFO"));
        }
        rig.says(a, &told);
        rig.says(b, &told);
        rig.turn();
        assert_eq!([rig.lines(a), rig.lines(b)], [[at_a], [at_b]]);
        rig.says(a, "*2\r\n:1\r\n-ERR no\r\n");
        rig.says(b, "*1\r\n:2\r\n");
        assert_eq!(rig.replies(), "*3\r\n:1\r\n:2\r\n-ERR no\r\n");
    }
}
