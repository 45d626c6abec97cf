//! Passes a client's CONFIG SET of servers' settings, and its ACL commands, to the leader.

use super::Status;
use super::open::{Client, Dialer};
use codis_proto::link::v1::{
    AclChangeRequest, AclLogEntry, ConfigSetRequest, KillClients, ReadAclLog,
};
use codis_proto::meta::v1::UsersChange;
use codis_service::tls::Validity;
use std::collections::BTreeMap;
use std::sync::atomic::{AtomicU32, Ordering::Relaxed};
use std::time::Duration;
use tokio::sync::watch;
use tokio::time::{Instant, sleep, timeout, timeout_at};
use tonic::{Code, Response};

/// How long a leader is looked for. An election takes less.
const LEADER_WAIT: Duration = Duration::from_secs(4);

/// How long the leader may take. It asks every server twice, and some may hang.
const CALL_MAX: Duration = Duration::from_secs(15);

/// The pause between attempts. The call can be repeated without harm.
const PAUSE: Duration = Duration::from_millis(100);

/// See the module's documentation.
#[derive(Debug, Clone)]
pub(crate) struct Setter {
    pub(super) dialer: Dialer,
    pub(super) status: watch::Receiver<Status>,
}

impl Setter {
    /// Returns when the values are stored and in force. `operator` is for the history.
    ///
    /// # Errors
    /// A server's error, or a sentence that says what to do.
    pub(in crate::control) async fn set(
        &self,
        values: BTreeMap<String, String>,
        operator: String,
    ) -> Result<(), String> {
        let request = &ConfigSetRequest { values, operator };
        let call = |mut client: Client| async move { client.config_set(request.clone()).await };
        self.call(("settings of servers", "the value"), call).await.map(drop)
    }

    /// Returns when all proxies have the change, with the number of users that it has removed.
    ///
    /// # Errors
    /// Redis's error for a rule, or a sentence that says what to do.
    pub(in crate::control) async fn change_users(
        &self,
        change: UsersChange,
        operator: String,
        known: u32,
    ) -> Result<u32, String> {
        let request = &AclChangeRequest { change: Some(change), operator, id: fastrand::u64(1..) };
        let attempts = AtomicU32::new(0);
        let call = |mut client: Client| {
            attempts.fetch_add(1, Relaxed);
            async move { client.acl_change(request.clone()).await }
        };
        let removed = self.call(("users", "the change"), call).await?.removed;
        // The leader cannot count those that an earlier attempt has removed. This proxy has `known`
        // of them.
        Ok(if attempts.into_inner() > 1 { removed.max(known) } else { removed })
    }

    /// Closes clients on all other proxies, and returns how many.
    ///
    /// # Errors
    /// Why some may be left.
    pub(in crate::control) async fn kill_clients(&self, kill: KillClients) -> Result<u64, String> {
        let leader = self.status.borrow().leader.clone();
        let call = async { Some(self.dialer.client(&leader).await.ok()?.client_kill(kill).await) };
        match timeout(CALL_MAX, call).await {
            Ok(Some(Ok(reply))) => Ok(reply.into_inner().killed),
            Ok(Some(Err(failure))) if is_final(&failure) => Err(failure.message().to_owned()),
            _ => Err("the leader does not answer: try again, or send this to each proxy".into()),
        }
    }

    /// The CA that members are checked against.
    pub(in crate::control) fn certificates(&self) -> Vec<Validity> {
        self.dialer.tls.iter().flat_map(|trust| trust.certificates()).collect()
    }

    /// The entries of ACL LOG of all connected proxies; `None` without a leader that can ask them.
    ///
    /// # Errors
    /// A sentence that names a proxy which does not answer.
    pub(in crate::control) async fn acl_log(
        &self,
        read: ReadAclLog,
    ) -> Result<Option<Vec<AclLogEntry>>, String> {
        let Status { connected: true, leader, .. } = self.status.borrow().clone() else {
            return Ok(None);
        };
        let Ok(mut client) = self.dialer.client(&leader).await else { return Ok(None) };
        match timeout(CALL_MAX, client.acl_log(read)).await {
            Ok(Ok(reply)) => Ok(Some(reply.into_inner().entries)),
            Ok(Err(failure)) if is_final(&failure) => Err(failure.message().to_owned()),
            _ => Ok(None),
        }
    }

    /// Makes a call to the leader that stores `it`, which is one of `what`.
    async fn call<T, F: Future<Output = Result<Response<T>, tonic::Status>>>(
        &self,
        (what, it): (&str, &str),
        call: impl Fn(Client) -> F,
    ) -> Result<T, String> {
        let (mut status, until) = (self.status.clone(), Instant::now() + LEADER_WAIT);
        let mut outcome = "nothing was changed".to_owned();
        while Instant::now() < until {
            let connected = timeout_at(until, status.wait_for(|status| status.connected)).await;
            let leader = connected.ok().and_then(Result::ok).map(|status| status.leader.clone());
            let Some(leader) = leader else { break };
            if let Ok(client) = self.dialer.client(&leader).await {
                outcome = format!("{it} may have been stored");
                match timeout(CALL_MAX, call(client)).await {
                    Err(_) => break,
                    Ok(Ok(reply)) => return Ok(reply.into_inner()),
                    Ok(Err(failure)) if failure.code() == Code::Unimplemented => {
                        return Err(format!(
                            "the metadata group cannot store {what} yet: finish the upgrade of all \
                             members and proxies first"
                        ));
                    }
                    Ok(Err(failure)) if is_final(&failure) => {
                        return Err(failure.message().to_owned());
                    }
                    Ok(Err(_)) => {}
                }
            }
            sleep(PAUSE).await;
        }
        Err(format!(
            "the metadata group, which stores {what}, does not answer; {outcome}: try again when it \
             is back"
        ))
    }
}

/// Whether the leader has taken a call, and has refused it.
fn is_final(failure: &tonic::Status) -> bool {
    use Code::{Cancelled, DeadlineExceeded, Unavailable, Unimplemented, Unknown};
    !matches!(failure.code(), Unavailable | Unknown | Cancelled | DeadlineExceeded | Unimplemented)
}
