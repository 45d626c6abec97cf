//! What the port serves, from process start to shutdown.
//!
//! The port opens before the member has begun, so that members can ask each other whether to found
//! a group. Until then, every other call fails with an error that says what this member is waiting
//! for.

use std::sync::Arc;
use std::time::SystemTime;

use tokio::sync::{Notify, watch};
use tokio::task::JoinSet;
use tonic::Status;

use super::backups::{self, Backups, ServerAccess};
use super::certificates::{AskMembers, Certificates, OwnCertificates};
use super::clocks::{Clocks, CompareClocks};
use super::counters::Counters;
use super::finder::Finder;
use super::imports::{Renewals, WatchImports};
use super::libraries::Libraries;
use super::link::Links;
use super::live::Live;
use super::recovery::CheckRestored;
use super::refused::stopping;
use super::requests_seen::{RequestsSeen, StoreRequests};
use super::shape::Findings;
use super::standby::{self, StandbyAccess};
use super::survival;
use super::tries::Tries;
use super::upgrade::Upgrade;
use super::votes::GiveVotes;
use crate::auth::{Guard, Token};
use crate::config::HttpCompat;
use crate::transport::{Hall, MemberService, Peers};
use codis_problems::{Reason, problem, unavailable};
use codis_raft::node::Node;
use codis_reconcile::Operations;
use codis_service::names::Names;
use codis_standby::Standby;

/// What this member's pages show about it.
#[derive(Debug, Clone)]
pub struct About {
    /// The product that the configuration names.
    pub product: String,
    /// The address of the port that people use.
    pub admin_addr: String,
    /// Where the member keeps its log.
    pub data_dir: String,
    /// When the process started.
    pub started: SystemTime,
}

/// The parts of a member that has begun.
pub struct Parts {
    /// The member.
    pub node: Node,
    /// The connections to the other members.
    pub peers: Peers,
    /// The driver of the product's Redis servers.
    pub servers: Arc<dyn Operations>,
    /// How backups reach those servers.
    pub access: ServerAccess,
    /// How a primary and its standby reach each other.
    pub standby: StandbyAccess,
    /// What the pages show about this member.
    pub about: About,
}

/// A member that has begun, with the state that its port needs.
pub(crate) struct Serving {
    pub(crate) node: Node,
    pub(super) peers: Peers,
    pub(crate) servers: Arc<dyn Operations>,
    pub(crate) about: About,
    pub(super) links: Arc<Links>,
    pub(super) counters: Arc<Counters>,
    /// The contents of open web pages.
    pub(super) live: Arc<Live>,
    /// Finds the proxies that clients should connect to.
    pub(super) finder: Finder,
    pub(super) certificates: Arc<Certificates>,
    pub(super) clocks: Arc<Clocks>,
    /// Held while keys are measured, which loads the servers.
    pub(super) measuring: Arc<tokio::sync::Mutex<()>>,
    pub(super) upgrade: Arc<Upgrade>,
    pub(super) backups: Arc<Backups>,
    pub(super) libraries: Arc<Libraries>,
    pub(super) requests_seen: Arc<RequestsSeen>,
    pub(super) renewals: Arc<Renewals>,
    pub(super) standby: Standby,
    pub(super) shape: parking_lot::Mutex<Findings>,
    /// The host names of members, proxies and sentinels.
    pub(super) hosts: Arc<Names>,
    /// Background tasks; dropping the set ends them.
    _tasks: JoinSet<()>,
}

/// How far the start of the member has come.
enum Stage {
    /// The member has not begun. The text completes "this member is starting: ".
    Starting(String),
    Begun(Arc<Serving>),
    Stopping,
}

/// The state behind the port. [`serve`](super::serve) gets it before the member has begun;
/// [`Services::begin`] adds the member.
#[derive(Clone)]
pub struct Services {
    pub(super) certificates: OwnCertificates,
    stage: Arc<watch::Sender<Stage>>,
    pub(super) member: MemberService,
    token: Token,
    /// The password of the page's read-only login, if there is one.
    viewer: Option<Guard>,
    /// The password of the other site, if it has its own.
    standby: Option<Guard>,
    /// Whether only this machine can reach the port, because there is no password.
    is_protected: bool,
    http_compat: HttpCompat,
    ending: Arc<Notify>,
    tries: Arc<Tries>,
}

impl Services {
    /// Of a member that has not begun: `hall` answers other members until then. Calls must carry
    /// `token`.
    #[must_use]
    pub fn new(hall: Hall, token: Token) -> Self {
        let stage =
            watch::Sender::new(Stage::Starting("it is opening its data directory".to_owned()));
        Self {
            stage: Arc::new(stage),
            member: MemberService::new(hall),
            token,
            viewer: None,
            certificates: Arc::new(Vec::new),
            standby: None,
            is_protected: false,
            http_compat: HttpCompat::default(),
            ending: Arc::default(),
            tries: Arc::default(),
        }
    }

    /// Sets who may use Codis's HTTP interface.
    #[must_use]
    pub fn with_http_compat(self, http_compat: HttpCompat) -> Self {
        Self { http_compat, ..self }
    }

    /// Sets how the member finds the certificates that it uses.
    #[must_use]
    pub fn with_certificates(self, certificates: OwnCertificates) -> Self {
        Self { certificates, ..self }
    }

    /// Allows a read-only login with this password, unless it is empty.
    #[must_use]
    pub fn with_viewer(self, viewer: &Token) -> Self {
        Self { viewer: Some(viewer.guard()).filter(|guard| !guard.is_open()), ..self }
    }

    /// Allows the calls of the other site with this password, unless it is empty.
    #[must_use]
    pub fn with_standby(self, token: &Token) -> Self {
        Self { standby: Some(token.guard()).filter(|guard| !guard.is_open()), ..self }
    }

    pub(super) fn standby_guard(&self) -> Option<Guard> {
        self.standby.clone()
    }

    /// Sets whether the port is in protected mode.
    #[must_use]
    pub fn with_protection(self, is_protected: bool) -> Self {
        Self { is_protected, ..self }
    }

    pub(super) fn viewer(&self) -> Option<&Guard> {
        self.viewer.as_ref()
    }

    pub(super) fn is_protected(&self) -> bool {
        self.is_protected
    }

    /// Waits until an operator tells this member to shut down.
    pub async fn shutdown_requested(&self) {
        self.ending.notified().await;
    }

    /// Makes the member shut down after running calls have finished.
    pub(crate) fn end(&self) {
        self.ending.notify_one();
    }

    /// Sets what the member waits for before it can begin. The text completes "this member is
    /// starting: ".
    pub fn wait_for(&self, what: impl Into<String>) {
        let what = what.into();
        self.stage.send_if_modified(|stage| {
            let starting = matches!(stage, Stage::Starting(_));
            if starting {
                *stage = Stage::Starting(what);
            }
            starting
        });
    }

    /// Serves a member that has begun. Must be called on a tokio runtime.
    pub fn begin(&self, parts: Parts) {
        let mut tasks = JoinSet::new();
        let counters = Counters::start(&parts.node, &mut tasks);
        let links = Links::start(&parts.node, &parts.servers, &mut tasks);
        let Parts { node, peers, servers, access, standby, about } = parts;
        tasks.spawn(node.clone().drive(GiveVotes(node.clone())));
        tasks.spawn(node.clone().drive(CheckRestored(node.clone(), Arc::clone(&servers))));
        self.member.begin(node.clone(), peers.clone());
        let live = Live::start(&node, &peers, &servers, &links, &mut tasks);
        let upgrade = Upgrade::start(&node, &peers, &links, &mut tasks);
        let product = backups::product(&node, &links, access);
        let backups = Backups::start(&node, &product, &mut tasks);
        let libraries = Libraries::start(&node, (&links, &servers), &product, &mut tasks);
        let requests_seen = RequestsSeen::new(&links);
        tasks.spawn(node.clone().drive(StoreRequests(node.clone(), Arc::clone(&requests_seen))));
        let renewals = Arc::<Renewals>::default();
        tasks.spawn(node.clone().drive(WatchImports(node.clone(), Arc::clone(&renewals))));
        let standby = standby::of(
            &node,
            (&peers, &links),
            (product, Arc::clone(&servers)),
            (standby, &about),
        );
        tasks.spawn(node.clone().drive(standby.job()));
        let (finder, hosts) = (Finder::default(), Arc::<Names>::default());
        tasks.spawn(survival::follow_names(node.clone(), Arc::clone(&hosts)));
        let certificates = Certificates::new(Arc::clone(&self.certificates));
        let clocks = Arc::<Clocks>::default();
        tasks.spawn(node.clone().drive(AskMembers {
            node: node.clone(),
            peers: peers.clone(),
            certificates: Arc::clone(&certificates),
            clocks: Arc::clone(&clocks),
        }));
        tasks.spawn(node.clone().drive(CompareClocks {
            node: node.clone(),
            links: Arc::clone(&links),
            servers: Arc::clone(&servers),
            clocks: Arc::clone(&clocks),
            runs: 0,
        }));
        let serving = Serving {
            measuring: Arc::default(),
            certificates,
            clocks,
            node,
            peers,
            servers,
            about,
            links,
            counters,
            live,
            finder,
            upgrade,
            backups,
            libraries,
            requests_seen,
            renewals,
            standby,
            shape: parking_lot::Mutex::default(),
            hosts,
            _tasks: tasks,
        };
        self.stage.send_replace(Stage::Begun(Arc::new(serving)));
    }

    /// Lets a continuous backup store its last writes. That takes a few seconds at most.
    pub(crate) async fn leave_backups(&self) {
        if let Ok(serving) = self.begun() {
            let is_alone = serving.node.members().borrow().addresses.len() == 1;
            serving.backups.leave(!is_alone).await;
        }
    }

    /// Ends every stream, and refuses new calls.
    pub(super) fn stop(&self) {
        if let Stage::Begun(serving) = self.stage.send_replace(Stage::Stopping) {
            serving.links.stop();
        }
    }

    /// The member, if it has begun.
    ///
    /// # Errors
    /// `UNAVAILABLE`, with what the member waits for.
    pub(crate) fn begun(&self) -> Result<Arc<Serving>, Status> {
        match &*self.stage.borrow() {
            Stage::Begun(serving) => Ok(Arc::clone(serving)),
            Stage::Starting(reason) => {
                Err(unavailable(&problem!(MemberStarting { reason: Reason::quote(reason) })))
            }
            Stage::Stopping => Err(stopping()),
        }
    }

    /// Waits until the port is about to close.
    pub(super) async fn stopped(&self) {
        let mut stage = self.stage.subscribe();
        // `self` keeps the sender alive, so this cannot fail.
        let _ = stage.wait_for(|stage| matches!(stage, Stage::Stopping)).await;
    }

    /// Who may use Codis's HTTP interface; never [`HttpCompat::Auto`].
    pub(crate) fn http_compat(&self) -> HttpCompat {
        match self.http_compat {
            HttpCompat::Auto if self.token.password().is_empty() => HttpCompat::Open,
            HttpCompat::Auto => HttpCompat::Password,
            given => given,
        }
    }

    /// The product's password; empty if there is none.
    pub(crate) fn password(&self) -> &[u8] {
        self.token.password()
    }

    /// Failed password attempts over HTTP.
    pub(super) fn tries(&self) -> &Tries {
        &self.tries
    }

    /// The token check for gRPC calls.
    pub(crate) fn guard(&self) -> Guard {
        self.token.guard()
    }
}
