//! One run of redis-benchmark.

use crate::Contender;
use std::process::Command;

/// One run of redis-benchmark.
#[derive(Debug, Clone, Copy)]
pub struct Bench<'a> {
    /// The last arguments of redis-benchmark, which name the command.
    pub args: &'a [&'a str],
    /// How many requests a client sends before it reads the replies.
    pub pipeline: u32,
    /// The total number of requests.
    pub requests: u64,
    /// The number of parallel clients.
    pub clients: u32,
    /// The size of values.
    pub value_bytes: u32,
    /// The core that redis-benchmark is bound to.
    pub core: usize,
    /// The number of keys.
    pub keys: u32,
}

/// The result of one run.
#[derive(Debug, Clone, Copy, Default)]
pub struct Sample {
    /// Requests per second.
    pub per_second: f64,
    /// The median latency, in milliseconds.
    pub p50_ms: f64,
    /// The 99th percentile of latencies, in milliseconds.
    pub p99_ms: f64,
    /// The proxy's user-space CPU time per request, in microseconds.
    pub user_us: f64,
    /// The proxy's kernel CPU time per request, in microseconds.
    pub system_us: f64,
}

impl Sample {
    /// The proxy's total CPU time per request, in microseconds.
    #[must_use]
    pub fn cpu_us(&self) -> f64 {
        self.user_us + self.system_us
    }
}

impl Bench<'_> {
    /// Runs it against `contender`.
    ///
    /// # Errors
    /// What redis-benchmark has printed in place of a result.
    pub fn run(&self, contender: &Contender) -> Result<Sample, String> {
        let (printed, used) = contender.timed(|| self.redis_benchmark(contender));
        let [per_second, p50_ms, p99_ms] = parse_csv(&printed).ok_or(printed)?;
        let (user_us, system_us) = used.map_or((0.0, 0.0), |used| {
            // The scheduler's total is exact. The ticks only determine how it is split.
            let total_us = used.total_ns as f64 / 1000.0;
            let ticks = (used.user_us + used.system_us).max(1) as f64;
            let user = total_us * used.user_us as f64 / ticks;
            (user / self.requests as f64, (total_us - user) / self.requests as f64)
        });
        Ok(Sample { per_second, p50_ms, p99_ms, user_us, system_us })
    }

    fn redis_benchmark(&self, contender: &Contender) -> String {
        let (host, port) = contender.host_and_port();
        let numbers = [
            ("-c", u64::from(self.clients)),
            ("-d", u64::from(self.value_bytes)),
            ("-P", u64::from(self.pipeline)),
            ("-r", u64::from(self.keys)),
            ("-n", self.requests),
        ];
        let mut command = Command::new("taskset");
        command.args(["-c", &self.core.to_string(), "redis-benchmark", "-h", host, "-p", port]);
        for (flag, number) in numbers {
            command.args([flag, &number.to_string()]);
        }
        if let Some([user, password]) = contender.login {
            command.args(["--user", user, "-a", password]);
        }
        match command.arg("--csv").args(self.args).output() {
            Ok(output) if output.status.success() => String::from_utf8_lossy(&output.stdout).into(),
            Ok(output) => String::from_utf8_lossy(&output.stderr).into(),
            Err(error) => format!("cannot run redis-benchmark: {error}"),
        }
    }
}

/// Parses requests per second, p50 and p99 from `"SET","100000.00","0.25",min,p50,p95,p99,max`.
fn parse_csv(text: &str) -> Option<[f64; 3]> {
    let fields = text.lines().last()?.split("\",\"").skip(1);
    let fields: Vec<f64> = fields.map_while(|field| field.trim_matches('"').parse().ok()).collect();
    match fields[..] {
        [per_second, _average, _min, p50, _p95, p99, _max] => Some([per_second, p50, p99]),
        _ => None,
    }
}

/// The median of some numbers; 0 if there are none.
#[must_use]
pub fn median_of(numbers: impl IntoIterator<Item = f64>) -> f64 {
    let mut numbers: Vec<f64> = numbers.into_iter().collect();
    numbers.sort_by(f64::total_cmp);
    numbers.get(numbers.len() / 2).copied().unwrap_or_default()
}

/// The median of each field separately.
#[must_use]
pub fn median(samples: &[Sample]) -> Sample {
    let of = |number: fn(&Sample) -> f64| median_of(samples.iter().map(number));
    Sample {
        per_second: of(|sample| sample.per_second),
        p50_ms: of(|sample| sample.p50_ms),
        p99_ms: of(|sample| sample.p99_ms),
        user_us: of(|sample| sample.user_us),
        system_us: of(|sample| sample.system_us),
    }
}

#[cfg(test)]
mod tests {
    use super::{Sample, median, parse_csv};

    #[test]
    fn the_result_is_found_in_what_redis_benchmark_prints() {
        let text = "\"test\",\"rps\",\"avg_latency_ms\",\"min_latency_ms\",\"p50_latency_ms\",\
            \"p95_latency_ms\",\"p99_latency_ms\",\"max_latency_ms\"\n\
            \"SET\",\"1250.50\",\"0.9\",\"0.1\",\"0.5\",\"0.7\",\"0.8\",\"3.0\"\n";
        assert_eq!(parse_csv(text), Some([1250.5, 0.5, 0.8]));
        assert_eq!(parse_csv("WARNING: nothing"), None);
    }

    #[test]
    fn the_median_is_taken_separately_for_each_figure() {
        let sample = |user_us, p50_ms| Sample { user_us, p50_ms, ..Sample::default() };
        let middle = median(&[sample(3.0, 1.0), sample(1.0, 2.0), sample(2.0, 9.0)]);
        assert!((middle.user_us - 2.0).abs() < 1e-9 && (middle.p50_ms - 2.0).abs() < 1e-9);
    }
}
