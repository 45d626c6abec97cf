//! What is known about a server, and the traits by which it is asked and changed.
//!
//! An [`Observation`] is everything that a server has reported at one moment. Rules read nothing
//! else. [`Servers`] hides the sockets, so that tests can use a model of servers that freeze and
//! die.

pub(crate) mod announced;
pub(crate) mod findings;
pub(crate) mod identity;
mod observation;
mod polled;
pub(crate) mod problems;
pub(crate) mod proof;
pub(crate) mod recency;
pub(crate) mod settings;
pub(crate) mod versions;

use std::collections::BTreeSet;
use std::future::Future;
use std::time::Duration;

use codis_conventions::connection;
use codis_conventions::info::client_field;
use codis_conventions::server_errors::Condition;
use codis_problems::{Reason, ToReason, reason};

use crate::timeouts::Timeouts;

pub use observation::{Observation, info_of};
pub(crate) use observation::{is_incomplete, master_address};
pub use polled::{Lag, Polled};
pub use proof::Mismatch;

/// The process at an address on which the evidence for a change was taken.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub struct ProcessAt<'a> {
    /// The server's address.
    pub address: &'a str,
    /// Empty if it is unknown. Any process of that server is then meant.
    pub run_id: &'a str,
}

impl<'a> ProcessAt<'a> {
    /// The process that has given the answer `seen`.
    #[must_use]
    pub fn of(address: &'a str, seen: &'a Observation) -> Self {
        Self { address, run_id: seen.stored_run_id() }
    }

    /// Whichever process the server has.
    #[cfg(test)]
    pub(crate) fn any(address: &'a str) -> Self {
        Self { address, run_id: "" }
    }

    /// Fails unless `run_id` is this process.
    pub(crate) fn ensure(self, run_id: &str) -> Result<(), ServerError> {
        if ["", run_id].contains(&self.run_id) {
            return Ok(());
        }
        Err(ServerError::Silent { address: self.address.into(), why: reason!(JustRestarted {}) })
    }
}

/// The numbers under the reserved keys of a server. They never decrease.
#[derive(Debug, Clone, Copy, Default, PartialEq, Eq)]
pub struct Marks {
    /// No proxy with a topology older than this epoch may use the server; 0 for none.
    pub fence: u64,
    /// No promotion or sync older than this epoch may change the server; 0 for none.
    pub order: u64,
}

/// A change of a server's setup that destroys no data, and changes no role.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub enum Repair {
    /// Turns `replica-serve-stale-data` on.
    ServeStaleData,
    /// Saves its users again, with the one for replicas disabled.
    UnsaveUser,
    /// Makes the copies of its marks agree with their keys, and renews passwords that are outdated.
    CopyMarks,
    /// Records whether it was started as a replica.
    NoteStart,
    /// Raises `client-output-buffer-limit` for subscribers.
    RaiseSubscriberLimit,
    /// Turns `replica-read-only` on.
    MakeReadOnly,
    /// Turns `rdb-del-sync-files` on.
    DeleteSyncFiles,
    /// Turns it off again.
    KeepSyncFiles,
    /// Puts `requirepass` in force.
    RequirePassword,
    /// Gives a master the ordinary login for replication back.
    ForgetLogin,
    /// Changes `repl-backlog-size`.
    SizeBacklog(Backlog),
}

/// The size of a server's replication backlog, in bytes.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub struct Backlog {
    /// What its operator has chosen.
    pub own: u64,
    /// What the leader has set.
    pub set: u64,
}

/// The order that a server must hold for a command to run there.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub enum Guard {
    /// Exactly this order: the server has received all data that was written before it.
    Exactly(u64),
    /// This order, an older one or none.
    AtMost(u64),
}

impl Guard {
    /// Whether the command may run on a server that holds the order `held`.
    pub(crate) fn admits(self, held: u64) -> bool {
        match self {
            Guard::Exactly(order) => held == order,
            Guard::AtMost(order) => held <= order,
        }
    }
}

/// A set of proxy processes, by the process numbers in their connection names.
#[derive(Debug, Clone, PartialEq, Eq)]
pub enum Processes {
    /// Only these.
    Only(BTreeSet<u64>),
    /// All others, including unknown ones.
    AllBut(BTreeSet<u64>),
    /// All with one of these tokens.
    OfTokens(Vec<String>),
}

impl Processes {
    /// The connection id in a line of CLIENT LIST. `None` unless the connection belongs to one of
    /// these processes and was made with a topology older than `epoch`.
    #[must_use]
    pub fn older_connection<'a>(&self, line: &'a str, epoch: u64) -> Option<&'a str> {
        let named = connection::parse(client_field(line, "name")?)?;
        let is_meant = match self {
            Self::Only(these) => these.contains(&named.process),
            Self::AllBut(others) => !others.contains(&named.process),
            Self::OfTokens(tokens) => tokens.iter().any(|token| token == named.token),
        };
        (is_meant && named.epoch < epoch).then(|| client_field(line, "id"))?
    }
}

/// A position in the replication stream of a master.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct Offset {
    /// The stream; empty before Redis 4.0.
    pub replication_id: String,
    /// The position in it.
    pub bytes: u64,
}

/// The result of a short check of a master.
#[derive(Debug, Clone, PartialEq, Eq)]
pub enum HealthCheck {
    /// It answers.
    Answers {
        /// The run id of its process; empty if it does not report one, or is no master.
        run_id: String,
        /// The tick that it holds, if it was to be raised and could be; 0 if its marks are gone.
        tick: Option<u64>,
        /// How far its writes had come before that.
        offset: Option<Offset>,
        /// The names of its replicas then, and the offsets that they had acknowledged.
        replicas: Vec<(String, u64)>,
    },
    /// It is a master that loads its data, and may answer only now and then.
    Loads,
    /// It answers, but is about to exit, and has paused writes.
    ShutsDown,
    /// Nothing listens at its address: the process is gone.
    Refused,
    /// No answer arrived in time, or only that of another server.
    Silent,
}

impl HealthCheck {
    /// It answers, but not as a master.
    pub(crate) const WITHOUT_MASTER: Self =
        Self::Answers { run_id: String::new(), tick: None, offset: None, replicas: Vec::new() };
}

/// An operation on a server failed.
#[derive(Debug, Clone, PartialEq, Eq, thiserror::Error)]
#[error("{}", Reason::from(self))]
pub enum ServerError {
    /// No answer arrived, so it is unknown whether the command ran.
    Silent {
        /// The server's address.
        address: String,
        /// The error of the socket, or the timeout.
        why: Reason,
    },
    /// The address leads to another server, which was not used.
    Wrong {
        /// The server's address.
        address: String,
        /// The process that has answered.
        run_id: String,
        /// Why it is another one.
        mismatch: Mismatch,
    },
    /// The server answered with an error.
    Refused {
        /// The server's address.
        address: String,
        /// The command.
        what: &'static str,
        /// The server's error text.
        why: String,
    },
    /// The server is marked by a newer promotion or sync, or lacks the order of this one.
    Outranked {
        /// The server's address.
        address: String,
        /// The order that it holds.
        held: u64,
        /// The order of this change.
        order: u64,
    },
}

impl ServerError {
    /// Fails unless the order that a server holds is the one that it was to get.
    pub(crate) fn unless_order(address: &str, held: u64, order: u64) -> Result<(), Self> {
        let outranked = || Self::Outranked { address: address.to_owned(), held, order };
        (held == order).then_some(()).ok_or_else(outranked)
    }
}

impl From<&ServerError> for Reason {
    fn from(error: &ServerError) -> Reason {
        match error {
            ServerError::Silent { address: server, why: reason } => {
                reason!(Silent { server, reason })
            }
            ServerError::Wrong { address: server, mismatch, .. } => {
                reason!(Silent { server, reason: Reason::from(mismatch) })
            }
            ServerError::Refused { address: server, what, why } => {
                reason!(Refused { server, command: Reason::quote(what), reason: with_advice(why) })
            }
            ServerError::Outranked { address: server, held, order } => {
                reason!(Outranked { server, held, order })
            }
        }
    }
}

impl ToReason for ServerError {
    fn to_reason(&self) -> Reason {
        self.into()
    }
}

/// A server's error. If it concerns the connection, not the command, this adds what to do.
fn with_advice(words: &str) -> Reason {
    let reason = Reason::quote(words);
    match Condition::of(words) {
        Some(Condition::Password) => reason!(PasswordDiffers { reason }),
        Some(Condition::TooManyClients) => reason!(TooManyClients { reason }),
        _ => reason,
    }
}

/// The result of a call on a server, once it is known.
pub trait Reply<T>: Future<Output = Result<T, ServerError>> + Send {}

impl<T, F: Future<Output = Result<T, ServerError>> + Send> Reply<T> for F {}

/// The Redis servers of the product, by address.
///
/// A call fails when its server has been silent for about a second. Dropping a call does not cancel
/// it: the server may still run a command that it has received. No call uses a process that fails
/// the [`proof`].
pub trait Servers: Send + Sync + 'static {
    /// Reads the state of a server, and changes nothing. One that shuts down counts as silent.
    fn observe(&self, address: &str) -> impl Reply<Observation>;

    /// Observes a server that is about to be changed. The next changes then need one round trip
    /// each.
    fn inspect(&self, address: &str) -> impl Reply<Observation> {
        self.observe(address)
    }

    /// Raises the numbers under a master's reserved keys to at least `marks`. Returns the resulting
    /// numbers.
    fn raise(&self, address: &str, marks: Marks) -> impl Reply<Marks>;

    /// Makes a server follow `master`, or no one. The order on the server must satisfy `guard`
    /// until the change takes effect. Fails if either address has another process. Returns whether
    /// it is known to have its link already.
    fn follow(
        &self,
        server: ProcessAt<'_>,
        master: Option<ProcessAt<'_>>,
        guard: Guard,
    ) -> impl Reply<bool>;

    /// Removes the tick and the confirmations that a server has from another metadata group. They
    /// would make its data look recent if it is copying its first master's data when that dies.
    fn forget_ticks(&self, address: &str) -> impl Reply<()>;

    /// Kills the proxy connections that were made with a topology older than `epoch`. Returns how
    /// many.
    fn kill_older(&self, address: &str, processes: &Processes, epoch: u64) -> impl Reply<usize>;

    /// Raises the fence of a master to at least `epoch`, and then does the same.
    fn fence(&self, address: &str, processes: &Processes, epoch: u64) -> impl Reply<usize> {
        async move {
            self.raise(address, Marks { fence: epoch, order: 0 }).await?;
            self.kill_older(address, processes, epoch).await
        }
    }

    /// Stops the moves of leaders before `term` on a master. Their commands have either run, or
    /// never will.
    fn keep_movers_off(&self, address: &str, term: u64) -> impl Reply<()>;

    /// The number of databases on a server; `None` if it does not report it.
    fn databases(&self, address: &str) -> impl Reply<Option<u32>>;
}

/// Why the data of a server was not saved.
#[derive(Debug, Clone, PartialEq, Eq)]
pub enum NotSaved {
    /// The server has not sent it. Another attempt may succeed.
    Server(Reason),
    /// The leader cannot read or store it.
    Leader(Reason),
}

/// What the supervision of masters needs. See [`crate::failover`].
pub trait Masters: Servers {
    /// Where every reply is recorded.
    fn timeouts(&self) -> &Timeouts;

    /// Drops what is kept for servers that are not `known`.
    fn retain(&self, known: impl Fn(&str) -> bool) {
        self.timeouts().retain(known);
    }

    /// Checks a master, which may be silent for half a second. `raise` is a run id and a number:
    /// the master's tick is raised to that number if the server is in that run.
    fn check_health(
        &self,
        address: &str,
        raise: Option<(&str, u64)>,
    ) -> impl Future<Output = HealthCheck> + Send;

    /// Resolves the host names among these addresses again.
    fn resolve_again(&self, _addresses: &[String]) -> impl Future<Output = ()> + Send {
        std::future::ready(())
    }

    /// Saves a snapshot of a server that follows no one on the leader's disk.
    fn save(&self, server: ProcessAt<'_>) -> impl Future<Output = Result<(), NotSaved>> + Send;

    /// Makes a repair. Returns whether the server has accepted it.
    fn repair(&self, address: &str, repair: Repair) -> impl Reply<bool>;

    /// Reads only a server's INFO. This also works while it shuts down.
    fn info(&self, address: &str) -> impl Reply<Observation>;

    /// Raises the copy of a master's fence, but not its key. This also works while it shuts down.
    fn raise_fence_copy(&self, address: &str, fence: u64) -> impl Reply<()>;

    /// Writes `order` on a master, and then keeps it from adding to its replication stream until it
    /// is resumed or made to follow. It runs no write and no script meanwhile, for at most
    /// `length`. Returns whether it could be stopped. Fails if it has a newer order.
    fn stop_stream(&self, address: &str, order: u64, length: Duration) -> impl Reply<bool>;

    /// Undoes [`Masters::stop_stream`].
    fn resume_stream(&self, address: &str) -> impl Reply<()>;

    /// Whether connections to a server are accepted, even if the server then does not answer.
    fn accepts(&self, address: &str) -> impl Future<Output = bool> + Send;

    /// `count` keys of a database, chosen at random. A key may come several times.
    fn random_keys(&self, address: &str, database: u32, count: usize) -> impl Reply<Vec<Vec<u8>>>;

    /// Ends the script or function that a server runs. Fails if it has written something: such a
    /// script ends only with its server.
    fn end_script(&self, address: &str) -> impl Reply<()>;

    /// Lets replicas and proxies use a group's master in this run. It creates the user that
    /// replicas follow as. It also writes the run id and the group beside the fence, and raises the
    /// marks. Fails if the server has been restarted since, or is to get an order and has a newer
    /// one.
    fn admit(&self, address: &str, run: (&str, u32), marks: Marks) -> impl Reply<()>;

    /// Ends a replica's link to its master, and prevents it from reconnecting until it is made to
    /// follow again. The replica keeps its data.
    fn cut_off(&self, replica: &str) -> impl Reply<()>;

    /// Makes a replica connect to its master anew.
    fn reconnect(&self, replica: ProcessAt<'_>) -> impl Reply<()>;

    /// Whether a replica is cut off. `None` if that is impossible, as with [`Masters::cut_off`].
    fn is_cut_off(&self, replica: &str) -> impl Reply<Option<bool>>;

    /// Makes a replica follow its master as the user that a restarted master lacks. Returns the
    /// reason if that is impossible.
    fn protect(&self, replica: &str, master: &str) -> impl Reply<Option<Reason>>;
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn older_connections_are_those_of_the_processes_with_a_lower_epoch() {
        let line =
            |name: &str| format!("id=7 addr=10.0.0.1:5 laddr=10.0.0.2:6379 fd=8 name={name} age=1");
        let (only, all_but) = (Processes::Only([0xa].into()), Processes::AllBut([0xa].into()));
        for (name, by_only, by_all_but) in [
            ("codis-proxy:t:000000000000000a:4", true, false),
            ("codis-proxy:t:000000000000000b:0", false, true),
            ("codis-proxy:t:000000000000000a:5", false, false),
            ("codis-proxy:t:000000000000000b:5", false, false),
            ("somebody", false, false),
            ("", false, false),
        ] {
            let line = line(name);
            let is = |older: bool| older.then_some("7");
            assert_eq!(only.older_connection(&line, 5), is(by_only), "{name}");
            assert_eq!(all_but.older_connection(&line, 5), is(by_all_but), "{name}");
        }
    }
}
