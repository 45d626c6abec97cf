//! Clients that are configured for Redis Cluster or for Sentinel, and clients that ask to be told
//! when the proxy stops. All of them are shown one [`View`] of the product's proxies.
//!
//! - [`cluster`] answers CLUSTER. Each proxy is a master, and serves keys of all slots.
//! - [`every_master`] makes the replies of all proxies add up to one reply of the product.
//! - [`redirect`] sends cluster clients away from a proxy that stops.
//! - [`sentinel`] is the Sentinel port.
//! - [`maintenance`] has CLIENT MAINT_NOTIFICATIONS and its push messages.
//!
//! A session of the Sentinel port is never `AUTHENTICATED`, whatever password it gives. So all of
//! its requests are checked, and none reaches a server.

pub(crate) mod cluster;
pub(crate) mod every_master;
mod maintenance;
mod redirect;
pub(crate) mod sentinel;

use crate::engine::core::Core;
use crate::ids::SessionId;
use crate::peers::View;
use std::collections::BTreeMap;
use std::sync::Arc;

/// See the module's documentation.
#[derive(Debug, Default)]
pub(crate) struct Modes {
    view: Arc<View>,
    /// Until this time the proxy acts as the first node, although it no longer is.
    first_until_us: u64,
    /// The number in this proxy's MOVING messages.
    moving_number: u64,
    /// The sessions that have sent CLIENT MAINT_NOTIFICATIONS ON.
    notified: BTreeMap<SessionId, maintenance::Wish>,
    /// The sessions of the cluster port, while the proxy redirects.
    leaving: BTreeMap<SessionId, redirect::Progress>,
    /// The sessions of the Sentinel port that have logged in or subscribed.
    watchers: BTreeMap<SessionId, sentinel::Watcher>,
}

impl Modes {
    /// Takes a new view, and tells the clients that wait for changes.
    pub(crate) fn on_view(&mut self, core: &mut Core, view: &Arc<View>) {
        let old = std::mem::replace(&mut self.view, Arc::clone(view));
        self.hand_over_first(core, &old);
        self.publish_changes(core, &old);
        self.notify_of_changes(core, &old);
        self.update_redirects(core);
    }

    /// Forgets a session that is closed or has sent RESET.
    pub(crate) fn end_session(&mut self, session: SessionId) {
        self.notified.remove(&session);
        self.leaving.remove(&session);
        self.watchers.remove(&session);
    }

    /// What clients are shown.
    pub(crate) fn view(&self) -> &Arc<View> {
        &self.view
    }
}

/// An argument as text for an error, no longer than Redis shows it.
fn shown(arg: &[u8]) -> String {
    String::from_utf8_lossy(&arg[..arg.len().min(128)]).into_owned()
}
