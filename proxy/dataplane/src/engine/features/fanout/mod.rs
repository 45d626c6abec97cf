//! Commands that concern every server, not just the one with a certain key.
//!
//! Such a request is a [`Fan`], or fan-out. Its parts go to the masters of all groups that serve
//! slots, or to some of them, on the connections that the session's other requests use. When all
//! parts have been answered, their replies are combined as [`Work`] says, or the next parts are
//! sent.
//!
//! A session's fan-out runs alone. It begins when nothing of the session is in flight, and later
//! requests wait for its end ([`Stall::Quiet`]). So it sees the effect of all earlier requests and
//! of no later ones, whatever connections they use.
//!
//! - [`scan`] iterates over the groups. Its [`cursor`] stays valid while slots move ([`history`]).
//! - [`keys`] counts keys, lists them, and picks random ones.
//! - [`flush`] removes all keys except those of the metadata group, and [`purge`] those of a node.
//! - [`scripts`] keeps the scripts of all masters the same, and [`libraries`] shows functions.
//! - [`trial`] loads functions, and [`once`] changes them for a client that asks every node.
//! - [`acks`] waits for replicas: for WAIT ([`wait`]), and for the replies that [`writes`] holds.
//!   [`early`] lets that begin before these replies have arrived.
//! - [`one`] sends a command to one named server.
//! - [`memory`] adds up MEMORY STATS.
//! - [`merge`] has the commands that only need to combine replies.

mod acks;
mod cursor;
mod early;
mod flush;
mod history;
mod keys;
mod libraries;
mod memory;
mod merge;
mod once;
mod one;
mod outside;
mod purge;
mod scan;
mod scripts;
mod trial;
mod wait;
mod writes;

use crate::clients::CutReason;
use crate::cluster_slots::Share;
use crate::command::{CommandId, FanOut, ids};
use crate::engine::core::connections::backend::Refusal;
use crate::engine::core::connections::in_flight::since_us;
use crate::engine::core::routing::forward::Master;
use crate::engine::core::servers::notes::ask_for_notes;
use crate::engine::core::{Call, Collect, Core, Flags, Flow, Gather, Kind, Lane, NoRoute, Stall};
use crate::engine::features::fanout::scripts::on_scripts_exist;
use crate::ids::{BackendId, SessionId};
use crate::resp::{encode, read};
use crate::topology::{Address, GroupIndex, Slot, SlotState, Topology};
pub(crate) use early::on_probe;
use history::History;
use keys::{Draw, Sizes};
use merge::Rule;
pub(crate) use scan::SCAN_OF_OTHER_SHARE;
use scan::Scanning;
use slab::Slab;
use std::sync::Arc;
pub(crate) use writes::{must_confirm, unconfirmed_error};

/// Parts of at least this many bytes are counted against the session's limit as they arrive.
const LARGE_PART_BYTES: usize = 16 * 1024;

/// How long a server may still be busy after it has replied BUSY, in microseconds.
const BUSY_US: u64 = 2_000_000;

/// The fan-out requests of a shard, and what they need.
#[derive(Debug, Default)]
pub(crate) struct FanOuts {
    fans: Slab<Fan>,
    history: History,
    lines: Slab<acks::Line>,
    /// How many rounds of acknowledgements have begun.
    rounds: u64,
    /// Lines that begin their next round at the end of a turn, each with the earliest time for it.
    due_lines: Vec<(u32, u64)>,
    /// The connections whose newest writes have no probe behind them.
    unprobed: Vec<BackendId>,
    /// The fan-outs that continue when parked requests do, and since when they wait.
    suspended: Vec<(u32, u64)>,
}

/// A request that waits for the replies to its parts.
#[derive(Debug)]
struct Fan {
    session: SessionId,
    sequence: u32,
    silent: bool,
    lane: Lane,
    command: CommandId,
    since_us: u32,
    parts: Gather<Vec<Part>>,
    work: Work,
}

/// A request to one master, and its reply.
#[derive(Debug)]
struct Part {
    /// The group's number.
    group: u16,
    reply: Vec<u8>,
}

/// What to do with the replies to the present parts.
#[derive(Debug)]
enum Work {
    /// They are merged.
    Merge(Rule),
    Scan(Scanning),
    /// The topology that was in force when the servers were asked.
    Keys(Arc<Topology>, Share),
    Size(Sizes),
    /// The keys of a node are counted. The number is the estimate, for when that fails.
    Count(Share, i64),
    /// They are merged, and limited to the shard channels of a node.
    Channels(Rule, Share),
    Purge(purge::Purge),
    Once(once::Once),
    Draw(Draw),
    ScriptLoad(Vec<u8>),
    ScriptFlush,
    Libraries,
    LibraryLoad,
    Trial(trial::Trial),
    FunctionStats,
    /// With the reply, if the flush has run in a transaction.
    FlushAll(Option<Vec<u8>>),
    Saving(flush::Saving),
    /// The reply waits until the other shards and proxies know of a change of the scripts.
    Shared(Vec<u8>),
    ScriptExists(Vec<Vec<u8>>),
    Acks(wait::Wait),
    Memory,
}

impl Collect<&[u8]> for Vec<Part> {
    fn add(&mut self, part: u16, reply: &[u8]) {
        self[usize::from(part)].reply.extend_from_slice(reply);
    }
}

impl Fan {
    /// Adds a part and returns its index.
    fn expect(&mut self, group: u16) -> u16 {
        self.parts.expect_one();
        self.parts.collected.push(Part { group, reply: Vec::new() });
        (self.parts.collected.len() - 1) as u16
    }

    /// Bytes of replies that wait for others.
    fn held(&self) -> usize {
        self.parts.collected.iter().map(|part| part.reply.len()).sum()
    }
}

impl FanOuts {
    /// Whether a command such as FLUSHALL has reached only some of the servers.
    pub(crate) fn are_writing(&self) -> bool {
        // Each step of a purge stands alone.
        let rests = |fan: &Fan| matches!(fan.work, Work::Purge(_)) && fan.parts.missing() == 0;
        self.fans.iter().any(|(_, fan)| crate::command::may_write(fan.command) && !rests(fan))
    }

    /// The session of a fan-out, and the bytes of replies that are held for it.
    pub(crate) fn holder(&self, fan: u32) -> (SessionId, usize) {
        let fan = &self.fans[fan as usize];
        (fan.session, fan.held())
    }

    /// For the engine's audit: each fan-out with its session and how many of its parts are in
    /// flight.
    pub(crate) fn each(&self) -> impl Iterator<Item = (usize, SessionId, u16)> {
        self.fans
            .iter()
            .map(|(index, fan)| (index, fan.session, fan.parts.missing() - self.waits_of(index)))
    }

    /// The session of each fan-out, and the bytes of replies that are held for it.
    pub(crate) fn each_held(&self) -> impl Iterator<Item = (SessionId, usize)> {
        self.fans.iter().map(|(_, fan)| (fan.session, fan.held()))
    }

    pub(crate) fn capacity(&self) -> usize {
        self.fans.capacity()
    }

    /// Records what a new topology moves. Writes may need more replicas from now on, so they must
    /// not join earlier ones.
    pub(crate) fn on_topology(&mut self, old: &Topology, new: &Topology) {
        self.history.pass(old, new);
        self.rounds += 1;
    }

    /// This proxy may not use a server, because its fence is newer than the topology.
    pub(crate) fn on_fenced_out(&mut self, server: &Address) {
        self.history.lose_sight(server);
    }

    pub(crate) fn on_fence_passed(&mut self, server: &Address) {
        self.history.see_again(server);
    }
}

impl FanOuts {
    /// Runs a command that concerns every server, for the keys and shard channels in `share`.
    pub(crate) fn fan_out(
        &mut self,
        core: &mut Core,
        call: Call<'_>,
        what: FanOut,
        share: Share,
    ) -> Flow {
        let Call { session, id, request } = call;
        if let Some(flow) = wait_to_begin(core, call, what) {
            return flow;
        }
        match what {
            FanOut::Scan => self.scan(core, call, share),
            FanOut::Keys => {
                let work = Work::Keys(Arc::clone(&core.routes.topology), share);
                self.ask_all(core, session, id, work, &[request.bytes])
            }
            FanOut::DbSize => self.size(core, session, id, Work::Size(Sizes::of(share))),
            FanOut::RandomKey => self.size(core, session, id, Work::Draw(Draw::of(share))),
            FanOut::FlushDb | FanOut::FlushAll => self.flush(core, call, what, share),
            FanOut::ScriptLoad => {
                let work = Work::ScriptLoad(request.arg(2).to_vec());
                self.ask_all(core, session, id, work, &[request.bytes])
            }
            FanOut::ScriptExists => {
                let names = (2..request.len()).map(|i| request.arg(i).to_ascii_lowercase());
                let work = Work::ScriptExists(names.collect());
                self.ask_all(core, session, id, work, &[request.bytes])
            }
            FanOut::ScriptFlush => {
                self.ask_all(core, session, id, Work::ScriptFlush, &[request.bytes])
            }
            FanOut::Kill => {
                self.ask_controllers(core, call, Work::Merge(Rule::Kill), &[request.bytes])
            }
            FanOut::Running => {
                let list = encode::request(&[b"FUNCTION", b"LIST"]);
                self.ask_controllers(core, call, Work::FunctionStats, &[request.bytes, &list])
            }
            FanOut::Alike if matches!(id, ids::FUNCTION_LOAD | ids::FUNCTION_RESTORE) => {
                self.try_libraries(core, call, Work::LibraryLoad)
            }
            FanOut::Alike => {
                self.ask_all(core, session, id, Work::Merge(Rule::Alike), &[request.bytes])
            }
            FanOut::Sum => {
                self.ask_all(core, session, id, Work::Merge(Rule::Sum), &[request.bytes])
            }
            FanOut::Least => {
                self.ask_all(core, session, id, Work::Merge(Rule::Least), &[request.bytes])
            }
            FanOut::Text => {
                self.ask_all(core, session, id, Work::Merge(Rule::Text), &[request.bytes])
            }
            FanOut::List => {
                self.ask_all(core, session, id, Work::Merge(Rule::List), &[request.bytes])
            }
            FanOut::Names => self.ask_all(
                core,
                session,
                id,
                Work::Channels(Rule::Names, share),
                &[request.bytes],
            ),
            FanOut::Counts => {
                let notes = ask_for_notes(id, request);
                let work = Work::Channels(Rule::Counts, share);
                self.ask_all(core, session, id, work, &[request.bytes, &notes])
            }
            FanOut::Most => {
                self.ask_all(core, session, id, Work::Merge(Rule::Most), &[request.bytes])
            }
            FanOut::Memory => self.memory_stats(core, call),
            FanOut::First if matches!(id, ids::FUNCTION_LIST | ids::FUNCTION_DUMP) => {
                self.ask_for_libraries(core, call)
            }
            FanOut::First => ask_first(core, call),
            FanOut::Single => ask_single(core, call),
            FanOut::Acks => self.wait_for_acks(core, call),
            FanOut::Server => self.on_server(core, call),
            FanOut::Debug => self.debug(core, call),
        }
    }

    /// Begins a fan-out and takes the request's sequence in its session.
    fn begin(
        &mut self,
        core: &mut Core,
        session: SessionId,
        command: CommandId,
        work: Work,
    ) -> u32 {
        let target = &mut core.sessions[session];
        let silent = target.wants_silence();
        target.stall = Stall::Quiet;
        let fan = Fan {
            session,
            sequence: target.sequence(),
            silent,
            lane: target.lane(),
            command,
            since_us: since_us(core.now_us),
            parts: Gather::default(),
            work,
        };
        self.fans.insert(fan) as u32
    }

    /// Sends one part of a fan-out.
    fn put(&mut self, core: &mut Core, fan: u32, group: u16, backend: BackendId, request: &[u8]) {
        let target = &mut self.fans[fan as usize];
        let part = target.expect(group);
        core.ask(
            backend,
            target.command,
            Kind::Fan { session: target.session, fan, part },
            request,
        );
    }

    /// Sends the same requests to all masters.
    fn ask_all(
        &mut self,
        core: &mut Core,
        session: SessionId,
        id: CommandId,
        work: Work,
        requests: &[&[u8]],
    ) -> Flow {
        let lanes = match all_lanes(core, session, id) {
            Ok(lanes) => lanes,
            Err(flow) => return flow,
        };
        let (groups, mut backends): (Vec<u16>, Vec<BackendId>) = lanes.into_iter().unzip();
        let bytes = requests.iter().map(|request| request.len()).sum();
        if let Err(flow) = core.keep_apart(session, id, bytes, &mut backends) {
            return flow;
        }
        let fan = self.begin(core, session, id, work);
        for (group, backend) in groups.into_iter().zip(backends) {
            requests.iter().for_each(|request| self.put(core, fan, group, backend, request));
        }
        Flow::Next
    }

    /// Runs PING if a server has recently reported that it is busy running a script. Redis then
    /// replies BUSY to PING, and so does the proxy if all masters are busy. Returns `None` if the
    /// proxy replies itself.
    pub(crate) fn ping_busy(&mut self, core: &mut Core, call: Call<'_>) -> Option<Flow> {
        let Call { session, id, request } = call;
        let since = core.now_us - core.busy_us?;
        let is_restricted = core.sessions[session].flags.contains(Flags::SUBSCRIBED_RESP2);
        if since > BUSY_US || is_restricted || request.len() > 2 {
            return None;
        }
        if let Some(flow) = core.wait_until_quiet(session) {
            return Some(flow);
        }
        let lane = core.sessions[session].lane();
        let mut lanes = Vec::new();
        let mut refusal = None;
        for master in core.masters() {
            let backend = core.lane_to(master.server, lane);
            // A server that is down does not count. The state of a server without room is unknown.
            if core.is_full(backend) {
                return None;
            }
            if core.backends[backend].takes_requests() {
                lanes.push((master.number, backend));
            } else if let Some(Refusal { text, is_busy: true }) = &core.backends[backend].refusal {
                refusal = Some(text.clone());
            }
        }
        if lanes.is_empty() {
            return refusal.map(|words| core.reject(session, id, &words));
        }
        let fan = self.begin(core, session, id, Work::Merge(Rule::Ping));
        for (group, backend) in lanes {
            self.put(core, fan, group, backend, request.bytes);
        }
        Some(Flow::Next)
    }

    /// Handles the reply to a part, or the error in its place.
    pub(crate) fn on_fan_part(&mut self, core: &mut Core, index: u32, part: u16, reply: &[u8]) {
        let fan = &mut self.fans[index as usize];
        if fan.parts.add(part, reply) {
            return self.on_fan_answered(core, index);
        }
        let (session, held) = (fan.session, fan.held());
        if reply.len() >= LARGE_PART_BYTES && held > core.settings.output_bytes_hard {
            core.cut(session, CutReason::Output);
        }
    }

    /// Continues a fan-out after all of its parts have been answered.
    fn on_fan_answered(&mut self, core: &mut Core, index: u32) {
        let fan = &mut self.fans[index as usize];
        let mut parts = std::mem::take(&mut fan.parts.collected);
        let Lane { protocol, database, .. } = fan.lane;
        let reply = match &mut fan.work {
            Work::Merge(rule) => rule.merge(&parts, protocol),
            Work::Scan(scan) => {
                let scan = scan.take();
                match self.on_scanned(core, index, scan, &parts[0].reply) {
                    Some(reply) => reply,
                    None => return,
                }
            }
            Work::Channels(rule, share) => merge::channels_in(*share, rule.merge(&parts, protocol)),
            Work::Keys(topology, share) => keys::listed(topology, (database, *share), &parts),
            Work::Count(share, estimate) => encode::integer(
                keys::counted(core, (database, *share), &parts).unwrap_or(*estimate),
            ),
            Work::Purge(purge) => {
                let purge = std::mem::take(purge);
                return self.on_purged(core, index, purge, &parts);
            }
            Work::Once(once) => {
                let once = std::mem::take(once);
                return self.on_once(core, index, once, &parts);
            }
            Work::Trial(trial) => {
                let trial = std::mem::take(trial);
                return self.on_tried(core, index, trial, parts.remove(0));
            }
            Work::FunctionStats => {
                Rule::Running.merge(&libraries::own_stats(core, &parts), protocol)
            }
            Work::Memory => memory::merge(&parts, protocol),
            Work::Acks(wait) => {
                let wait = *wait;
                return self.on_waited(core, index, wait, &parts);
            }
            Work::Size(sizes) => {
                let sizes = std::mem::take(sizes);
                match self.on_sizes(core, index, sizes, &parts) {
                    Some(reply) => reply,
                    None => return,
                }
            }
            Work::Draw(draw) => {
                let draw = std::mem::take(draw);
                match self.on_drawn(core, index, draw, &parts) {
                    Some(reply) => reply,
                    None => return,
                }
            }
            Work::ScriptLoad(body) => {
                let body = std::mem::take(body);
                let reply = Rule::Alike.merge(&parts, protocol);
                let news = read::error(&reply).is_none().then(|| core.remember_script(&body, true));
                return self.share_scripts(core, index, news, reply);
            }
            Work::ScriptFlush => {
                let has_run = parts.iter().any(|part| read::error(&part.reply).is_none());
                let news = has_run.then(|| core.forget_scripts());
                return self.share_scripts(core, index, news, Rule::Alike.merge(&parts, protocol));
            }
            Work::FlushAll(reply) => {
                let reply = reply.take();
                return self.on_flushed(core, index, reply, parts);
            }
            Work::Saving(saving) => {
                let saving = std::mem::take(saving);
                return self.on_saved(core, index, saving, &parts);
            }
            Work::Libraries => libraries::without_checks(fan.command, &parts[0].reply),
            Work::LibraryLoad => libraries::on_loaded(core, Rule::Alike.merge(&parts, protocol)),
            Work::Shared(reply) => std::mem::take(reply),
            Work::ScriptExists(names) => {
                let names = std::mem::take(names);
                on_scripts_exist(core, &names, &parts)
            }
        };
        self.end_fan(core, index, &reply);
    }

    /// Lets a fan-out without parts in flight continue after this time, or earlier.
    fn suspend(&mut self, core: &mut Core, fan: u32, pause_us: u64) {
        self.suspended.push((fan, core.now_us));
        core.wake_parked_at(core.now_us + pause_us);
    }

    /// Lets the suspended fan-outs try again.
    pub(crate) fn resume_suspended(&mut self, core: &mut Core) {
        for (fan, since_us) in std::mem::take(&mut self.suspended) {
            match &mut self.fans[fan as usize].work {
                Work::Acks(wait) => {
                    *wait = wait.delayed(core.now_us - since_us);
                    let wait = *wait;
                    self.ask_masters(core, fan, wait);
                }
                Work::Saving(saving) => {
                    let saving = std::mem::take(saving);
                    self.save(core, fan, saving);
                }
                Work::Purge(purge) => {
                    let purge = std::mem::take(purge);
                    self.read_page(core, fan, purge);
                }
                Work::Once(once) => {
                    let once = std::mem::take(once);
                    self.look_for_receipts(core, fan, once);
                }
                Work::Trial(trial) => {
                    let trial = std::mem::take(trial);
                    self.continue_trial(core, fan, trial);
                }
                _ => debug_assert!(false, "no other work is suspended"),
            }
        }
    }

    /// Replies to the request of a fan-out.
    fn end_fan(&mut self, core: &mut Core, index: u32, reply: &[u8]) {
        let fan = self.fans.remove(index as usize);
        core.record(fan.command, fan.since_us, reply);
        core.deliver(fan.session, fan.sequence, if fan.silent { b"" } else { reply });
    }
}

/// Makes a request wait until its fan-out can begin. Returns `None` if it can begin now.
fn wait_to_begin(
    core: &mut Core,
    Call { session, id, .. }: Call<'_>,
    what: FanOut,
) -> Option<Flow> {
    core.wait_until_quiet(session).or_else(|| {
        let slot = held_back(core, id, what)?;
        Some(core.no_route(session, id, slot, NoRoute::Parked))
    })
}

/// A slot for which the command has to wait: it is moving between servers or locked, so no
/// server has the final set of its keys.
fn held_back(core: &Core, id: CommandId, what: FanOut) -> Option<u16> {
    let writes = match what {
        FanOut::Scan | FanOut::Keys | FanOut::DbSize | FanOut::RandomKey => false,
        FanOut::FlushDb | FanOut::FlushAll => true,
        // FUNCTION LOAD, for example.
        _ if id.command().flags.intersects(crate::command::Flags::WRITE) => true,
        _ => return None,
    };
    let is_held =
        |slot: &Slot| matches!(slot.state, SlotState::Preparing { .. }) || (writes && slot.locked);
    core.routes.topology.slots.iter().position(is_held).map(|slot| slot as u16)
}

/// The group with this number, if the topology still has it.
fn group_of(core: &Core, number: u16) -> Option<GroupIndex> {
    let of = |master: &Master| master.number == number;
    core.masters().into_iter().find(of).map(|master| master.group)
}

/// Checks whether requests can be sent on all of these connections now.
fn check(
    core: &mut Core,
    session: SessionId,
    id: CommandId,
    backends: &[BackendId],
) -> Result<(), Flow> {
    for &backend in backends {
        if !core.backends[backend].takes_requests() {
            return Err(core.refuse_down(session, id, backend));
        }
    }
    backends.iter().find_map(|backend| core.await_room(session, *backend)).map_or(Ok(()), Err)
}

/// The number of each master's group, and the connection to it. The error is how the request
/// was handled if it cannot be sent to all of them.
fn all_lanes(
    core: &mut Core,
    session: SessionId,
    id: CommandId,
) -> Result<Vec<(u16, BackendId)>, Flow> {
    let mut masters = core.masters();
    // A flush goes to all, because other groups may have old copies of a whole database.
    if matches!(id, ids::KEYS | ids::DBSIZE | ids::RANDOMKEY) {
        masters.retain(|master| core.may_have_keys(master.group, core.sessions[session].database));
    }
    if masters.is_empty() {
        return Err(core.refuse_nowhere(session, id));
    }
    let lane = core.sessions[session].lane();
    let to = |master: &Master| (master.number, core.lane_to(master.server, lane));
    let lanes: Vec<(u16, BackendId)> = masters.iter().map(to).collect();
    let backends: Vec<BackendId> = lanes.iter().map(|(_, backend)| *backend).collect();
    check(core, session, id, &backends)?;
    Ok(lanes)
}

/// Sends a request to the master of the group with the lowest number, because all masters would
/// give the same reply.
fn ask_first(core: &mut Core, call: Call<'_>) -> Flow {
    let Call { session, id, .. } = call;
    match core.first_lane(session) {
        Some(backend) => core.send(call, backend),
        None => core.refuse_nowhere(session, id),
    }
}

/// Sends a request whose replies cannot be combined, if there is only one group.
fn ask_single(core: &mut Core, call: Call<'_>) -> Flow {
    let Call { session, id, .. } = call;
    if core.routes.topology.groups.len() > 1 {
        let command = id.command();
        let text = match command.why {
            "" => format!(
                "ERR '{}' concerns one server, and there are several: use CODIS.SERVER \
                 host:port {}",
                command.name,
                command.name.replace('|', " ").to_ascii_uppercase()
            ),
            why => format!("ERR '{}' is not supported by this proxy: {why}", command.name),
        };
        return core.reject(session, id, &text);
    }
    core.note_one_group(session, id);
    ask_first(core, call)
}

/// Replies immediately.
fn answer_now(core: &mut Core, session: SessionId, id: CommandId, reply: &[u8]) -> Flow {
    core.record(id, since_us(core.now_us), reply);
    core.reply(session, reply);
    Flow::Next
}
