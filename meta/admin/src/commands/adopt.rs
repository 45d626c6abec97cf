//! `codis-admin adopt`: copies the topology of a running Codis 3.2. It changes no server's role or
//! data, and each step can be repeated.

use super::Session;
use crate::cli::Consent;
use crate::compat::topom::{self, Topology};
use crate::{Failure, confirm, output};
use codis_conventions::text::count;
use codis_member::client::Api;
use codis_problems::Code;
use codis_proto::admin::v1 as api;
use codis_proto::meta::v1 as meta;
use meta::command::Change;

const NEXT_STEPS: &str = "\
note: failover is off and there are no placement rules, because the proxies of Codis know neither.
Change nothing in the old dashboard from now on. Move the clients to new proxies, stop the old
proxies and the dashboard, and then run `codis-admin config set failover_after=2s`";

const UNFINISHED: &str = "note: a part may be adopted; the same command continues from there";

/// Refuses a product that has anything but a part of this topology.
fn check(old: &Topology, status: &api::Status) -> Result<(), String> {
    if old.product != status.product {
        return Err(format!(
            "the dashboard has product {:?}, but the metadata group has {:?}: start the members with \
             its product_name and an empty data_dir",
            old.product, status.product
        ));
    }
    for group in status.groups.iter().flat_map(|all| &all.groups) {
        let theirs =
            old.groups.iter().find(|it| it.id == group.gid).map_or(&[][..], |it| &it.servers);
        let is_same =
            group.servers.iter().zip(theirs).all(|(ours, theirs)| ours.addr == theirs.addr);
        if !is_same || group.servers.len() > theirs.len() {
            return Err(format!(
                "group {} has other servers here than in the dashboard",
                group.gid
            ));
        }
    }
    let slots = status.slots.iter().flat_map(|all| &all.slots).zip(&old.slots);
    let differs = |(ours, theirs): (&meta::Slot, &u32)| {
        ![0, *theirs].contains(&ours.group) || ours.action.is_some()
    };
    match slots.map(differs).position(|differs| differs) {
        Some(slot) => Err(format!("slot {slot} is on another group here than in the dashboard")),
        None => Ok(()),
    }
}

impl Session {
    pub(super) async fn adopt(&mut self, dashboard: &str, consent: Consent) -> Result<(), Failure> {
        let refused = |why| Failure::Said(format!("nothing was adopted: {why}"));
        let old = topom::fetch(dashboard).await.map_err(refused)?;
        let status =
            self.client.call(api::GetStatusRequest { brief: true }, Api::get_status).await?;
        check(&old, &status).map_err(refused)?;
        let servers: usize = old.groups.iter().map(|group| group.servers.len()).sum();
        let what = format!(
            "{} with {} and {}",
            count(old.groups.len(), "group"),
            count(servers, "server"),
            count(old.slots.iter().filter(|group| **group != 0).count(), "slot")
        );
        let ours = status.slots.unwrap_or_default().slots;
        let groups = status.groups.unwrap_or_default().groups;
        let is_complete = ours.iter().map(|slot| &slot.group).eq(&old.slots)
            && groups.iter().map(|group| group.servers.len()).sum::<usize>() == servers;
        if !is_complete {
            self.reach_servers(&old).await.map_err(refused)?;
            confirm::ask(&format!("this takes over {what} from {dashboard}"), consent.confirm)?;
            let adopted = async {
                self.behave_like_codis().await?;
                self.adopt_groups(&old, &groups).await?;
                self.adopt_slots(&old.slots).await
            };
            adopted.await.inspect_err(|_| self.output.said(UNFINISHED))?;
        }
        if topom::fetch(dashboard).await.as_ref() != Ok(&old) {
            return Err(Failure::Said(format!(
                "the topology of {dashboard} has changed or cannot be read again, so the copy may be \
                 wrong: send no clients to new proxies, and run this command again"
            )));
        }
        let groups = self.groups().await?;
        self.output.answer("codis.admin.v1.Groups", &groups, || {
            let sentinels = match old.sentinels.join(", ") {
                none if none.is_empty() => none,
                all => format!(
                    "\nwarning: stop the sentinels {all}: only the old proxies would follow them"
                ),
            };
            format!(
                "{}\n{what} are adopted{sentinels}\n{NEXT_STEPS}",
                output::groups(&groups.groups)
            )
        })
    }

    /// Checks that the leader reaches every server. A plan asks them all before anything else.
    async fn reach_servers(&mut self, old: &Topology) -> Result<(), String> {
        let servers = old.groups.iter().flat_map(|group| &group.servers);
        let servers =
            servers.map(|it| api::DeclaredServer { addr: it.addr.clone(), ..Default::default() });
        let declared =
            api::Declaration { servers: servers.collect(), groups: Some(1), ..Default::default() };
        let request = api::PlanShapeRequest {
            caller_version: codis_state::VERSION,
            mode: api::plan_shape_request::Mode::Apply.into(),
            declaration: Some(declared),
            ..Default::default()
        };
        // Nothing else of the plan matters, not even whether there is one.
        let plan = self.client.call_for(super::shape::PLAN_TIME, request, Api::plan_shape).await;
        let obstacles = plan.unwrap_or_default().obstacles;
        let silent = obstacles.iter().filter(|it| Code::NewServerSilent.is_of(it));
        match silent.map(output::problem).collect::<Vec<_>>().join("; ") {
            none if none.is_empty() => Ok(()),
            all => Err(format!("{all}, or remove it in the old dashboard")),
        }
    }

    /// Turns off what the old proxies would not take part in.
    async fn behave_like_codis(&mut self) -> Result<(), Failure> {
        let values = [("failover_after".to_owned(), "0".to_owned())].into();
        let request = api::SetSettingsRequest { call: self.named(), values };
        self.client.call(request, Api::set_settings).await?;
        let remove = self.client.call(api::GetPlacementRequest {}, Api::get_placement).await?.rules;
        if !remove.is_empty() {
            let request = api::EditPlacementRequest { call: self.named(), remove, add: Vec::new() };
            self.client.call(request, Api::edit_placement).await?;
        }
        Ok(())
    }

    async fn adopt_groups(&mut self, old: &Topology, ours: &[api::Group]) -> Result<(), Failure> {
        for group in &old.groups {
            let (gid, known) = (group.id, ours.iter().find(|ours| ours.gid == group.id));
            if known.is_none() {
                self.make_quietly(Change::GroupCreate(meta::GroupCreate { group: gid })).await?;
            }
            for (place, server) in group.servers.iter().enumerate() {
                let (addr, datacenter) = (server.addr.clone(), server.datacenter.clone());
                if known.is_none_or(|known| known.servers.len() <= place) {
                    let request = api::AddServerRequest {
                        call: self.named(),
                        gid,
                        addr,
                        datacenter,
                        any_datacenter: true,
                    };
                    let added = self.client.call(request, Api::add_server).await?;
                    added.notes.iter().for_each(|note| self.output.said(&format!("note: {note}")));
                }
                if server.replica_reads {
                    let set = meta::ServerSetReplicaReads {
                        group: gid,
                        address: server.addr.clone(),
                        enabled: true,
                    };
                    self.make_quietly(Change::ServerSetReplicaReads(set)).await?;
                }
            }
        }
        Ok(())
    }

    async fn adopt_slots(&mut self, groups: &[u32]) -> Result<(), Failure> {
        let mut beg = 0;
        for range in groups.chunk_by(|one, next| one == next) {
            let (gid, end) = (range[0], beg + range.len() as u32 - 1);
            if gid != 0 {
                // The old proxies do not find any other keys either.
                let call = self.allowing(vec![api::Harm::HiddenKeys.into()]);
                self.client
                    .call(api::AssignSlotsRequest { call, beg, end, gid }, Api::assign_slots)
                    .await?;
            }
            beg = end + 1;
        }
        Ok(())
    }

    async fn make_quietly(&mut self, change: Change) -> Result<(), Failure> {
        let request = api::ChangeRequest::new(self.named(), change);
        Ok(self.client.call(request, Api::change).await.map(drop)?)
    }
}
