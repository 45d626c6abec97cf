//! The clients of each shape. redis-benchmark plays most of them.

use crate::list::{LIST_ELEMENTS, Load, Shape};
use codis_bench::{Bench, Contender};
use codis_testbed::{Client, Value, encode};
use std::time::Duration;

/// A key that redis-benchmark chooses at random.
const ANY_KEY: &str = "key:__rand_int__";

/// How long a proxy may leave a request unanswered before it counts as not supported.
const PATIENCE: Duration = Duration::from_secs(5);

/// Writes the keys that a shape reads. Each proxy places them in its own way.
pub(crate) fn fill(shape: &Shape, contender: &Contender) {
    let mut client = Client::connect(&contender.address);
    if let Some(auth) = contender.auth() {
        client.send(auth);
        assert_eq!(client.read(), Value::ok());
    }
    let value = "x".repeat(shape.value_bytes as usize);
    let keys: Vec<String> = (0..shape.keys).map(|key| format!("key:{key:012}")).collect();
    for keys in keys.chunks(16) {
        let sets = keys.iter().flat_map(|key| encode(&["SET", key, &value]));
        client.send(sets.collect::<Vec<u8>>());
        keys.iter().for_each(|_| assert_eq!(client.read(), Value::ok()));
    }
    let element = "x".repeat(32);
    client.call(&["DEL", "list"]);
    let pushed = client.call(&[&["RPUSH", "list"][..], &[&*element; LIST_ELEMENTS]].concat());
    assert_eq!(pushed, Value::Integer(LIST_ELEMENTS as i64));
}

/// Runs a shape once. Returns the contender's CPU time per request, in microseconds.
///
/// # Errors
/// What the contender did instead of serving it.
pub(crate) fn run(shape: &Shape, contender: &Contender, core: usize) -> Result<f64, String> {
    let last = (LIST_ELEMENTS - 1).to_string();
    let command = match shape.load {
        Load::Multi => return transactions(shape, contender),
        Load::Publish => return messages(shape, contender),
        Load::Get => vec!["-t", "get"],
        Load::Set => vec!["-t", "set"],
        Load::Connect => vec!["-k", "0", "-t", "get"],
        Load::Mget(keys) => [vec!["MGET"], vec![ANY_KEY; keys]].concat(),
        Load::Eval => vec!["EVAL", "return redis.call('get',KEYS[1])", "1", ANY_KEY],
        Load::Lrange => vec!["LRANGE", "list", "0", &last],
    };
    let tls: &[&str] = if shape.is_encrypted { &["--tls", "--insecure"] } else { &[] };
    let Shape { pipeline, requests, clients, value_bytes, keys, .. } = *shape;
    let args = &[tls, &command].concat();
    let bench = Bench { args, pipeline, requests, clients, value_bytes, keys, core };
    bench.run(contender).map(|sample| sample.cpu_us())
}

/// A client that expects certain replies.
struct Strict(Client);

impl Strict {
    fn connect(contender: &Contender) -> Result<Self, String> {
        let client = Client::try_connect_small(&contender.address).map_err(|it| it.to_string())?;
        client.set_patience(PATIENCE);
        let mut strict = Self(client);
        if let Some(auth) = contender.auth() {
            strict.send(&auth)?;
            strict.read()?;
        }
        Ok(strict)
    }

    fn send(&mut self, bytes: &[u8]) -> Result<(), String> {
        self.0.try_send(bytes).map_err(|error| error.to_string())
    }

    fn read(&mut self) -> Result<Value, String> {
        let reply = self.0.try_read().map_err(|error| error.to_string())?;
        reply.error().map(|text| text.to_string()).map_or(Ok(reply), Err)
    }

    fn read_array(&mut self, len: usize) -> Result<(), String> {
        match self.read()? {
            Value::Array(items) if items.len() == len => Ok(()),
            other => Err(format!("{other:?} in place of {len} elements")),
        }
    }
}

/// Repeats a round in which each client has one request.
fn cpu_us(
    shape: &Shape,
    contender: &Contender,
    mut round: impl FnMut() -> Result<(), String>,
) -> Result<f64, String> {
    let rounds = shape.requests.div_ceil(shape.clients.into());
    let (done, used) = contender.timed(|| (0..rounds).try_for_each(|_| round()));
    let requests = rounds * u64::from(shape.clients);
    done.map(|()| used.map_or(0.0, |used| used.total_ns as f64 / 1000.0 / requests as f64))
}

fn transactions(shape: &Shape, contender: &Contender) -> Result<f64, String> {
    let value = "x".repeat(shape.value_bytes as usize);
    let open = |number: u32| {
        let key = format!("multi:{number}");
        let commands: [&[&str]; 4] =
            [&["MULTI"], &["SET", &key, &value], &["GET", &key], &["EXEC"]];
        Ok((Strict::connect(contender)?, commands.map(encode).concat()))
    };
    let mut clients = (0..shape.clients).map(open).collect::<Result<Vec<_>, String>>()?;
    cpu_us(shape, contender, || {
        clients.iter_mut().try_for_each(|(client, request)| client.send(request))?;
        clients.iter_mut().try_for_each(|(client, _)| {
            (0..3).try_for_each(|_| client.read().map(drop))?;
            client.read_array(2)
        })
    })
}

fn messages(shape: &Shape, contender: &Contender) -> Result<f64, String> {
    let subscribe = |_| {
        let mut client = Strict::connect(contender)?;
        client.send(&encode(&["SUBSCRIBE", "news"]))?;
        client.read_array(3).map(|()| client)
    };
    let mut subscribers = (0..shape.clients).map(subscribe).collect::<Result<Vec<_>, _>>()?;
    let mut publisher = Strict::connect(contender)?;
    let publish = encode(&["PUBLISH", "news", &"x".repeat(shape.value_bytes as usize)]);
    cpu_us(shape, contender, || {
        publisher.send(&publish)?;
        publisher.read()?;
        subscribers.iter_mut().try_for_each(|subscriber| subscriber.read_array(3))
    })
}
