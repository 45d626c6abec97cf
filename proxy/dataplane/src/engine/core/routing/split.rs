//! Requests whose keys are on several backends. They are split by backend, and the replies are
//! combined.

use crate::clients::CutReason;
use crate::command::{CommandId, Split, Splittable};
use crate::engine::core::connections::in_flight::since_us;
use crate::engine::core::{
    Body, Call, Collect, Core, Destination, Flags, Flow, Gather, InFlight, Kind, Session,
    is_reserved,
};
use crate::ids::{BackendId, SessionId};
use crate::resp::reply::{Scan, Scanner, short_element};
use crate::resp::write;
use crate::slots;

/// Parts of at least this many bytes are counted against the session's limit as they arrive.
/// Smaller parts cannot exceed it, because there are not enough backends.
const LARGE_PART_BYTES: usize = 16 * 1024;

/// How many lists of parts a shard keeps for later split requests...
const SPARE_MAX: usize = 1024;

/// ...the largest size of each in bytes...
const SPARE_BYTES_MAX: usize = 16 * 1024;

/// ...and the largest total.
const SPARE_BYTES_TOTAL: usize = 1 << 20;

/// A split request that waits for the replies to its parts.
#[derive(Debug)]
pub(crate) struct SplitRequest {
    pub(crate) session: SessionId,
    pub(crate) sequence: u32,
    pub(crate) silent: bool,
    command: CommandId,
    since_us: u32,
    pub(crate) replies: Gather<Joined>,
}

/// The reply to a split request while its parts arrive.
#[derive(Debug)]
pub(crate) struct Joined {
    split: Split,
    parts: Parts,
    /// The result of DEL, EXISTS and similar commands. For MSETEX, how many parts set nothing.
    sum: i64,
    /// The first error reply to a part.
    error: Option<Vec<u8>>,
}

/// The data that MGET needs to put its values in order.
#[derive(Debug, Default)]
pub(crate) struct Parts {
    /// For each key, the part that contains its value.
    order: Vec<u16>,
    /// The reply to each part, and how much of it was used. The list may be longer than the number
    /// of parts.
    replies: Vec<(Vec<u8>, usize)>,
}

/// Unused lists of parts, kept for their memory.
#[derive(Debug, Default)]
pub(crate) struct SpareParts {
    list: Vec<Parts>,
    bytes: usize,
}

impl SpareParts {
    fn take(&mut self) -> Parts {
        let parts = self.list.pop().unwrap_or_default();
        self.bytes -= parts.capacity();
        parts
    }

    fn put(&mut self, parts: Parts) {
        let bytes = parts.capacity();
        if self.list.len() < SPARE_MAX
            && bytes <= SPARE_BYTES_MAX
            && self.bytes + bytes <= SPARE_BYTES_TOTAL
        {
            self.bytes += bytes;
            self.list.push(parts);
        }
    }
}

/// How a request is split: one part per backend.
#[derive(Debug, Default)]
pub(crate) struct Plan {
    /// The parts' backends.
    backends: Vec<BackendId>,
    /// For each key (or key and value), the index of its part.
    order: Vec<u16>,
    /// How many keys each part has.
    counts: Vec<usize>,
}

impl Parts {
    /// Makes room for the replies to this many parts. `order` maps each key to the part that
    /// contains its value.
    fn prepare(&mut self, order: &[u16], count: usize) {
        self.order.clear();
        self.order.extend_from_slice(order);
        let count = count.max(self.replies.len());
        self.replies.resize_with(count, Default::default);
        for (reply, used) in &mut self.replies {
            reply.clear();
            *used = 0;
        }
    }

    /// How much memory it has allocated, in bytes.
    fn capacity(&self) -> usize {
        let replies: usize = self.replies.iter().map(|(reply, _)| reply.capacity()).sum();
        self.order.capacity() * size_of::<u16>()
            + self.replies.capacity() * size_of::<(Vec<u8>, usize)>()
            + replies
    }

    /// Writes the values in the order of their keys. Returns whether all were there.
    fn write(&mut self, out: &mut Vec<u8>) -> bool {
        let bytes: usize = self.replies.iter().map(|(reply, _)| reply.len()).sum();
        out.reserve(bytes + 16);
        write::array(out, self.order.len());
        for (reply, used) in &mut self.replies {
            *used = header_len(reply);
        }
        // Each part's values are in the order of its keys, so one position per part is enough.
        for &part in &self.order {
            let (reply, used) = &mut self.replies[usize::from(part)];
            let values = &reply[*used..];
            let Some(end) = short_element(values).or_else(|| long_element(values)) else {
                return false;
            };
            out.extend_from_slice(&values[..end]);
            *used += end;
        }
        true
    }
}

impl SplitRequest {
    /// Bytes of replies that wait for the other parts.
    pub(crate) fn held(&self) -> usize {
        self.replies.collected.parts.replies.iter().map(|(reply, _)| reply.len()).sum()
    }
}

impl Collect<&[u8]> for Joined {
    fn add(&mut self, part: u16, reply: &[u8]) {
        if reply.first() == Some(&b'-') {
            self.error.get_or_insert_with(|| reply.to_vec());
            return;
        }
        match self.split {
            Split::Mget => self.parts.replies[usize::from(part)].0.extend_from_slice(reply),
            Split::Sum => self.sum += integer(reply),
            Split::Msetex => self.sum += i64::from(integer(reply) != 1),
            Split::Mset => {}
        }
    }
}

impl Joined {
    /// Creates it for a request with this many parts. `order` maps each key to its part.
    pub(crate) fn new(split: Split, order: &[u16], count: usize) -> Self {
        let mut parts = Parts::default();
        parts.prepare(order, count);
        Self { split, parts, sum: 0, error: None }
    }

    /// Writes the reply to the whole request.
    pub(crate) fn write(&mut self, out: &mut Vec<u8>) {
        match (&self.error, self.split) {
            (Some(error), _) => out.extend_from_slice(error),
            (None, Split::Sum) => write::integer(out, self.sum),
            (None, Split::Msetex) => write::integer(out, i64::from(self.sum == 0)),
            (None, Split::Mset) => out.extend_from_slice(b"+OK\r\n"),
            (None, Split::Mget) => {
                if !self.parts.write(out) {
                    out.clear();
                    let text = "ERR a server returned fewer values than MGET requested";
                    write::error(out, text);
                }
            }
        }
    }
}

/// The end of the element at the start of `bytes`, if it is complete.
#[cold]
#[inline(never)]
fn long_element(bytes: &[u8]) -> Option<usize> {
    match Scanner::default().scan(bytes) {
        Ok(Scan::End(end)) => Some(end),
        _ => None,
    }
}

/// The length of an array's header.
fn header_len(bytes: &[u8]) -> usize {
    bytes.iter().position(|byte| *byte == b'\n').map_or(bytes.len(), |end| end + 1)
}

/// The number in `:n\r\n`; 0 for anything else.
fn integer(reply: &[u8]) -> i64 {
    let text = reply.strip_prefix(b":").and_then(|text| text.strip_suffix(b"\r\n"));
    text.and_then(crate::resp::request::strict_integer).unwrap_or(0)
}

impl Core {
    /// Runs MGET, MSET, DEL, UNLINK, EXISTS or TOUCH.
    #[inline(never)]
    pub(crate) fn split(&mut self, call: Call<'_>, split: Split) -> Flow {
        let Call { session, id: command, request } = call;
        let Some(keys) = split.of(request) else {
            let name = command.command().name;
            let text = format!("ERR wrong number of arguments for '{name}' command");
            return self.reject(session, command, &text);
        };
        self.split_keys(call, keys)
    }

    /// Sends each backend the part of a request that has its keys.
    pub(crate) fn split_keys(&mut self, call: Call<'_>, keys: Splittable) -> Flow {
        let mut plan = std::mem::take(&mut self.plan);
        let flow = self.split_by(call, keys, &mut plan);
        self.plan = plan;
        flow
    }

    fn split_by(&mut self, call: Call<'_>, keys: Splittable, plan: &mut Plan) -> Flow {
        let Call { session, id: command, request } = call;
        let split = keys.split;
        if let Err(flow) = self.plan(call, keys, plan) {
            return flow;
        }
        if let [backend] = plan.backends[..] {
            return self.send(call, backend);
        }
        for &backend in &plan.backends {
            if let Some(flow) = self.await_room(session, backend) {
                return flow;
            }
        }
        let bytes = request.bytes.len();
        if let Err(flow) = self.keep_apart(session, command, bytes, &mut plan.backends) {
            return flow;
        }
        let parts = match split {
            Split::Mget => {
                let mut parts = self.spare_parts.take();
                parts.prepare(&plan.order, plan.backends.len());
                parts
            }
            Split::Mset | Split::Msetex | Split::Sum => Parts::default(),
        };
        let target = &mut self.sessions[session];
        target.on_reply_in_parts(target.next);
        let silent = target.wants_silence();
        let gather = self.gathers.insert(SplitRequest {
            session,
            sequence: target.sequence(),
            silent,
            command,
            since_us: since_us(self.now_us),
            replies: Gather::new(plan.backends.len(), Joined { split, parts, sum: 0, error: None }),
        });
        self.send_parts(call, gather as u32, keys, plan);
        Flow::Next
    }

    /// Routes one key that has no shortcut by `own`, the slot computed from its name.
    #[inline(never)]
    fn route_part(&mut self, call: Call<'_>, own: u16, key: &[u8]) -> Result<BackendId, Flow> {
        let Call { session, id: command, .. } = call;
        let Session { database, row, .. } = self.sessions[session];
        if let Some(backend) = self.routes.shortcut_by_rules(database, command, (own, key), row) {
            return Ok(backend);
        }
        if is_reserved(key) {
            return Err(self.refuse_reserved(session, command));
        }
        let (slot, lane) = (self.routes.slot(database, key), self.sessions[session].lane());
        let replicas_too = self.may_read_replicas(session, crate::command::is_read_only(command));
        match self.route(slot, lane, replicas_too) {
            Destination::To(backend) => Ok(backend),
            Destination::Nowhere(reason) => Err(self.no_route(session, command, slot, reason)),
        }
    }

    /// Finds the backend of each key. Nothing is sent unless every key has one.
    fn plan(&mut self, call: Call<'_>, keys: Splittable, plan: &mut Plan) -> Result<(), Flow> {
        let Call { session, id: command, request } = call;
        let row = self.sessions[session].row;
        plan.backends.clear();
        plan.order.clear();
        plan.counts.clear();
        for key in keys.keys() {
            let key = request.arg(key);
            let slot = slots::slot(key);
            let backend = match self.routes.shortcut(slot, row) {
                Some(backend) => backend,
                None => self.route_part(call, slot, key)?,
            };
            let target = &mut self.backends[backend];
            // `target.part` may be left over from an earlier plan. The list of this plan tells
            // whether it is valid.
            if plan.backends.get(usize::from(target.part)) != Some(&backend) {
                if !target.takes_requests() {
                    return Err(self.refuse_down(session, command, backend));
                }
                target.part = plan.backends.len() as u16;
                plan.backends.push(backend);
                plan.counts.push(0);
            }
            plan.counts[usize::from(target.part)] += 1;
            plan.order.push(target.part);
        }
        Ok(())
    }

    /// Writes all parts in one pass over the keys.
    fn send_parts(&mut self, call: Call<'_>, gather: u32, keys: Splittable, plan: &Plan) {
        let Call { session, id: command, request } = call;
        let has_caching = self.sessions[session].flags.contains(Flags::CACHING);
        for (part, (&backend, &count)) in plan.backends.iter().zip(&plan.counts).enumerate() {
            let entry =
                InFlight::new(command, Kind::Part { gather, part: part as u16 }, self.now_us);
            if has_caching {
                self.push_caching(session, backend);
            }
            let args = keys.part_len(request, count);
            self.push(backend, entry, Body::Header { args, name: request.arg(0) });
            if let Some(bytes) = keys.before_keys(count) {
                self.backends[backend].append(&mut self.pool, &bytes);
            }
        }
        for (&part, key) in plan.order.iter().zip(keys.of_keys(request)) {
            let backend = &mut self.backends[plan.backends[usize::from(part)]];
            backend.append(&mut self.pool, key);
        }
        if let Some(bytes) = keys.after_keys(request) {
            for &backend in &plan.backends {
                self.backends[backend].append(&mut self.pool, bytes);
            }
        }
    }

    /// Handles the reply to a part, or the error in its place. The last one completes the request.
    pub(crate) fn on_part(&mut self, index: u32, part: u16, reply: &[u8]) {
        let gather = &mut self.gathers[index as usize];
        if !gather.replies.add(part, reply) {
            // A part of this size arrived in pieces, and the same limit was checked for each piece.
            if reply.len() >= LARGE_PART_BYTES && gather.held() > self.settings.output_bytes_hard {
                let session = gather.session;
                self.cut(session, CutReason::Output);
            }
            return;
        }
        let mut gather = self.gathers.remove(index as usize);
        let mut whole = std::mem::take(&mut self.whole);
        gather.replies.collected.write(&mut whole);
        self.record(gather.command, gather.since_us, &whole);
        self.deliver(gather.session, gather.sequence, if gather.silent { b"" } else { &whole });
        whole.clear();
        if whole.capacity() <= SPARE_BYTES_MAX {
            self.whole = whole;
        }
        if gather.replies.collected.split == Split::Mget {
            self.spare_parts.put(gather.replies.collected.parts);
        }
    }
}
