//! `codis-admin group ...`

use super::Session;
use super::moves::{By, Follow};
use super::release::Release;
use crate::cli::MoveConsent;
use crate::cli::{Consent, TakeOver, Wait};
use crate::{Failure, confirm, output};
use clap::Subcommand;
use codis_member::client::{Api, ClientError, Retry};
use codis_proto::admin::v1 as api;
use codis_proto::meta::v1 as meta;
use meta::command::Change;
use std::time::Duration;

/// How long a sync may take: copying the data of a large server.
const SYNC_TIMEOUT: Duration = Duration::from_secs(24 * 3600);

/// How long a promotion may take: the longest barrier, the time for the replica to catch up with
/// its master, and a change of the leader that has to resume it.
const PROMOTION_TIME: Duration = Duration::from_secs(180);

/// An address as the group lists it. The group itself refuses one that is none.
fn as_listed(address: String) -> String {
    codis_state::server_address(&address).unwrap_or(address)
}

#[derive(Debug, Subcommand)]
pub(crate) enum GroupCommand {
    /// Create a group without servers
    #[command(after_help = "Example:\n  codis-admin group create --gid 1")]
    Create {
        /// The group's number, 1 to 9999
        #[arg(long)]
        gid: u32,
        #[command(flatten)]
        wait: Wait,
    },
    /// Remove a group that has no servers and no slots
    #[command(after_help = "Example:\n  codis-admin group remove --gid 1 --confirm")]
    Remove {
        /// The group's number
        #[arg(long)]
        gid: u32,
        #[command(flatten)]
        consent: Consent,
        #[command(flatten)]
        wait: Wait,
    },
    /// List the groups with the state of their servers
    #[command(after_help = "Example:\n  codis-admin group list")]
    List,
    /// Add a server; the first one of a group is its master
    #[command(
        after_help = "Example:\n  codis-admin group add --gid 1 --addr 10.0.1.1:6379 --datacenter \
                      east"
    )]
    Add {
        /// The group's number
        #[arg(long)]
        gid: u32,
        /// The server: host:port, or the path of a unix socket
        #[arg(long, value_parser = codis_service::address::plain)]
        addr: String,
        /// The data center of the server: proxies prefer replicas in their own
        #[arg(long, default_value = "", hide_default_value = true)]
        datacenter: String,
        #[command(flatten)]
        taking: TakeOver,
        #[command(flatten)]
        wait: Wait,
    },
    /// Remove a server from its group; its data is kept
    #[command(after_help = "Example:\n  codis-admin group del --addr 10.0.1.2:6379 --confirm")]
    Del {
        /// The group's number; by default, the group that has the server
        #[arg(long)]
        gid: Option<u32>,
        /// The server
        #[arg(long, value_parser = codis_service::address::plain)]
        addr: String,
        /// Remove it although moved keys are not safe yet, or it has a standby's only copy
        #[arg(long)]
        force: bool,
        #[command(flatten)]
        consent: Consent,
        #[command(flatten)]
        wait: Wait,
    },
    /// Follow a server to its new address; it keeps its role and its data
    #[command(
        after_help = "Example:\n  codis-admin group set-addr --addr 10.0.1.2:6379 --to 10.0.7.2:6379"
    )]
    SetAddr {
        /// The address that its group has
        #[arg(long, value_parser = codis_service::address::plain)]
        addr: String,
        /// The new address
        #[arg(long, visible_alias = "new-addr", value_name = "ADDR")]
        #[arg(value_parser = codis_service::address::plain)]
        to: String,
        #[command(flatten)]
        wait: Wait,
    },
    /// Stop reporting that a server's configuration may lose data after a restart
    #[command(after_help = "Example:\n  codis-admin group acknowledge --addr 10.0.1.2:6379")]
    Acknowledge {
        /// The server
        #[arg(long, value_parser = codis_service::address::plain)]
        addr: String,
        /// Report it again
        #[arg(long)]
        undo: bool,
        #[command(flatten)]
        wait: Wait,
    },
    /// Make a replica the master of its group; no acknowledged write is lost
    #[command(after_help = "Examples:\n  codis-admin group promote --addr 10.0.1.2:6379\n  \
                      codis-admin group promote --addr 10.0.1.2:6379 --force")]
    Promote {
        /// The group's number; by default, the group that has the server
        #[arg(long)]
        gid: Option<u32>,
        /// The replica
        #[arg(long, value_parser = codis_service::address::plain)]
        addr: String,
        /// Promote without the current master, which may have failed; writes that the replica has
        /// not received are lost
        #[arg(long)]
        force: bool,
        #[command(flatten)]
        wait: Wait,
    },
    /// Make a server a replica of its group's master; its own data is replaced
    #[command(after_help = "Example:\n  codis-admin group sync --addr 10.0.1.2:6379 --confirm")]
    Sync {
        /// The server
        #[arg(long, value_parser = codis_service::address::plain)]
        addr: String,
        /// Start the sync and exit: `group list` shows its progress
        #[arg(long)]
        detach: bool,
        /// Accept a server that another metadata group has used: see `group take-over`
        #[arg(long)]
        take_over: bool,
        #[command(flatten)]
        consent: Consent,
    },
    /// Show and clear the marks that another metadata group has left on a server, and that lock
    /// this group out
    #[command(after_help = "Example:\n  codis-admin group take-over --addr 10.0.1.2:6379")]
    TakeOver {
        /// The server, whether or not it is in a group yet
        #[arg(long, value_parser = codis_service::address::plain)]
        addr: String,
        #[command(flatten)]
        consent: Consent,
    },
    /// Remove a group, and undo what Codis did to its servers: they keep their data and their
    /// replication, and run on without Codis
    #[command(after_help = "Examples:
  codis-admin group release --gid 3                    # asks first
  codis-admin group release --addr 10.0.1.2:6379       # a server that was removed, or was down")]
    Release(Release),
    /// Move all slots of a group evenly to the others, so that its servers can be removed
    #[command(after_help = "Examples:
  codis-admin group drain --gid 3                      # shows the plan, then asks
  codis-admin group drain --gid 3 --by bytes --confirm --wait")]
    Drain {
        /// The group's number
        #[arg(long)]
        gid: u32,
        /// What to balance the other groups by
        #[arg(long, value_enum, default_value_t = By::Slots)]
        by: By,
        #[command(flatten)]
        consent: MoveConsent,
        #[command(flatten)]
        follow: Follow,
    },
    /// Set how many replicas of a group must confirm a write before the client gets its reply
    #[command(after_help = "Examples:
  codis-admin group write-acks --gid 1 --replicas 1
  codis-admin group write-acks --gid 1 --default")]
    WriteAcks {
        /// The group's number
        #[arg(long)]
        gid: u32,
        /// How many replicas; 0 for none
        #[arg(long, required_unless_present = "default", conflicts_with = "default")]
        replicas: Option<u32>,
        /// Use the value of the setting write_acks
        #[arg(long)]
        default: bool,
        #[command(flatten)]
        wait: Wait,
    },
    /// Allow or forbid reads from a server while it is a replica
    #[command(after_help = "Example:\n  codis-admin group replica-reads --addr 10.0.1.2:6379 \
                      --enabled true")]
    ReplicaReads {
        /// The group's number; by default, the group that has the server
        #[arg(long)]
        gid: Option<u32>,
        /// The server
        #[arg(long, value_parser = codis_service::address::plain)]
        addr: String,
        /// Whether reads are allowed
        #[arg(long, action = clap::ArgAction::Set)]
        enabled: bool,
        #[command(flatten)]
        wait: Wait,
    },
}

impl Session {
    pub(super) async fn group(&mut self, command: GroupCommand) -> Result<(), Failure> {
        match command {
            GroupCommand::Create { gid: group, wait } => {
                self.make(Change::GroupCreate(meta::GroupCreate { group }), wait).await
            }
            GroupCommand::Remove { gid: group, consent, wait } => {
                confirm::ask(&format!("this removes group {group}"), consent.confirm)?;
                self.make(Change::GroupRemove(meta::GroupRemove { group }), wait).await
            }
            GroupCommand::List => {
                let groups = self.groups().await?;
                self.output
                    .answer("codis.admin.v1.Groups", &groups, || output::groups(&groups.groups))
            }
            GroupCommand::Add { gid, addr, datacenter, taking, wait } => {
                if taking.take_over {
                    self.take_over(&addr, taking.confirm).await?;
                }
                let call = self.change(wait);
                let request = api::AddServerRequest {
                    call,
                    gid,
                    addr: addr.clone(),
                    datacenter,
                    any_datacenter: false,
                };
                let changed = self.client.call(request, Api::add_server).await?;
                self.changed(&format!("{addr} is a server of group {gid}"), &changed)
            }
            GroupCommand::Del { gid, addr: address, force, consent, wait } => {
                let group = self.group_of(gid, &address).await?;
                let what = format!("this removes {address} from group {group}");
                confirm::ask(&what, consent.confirm)?;
                let change = meta::ServerRemove { group, address };
                self.make_by_force(Change::ServerRemove(change), force, wait).await
            }
            GroupCommand::SetAddr { addr, to: new_addr, wait } => {
                let what = format!("{addr} is now at {new_addr}");
                let request =
                    api::SetServerAddressRequest { call: self.change(wait), addr, new_addr };
                let changed = self.client.call(request, Api::set_server_address).await?;
                self.changed(&what, &changed)
            }
            GroupCommand::Promote { gid, addr, force, wait } => {
                let (gid, addr) = (self.group_of(gid, &addr).await?, as_listed(addr));
                if force {
                    let groups = self.groups().await?.groups;
                    let group = groups.iter().find(|group| group.gid == gid);
                    self.output.said(&output::at_stake(group, &addr));
                }
                let call = self.change(wait);
                let request = api::PromoteServerRequest { call, gid, addr: addr.clone(), force };
                let changed =
                    self.client.call_for(PROMOTION_TIME, request, Api::promote_server).await?;
                self.changed(&format!("{addr} is the master of group {gid}"), &changed)
            }
            GroupCommand::Sync { addr, detach, take_over, consent } => {
                let addr = as_listed(addr);
                if take_over {
                    self.take_over(&addr, consent.confirm).await?;
                }
                self.ask_before_sync(&addr, consent.confirm).await?;
                self.sync(&addr, detach).await
            }
            GroupCommand::TakeOver { addr, consent } => {
                self.take_over(&addr, consent.confirm).await
            }
            GroupCommand::Release(release) => self.release(release).await,
            GroupCommand::Drain { gid, by, consent, follow } => {
                self.rebalance(by, gid, consent, follow).await
            }
            GroupCommand::WriteAcks { gid: group, replicas, default: _, wait } => {
                let change = meta::GroupSetWriteAcks { group, replicas };
                self.make(Change::GroupSetWriteAcks(change), wait).await
            }
            GroupCommand::Acknowledge { addr: address, undo, wait } => {
                let change = meta::ServerAcknowledge { address, acknowledged: !undo };
                self.make(Change::ServerAcknowledge(change), wait).await
            }
            GroupCommand::ReplicaReads { gid, addr: address, enabled, wait } => {
                let group = self.group_of(gid, &address).await?;
                let change = meta::ServerSetReplicaReads { group, address, enabled };
                self.make(Change::ServerSetReplicaReads(change), wait).await
            }
        }
    }

    /// Shows the marks that another metadata group has left on a server, and clears them if the
    /// operator agrees.
    async fn take_over(&mut self, addr: &str, given: bool) -> Result<(), Failure> {
        let mut request = api::TakeOverRequest { addr: addr.to_owned(), confirm: false };
        let found = self.client.call(request.clone(), Api::take_over).await?;
        // The operator decides by this, so it is printed in each format.
        self.output.line("codis.admin.v1.TakenOver", &found, || output::left(addr, &found))?;
        if found.marks.is_empty() {
            return Ok(());
        }
        confirm::ask(&format!("this takes {addr} over"), given)?;
        request.confirm = true;
        let taken = self.client.call(request, Api::take_over).await?;
        let done = || format!("{addr} is taken over");
        self.output.line("codis.admin.v1.TakenOver", &taken, done)
    }

    pub(super) async fn groups(&mut self) -> Result<api::Groups, Failure> {
        Ok(self.client.call(api::ListGroupsRequest {}, Api::list_groups).await?)
    }

    /// The group that was given, or else the one that has this server.
    async fn group_of(&mut self, given: Option<u32>, addr: &str) -> Result<u32, Failure> {
        if let Some(gid) = given {
            return Ok(gid);
        }
        let (groups, addr) = (self.groups().await?.groups, as_listed(addr.to_owned()));
        let found = groups.iter().find(|group| group.servers.iter().any(|it| it.addr == addr));
        let missing = || format!("{addr} is in no group: see `codis-admin group list`");
        found.map(|group| group.gid).ok_or_else(|| Failure::Said(missing()))
    }

    /// Asks for confirmation if the server has data, because the sync deletes it.
    async fn ask_before_sync(&mut self, addr: &str, given: bool) -> Result<(), Failure> {
        if given {
            return Ok(());
        }
        let groups = self.groups().await?.groups;
        let server = groups.iter().flat_map(|group| &group.servers).find(|it| it.addr == addr);
        // The group itself refuses unknown servers.
        let facts = server.and_then(|server| server.facts.as_ref());
        match facts {
            Some(facts) if facts.role == "slave" => Ok(()),
            Some(facts) if facts.error.is_empty() && facts.keys == 0 => Ok(()),
            _ if server.is_none() => Ok(()),
            Some(facts) => {
                let what = format!("this replaces the data of {addr}, {} keys", facts.keys);
                confirm::ask(&what, given)
            }
            None => confirm::ask(&format!("this replaces the data of {addr}"), given),
        }
    }

    /// Starts a sync, or joins the running one, and shows its progress.
    async fn sync(&mut self, addr: &str, detach: bool) -> Result<(), Failure> {
        let call = self.named();
        let request = api::SyncServerRequest { call, addr: addr.to_owned() };
        let mut bar = output::SyncBar::new(&self.output, addr);
        loop {
            let mut progress = self
                .client
                .call(request.clone(), async |api, mut q| {
                    // The stream lasts as long as the sync does.
                    q.set_timeout(SYNC_TIMEOUT);
                    api.sync_server(q).await
                })
                .await?;
            let ended = loop {
                match progress.message().await {
                    Ok(Some(step)) => {
                        bar.show(&step)?;
                        let done = step.phase() == api::sync_progress::Phase::Done;
                        if done || detach {
                            return bar.finish(done);
                        }
                    }
                    Ok(None) => break None,
                    Err(status) => break Some(status),
                }
            };
            match ended {
                // The member is gone or is no longer the leader. The sync continues without it.
                Some(status) if Retry::of(&status) == Retry::Final => {
                    return Err(ClientError::Refused(Box::new(status)).into());
                }
                _ => {}
            }
            tokio::time::sleep(Duration::from_millis(100)).await;
        }
    }
}
