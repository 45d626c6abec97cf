//! Clients that are configured for Redis Cluster or for Sentinel, and clients that ask to be told
//! when the proxy stops. All of them are shown one [`View`] of the product's proxies.
//!
//! On the cluster port each proxy is a node, and owns a share of Redis Cluster's slots.
//!
//! - [`cluster`] answers CLUSTER.
//! - [`node`] decides what a node answers where clients ask every master, and [`scripts`] does the
//!   same for scripts without keys.
//! - [`redirect`] sends MOVED for keys of other nodes, or [`hints`] where that would do harm.
//!   [`outdated`] tells clients that may have an old view before they ask about many keys.
//! - [`sentinel`] is the Sentinel port.
//! - [`maintenance`] has CLIENT MAINT_NOTIFICATIONS and its push messages. [`libraries`] says what
//!   each client library can take, and [`endpoints`] which address a client may get.
//!
//! A session of the Sentinel port is never `AUTHENTICATED`, whatever password it gives. So all of
//! its requests are checked, and none reaches a server.

pub(crate) mod cluster;
mod endpoints;
mod hints;
mod libraries;
mod maintenance;
pub(crate) mod node;
mod outdated;
mod redirect;
pub(crate) mod scripts;
pub(crate) mod sentinel;

use crate::engine::core::Core;
use crate::ids::SessionId;
use crate::peers::View;
use std::collections::BTreeMap;
use std::sync::Arc;

pub(crate) use outdated::Change;

/// See the module's documentation.
#[derive(Debug, Default)]
pub(crate) struct Modes {
    view: Arc<View>,
    redirects: redirect::Redirects,
    outdated: outdated::Outdated,
    notices: maintenance::Notices,
    /// The sessions of the Sentinel port that have logged in or subscribed.
    watchers: BTreeMap<SessionId, sentinel::Watcher>,
}

impl Modes {
    /// Takes a new view, and tells the clients that wait for changes. Returns how the nodes have
    /// changed, if they have.
    pub(crate) fn on_view(&mut self, core: &mut Core, view: &Arc<View>) -> Option<Change> {
        let old = std::mem::replace(&mut self.view, Arc::clone(view));
        core.node_share = view.share;
        let change = (old.nodes != view.nodes || old.share != view.share).then(|| {
            self.redirects.on_change(core, view);
            self.outdated.on_change(core, &old, view)
        });
        self.publish_changes(core, &old);
        self.notify_of_changes(core, &old);
        change
    }

    /// Forgets a session that is closed or has sent RESET.
    pub(crate) fn end_session(&mut self, session: SessionId) {
        self.redirects.end_session(session);
        self.outdated.forget(session);
        self.notices.end_session(session);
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
