//! Watches the standby's servers, and makes each one follow the leader's port.
//!
//! A server is replaced by the primary's data only with evidence that it has none of its own: it is
//! empty, it has the label of its group, or an operator has named this process.

use std::collections::BTreeMap;
use std::convert::Infallible;
use std::sync::Arc;
use std::time::Duration;

use codis_backup::capture::ServerConnection;
use codis_client::{Value, request};
use codis_conventions::copies::ADMITTED;
use codis_conventions::info::{Info, Position, client_field};
use codis_conventions::reserved::{RESERVED_KEYS, WAIT_KEY};
use codis_conventions::server_errors::Condition as Reply;
use codis_proto::meta::v1 as pb;
use codis_proto::standby::v1::Capacity;
use codis_replication::payload;
use codis_state::{identity, pairing};
use pb::pairing::Phase;
use pb::pairing_change::{Incomplete, Step};
use tokio::task::{AbortHandle, JoinSet};
use tokio::time::{Instant, sleep, timeout};

use super::Session;
use super::model::{Condition, Facts, GroupCopy, NO_ID, servers_of, shortfall};
use crate::context::Context;
use crate::error::Unfit;
use crate::{Result, StandbyError, capture};

/// The name of the connections that change a server's role. A later leader kills them.
const CONNECTION_NAME: &str = "codis-standby";

/// The reconciler's user for replicas. It removes this login from a server that becomes a master.
const LOGIN_USER: &str = "codis-replica";

/// How often a server is asked while it has all that is released, and at most while it has not.
const ASK_EVERY: Duration = Duration::from_millis(500);
const ASK_EVERY_MIN: Duration = Duration::from_millis(5);

/// A replica without a link tries to connect every second.
const CUT_OFF_AFTER: Duration = Duration::from_secs(5);

/// The pause before a server that has failed is asked again.
const PAUSE: Duration = Duration::from_millis(200);

/// A connection to a server that can be in a standby.
pub(crate) struct Inspected {
    pub(crate) connection: ServerConnection,
    pub(crate) info: Info,
    /// The newest RDB version that it reads, which it also writes.
    format: u16,
    databases: u32,
    /// Its `masterauth` and the value of [`WAIT_KEY`].
    labels: [String; 2],
    reserved_keys: u64,
}

fn unfit(address: &str, why: Unfit) -> StandbyError {
    StandbyError::Unfit { address: address.to_owned(), why }
}

pub(super) fn stream_position(Position { id, offset }: Position<'_>) -> pb::StreamPosition {
    pb::StreamPosition { replication_id: id.to_owned(), offset }
}

async fn info_of(connection: &mut ServerConnection) -> Result<Info> {
    Ok(Info::parse(&connection.call(&["INFO"]).await?.into_text()))
}

impl Inspected {
    /// Connects to a server.
    pub(crate) async fn at(context: &Context, address: &str) -> Result<Self> {
        Self::on(ServerConnection::connect(&*context.product, address).await?).await
    }

    async fn on(mut connection: ServerConnection) -> Result<Self> {
        let questions = [
            request(&["CLIENT", "SETNAME", CONNECTION_NAME]),
            request(&["FUNCTION", "DUMP"]),
            request(&["CONFIG", "GET", "masterauth"]),
            request(&["CONFIG", "GET", "databases"]),
            request(&["GET", WAIT_KEY]),
            request(&[&["EXISTS"], &RESERVED_KEYS[..]].concat()),
        ];
        let replies = <[Value; 6]>::try_from(connection.ask(&questions).await?);
        let [named, dump, password, databases, label, reserved] =
            replies.map_err(|_| connection.failed("it sent an unexpected reply"))?;
        let is_missing = |reply: &Value| {
            let Value::Error(why) = reply else { return false };
            Reply::UnknownCommand.is_in(why) || Reply::NoPermission.is_in(why)
        };
        if is_missing(&dump) {
            return Err(unfit(&connection.address, Unfit::Old));
        } else if is_missing(&password) {
            return Err(unfit(&connection.address, Unfit::NoConfig));
        }
        for reply in [&named, &dump, &password, &reserved] {
            if let Value::Error(why) = reply {
                return Err(connection.failed(why).into());
            }
        }
        Ok(Self {
            info: info_of(&mut connection).await?,
            connection,
            format: dump.bytes().and_then(payload::version).unwrap_or(0),
            databases: databases.into_texts().pop().and_then(|it| it.parse().ok()).unwrap_or(0),
            labels: [password.into_texts().pop().unwrap_or_default(), label.into_text()],
            reserved_keys: reserved.integer().and_then(|it| it.try_into().ok()).unwrap_or(0),
        })
    }

    pub(crate) fn run_id(&self) -> &str {
        self.info.process.run_id.as_deref().unwrap_or_default()
    }

    pub(crate) fn capacity(&self) -> Capacity {
        let (address, databases) = (self.connection.address.clone(), self.databases);
        Capacity { address, format: self.format.into(), databases }
    }

    /// Refuses a server of a standby that could not load this server's data.
    pub(crate) fn fits(&self, other: &Capacity) -> Result<()> {
        shortfall(other, &self.capacity()).map_or(Ok(()), |why| Err(unfit(&other.address, why)))
    }

    /// Its keys, without the reserved ones.
    pub(crate) fn keys(&self) -> u64 {
        self.info.keys().saturating_sub(self.reserved_keys)
    }

    /// Whether its data is known to be a copy of a group of the primary.
    pub(crate) fn is_copy_of(&self, cluster: u64, group: u32) -> bool {
        let label = capture::label(cluster, group);
        self.labels.iter().any(|it| it.starts_with(&label))
    }

    /// Keeps former leaders from changing its role, if this member leads a standby.
    pub(super) async fn take_control(&mut self, context: &Context) -> Result<Arc<pb::State>> {
        // A leader that passes this check later has named its connection by then.
        let state = context.read().await?;
        if !pairing::is_standby(&state) {
            return Err(StandbyError::NotLeader);
        }
        let clients =
            self.connection.call(&["CLIENT", "LIST", "TYPE", "normal"]).await?.into_text();
        let others = clients.lines().filter(|it| client_field(it, "name") == Some(CONNECTION_NAME));
        let kill = |line| Some(request(&["CLIENT", "KILL", "ID", client_field(line, "id")?]));
        // A server never kills the connection that asks for it.
        self.connection.ask(&Vec::from_iter(others.filter_map(kill))).await?;
        Ok(state)
    }

    /// Makes it a read-only replica.
    pub(super) async fn follow(&mut self, (host, port): (&str, u16), password: &str) -> Result<()> {
        let settings = ["masteruser", LOGIN_USER, "masterauth", password];
        let reads = ["replica-read-only", "yes", "replica-serve-stale-data", "yes"];
        self.connection.call(&[&["CONFIG", "SET"], &settings[..], &reads].concat()).await?;
        self.connection.call(&["REPLICAOF", host, &port.to_string()]).await?;
        Ok(())
    }
}

/// Keeps a task running for each server.
pub(super) async fn watch_all(session: Arc<Session>) -> Result<Infallible> {
    let servers = |state: &pb::State| {
        let of = |group: &pb::Group| {
            Vec::from_iter(group.servers.iter().map(|it| (it.address.clone(), group.id)))
        };
        BTreeMap::from_iter(state.groups.values().flat_map(of))
    };
    let (mut tasks, mut running) = (JoinSet::new(), BTreeMap::<(String, u32), AbortHandle>::new());
    let mut wanted = servers(&session.context.state());
    loop {
        for ((address, _), task) in
            running.extract_if(.., |(address, group), _| wanted.get(address) != Some(group))
        {
            task.abort();
            let mut model = session.model.lock();
            model.servers.remove(&address);
            model.linked.remove(&address);
        }
        for (address, group) in wanted.clone() {
            let watcher =
                Watcher { session: Arc::clone(&session), group, address: address.clone() };
            running.entry((address, group)).or_insert_with(|| tasks.spawn(watcher.run()));
        }
        while tasks.try_join_next().is_some() {}
        wanted = servers(&*session.context.until(|state| servers(state) != wanted).await);
    }
}

struct Watcher {
    session: Arc<Session>,
    group: u32,
    address: String,
}

impl Watcher {
    async fn run(self) {
        let mut logged = String::new();
        // A server that accepts connections and then hangs must not hold up its group's requests.
        let unanswered = async {
            sleep(ASK_EVERY * 4).await;
            let servers = &mut self.session.model.lock().servers;
            servers.entry(self.address.clone()).or_insert((Instant::now(), Condition::Silent));
        };
        let watch = async {
            loop {
                let Err(error) = self.watch().await;
                let text = error.to_string();
                self.publish(match error {
                    StandbyError::Unfit { why, .. } => Condition::Unfit(why),
                    _ => Condition::Silent,
                });
                if text != logged {
                    tracing::warn!("a server of the standby is not fed: {text}");
                    logged = text;
                }
                sleep(PAUSE).await;
            }
        };
        tokio::join!(unanswered, watch);
    }

    fn publish(&self, condition: Condition) {
        let mut model = self.session.model.lock();
        if !matches!(condition, Condition::Fed(_)) {
            model.linked.remove(&self.address);
        }
        model.servers.insert(self.address.clone(), (Instant::now(), condition));
        drop(model);
        self.session.answered.send_replace(());
    }

    fn released(&self) -> Option<pb::StreamPosition> {
        let model = self.session.model.lock();
        Some(model.groups.get(&self.group)?.released.as_ref()?.1.clone())
    }

    fn record<'a>(&self, state: &'a pb::State) -> Option<&'a pb::Server> {
        servers_of(state, self.group).iter().find(|server| server.address == self.address)
    }

    /// The position at which this promotion has made the server a master.
    fn promoted_at(&self, info: &Info) -> Option<pb::StreamPosition> {
        let is_promoting = pairing::phase(&self.session.context.state()) == Phase::Promoting;
        let former = info.replication.former_position().map(stream_position)?;
        (is_promoting && info.replication.is_master() && self.released()? == former)
            .then_some(former)
    }

    async fn watch(&self) -> Result<Infallible> {
        let (context, port) = (&self.session.context, &self.session.port);
        let mut connection = ServerConnection::connect(&*context.product, &self.address).await?;
        while info_of(&mut connection).await?.persistence.is_loading == Some(true) {
            self.publish(Condition::Loading);
            sleep(PAUSE).await;
        }
        let mut server = Inspected::on(connection).await?;
        if self.promoted_at(&server.info).is_none() {
            self.adopt(&mut server).await?;
        }
        let (mut releases, mut pause) = (self.session.released.subscribe(), ASK_EVERY_MIN);
        loop {
            releases.mark_unchanged();
            let info = info_of(&mut server.connection).await?;
            let promoted_at = self.promoted_at(&info);
            if promoted_at.is_none() && info.replication.master() != Some((&port.host, port.number))
            {
                return Err(server.connection.failed("somebody has changed its master").into());
            }
            let is_promoted = promoted_at.is_some();
            let position = promoted_at.or_else(|| self.position(&info));
            let is_current = position == self.released();
            match position {
                Some(position) => {
                    let facts = self.facts(&info, server.capacity(), position, is_promoted);
                    self.publish(Condition::Fed(facts.clone()));
                    self.record_skips(&info, &facts).await?;
                }
                None => self.publish(Condition::Loading),
            }
            pause = if is_current { ASK_EVERY } else { ASK_EVERY.min(pause * 3 / 2) };
            if timeout(pause, releases.changed()).await.is_ok() {
                pause = ASK_EVERY_MIN;
                sleep(pause).await;
            }
        }
    }

    /// The position of its data; `None` while it loads.
    fn position(&self, info: &Info) -> Option<pb::StreamPosition> {
        let blank = &mut self.session.model.lock().blank;
        if info.persistence.is_loading == Some(true) {
            return None;
        } else if info.replication.is_linked() {
            blank.remove(&self.address);
        }
        match blank.contains(&self.address) {
            true => Some(pb::StreamPosition { replication_id: NO_ID.to_owned(), offset: 0 }),
            false => info.replication.position().map(stream_position),
        }
    }

    /// Whether it counts skipped commands that its record lacks.
    fn counts_skips(&self, state: &pb::State, info: &Info) -> bool {
        let skipped = info.stats.skipped_commands.unwrap_or(0);
        match self.record(state).filter(|it| Some(&it.run_id) == info.process.run_id.as_ref()) {
            Some(record) => identity::is_new_error(record, skipped),
            None => skipped > 0,
        }
    }

    /// Stores that it has skipped commands, because a restart or CONFIG RESETSTAT resets the count.
    /// That holds until it is empty and needs a snapshot.
    async fn record_skips(&self, info: &Info, facts: &Facts) -> Result<()> {
        let state = self.session.context.state();
        let was_incomplete = self.record(&state).is_some_and(|record| record.incomplete);
        let starts_anew = || {
            let model = self.session.model.lock();
            let continues = |copy: &GroupCopy| copy.continues(&facts.position);
            !facts.has_keys && !model.groups.get(&self.group).is_some_and(continues)
        };
        let is_incomplete = self.counts_skips(&state, info) || was_incomplete && !starts_anew();
        if is_incomplete != was_incomplete {
            let step = Incomplete { address: self.address.clone(), is_incomplete };
            self.session.context.step(Step::Incomplete(step)).await?;
        }
        Ok(())
    }

    fn facts(
        &self,
        info: &Info,
        capacity: Capacity,
        position: pb::StreamPosition,
        is_promoted: bool,
    ) -> Facts {
        let (state, run_id) =
            (self.session.context.state(), info.process.run_id.clone().unwrap_or_default());
        let has_skipped = self.counts_skips(&state, info)
            || self.record(&state).is_some_and(|record| record.incomplete);
        let excess = info.memory.counted_bytes().zip(info.memory.limit_bytes());
        // A cache is always full.
        let excess = excess.filter(|(used, max)| match info.memory.policy.as_deref() {
            Some("noeviction") => used > max,
            _ => *used > max + max / 10,
        });
        let linked = &mut self.session.model.lock().linked;
        let unlinked = linked.entry(self.address.clone()).or_insert_with(Instant::now).elapsed();
        Facts {
            run_id,
            position,
            has_keys: info.keys() > 0,
            capacity,
            is_promoted,
            has_skipped,
            is_cut_off: !is_promoted && unlinked > CUT_OFF_AFTER,
            excess,
        }
    }

    async fn adopt(&self, server: &mut Inspected) -> Result<()> {
        let (context, port) = (&self.session.context, &self.session.port);
        let (state, run_id) = (context.state(), server.run_id().to_owned());
        let is_named = self.record(&state).is_some_and(|record| record.expendable_run == run_id);
        let mut others = state.groups.values().flat_map(|group| &group.servers);
        let is_of_primary = context.seen.lock().peer.iter().any(|it| it.run_ids.contains(&run_id));
        if is_of_primary {
            return Err(unfit(&self.address, Unfit::OfPrimary));
        } else if others.any(|other| other.address != self.address && other.run_id == run_id) {
            return Err(unfit(&self.address, Unfit::Twice));
        } else if server.keys() > 0 && !is_named && !server.is_copy_of(state.cluster, self.group) {
            return Err(unfit(&self.address, Unfit::HasKeys(server.keys())));
        }
        server.take_control(context).await?;
        // It may have been the master of another group.
        let users = server.connection.ask(&[request(&["ACL", "USERS"])]).await?.pop();
        let admissions =
            users.into_iter().flat_map(Value::into_texts).filter(|it| it.starts_with(ADMITTED));
        server
            .connection
            .ask(&Vec::from_iter(admissions.map(|it| request(&["ACL", "DELUSER", &it]))))
            .await?;
        server.follow((&port.host, port.number), &port.password(self.group, &self.address)).await
    }
}
