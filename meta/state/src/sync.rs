//! Syncs: a server becomes a replica of its group's master.
//!
//! A sync is waiting, then running, then gone. A failure is recorded on the server until a later
//! sync succeeds. Each group runs one sync at a time, because each one costs its master a full
//! copy.

use super::address::{self, Kind};
use super::operations::{self, Scope, Wanted};
use super::refusal::Refusal;
use super::version::{V5, V7};
use super::{groups, identity, reasons};
use codis_proto::meta::v1 as pb;
use pb::RefusalCode as Code;

/// The group and the position of the server `address`.
pub(super) fn place(data: &pb::State, address: &str) -> Result<(u32, usize), Refusal> {
    let address = address::canonical(address, Kind::TcpOrPath)?;
    groups::find(data, &address).ok_or_else(|| {
        Refusal::new(
            Code::ServerUnknown,
            format!("no group has a server {address}: see the list of groups, or add it"),
        )
    })
}

fn server_mut(data: &mut pb::State, (group, position): (u32, usize)) -> &mut pb::Server {
    &mut groups::get_mut(data, group).servers[position]
}

/// The position of the server `address`, if it has the sync `order` in the given phase.
fn phase(
    data: &pb::State,
    address: &str,
    order: u64,
    running: bool,
) -> Result<(u32, usize), Refusal> {
    let at = place(data, address)?;
    let sync = data.groups[&at.0].servers[at.1].sync.as_ref();
    let good = sync.is_some_and(|sync| sync.order == order && sync.running == running);
    let words = if running { "running" } else { "waiting" };
    Refusal::unless(good, Code::SyncPhase, || {
        format!("{address} has no sync {order} that is {words}: check its group's state")
    })?;
    Ok(at)
}

pub(super) fn begin(data: &mut pb::State, change: &pb::GroupSyncBegin) -> Result<(), Refusal> {
    let at = place(data, &change.address)?;
    let group = &data.groups[&at.0];
    operations::admit(data, Wanted::Sync, &Scope::of_groups([at.0]))?;
    Refusal::unless(at.1 != 0, Code::ServerIsMaster, || {
        format!("{} is the master of group {}: only a replica can be synced", change.address, at.0)
    })?;
    Refusal::unless(group.servers[at.1].sync.is_none(), Code::SyncUnderWay, || {
        format!("{} is being synced already: wait for it to finish", change.address)
    })?;
    identity::refuse_twins(data, &[at.0].into())?;
    let run_id = match change.run_id.as_str() {
        _ if data.version < V5 => String::new(),
        "" => group.servers[at.1].run_id.clone(),
        run_id => run_id.to_owned(),
    };
    identity::check_run(&change.address, &run_id)?;
    data.order_last += 1;
    let (order, saves_data) = (data.order_last, change.saves_data && data.version >= V7);
    let server = server_mut(data, at);
    server.expendable_run = run_id;
    server.sync = Some(pb::Sync { order, saves_data, ..pb::Sync::default() });
    if let Some(deposed) = &mut server.deposed {
        deposed.kept = false;
    }
    groups::get_mut(data, at.0).sync_steps += 1;
    Ok(())
}

pub(super) fn advance(data: &mut pb::State, change: &pb::GroupSyncAdvance) -> Result<(), Refusal> {
    let at = phase(data, &change.address, change.order, false)?;
    let scope = Scope::of_groups([at.0]);
    operations::admit(data, Wanted::Sync, &scope)?;
    operations::start(data, Wanted::Sync, &scope)?;
    identity::refuse_twins(data, &[at.0].into())?;
    server_mut(data, at).sync.iter_mut().for_each(|sync| sync.running = true);
    groups::get_mut(data, at.0).sync_steps += 1;
    Ok(())
}

pub(super) fn finish(data: &mut pb::State, change: &pb::GroupSyncFinish) -> Result<(), Refusal> {
    // A waiting sync can only end by failing, which cancels it.
    let running = phase(data, &change.address, change.order, true);
    let at = match running {
        Err(_) if change.failure_code.is_some() => {
            phase(data, &change.address, change.order, false)?
        }
        at => at?,
    };
    let server = server_mut(data, at);
    (server.sync, server.expendable_run) = (None, String::new());
    if change.failure_code.is_none() {
        // Whether it still lacks data that it had before a restart shows later.
        (server.deposed, server.in_step, server.has_followed) = (None, true, true);
        (server.incomplete, server.has_missed_promotion) = (false, false);
    }
    server.sync_failure_code =
        change.failure_code.as_ref().and_then(|it| reasons::stored(Some(it)));
    groups::get_mut(data, at.0).sync_steps += 1;
    Ok(())
}
