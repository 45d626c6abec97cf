//! Groups and their servers.

use api::admin_server::Admin as _;
use codis_proto::admin::v1 as api;
use codis_proto::meta::v1 as pb;
use codis_state::server_address;
use pb::command::Change;
use tokio::time::Instant;
use tokio_stream::StreamExt as _;
use tonic::{Request, Status};

use super::{Calls, PROXIES_WAIT, Reply, done, note, number, ok, switch, unknown};
use crate::server::admin::{sync, waiting};
use crate::server::refused;

impl Calls {
    /// `group/...`
    pub(super) async fn group(&self, path: &[&str]) -> Reply {
        let gid = |text| number("a group", text);
        let call = self.call();
        match *path {
            ["create", group] => {
                self.change(Change::GroupCreate(pb::GroupCreate { group: gid(group)? })).await
            }
            ["remove", group] => {
                self.change(Change::GroupRemove(pb::GroupRemove { group: gid(group)? })).await
            }
            ["add", group, addr, ref datacenter @ ..] if datacenter.len() <= 1 => {
                let (addr, datacenter) = (addr.to_owned(), datacenter.concat());
                let request = api::AddServerRequest {
                    call,
                    gid: gid(group)?,
                    addr,
                    datacenter,
                    any_datacenter: true,
                };
                done(self.services.add_server(Request::new(request)).await)
            }
            ["del", group, addr] => {
                let change = pb::ServerRemove { group: gid(group)?, address: addr.to_owned() };
                self.change(Change::ServerRemove(change)).await
            }
            ["promote", group, addr] => {
                let (gid, addr) = (gid(group)?, addr.to_owned());
                let request = api::PromoteServerRequest { call, gid, addr, force: false };
                done(self.services.promote_server(Request::new(request)).await)
            }
            ["replica-groups", group, addr, enabled] => {
                let enabled = switch("replica-groups", enabled)?;
                self.set_replica_reads(self.call(), gid(group)?, addr, enabled).await
            }
            ["replica-groups-all", enabled] => {
                let enabled = switch("replica-groups-all", enabled)?;
                for group in self.groups().await? {
                    for server in group.servers.iter().filter(|one| one.replica_reads != enabled) {
                        let call = self.call_among_several();
                        self.set_replica_reads(call, group.gid, &server.addr, enabled).await?;
                    }
                }
                self.wait_for_proxies(|_| true).await?;
                ok()
            }
            ["resync", group] => self.resync(Some(gid(group)?)).await,
            ["resync-all"] => self.resync(None).await,
            ["action", "create", addr] => self.sync(addr).await,
            ["action", "remove", addr] => {
                sync::cancel(&self.serving, addr).await?;
                ok()
            }
            _ => unknown(),
        }
    }

    async fn groups(&self) -> Result<Vec<api::Group>, Status> {
        let groups = self.services.list_groups(Request::new(api::ListGroupsRequest {})).await?;
        Ok(groups.into_inner().groups)
    }

    async fn set_replica_reads(
        &self,
        call: Option<api::Call>,
        group: u32,
        addr: &str,
        enabled: bool,
    ) -> Reply {
        let change = pb::ServerSetReplicaReads { group, address: addr.to_owned(), enabled };
        self.change_with(call, Change::ServerSetReplicaReads(change)).await
    }

    /// In Codis, this sent the slots of a group to the proxies again. Here proxies follow the
    /// metadata group on their own, so this only waits until they have applied the newest topology.
    async fn resync(&self, gid: Option<u32>) -> Reply {
        let mut groups = self.groups().await?;
        if let Some(gid) = gid {
            groups.retain(|group| group.gid == gid);
            if groups.is_empty() {
                let why = format!("there is no group {gid}: see the list of groups");
                return Err(Status::not_found(why));
            }
        }
        self.wait_for_proxies(|_| true).await?;
        note("resync: nothing is sent, because proxies follow this group by themselves");
        for group in groups.iter().filter(|group| group.out_of_sync) {
            note(&format!(
                "the proxies know the servers of group {0}, but something is wrong with one of \
                 them: codis-admin status shows which one, and what to do",
                group.gid
            ));
        }
        ok()
    }

    /// Waits until the online proxies for which `meant` is true have applied the newest topology.
    pub(super) async fn wait_for_proxies(
        &self,
        meant: impl Fn(&str) -> bool,
    ) -> Result<(), Status> {
        let epoch = self.serving.node.read(|state| state.epoch()).await?;
        let until = Instant::now() + PROXIES_WAIT;
        let mut late = waiting::for_proxies(&self.serving.node, epoch, until).await?;
        late.retain(|token| meant(token));
        if late.is_empty() {
            return Ok(());
        }
        Err(Status::deadline_exceeded(format!(
            "these proxies have not applied the newest topology yet: {}. They will do so as soon \
             as they can; see their logs",
            late.join(", ")
        )))
    }

    /// Makes a server follow its group's master. Returns as soon as that is queued.
    async fn sync(&self, addr: &str) -> Reply {
        let address = server_address(addr).map_err(refused::by_rule)?;
        let groups = self.groups().await?;
        let masters = groups.iter().filter_map(|group| group.servers.first());
        if let Some(master) = masters.into_iter().find(|master| master.addr == address) {
            let facts = master.facts.clone().unwrap_or_default();
            if facts.role == "master" {
                note(&format!("{address} is already the master of its group"));
                return ok();
            }
            return Err(Status::failed_precondition(format!(
                "{address} should be the master of its group, but does not report that role: if it \
                 follows another server, make it a master again with REPLICAOF NO ONE"
            )));
        }
        let request = api::SyncServerRequest { call: self.call(), addr: address };
        let mut progress = self.services.sync_server(Request::new(request)).await?.into_inner();
        // The first message arrives at once, and the sync continues without a listener.
        progress.next().await.transpose()?;
        ok()
    }
}
