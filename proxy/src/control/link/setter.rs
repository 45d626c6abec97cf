//! Passes a client's CONFIG SET of servers' settings to the leader, which stores and applies them.

use super::Status;
use super::open::Dialer;
use codis_proto::link::v1::ConfigSetRequest;
use std::collections::BTreeMap;
use std::time::Duration;
use tokio::sync::watch;
use tokio::time::{Instant, sleep, timeout, timeout_at};
use tonic::Code;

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
        let request = ConfigSetRequest { values, operator };
        let (mut status, until) = (self.status.clone(), Instant::now() + LEADER_WAIT);
        let mut outcome = "nothing was changed";
        while Instant::now() < until {
            let connected = timeout_at(until, status.wait_for(|status| status.connected)).await;
            let leader = connected.ok().and_then(Result::ok).map(|status| status.leader.clone());
            let Some(leader) = leader else { break };
            if let Ok(mut client) = self.dialer.client(&leader).await {
                outcome = "the value may have been stored";
                let Ok(answer) = timeout(CALL_MAX, client.config_set(request.clone())).await else {
                    break;
                };
                let Err(failure) = answer else { return Ok(()) };
                match failure.code() {
                    Code::Unimplemented => {
                        return Err("the metadata group cannot store settings of servers yet: \
                                    finish the upgrade of all members and proxies first"
                            .to_owned());
                    }
                    Code::Unavailable
                    | Code::Unknown
                    | Code::Cancelled
                    | Code::DeadlineExceeded => {}
                    _ => return Err(failure.message().to_owned()),
                }
            }
            sleep(PAUSE).await;
        }
        Err(format!(
            "the metadata group, which stores settings of servers, does not answer; {outcome}: try \
             again when it is back"
        ))
    }
}
