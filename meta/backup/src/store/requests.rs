//! Repeats the requests to a bucket.
//!
//! `object_store` could, but its time limit would include the time that a download has worked, and
//! nobody would see the errors meanwhile.

use super::Retries;
use codis_service::backoff::{Backoff, jitter};
use parking_lot::Mutex;
use std::error::Error;
use std::io::{self, ErrorKind};
use std::sync::atomic::{AtomicBool, Ordering::Relaxed};
use std::time::Duration;
use tokio::sync::Semaphore;
use tokio::time::{Instant, sleep, timeout};

const PAUSES: Backoff = Backoff::new(Duration::from_millis(100), Duration::from_secs(2));

/// How many requests are repeated at a time. Too many at once may be why they have failed.
const REPEATS_MAX: usize = 4;

/// A write may take this long, and as long as its bytes need at this rate.
const WRITE_TIME: Duration = Duration::from_secs(30);
const WRITE_BYTES_PER_SECOND: usize = 256 << 10;

/// The codes of HTTP that ask for another attempt.
const PASSING: [u16; 6] = [408, 429, 500, 502, 503, 504];

/// The same for the errors that a reply to DeleteObjects has for single keys.
const PASSING_DELETES: [&str; 3] = ["InternalError", "ServiceUnavailable", "SlowDown"];

#[derive(Debug)]
pub(super) struct Requests {
    retries: Retries,
    /// Until then, an error may as well come from a wrong address.
    has_answered: AtomicBool,
    repeats: Semaphore,
}

/// The failures of one request in a row.
pub(super) struct Failures<'a> {
    requests: &'a Requests,
    since: Option<Instant>,
    pauses: Backoff,
}

/// An error with its root cause, such as a refused connection.
fn described(error: &object_store::Error) -> String {
    let text = error.to_string();
    let root = std::iter::successors(error.source(), |cause| (*cause).source()).last();
    match root.map(ToString::to_string).filter(|root| !text.contains(root)) {
        Some(root) => format!("{text}: {root}"),
        None => text,
    }
}

/// The code of the reply, if there was one. The library has no public type with it.
fn status(error: &str) -> Option<u16> {
    error.split_once("status code: ")?.1.get(..3)?.parse().ok()
}

/// Whether the store has refused to delete a key. It does so in a reply with the code 200.
fn is_refused_delete(error: &str) -> bool {
    let code = error.split_once("DeleteObjects request failed for key").map(|(_, rest)| rest);
    code.is_some_and(|it| {
        !PASSING_DELETES.iter().any(|code| it.contains(&format!("(code: {code})")))
    })
}

impl Failures<'_> {
    /// Waits for the next attempt, or returns the error if there is none.
    pub(super) async fn add(&mut self, error: object_store::Error) -> io::Result<()> {
        let (Requests { retries, has_answered, .. }, text) = (self.requests, described(&error));
        let status = status(&text);
        let may_pass = matches!(error, object_store::Error::Generic { .. })
            && !is_refused_delete(&text)
            && (status.is_none_or(|code| PASSING.contains(&code))
                || text.contains("<Code>RequestTimeout<"));
        let is_known = has_answered.fetch_or(status.is_some(), Relaxed) || status.is_some();
        let limit = if is_known { retries.limit } else { retries.limit.min(Retries::BRIEF) };
        let left = limit.saturating_sub(self.since.get_or_insert_with(Instant::now).elapsed());
        if !may_pass || left.is_zero() {
            let is_missing = matches!(error, object_store::Error::NotFound { .. })
                && !text.contains("NoSuchBucket");
            let kind = if is_missing { ErrorKind::NotFound } else { ErrorKind::Other };
            return Err(io::Error::new(kind, text));
        }
        retries.error.send_replace(Some(text));
        sleep(jitter(self.pauses.failed(), fastrand::f64()).min(left)).await;
        Ok(())
    }
}

impl Drop for Failures<'_> {
    fn drop(&mut self) {
        if self.since.is_some() {
            self.requests.retries.error.send_replace(None);
        }
    }
}

impl Requests {
    pub(super) fn new(retries: Retries) -> Self {
        Self { retries, has_answered: false.into(), repeats: Semaphore::new(REPEATS_MAX) }
    }

    /// Makes one attempt at each.
    pub(super) fn once() -> Self {
        Self::new(Retries { limit: Duration::ZERO, ..Retries::default() })
    }

    pub(super) fn failures(&self) -> Failures<'_> {
        Failures { requests: self, since: None, pauses: PAUSES }
    }

    /// [`Self::run`] for a write, whose progress cannot be seen. Its time limit doubles whenever it
    /// has been too short.
    pub(super) async fn write<T, F>(&self, bytes: usize, attempt: impl Fn() -> F) -> io::Result<T>
    where
        F: Future<Output = object_store::Result<T>>,
    {
        let limit =
            Mutex::new(WRITE_TIME + Duration::from_secs((bytes / WRITE_BYTES_PER_SECOND) as u64));
        let limited = || async {
            let now = *limit.lock();
            timeout(now, attempt()).await.unwrap_or_else(|_| {
                *limit.lock() = now * 2;
                let source =
                    format!("a write of {bytes} bytes has not ended within {now:?}").into();
                Err(object_store::Error::Generic { store: "S3", source })
            })
        };
        self.run(limited).await
    }

    /// Makes attempts until one succeeds. They must be harmless to repeat.
    pub(super) async fn run<T, F>(&self, attempt: impl Fn() -> F) -> io::Result<T>
    where
        F: Future<Output = object_store::Result<T>>,
    {
        let (mut failures, mut result) = (self.failures(), attempt().await);
        loop {
            match result {
                Ok(done) => {
                    self.has_answered.store(true, Relaxed);
                    return Ok(done);
                }
                Err(error) => failures.add(error).await?,
            }
            let _turn = self.repeats.acquire().await;
            result = attempt().await;
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[tokio::test(start_paused = true)]
    async fn a_write_over_a_slow_link_gets_more_time() {
        let (requests, began) = (Requests::new(Retries::default()), Instant::now());
        let slow = async || {
            sleep(Duration::from_secs(150)).await;
            Ok(())
        };
        requests.write(16 << 20, slow).await.expect("the second attempt succeeds");
        assert_eq!(began.elapsed().as_secs(), 94 + 150);
    }

    #[tokio::test(start_paused = true)]
    async fn an_optional_request_is_not_repeated() {
        let began = Instant::now();
        let error = || object_store::Error::Generic { store: "S3", source: "refused".into() };
        assert!(Requests::once().run(async || Err::<(), _>(error())).await.is_err());
        assert_eq!(began.elapsed(), Duration::ZERO);
    }

    #[tokio::test(start_paused = true)]
    async fn only_a_store_that_is_known_to_exist_is_waited_for_and_only_if_its_error_may_pass() {
        let requests = Requests::new(Retries::default());
        for (text, seconds) in [
            ("connection refused", 6),
            ("non-2xx status code: 503 Service Unavailable", 600),
            ("connection refused", 600),
            ("non-2xx status code: 403 Forbidden", 0),
            ("DeleteObjects request failed for key a: no (code: AccessDenied)", 0),
            ("DeleteObjects request failed for key a: later (code: SlowDown)", 600),
        ] {
            let began = Instant::now();
            let error = || object_store::Error::Generic { store: "S3", source: text.into() };
            assert!(requests.run(async || Err::<(), _>(error())).await.is_err());
            assert_eq!(began.elapsed().as_secs(), seconds, "{text}");
            assert_eq!(*requests.retries.error.borrow(), None);
        }
    }
}
