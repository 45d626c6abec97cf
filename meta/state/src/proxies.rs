//! Proxies: their identity, their presence, and the epoch that each has applied.

use super::address::{self, Kind};
use super::limits::{NAME_BYTES_MAX, PROXIES_MAX, TEXT_BYTES_MAX};
use super::refusal::Refusal;
use super::{text, version};
use codis_proto::meta::v1 as pb;
use pb::Presence;
use pb::RefusalCode as Code;

/// The network types on which clients can reach a proxy.
pub(super) const PROTO_TYPES: [&str; 4] = ["tcp", "tcp4", "tcp6", "unix"];

fn unknown(token: &str) -> Refusal {
    let message =
        format!("there is no proxy {token:?}: see the list of proxies, or let it register");
    Refusal::new(Code::ProxyUnknown, message)
}

/// The proxy with that token and process.
fn process_mut<'a>(
    data: &'a mut pb::State,
    token: &str,
    process: u64,
) -> Result<&'a mut pb::Proxy, Refusal> {
    let proxy = data.proxies.get_mut(token).ok_or_else(|| unknown(token))?;
    Refusal::unless(proxy.process == process, Code::ProxyProcess, || {
        format!("another process of proxy {token} has registered since: register again")
    })?;
    Ok(proxy)
}

/// Registers a process. Returns the id of its proxy.
///
/// If a proxy at the same admin address is not online, the new one replaces it: it runs on the same
/// machine, but was started without the old token.
pub(super) fn register(data: &mut pb::State, change: &pb::ProxyRegister) -> Result<u64, Refusal> {
    check_product(data, change)?;
    let admin_addr = address::canonical(&change.admin_addr, Kind::Tcp)?;
    let proxy_addr = address::canonical(&change.proxy_addr, Kind::TcpOrPath)?;
    check_texts(change)?;
    let predecessor = predecessor(data, &change.token, &admin_addr)?;
    let known = data.proxies.get(&change.token);
    let count = data.proxies.len() + data.leaving.len();
    // A predecessor only moves to the list of leaving proxies, which does not make room.
    Refusal::unless(known.is_some() || count < PROXIES_MAX, Code::LimitReached, || {
        format!("there are {PROXIES_MAX} proxies, which is the limit: remove those that are gone")
    })?;
    let proxy = pb::Proxy {
        id: known.map_or(data.proxy_id_last + 1, |proxy| proxy.id),
        token: change.token.clone(),
        admin_addr,
        proxy_addr,
        proto_type: change.proto_type.clone(),
        datacenter: change.datacenter.clone(),
        start_unix_ms: change.start_unix_ms,
        version: change.version.clone(),
        hostname: change.hostname.clone(),
        pid: change.pid,
        shards: change.shards,
        directory: change.directory.clone(),
        system: change.system.clone(),
        presence: Presence::Online.into(),
        acked_epoch: acked_epoch(known, change),
        // It is running, so barriers wait for it again.
        fenced_epoch: 0,
        lost_epoch: 0,
        process: change.process,
        ignores_users: data.version >= version::V5 && change.protocol < version::V5,
    };
    if let Some(token) = predecessor {
        retire(data, &token);
    }
    data.restored.iter_mut().for_each(|restored| restored.has_proxies = true);
    let id = proxy.id;
    data.proxy_id_last = data.proxy_id_last.max(id);
    data.proxies.insert(proxy.token.clone(), proxy);
    Ok(id)
}

fn check_product(data: &pb::State, change: &pb::ProxyRegister) -> Result<(), Refusal> {
    Refusal::unless(change.product == data.product, Code::ProductMismatch, || {
        format!(
            "the proxy belongs to product {:?}, but this group to {:?}: correct product_name or \
             the group's address in the proxy's configuration",
            change.product, data.product
        )
    })?;
    super::migration::check_proxy(data, change)?;
    let foreign = change.cluster != 0 && change.cluster != data.cluster;
    Refusal::unless(!foreign, Code::ProductMismatch, || {
        "the proxy's persisted topology is from another metadata group of the same product name: \
         correct the group's address; restore that group's backup; or move the persisted \
         topology away to join this group"
            .into()
    })?;
    Refusal::unless(change.epoch <= data.epoch, Code::EpochConflict, || {
        format!(
            "the proxy has applied epoch {}, but this group is only at epoch {}: move its persisted \
             topology away and restart it",
            change.epoch, data.epoch
        )
    })
}

fn check_texts(change: &pb::ProxyRegister) -> Result<(), Refusal> {
    text::check_name("proxy's token", &change.token)?;
    text::check_text("proxy's data center", &change.datacenter, NAME_BYTES_MAX)?;
    text::check_text("proxy's version", &change.version, NAME_BYTES_MAX)?;
    text::check_text("proxy's host name", &change.hostname, TEXT_BYTES_MAX)?;
    text::check_text("proxy's directory", &change.directory, TEXT_BYTES_MAX)?;
    text::check_text("proxy's system", &change.system, TEXT_BYTES_MAX)?;
    Refusal::unless(PROTO_TYPES.contains(&change.proto_type.as_str()), Code::InvalidValue, || {
        format!(
            "{:?} is not a proto_type: give one of {}",
            change.proto_type,
            PROTO_TYPES.join(", ")
        )
    })
}

/// The other proxy at `admin_addr`, which must not be online.
fn predecessor(data: &pb::State, token: &str, admin_addr: &str) -> Result<Option<String>, Refusal> {
    let other = |proxy: &&pb::Proxy| proxy.admin_addr == admin_addr && proxy.token != token;
    let Some(other) = data.proxies.values().find(other) else { return Ok(None) };
    Refusal::unless(other.presence() != Presence::Online, Code::AddressTaken, || {
        format!(
            "{admin_addr} is the admin address of proxy {}, which is online: stop it first",
            other.token
        )
    })?;
    Ok(Some(other.token.clone()))
}

/// The epoch that a registering process has applied. It is the one that it reports, unless the same
/// process has acknowledged a later one since.
fn acked_epoch(known: Option<&pb::Proxy>, change: &pb::ProxyRegister) -> u64 {
    match known {
        Some(known) if known.process == change.process => known.acked_epoch.max(change.epoch),
        _ => change.epoch,
    }
}

pub(super) fn online(data: &mut pb::State, change: &pb::ProxyOnline) -> Result<(), Refusal> {
    let proxy = process_mut(data, &change.token, change.process)?;
    Refusal::unless(proxy.presence() != Presence::Stopped, Code::ProxyProcess, || {
        format!("this process of proxy {} has stopped: register again", change.token)
    })?;
    proxy.set_presence(Presence::Online);
    proxy.lost_epoch = 0;
    Ok(())
}

pub(super) fn offline(data: &mut pb::State, change: &pb::ProxyOffline) -> Result<(), Refusal> {
    let epoch = if data.version >= version::V6 { data.epoch } else { 0 };
    let proxy = process_mut(data, &change.token, change.process)?;
    // When a proxy stops, its stream breaks afterwards, which must not overwrite `Stopped`.
    let stopped = change.stopped || proxy.presence() == Presence::Stopped;
    proxy.set_presence(if stopped { Presence::Stopped } else { Presence::Lost });
    proxy.lost_epoch = if stopped { 0 } else { epoch };
    Ok(())
}

pub(super) fn remove(data: &mut pb::State, change: &pb::ProxyRemove) -> Result<(), Refusal> {
    let proxy = data.proxies.get(&change.token).ok_or_else(|| unknown(&change.token))?;
    let stopped = proxy.presence() == Presence::Stopped;
    Refusal::unless(stopped || change.force, Code::ProxyRunning, || {
        format!(
            "proxy {} at {} may still serve clients: stop it first, or remove it by force, which \
             shuts it out of every server",
            proxy.token, proxy.admin_addr
        )
    })?;
    retire(data, &change.token);
    Ok(())
}

/// Removes a known proxy from the list. Proxies see the removal, so it creates the next epoch.
fn retire(data: &mut pb::State, token: &str) {
    let Some(proxy) = data.proxies.remove(token) else { return };
    let epoch = data.epoch + 1;
    data.removals += 1;
    if proxy.presence() != Presence::Stopped {
        let leaving = pb::LeavingProxy { epoch, process: proxy.process };
        data.leaving.insert(token.to_owned(), leaving);
    }
}

/// Records acknowledgements. Those of proxies that have left or restarted since are ignored.
pub(super) fn acknowledge(data: &mut pb::State, change: &pb::ProxyAck) -> Result<(), Refusal> {
    let ahead = change.proxies.iter().find(|(_, acked)| acked.epoch > data.epoch);
    if let Some((token, acked)) = ahead {
        return Err(Refusal::new(
            Code::EpochConflict,
            format!(
                "proxy {token:?} acknowledged epoch {}, but the state is at {}: report it",
                acked.epoch, data.epoch
            ),
        ));
    }
    for (token, acked) in &change.proxies {
        if let Ok(proxy) = process_mut(data, token, acked.process) {
            proxy.acked_epoch = proxy.acked_epoch.max(acked.epoch);
        }
    }
    Ok(())
}
