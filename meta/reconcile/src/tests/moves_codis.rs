//! Moves from Codis's own servers, and between them.

use codis_state::placement::Placement;
use codis_testbed::{CodisServer, Redis, Value, sized};

use super::contents::{Contents, contents, difference};
use super::fixture::{Meta, redis, until};
use super::moves_fixture::{at_rest, queue};
use crate::moves::weigh;
use codis_client::Dialer;

const SECRET: &str = "secret";

/// Makes every kind of key that such an old server can hold, in two databases; ARGV[1] of each.
const MAKE: &str = "
redis.replicate_commands()
for _, database in ipairs({ '3', '0' }) do
  redis.call('SELECT', database)
  for i = 1, tonumber(ARGV[1]) do
    redis.call('SET', 'string ' .. i, string.rep('v', 100))
    redis.call('SET', 'tagged {' .. i % 7 .. '}' .. i, i)
    redis.call('SET', 'passing ' .. i, i, 'PX', 3000000)
    redis.call('RPUSH', 'list ' .. i, 'a', 'b', i)
    redis.call('SADD', 'numbers ' .. i, i, 2 * i, -7)
    redis.call('SADD', 'set ' .. i, 'x', 'y', i)
    redis.call('HMSET', 'hash ' .. i, 'f', i, 'g', '')
    redis.call('ZADD', 'zset ' .. i, i / 7, 'm', '-inf', 'n')
  end
end
for i = 1, 5000 do
  redis.call('RPUSH', 'big list', 'element ' .. i)
  redis.call('SADD', 'big set', 'member ' .. i)
  redis.call('HSET', 'big hash', 'field ' .. i, 'value ' .. i)
  redis.call('ZADD', 'big zset', i / 7, 'member ' .. i)
end
redis.call('SET', 'big string', string.rep('0123456789', 20000))
redis.call('PEXPIRE', 'big hash', 3000000)
return redis.status_reply('OK')";

fn make(server: &CodisServer, count: u32) -> Contents {
    let made = server.client().call(&["EVAL", MAKE, "0", &count.to_string()]);
    assert_eq!(made, Value::ok());
    contents(server.inside())
}

/// A member with group 1, which has all slots, on `from`, and group 2 on `to`. Keys soon count as
/// big.
async fn meta_of(from: &str, to: &[&str]) -> Meta {
    let meta = Meta::with_group(&[from]).await;
    meta.group(2, to).await;
    meta.set("migration_parallel_slots", "1024").await;
    meta.set("migration_big_bytes", "64kb").await;
    meta
}

async fn failure(meta: &Meta) -> String {
    let actions = meta.state().await.slots.into_iter().filter_map(|slot| slot.action);
    actions.map(|action| action.failure).find(|failure| !failure.is_empty()).unwrap_or_default()
}

/// Checks that all keys have moved unchanged.
fn assert_moved(before: &Contents, from: &Redis, to: &Redis) {
    assert_eq!(difference(before, &contents(to)), [""; 0]);
    assert_eq!(contents(from), Contents::new());
    for key in ["passing 1", "big hash"] {
        let left = to.client().call(&["PTTL", key]).integer();
        assert!(left > 2_000_000 && left <= 3_000_000, "{key}: {left}");
    }
    assert_eq!(to.client().call(&["PTTL", "big list"]), Value::Integer(-1));
}

#[tokio::test(flavor = "multi_thread")]
async fn keys_of_every_kind_move_from_a_codis_server_to_a_current_one() {
    for password in ["", SECRET] {
        let from = CodisServer::start_with_password(password);
        let to = match password {
            "" => redis(),
            password => Redis::start_with_password(password),
        };
        let before = make(&from, sized(10, 100));
        let meta = meta_of(&from.address(), &[&to.address()]).await;
        queue(&meta, 0, 1023, 2).await;
        let _drive = meta.drive(password);
        at_rest(&meta).await;
        assert_moved(&before, from.inside(), &to);
    }
}

#[tokio::test(flavor = "multi_thread")]
#[ignore = "runs in make test-full"]
async fn keys_move_there_and_back_between_servers_of_codis() {
    for password in [SECRET, ""].into_iter().take(sized(1, 2)) {
        let [from, to] = [(); 2].map(|()| CodisServer::start_with_password(password));
        let made = make(&from, sized(10, 100));
        let meta = meta_of(&from.address(), &[&to.address()]).await;
        let _drive = meta.drive(password);
        queue(&meta, 0, 1023, 2).await;
        at_rest(&meta).await;
        assert_moved(&made, from.inside(), to.inside());
        queue(&meta, 0, 1023, 1).await;
        at_rest(&meta).await;
        assert_moved(&made, to.inside(), from.inside());
    }
}

#[tokio::test(flavor = "multi_thread")]
async fn a_codis_server_gets_no_keys_from_a_newer_server_and_the_reason_is_reported() {
    let (from, to) = (redis(), CodisServer::start());
    assert_eq!(from.client().run("SET k v"), Value::ok());
    let before = contents(&from);
    let meta = meta_of(&from.address(), &[&to.address()]).await;
    queue(&meta, 0, 1023, 2).await;
    let _drive = meta.drive("");
    until("it is told", async || failure(&meta).await.contains("older release")).await;
    let why = failure(&meta).await;
    assert!(why.starts_with(&to.address()) && why.contains(&from.address()), "{why}");
    // No client was held up for it.
    let state = meta.state().await;
    let pending = |action: &codis_proto::meta::v1::SlotAction| {
        matches!(action.phase, Some(codis_proto::meta::v1::slot_action::Phase::Pending(_)))
    };
    assert!(state.slots.iter().all(|slot| slot.action.as_ref().is_some_and(pending)));
    assert_eq!((contents(&from), contents(to.inside())), (before, Contents::new()));
}

#[tokio::test(flavor = "multi_thread")]
async fn a_server_that_does_not_measure_keys_is_weighed_by_their_first_elements() {
    let server = CodisServer::start();
    let before = make(&server, 50);
    let net = Dialer::default();
    let weights = weigh(&net, &Placement::default(), (&server.address(), ""), u64::MAX)
        .await
        .expect("it is weighed");
    let keys: u64 = weights.iter().map(|weight| weight.keys).sum();
    assert_eq!(keys, before.len() as u64);
    let slot = |key: &str| &weights[crc32fast::hash(key.as_bytes()) as usize % 1024];
    assert!((200_000..210_000).contains(&slot("big string").bytes), "{:?}", slot("big string"));
    // 5000 fields of about 20 bytes, and the overhead of an old server for each.
    let bytes = slot("big hash").bytes;
    assert!((300_000..1_000_000).contains(&bytes), "{bytes}");
}
