//! Masters that are only busy, and must stay, and masters with a full disk, which must not.

use crate::clients::Session;
use crate::cluster::{Cluster, say};
use crate::faults::Strike;
use crate::plan::{Persistence, Pressure};
use crate::rules::{Checked, Rule};
use crate::values::command;
use std::thread::sleep;
use std::time::{Duration, Instant};

/// How long a master stalls, as in a fork. On a busy machine it may take longer than planned, and
/// beyond the second figure a failover is right.
const STALL: Duration = Duration::from_millis(1300);
const STALL_MAX: Duration = Duration::from_millis(1600);

/// The same for a pipeline of slow requests. A new session sends this many at once.
const PIPELINE: Duration = Duration::from_secs(4);
const PIPELINE_MAX: Duration = Duration::from_secs(9);
const PIPELINE_REQUESTS: u32 = 8;

/// A script that needs no memory, and the number of its rounds that is timed.
const SPIN: &str = "for i = 1, tonumber(ARGV[1]) do end";
const SPIN_ROUNDS: u32 = 10_000_000;

impl Strike<'_> {
    /// Puts a master under pressure. Returns whether it was only busy, for a time that it may take.
    pub(crate) fn press(mut self, pressure: Pressure) -> Checked<bool> {
        let master = self.status.master(self.gid).to_owned();
        say(&format!("{master} is under pressure: {pressure:?}"));
        let began = Instant::now();
        match pressure {
            Pressure::Stall => {
                self.cluster.server(&master).freeze();
                sleep(STALL);
                self.cluster.server(&master).thaw();
                Ok(began.elapsed() < STALL_MAX)
            }
            Pressure::SlowPipeline => {
                let Some(key) = self.status.key_in(self.gid) else { return Ok(false) };
                let failure = send_slow_pipeline(self.cluster, &key).err();
                match failure.filter(|_| began.elapsed() < PIPELINE_MAX) {
                    Some(why) => {
                        Err(Rule::Busy.broken(format!("a slow request has failed: {why}")))
                    }
                    None => Ok(began.elapsed() < PIPELINE_MAX),
                }
            }
            Pressure::FullDisk => {
                let must_fail_over = self.must_fail_over(&master);
                self.set_disk_full(&master, true);
                self.last(must_fail_over)?;
                self.set_disk_full(&master, false);
                Ok(false)
            }
        }
    }

    fn set_disk_full(&self, address: &str, is_full: bool) {
        let server = self.cluster.server(address);
        server.limit_files(is_full.then_some(1));
        // The outcome of the last snapshot decides whether it takes writes.
        match self.cluster.setup.persistence {
            Persistence::Snapshots if is_full => {
                codis_testbed::eventually("a snapshot begins", || server.call(&["BGSAVE"]).is_ok());
            }
            Persistence::Snapshots => server.save(),
            Persistence::None | Persistence::AppendOnly => {}
        }
    }
}

fn send_slow_pipeline(cluster: &Cluster, key: &str) -> Result<(), String> {
    let session = || Session::to(&cluster.proxies[0].address);
    let began = Instant::now();
    session().call(&["EVAL", SPIN, "1", key, &SPIN_ROUNDS.to_string()])?;
    let each = (PIPELINE / PIPELINE_REQUESTS).div_duration_f64(began.elapsed());
    let rounds = format!("{:.0}", each * f64::from(SPIN_ROUNDS));
    let requests = vec![command(&["EVAL", SPIN, "1", key, &rounds]); PIPELINE_REQUESTS as usize];
    let replies = session().pipeline(&requests).map_err(|error| error.to_string())?;
    replies.iter().find_map(|reply| reply.error()).map_or(Ok(()), Err)
}
