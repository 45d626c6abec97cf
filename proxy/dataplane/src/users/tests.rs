use super::commands::CommandSet;
use super::*;
use crate::command::{self, ids, resolve};
use crate::resp::Span;
use codis_service::config::{Setting, Written};

fn users(text: &str) -> Result<Users, String> {
    let loaded = crate::config::parse(text, "proxy.toml").map_err(|error| error.to_string())?;
    Ok(loaded.config.users)
}

fn denied(user: &User, request: &str) -> Option<String> {
    let mut start = 0;
    let spans: Vec<Span> = request
        .split(' ')
        .map(|word| {
            let span = Span { start, len: word.len() as u32 };
            start += span.len + 1;
            span
        })
        .collect();
    let request = Request::new(request.as_bytes(), &spans);
    let id = resolve(&request).expect("a valid call");
    user.check(id, &request).err().map(|denied| denied.dry())
}

const APP: &str = r#"
    [[users]]
    name = "app"
    passwords = ["2bb80d537b1da3e38bd30361aa855686bde0eacd7162fef6a25fe97bf527a25b"]
    commands = "+@read +@write -del +client|id +select +publish +psubscribe +spublish +ssubscribe"
    keys = ["app:*", "%R~shared:*"]
    channels = ["news:*"]
"#;

#[test]
fn a_user_may_do_what_its_rules_say_and_nothing_else() {
    let users = users(APP).expect("valid");
    let app = users.get(users.find(b"app").expect("it is there"));
    for allowed in [
        "GET app:1",
        "SET app:1 x",
        "GET shared:1",
        "MGET app:1 shared:2",
        "SORT app:1 STORE app:2",
        "SORT app:1 BY nosort",
        "CLIENT ID",
        "SELECT 1",
        "PUBLISH news:today x",
        "PSUBSCRIBE news:*",
        "SPUBLISH news:today x",
        "SSUBSCRIBE news:today news:x",
        "QUIT",
        "AUTH x",
    ] {
        assert_eq!(denied(app, allowed), None, "{allowed}");
    }
    for (forbidden, what) in [
        ("GET foo", "access the 'foo' key"),
        ("GET APP:1", "access the 'APP:1' key"),
        ("DEL app:1", "run the 'del' command"),
        ("SET shared:1 x", "access the 'shared:1' key"),
        ("MSET app:1 x foo y", "access the 'foo' key"),
        ("SORT app:1 STORE foo", "access the 'foo' key"),
        ("SORT app:1 BY {app:1}w_*", "read all keys, which BY of SORT needs"),
        ("SORT_RO app:1 BY nosort GET {app:1}w_*", "read all keys, which GET of SORT needs"),
        ("CLIENT LIST", "run the 'client|list' command"),
        ("PUBLISH other x", "access the 'other' channel"),
        ("PSUBSCRIBE n*", "access the 'n*' channel"),
        ("SPUBLISH app:1 x", "access the 'app:1' channel"),
        ("SSUBSCRIBE news:x app:1", "access the 'app:1' channel"),
        ("SUBSCRIBE news:x", "run the 'subscribe' command"),
        ("BGSAVE", "run the 'bgsave' command"),
    ] {
        let words = format!("This user has no permissions to {what}");
        assert_eq!(denied(app, forbidden), Some(words), "{forbidden}");
    }
}

/// Learns a command from a server: it writes its only key, and belongs to this category.
fn learn(name: &str, category: &str) -> CommandId {
    let (name_len, category_len) = (name.len(), category.len());
    let reply = format!(
        "*1\r\n*7\r\n${name_len}\r\n{name}\r\n:-2\r\n*1\r\n+write\r\n:1\r\n:1\r\n:1\r\n*1\r\n${category_len}\r\n\
         {category}\r\n"
    );
    command::learn(name.as_bytes(), reply.as_bytes()).expect("a command")
}

#[test]
fn rules_can_name_commands_before_servers_have_described_them() {
    for (rules, allowed) in [
        ("+@read +@json -json.del +vadd", [true, false, false, true]),
        ("+@write", [false, false, true, true]),
        ("+@all -delex -@json", [false, false, false, true]),
        ("+get", [false; 4]),
    ] {
        let set = CommandSet::of(rules).expect("valid rules");
        let commands =
            [("json.set", "@json"), ("json.del", "@json"), ("delex", "@write"), ("vadd", "@write")];
        let may = commands.map(|(name, category)| set.has(learn(name, category)));
        assert_eq!(may, allowed, "{rules}");
    }
    assert!(!CommandSet::of("+@all -delex").expect("valid").is_all());
    assert!(CommandSet::of("-get +@all").expect("valid").is_all());
}

#[test]
fn categories_have_the_commands_of_new_servers_and_take_none_from_older_rules() {
    let may = |rules: &str, id| CommandSet::of(rules).expect("valid rules").has(id);
    assert!(may("+@array", ids::ARSET) && !may("+@array", ids::SET));
    assert!(may("+@read", ids::ARGET) && !may("+@read", ids::MSETEX));
    assert!(!may("+@all -delex", ids::DELEX) && !may("+@all -@dangerous", ids::TRIMSLOTS));
    assert!(may("+@all -@blocking", ids::WAIT) && !may("+@all -@blocking", ids::BLPOP));
}

#[test]
fn rules_mean_the_same_in_upper_and_lower_case() {
    for rules in ["+@ALL -GET", "ALLCOMMANDS", "+@Read -Get +CLIENT|ID", "+get NOCOMMANDS"] {
        let set = CommandSet::of(rules).expect("valid rules");
        assert_eq!(set, CommandSet::of(&rules.to_lowercase()).expect("valid rules"), "{rules}");
    }
    assert!(CommandSet::of("+@ALL").expect("valid").is_all());
}

#[test]
fn any_one_of_a_users_passwords_is_accepted() {
    let users = users(APP).expect("valid");
    let app = users.get(users.find(b"app").expect("it is there"));
    assert!(app.lets_in(b"secret"));
    assert!(!app.lets_in(b"secret "));
    assert!(!app.lets_in(b""));
    let off = self::users(&APP.replace("name =", "enabled = false\nname =")).expect("valid");
    assert!(!off.get(1).lets_in(b"secret"));
    let default = users.get(0);
    assert!(default.is_all_powerful() && default.needs_no_password() && default.lets_in(b"any"));
    let locked = users.with_default_password("hunter2");
    assert!(locked.get(0).lets_in(b"hunter2") && !locked.get(0).lets_in(b"any"));
}

#[test]
fn users_are_shown_as_redis_shows_them() {
    let users = users(APP).expect("valid");
    let lines: Vec<String> = users.iter().map(|user| user.line(&user.passwords())).collect();
    assert_eq!(
        lines,
        [
            "user default on nopass ~* &* +@all",
            "user app on #2bb80d537b1da3e38bd30361aa855686bde0eacd7162fef6a25fe97bf527a25b ~app:* \
             %R~shared:* resetchannels &news:* -@all +@read +@write -del +client|id +select \
             +publish +psubscribe +spublish +ssubscribe",
        ]
    );
}

#[test]
fn invalid_rules_are_refused_with_the_name_of_the_user() {
    for (change, what) in [
        (("name = \"app\"", "name = \"a b\""), "a word without spaces"),
        (("name = \"app\"", ""), "a user has no name"),
        (("[\"2bb8", "[\"x2bb8"), "user \"app\": passwords needs the SHA-256"),
        (("+@read", "+@"), "names no command"),
        (("+@read", "+get,set"), "names no command"),
        (("+@read", "@read"), "neither + nor -"),
        (("%R~", "%X~"), "patterns such as"),
        (("keys", "keyz"), "there is no key \"keyz\""),
        (("passwords", "no_password = false #"), "nobody can log in as it"),
    ] {
        let text = APP.replacen(change.0, change.1, 1);
        let error = users(&text).expect_err(&text);
        assert!(error.contains(what), "{error}");
    }
    let error = users(&APP.repeat(2)).expect_err("two of a name");
    assert!(error.contains("two users \"app\""), "{error}");
    let error = users("users = 1").expect_err("no list");
    assert!(error.contains("[[users]]"), "{error}");
}

#[test]
fn the_hashes_of_passwords_are_not_shown_with_the_settings() {
    let users = users(APP).expect("valid");
    assert!(users.is_secret());
    assert_eq!(users.written(), Written::List(Vec::new()));
}

#[test]
fn users_keep_their_places_when_they_are_read_again() {
    let named = |names: &[&str]| {
        let sections = names.iter().map(|name| APP.replace("\"app\"", &format!("\"{name}\"")));
        users(&sections.collect::<String>()).expect("valid")
    };
    let places = |users: &Users, names: &[&str]| {
        names.iter().map(|name| users.find(name.as_bytes())).collect::<Vec<_>>()
    };
    let first = named(&["a", "b"]);
    let second = named(&["c", "b"]).in_places_of(&first);
    assert_eq!(places(&second, &["default", "a", "b", "c"]), [Some(0), None, Some(2), Some(3)]);
    assert!(second.get(1).is_nobody() && second.find(b"").is_none());
    assert_eq!(second.iter().count(), 3);
    // New users take the place of a removed one.
    let third = named(&["d", "c"]).in_places_of(&second);
    assert_eq!(places(&third, &["d", "b", "c"]), [Some(1), None, Some(3)]);
}

#[test]
fn only_a_rule_with_its_own_name_allows_a_command_that_manages_users() {
    let may = |rules: &str| CommandSet::of(rules).expect("valid rules").has(ids::ACL_SETUSER);
    for rules in ["+@all", "+acl", "+@admin +@dangerous", "+acl|deluser", "+acl|setuser -@admin"] {
        assert!(!may(rules), "{rules}");
    }
    assert!(may("+@all +acl|setuser") && may("-@all +acl|setuser +@admin"));
    assert!(!User::all_powerful(DEFAULT).may_run(ids::ACL_SETUSER));
}
