//! `codis-admin meta ...`

use super::Session;
use crate::cli::{Consent, seconds};
use crate::{Failure, confirm, output};
use clap::Subcommand;
use codis_member::client::{Api, ClientError};
use codis_proto::admin::v1 as api;
use std::collections::BTreeMap;
use std::fs;
use std::io::{self, Read as _, Write as _};
use std::path::{Path, PathBuf};
use std::time::Duration;
use tonic::Code;

/// How long taking a backup may take.
const BACKUP_TIMEOUT: Duration = Duration::from_secs(300);

/// How long a restore may take.
const RESTORE_TIMEOUT: Duration = Duration::from_secs(60);

/// How long a member may take to report its own state.
const LOCAL_TIMEOUT: Duration = Duration::from_secs(2);

/// Bytes per message of a restore.
const CHUNK_BYTES: usize = 256 << 10;

#[derive(Debug, Subcommand)]
pub(crate) enum MetaCommand {
    /// Show the members and their progress
    #[command(after_help = "Example:\n  codis-admin meta status")]
    Status,
    /// Add a member: start it first, with the complete list of members in its configuration
    #[command(after_help = "Example:\n  codis-admin meta add --id 4 --addr 10.0.0.4:18080")]
    Add {
        /// The new member's id, which no other member has or had
        #[arg(long)]
        id: u64,
        /// The address that the other members use to reach it
        #[arg(long, value_parser = codis_service::address::plain)]
        addr: String,
        /// How many seconds to wait until it has caught up and has a vote
        #[arg(long, value_name = "SECONDS", default_value = "30", value_parser = seconds)]
        wait: Duration,
    },
    /// Remove a member
    #[command(after_help = "Example:\n  codis-admin meta remove --id 4 --confirm")]
    Remove {
        /// The member's id
        #[arg(long)]
        id: u64,
        #[command(flatten)]
        consent: Consent,
    },
    /// Transfer the leadership to another member
    #[command(after_help = "Example:\n  codis-admin meta transfer --to 2")]
    Transfer {
        /// The new leader
        #[arg(long)]
        to: u64,
    },
    /// Save the whole state to a file
    #[command(after_help = "Example:\n  codis-admin meta backup codis-$(date +%F).backup")]
    Backup {
        /// The file, or - for standard output
        file: PathBuf,
        /// Overwrite an existing file
        #[arg(long)]
        force: bool,
    },
    /// Restore a backup into an empty group
    #[command(
        after_help = "Example:\n  codis-admin meta restore codis-2026-01-31.backup --confirm"
    )]
    Restore {
        /// The file, or - for standard input
        file: PathBuf,
        #[command(flatten)]
        consent: Consent,
    },
}

impl Session {
    pub(super) async fn meta(&mut self, command: MetaCommand) -> Result<(), Failure> {
        match command {
            MetaCommand::Status => self.members_status().await,
            MetaCommand::Add { id, addr, wait } => {
                let wait_ms = u64::try_from(wait.as_millis()).unwrap_or(u64::MAX);
                let request = api::AddMemberRequest { id, addr, wait_ms, call: self.named() };
                let members = self.client.call_for(wait, request, Api::add_member).await?;
                self.members(&members)
            }
            MetaCommand::Remove { id, consent } => {
                let what = format!("this removes member {id} from the metadata group");
                confirm::ask(&what, consent.confirm)?;
                let request = api::RemoveMemberRequest { id, call: self.named() };
                let members = match self.client.call(request, Api::remove_member).await {
                    // An earlier attempt, whose reply was lost, has removed the member.
                    Err(ClientError::RefusedAgain(status)) if status.code() == Code::NotFound => {
                        self.list_members().await?
                    }
                    answer => answer?,
                };
                self.members(&members)
            }
            MetaCommand::Transfer { to } => {
                let request = api::TransferLeadershipRequest { to };
                let members = self.client.call(request, Api::transfer_leadership).await?;
                self.members(&members)
            }
            MetaCommand::Backup { file, force } => self.backup(&file, force).await,
            MetaCommand::Restore { file, consent } => {
                let what = format!("this restores the state in {} to the group", file.display());
                confirm::ask(&what, consent.confirm)?;
                self.restore(&file).await
            }
        }
    }

    pub(super) async fn list_members(&mut self) -> Result<api::Members, Failure> {
        let request = api::GetMembersRequest { local: false };
        Ok(self.client.call(request, Api::get_members).await?)
    }

    /// The members as seen by the leader. Without a leader, the members that respond, as they see
    /// themselves.
    async fn members_status(&mut self) -> Result<(), Failure> {
        let error = match self.list_members().await {
            Ok(members) => return self.members(&members),
            Err(error) => error,
        };
        if matches!(error, Failure::Call(ClientError::Unreachable(_))) {
            let request = api::GetMembersRequest { local: true };
            let time = LOCAL_TIMEOUT.min(self.timeout);
            let views = self.client.call_each(time, request, Api::get_members).await;
            if let Some(members) = alone(views) {
                self.members(&members)?;
            }
        }
        Err(error)
    }

    fn members(&self, members: &api::Members) -> Result<(), Failure> {
        self.output.answer("codis.admin.v1.Members", members, || output::members(members))
    }

    async fn backup(&mut self, file: &Path, force: bool) -> Result<(), Failure> {
        let to_stdout = file == Path::new("-");
        if !to_stdout && !force && file.exists() {
            let text = format!("{} already exists: use --force to overwrite it", file.display());
            return Err(Failure::Said(text));
        }
        let bytes = self
            .client
            .call_for(BACKUP_TIMEOUT, api::BackupRequest {}, async |api, q| {
                let mut chunks = api.backup(q).await?.into_inner();
                let mut bytes = Vec::new();
                while let Some(chunk) = chunks.message().await? {
                    bytes.extend_from_slice(&chunk.data);
                }
                Ok(tonic::Response::new(bytes))
            })
            .await?;
        let written = if to_stdout {
            io::stdout().lock().write_all(&bytes).and_then(|()| io::stdout().flush())
        } else {
            keep(file, &bytes)
        };
        written.map_err(|error| {
            Failure::Said(format!("cannot write the backup to {}: {error}", file.display()))
        })?;
        if !to_stdout {
            self.output.said(&format!("{} bytes were written to {}", bytes.len(), file.display()));
        }
        Ok(())
    }

    async fn restore(&mut self, file: &Path) -> Result<(), Failure> {
        let read = if file == Path::new("-") {
            let mut bytes = Vec::new();
            io::stdin().lock().read_to_end(&mut bytes).map(|_| bytes)
        } else {
            fs::read(file)
        };
        let bytes = read
            .map_err(|error| Failure::Said(format!("cannot read {}: {error}", file.display())))?;
        let id = self.client.change(Duration::ZERO).id;
        let changed = self
            .client
            .call_for(RESTORE_TIMEOUT, bytes, async |api, request| {
                let (metadata, extensions, bytes) = request.into_parts();
                let chunk = |data: &[u8]| api::BackupChunk { data: data.to_vec(), id };
                let chunks: Vec<_> = bytes.chunks(CHUNK_BYTES).map(chunk).collect();
                let chunks = tokio_stream::iter(chunks);
                api.restore(tonic::Request::from_parts(metadata, extensions, chunks)).await
            })
            .await?;
        self.changed("the backup is restored", &changed)
    }
}

/// Combines the members' own views. A member that did not respond is shown as the others see it.
fn alone(views: Vec<api::Members>) -> Option<api::Members> {
    let mut all: BTreeMap<u64, api::Member> = BTreeMap::new();
    let mut group = None::<api::Members>;
    for view in views {
        for member in &view.members {
            // Only the member itself reports how far it has applied its log.
            let own = member.applied > 0 || !member.fault.is_empty();
            if own || !all.contains_key(&member.id) {
                all.insert(member.id, member.clone());
            }
        }
        let newest = group.as_ref().is_none_or(|group| view.term > group.term);
        if newest {
            group = Some(view);
        }
    }
    let members = all.into_values().collect();
    Some(api::Members { leader: 0, members, ..group? })
}

/// Writes a private file atomically and durably.
fn keep(file: &Path, bytes: &[u8]) -> io::Result<()> {
    let mut beside = file.as_os_str().to_owned();
    beside.push(".new");
    let result = (|| {
        let mut new = codis_service::private_file::create(&beside)?;
        new.write_all(bytes)?;
        new.sync_all()?;
        fs::rename(&beside, file)
    })();
    if result.is_err() {
        // The partial file is useless. If it cannot be removed either, the first error is enough.
        let _ = fs::remove_file(&beside);
    }
    result
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn without_a_leader_each_member_shows_its_own_view() {
        let member = |id, applied, role: &str| api::Member {
            id,
            applied,
            role: role.into(),
            ..api::Member::default()
        };
        let view = |term, members| api::Members { term, members, ..api::Members::default() };
        let views = vec![
            view(4, vec![member(1, 9, "candidate"), member(2, 0, ""), member(3, 0, "")]),
            view(5, vec![member(1, 0, "leader"), member(2, 8, "follower"), member(3, 0, "")]),
        ];
        let all = alone(views).expect("two have answered");
        assert_eq!((all.leader, all.term), (0, 5));
        let roles: Vec<&str> = all.members.iter().map(|member| member.role.as_str()).collect();
        assert_eq!(roles, ["candidate", "follower", ""]);
        assert_eq!(alone(Vec::new()), None);
    }
}
