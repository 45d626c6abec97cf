//! A real Redis and the product get the same random rules, and must allow the same requests.

use super::*;
use codis_testbed::{Redis, RedisOptions, first_seed, release_for, sized, split_words};
use fastrand::Rng;

const RULES: &str = "
    on off nopass resetpass >one >two <one reset clearselectors
    ~* allkeys resetkeys ~a* ~b? ~[ab]1 %R~a* %W~a* %R~b* %W~* %R~* %RW~c1 %r~c* ~
    &* allchannels resetchannels &n* &news &?
    +@all -@all allcommands nocommands +@read -@read +@write -@write +@string -@string +@keyspace
    -@keyspace +@dangerous -@dangerous +@fast -@slow +@pubsub -@pubsub +@connection -@admin +@list
    +@sortedset -@hash +@scripting -@transaction +@STREAM
    +get -get +GET +set -set +del -del +mset +copy -copy +rename +eval +publish -subscribe +lmove
    +client -client +client|id -client|id -client|kill +config|get -config|set +object|freq +select|1
    -select +select +get|a1";

const WRONG: &str = "
    yes +nothing -nothing +@nothing +config|nothing -select|1 +config|get|x +get| %X~a %R + ( ) @read";

const REQUESTS: &str = "
    GET K; SET K v; SET K v GET; GETDEL K; DEL K K; MSET K v K v; MGET K K; COPY K K; RENAME K K;
    LMOVE K K LEFT LEFT; LPUSH K v; LPOP K; LLEN K; BLPOP K K 0; HSET K f v; HGETALL K; EXISTS K;
    EXPIRE K 1; TTL K; INCR K; APPEND K v; ZUNIONSTORE K 2 K K; ZADD K 1 m; SINTERSTORE K K K;
    XADD K * f v; XREAD STREAMS K K 0 0; BITOP AND K K; BITFIELD K GET u8 0; PFCOUNT K; SORT K;
    SORT K STORE K; OBJECT FREQ K; OBJECT ENCODING K; EVAL x 1 K; EVAL_RO x 1 K; EVAL x 0; WATCH K;
    PUBLISH C m; SUBSCRIBE C C; PSUBSCRIBE C; SPUBLISH C m; UNSUBSCRIBE C; CLIENT ID; CLIENT KILL x;
    CONFIG GET x; CONFIG SET x y; SELECT 1; SELECT 2; FLUSHALL; KEYS *; SCAN 0; PING; MULTI; INFO";

fn any(rng: &mut Rng, words: &str) -> String {
    rng.choice(Vec::from_iter(words.split_whitespace())).expect("there are some").to_owned()
}

fn rules(rng: &mut Rng) -> Vec<String> {
    let rule = |_| match rng.u8(..40) {
        0 => vec![any(rng, WRONG)],
        1..4 => {
            let words =
                [any(rng, "~a* %R~* &* ~*"), any(rng, "+@all +@read +@write"), any(rng, RULES)];
            // A password is wrong here, and the hash of `>one)` would give another error.
            let selector = format!("({})", words.join(" ").replace(['<', '>'], ""));
            if rng.bool() { vec![selector] } else { split_words(&selector) }
        }
        _ => vec![any(rng, RULES)],
    };
    (0..6).flat_map(rule).collect()
}

fn request(rng: &mut Rng, template: &str) -> String {
    let word = |word| match word {
        "K" => any(rng, "a1 a22 b1 b22 c1"),
        "C" => any(rng, "news n* x other"),
        word => word.to_owned(),
    };
    Vec::from_iter(template.split_whitespace().map(word)).join(" ")
}

/// An error of ACL SETUSER, without the rule if that may have a password.
fn outcome(reply: &Value) -> Option<String> {
    let error = reply.error()?;
    let has_password = error.contains(['<', '>', '!', '#']);
    Some(if has_password { error.rsplit('\'').next()?.to_owned() } else { error })
}

#[test]
fn random_rules_allow_what_they_allow_in_redis() {
    let Some(program) = release_for("the rules of users", "redis-8.8") else { return };
    let redis =
        Redis::start_with(RedisOptions { program: Some(program), ..RedisOptions::default() });
    let mut bed = Bed::without_proxies();
    bed.proxies.push(Proxy::start(&bed.proxy_options().shards(1)));
    bed.admin.run("user set ops on nopass +acl +acl|setuser +acl|deluser");
    eventually("the proxy has it", || lets_in(&bed.proxies[0], "ops any"));
    let (mut real, mut ours) = (redis.client(), logged_in(&bed.proxies[0], "ops any"));
    let (mut allowed, mut refused) = (0, 0);
    for seed in first_seed()..first_seed() + sized(15, 600) {
        let (rng, mut history) = (&mut Rng::with_seed(seed), Vec::new());
        assert_eq!(ours.run("ACL DELUSER it"), real.run("ACL DELUSER it"));
        for _ in 0..4 {
            let change = [split_words("ACL SETUSER it"), rules(rng)].concat();
            history.push(change.join(" "));
            let context = format!("SEED={seed}: {history:#?}");
            assert_eq!(outcome(&ours.call(&change)), outcome(&real.call(&change)), "{context}");
            let line = |template| format!("ACL DRYRUN it {}", request(rng, template));
            let lines: Vec<String> = REQUESTS.split(';').map(line).collect();
            let lines: Vec<&str> = lines.iter().map(String::as_str).collect();
            let replies = ours.pipeline(&lines).into_iter().zip(real.pipeline(&lines));
            for (line, (ours, real)) in lines.iter().zip(replies) {
                let is_allowed = real == Value::ok();
                assert_eq!(
                    ours == Value::ok(),
                    is_allowed,
                    "{line}: {ours:?}, {real:?}; {context}"
                );
                *(if is_allowed { &mut allowed } else { &mut refused }) += 1;
            }
            for login in ["AUTH it one", "AUTH it two"] {
                assert_eq!(
                    bed.proxies[0].client().run(login),
                    redis.client().run(login),
                    "{context}"
                );
            }
        }
    }
    assert!(allowed * 10 > refused && refused * 10 > allowed, "{allowed} and {refused}");
}

#[test]
fn a_selector_that_older_servers_refuse_still_allows_the_requests_beside_a_script() {
    let bed = Bed::start(1);
    bed.admin.run("user set app on nopass ~a:* +@all (~b:* +get -delex)");
    let mut client = logged_in(&bed.proxies[0], "app any");
    let (script, get) = ("EVAL return(1) 1 a:{x}", "GET b:{x}");
    let replies = client.pipeline(&[script, get, "MULTI", script, get, "EXEC"]);
    let expected = [Value::Integer(1), Value::NullBulk];
    assert_eq!((&replies[..2], replies[5].items()), (&expected[..], &expected[..]));
}
