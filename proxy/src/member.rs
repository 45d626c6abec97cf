//! A member of the metadata group inside the proxy's process.
//!
//! The member has its own thread and runtime. It shares nothing with the proxy, which connects to
//! its port as to any other member. If the member stops with an error, the proxy goes on. A panic
//! of the member aborts both.

use std::sync::mpsc;
use std::time::Duration;
use tokio::sync::oneshot;
use tracing::{error, info, warn};

/// How long the member may take to transfer its leadership and to close its log.
const STOP_MAX: Duration = Duration::from_secs(5);

/// Completes when the member should stop.
pub type Shutdown = std::pin::Pin<Box<dyn Future<Output = ()> + Send>>;

/// The running member. Dropping it stops the member and waits for its thread to end.
#[derive(Debug)]
pub struct Member {
    shutdown: Option<oneshot::Sender<()>>,
    failure: Option<oneshot::Receiver<String>>,
    /// Closed when the thread has ended.
    ended: mpsc::Receiver<()>,
}

impl Member {
    /// Starts a thread for `run`.
    ///
    /// # Errors
    /// A sentence: the system refuses a thread or a runtime.
    pub fn start<F>(run: impl FnOnce(Shutdown) -> F + Send + 'static) -> Result<Self, String>
    where
        F: Future<Output = Result<(), String>>,
    {
        let runtime = tokio::runtime::Builder::new_current_thread()
            .enable_all()
            .thread_name("meta-blocking")
            .build()
            .map_err(|error| format!("cannot start the metadata member: {error}"))?;
        let (shutdown, told) = oneshot::channel();
        let (failed, failure) = oneshot::channel();
        let (end, ended) = mpsc::channel();
        let thread = std::thread::Builder::new().name("meta".into()).spawn(move || {
            let _end: mpsc::Sender<()> = end;
            let shutdown: Shutdown = Box::pin(async move { drop(told.await) });
            let result = runtime.block_on(run(shutdown));
            // Do not wait for lookups that hang in the system's resolver.
            runtime.shutdown_background();
            if let Err(reason) = result {
                error!("the embedded metadata member has failed, the proxy goes on: {reason}");
                // Nobody waits for the reason any more once the proxy is serving.
                let _ = failed.send(reason);
            }
        });
        thread
            .map_err(|error| format!("cannot start a thread for the metadata member: {error}"))?;
        Ok(Self { shutdown: Some(shutdown), failure: Some(failure), ended })
    }

    /// Waits until the member fails, and returns the reason. Waits forever if it does not fail.
    pub async fn failed(&mut self) -> String {
        if let Some(failure) = &mut self.failure {
            let reason = failure.await;
            self.failure = None;
            if let Ok(reason) = reason {
                return reason;
            }
        }
        std::future::pending().await
    }
}

impl Drop for Member {
    fn drop(&mut self) {
        if let Some(shutdown) = self.shutdown.take() {
            // This fails only if the member has ended already.
            let _ = shutdown.send(());
        }
        match self.ended.recv_timeout(STOP_MAX) {
            Err(mpsc::RecvTimeoutError::Timeout) => {
                warn!(
                    "the embedded metadata member did not stop within {STOP_MAX:?}: it is aborted"
                );
            }
            _ => info!("the embedded metadata member has stopped"),
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use std::future::ready;

    #[test]
    fn a_member_runs_until_the_proxy_drops_it() {
        let (sender, receiver) = mpsc::channel();
        let run = move |shutdown: Shutdown| async move {
            let name = std::thread::current().name().map(str::to_owned);
            sender.send(name).expect("the test waits");
            shutdown.await;
            sender.send(None).expect("the test waits");
            Ok(())
        };
        let member = Member::start(run).expect("it starts");
        assert_eq!(receiver.recv().expect("it runs").as_deref(), Some("meta"));
        drop(member);
        assert_eq!(receiver.try_recv(), Ok(None), "it had ended before it was let go");
    }

    #[tokio::test]
    async fn the_reason_why_a_member_fails_reaches_the_waiting_caller() {
        let run = |_| ready(Err("its log is damaged".to_string()));
        let mut member = Member::start(run).expect("it starts");
        assert_eq!(member.failed().await, "its log is damaged");
    }
}
