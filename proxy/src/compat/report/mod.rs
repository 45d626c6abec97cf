//! Sends stats to other systems (the `metrics_report_*` settings): as JSON over HTTP, as InfluxDB
//! lines over HTTP, and as statsd gauges over UDP.
//!
//! Each receiver has its own task, which sends one small message per period. A dead receiver causes
//! one warning when it fails and one log line when it is back. In between, it is tried less often.
//! Receivers that are not configured cost nothing.

mod influxdb;
mod post;
mod statsd;
#[cfg(test)]
mod tests;

use super::api::{Stats, overview_json};
use crate::control::state::State;
use codis_service::backoff::Backoff;
use post::Endpoint;
use std::sync::Arc;
use std::time::Duration;
use tracing::{info, warn};

/// The shortest period, as in Codis.
const PERIOD_MIN: Duration = Duration::from_secs(1);

/// The longest pause after failures.
const PAUSE_MAX: Duration = Duration::from_secs(15);

/// How long one message may take to be sent.
const SEND_MAX: Duration = Duration::from_secs(5);

/// A figure with its name. These are the figures of Codis that have a meaning here.
type Figure = (&'static str, Number);

/// A figure's value.
#[derive(Debug, Clone, Copy, PartialEq)]
enum Number {
    Whole(u64),
    Fraction(f64),
}

/// The figures that are sent to InfluxDB and statsd.
fn figures(stats: &Stats) -> [Figure; 8] {
    [
        ("ops_total", Number::Whole(stats.ops.total)),
        ("ops_fails", Number::Whole(stats.ops.fails)),
        ("ops_redis_errors", Number::Whole(stats.ops.redis.errors)),
        ("ops_qps", Number::Whole(stats.ops.qps)),
        ("sessions_total", Number::Whole(stats.sessions.total)),
        ("sessions_alive", Number::Whole(stats.sessions.alive)),
        ("rusage_mem", Number::Whole(stats.rusage.mem)),
        ("rusage_cpu", Number::Fraction(stats.rusage.cpu)),
    ]
}

/// Starts the tasks of the configured receivers.
pub(crate) fn start(state: &Arc<State>) {
    let config = state.config();
    if let Some(endpoint) = endpoint("metrics_report_server", &config.metrics_report_server) {
        let (state, endpoint) = (Arc::clone(state), Arc::new(endpoint));
        every(config.metrics_report_period.0, "metrics_report_server", move || {
            send_json(Arc::clone(&state), Arc::clone(&endpoint))
        });
    }
    let name = "metrics_report_influxdb_server";
    if let Some(endpoint) = endpoint(name, &config.metrics_report_influxdb_server) {
        let (state, endpoint) = (Arc::clone(state), Arc::new(endpoint));
        every(config.metrics_report_influxdb_period.0, name, move || {
            influxdb::send(Arc::clone(&state), Arc::clone(&endpoint))
        });
    }
    if !config.metrics_report_statsd_server.is_empty() {
        let state = Arc::clone(state);
        every(config.metrics_report_statsd_period.0, "metrics_report_statsd_server", move || {
            statsd::send(Arc::clone(&state))
        });
    }
}

/// Parses the URL in setting `name`. An invalid URL disables the report, not the proxy.
fn endpoint(name: &str, url: &str) -> Option<Endpoint> {
    if url.is_empty() {
        return None;
    }
    Endpoint::parse(url).map_err(|error| warn!("cannot report to {name}: {error}")).ok()
}

async fn send_json(state: Arc<State>, endpoint: Arc<Endpoint>) -> Result<(), String> {
    let snapshot = state.snapshot().await;
    let body = overview_json(&state, &snapshot).map_err(|error| error.to_string())?;
    endpoint.post("", "application/json", None, &body).await
}

/// Starts a task that runs `send` every `period`.
fn every<F>(period: Duration, name: &'static str, send: impl Fn() -> F + Send + 'static)
where
    F: Future<Output = Result<(), String>> + Send + 'static,
{
    let period = period.max(PERIOD_MIN);
    tokio::spawn(async move {
        let (mut backoff, mut is_failing) = (backoff(period), false);
        loop {
            tokio::time::sleep(backoff.delay()).await;
            let sent = match tokio::time::timeout(SEND_MAX, send()).await {
                Ok(sent) => sent,
                Err(_elapsed) => Err(format!("no answer within {SEND_MAX:?}")),
            };
            match sent {
                Ok(()) if is_failing => {
                    info!("{name} accepts reports again");
                    backoff.reset();
                    is_failing = false;
                }
                Ok(()) => {}
                Err(error) => {
                    if !is_failing {
                        warn!(
                            "{name} does not accept reports: {error}; retrying without further \
                             warnings"
                        );
                    }
                    backoff.failed();
                    is_failing = true;
                }
            }
        }
    });
}

/// How long to wait before the next message: the period, doubled for each failure in a row, up to a
/// limit.
fn backoff(period: Duration) -> Backoff {
    Backoff::new(period, PAUSE_MAX.max(period))
}
