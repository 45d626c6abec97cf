//! A Redis server as the driver sees it: its queries, its commands and its errors.
//!
//! [`Servers`] hides the sockets, so that tests can use a model of servers that freeze and die.

pub(crate) mod identity;
pub(crate) mod info;
pub(crate) mod problems;
pub(crate) mod recency;
pub(crate) mod versions;

use codis_conventions::info::part;
use std::collections::BTreeSet;
use std::future::Future;

use codis_conventions::connection;
use codis_problems::{Problem, Reason, problem, reason};
use codis_proto::admin::v1::ServerFacts;
use codis_proto::meta::v1 as pb;
use codis_state::identity::is_new_error;

/// The numbers under the reserved keys of a server. They never decrease.
#[derive(Debug, Clone, Copy, Default, PartialEq, Eq)]
pub struct Marks {
    /// No proxy with a topology older than this epoch may use the server; 0 for none.
    pub fence: u64,
    /// No promotion or sync older than this epoch may change the server; 0 for none.
    pub order: u64,
}

/// The state of a server at one moment.
#[derive(Debug, Clone, Default)]
pub struct Observation {
    /// The contents of its INFO.
    pub facts: ServerFacts,
    /// `None` if it answers nothing but INFO: it is loading its data, or is a sentinel.
    pub marks: Option<Marks>,
    /// The number that the leader raises every second on a master. A replica's copy shows how
    /// recent its data is. 0 if there is none.
    pub tick: u64,
    /// Its tick cannot be read, because a leader with another password has written it.
    pub has_foreign_tick: bool,
    /// The number that proxies increment on a master to have writes confirmed. Of two servers with
    /// the same tick, the one with the higher number has more data. 0 if there is none.
    pub acks: u64,
    /// The leader has let in the current run of the process, see [`Masters::admit`].
    pub is_admitted: bool,
    /// The group that its data belongs to; 0 if it is unknown.
    pub group: u32,
    /// How many reserved keys of any cluster version its first database has, whatever their values.
    pub reserved_keys: u64,
    /// It has the commands with which Codis's own servers move keys.
    pub codis: bool,
    /// The error with which it answers CLIENT, if any: the command is renamed or forbidden.
    pub no_client: Option<String>,
}

impl Observation {
    /// The problem of a server on which proxies cannot name their connections and the leader cannot
    /// kill them.
    pub(crate) fn without_client(&self, server: &str, group: u32) -> Option<Problem> {
        Some(problem!(ClientCommandMissing { server, group, reason: self.no_client.as_ref()? }))
    }

    /// A field of INFO; empty if it is missing.
    pub(crate) fn info(&self, name: &str) -> &str {
        self.facts.info.get(name).map_or("", String::as_str)
    }

    /// Whether its data belongs to another group than `group`. Then it was moved there, or the
    /// address now leads to another server.
    pub(crate) fn is_of_another(&self, group: u32) -> bool {
        ![0, group].contains(&self.group)
    }

    /// Whether it accepts writes from clients.
    pub(crate) fn is_master(&self) -> bool {
        self.facts.role == "master"
    }

    /// Whether it waits for its replicas before it exits. Until then, it runs no write and no
    /// script that may write. Servers before Redis 7.0 exit without waiting.
    pub(crate) fn shuts_down(&self) -> bool {
        self.facts.info.contains_key(SHUTS_DOWN)
    }

    /// Whether it is a replica with every write that `master` had when it answered.
    pub(crate) fn has_all_of(&self, master: &Observation) -> bool {
        let id = master.info("master_replid");
        let is_same_history = !id.is_empty() && self.info("master_replid") == id;
        is_same_history
            && master.is_master()
            && !self.is_master()
            && !self.is_copying()
            && self.facts.replication_offset >= master.facts.replication_offset
    }

    /// Whether it follows `master`, or would if it had not been cut off by the port 0.
    pub(crate) fn is_told_to_follow(&self, master: &str) -> bool {
        let told = self.facts.master_addr.as_str();
        match (told.strip_suffix(":0"), master.rsplit_once(':')) {
            (Some(host), Some((of_master, _))) => host.eq_ignore_ascii_case(of_master),
            _ => told.eq_ignore_ascii_case(master),
        }
    }

    /// Whether it followed `previous` until it became a master itself.
    pub(crate) fn succeeds(&self, previous: &Observation) -> bool {
        let id = previous.info("master_replid");
        !id.is_empty() && self.info("master_replid2") == id
    }

    /// Whether it has a link to `master`, directly or through another replica. Replication ids are
    /// random, and a replica adopts that of its master. Addresses are not compared, because one
    /// server may have several.
    pub(crate) fn is_linked_to(&self, master: &Observation) -> bool {
        if self.is_master() || !self.facts.master_link_up {
            return false;
        }
        let id = self.info("master_replid");
        if id.is_empty() {
            return self.is_listed_by(master);
        }
        // Before Redis 4.0 there is no replication id, and the run id takes its place.
        let of = match master.info("master_replid") {
            "" => master.info("run_id"),
            of => of,
        };
        id == of
    }

    /// Whether it follows a server with the master's port, and the master lists a replica with its
    /// port. Servers before Redis 4.0 report no more than that.
    fn is_listed_by(&self, master: &Observation) -> bool {
        let own = Some(self.info("tcp_port"));
        let is_it = |(name, value): (&String, &String)| {
            name.starts_with("slave") && part(value, "port") == own && value.contains("online")
        };
        let follows = self.info("master_port");
        !follows.is_empty()
            && follows == master.info("tcp_port")
            && master.facts.info.iter().any(is_it)
    }

    /// The number of connected replicas. Processes that copy keys also follow the master, but have
    /// no port.
    pub(crate) fn replicas_online(&self) -> usize {
        let is_replica = |(name, about): &(&String, &String)| {
            name.strip_prefix("slave").is_some_and(|place| place.parse::<u32>().is_ok())
                && about.contains("state=online")
                && !about.contains("port=0,")
        };
        self.facts.info.iter().filter(is_replica).count()
    }

    /// Whether it receives a snapshot of its master. It keeps its old data until that has arrived.
    pub(crate) fn is_copying(&self) -> bool {
        self.facts.sync_in_progress
    }

    /// Whether it has keys of clients, but no tick. A full cache evicts the tick like any other
    /// key, and a script may delete it. The age of the data is then unknown, not zero.
    pub(crate) fn has_lost_tick(&self) -> bool {
        self.tick == 0 && self.marks.is_some() && self.keys_of_clients() > 0
    }

    /// How many commands of a master or of its append-only file have failed in this run. Redis
    /// skips them, and confirms them all the same. It counts them from 6.0 on.
    pub(crate) fn errors(&self) -> u64 {
        self.info(ERRORS).parse().unwrap_or(0)
    }

    /// Whether it is a replica that has skipped commands. `record` is what the state has about it.
    pub(crate) fn is_incomplete(&self, record: &pb::Server) -> bool {
        record.incomplete || !self.is_master() && is_new_error(record, self.errors())
    }

    /// The order under its reserved key; 0 if it is unknown.
    pub(crate) fn order(&self) -> u64 {
        self.marks.unwrap_or_default().order
    }

    /// The number of client keys, in all databases. This includes copies of big keys in progress.
    pub(crate) fn keys_of_clients(&self) -> u64 {
        self.facts.keys.saturating_sub(self.reserved_keys)
    }
}

/// The field of INFO for [`Observation::errors`], in the section `stats`.
pub(crate) const ERRORS: &str = "unexpected_error_replies";

/// The field of INFO for [`Observation::shuts_down`], in the section `server`.
pub(crate) const SHUTS_DOWN: &str = "shutdown_in_milliseconds";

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
        let field = |name: &str| line.split(' ').find_map(|field| field.strip_prefix(name));
        let named = connection::parse(field("name=")?)?;
        let is_meant = match self {
            Self::Only(these) => these.contains(&named.process),
            Self::AllBut(others) => !others.contains(&named.process),
            Self::OfTokens(tokens) => tokens.iter().any(|token| token == named.token),
        };
        (is_meant && named.epoch < epoch).then(|| field("id="))?
    }
}

/// A position in the replication stream of a master.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct Offset {
    /// The stream.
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
    },
    /// It answers, but is about to exit, and has paused writes.
    ShutsDown,
    /// Nothing listens at its address: the process is gone.
    Refused(String),
    /// No answer arrived in time.
    Silent(String),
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

impl From<&ServerError> for Reason {
    fn from(error: &ServerError) -> Reason {
        match error {
            ServerError::Silent { address: server, why: reason } => {
                reason!(Silent { server, reason })
            }
            ServerError::Refused { address: server, what: command, why: reason } => {
                reason!(Refused { server, command, reason })
            }
            ServerError::Outranked { address: server, held, order } => {
                reason!(Outranked { server, held, order })
            }
        }
    }
}

/// The Redis servers of the product, by address.
///
/// Each call ends within about a second. Dropping a call does not cancel it: the server may still
/// run a command that it has received.
pub trait Servers: Send + Sync + 'static {
    /// Reads the state of a server. One that shuts down counts as silent.
    fn observe(
        &self,
        address: &str,
    ) -> impl Future<Output = Result<Observation, ServerError>> + Send;

    /// Raises the numbers under a master's reserved keys to at least `marks`. Returns the resulting
    /// numbers.
    fn raise(
        &self,
        address: &str,
        marks: Marks,
    ) -> impl Future<Output = Result<Marks, ServerError>> + Send;

    /// Makes a server follow `master`, or no one. The order on the server must satisfy `guard`
    /// until the change takes effect.
    fn follow(
        &self,
        address: &str,
        master: Option<&str>,
        guard: Guard,
    ) -> impl Future<Output = Result<(), ServerError>> + Send;

    /// Removes the tick and the confirmations that a server has from another metadata group. They
    /// would make its data look recent if it is copying its first master's data when that dies.
    fn forget_ticks(&self, address: &str) -> impl Future<Output = Result<(), ServerError>> + Send;

    /// Kills the proxy connections that were made with a topology older than `epoch`. Returns how
    /// many.
    fn kill_older(
        &self,
        address: &str,
        processes: &Processes,
        epoch: u64,
    ) -> impl Future<Output = Result<usize, ServerError>> + Send;

    /// Stops the moves of leaders before `term` on a master. Their commands have either run, or
    /// never will.
    fn keep_movers_off(
        &self,
        address: &str,
        term: u64,
    ) -> impl Future<Output = Result<(), ServerError>> + Send;

    /// The number of databases on a server; `None` if it does not report it.
    fn databases(
        &self,
        address: &str,
    ) -> impl Future<Output = Result<Option<u32>, ServerError>> + Send;
}

/// What the supervision of masters needs. See [`super::failover`].
pub trait Masters: Servers {
    /// Checks a master, for at most half a second. `raise` is a run id and a number: the master's
    /// tick is raised to that number if the server is in that run.
    fn check_health(
        &self,
        address: &str,
        raise: Option<(&str, u64)>,
    ) -> impl Future<Output = HealthCheck> + Send;

    /// Reads only a server's INFO. This also works while it shuts down.
    fn info(&self, address: &str) -> impl Future<Output = Result<Observation, ServerError>> + Send;

    /// Raises the copy of a master's fence, but not its key. This also works while it shuts down.
    fn raise_fence_copy(
        &self,
        address: &str,
        fence: u64,
    ) -> impl Future<Output = Result<(), ServerError>> + Send;

    /// Whether connections to a server are accepted, even if the server then does not answer.
    fn accepts(&self, address: &str) -> impl Future<Output = bool> + Send;

    /// `count` keys of a database, chosen at random. A key may come several times.
    fn random_keys(
        &self,
        address: &str,
        database: u32,
        count: usize,
    ) -> impl Future<Output = Result<Vec<Vec<u8>>, ServerError>> + Send;

    /// Ends the script or function that a server runs. Fails if it has written something: such a
    /// script ends only with its server.
    fn end_script(&self, address: &str) -> impl Future<Output = Result<(), ServerError>> + Send;

    /// Lets replicas and proxies use a group's master in this run. It creates the user that
    /// replicas follow as. It also writes the run id and the group beside the fence, which is
    /// raised to at least `fence`. Fails if the server has been restarted since.
    fn admit(
        &self,
        address: &str,
        run: (&str, u32),
        fence: u64,
    ) -> impl Future<Output = Result<(), ServerError>> + Send;

    /// Ends a replica's link to its master, and prevents it from reconnecting until it is made to
    /// follow again. The replica keeps its data.
    fn cut_off(&self, replica: &str) -> impl Future<Output = Result<(), ServerError>> + Send;

    /// Makes a replica connect to its master anew.
    fn reconnect(&self, replica: &str) -> impl Future<Output = Result<(), ServerError>> + Send;

    /// Whether a replica is cut off. `None` if that is impossible, as with [`Masters::cut_off`].
    fn is_cut_off(
        &self,
        replica: &str,
    ) -> impl Future<Output = Result<Option<bool>, ServerError>> + Send;

    /// Makes a replica follow its master as the user that a restarted master lacks. Returns the
    /// reason if that is impossible.
    fn protect(
        &self,
        replica: &str,
        master: &str,
    ) -> impl Future<Output = Result<Option<Reason>, ServerError>> + Send;
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::server::info::parse;

    fn seen(info: &str) -> Observation {
        Observation { facts: parse(&info.replace(' ', "\r\n")), ..Observation::default() }
    }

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

    #[test]
    fn a_link_is_recognized_by_the_replication_id_or_else_by_what_both_servers_report() {
        let new = seen("role:master tcp_port:1 run_id:a master_replid:b");
        let old = seen(
            "role:master tcp_port:1 run_id:a slave0:ip=10.0.0.2,port=2,state=online,offset=1,lag=0",
        );
        let replica = |ids: &str, port: &str| {
            seen(&format!("role:slave tcp_port:{port} master_port:1 master_link_status:up {ids}"))
        };
        for (of, ids, port, linked) in [
            (&new, "master_replid:b", "2", true),
            (&new, "master_replid:a", "2", false),
            (&old, "master_replid:a", "2", true),
            (&old, "master_replid:b", "2", false),
            (&old, "", "2", true),
            (&old, "", "3", false),
            (&new, "", "2", false),
        ] {
            assert_eq!(replica(ids, port).is_linked_to(of), linked, "{ids:?} {port}");
        }
        let down = seen("role:slave tcp_port:2 master_port:1 master_link_status:down");
        assert!(!down.is_linked_to(&old) && !old.is_linked_to(&old));
    }
}
