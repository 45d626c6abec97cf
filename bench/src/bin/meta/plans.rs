//! Measures how long a plan takes for many real servers, on unequal machines in three zones.

use crate::group::Group;
use codis_bench::Programs;
use codis_proto::admin::v1 as pb;
use codis_testbed::{Redis, RedisOptions};
use std::time::{Duration, Instant};

const SERVERS: usize = 1002;
const MOST_A_MACHINE: usize = 16;
const ZONES: usize = 3;
const ROUNDS: usize = 5;

/// Prints a section with a row for each size of groups.
pub(crate) async fn measure(programs: &Programs) {
    println!("## The plan of `create` for {SERVERS} servers, with a look at each\n");
    println!("| servers a group | median of {ROUNDS}, s | longest, s |\n|--:|--:|--:|");
    let (_running, servers): (Vec<Redis>, Vec<pb::DeclaredServer>) = fleet().into_iter().unzip();
    let group = Group::empty(programs, 3).await;
    let mut client = group.client().await;
    for replicas in [1, 2] {
        let servers = servers.clone();
        let declared = pb::Declaration { servers, replicas: Some(replicas), ..Default::default() };
        let request = pb::PlanShapeRequest {
            mode: pb::plan_shape_request::Mode::Create.into(),
            declaration: Some(declared),
            caller_version: codis_state::VERSION,
            ..Default::default()
        };
        let mut times: Vec<Duration> = Vec::new();
        for _ in 0..ROUNDS {
            let began = Instant::now();
            let plan = client.plan_shape(request.clone()).await.expect("a plan").into_inner();
            times.push(began.elapsed());
            assert!(plan.change.is_some(), "{:?}", plan.obstacles);
        }
        times.sort_unstable();
        let [median, longest] = [ROUNDS / 2, ROUNDS - 1].map(|at| times[at].as_secs_f64());
        println!("| {} | {median:.2} | {longest:.2} |", replicas + 1);
    }
    println!();
}

/// Each machine is a loopback address. The servers wake up rarely, because they share this one.
fn fleet() -> Vec<(Redis, pb::DeclaredServer)> {
    let (mut rng, mut servers) = (fastrand::Rng::with_seed(0), Vec::new());
    for machine in 1.. {
        let count = rng.usize(1..=MOST_A_MACHINE).min(SERVERS - servers.len());
        if count == 0 {
            break;
        }
        let host: &'static str = format!("127.0.1.{machine}").leak();
        let limit = if rng.bool() { "100mb" } else { "200mb" };
        let datacenter = Some(format!("zone-{}", rng.usize(..ZONES)));
        for _ in 0..count {
            let args = ["--hz", "1", "--maxmemory", limit].map(str::to_owned).to_vec();
            let server = Redis::start_with(RedisOptions { host, args, ..RedisOptions::default() });
            let (addr, datacenter) = (server.address(), datacenter.clone());
            servers.push((server, pb::DeclaredServer { addr, datacenter, gid: 0 }));
        }
    }
    servers
}
