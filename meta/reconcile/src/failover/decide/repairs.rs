//! Decides which of a server's settings, users and copies of marks are to be repaired.
//!
//! No repair destroys data or changes a role. So none needs the gate, or the state.

use codis_conventions::server_errors::needs_no_password;

use crate::failover::observe::Answer;
use crate::server::findings::Finding;
use crate::server::{Observation, Repair, ServerError};

/// The repairs that an answer calls for, in their order. An earlier one may reveal later ones.
pub(crate) fn decide(answer: &Answer) -> Vec<Repair> {
    let seen = match answer {
        Ok(seen) => seen,
        Err(ServerError::Refused { why, .. }) if needs_no_password(why) => {
            return vec![Repair::RequirePassword];
        }
        Err(_) => return Vec::new(),
    };
    let settings = &seen.settings;
    let is_admitted = seen.is_admitted && seen.is_master();
    // Only a copy shows later who has changed the setting.
    let can_undo = !seen.has(Finding::NoUsers);
    let keeps_files = settings.deletes_sync_files == Some(false);
    let all = [
        (Repair::ServeStaleData, seen.has(Finding::RefusesStaleReads)),
        // The next repair would remove the evidence.
        (Repair::UnsaveUser, seen.has(Finding::UserSaved)),
        (Repair::CopyMarks, seen.has(Finding::CopiesOutdated)),
        (Repair::NoteStart, seen.has(Finding::StartUnknown)),
        (Repair::RaiseSubscriberLimit, settings.has_default_subscriber_limit()),
        (Repair::MakeReadOnly, is_admitted && settings.is_read_only_as_replica == Some(false)),
        (Repair::DeleteSyncFiles, can_undo && keeps_files && needs_no_file(seen)),
        // Somebody wants a snapshot after all.
        (Repair::KeepSyncFiles, seen.has(Finding::SyncFilesReplaced) && !seen.never_saves()),
        (Repair::RequirePassword, seen.has(Finding::PasswordUnused)),
        // Release 0.2 left the login on new masters, and in their files.
        (Repair::ForgetLogin, is_admitted && seen.has(Finding::LeadersLogin)),
    ];
    all.into_iter().filter_map(|(repair, is_due)| is_due.then_some(repair)).collect()
}

/// Whether nobody would miss a server's snapshot file after a sync. A master that syncs through its
/// disk would also remove the file from which it may have loaded its data.
fn needs_no_file(seen: &Observation) -> bool {
    let has_loaded_none = seen.info.keys() == 0 || seen.info.persistence.keys_loaded == Some(0);
    let is_diskless = seen.settings.syncs_diskless == Some(true);
    seen.never_saves() && (!seen.is_master() || is_diskless || has_loaded_none)
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn sync_files_are_deleted_only_if_nobody_needs_them_and_the_change_can_be_undone() {
        let cache = "aof_enabled:0 save: rdb_saves:0 rdb-del-sync-files:no db0:keys=1";
        for (fields, findings, wanted) in [
            ("role:slave", &[][..], &[Repair::DeleteSyncFiles][..]),
            ("role:master repl-diskless-sync:yes", &[], &[Repair::DeleteSyncFiles]),
            ("role:master repl-diskless-sync:no", &[], &[]),
            ("role:slave", &[Finding::NoUsers], &[]),
            ("role:slave rdb_saves:1", &[], &[]),
            ("role:slave rdb_saves:1", &[Finding::SyncFilesReplaced], &[Repair::KeepSyncFiles]),
        ] {
            let mut seen = Observation::with_fields(&format!("{cache} {fields}"));
            seen.findings.extend(findings);
            assert_eq!(decide(&Ok(seen)), wanted, "{fields} {findings:?}");
        }
    }

    #[test]
    fn a_setting_that_the_server_does_not_report_is_left_alone() {
        let seen = Observation { is_admitted: true, ..Observation::with_fields("role:master") };
        assert_eq!(decide(&Ok(seen)), []);
    }
}
