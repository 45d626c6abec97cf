//! Divides a user's limits by demand: the leader among proxies, and each proxy among its shards.

use codis_proto::link::v1::{RateDemand, UserDemand, UserShare};
use codis_proto::meta::v1::UserLimits;

/// A part that has enough keeps this many times what it uses.
const HEADROOM: f64 = 1.1;

/// Each part may use this fraction of an equal share, whatever the others need. That exceeds the
/// limit only until the next division, and keeps an idle proxy usable if the leader fails.
const FLOOR: f64 = 0.1;

/// The whole of these limits.
#[must_use]
pub fn whole(limits: UserLimits) -> UserShare {
    equal(limits, 1)
}

/// The share of each of this many proxies that know nothing of each other.
#[must_use]
pub fn equal(limits: UserLimits, proxies: u32) -> UserShare {
    let part = 1.0 / f64::from(proxies);
    UserShare { requests: part, bytes: part, connections: limits.connections.div_ceil(proxies) }
}

/// The demand of all parts together.
#[must_use]
pub fn sum(parts: &[UserDemand]) -> UserDemand {
    let rate = |of: fn(&UserDemand) -> Option<RateDemand>| {
        parts.iter().filter_map(of).reduce(|sum, one| RateDemand {
            used: sum.used + one.used,
            is_short: sum.is_short || one.is_short,
        })
    };
    let count = |of: fn(&UserDemand) -> u32| parts.iter().map(of).fold(0, u32::saturating_add);
    UserDemand {
        requests: rate(|it| it.requests),
        bytes: rate(|it| it.bytes),
        connections: count(|it| it.connections),
        connections_waiting: count(|it| it.connections_waiting),
        connections_allowed: count(held),
    }
}

/// The share of each part.
#[must_use]
pub fn divide(total: UserShare, parts: &[UserDemand]) -> Vec<UserShare> {
    let requests = rates(total.requests, parts.iter().map(|it| it.requests));
    let bytes = rates(total.bytes, parts.iter().map(|it| it.bytes));
    let each = requests.into_iter().zip(bytes).zip(connections(total.connections, parts));
    each.map(|((requests, bytes), connections)| UserShare { requests, bytes, connections })
        .collect()
}

/// Max-min fairness: small demands are met, and large ones get equal shares of the rest.
fn rates(total: f64, demands: impl Iterator<Item = Option<RateDemand>>) -> Vec<f64> {
    let wanted = |it: RateDemand| if it.is_short { f64::INFINITY } else { it.used * HEADROOM };
    let mut shares: Vec<f64> = demands.map(|it| it.map_or(0.0, wanted)).collect();
    let (count, mut left) = (shares.len() as f64, total);
    let mut ascending: Vec<&mut f64> = shares.iter_mut().collect();
    ascending.sort_by(|a, b| a.total_cmp(b));
    for (served, share) in ascending.into_iter().enumerate() {
        *share = share.min(left / (count - served as f64));
        left -= *share;
    }
    shares.into_iter().map(|share| (share + left / count).max(FLOOR * total / count)).collect()
}

/// How many connections a part may have before it hears of a new share.
fn held(part: &UserDemand) -> u32 {
    part.connections.max(part.connections_allowed)
}

/// Each part keeps its connections. Free ones go to those that wait, and the rest to all alike. A
/// part gets more only after the others have given it up, so it may take two divisions.
fn connections(total: u32, parts: &[UserDemand]) -> Vec<u32> {
    let all = sum(parts);
    let Some(mut free) = total.checked_sub(all.connections) else {
        // The limit has been lowered. Connections that close must not be replaced.
        let lowered = |it: &UserDemand| {
            u64::from(it.connections) * u64::from(total) / u64::from(all.connections)
        };
        return parts.iter().map(|part| lowered(part) as u32).collect();
    };
    let mut shares = Vec::with_capacity(parts.len());
    for part in parts {
        let served = part.connections_waiting.min(free);
        shares.push(part.connections + served);
        free -= served;
    }
    let mut spare = total.saturating_sub(all.connections_allowed);
    for ((share, part), others) in shares.iter_mut().zip(parts).zip((1..=parts.len() as u32).rev())
    {
        let more = free.div_ceil(others);
        free -= more;
        *share = (*share + more).min(held(part).saturating_add(spare));
        spare -= share.saturating_sub(held(part));
    }
    shares
}

#[cfg(test)]
mod tests {
    use super::*;

    /// The shares of 1,000 for parts that use this much; -1 for one that is short.
    fn of_rates(used: &[i32]) -> Vec<i32> {
        let demand = |it: &i32| Some(RateDemand { used: f64::from(*it) / 1e3, is_short: *it < 0 });
        rates(1.0, used.iter().map(demand)).iter().map(|it| (it * 1e3).round() as i32).collect()
    }

    #[test]
    fn a_rate_goes_to_the_parts_that_need_it() {
        assert_eq!(of_rates(&[-1, -1]), [500, 500]);
        assert_eq!(of_rates(&[-1, 0]), [1000, 50]);
        assert_eq!(of_rates(&[-1, 200, -1]), [390, 220, 390]);
        assert_eq!(of_rates(&[900, -1]), [500, 500]);
        assert_eq!(of_rates(&[0, 400]), [280, 720]);
    }

    #[test]
    fn connections_reach_those_that_wait_and_never_exceed_the_limit() {
        let mut random = fastrand::Rng::with_seed(1);
        for _ in 0..2_000 {
            let (total, mut parts) =
                (random.u32(1..12), vec![UserDemand::default(); random.usize(1..6)]);
            for round in 0..12 {
                for (part, share) in connections(total, &parts).into_iter().enumerate() {
                    let part = &mut parts[part];
                    if round < 9 {
                        // Under its old share, it may have opened more since its report.
                        part.connections = random.u32(0..=held(part));
                        part.connections_waiting = random.u32(0..3);
                    }
                    part.connections_allowed = share;
                    let served =
                        part.connections_waiting.min(share.saturating_sub(part.connections));
                    part.connections += served;
                    part.connections_waiting -= served;
                    assert!(sum(&parts).connections <= total, "{total}: {parts:?}");
                }
            }
            let all = sum(&parts);
            assert!(all.connections_waiting == 0 || all.connections == total, "{total}: {parts:?}");
        }
    }

    #[test]
    fn a_lowered_limit_shrinks_each_share_in_proportion() {
        let open = |connections| UserDemand { connections, ..UserDemand::default() };
        assert_eq!(connections(10, &[open(30), open(10), open(0)]), [7, 2, 0]);
    }
}
