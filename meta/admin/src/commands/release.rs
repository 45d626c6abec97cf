//! `codis-admin group release`: removes a group from the product, and has the leader undo what
//! Codis did to its servers.

use super::Session;
use crate::cli::{Consent, Wait};
use crate::{Failure, confirm, output};
use clap::Args;
use codis_conventions::text::count;
use codis_member::client::Api;
use codis_proto::admin::v1 as api;
use codis_proto::meta::v1 as meta;
use meta::command::Change;
use meta::pairing::Phase;
use std::time::Duration;

/// How long the leader may take, including the time for replicas to reconnect.
const RELEASE_TIME: Duration = Duration::from_secs(120);

#[derive(Debug, Args)]
pub(crate) struct Release {
    /// The group: its slots go offline, and it is removed with its servers
    #[arg(long, required_unless_present = "addr", conflicts_with = "addr")]
    gid: Option<u32>,
    /// A server that is in no group any more; may be repeated
    #[arg(long, value_parser = codis_service::address::plain)]
    addr: Vec<String>,
    /// Continue although a server does not answer, or a replica has no link to its master
    #[arg(long)]
    force: bool,
    #[command(flatten)]
    consent: Consent,
}

/// What has to be removed from the state first.
struct Removal {
    gid: u32,
    slots: Vec<u32>,
    force: bool,
}

impl Session {
    pub(super) async fn release(&mut self, release: Release) -> Result<(), Failure> {
        let Release { gid, addr, force, consent } = release;
        let (addrs, removal) = match gid {
            Some(gid) => self.removal(gid, force).await.map(|(addrs, it)| (addrs, Some(it)))?,
            None => (addr, None),
        };
        let mut request = api::ReleaseServersRequest { addrs, confirm: false, force };
        let found = self.release_servers(&request).await?;
        if !force {
            refuse_obstacles(&found, "nothing was done")?;
        }
        confirm::ask(&question(&request.addrs, removal.as_ref()), consent.confirm)?;
        if let Some(removal) = removal {
            self.remove(removal, &request.addrs).await?;
        }
        request.confirm = true;
        let released = self.release_servers(&request).await;
        let released = released.map_err(|failure| match gid {
            Some(_) => unfinished(&failure.to_string(), request.addrs.iter()),
            None => failure,
        })?;
        if !released.done {
            let again = again(request.addrs.iter());
            return refuse_obstacles(&released, &format!("no server is released; {again}"));
        }
        self.output.answer("codis.admin.v1.Released", &released, || output::released(&released))?;
        let failed = released.servers.iter().filter(|server| !server.error.is_empty());
        match failed.clone().count() {
            0 => Ok(()),
            number => {
                let what = format!("the release of {} is incomplete", count(number, "server"));
                Err(unfinished(&what, failed.map(|server| &server.addr)))
            }
        }
    }

    async fn release_servers(
        &mut self,
        request: &api::ReleaseServersRequest,
    ) -> Result<api::Released, Failure> {
        Ok(self.client.call_for(RELEASE_TIME, request.clone(), Api::release_servers).await?)
    }

    /// The servers of a group, master first, and its slots. Refuses a group that is changing.
    async fn removal(&mut self, gid: u32, force: bool) -> Result<(Vec<String>, Removal), Failure> {
        let refuse = |why: String| Err(Failure::Said(why));
        let groups = self.groups().await?.groups;
        let Some(group) = groups.into_iter().find(|group| group.gid == gid) else {
            return refuse(format!(
                "there is no group {gid}. If it was removed or released before, release its \
                 servers with --addr"
            ));
        };
        let slots = self.list_slots().await?.slots;
        let moves = |slot: &meta::Slot| {
            slot.action.as_ref().is_some_and(|action| slot.group == gid || action.target == gid)
        };
        if group.promotion.is_some() || slots.iter().any(moves) {
            return refuse(format!(
                "group {gid}'s master is being changed, or slots move to or from it: wait until \
                 that has finished, or cancel the moves"
            ));
        }
        let is_standby = self.standby_status().await?.phase() == Phase::Standby;
        if is_standby && slots.iter().any(|slot| slot.group == gid) {
            return refuse(format!(
                "this product is a standby, and needs group {gid} for the primary's slots: promote \
                 it first, or replace a server with `codis-admin group add` and `group del`"
            ));
        }
        let by_rules = self.get_placement().await?.leftovers_at.contains(&gid);
        if !force && (by_rules || slots.iter().any(|slot| slot.leftovers_at.contains(&gid))) {
            return refuse(format!(
                "group {gid} still has old copies of slots that have moved: wait until `codis-admin \
                 slots status` shows no cleanup, or use --force to keep them"
            ));
        }
        let slots = (0..).zip(&slots).filter(|(_, slot)| slot.group == gid).map(|(id, _)| id);
        let addrs = group.servers.into_iter().map(|server| server.addr).collect();
        Ok((addrs, Removal { gid, slots: slots.collect(), force }))
    }

    /// Takes the slots offline, and removes the servers and the group.
    async fn remove(&mut self, removal: Removal, addrs: &[String]) -> Result<(), Failure> {
        let Removal { gid: group, slots, force } = removal;
        let offline = slots.chunk_by(|one, next| one + 1 == *next).map(|run| {
            let slots = Some(meta::SlotRange { first: run[0], last: run[run.len() - 1] });
            Change::SlotsOffline(meta::SlotsOffline { slots })
        });
        let remove = |address: &String| meta::ServerRemove { group, address: address.clone() };
        let servers = addrs.iter().rev().map(remove).map(Change::ServerRemove);
        for change in offline.chain(servers) {
            let request =
                api::ChangeRequest { force, ..api::ChangeRequest::new(self.named(), change) };
            let made = self.client.call(request, Api::change).await;
            made.map_err(|error| {
                let what = format!("{error}. Repeat this command until group {group} is gone");
                unfinished(&what, addrs.iter())
            })?;
        }
        let last = Change::GroupRemove(meta::GroupRemove { group });
        let request = api::ChangeRequest::new(self.change(Wait { no_wait: false }), last);
        let changed = self.client.call(request, Api::change).await;
        let changed = changed.map_err(|error| unfinished(&error.to_string(), addrs.iter()))?;
        self.output.said(&output::changed(&format!("group {group} is removed"), &changed));
        Ok(())
    }
}

fn question(addrs: &[String], removal: Option<&Removal>) -> String {
    let servers = format!("releases {} from Codis", count(addrs.len(), "server"));
    match removal {
        None => format!("this {servers}"),
        Some(Removal { gid, slots, .. }) if slots.is_empty() => {
            format!("this removes group {gid}, and {servers}")
        }
        Some(Removal { gid, slots, .. }) => format!(
            "this takes {} offline, so that requests for their keys fail, removes group {gid}, and \
             {servers}",
            count(slots.len(), "slot")
        ),
    }
}

/// Fails if there is a reason not to release one of the servers. `state` says where that leaves
/// them.
fn refuse_obstacles(found: &api::Released, state: &str) -> Result<(), Failure> {
    let errors = found.servers.iter().map(|server| server.error.as_str());
    let errors: Vec<&str> = errors.filter(|error| !error.is_empty()).collect();
    if errors.is_empty() {
        return Ok(());
    }
    Err(Failure::Said(format!("{}. Repair that, or use --force: {state}", errors.join("; "))))
}

fn again<'a>(addrs: impl Iterator<Item = &'a String>) -> String {
    let flags: Vec<String> = addrs
        .map(|addr| format!("--addr {typed}", typed = codis_conventions::shell::word(addr)))
        .collect();
    format!("finish with `codis-admin group release {}`", flags.join(" "))
}

fn unfinished<'a>(what: &str, addrs: impl Iterator<Item = &'a String>) -> Failure {
    Failure::Said(format!("{what}; {}", again(addrs)))
}
