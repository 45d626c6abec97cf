//! CLUSTER and ASKING. The replies describe a Redis Cluster of masters without replicas.

use super::{Modes, shown};
use crate::clients::Port;
use crate::cluster_slots::{CLUSTER_SLOTS, key_slot};
use crate::command::{CommandId, ids};
use crate::engine::core::connections::answers::Answer;
use crate::engine::core::{Call, Core, Flow};
use crate::ids::SessionId;
use crate::peers::{Endpoint, View};
use crate::resp::{Protocol, encode, write};
use std::fmt::Write;

/// Redis's error, by which clients detect that they should not use cluster mode, and a hint.
const DISABLED: &str = "ERR This instance has cluster support disabled: for clients in cluster \
                        mode, set proxy_cluster_addr and connect to that port";

const HELP: [&str; 2] = [
    "CLUSTER <subcommand> [<arg> [value] [opt] ...]. Each proxy appears as a master. Subcommands are:",
    "HELP, INFO, KEYSLOT <key>, MYID, MYSHARDID, NODES, REPLICAS <node-id>, SHARDS, SLOTS",
];

/// The epoch of all nodes. It never changes, because a SCAN fails if its node gets other slots.
const EPOCH: u32 = 1;

/// Redis's error for a command of Redis Cluster that a session sends to another port.
pub(crate) fn refusal(core: &Core, session: SessionId, id: CommandId) -> Option<String> {
    let is_of_cluster = id == ids::ASKING || id.command().name.starts_with("cluster|");
    let is_disabled = is_of_cluster && core.sessions[session].entrance.port != Port::Cluster;
    is_disabled.then(|| DISABLED.to_owned())
}

impl Modes {
    /// Runs ASKING, or a subcommand of CLUSTER.
    pub(crate) fn cluster(&mut self, core: &mut Core, call: Call<'_>) -> Flow {
        let answer = match (refusal(core, call.session, call.id), &self.view.node) {
            (None, Some(me)) => answer(core, call, &self.view, me),
            _ => Err(DISABLED.to_owned()),
        };
        if matches!(call.id, ids::CLUSTER_SLOTS | ids::CLUSTER_SHARDS | ids::CLUSTER_NODES) {
            self.outdated.forget(call.session);
        }
        core.answer(call.session, call.id, answer)
    }
}

fn answer(core: &Core, call: Call<'_>, view: &View, me: &Endpoint) -> Answer {
    let Call { session, id, request } = call;
    let target = &core.sessions[session];
    let mut out = Vec::new();
    match id {
        ids::CLUSTER_HELP => {
            write::array(&mut out, HELP.len());
            HELP.iter().for_each(|line| write::simple(&mut out, line));
        }
        ids::CLUSTER_SLOTS => slots(&mut out, view, target.protocol),
        ids::CLUSTER_SHARDS => {
            shards(&mut out, view, target.protocol, target.entrance.is_encrypted)
        }
        ids::CLUSTER_NODES => {
            write::verbatim(&mut out, target.protocol, nodes(view, me).as_bytes())
        }
        ids::CLUSTER_INFO => write::verbatim(&mut out, target.protocol, info(view, me).as_bytes()),
        ids::CLUSTER_MYID | ids::CLUSTER_MYSHARDID => out = encode::bulk(me.id().as_bytes()),
        ids::CLUSTER_KEYSLOT => out = encode::integer(key_slot(request.arg(2)).into()),
        ids::CLUSTER_REPLICAS | ids::CLUSTER_SLAVES => {
            if !view.nodes.iter().chain([me]).any(|node| node.id().as_bytes() == request.arg(2)) {
                return Err(format!("ERR Unknown node {}", shown(request.arg(2))));
            }
            write::array(&mut out, 0);
        }
        // ASKING changes nothing, because no slot is ever half moved.
        _ => write::simple(&mut out, "OK"),
    }
    Ok(out)
}

fn slots(out: &mut Vec<u8>, view: &View, protocol: Protocol) {
    write::array(out, view.nodes.len());
    for (node, slots) in view.shares() {
        write::array(out, 3);
        write::integer(out, slots.start.into());
        write::integer(out, i64::from(slots.end) - 1);
        write::array(out, 4);
        write::bulk(out, node.host.as_bytes());
        write::integer(out, node.port.into());
        write::bulk(out, node.id().as_bytes());
        write::map(out, protocol, 0);
    }
}

fn shards(out: &mut Vec<u8>, view: &View, protocol: Protocol, is_encrypted: bool) {
    let texts = |out: &mut Vec<u8>, texts: &[&str]| {
        texts.iter().for_each(|text| write::bulk(out, text.as_bytes()));
    };
    write::array(out, view.nodes.len());
    for (node, slots) in view.shares() {
        write::map(out, protocol, 2);
        texts(out, &["slots"]);
        write::array(out, 2);
        write::integer(out, slots.start.into());
        write::integer(out, i64::from(slots.end) - 1);
        texts(out, &["nodes"]);
        write::array(out, 1);
        write::map(out, protocol, 7);
        texts(out, &["id", &node.id(), if is_encrypted { "tls-port" } else { "port" }]);
        write::integer(out, node.port.into());
        texts(out, &["ip", &node.host, "endpoint", &node.host]);
        texts(out, &["role", "master", "replication-offset"]);
        write::integer(out, 0);
        texts(out, &["health", "online"]);
    }
}

/// The text of CLUSTER NODES. No node has a port for the cluster bus.
fn nodes(view: &View, me: &Endpoint) -> String {
    let shares =
        view.shares().map(|(node, slots)| (node, format!(" {}-{}", slots.start, slots.end - 1)));
    // Clients expect `myself`, also in a proxy that has no slots because it starts or stops.
    let without_slots = (!view.nodes.contains(me)).then(|| (me, String::new()));
    let mut text = String::new();
    for (node, slots) in shares.chain(without_slots) {
        let flags = if node == me { "myself,master" } else { "master" };
        // Writing to a String cannot fail.
        let _ = writeln!(text, "{} {node}@0 {flags} - 0 0 {EPOCH} connected{slots}", node.id());
    }
    text
}

/// The text of CLUSTER INFO.
fn info(view: &View, me: &Endpoint) -> String {
    let size = view.nodes.len();
    let known = size + usize::from(!view.nodes.contains(me));
    format!(
        "cluster_state:ok\r\ncluster_slots_assigned:{CLUSTER_SLOTS}\r\n\
         cluster_slots_ok:{CLUSTER_SLOTS}\r\ncluster_slots_pfail:0\r\ncluster_slots_fail:0\r\n\
         cluster_known_nodes:{known}\r\ncluster_size:{size}\r\ncluster_current_epoch:{EPOCH}\r\n\
         cluster_my_epoch:{EPOCH}\r\ncluster_stats_messages_sent:0\r\n\
         cluster_stats_messages_received:0\r\n"
    )
}
