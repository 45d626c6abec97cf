//! Masters that refuse new connections. The shared ones may still work, so only requests that need
//! a dedicated connection fail, and no other check notices it.

use crate::engine::core::{Core, State};
use crate::ids::BackendId;
use codis_conventions::server_errors::Condition;
use codis_proto::link::v1::RefusedConnection;

/// For how long a refusal is reported. A server at its limit accepts some connections in between.
const REPORTED_US: u64 = 5_000_000;

impl Core {
    /// A server has answered a handshake with an error of this class.
    pub(crate) fn note_refused_connection(&mut self, backend: BackendId, why: Option<Condition>) {
        let Some(why @ (Condition::Password | Condition::TooManyClients)) = why else { return };
        let target = &self.backends[backend];
        let server = self.routes.servers.get_mut(usize::from(target.server));
        if let Some(server) = server.filter(|_| !target.retired) {
            server.health.refused = Some((self.now_us, why));
        }
    }

    /// The masters that have refused a connection lately, for the metadata group.
    pub(crate) fn refused_connections(&self) -> Vec<RefusedConnection> {
        let masters = self.routes.servers.iter().filter(|server| !server.replica);
        let refused = masters.filter_map(|server| Some((server, server.health.refused?)));
        let recent = refused.filter(|(_, (at_us, _))| self.now_us < at_us + REPORTED_US);
        let is_ready = |id| self.backends.get(id).is_some_and(|it| it.state == State::Ready);
        recent
            .map(|(server, (_, why))| RefusedConnection {
                address: server.address().to_string(),
                at_maxclients: why == Condition::TooManyClients,
                locked_out: !server.connections().any(is_ready),
            })
            .collect()
    }
}
