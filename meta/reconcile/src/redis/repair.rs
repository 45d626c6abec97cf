//! Carries out the repairs that the rules have decided.
//!
//! The server may have changed since it was observed, so each repair reads again what it replaces.

use codis_conventions::copies::ADMITTED;

use super::config_file::{self, REWRITTEN};
use super::copies::Copies;
use super::marks::StoredMarks;
use super::password::Logins;
use super::servers::{Kept, RedisServers};
use super::settings::{
    READ_ONLY, STALE_DATA, SUBSCRIBERS, SYNC_FILES, forget_login_of_master, renew_login,
};
use super::{CallResult, Client, backlog, saved_user};
use crate::server::{Repair, ServerError};

impl RedisServers {
    /// See [`crate::Masters::repair`].
    pub(super) async fn try_repair(
        &self,
        address: &str,
        repair: Repair,
    ) -> Result<bool, ServerError> {
        if repair != Repair::RequirePassword {
            let run = async |mut kept: Kept| self.run_repair(&mut kept, address, repair).await;
            return self.call(address, "a repair", run).await;
        }
        // Such a server refuses AUTH.
        let open = async {
            let mut connection = self.without_password().connect(address).await?;
            self.run_repair(&mut connection, address, repair).await
        };
        let is_done = self.in_time(address, "ACL SETUSER", open).await?;
        if is_done {
            // The kept connection would hide that new ones are refused.
            self.forget(address);
        }
        Ok(is_done)
    }

    async fn run_repair(&self, to: &mut Client, address: &str, repair: Repair) -> CallResult<bool> {
        let seal = self.seal();
        match repair {
            Repair::ServeStaleData => STALE_DATA.apply(to, seal, address).await,
            Repair::RaiseSubscriberLimit => SUBSCRIBERS.apply(to, seal, address).await,
            Repair::MakeReadOnly => READ_ONLY.apply(to, seal, address).await,
            Repair::DeleteSyncFiles => SYNC_FILES.apply(to, seal, address).await,
            Repair::KeepSyncFiles => {
                let mut copies = Copies::read(to, seal).await?;
                SYNC_FILES.undo(to, &mut copies).await.map(|()| true)
            }
            Repair::SizeBacklog(size) => backlog::resize(to, seal, size).await,
            Repair::UnsaveUser => saved_user::undo(to, seal, address).await,
            Repair::CopyMarks => {
                let mut held = StoredMarks::read(to, self).await?;
                // The former password must no longer let anybody read the data as a replica.
                if let Some(group) = held.admitted()
                    && held.copies.is_of_other_password(ADMITTED)
                {
                    to.ask(&[self.replica_user(group)]).await?;
                    renew_login(to, &self.password).await?;
                }
                let requests = held.copy_requests();
                held.copies.write(to, requests).await.map(|()| held.copies.are_kept())
            }
            Repair::NoteStart => {
                let mut copies = Copies::read(to, seal).await?;
                config_file::note_start(to, &mut copies).await.map(|()| copies.are_kept())
            }
            Repair::RequirePassword => {
                let logins = Logins::of(to.ask(&Logins::questions()).await?)?;
                logins.enforce(to, (&self.password, seal), address).await
            }
            Repair::ForgetLogin => {
                if !forget_login_of_master(to, &self.password).await? {
                    return Ok(false);
                }
                let mut copies = Copies::read(to, seal).await?;
                let rewritten = copies.set(REWRITTEN, copies.get(REWRITTEN).or(Some(0)));
                copies.write(to, rewritten).await.map(|()| true)
            }
        }
    }
}
