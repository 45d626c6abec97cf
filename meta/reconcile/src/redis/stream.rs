//! Stops the replication stream of a master, so that its successor can have all of it.
//!
//! A master without clients still expires and evicts keys, and pings its replicas. A server that
//! has one byte more of the stream than the new master must copy all data again. `CLIENT PAUSE`
//! stops the first two, from Redis 6.2 on, and ends by itself. The pings stop while their period is
//! very long. A copy keeps the former period, so that any leader can restore it.

use std::time::Duration;

use codis_conventions::reserved::ORDER_KEY;

use super::copies::Copies;
use super::marks::{self, Sequel};
use super::settings::set;
use super::setup::Setup;
use super::{CallResult, Client, Request, Value, request};

/// The stream was stopped. The number is the former period of pings; 0 if that was not changed.
pub(super) const STOPPED: &str = "__codis_stream_stopped__";

/// The old name of `repl-ping-replica-period`, which all releases know.
pub(super) const PING_PERIOD: &str = "repl-ping-slave-period";
const NEVER_S: &str = "1000000000";

/// See [`crate::Masters::stop_stream`].
pub(super) async fn stop(
    connection: &mut Client,
    setup: &mut Setup,
    order: u64,
    length: Duration,
) -> CallResult<(u64, bool)> {
    let copies = &mut setup.held.copies;
    let period_s = copies.get(STOPPED).or(setup.ping_period_s).filter(|_| copies.are_kept());
    let period_s = period_s.unwrap_or(0);
    let mut requests = Vec::new();
    if copies.is_master {
        requests.extend(copies.set(STOPPED, Some(period_s)));
        requests.extend((period_s > 0).then(|| set(PING_PERIOD, NEVER_S)));
        requests.push(request(&["CLIENT", "PAUSE", &length.as_millis().to_string(), "WRITE"]));
    }
    let sequel = Sequel { requests, undo: vec![unpause()] };
    let ([held], mut replies) =
        marks::raise(connection, copies, [(ORDER_KEY, order)], sequel).await?;
    if held > order {
        // This is a former leader, and the master may serve clients.
        let copies = Copies::read(connection, copies.seal()).await?;
        connection.ask(&resume_requests(&copies)).await?;
        return Ok((held, false));
    }
    let is_paused = matches!(replies.pop(), Some(Value::Bytes(_)));
    // It has refused the copy, so nobody would restore the period.
    if period_s > 0 && replies.iter().any(|reply| matches!(reply, Value::Error(_))) {
        connection.ask(&[set(PING_PERIOD, &period_s.to_string()), unpause()]).await?;
        return Ok((held, false));
    }
    Ok((held, is_paused))
}

fn unpause() -> Request {
    request(&["CLIENT", "UNPAUSE"])
}

/// The requests that let a stream go on. Old servers refuse some of them.
pub(crate) fn resume_requests(copies: &Copies) -> Vec<Request> {
    if copies.get(STOPPED).is_none() && copies.are_kept() {
        return Vec::new();
    }
    let mut requests = vec![unpause()];
    requests.extend(set_aside(copies).map(|(undo, _)| undo));
    requests.extend(copies.set(STOPPED, None));
    requests
}

/// The request that gives a server its own period of pings back, and the one that raises it again.
pub(super) fn set_aside(copies: &Copies) -> Option<(Request, Request)> {
    let period_s = copies.get(STOPPED).filter(|period_s| *period_s > 0)?;
    Some((set(PING_PERIOD, &period_s.to_string()), set(PING_PERIOD, NEVER_S)))
}
