//! Makes all proxies hold back their writes at the same time.
//!
//! Distant proxies begin first. So the clients of a near proxy wait only for near ones.

use super::Product;
use crate::Result;
use codis_proto::link::v1::order::What;
use codis_proto::link::v1::{HoldWrites, ReleaseWrites};
use futures_util::future::join_all;
use std::cmp::Reverse;
use std::collections::BTreeMap;
use std::time::Duration;
use tokio::time::Instant;

/// How long a proxy may take to answer while no writes are held.
pub(super) const ANSWER_MAX: Duration = Duration::from_millis(500);

/// Round trips that differ by less than this may differ by chance.
const JITTER: Duration = Duration::from_millis(10);

struct Proxy {
    token: String,
    process: u64,
    round_trip: Duration,
}

impl Proxy {
    /// Whether it is worth waiting for a proxy that is farther, before this one holds its writes.
    fn is_much_nearer_than(&self, other: &Self) -> bool {
        self.round_trip * 2 + JITTER < other.round_trip
    }
}

/// The last round trip of each proxy, by its token.
#[derive(Default)]
pub(super) struct RoundTrips(BTreeMap<String, Duration>);

/// The proxies that take part in a cut.
pub(super) struct Holders<'a> {
    product: &'a dyn Product,
    farthest_first: Vec<Proxy>,
}

fn release(cut: u64) -> What {
    What::ReleaseWrites(ReleaseWrites { cut })
}

impl<'a> Holders<'a> {
    /// Those of `proxies` that answer. It has the process of each, by its token.
    pub(super) async fn reach(
        product: &'a dyn Product,
        proxies: BTreeMap<String, u64>,
        last: &mut RoundTrips,
    ) -> Self {
        let reached = proxies.into_iter().map(|(token, process)| async move {
            let asked = Instant::now();
            product.order(&token, release(0), ANSWER_MAX).await.ok()?;
            Some(Proxy { token, process, round_trip: asked.elapsed() })
        });
        let mut farthest_first = Vec::from_iter(join_all(reached).await.into_iter().flatten());
        let earlier = std::mem::take(&mut last.0);
        for Proxy { token, round_trip, .. } in &mut farthest_first {
            last.0.insert(token.clone(), *round_trip);
            // One late answer does not make a proxy distant.
            *round_trip = (*round_trip).min(earlier.get(token).copied().unwrap_or(Duration::MAX));
        }
        farthest_first.sort_by_key(|proxy| Reverse(proxy.round_trip));
        Self { product, farthest_first }
    }

    pub(super) fn includes(&self, token: &str, process: u64) -> bool {
        self.farthest_first.iter().any(|proxy| proxy.token == token && proxy.process == process)
    }

    /// The proxies that begin together, in their order.
    fn stages(&self) -> Vec<&[Proxy]> {
        let (mut stages, mut rest) = (Vec::new(), &self.farthest_first[..]);
        while let Some(farthest) = rest.first() {
            let count = rest.partition_point(|proxy| !proxy.is_much_nearer_than(farthest));
            stages.extend(rest.split_off(..count));
        }
        stages
    }

    /// Returns when all hold their writes. A stage may take `limit` and two round trips: one for
    /// its writes in flight, and one for its orders. It also holds during the later stages.
    pub(super) async fn hold(&self, cut: u64, limit: Duration) -> Result<()> {
        let (stages, time) = (self.stages(), |stage: &[Proxy]| limit + stage[0].round_trip * 2);
        let mut left: Duration = stages.iter().copied().map(time).sum();
        for stage in stages {
            let hold = What::HoldWrites(HoldWrites { cut, limit_us: left.as_micros() as u64 });
            self.order(stage, hold, left + ANSWER_MAX).await?;
            left -= time(stage);
        }
        Ok(())
    }

    /// Lets the writes continue. Fails unless all have held them since [`Self::hold`].
    pub(super) async fn release(&self, cut: u64) -> Result<()> {
        self.order(&self.farthest_first, release(cut), ANSWER_MAX).await
    }

    /// Gives proxies an order at once, and waits for all of them.
    async fn order(&self, proxies: &[Proxy], what: What, limit: Duration) -> Result<()> {
        let orders = proxies.iter().map(|it| self.product.order(&it.token, what.clone(), limit));
        join_all(orders).await.into_iter().collect()
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::capture::{Cuts, View};
    use codis_client::Dialer;
    use codis_proto::meta::v1 as pb;
    use futures_util::future::BoxFuture;
    use parking_lot::Mutex;
    use tokio::time::{sleep, timeout};

    /// Proxies whose token is their distance from the leader and the servers, in milliseconds. Each
    /// has just sent a write when its hold begins.
    #[derive(Default)]
    struct Distant {
        /// When each hold has begun, and its limit.
        holds: Mutex<BTreeMap<u64, (Instant, Duration)>>,
        held_ms: Mutex<BTreeMap<u64, u128>>,
    }

    impl Distant {
        async fn obey(&self, distance_ms: u64, what: What) -> Result<()> {
            let (one_way, mut is_done) = (Duration::from_millis(distance_ms), true);
            sleep(one_way).await;
            match what {
                What::HoldWrites(hold) => {
                    let limit = Duration::from_micros(hold.limit_us);
                    self.holds.lock().insert(distance_ms, (Instant::now(), limit));
                    sleep(one_way * 2).await;
                }
                What::ReleaseWrites(ReleaseWrites { cut: 1.. }) => {
                    let (began, limit) = self.holds.lock()[&distance_ms];
                    self.held_ms.lock().insert(distance_ms, began.elapsed().as_millis());
                    is_done = began.elapsed() <= limit;
                }
                _ => {}
            }
            sleep(one_way).await;
            if is_done { Ok(()) } else { Err("the hold has ended".to_owned().into()) }
        }
    }

    impl Product for Distant {
        fn order<'a>(
            &'a self,
            token: &'a str,
            what: What,
            limit: Duration,
        ) -> BoxFuture<'a, Result<()>> {
            let done = timeout(limit, self.obey(token.parse().expect("a distance"), what));
            Box::pin(async { done.await.map_err(|error| error.to_string())? })
        }

        fn view(&self, _: bool) -> BoxFuture<'_, Result<View>> {
            unreachable!()
        }

        fn proxies(&self) -> BTreeMap<String, u64> {
            unreachable!()
        }

        fn cuts(&self) -> &Cuts {
            unreachable!()
        }

        fn streams(&self) -> &crate::capture::Streams {
            unreachable!()
        }

        fn dialer(&self) -> &Dialer {
            unreachable!()
        }

        fn password(&self) -> &str {
            unreachable!()
        }

        fn record(&self, _: pb::BackupResult) -> BoxFuture<'_, Result<()>> {
            unreachable!()
        }
    }

    /// For how long each proxy that answers holds its writes, the nearest first.
    async fn held_ms(distances_ms: &[u64]) -> Vec<u128> {
        let product = Distant::default();
        let proxies = distances_ms.iter().map(|distance| (distance.to_string(), 1)).collect();
        let holders = Holders::reach(&product, proxies, &mut RoundTrips::default()).await;
        holders.hold(7, Duration::from_millis(20)).await.expect("all hold");
        holders.release(7).await.expect("no hold has ended by itself");
        product.held_ms.lock().values().copied().collect()
    }

    #[tokio::test(start_paused = true)]
    async fn a_distant_proxy_does_not_prolong_the_hold_of_near_ones() {
        assert_eq!(held_ms(&[1, 2]).await, [8, 8]);
        assert_eq!(held_ms(&[1, 2, 100]).await, [8, 8, 408]);
        assert_eq!(held_ms(&[1, 2, 150, 200]).await, [8, 8, 808, 808]);
        assert_eq!(held_ms(&[1, 35, 90]).await, [4, 144, 504]);
    }

    #[tokio::test(start_paused = true)]
    async fn a_proxy_is_distant_after_its_second_late_answer() {
        let (product, proxies) = (Distant::default(), BTreeMap::from([("50".to_owned(), 1)]));
        let mut last = RoundTrips([("50".to_owned(), Duration::from_millis(1))].into());
        for expected_ms in [1, 100] {
            let holders = Holders::reach(&product, proxies.clone(), &mut last).await;
            assert_eq!(holders.farthest_first[0].round_trip.as_millis(), expected_ms);
        }
    }

    #[tokio::test(start_paused = true)]
    async fn a_proxy_that_does_not_answer_takes_no_part() {
        assert_eq!(held_ms(&[1, 9000]).await, [4]);
    }
}
