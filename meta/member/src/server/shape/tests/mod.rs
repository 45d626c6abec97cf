mod fleets;
mod stops;

use std::collections::{BTreeMap, BTreeSet};
use std::sync::LazyLock;
use std::time::Duration;

use codis_problems::{Problem, Reason};
use codis_proto::admin::v1::{self as api, plan_shape_request::Mode};
use codis_proto::meta::v1 as pb;
use codis_reconcile::{Machines, Marks, Observation, Polled, ServerError};
use codis_state::VERSION;
use tokio::time::Instant;

use super::heal;
use super::plan::plan;
use super::wanted::Wanted;
use super::world::{Looks, Step, SyncBudget, World};

const MINUTE_MS: u64 = 60_000;

/// The time after the start of the tests.
fn at(ms: u64) -> Instant {
    static START: LazyLock<Instant> = LazyLock::new(Instant::now);
    *START + Duration::from_millis(ms)
}

/// Groups whose masters `mN:1` are in the east, and whose replicas `rN:1` are in the west.
struct Product {
    data: pb::State,
    facts: BTreeMap<String, Polled>,
    looks: Looks,
}

fn facts(version: &str, max_memory_bytes: u64) -> Observation {
    let info = format!("role:master\nredis_version:{version}\nmaxmemory:{max_memory_bytes}");
    let mut seen = Observation::of_info(&info);
    (seen.unix_ms, seen.marks) = (0, Some(Marks::default()));
    seen
}

impl Product {
    /// The replicas of the first `dead` groups have been down since the time 0.
    fn new(groups: u32, dead: u32) -> Self {
        let data = pb::State { version: VERSION, ..pb::State::default() };
        let mut product = Self { data, facts: BTreeMap::new(), looks: Looks::new() };
        for id in 1..=groups {
            let servers = [("m", "east"), ("r", "west")].map(|(name, zone)| pb::Server {
                address: format!("{name}{id}:1"),
                datacenter: zone.to_owned(),
                ..pb::Server::default()
            });
            let mut replica = Polled::from(facts("7.0.15", 100));
            if id <= dead {
                replica.error = Some(ServerError::Silent {
                    address: String::new(),
                    why: Reason::quote("refused"),
                });
                replica.down_since = Some(at(0));
            }
            product.facts.insert(servers[0].address.clone(), facts("7.0.15", 100).into());
            product.facts.insert(servers[1].address.clone(), replica);
            product.data.slots.push(pb::Slot { group: id, ..pb::Slot::default() });
            let group = pb::Group { id, servers: servers.into(), ..pb::Group::default() };
            product.data.groups.insert(id, group);
        }
        product
    }

    fn spare(&mut self, address: &str, zone: &str, facts: Observation) {
        let spare = pb::Spare { datacenter: zone.to_owned(), ..pb::Spare::default() };
        self.data.spares.insert(address.to_owned(), spare);
        self.looks.insert(address.to_owned(), facts);
    }

    /// The plan of a command with these servers, for a product whose first group has all slots.
    fn planned(&mut self, mode: Mode, servers: &[&str]) -> Result<api::ShapePlan, String> {
        self.data.slots = vec![pb::Slot { group: 1, ..pb::Slot::default() }; 1024];
        self.data.has_served = true;
        let server =
            |addr: &&str| api::DeclaredServer { addr: (*addr).into(), ..Default::default() };
        let servers = servers.iter().map(server).collect();
        let declared = api::Declaration { servers, ..Default::default() };
        let declaration = Some(declared.clone());
        let request =
            api::PlanShapeRequest { mode: mode.into(), declaration, ..Default::default() };
        let wanted = Wanted::of(&self.data, &request)?;
        Ok(plan(
            &self.data,
            (&wanted, &declared),
            (&self.facts, &self.looks),
            &Machines::default(),
        )?
        .plan)
    }

    /// The spares that are used at this time, and the codes of the problems.
    fn healed(&self, ms: u64) -> (Vec<String>, Vec<String>) {
        let (Self { data, facts, looks }, none) = (self, BTreeSet::new());
        let world = World {
            data,
            facts,
            looks,
            machines: &Machines::default(),
            shunned: &none,
            now: at(ms),
            standby: None,
        };
        let next = heal::next(&world, &none, &mut SyncBudget::of(&world));
        let used = next.steps.into_iter().map(|step| match step {
            Step::Join(join) => join.address,
            other => panic!("{other:?}"),
        });
        (used.collect(), next.problems.into_iter().map(|it| it.code).collect())
    }
}

#[test]
fn a_spare_needs_the_memory_the_release_another_host_and_another_zone() {
    let mut product = Product::new(1, 1);
    product.spare("small:1", "west", facts("7.0.15", 99));
    product.spare("old:1", "west", facts("6.2.14", 100));
    product.spare("near:1", "east", facts("7.0.15", 100));
    product.spare("m1:2", "west", facts("7.0.15", 100));
    let (used, problems) = product.healed(10 * MINUTE_MS);
    assert!(used.is_empty());
    assert_eq!(problems, ["SpareTooNear", "SpareTooOld", "SpareTooSmall", "NoSpareFits"]);
    product.spare("newer:1", "west", facts("8.0.0", 100));
    assert_eq!(product.healed(10 * MINUTE_MS).0, ["newer:1"]);
    product.spare("huge:1", "west", facts("7.0.15", 1000));
    product.spare("right:1", "north", facts("7.0.15", 100));
    assert_eq!(product.healed(10 * MINUTE_MS).0, ["right:1"]);
    assert!(product.healed(10 * MINUTE_MS - 1).0.is_empty());
    product.data.settings.insert("replace_after".to_owned(), "0".to_owned());
    assert_eq!(product.healed(100 * MINUTE_MS), (vec![], vec![]));
}

#[test]
fn few_replicas_are_replaced_at_a_time_and_none_if_many_are_down() {
    for (dead, used, problems) in [(2, 2, vec![]), (5, 3, vec![]), (6, 0, vec!["TooManyDown"])] {
        let mut product = Product::new(10, dead);
        (0..8).for_each(|it| product.spare(&format!("s{it}:1"), "", facts("7.0.15", 100)));
        let healed = product.healed(10 * MINUTE_MS);
        assert_eq!(healed.0.len(), used, "{dead} are down");
        assert_eq!(healed.1, problems);
    }
}

#[test]
fn the_servers_of_one_machine_are_one_failure() {
    let mut product = Product::new(3, 3);
    for (id, group) in &mut product.data.groups {
        let old = std::mem::replace(&mut group.servers[1].address, format!("dead:{id}"));
        let polled = product.facts.remove(&old).expect("it is polled");
        product.facts.insert(format!("dead:{id}"), polled);
    }
    (1..4).for_each(|port| product.spare(&format!("s:{port}"), "", facts("7.0.15", 100)));
    assert_eq!(product.healed(10 * MINUTE_MS).0, ["s:1", "s:2", "s:3"]);
}

#[test]
fn a_group_leaves_a_spare_to_another_that_has_no_choice() {
    let mut product = Product::new(2, 2);
    product.spare("a:1", "west", facts("7.0.15", 100));
    product.spare("m2:2", "west", facts("7.0.15", 100));
    assert_eq!(product.healed(10 * MINUTE_MS), (vec!["a:1".into(), "m2:2".into()], vec![]));
}

#[test]
fn a_zone_that_differs_only_in_letter_case_is_refused_unless_a_server_has_it() {
    let mut product = Product::new(1, 0);
    let refusal = |product: &Product, given: &[(&str, &str)]| {
        let checked = super::zones::check(&product.data, given.iter().copied().collect());
        checked.err().map(|clash| clash.to_string())
    };
    assert!(refusal(&product, &[("a:1", "East")]).is_some_and(|it| it.contains("letter case")));
    assert!(refusal(&product, &[("a:1", "north"), ("b:1", "NORTH ")]).is_some());
    assert_eq!(refusal(&product, &[("m1:1", "East"), ("a:1", "East")]), None, "it is renamed");
    product.spare("s:1", "East", facts("7.0.15", 100));
    assert_eq!(refusal(&product, &[("s:1", "East"), ("m1:1", "east")]), None);
}

#[test]
fn a_leaving_master_is_not_succeeded_by_a_replica_that_is_too_small() {
    let next = |limits: [u64; 2]| {
        let Product { mut data, mut facts, looks } = Product::new(1, 0);
        let servers = &mut data.groups.get_mut(&1).expect("it was made").servers;
        servers.truncate(1);
        for (address, limit) in ["a:1", "b:1"].into_iter().zip(limits) {
            servers.push(pb::Server {
                address: address.into(),
                in_step: true,
                ..Default::default()
            });
            let info =
                format!("role:slave\nmaster_link_status:up\nused_memory:50\nmaxmemory:{limit}");
            facts.insert(address.into(), Observation::of_info(&info).into());
        }
        let leaves = vec![pb::goal::Leave { address: "m1:1".into(), ..Default::default() }];
        let (goal, none) = (pb::Goal { leaves, ..Default::default() }, &BTreeSet::new());
        let (data, facts, looks, machines) = (&data, &facts, &looks, &Machines::default());
        let world =
            World { data, facts, looks, machines, shunned: none, now: at(0), standby: None };
        let next = super::steps::next(&world, &goal, &mut SyncBudget::of(&world));
        let promoted = next.steps.into_iter().find_map(|step| match step {
            Step::Change(pb::command::Change::GroupPromoteBegin(begin)) => Some(begin.target),
            _ => None,
        });
        promoted.ok_or_else(|| codis_problems::texts(&next.problems).concat())
    };
    assert_eq!(next([60, 100]).as_deref(), Ok("a:1"));
    assert_eq!(next([40, 100]).as_deref(), Ok("b:1"));
    assert!(next([40, 40]).is_err_and(|why| why.contains("more data than its maxmemory")));
}

#[test]
fn a_spare_that_has_got_keys_is_neither_used_nor_emptied() {
    let mut product = Product::new(1, 1);
    let mut spare = facts("7.0.15", 100);
    spare.info.keyspace.entry(0).or_default().keys = 1;
    product.spare("s:1", "west", spare);
    let (used, problems) = product.healed(10 * MINUTE_MS);
    assert_eq!((used, problems), (vec![], vec!["ServerHasKeys".into(), "NoSpareFits".into()]));
}

fn codes(problems: &[Problem]) -> Vec<&str> {
    problems.iter().map(|problem| problem.code.as_str()).collect()
}

#[test]
fn a_repeated_command_keeps_the_replica_that_has_yet_to_join() {
    for servers in [&["m2:1", "r2:1"][..], &[]] {
        let mut product = Product::new(2, 0);
        product.data.groups.entry(2).and_modify(|group| group.servers.truncate(1));
        product.spare("r2:1", "west", facts("7.0.15", 100));
        let joins = ["m2:1", "r2:1"].map(|it| pb::goal::Join { address: it.into(), group: 2 });
        product.data.goal = Some(pb::Goal { joins: joins.to_vec(), ..pb::Goal::default() });
        let plan = product.planned(Mode::Scale, servers).expect("a plan");
        assert_eq!(plan.change.and_then(|change| change.goal).expect("a goal").joins, joins);
    }
}

#[test]
fn a_repeated_command_accepts_a_replica_that_came_with_its_master() {
    let mut product = Product::new(2, 0);
    product.data.groups.entry(2).and_modify(|group| group.servers.truncate(1));
    let seen = |role| {
        let info = format!("role:{role}\nmaster_link_status:up\nmaster_replid:a");
        let mut seen = Observation::of_info(&info);
        seen.marks = Some(Marks::default());
        seen
    };
    product.facts.insert("m2:1".into(), seen("master").into());
    product.spare("r2:1", "west", seen("slave"));
    let joins = ["m2:1", "r2:1"].map(|it| pb::goal::Join { address: it.into(), group: 2 });
    product.data.goal = Some(pb::Goal { joins: joins.to_vec(), ..pb::Goal::default() });
    assert_eq!(product.planned(Mode::Scale, &[]).expect("a plan").obstacles, []);
}

#[test]
fn a_replica_and_its_successor_count_as_one() {
    let mut product = Product::new(1, 0);
    product.spare("new:1", "west", facts("7.0.15", 100));
    let joins = vec![pb::goal::Join { address: "new:1".into(), group: 1 }];
    let leaves = vec![pb::goal::Leave { address: "r1:1".into(), ..Default::default() }];
    product.data.goal = Some(pb::Goal { joins: joins.clone(), leaves, ..pb::Goal::default() });
    let plan = product.planned(Mode::Scale, &[]).expect("a plan");
    assert_eq!(plan.change.and_then(|change| change.goal).expect("a goal").joins, joins);
    product.looks.clear();
    assert!(product.planned(Mode::Scale, &[]).is_err_and(|why| why.contains("new:1 is to join")));
}

#[test]
fn a_plan_names_dead_servers_foreign_marks_and_functions_that_are_lost() {
    let mut product = Product::new(1, 1);
    for address in ["a:1", "b:1"] {
        let mut facts = facts("7.0.15", 100);
        facts.info.memory.libraries = Some(1);
        let group = u32::from(address == "a:1");
        facts.group = group;
        product.looks.insert(address.into(), facts);
    }
    let plan = product.planned(Mode::Scale, &["a:1", "b:1"]).expect("a plan");
    assert_eq!(codes(&plan.obstacles), ["ServerMarked", "ServerLosesFunctions"]);
    assert_eq!(codes(&plan.problems), ["PlanHasSilentServer"]);
}

#[test]
fn create_does_not_undo_later_changes() {
    let shrunk = Product::new(1, 0).planned(Mode::Create, &["m1:1", "r1:1", "m2:1", "r2:1"]);
    assert!(shrunk.is_err_and(|why| why.contains("scale --add")));
    let grown = Product::new(2, 0).planned(Mode::Create, &["m1:1", "r1:1"]).expect("a plan");
    assert_eq!(codes(&grown.problems), ["ProductExists"]);
}
