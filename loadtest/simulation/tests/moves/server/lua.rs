//! Runs the scripts that are sent to servers, with a real Lua interpreter.
//!
//! A script is a coroutine that yields at each `redis.call`. A MIGRATE in a script can therefore
//! take as long as its target needs.

use codis_simulation::reply::Reply;
use mlua::{Function, Lua, MultiValue, Thread, Value};
use std::collections::HashMap;

/// The environment of scripts, as in Redis.
const PRELUDE: &str = "
local yield, type = coroutine.yield, type
redis = {}
function redis.pcall(...) return yield(...) end
function redis.call(...)
  local answer = yield(...)
  -- Nobody catches it here, so that it ends the script.
  if type(answer) == 'table' and answer.err then yield('raise', answer.err) end
  return answer
end
function redis.error_reply(words) return { err = words } end
function redis.status_reply(words) return { ok = words } end
-- Not the real function: it only has to differ for different texts.
function redis.sha1hex(text)
  local sum = 0
  for place = 1, #text do sum = (sum * 31 + text:byte(place)) % 4294967291 end
  return string.format('%x', sum)
end
";

/// One interpreter for all servers of a run. Scripts share no state except their arguments.
pub(crate) struct Scripts {
    lua: Lua,
    known: HashMap<Vec<u8>, Function>,
}

/// A running script.
#[derive(Debug)]
pub(crate) struct Running(Thread);

/// The state of a script after a step.
pub(crate) enum Step {
    /// It calls a command.
    Calls(Vec<Vec<u8>>),
    Answers(Reply),
}

/// Unwraps a result of the interpreter. An error would be a bug in the test.
fn sound<T>(result: mlua::Result<T>) -> T {
    result.unwrap_or_else(|error| panic!("a script cannot be run: {error}"))
}

impl Scripts {
    pub(crate) fn new() -> Self {
        let lua = Lua::new();
        sound(lua.load(PRELUDE).exec());
        Self { lua, known: HashMap::new() }
    }

    fn strings(&self, parts: &[Vec<u8>]) -> mlua::Table {
        let strings = parts.iter().map(|part| sound(self.lua.create_string(part)));
        sound(self.lua.create_sequence_from(strings))
    }

    /// Starts a script, and runs it to its first call.
    pub(crate) fn begin(
        &mut self,
        text: &[u8],
        keys: &[Vec<u8>],
        args: &[Vec<u8>],
    ) -> (Running, Step) {
        if !self.known.contains_key(text) {
            let chunk = [b"local KEYS, ARGV = ... ", text].concat();
            let function = sound(self.lua.load(chunk).into_function());
            self.known.insert(text.to_vec(), function);
        }
        let thread = sound(self.lua.create_thread(self.known[text].clone()));
        let running = Running(thread);
        let step = self.resume(&running, (self.strings(keys), self.strings(args)));
        (running, step)
    }

    /// Continues with the reply to a call.
    pub(crate) fn go_on(&self, running: &Running, answer: &Reply) -> Step {
        self.resume(running, self.value(answer))
    }

    fn resume(&self, running: &Running, args: impl mlua::IntoLuaMulti) -> Step {
        match running.0.resume::<MultiValue>(args) {
            Ok(values) if running.0.is_resumable() => {
                let call: Vec<Vec<u8>> = values.iter().map(argument).collect();
                match call.as_slice() {
                    [raise, words] if raise == b"raise" => {
                        Step::Answers(Reply::Error(String::from_utf8_lossy(words).into_owned()))
                    }
                    _ => Step::Calls(call),
                }
            }
            Ok(values) => Step::Answers(values.front().map_or(Reply::Nil, reply)),
            Err(error) => panic!("a script fails: {error}"),
        }
    }

    fn value(&self, reply: &Reply) -> Value {
        let table = |key: &str, text: &str| {
            let table = sound(self.lua.create_table());
            sound(table.set(key, text));
            Value::Table(table)
        };
        match reply {
            Reply::Nil => Value::Boolean(false),
            Reply::Int(number) => Value::Number(*number as f64),
            Reply::Bulk(bytes) => Value::String(sound(self.lua.create_string(bytes))),
            Reply::Status(text) => table("ok", text),
            Reply::Error(text) => table("err", text),
            Reply::Array(items) | Reply::Map(items) | Reply::Push(items) => {
                let items = items.iter().map(|item| self.value(item));
                Value::Table(sound(self.lua.create_sequence_from(items)))
            }
        }
    }
}

fn argument(value: &Value) -> Vec<u8> {
    match value {
        Value::String(text) => text.as_bytes().to_vec(),
        Value::Integer(number) => number.to_string().into_bytes(),
        Value::Number(number) => number.to_string().into_bytes(),
        other => panic!("a script calls a command with {other:?}"),
    }
}

fn reply(value: &Value) -> Reply {
    match value {
        Value::Boolean(true) => Reply::Int(1),
        Value::Integer(number) => Reply::Int(*number),
        Value::Number(number) => Reply::Int(*number as i64),
        Value::String(text) => Reply::Bulk(text.as_bytes().to_vec()),
        Value::Table(table) => {
            let field = |name: &str| table.get::<Option<String>>(name).ok().flatten();
            if let Some(words) = field("err") {
                return Reply::Error(words);
            }
            if let Some(words) = field("ok") {
                return Reply::Status(words);
            }
            let items = table.sequence_values::<Value>().map(|item| reply(&sound(item)));
            Reply::Array(items.collect())
        }
        _ => Reply::Nil,
    }
}
