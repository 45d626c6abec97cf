//! How a server handles the bytes on its connections.

use super::lua::Step;
use super::{Client, Near};
use crate::plan::Bug;
use crate::world::{Event, World};
use codis_simulation::commands::{self, Call, OUT_OF_MEMORY, needs_memory, number};
use codis_simulation::reply::{Reply, Request, parse_request, shown};

/// The longest time that a request takes, in microseconds.
const REQUEST_US_MAX: u64 = 20;

/// Commands that the server's COMMAND INFO knows.
const KNOWN: [&[u8]; 9] =
    [b"eval", b"scan", b"dump", b"restore", b"client", b"hset", b"memory", b"unlink", b"xadd"];

/// How many of them a Codis server knows.
const KNOWN_TO_CODIS: usize = 6;

impl World {
    /// Schedules a turn of a server.
    pub(crate) fn wake_server(&mut self, server: usize) {
        let target = &mut self.servers[server];
        if !target.run.scheduled {
            target.run.scheduled = true;
            self.soon(REQUEST_US_MAX, Event::Serve(server));
        }
    }

    /// Runs a server's turn: accepts pending connections, and executes one request of any
    /// connection.
    pub(crate) fn serve(&mut self, server: usize) {
        let target = &mut self.servers[server];
        target.run.scheduled = false;
        if target.frozen || target.down {
            return;
        }
        self.end_turn(server);
        let target = &mut self.servers[server];
        while let Some(wire) = target.run.backlog.pop_front() {
            target.run.last_id += 1;
            target.run.accepted.insert(target.run.last_id, wire);
            self.wires[wire].client =
                Client { id: target.run.last_id, command: "NULL".into(), ..Client::default() };
        }
        let mut ready: Vec<(usize, Option<(Request, usize)>)> = Vec::new();
        let accepted: Vec<usize> = target.run.accepted.values().copied().collect();
        for wire in accepted {
            let seen = &self.wires[wire];
            let ended = seen.ended && seen.flying.is_empty();
            if seen.client.waits {
                continue;
            }
            if seen.client.waiting.is_some() {
                // It does not read any requests, but notices the end of the connection.
                ready.extend(ended.then_some((wire, None)));
                continue;
            }
            match parse_request(&seen.input) {
                Err(why) => return self.fail(why),
                Ok(Some(request)) => ready.push((wire, Some(request))),
                Ok(None) if ended => ready.push((wire, None)),
                Ok(None) => {}
            }
        }
        if ready.is_empty() {
            return;
        }
        if ready.len() > 1 {
            self.wake_server(server);
        }
        let (wire, request) = ready.swap_remove(self.rng.usize(..ready.len()));
        match request {
            None => self.kill(wire),
            Some((request, length)) => {
                self.wires[wire].input.drain(..length);
                let near = self.wires[wire].near;
                self.tell(|| format!("server {server} runs for {near:?}: {}", shown(&request)));
                self.note_late(server, wire, &request);
                self.servers[server].run.commands += 1;
                self.evict_before(server, wire, &request);
                let skips_reply = std::mem::take(&mut self.wires[wire].client.skips_reply);
                let reply = self.take_request(server, wire, &request).filter(|_| !skips_reply);
                self.invalidate(server, Some(wire));
                if let Some(reply) = reply {
                    self.answer(wire, &reply);
                }
                self.serve_waiting(server);
                self.invalidate(server, None);
                self.wake_server(server);
            }
        }
    }

    /// The tasks that a server performs between requests.
    pub(crate) fn end_turn(&mut self, server: usize) {
        let now_ms = self.now_ms();
        self.end_snapshot(server);
        self.servers[server].data.expire(now_ms);
        self.invalidate(server, None);
        self.tell_all(server);
    }

    /// Records a request that is executed although the proxy has abandoned its connection. The
    /// client was told that the outcome is unknown. The request may still create a key on a server
    /// that no longer owns its slot.
    fn note_late(&mut self, server: usize, wire: usize, request: &Request) {
        let target = &self.wires[wire];
        if target.over && matches!(target.near, Near::Backend { .. }) {
            let database = self.wires[wire].client.database;
            let places = request[1..].iter().map(|key| (server, (database, key.clone())));
            self.late.extend(places);
        }
    }

    /// Sends a reply.
    pub(crate) fn answer(&mut self, wire: usize, reply: &Reply) {
        let target = &mut self.wires[wire];
        if !target.killed {
            match target.client.resp3 {
                true => reply.encode3(&mut target.back),
                false => reply.encode(&mut target.back),
            }
            self.wake_returning(wire);
            self.tell(|| format!("  answered on {wire}: {reply:?}"));
            self.push_behind_answer(wire);
        }
    }

    /// Executes a request. Returns `None` if the reply will follow later.
    fn take_request(&mut self, server: usize, wire: usize, args: &Request) -> Option<Reply> {
        let name = args[0].to_ascii_uppercase();
        let queues = self.wires[wire].client.transaction.is_some();
        if queues && self.splits(wire) && name != b"EXEC" {
            let reply = self.simple(server, wire, args);
            self.wires[wire].client.ran.push(reply);
            return Some(Reply::Status("QUEUED".into()));
        }
        let client = &mut self.wires[wire].client;
        client.command = String::from_utf8_lossy(&args[0]).to_ascii_lowercase();
        match (name.as_slice(), &mut client.transaction) {
            (b"EXEC", Some(_)) => return Some(self.execute(server, wire)),
            (b"DISCARD", transaction) => {
                *transaction = None;
                client.spoilt = false;
                client.watched.clear();
                return Some(Reply::ok());
            }
            // Queuing a command needs memory, whatever the command is.
            (_, Some(_)) if self.servers[server].full => {
                client.spoilt = true;
                return Some(Reply::Error(OUT_OF_MEMORY.into()));
            }
            (_, Some(transaction)) => {
                transaction.push(args.clone());
                return Some(Reply::Status("QUEUED".into()));
            }
            (b"MULTI", transaction) => {
                *transaction = Some(Vec::new());
                return Some(Reply::ok());
            }
            (b"WATCH", _) => {
                for key in &args[1..] {
                    let place = (client.database, key.clone());
                    let changes = self.servers[server].data.changes(&place);
                    client.watched.push((place, changes));
                }
                return Some(Reply::ok());
            }
            (b"UNWATCH", _) => {
                client.watched.clear();
                return Some(Reply::ok());
            }
            (b"CLIENT", _) if args[1..] == [&b"REPLY"[..], b"SKIP"] => {
                client.skips_reply = true;
                return None;
            }
            (b"PSYNC", _) => return Some(self.begin_to_follow(server, wire, args)),
            (b"REPLCONF", _) => return (args[1] != b"ACK").then(Reply::ok),
            (b"EVAL", _) => {
                return Some(self.script(server, wire, args));
            }
            (b"WAIT", _) => return self.wait_for_replica(server, wire, args),
            (b"BLPOP" | b"BLMOVE" | b"XREAD", _) => return self.begin_to_wait(server, wire, args),
            _ => {}
        }
        Some(self.simple(server, wire, args))
    }

    /// An injected bug: transactions of proxies are not atomic.
    fn splits(&self, wire: usize) -> bool {
        let of_proxy = matches!(self.wires[wire].near, Near::Backend { .. });
        self.plan.bug == Bug::TransactionSplit && of_proxy
    }

    fn execute(&mut self, server: usize, wire: usize) -> Reply {
        let client = &mut self.wires[wire].client;
        let requests = client.transaction.take().unwrap_or_default();
        let watched = std::mem::take(&mut client.watched);
        let full = self.servers[server].full;
        let why = match full && requests.iter().any(|request| needs_memory(request)) {
            _ if std::mem::take(&mut client.spoilt) => Some(" previous errors.".to_owned()),
            true => Some(format!(": {OUT_OF_MEMORY}")),
            false => None,
        };
        if let Some(why) = why {
            return Reply::Error(format!("EXECABORT Transaction discarded because of{why}"));
        }
        let data = &self.servers[server].data;
        let changed = watched.iter().any(|(place, changes)| data.changes(place) != *changes);
        if changed && self.plan.bug != Bug::WatchForgotten {
            return Reply::Nil;
        }
        if self.splits(wire) {
            return Reply::Array(std::mem::take(&mut self.wires[wire].client.ran));
        }
        // EXEC runs to its end even without free memory.
        self.servers[server].full = false;
        let replies = requests.iter().map(|request| {
            let is_script = request[0].eq_ignore_ascii_case(b"EVAL");
            let reply = match is_script {
                true => self.script(server, wire, request),
                false => self.simple(server, wire, request),
            };
            self.invalidate(server, Some(wire));
            reply
        });
        let replies = Reply::Array(replies.collect());
        self.servers[server].full = full;
        replies
    }

    /// Executes a command that completes at once.
    fn simple(&mut self, server: usize, wire: usize, args: &Request) -> Reply {
        let name = args[0].to_ascii_uppercase();
        let client = &mut self.wires[wire].client;
        match name.as_slice() {
            b"AUTH" if self.plan.codis => Reply::ok(),
            b"AUTH" => Reply::Error(
                "ERR AUTH <password> called without any password configured for the default user."
                    .into(),
            ),
            b"SELECT" => match number(&args[1]) {
                Ok(database @ 0..16) => {
                    client.database = database as u32;
                    Reply::ok()
                }
                _ => Reply::Error("ERR DB index is out of range".into()),
            },
            b"HELLO" if self.plan.codis => Reply::Error("ERR unknown command 'HELLO'".into()),
            b"HELLO" => {
                client.resp3 = args.get(1).is_some_and(|version| version == b"3");
                Reply::Map(vec![Reply::bulk("server"), Reply::bulk("redis")])
            }
            b"CLIENT" => self.client_command(server, wire, args),
            b"PUBLISH" => Reply::Int(0),
            b"BLPOP" | b"BLMOVE" => self.try_at_once(server, wire, args),
            b"INFO" => Reply::bulk(self.info(server, args)),
            b"TIME" => {
                let now_ms = self.now_ms();
                let parts = [now_ms / 1_000, now_ms % 1_000 * 1_000];
                Reply::Array(parts.map(|part| Reply::bulk(part.to_string())).to_vec())
            }
            // Like servers before Redis 6.0, the model keeps no copies of marks in ACL users.
            b"ACL" => Reply::Error("ERR unknown command 'ACL'".into()),
            b"CONFIG" if args[1].eq_ignore_ascii_case(b"SET") => Reply::ok(),
            b"CONFIG" if args[2] == b"save" => {
                let points = if self.plan.persists { "3600 1" } else { "" };
                Reply::Array(vec![Reply::bulk("save"), Reply::bulk(points)])
            }
            b"BGSAVE" if self.servers[server].run.saving.is_some() => {
                Reply::Error("ERR Background save already in progress".into())
            }
            b"BGSAVE" => {
                self.take_snapshot(server);
                Reply::Status("Background saving started".into())
            }
            b"CONFIG" => Reply::Array(vec![Reply::bulk(&args[2]), Reply::bulk("0")]),
            b"COMMAND" => {
                let count = if self.plan.codis { KNOWN_TO_CODIS } else { KNOWN.len() };
                let known = &KNOWN[..count];
                // Commands are described like HSET with one field.
                let about = |name: &Vec<u8>| match known.contains(&name.as_slice()) {
                    true => Reply::Array(vec![Reply::bulk(name), Reply::Int(4)]),
                    false => Reply::Nil,
                };
                Reply::Array(args[2..].iter().map(about).collect())
            }
            _ => {
                let database = client.database;
                let reply = self.on_data(server, wire, database, args);
                self.remember_reads(server, wire, args);
                reply
            }
        }
    }

    fn on_data(&mut self, server: usize, wire: usize, database: u32, args: &Request) -> Reply {
        if self.hides_leftovers(server, wire, args) {
            return Reply::Int(args.len() as i64 - 1);
        }
        let of_leader = matches!(self.wires[wire].near, Near::Leader { .. });
        if self.plan.bug == Bug::EvictionHidden && of_leader && args[0] == b"EXISTS" {
            return Reply::Int(1);
        }
        self.check_deletion(server, wire, args);
        if self.plan.codis && is_too_new(args) {
            return Reply::Error("ERR unknown command".into());
        }
        let now_ms = self.now_ms();
        let target = &mut self.servers[server];
        let order = u64::from(target.group) * 77 + target.runs;
        let mut call = Call {
            data: &mut target.data,
            database,
            now_ms,
            full: target.full,
            rng: &mut self.rng,
            order,
        };
        match commands::run(&mut call, args) {
            Some(reply) => self.hide_strays(server, wire, args, reply),
            None => {
                self.fail(format!(
                    "a server was sent what the model does not know: {}",
                    shown(args)
                ));
                Reply::Error("ERR unknown command".into())
            }
        }
    }

    /// Whether a leader asks about keys whose slot is about to move to the server.
    fn is_coming(&self, server: usize, wire: usize, key: &[u8]) -> bool {
        let of_leader = matches!(self.wires[wire].near, Near::Leader { .. });
        let place = (self.wires[wire].client.database, key.to_vec());
        of_leader && self.is_pending_target(self.servers[server].group, &place)
    }

    /// An injected bug: old keys are not removed, but reported as removed.
    fn hides_leftovers(&self, server: usize, wire: usize, args: &Request) -> bool {
        self.plan.bug == Bug::LeftoversKept
            && args[0].eq_ignore_ascii_case(b"UNLINK")
            && args.get(1).is_some_and(|key| self.is_coming(server, wire, key))
    }

    /// An injected bug: the scan of a target finds no keys of the slots that are about to arrive.
    fn hide_strays(&self, server: usize, wire: usize, args: &Request, mut reply: Reply) -> Reply {
        if self.plan.bug == Bug::TargetNotWalked
            && args[0].eq_ignore_ascii_case(b"SCAN")
            && let Reply::Array(parts) = &mut reply
            && let Some(Reply::Array(keys)) = parts.get_mut(1)
        {
            keys.retain(|key| match key {
                Reply::Bulk(key) => !self.is_coming(server, wire, key),
                _ => true,
            });
        }
        reply
    }

    fn client_command(&mut self, server: usize, wire: usize, args: &Request) -> Reply {
        let sub = args.get(1).map(|sub| sub.to_ascii_uppercase()).unwrap_or_default();
        let client = &mut self.wires[wire].client;
        client.command = format!("client|{}", String::from_utf8_lossy(&sub).to_ascii_lowercase());
        match sub.as_slice() {
            b"ID" | b"INFO" | b"UNBLOCK" if self.plan.codis => Reply::Error(
                "ERR Syntax error, try CLIENT (LIST | KILL | GETNAME | SETNAME | PAUSE | REPLY)"
                    .into(),
            ),
            b"NO-TOUCH" => Reply::Error("ERR unknown subcommand 'NO-TOUCH'".into()),
            b"SETNAME" => {
                client.name = String::from_utf8_lossy(&args[2]).into_owned();
                Reply::ok()
            }
            b"ID" => Reply::Int(client.id),
            b"INFO" => Reply::bulk(format!("id={} addr=10.0.0.9:{wire}\n", client.id)),
            b"TRACKING" => self.begin_to_track(wire, args),
            b"LIST" => {
                let line = |(id, wire): (&i64, &usize)| {
                    let client = &self.wires[*wire].client;
                    let Client { name, command, database, .. } = client;
                    format!(
                        "id={id} addr=10.0.0.9:{wire} laddr=10.0.0.1:6379 fd=8 name={name} age=1 \
                         idle=0 flags=N db={database} sub=0 psub=0 ssub=0 multi=-1 cmd={command} \
                         user=default redir=-1 resp=2\n"
                    )
                };
                let lines: String = self.servers[server].run.accepted.iter().map(line).collect();
                Reply::bulk(lines)
            }
            b"KILL" if args[2].eq_ignore_ascii_case(b"ID") => {
                let id = number(&args[3]).unwrap_or(0);
                let has_address = |found: &usize| {
                    args.get(5).is_none_or(|addr| *addr == format!("10.0.0.9:{found}").as_bytes())
                };
                let found = self.servers[server].run.accepted.get(&id).copied().filter(has_address);
                if let Some(found) = found {
                    self.kill(found);
                }
                Reply::Int(i64::from(found.is_some()))
            }
            b"UNBLOCK" => {
                let error = args.get(3).is_some_and(|how| how.eq_ignore_ascii_case(b"ERROR"));
                self.unblock_client(server, number(&args[2]).unwrap_or(0), error)
            }
            _ => {
                self.fail(format!(
                    "a server was sent what the model does not know: {}",
                    shown(args)
                ));
                Reply::Nil
            }
        }
    }

    /// Runs a script to its end. After its first write, a lack of memory does not stop it.
    fn script(&mut self, server: usize, wire: usize, args: &Request) -> Reply {
        let count = number(&args[2]).unwrap_or(0) as usize;
        let (keys, values) = args[3..].split_at(count);
        let (running, mut step) = self.scripts.begin(&args[1], keys, values);
        let database = self.wires[wire].client.database;
        let full = self.servers[server].full;
        let reply = loop {
            match step {
                Step::Answers(reply) => break reply,
                Step::Calls(call) => {
                    let reply = match call[0].eq_ignore_ascii_case(b"INFO") {
                        true => Reply::bulk(self.info(server, &call)),
                        false => self.on_data(server, wire, database, &call),
                    };
                    self.servers[server].full &= !commands::writes(&call, &reply);
                    step = self.scripts.go_on(&running, &reply);
                }
            }
        };
        self.servers[server].full = full;
        reply
    }
}

/// Whether Redis 3.2 does not support a command, or not with these arguments.
fn is_too_new(args: &Request) -> bool {
    match args[0].to_ascii_uppercase().as_slice() {
        b"UNLINK" | b"MEMORY" => true,
        b"FLUSHDB" => args.len() > 1,
        b"HSET" => args.len() != 4,
        _ => false,
    }
}
