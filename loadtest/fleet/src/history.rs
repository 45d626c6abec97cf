//! The history of one seed: episodes, each followed by healing and a check of all data.

use crate::backups::{self, Backup};
use crate::clients::{Clients, Session};
use crate::clocks;
use crate::cluster::{Cluster, kill, relaunch, say};
use crate::distance;
use crate::faults::{Damage, Strike, Survives};
use crate::imports;
use crate::kept;
use crate::ledger::{Allowance, Exposure};
use crate::losses::Loss;
use crate::names;
use crate::operations::{self, Groups, Outcome};
use crate::operator::{self, Healed};
use crate::password;
use crate::plan::{
    Episode, Extras, NameFault, Operation, Persistence, Plan, Pressure, Reshape, Round,
};
use crate::promotions;
use crate::releases::Installed;
use crate::rules::{Broken, Checked, PATIENCE, Rule};
use crate::server::PASSWORD;
use crate::shapes;
use crate::sites::Standby;
use crate::status::{Group, Status};
use crate::tools;
use crate::traits::{self, Traits};
use crate::transitions;
use crate::users::UserChanges;
use crate::watchdog::Watchdog;
use codis_testbed::Network;
use fastrand::Rng;
use std::fs;
use std::path::Path;
use std::rc::Rc;
use std::sync::Arc;
use std::thread::sleep;
use std::time::{Duration, Instant};

struct History {
    cluster: Cluster,
    clients: Arc<Clients>,
    watchdog: Watchdog,
    /// The state before the current episode.
    healed: Healed,
    /// With snapshots, every server's file has the writes that were acknowledged before this.
    saved: Instant,
    /// The evictions of all servers before the last check began to read.
    evicted: u64,
    /// Broken rules that do not end the history, so that they cannot hide a loss.
    minor: Vec<Broken>,
    /// A continuous backup that runs through the episodes.
    backup: Option<Backup>,
    standby: Option<Standby>,
    /// The totals for the summary.
    items_checked: u64,
    remedies: u64,
}

/// What an episode has done, as far as it can cost writes.
#[derive(Debug, Default)]
struct Events {
    damages: Vec<Damage>,
    /// A group whose master was changed on purpose and undisturbed, which must lose nothing.
    handed_over: Option<u64>,
    /// The moment of a backup that was restored.
    restored: Option<Instant>,
}

/// Carries out a plan. Returns a summary, or the first broken rule.
pub(crate) fn run(
    plan: &Plan,
    installed: &Installed,
    programs: &Path,
    site: (Rc<Network>, &Path),
) -> Checked<String> {
    let mut history =
        History::begin(Cluster::start(&plan.setup, installed, programs, site)?, plan)?;
    let standby = plan.has_standby.then(|| Standby::start(&history.cluster, programs, plan.seed));
    history.standby = standby.transpose()?;
    let early = plan.backups.filter(|choices| backups::begins_early(*choices));
    history.backup = early.map(|choices| Backup::begin(&history.cluster, choices)).transpose()?;
    let proxies = Vec::from_iter(history.cluster.proxies.iter().map(|one| one.address.clone()));
    let users = UserChanges::start(&history.cluster.admin, proxies);
    for episode in &plan.episodes {
        say(&format!("EPISODE: {episode}"));
        let (known, result) = (history.minor.len(), history.run(episode));
        history.minor[known..].iter().for_each(|broken| say(&broken.to_string()));
        // A status that hides errors may be why the operator did not help.
        history.watchdog.check().and(result)?;
    }
    if let Some(pressure) = plan.pressure {
        let result = history.press(pressure, &mut Rng::with_seed(plan.seed));
        history.watchdog.check().and(result)?;
    }
    if plan.fails_twice {
        let result = history.fail_twice(&mut Rng::with_seed(plan.seed));
        history.watchdog.check().and(result)?;
    }
    for round in &plan.rounds {
        say(&format!("ROUND: {round:?}"));
        let result = history.reshape(round);
        history.watchdog.check().and(result)?;
    }
    let user_changes = users.stop()?;
    history.minor.pop().map_or(Ok(()), Err)?;
    let backed_up = plan.backups.map(|choices| {
        let backup =
            history.backup.take().map_or_else(|| Backup::begin(&history.cluster, choices), Ok);
        backup?.finish(&mut history.cluster, &history.clients)
    });
    let backed_up = backed_up.transpose()?.map(|it| format!("; {it}")).unwrap_or_default();
    let mut damages = Vec::new();
    let imported = plan.import.map(|it| imports::run(&mut history.cluster, it, &mut damages));
    let imported = imported.transpose()?.map(|summary| format!("; {summary}")).unwrap_or_default();
    if !damages.is_empty() {
        history.settle(&Events { damages, ..Events::default() }, &mut Rng::with_seed(0))?;
    }
    let mut named = String::new();
    for fault in &plan.name_faults {
        say(&format!("NAMES: {fault:?}"));
        let result = history.strike_names(*fault);
        named += &history.watchdog.check().and(result)?;
    }
    if plan.changes_password {
        history.change_password()?;
    }
    if history.standby.is_some() {
        history.settle(&Events::default(), &mut Rng::with_seed(0))?;
    }
    history.standby.iter().try_for_each(|it| it.take_over(&history.cluster, &history.clients))?;
    check_passwords(&mut history.cluster)?;
    let History { items_checked, remedies, .. } = history;
    let checked = format!("{items_checked} values and {user_changes} changes of users checked");
    let checked = format!("{checked}, remedies by the operator: {remedies}");
    let changed = if plan.changes_password { "; the password was changed" } else { "" };
    Ok(format!("{checked}{backed_up}{imported}{named}{changed}"))
}

impl History {
    fn begin(mut cluster: Cluster, plan: &Plan) -> Checked<Self> {
        let setup = &plan.setup;
        let proxies: Vec<String> = cluster.proxies.iter().map(|one| one.address.clone()).collect();
        let clients = Clients::start(setup, proxies.clone(), plan.seed);
        if setup.write_acks {
            // As the manual advises: a confirmation takes up to four round trips.
            let timeout_ms = 1000 + 8 * distance::delay(setup).as_millis();
            cluster.must(&format!("config set write_acks=1 write_acks_timeout={timeout_ms}ms"))?;
        }
        for proxy in &proxies {
            codis_testbed::eventually("a proxy serves", || {
                Session::to(proxy).call(&["SET", "probe:0", "x"]).is_ok()
            });
        }
        traits::load(&cluster);
        clients.load_stock();
        let healed = operator::heal(&mut cluster, &clients)?;
        if setup.persistence == Persistence::Snapshots {
            cluster.servers.iter().for_each(|server| server.save());
        }
        if let Some(megabits) = setup.replica_megabits {
            let replicas = healed.status.groups.iter().flat_map(|group| &group.servers[1..]);
            replicas.for_each(|address| cluster.server(address).host.limit_speed(megabits));
        }
        let (watchdog, saved) = (Watchdog::start(&cluster.admin, &proxies), healed.at);
        let mut history = Self {
            cluster,
            clients,
            watchdog,
            healed,
            saved,
            evicted: 0,
            minor: Vec::new(),
            backup: None,
            standby: None,
            items_checked: 0,
            remedies: 0,
        };
        if setup.has_fixed_replicaof() {
            let warned = operator::acknowledge_restarts(&history.cluster, &history.healed.status);
            history.minor.extend(warned.err());
        }
        let named = operator::acknowledge_risks(&history.cluster, &history.healed.status, true);
        history.minor.extend(named.err());
        // Keys that were evicted while they were loaded must not excuse a later loss.
        if setup.may_evict(true) {
            history.check(Vec::new(), 0, 0)?;
        }
        Ok(history)
    }

    fn run(&mut self, episode: &Episode) -> Checked {
        let rng = &mut Rng::with_seed(episode.choices);
        let moves = episode.operation.is_some_and(Operation::moves_slots);
        if moves && self.cluster.setup.may_evict(false) {
            // The earlier ones may have been evicted.
            self.clients.load_collections();
        }
        distance::begin(&self.cluster);
        clocks::step(&self.cluster, &mut Rng::with_seed(!episode.choices ^ 1));
        self.standby.iter_mut().for_each(|standby| standby.begin_episode(&self.cluster));
        self.clients.resume();
        sleep(Duration::from_millis(rng.u64(300..1200)));
        let groups = choose_groups(&self.healed.status, episode, rng);
        let (cluster, group) = (&mut self.cluster, self.healed.status.group(groups.target));
        let Extras { outside_replica, rewrites, .. } = cluster.setup.extras;
        let _outside = outside_replica.then(|| tools::add_outside_replica(cluster, group));
        if rewrites {
            tools::rewrite_files(cluster, group);
        }
        let events = self.play(episode, groups, rng)?;
        self.standby.iter_mut().try_for_each(|standby| standby.end_episode(&self.cluster))?;
        self.settle(&events, rng)
    }

    /// Puts a master under pressure while clients write.
    fn press(&mut self, pressure: Pressure, rng: &mut Rng) -> Checked {
        let (cluster, status) = (&mut self.cluster, &self.healed.status);
        let gid = status.slots[rng.usize(..status.slots.len())].gid;
        let (failures, master) = (self.clients.failures(), status.master(gid).to_owned());
        distance::begin(cluster);
        self.clients.resume();
        let was_busy = Strike { cluster, status, gid, is_alone: true, rng }.press(pressure)?;
        // A master with a full disk hands over all its writes.
        let handed_over = (pressure == Pressure::FullDisk).then_some(gid);
        self.settle(&Events { handed_over, ..Events::default() }, rng)?;
        // These setups fail writes by themselves while replicas are late.
        let setup = &self.cluster.setup;
        let may_fail =
            setup.write_acks || setup.replication.min_replicas || setup.may_run_out_of_memory();
        match self.clients.failures() - failures {
            _ if was_busy && self.healed.status.master(gid) != master => {
                Err(Rule::Busy.broken(format!("{master} was replaced")))
            }
            count @ 1.. if was_busy && !may_fail => {
                Err(Rule::Busy.broken(format!("{count} batches of writes have failed")))
            }
            _ => Ok(()),
        }
    }

    /// Lets a group of three lose two masters while clients write, if there still is one.
    fn fail_twice(&mut self, rng: &mut Rng) -> Checked {
        let (cluster, status) = (&mut self.cluster, &self.healed.status);
        let Some(group) = status.groups.iter().find(|group| group.servers.len() == 3) else {
            return Ok(());
        };
        say(&format!("EPISODE: two failovers in group {}", group.gid));
        distance::begin(cluster);
        self.clients.resume();
        let damages = kept::fail_twice(cluster, (status, group.gid), rng)?;
        self.settle(&Events { damages, ..Events::default() }, rng)
    }

    /// Changes the product's shape while a fault strikes.
    fn reshape(&mut self, round: &Round) -> Checked {
        let (rng, mut events) = (&mut Rng::with_seed(round.choices), Events::default());
        let (cluster, status) = (&mut self.cluster, &self.healed.status);
        let (failures, ids) = (self.clients.failures(), self.healed.replication_ids.clone());
        // On a busy machine, a slow proxy would be fenced off.
        let deadline = if round.fault.is_some() { "2s" } else { "1m" };
        cluster.must(&format!("config set barrier_deadline={deadline}"))?;
        distance::begin(cluster);
        self.clients.resume();
        let Some(declared) = shapes::begin(round.change, cluster, status, rng)? else {
            distance::end(cluster);
            return Ok(());
        };
        // The last group may be gone soon.
        let gids = Vec::from_iter(status.groups[..status.groups.len() - 1].iter().map(|it| it.gid));
        let mut status = status.clone();
        if let Some(beside) = round.beside {
            let handed_over = operations::run_beside(beside, &gids, cluster, &status)?;
            events.handed_over = handed_over.filter(|_| round.fault.is_none());
            status = cluster.status()?;
        }
        if let Some(fault) = round.fault {
            sleep(Duration::from_millis(rng.u64(..2000)));
            let (status, gid) = (&status, gids[rng.usize(..gids.len())]);
            events.damages = Strike { cluster, status, gid, is_alone: false, rng }.run(fault)?;
        }
        declared.converge(cluster, &self.clients)?;
        cluster.must("config set barrier_deadline=2s")?;
        self.settle(&events, rng)?;
        let now = &self.healed.replication_ids;
        let has_same_masters = ids.iter().all(|(gid, id)| now.get(gid).is_none_or(|it| it == id));
        // With write_acks, a group with a dead replica may refuse writes.
        let is_undisturbed = round.fault.is_none() && round.change != Reshape::Replace;
        match self.clients.failures() - failures {
            count @ 1.. if is_undisturbed && has_same_masters => {
                Err(Rule::Shapes.broken(format!("{count} batches of writes have failed")))
            }
            _ => Ok(()),
        }
    }

    /// Causes a fault of host names. Returns its part of the summary.
    fn strike_names(&mut self, fault: NameFault) -> Checked<String> {
        // A backup or an import may have changed masters, and has written keys of its own.
        self.settle(&Events::default(), &mut Rng::with_seed(0))?;
        let (cluster, status) = (&mut self.cluster, &self.healed.status);
        self.clients.resume();
        let (damages, summary) = match fault {
            NameFault::ServerDown { kills_master } => {
                (names::stop_name_server(cluster, status, kills_master)?, String::new())
            }
            NameFault::Move(how) => match names::move_servers(cluster, status, how)? {
                (damages, Some(took)) => (damages, format!("; healthy {took:.1?} after the names")),
                (damages, None) => (damages, "; not healthy 15 s after the names".to_owned()),
            },
        };
        self.settle(&Events { damages, ..Events::default() }, &mut Rng::with_seed(0))?;
        Ok(summary)
    }

    /// Changes the password, which no client may notice.
    fn change_password(&mut self) -> Checked {
        say("the password is changed");
        let (failures, ids) = (self.clients.failures(), self.healed.replication_ids.clone());
        self.clients.resume();
        password::change(&mut self.cluster, &self.healed.status)?;
        self.settle(&Events::default(), &mut Rng::with_seed(0))?;
        match self.clients.failures() - failures {
            count @ 1.. if self.healed.replication_ids == ids => {
                Err(Rule::Passwords.broken(format!("{count} batches of writes have failed")))
            }
            _ => Ok(()),
        }
    }

    /// Heals the product, and checks all data.
    fn settle(&mut self, events: &Events, rng: &mut Rng) -> Checked {
        let healed = operator::heal(&mut self.cluster, &self.clients)?;
        distance::end(&self.cluster);
        self.remedies += healed.remedies;
        let exposures = self.exposures(events, &healed);
        self.backup.iter_mut().for_each(|backup| backup.expose(self.healed.at, &exposures));
        self.backup.iter_mut().zip(events.restored).for_each(|(it, at)| it.note_flush(at));
        let before = std::mem::replace(&mut self.healed, healed).status;
        // A server takes its last evictions with it when it is killed.
        let uncounted = if events.damages.is_empty() { 0 } else { 100 };
        self.check(exposures, uncounted, rng.usize(..2))?;
        if self.cluster.setup.extras.new_leader && self.healed.status.losses != before.losses {
            self.change_leader()?;
        }
        self.check_losses(events, &before)?;
        operator::acknowledge_risks(&self.cluster, &self.healed.status, false)?;
        // Otherwise `status --check` would fail whatever happens next.
        if self.healed.status.reports(&["loss acknowledge"]) {
            self.cluster.must("loss acknowledge --all")?;
        }
        self.release_old_copies()?;
        self.standby.iter_mut().try_for_each(|standby| standby.check(&self.cluster, &self.clients))
    }

    /// Only what the next leader reports counts as named.
    fn change_leader(&mut self) -> Checked {
        let leader = &self.healed.status.leader;
        say(&format!("the leader {leader} is restarted"));
        for member in self.cluster.members.iter_mut().filter(|it| it.address == *leader) {
            kill(member);
            relaunch(member);
        }
        self.healed.status = operator::heal(&mut self.cluster, &self.clients)?.status;
        Ok(())
    }

    /// Judges the writes that the last check has put down to a fault.
    fn check_losses(&self, events: &Events, before: &Status) -> Checked {
        let (after, setup) = (&self.healed.status, &self.cluster.setup);
        let discarded = std::mem::take(&mut *self.cluster.discarded.lock());
        // The operator has chosen these losses.
        if events.restored.is_some() {
            return Ok(());
        }
        let is_waived = |slot: usize| {
            setup.migration_durability == "none" && before.slots[slot].gid != after.slots[slot].gid
        };
        for gid in after.groups.iter().map(|group| group.gid) {
            let ledger = self.clients.ledger();
            let own = ledger.exposed.iter().filter(|it| after.slots[it.0].gid == gid);
            let own: Vec<_> = own.filter(|(slot, _)| !is_waived(*slot)).collect();
            // Keys may have been lost before they moved here.
            let concerns = |of: u64| of == gid || own.iter().any(|it| before.slots[it.0].gid == of);
            let damages = || events.damages.iter().filter(|damage| concerns(damage.gid));
            // `status` has warned that these servers copy whatever they find after a restart.
            let is_unprotected = setup.config_renamed || setup.has_fixed_replicaof();
            let loss = Loss {
                gid,
                writes: own.iter().map(|(_, at)| *at).collect(),
                is_named: after
                    .losses
                    .iter()
                    .any(|it| concerns(it.0) && !before.losses.contains(it)),
                is_destroyed: damages().any(|damage| damage.destroys || is_unprotected)
                    || discarded.iter().any(|of| concerns(*of)),
                may_lose_second: setup.is_cache()
                    || damages()
                        .any(|it| is_unprotected || !matches!(it.survives, Survives::Replicated)),
            };
            loss.check()?;
        }
        Ok(())
    }

    /// Runs the operation and the fault.
    fn play(&mut self, episode: &Episode, groups: Groups, rng: &mut Rng) -> Checked<Events> {
        let (cluster, mut status) = (&mut self.cluster, self.healed.status.clone());
        let moves = episode.operation.is_some_and(Operation::moves_slots);
        let mut traits = moves.then(|| Traits::measure(cluster, &self.clients));
        let (mut events, mut running) = (Events::default(), None);
        if episode.operation == Some(Operation::Promote) && self.backup.is_some() {
            // A snapshot that is still due for an earlier gap would count against the promotion.
            backups::catch_up(cluster)?;
        }
        let begin = |during| transitions::begin(during, cluster, status.group(groups.target), rng);
        let held = episode.during.map(begin);
        let (group, delay) = (status.group(groups.target), episode.fault.and(episode.fault_after));
        let is_planned = episode.operation == Some(Operation::Promote) && group.servers.len() > 1;
        let has_snapshots_due = self.backup.as_ref().is_some_and(|it| it.is_frequent)
            || self.standby.as_ref().is_some_and(|it| !it.has_first_copy);
        let measure =
            || promotions::Before::measure(cluster, &self.clients, group, has_snapshots_due);
        let promotion = (is_planned && delay.is_none()).then(measure).transpose()?;
        match episode.operation {
            Some(Operation::RestoreDump) => {
                events.restored = Some(operations::restore_dump(cluster, &self.clients, rng)?);
            }
            Some(operation) => {
                running = operations::begin(operation, groups, cluster, &status, rng)?
            }
            None => {}
        }
        if let Some(beside) = episode.beside {
            let gids = [groups.source, groups.target];
            let handed_over = operations::run_beside(beside, &gids, cluster, &status)?;
            events.handed_over = handed_over.filter(|_| episode.fault.is_none());
            if delay.is_some() {
                status = cluster.status()?;
            }
        }
        if let Some(delay) = delay {
            sleep(delay);
        } else if let Some(running) = running.take() {
            match running.finish(cluster) {
                Ok(Outcome::Done) => {}
                Ok(Outcome::Blocked) => {
                    traits.iter_mut().for_each(|it| it.note_failed_move(cluster, &status));
                }
                Err(broken) if broken.rule == Rule::HonestExit => self.minor.push(broken),
                Err(broken) => return Err(broken),
            }
            self.minor.extend(promotion.and_then(|it| it.check(cluster, &self.clients).err()));
            let before = std::mem::replace(&mut status, cluster.status()?);
            let has_same_master = |group: &Group| group.servers[0] == status.master(group.gid);
            if let Some(traits) = traits.filter(|_| before.groups.iter().all(has_same_master)) {
                self.minor.extend(traits.check(cluster).err());
            }
        }
        if let Some(fault) = episode.fault {
            let at_source = moves && held.is_none() && rng.u8(..3) == 0;
            let gid = if at_source { groups.source } else { groups.target };
            let is_alone = running.is_none() && held.is_none();
            events.damages = Strike { cluster, status: &status, gid, is_alone, rng }.run(fault)?;
            sleep(Duration::from_millis(rng.u64(200..1000)));
            held.into_iter().for_each(|held| held.end(cluster));
        } else if matches!(episode.operation, Some(Operation::Promote | Operation::RedisFailover)) {
            events.handed_over = Some(groups.target);
        }
        if let Some(mut running) = running {
            // The command may be waiting for the operator. After a fault, it may also fail.
            let healed = operator::heal(cluster, &self.clients)?;
            self.remedies += healed.remedies;
            events.damages.extend(healed.forced.into_iter().map(Damage::of_failover));
            running.wait(cluster)?;
        }
        Ok(events)
    }

    /// The writes of this episode and of earlier ones that Redis itself may have lost.
    fn exposures(&self, events: &Events, now: &Healed) -> Vec<Exposure> {
        let (before, after) = (&self.healed.status, &now.status);
        let mut damages = events.damages.clone();
        for (&gid, id) in &now.replication_ids {
            // Any failover may lose the last writes, also one that a busy machine has caused.
            let is_explained = events.handed_over == Some(gid)
                || events.damages.iter().any(|damage| damage.gid == gid);
            let has_changed = self.healed.replication_ids.get(&gid).is_some_and(|old| old != id);
            if (has_changed && !is_explained) || now.forced.contains(&gid) {
                damages.push(Damage::of_failover(gid));
            }
        }
        let (replicated, write_acks) = (self.healed.at, self.cluster.setup.write_acks);
        let owners = || before.slots.iter().zip(&after.slots);
        let moved_to = |damage: &Damage| {
            let slots = owners().map(|(old, new)| old.gid != new.gid && new.gid == damage.gid);
            Exposure { slots: slots.collect(), from: None, until: damage.until }
        };
        let is_waived = self.cluster.setup.migration_durability == "none";
        let waived: Vec<Exposure> = damages.iter().filter(|_| is_waived).map(moved_to).collect();
        let exposure = |Damage { gid, survives, until, .. }| {
            let from = match survives {
                Survives::Replicated if write_acks => return None,
                Survives::Replicated => Some(replicated),
                Survives::Saved => Some(self.saved),
                Survives::Appended(moment) if write_acks => Some(moment),
                Survives::Appended(moment) => Some(moment.min(replicated)),
                Survives::Nothing => None,
            };
            let slots = owners().map(|(before, after)| before.gid == gid || after.gid == gid);
            Some(Exposure { slots: slots.collect(), from, until })
        };
        let since_backup =
            |moment| Exposure { slots: vec![true; 1024], from: Some(moment), until: None };
        let exposed = damages.into_iter().filter_map(exposure);
        exposed.chain(waived).chain(events.restored.map(since_backup)).collect()
    }

    /// Reads everything through one proxy, and compares it with the ledger.
    fn check(&mut self, exposures: Vec<Exposure>, uncounted: u64, proxy: usize) -> Checked {
        // A key may be evicted right after it was read, so the next check counts from here.
        let evicted_earlier = std::mem::replace(&mut self.evicted, self.cluster.evicted());
        let read = self.clients.read_back(proxy)?;
        let evictions = self.cluster.evicted() - evicted_earlier + uncounted;
        let allowance = Allowance { exposures, evictions };
        let tally = self.clients.ledger().check(&read, &self.cluster.setup, &allowance)?;
        say(&format!("checked: {tally:?}, of at most {evictions} evictions"));
        self.items_checked += read.len() as u64;
        Ok(())
    }

    /// The check has shown that old copies which the product keeps are not needed.
    fn release_old_copies(&mut self) -> Checked {
        let has_any = |status: &Status| status.slots.iter().any(|slot| slot.has_leftovers);
        if !has_any(&self.healed.status) {
            return Ok(());
        }
        say(&format!("old copies are kept: {:?}", self.healed.status.problems));
        self.remedies += 1;
        self.cluster.must("config set migration_durability=none")?;
        let began = Instant::now();
        while has_any(&self.cluster.status()?) {
            if began.elapsed() > PATIENCE {
                return Err(Rule::Heals.broken("old copies stay with migration_durability=none"));
            }
            sleep(operator::POLL_INTERVAL);
        }
        let durability = self.cluster.setup.migration_durability;
        self.cluster.must(&format!("config set migration_durability={durability}"))?;
        self.healed = operator::heal(&mut self.cluster, &self.clients)?;
        Ok(())
    }
}

fn choose_groups(status: &Status, episode: &Episode, rng: &mut Rng) -> Groups {
    let mut gids: Vec<u64> = status.groups.iter().map(|group| group.gid).collect();
    rng.shuffle(&mut gids);
    gids.sort_by_key(|&gid| status.slot_count(gid) == 0);
    match episode.operation.is_some_and(Operation::moves_slots) {
        true => Groups { source: gids[0], target: gids[gids.len() - 1] },
        // A fault of a group without slots would show little.
        false => Groups { source: gids[0], target: gids[0] },
    }
}

/// No log has the password. If there is none, one that the operator adds to a server's file takes
/// effect, whatever the product has written there. This ends the history.
fn check_passwords(cluster: &mut Cluster) -> Checked {
    for program in cluster.programs() {
        kill(program);
        let log = program.folder().join("log");
        if fs::read_to_string(&log).is_ok_and(|log| log.contains(PASSWORD)) {
            let how = format!("the password is in {}", log.display());
            return Err(Rule::Passwords.broken(how));
        }
    }
    // A file that has been rewritten must still start its server.
    if cluster.setup.replication.replicaof.is_some() || cluster.setup.extras.rewrites {
        for server in cluster.servers_in_use() {
            server.kill();
            server.start();
        }
        return Ok(());
    }
    if cluster.setup.password || !cluster.setup.config_files {
        return Ok(());
    }
    for server in cluster.servers_in_use() {
        server.kill();
        let file = server.file("redis.conf");
        let config = fs::read_to_string(&file).expect("the server has started from it");
        fs::write(&file, format!("{config}\nrequirepass {PASSWORD}\n")).expect("it can be written");
        server.start();
        if !server.call(&["DBSIZE"]).is_err_and(|error| error.contains("NOAUTH")) {
            let how = format!("{} has requirepass, but serves anybody", file.display());
            return Err(Rule::Passwords.broken(how));
        }
    }
    Ok(())
}
