//! A load of reads and writes from codis-loadtest, for latencies.

use crate::Contender;
use codis_loadtest::run::{
    Mix, Outcome, Plan, Second, Share, Target, ValueSizes, Values, Watch, run,
};
use std::error::Error;
use std::time::Duration;

const CLIENTS: usize = 50;
const MIX: &str = "get=80,set=20";
const VALUE_BYTES: usize = 64;
const KEYS: u64 = 100_000;

/// One run of the load.
#[derive(Debug, Clone, Copy)]
pub struct Mixed {
    /// The time at the start that is not measured.
    pub warmup: Duration,
    /// The time that is.
    pub duration: Duration,
    /// Requests per second in an open loop; `None` for a closed loop.
    pub rate: Option<f64>,
}

struct Silent;

impl Watch for Silent {
    fn begins(&mut self, _: &Plan) {}
    fn second(&mut self, _: &Second) {}
    fn ends(&mut self) {}
}

impl Mixed {
    /// The load in words.
    #[must_use]
    pub fn describe() -> String {
        format!("{CLIENTS} clients, {MIX}, values of {VALUE_BYTES} bytes, {KEYS} keys")
    }

    /// Runs it against `contender`.
    ///
    /// # Errors
    /// It cannot run, or has had an error reply or a lost connection.
    pub fn run(self, contender: &Contender) -> Result<Outcome, Box<dyn Error>> {
        let shares = MIX.split(',').map(str::parse).collect::<Result<Vec<Share>, _>>()?;
        let mix = Mix::new(&shares, &[], "key:")?;
        let target = Target { host: "127.0.0.1".to_owned(), address: contender.address.parse()? };
        let values = Values::new(&ValueSizes::Fixed(VALUE_BYTES), 1);
        let mut plan = Plan::new(vec![target], mix, values);
        (plan.clients, plan.keys, plan.rate) = (CLIENTS, KEYS, self.rate);
        (plan.warmup, plan.duration) = (self.warmup, self.duration);
        plan.greeting = contender.auth().map(|auth| (auth, 1)).unwrap_or_default();
        let outcome = run(plan, &mut Silent)?;
        let errors = outcome.counts.error_replies() + outcome.counts.lost_connections;
        if errors > 0 {
            let (name, told) = (&contender.name, &outcome.counts.errors);
            return Err(format!("{name}: {errors} errors or lost connections: {told:?}").into());
        }
        Ok(outcome)
    }
}
