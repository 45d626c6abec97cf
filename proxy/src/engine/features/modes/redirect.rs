//! MOVED from a proxy that stops. It makes a cluster client read the slots again and leave, before
//! its connection is closed under a request.
//!
//! The first MOVED answers a request that has arrived alone: ioredis and node-redis fail a pipeline
//! that is redirected in part. Later requests get it too, so that they do not overtake that one.
//! Transactions are served.

use super::Modes;
use super::cluster::key_slot;
use crate::clients::Port;
use crate::command::{self, Route};
use crate::engine::core::{Call, Core, Flags, Flow};

/// The state of a session while the proxy redirects.
#[derive(Debug, Default)]
pub(super) struct Progress {
    /// How many bytes its client had sent at its last request.
    bytes_in: u64,
    is_redirected: bool,
}

impl Modes {
    /// Makes requests be checked while the proxy redirects.
    pub(super) fn update_redirects(&mut self, core: &mut Core) {
        if std::mem::replace(&mut core.redirects, self.view.redirects) == self.view.redirects {
            return;
        }
        core.mark_sessions();
        let sessions = core.sessions.iter().filter(|(_, one)| one.entrance.port == Port::Cluster);
        self.leaving = sessions
            .map(|(session, one)| {
                (session, Progress { bytes_in: one.bytes_in, ..Progress::default() })
            })
            .collect();
    }

    /// Answers a request of the cluster port with MOVED, if its client should leave now.
    pub(crate) fn redirect(&mut self, core: &mut Core, call: Call<'_>) -> Option<Flow> {
        let Call { session, id, request } = call;
        if !core.redirects {
            return None;
        }
        let is_spared = core.now_us < self.spared_until_us(session);
        let (target, progress) =
            (&core.sessions[session], self.leaving.entry(session).or_default());
        let arrived = target.bytes_in - std::mem::replace(&mut progress.bytes_in, target.bytes_in);
        let is_due = progress.is_redirected || arrived == request.bytes.len() as u64;
        let is_bound = target.watches() || target.flags.intersects(Flags::MULTI | Flags::REPLAYING);
        let has_keys = matches!(
            id.command().route,
            Route::Key | Route::Keys | Route::Split(_) | Route::Blocking
        );
        if !is_due || is_spared || is_bound || !has_keys {
            return None;
        }
        let mut keys = Vec::new();
        command::keys(id, request, &mut keys).ok()?;
        let slot = key_slot(request.arg(*keys.first()? as usize));
        let text = format!("MOVED {slot} {}", self.view.owner(slot)?);
        progress.is_redirected = true;
        Some(core.reject(session, id, &text))
    }
}
