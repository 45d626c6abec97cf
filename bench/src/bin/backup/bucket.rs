//! The lag of a continuous backup to a distant bucket, while clients write data that cannot be
//! compressed.

use super::peak_mb;
use codis_bench::{Programs, median_of};
use codis_testbed::{Client, Cluster, Redis, S3, Value, converges, encode, even_slots, eventually};
use std::thread::sleep;
use std::time::{Duration, Instant};

const DELAY: Duration = Duration::from_millis(200);
const MB_PER_SECOND: u32 = 35;

/// This many values are a megabyte.
const VALUES: usize = 20;

/// `None` before the first base.
fn lag_s(cluster: &Cluster) -> Option<f64> {
    let status: serde_json::Value =
        serde_json::from_str(&cluster.admin.run("--json backup status")).ok()?;
    status["stored"]["last_scheduled"].as_object()?;
    Some(status["lag_ms"].as_f64()? / 1000.0)
}

/// Returns the rate that it has reached, in MB/s.
fn write(mut client: Client, seconds: u64) -> f64 {
    let (mut rng, began, mut megabytes) = (fastrand::Rng::with_seed(1), Instant::now(), 0);
    while began.elapsed().as_secs() < seconds {
        for _ in 0..VALUES {
            let mut value = vec![0; 1_000_000 / VALUES];
            rng.fill(&mut value);
            client.send(encode(&[b"SET".to_vec(), rng.u8(..).to_string().into(), value]));
        }
        (0..VALUES).for_each(|_| assert_eq!(client.read(), Value::ok()));
        megabytes += 1;
        sleep((Duration::from_secs(1) * megabytes / MB_PER_SECOND).saturating_sub(began.elapsed()));
    }
    f64::from(megabytes) / began.elapsed().as_secs_f64()
}

pub(crate) fn measure(programs: &Programs, seconds: u64) {
    let s3 = S3::start().expect("`scripts/servers.sh install seaweedfs` has run");
    s3.faults.lock().delay = DELAY;
    let (meta, admin) = (s3.wrap(&programs.meta), s3.wrap(&programs.admin));
    let mut cluster = Programs { meta, admin, proxy: programs.proxy.clone() }.cluster(1);
    let masters = [(); 2].map(|()| Redis::start());
    for (gid, master) in (1..).zip(&masters) {
        cluster.add_group(gid, &[master.address()], even_slots(gid, masters.len()));
    }
    cluster.add_proxies(1, &cluster.proxy_options(&programs.proxy).shards(1));
    let mut client = cluster.proxies[0].client();
    eventually("the proxy serves", || client.run("MGET a b c d e f g h").error().is_none());
    cluster.admin.run("backup schedule --to s3://shop/bench --continuous");
    converges("the backup runs", || lag_s(&cluster).is_some_and(|lag| lag < 3.0));
    let (writer, mut lags) = (std::thread::spawn(move || write(client, seconds)), Vec::new());
    while !writer.is_finished() {
        lags.push(lag_s(&cluster).expect("it has a base"));
        sleep(Duration::from_millis(300));
    }
    let snapshots = |master: &Redis| {
        let info = master.client().run("INFO stats").text();
        info.lines().find_map(|line| line.strip_prefix("sync_full:")?.parse::<f64>().ok())
    };
    println!(
        "\n| A continuous backup to SeaweedFS, {DELAY:?} per request, for {seconds} s | |\n|---|--:|"
    );
    for (title, value) in [
        ("writes, MB/s", writer.join().expect("no write fails")),
        ("median lag, s", median_of(lags.iter().copied())),
        ("longest lag, s; the goal is 5", lags.iter().copied().fold(0.0, f64::max)),
        (
            "snapshots after the first",
            masters.iter().filter_map(snapshots).map(|it| it - 1.0).sum(),
        ),
        ("most memory of the leader, MB", peak_mb(cluster.group.members[0].process())),
    ] {
        println!("| {title} | {value:.1} |");
    }
}
