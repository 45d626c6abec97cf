//! Clients that run commands all the time, and check that no write is lost.

use crate::{Client, Value, encode, sized};
use std::io;
use std::sync::Arc;
use std::sync::atomic::{AtomicBool, AtomicU64, Ordering::SeqCst};
use std::thread::JoinHandle;
use std::time::Duration;

/// Running clients, each in its own thread with its own keys.
#[derive(Debug)]
pub struct Traffic {
    shared: Arc<Shared>,
    clients: Vec<JoinHandle<()>>,
}

/// How the clients' commands ended.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub struct Told {
    /// Commands that succeeded.
    pub done: u64,
    /// Commands that got an error.
    pub errors: u64,
}

/// The faults that clients tolerate.
#[derive(Debug, Clone, Copy, Default, PartialEq, Eq)]
enum Mishaps {
    #[default]
    None,
    /// Error replies.
    Errors,
    /// Error replies and lost connections. Clients reconnect.
    Losses,
}

#[derive(Debug, Default)]
struct Shared {
    stop: AtomicBool,
    /// The tolerated faults. A command that hits one may or may not have run.
    mishaps: Mishaps,
    done: AtomicU64,
    errors: AtomicU64,
}

impl Traffic {
    /// Starts clients that write, read, count and append. No error is tolerated.
    #[must_use]
    pub fn start(clients: Vec<(Client, Vec<String>)>) -> Self {
        Self::of_connected(clients, Mishaps::None)
    }

    /// Like [`Self::start`], but error replies are tolerated. Acknowledged writes must not be lost.
    #[must_use]
    pub fn start_that_may_fail(clients: Vec<(Client, Vec<String>)>) -> Self {
        Self::of_connected(clients, Mishaps::Errors)
    }

    /// Like [`Self::start_that_may_fail`], but lost connections are tolerated too. Each client has
    /// the address to connect to, and its keys.
    #[must_use]
    pub fn start_that_may_lose_connections(clients: Vec<(String, Vec<String>)>) -> Self {
        let unconnected = |(address, keys)| (address, None, keys);
        Self::with(clients.into_iter().map(unconnected).collect(), Mishaps::Losses)
    }

    fn of_connected(clients: Vec<(Client, Vec<String>)>, mishaps: Mishaps) -> Self {
        let connected = |(client, keys)| (String::new(), Some(client), keys);
        Self::with(clients.into_iter().map(connected).collect(), mishaps)
    }

    fn with(clients: Vec<(String, Option<Client>, Vec<String>)>, mishaps: Mishaps) -> Self {
        let shared = Arc::new(Shared { mishaps, ..Shared::default() });
        let start = |(address, client, keys): (String, Option<Client>, Vec<String>)| {
            let worker = Worker { address, client, shared: Arc::clone(&shared) };
            // It panics at once, so that a lost write shows even if the test fails before `stop`.
            std::thread::spawn(move || work(worker, keys).unwrap_or_else(|wrong| panic!("{wrong}")))
        };
        let clients = clients.into_iter().map(start).collect();
        Self { shared, clients }
    }

    /// How many commands have succeeded so far.
    #[must_use]
    pub fn answered(&self) -> u64 {
        self.shared.done.load(SeqCst)
    }

    /// Stops the clients.
    ///
    /// # Panics
    /// A client got a wrong reply, no reply, or an error that is not tolerated.
    pub fn stop(mut self) -> Told {
        self.shared.stop.store(true, SeqCst);
        for client in self.clients.drain(..) {
            client.join().unwrap_or_else(|panic| std::panic::resume_unwind(panic));
        }
        Told { done: self.shared.done.load(SeqCst), errors: self.shared.errors.load(SeqCst) }
    }
}

impl Drop for Traffic {
    /// Lets the clients of a failed test check their data, before its servers end.
    fn drop(&mut self) {
        self.shared.stop.store(true, SeqCst);
        self.clients.drain(..).for_each(|client| drop(client.join()));
    }
}

/// A number that only increases, as one client knows it.
#[derive(Debug, Default)]
struct Number {
    /// The lower bound: the largest value that was acknowledged or read.
    known: u64,
    /// The upper bound: the largest value that was sent.
    asked: u64,
}

/// What a client knows about the data under one key, and under further keys in the same slot.
#[derive(Debug, Default)]
struct Known {
    value: Number,
    count: Number,
    /// Two keys that are always written together.
    pair: Number,
    /// The elements that were sent; `true` for those that were acknowledged.
    list: Vec<bool>,
}

struct Worker {
    /// The address to reconnect to.
    address: String,
    client: Option<Client>,
    shared: Arc<Shared>,
}

/// Runs commands until told to stop. At the end, checks the data of every key.
fn work(mut worker: Worker, keys: Vec<String>) -> Result<(), String> {
    let mut keys: Vec<(String, Known)> =
        keys.into_iter().map(|key| (key, Known::default())).collect();
    let pause = Duration::from_millis(sized(40, 1));
    for at in (0..keys.len()).cycle() {
        if worker.shared.stop.load(SeqCst) {
            break;
        }
        let (key, known) = &mut keys[at];
        worker.set(key, &mut known.value)?;
        worker.get(key, &mut known.value)?;
        worker.increment(key, &mut known.count)?;
        worker.append(key, &mut known.list)?;
        worker.set_pair(key, &mut known.pair)?;
        worker.get_pair(key, &mut known.pair)?;
        // Leave some time for the other processes on the machine.
        std::thread::sleep(pause);
    }
    for (key, known) in &mut keys {
        worker.get(key, &mut known.value)?;
        worker.get_pair(key, &mut known.pair)?;
        worker.check_list(key, &known.list)?;
    }
    Ok(())
}

/// The maximum length of a list.
const LIST_MAX: usize = 1000;

impl Worker {
    fn set(&mut self, key: &str, number: &mut Number) -> Result<(), String> {
        number.asked += 1;
        let value = number.asked.to_string();
        self.is_ok(&["SET", key, &value])?.then(|| number.known = number.asked);
        Ok(())
    }

    fn get(&mut self, key: &str, number: &mut Number) -> Result<(), String> {
        let Some(answer) = self.ask(&["GET", key])? else { return Ok(()) };
        number.learn("GET", key, read_number(&answer), &answer)
    }

    fn increment(&mut self, key: &str, number: &mut Number) -> Result<(), String> {
        number.asked += 1;
        // The key in braces puts the counter into the same slot.
        let counter = format!("count:{{{key}}}");
        let before = number.known;
        let Some(answer) = self.ask(&["INCR", &counter])? else { return Ok(()) };
        let value = match &answer {
            Value::Integer(value) => u64::try_from(*value).ok().filter(|value| *value > before),
            _ => None,
        };
        number.learn("INCR", &counter, value, &answer)
    }

    fn append(&mut self, key: &str, list: &mut Vec<bool>) -> Result<(), String> {
        if list.len() == LIST_MAX {
            return Ok(());
        }
        let element = list.len().to_string();
        let answer = self.ask(&["RPUSH", &format!("list:{{{key}}}"), &element])?;
        list.push(answer.is_some());
        Ok(())
    }

    /// Checks that every acknowledged element is there, none is there twice, and they are in order.
    fn check_list(&mut self, key: &str, list: &[bool]) -> Result<(), String> {
        let name = format!("list:{{{key}}}");
        let Some(answer) = self.ask(&["LRANGE", &name, "0", "-1"])? else { return Ok(()) };
        let Value::Array(elements) = &answer else {
            return Err(format!("LRANGE {name} was answered with {answer:?}"));
        };
        let found: Vec<Option<u64>> = elements.iter().map(read_number).collect();
        let acknowledged = (0..).zip(list).filter(|(_, acknowledged)| **acknowledged);
        let missing: Vec<u64> = acknowledged
            .map(|(element, _)| element)
            .filter(|element| !found.contains(&Some(*element)))
            .collect();
        let in_order = found.windows(2).all(|pair| pair[0] < pair[1]);
        let asked = found.iter().all(|one| one.is_some_and(|one| one < list.len() as u64));
        if missing.is_empty() && in_order && asked {
            return Ok(());
        }
        Err(format!(
            "{name} lacks {missing:?}, in order: {in_order}, all asked for: {asked}: {found:?}"
        ))
    }

    fn set_pair(&mut self, key: &str, number: &mut Number) -> Result<(), String> {
        number.asked += 1;
        let value = number.asked.to_string();
        let [left, right] = pair_of(key);
        self.is_ok(&["MSET", &left, &value, &right, &value])?.then(|| number.known = number.asked);
        Ok(())
    }

    fn get_pair(&mut self, key: &str, number: &mut Number) -> Result<(), String> {
        let [left, right] = pair_of(key);
        let Some(answer) = self.ask(&["MGET", &left, &right])? else { return Ok(()) };
        let value = match &answer {
            Value::Array(pair) if pair.len() == 2 && pair[0] == pair[1] => read_number(&pair[0]),
            _ => None,
        };
        number.learn("MGET", &left, value, &answer)
    }

    /// Sends a command. Returns whether it succeeded; the reply must then be OK.
    fn is_ok(&mut self, args: &[&str]) -> Result<bool, String> {
        match self.ask(args)? {
            Some(answer) if answer == Value::ok() => Ok(true),
            Some(answer) => Err(format!("{args:?} was answered with {answer:?}")),
            None => Ok(false),
        }
    }

    /// Sends a command and returns the reply; `None` after a tolerated fault.
    fn ask(&mut self, args: &[&str]) -> Result<Option<Value>, String> {
        let answer = self.connected().and_then(|client| {
            client.try_send(encode(args))?;
            client.try_read()
        });
        let mishaps = self.shared.mishaps;
        match answer {
            Ok(Value::Error(_)) if mishaps != Mishaps::None => {}
            Ok(answer @ Value::Error(_)) => {
                return Err(format!("{args:?} was answered with {answer:?}"));
            }
            Ok(answer) => {
                self.shared.done.fetch_add(1, SeqCst);
                return Ok(Some(answer));
            }
            Err(_) if mishaps == Mishaps::Losses => {
                self.client = None;
                std::thread::sleep(Duration::from_millis(5));
            }
            Err(error) => return Err(format!("{args:?} was not answered: {error}")),
        }
        self.shared.errors.fetch_add(1, SeqCst);
        Ok(None)
    }

    fn connected(&mut self) -> io::Result<&mut Client> {
        match &mut self.client {
            Some(client) => Ok(client),
            none => Ok(none.insert(Client::try_connect(&*self.address)?)),
        }
    }
}

/// Two keys in the same slot as `key`.
fn pair_of(key: &str) -> [String; 2] {
    [format!("left:{{{key}}}"), format!("right:{{{key}}}")]
}

/// Parses a decimal number. A missing value counts as 0.
fn read_number(value: &Value) -> Option<u64> {
    match value {
        Value::NullBulk => Some(0),
        Value::Bulk(text) => std::str::from_utf8(text).ok().and_then(|text| text.parse().ok()),
        _ => None,
    }
}

impl Number {
    /// Updates the bounds with the value in a reply.
    fn learn(
        &mut self,
        what: &str,
        key: &str,
        value: Option<u64>,
        answer: &Value,
    ) -> Result<(), String> {
        match value.filter(|value| (self.known..=self.asked).contains(value)) {
            Some(value) => {
                self.known = value;
                Ok(())
            }
            None => Err(format!(
                "{what} {key} was answered with {answer:?}: {} was acknowledged, {} asked for",
                self.known, self.asked
            )),
        }
    }
}

#[cfg(test)]
mod tests {
    use super::Traffic;
    use crate::{Redis, eventually};

    #[test]
    fn traffic_with_correct_replies_passes() {
        let redis = Redis::start();
        let traffic = Traffic::start(vec![(redis.client(), vec!["a".to_owned()])]);
        eventually("commands are answered", || traffic.answered() > 10);
        let told = traffic.stop();
        assert!(told.done > 10 && told.errors == 0, "{told:?}");
    }

    #[test]
    #[should_panic(expected = "was answered with")]
    fn a_write_that_is_lost_is_noticed() {
        let redis = Redis::start();
        let traffic = Traffic::start(vec![(redis.client(), vec!["a".to_owned()])]);
        eventually("commands are answered", || traffic.answered() > 10);
        redis.client().run("FLUSHALL");
        eventually("the client has ended", || traffic.clients[0].is_finished());
        traffic.stop();
    }

    #[test]
    #[should_panic(expected = "was answered with")]
    fn an_error_is_noticed() {
        let redis = Redis::start_with_password("secret");
        let traffic =
            Traffic::start(vec![(crate::Client::connect(redis.address()), vec!["a".to_owned()])]);
        traffic.stop();
    }

    #[test]
    fn an_allowed_error_is_counted() {
        let redis = Redis::start_with_password("secret");
        let traffic = Traffic::start_that_may_fail(vec![(
            crate::Client::connect(redis.address()),
            vec!["a".to_owned()],
        )]);
        eventually("errors are counted", || traffic.shared.errors.load(super::SeqCst) > 10);
        assert_eq!(traffic.stop().done, 0);
    }
}
