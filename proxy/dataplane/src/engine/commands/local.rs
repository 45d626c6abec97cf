//! The commands that the proxy answers itself. Those that need every shard are passed to the
//! control thread as a question.

use crate::clients::{CutReason, Port};
use crate::command::{self, CommandId, Local};
use crate::engine::commands::acl::acl;
use crate::engine::commands::hello::select;
use crate::engine::core::connections::answers::Answer;
use crate::engine::core::{Call, Core, Flags, Flow, Session, Stall};
use crate::engine::effect::Effect;
use crate::engine::features::pubsub::{self};
use crate::ids::SessionId;
use crate::messages::Question;
use crate::resp::request::strict_integer;
use crate::resp::{Request, encode, write};
use crate::slots::SLOT_COUNT;
use crate::topology::SlotState;
use crate::topology::UNKNOWN_MASTER;

pub(crate) const SYNTAX: &str = "ERR syntax error";
pub(crate) const NOT_AN_INTEGER: &str = "ERR value is not an integer or out of range";
pub(crate) const WRONG_PASSWORD: &str =
    "WRONGPASS invalid username-password pair or user is disabled.";
pub(crate) const NO_PASSWORD: &str = "ERR AUTH <password> called without any password \
                                                 configured for the default user. Are you sure \
                                                 your configuration is correct?";

/// The reply to ROLE: a master without replicas, or the replica of an unknown master. Its offset is
/// 0, because clients could not compare it with another server's.
fn role(is_replica: bool) -> Vec<u8> {
    let mut out = Vec::new();
    if is_replica {
        write::array(&mut out, 5);
        write::bulk(&mut out, b"slave");
        write::bulk(&mut out, UNKNOWN_MASTER.as_bytes());
        write::integer(&mut out, 0);
        write::bulk(&mut out, b"connected");
        write::integer(&mut out, 0);
    } else {
        write::array(&mut out, 3);
        write::bulk(&mut out, b"master");
        write::integer(&mut out, 0);
        write::array(&mut out, 0);
    }
    out
}

/// The question for the control thread, for commands that need every shard.
fn question(local: Local, is_node: bool) -> Option<Question> {
    Some(match local {
        Local::Info if is_node => Question::InfoOfNode,
        Local::Info => Question::Info,
        Local::ClientList => Question::ClientList,
        Local::ClientKill => Question::ClientKill,
        Local::ClientUnblock => Question::ClientUnblock,
        Local::ClientPause => Question::ClientPause,
        Local::ClientUnpause => Question::ClientUnpause,
        Local::ConfigGet if is_node => Question::ConfigGetOfNode,
        Local::ConfigGet => Question::ConfigGet,
        Local::ConfigSet => Question::ConfigSet,
        Local::ConfigResetStat => Question::ConfigResetStat,
        Local::ConfigRewrite => Question::ConfigRewrite,
        Local::LatencyHistogram => Question::LatencyHistogram,
        Local::SlowlogGet => Question::SlowlogGet,
        Local::SlowlogLen => Question::SlowlogLen,
        Local::SlowlogReset => Question::SlowlogReset,
        Local::AclSetUser => Question::AclSetUser,
        Local::AclDelUser => Question::AclDelUser,
        Local::AclLog => Question::AclLog,
        Local::Monitor => Question::Monitor,
        _ => return None,
    })
}

fn slot_number(text: &[u8], max: usize) -> Result<usize, String> {
    let number = strict_integer(text).and_then(|number| usize::try_from(number).ok());
    number
        .filter(|number| *number <= max)
        .ok_or_else(|| format!("ERR a slot is a number from 0 to {}", SLOT_COUNT - 1))
}

fn ping(request: &Request<'_>, session: &Session) -> Answer {
    match request.len() {
        1 | 2 if session.flags.contains(Flags::SUBSCRIBED_RESP2) => Ok(pubsub::pong(request)),
        1 => Ok(b"+PONG\r\n".to_vec()),
        2 => Ok(encode::bulk(request.arg(1))),
        _ => Err("ERR wrong number of arguments for 'ping' command".into()),
    }
}

pub(crate) fn ok() -> Answer {
    Ok(b"+OK\r\n".to_vec())
}

/// Returns the text if it has only the characters that Redis allows in names: `!` to `~`.
fn printable(bytes: &[u8]) -> Option<String> {
    bytes
        .iter()
        .all(|byte| (b'!'..=b'~').contains(byte))
        .then(|| String::from_utf8_lossy(bytes).into_owned())
}

/// Runs a command that needs no feature.
pub(crate) fn run(core: &mut Core, call: Call<'_>, local: Local) -> Flow {
    let Call { session, id, request } = call;
    let is_node = core.sessions[session].entrance.port == Port::Cluster;
    if let Some(question) = question(local, is_node) {
        return ask(core, call, question);
    }
    let protocol = core.sessions[session].protocol;
    let answer = match local {
        Local::Select => return select(core, call),
        Local::Ping => ping(request, &core.sessions[session]),
        Local::Echo => Ok(encode::bulk(request.arg(1))),
        // Each change of a user is stored before its reply.
        Local::AclSave => ok(),
        Local::Role => Ok(role(!is_node && core.routes.topology.rules.appears_as_replica())),
        Local::Quit => return quit(core, session, id),

        Local::Time => Ok(time(core)),
        Local::ClientId => {
            let client = core.sessions[session].client;
            Ok(encode::integer(client as i64))
        }
        Local::ClientSetName => set_name(core, session, request),
        Local::ClientGetName => Ok(get_name(core, session)),
        Local::ClientSetInfo => set_info(core, session, request),
        Local::ClientInfo => return ask_driver(core, session, id),
        Local::ClientNoEvict => no_evict(core, session, request),
        Local::ClientNoTouch => return no_touch(core, call),
        Local::ClientReply => return client_reply(core, call),
        Local::AclWhoAmI
        | Local::AclUsers
        | Local::AclList
        | Local::AclGetUser
        | Local::AclCat
        | Local::AclDryRun
        | Local::AclGenPass => acl(core, session, local, request),
        // They change nothing at a master, so some cluster clients send READONLY to every node.
        Local::ReadOnly | Local::ReadWrite if is_node => ok(),
        Local::ReadOnly | Local::ReadWrite => {
            let target = &mut core.sessions[session];
            target.read_from_replicas(Some(local == Local::ReadOnly));
            ok()
        }
        Local::SlotsInfo => slots_info(core, request),
        Local::SlotsMapping => slots_mapping(core, request),
        Local::SlotsHashKey => {
            let mut out = Vec::new();
            write::array(&mut out, request.len() - 1);
            let database = core.sessions[session].database;
            for i in 1..request.len() {
                let slot = core.routes.slot(database, request.arg(i));
                write::integer(&mut out, i64::from(slot));
            }
            Ok(out)
        }
        _ => {
            let mut out = Vec::new();
            let known = command::reply(local, request, protocol, &mut out);
            debug_assert!(known, "a local command without a handler");
            Ok(out)
        }
    };
    core.answer(session, id, answer)
}

/// Passes a question to the control thread.
pub(crate) fn ask(core: &mut Core, call: Call<'_>, question: Question) -> Flow {
    let Call { session, id, request } = call;
    core.count_local(id);
    let target = &mut core.sessions[session];
    let silent = target.wants_silence();
    if question == Question::Monitor {
        // A client that already runs MONITOR gets no reply.
        if !target.flags.raise(Flags::MONITOR) {
            core.reply(session, b"");
            return Flow::Next;
        }
    }
    if question == Question::ClientKill {
        target.flags.insert(Flags::KILLS);
    }
    if silent {
        target.flags.insert(Flags::UNHEARD);
    }
    // A session may have only one question pending, so its next request sees the effect. This
    // also keeps a client that pipelines thousands of CLIENT LIST from making the control
    // thread hold thousands of lists.
    target.stall = Stall::Answer;
    target.flags.insert(Flags::ASKS);
    let sequence = target.sequence();
    let (client, protocol) = (target.client, target.protocol);
    let args = (0..request.len()).map(|i| request.arg(i).to_vec()).collect();
    let user = core.user(session).name().to_owned();
    core.effects.push(Effect::Ask { user, session, client, sequence, question, args, protocol });
    Flow::Next
}

/// Runs CLIENT INFO in the driver, which owns the socket.
fn ask_driver(core: &mut Core, session: SessionId, id: CommandId) -> Flow {
    core.count_local(id);
    let target = &mut core.sessions[session];
    if target.wants_silence() {
        target.flags.insert(Flags::REPLY_SKIP);
        core.reply(session, b"");
        return Flow::Next;
    }
    target.stall = Stall::Answer;
    target.flags.insert(Flags::ASKS);
    let sequence = target.sequence();
    let protocol = target.protocol;
    core.effects.push(Effect::ClientInfo { session, sequence, protocol });
    Flow::Next
}

fn quit(core: &mut Core, session: SessionId, id: CommandId) -> Flow {
    let flow = core.answer(session, id, ok());
    core.close_when_drained(session);
    flow
}

fn time(core: &Core) -> Vec<u8> {
    let now = core.unix_us();
    let mut out = Vec::new();
    write::array(&mut out, 2);
    write::bulk(&mut out, (now / 1_000_000).to_string().as_bytes());
    write::bulk(&mut out, (now % 1_000_000).to_string().as_bytes());
    out
}

pub(super) fn name_session(core: &mut Core, session: SessionId, name: &[u8]) -> Result<(), String> {
    let text = printable(name)
        .ok_or("ERR Client names cannot contain spaces, newlines or special characters.")?;
    core.sessions[session].identity_mut().name = text;
    Ok(())
}

fn set_name(core: &mut Core, session: SessionId, request: &Request<'_>) -> Answer {
    name_session(core, session, request.arg(2))?;
    ok()
}

fn get_name(core: &Core, session: SessionId) -> Vec<u8> {
    match &core.sessions[session].identity {
        Some(identity) if !identity.name.is_empty() => encode::bulk(identity.name.as_bytes()),
        _ => encode::null(core.sessions[session].protocol),
    }
}

fn set_info(core: &mut Core, session: SessionId, request: &Request<'_>) -> Answer {
    let option = String::from_utf8_lossy(request.arg(2)).to_ascii_lowercase();
    let value = printable(request.arg(3));
    let is_lib_name = option == "lib-name";
    if !is_lib_name && option != "lib-ver" {
        let shown = String::from_utf8_lossy(request.arg(2));
        return Err(format!("ERR Unrecognized option '{shown}'"));
    }
    let Some(value) = value else {
        return Err(format!("ERR {option} cannot contain spaces, newlines or special characters."));
    };
    let identity = core.sessions[session].identity_mut();
    *(if is_lib_name { &mut identity.lib_name } else { &mut identity.lib_ver }) = value;
    ok()
}

fn no_evict(core: &mut Core, session: SessionId, request: &Request<'_>) -> Answer {
    let flags = &mut core.sessions[session].flags;
    match &request.arg(2).to_ascii_lowercase()[..] {
        b"on" => flags.insert(Flags::NO_EVICT),
        b"off" => flags.remove(Flags::NO_EVICT),
        _ => return Err(SYNTAX.into()),
    }
    ok()
}

fn no_touch(core: &mut Core, call: Call<'_>) -> Flow {
    let Call { session, id, request } = call;
    let on = match &request.arg(2).to_ascii_lowercase()[..] {
        b"on" => true,
        b"off" => false,
        _ => return core.reject(session, id, SYNTAX),
    };
    // Later requests use other connections and must not overtake earlier ones.
    if core.sessions[session].flags.contains(Flags::NO_TOUCH) != on
        && let Some(flow) = core.wait_until_quiet(session)
    {
        return flow;
    }
    core.sessions[session].leave_untouched(on);
    core.answer(session, id, ok())
}

fn client_reply(core: &mut Core, call: Call<'_>) -> Flow {
    let Call { session, id, request } = call;
    let flags = &mut core.sessions[session].flags;
    match &request.arg(2).to_ascii_lowercase()[..] {
        b"on" => {
            flags.remove(Flags::REPLY_OFF);
            flags.remove(Flags::REPLY_SKIP);
            core.answer(session, id, ok())
        }
        b"off" => {
            flags.insert(Flags::REPLY_OFF);
            core.answer(session, id, Ok(Vec::new()))
        }
        b"skip" => {
            let flow = core.answer(session, id, Ok(Vec::new()));
            let flags = &mut core.sessions[session].flags;
            if !flags.contains(Flags::REPLY_OFF) {
                flags.insert(Flags::REPLY_SKIP);
            }
            flow
        }
        _ => core.reject(session, id, SYNTAX),
    }
}

/// `SLOTSINFO [host:port] [start [count]]`: lists the slots that are served by a group. With a
/// server, only the slots of which it is the master are listed. Each entry has the slot's
/// number, its group, its master and whether it is locked.
fn slots_info(core: &Core, request: &Request<'_>) -> Answer {
    let named = match request.len() {
        0 | 1 => None,
        _ => core.routes.server_named(request.arg(1)).map(|server| core.routes.address(server)),
    };
    let first = 1 + usize::from(named.is_some());
    let number = |i: usize, default: usize| match request.len() > i {
        true => slot_number(request.arg(i), SLOT_COUNT),
        false => Ok(default),
    };
    let start = number(first, 0)?;
    let count = number(first + 1, SLOT_COUNT)?;
    let topology = &core.routes.topology;
    let mut out = Vec::new();
    let mut len = 0;
    for (slot, entry) in topology.slots.iter().enumerate().skip(start).take(count) {
        let Some(group) = entry.state.group() else {
            continue;
        };
        let group = topology.group(group);
        if named.as_ref().is_some_and(|named| *named != group.master) {
            continue;
        }
        len += 1;
        write::array(&mut out, 4);
        write::integer(&mut out, slot as i64);
        write::integer(&mut out, i64::from(group.id));
        write::bulk(&mut out, group.master.as_bytes());
        write::integer(&mut out, i64::from(entry.locked));
    }
    let mut whole = Vec::new();
    write::array(&mut whole, len);
    whole.extend_from_slice(&out);
    Ok(whole)
}

/// `SLOTSMAPPING [slot]`: the slot's number, its master, the master that its keys are migrated
/// from, and its replicas.
fn slots_mapping(core: &Core, request: &Request<'_>) -> Answer {
    let mut out = Vec::new();
    if request.len() > 1 {
        slot_mapping(core, slot_number(request.arg(1), SLOT_COUNT - 1)?, &mut out);
    } else {
        write::array(&mut out, SLOT_COUNT);
        (0..SLOT_COUNT).for_each(|slot| slot_mapping(core, slot, &mut out));
    }
    Ok(out)
}

fn slot_mapping(core: &Core, slot: usize, out: &mut Vec<u8>) {
    let topology = &core.routes.topology;
    let state = topology.slots[slot].state;
    let group = state.group().map(|group| topology.group(group));
    let from = match state {
        SlotState::Migrating { from, .. } => &topology.group(from).master,
        _ => "",
    };
    write::array(out, 4);
    write::bulk(out, slot.to_string().as_bytes());
    write::bulk(out, group.map_or("", |group| &group.master).as_bytes());
    write::bulk(out, from.as_bytes());
    let replicas = group.map_or(&[][..], |group| &group.replicas);
    write::array(out, replicas.len());
    for set in replicas {
        write::array(out, set.len());
        set.iter().for_each(|address| write::bulk(out, address.as_bytes()));
    }
}

pub(crate) fn kill(core: &mut Core, session: SessionId) {
    let Some(target) = core.sessions.get(session) else { return };
    if target.flags.contains(Flags::KILLS) {
        core.close_when_drained(session);
    } else {
        core.cut(session, CutReason::Killed);
    }
}
