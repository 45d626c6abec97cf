//! Fills the free seats of groups.
//!
//! They are filled in the order of the servers. Then two joining servers change places for as long
//! as that lowers the cost. If a conflict remains, a joining server is exchanged for a replica of
//! another group. That needs another sync, so it comes last.

use std::cmp::Reverse;
use std::mem::swap;

use codis_state::limits::GROUP_SERVERS_MAX;

use super::{Candidate, Cost, SAME_ZONE, Seats, UNFIT};

/// A group during the search.
struct Rated<'s, 'a> {
    seats: &'s mut Seats<'a>,
    cost: Cost,
    /// It has changed since the last round of trades began.
    is_changed: bool,
    /// It is part of the present round. Two groups that are not have nothing to trade.
    is_due: bool,
}

/// Fills the free seats from `pool`, which has enough servers and keeps the others. `may_exchange`
/// allows replicas to change their group.
pub(in crate::server::shape) fn fill<'a>(
    groups: &mut [Seats<'a>],
    pool: &mut Vec<Candidate<'a>>,
    may_exchange: bool,
) {
    let mut rated = Vec::new();
    for seats in groups {
        let free = seats.size.saturating_sub(seats.taken()).min(pool.len());
        seats.joining.extend(pool.drain(..free));
        rated.push(Rated { cost: seats.cost(), seats, is_changed: true, is_due: true });
    }
    while trade_all(&mut rated)
        || rated.iter_mut().filter_map(|group| take_unused(group, pool)).count() > 0
        || may_exchange && exchange_all(&mut rated)
    {}
}

/// Whether two groups cost less than `limit` now. If so, their costs are updated.
fn is_below(limit: Cost, one: &mut Rated<'_, '_>, other: &mut Rated<'_, '_>) -> bool {
    let first = one.seats.cost_of_places();
    if first >= limit || first + other.seats.cost_of_places() >= limit {
        return false;
    }
    let costs = (one.seats.cost(), other.seats.cost());
    let is_below = costs.0 + costs.1 < limit;
    if is_below {
        (one.cost, other.cost) = costs;
        (one.is_changed, other.is_changed) = (true, true);
    }
    is_below
}

/// Tries a trade between each two groups. Returns whether there was one.
fn trade_all(groups: &mut [Rated<'_, '_>]) -> bool {
    groups.iter_mut().for_each(|it| it.is_due = std::mem::take(&mut it.is_changed));
    let mut rest = &mut *groups;
    while let Some((one, others)) = rest.split_first_mut() {
        for other in &mut *others {
            if (one.is_due || other.is_due) && one.cost + other.cost > 0 {
                trade(one, other);
            }
        }
        rest = others;
    }
    groups.iter().any(|it| it.is_changed)
}

/// Lets two joining servers change places, if that lowers the cost.
fn trade<'a>(one: &mut Rated<'_, 'a>, other: &mut Rated<'_, 'a>) {
    let limit = one.cost + other.cost;
    for here in (one.seats.fixed..one.seats.joining.len()).rev() {
        for there in other.seats.fixed..other.seats.joining.len() {
            let (this, that) = (&mut one.seats.joining[here], &mut other.seats.joining[there]);
            if this.traits == that.traits && limit < UNFIT {
                continue;
            }
            swap(this, that);
            if is_below(limit, one, other) {
                return;
            }
            swap(&mut one.seats.joining[here], &mut other.seats.joining[there]);
        }
    }
}

/// Takes a server of the pool for a joining one, if that lowers the cost.
fn take_unused<'a>(group: &mut Rated<'_, 'a>, pool: &mut [Candidate<'a>]) -> Option<()> {
    let Rated { seats, cost, is_changed, .. } = group;
    let pool = if *cost > 0 { pool } else { &mut [] };
    for seat in (seats.fixed..seats.joining.len()).rev() {
        for unused in pool.iter_mut() {
            swap(&mut seats.joining[seat], unused);
            if seats.cost_of_places() < *cost && seats.cost() < *cost {
                (*cost, *is_changed) = (seats.cost(), true);
                return Some(());
            }
            swap(&mut seats.joining[seat], unused);
        }
    }
    None
}

/// Makes the best exchange for each group, the worst group first. Returns whether there was one.
fn exchange_all(groups: &mut [Rated<'_, '_>]) -> bool {
    groups.sort_by_key(|it| Reverse(it.cost));
    for at in 0..groups.len() {
        let (before, rest) = groups.split_at_mut(at);
        let Some((taker, after)) = rest.split_first_mut() else { break };
        if taker.seats.joining.len() == taker.seats.fixed {
            continue;
        }
        let givers = before.iter_mut().chain(after);
        let offers = givers.filter_map(|giver| Some((best_exchange(taker, giver)?, giver)));
        if let Some(((_, seats), giver)) = offers.min_by_key(|((gain, _), _)| Reverse(*gain)) {
            exchange(taker.seats, giver.seats, seats);
            for group in [taker, giver] {
                (group.cost, group.is_changed) = (group.seats.cost(), true);
            }
        }
    }
    groups.iter().any(|it| it.is_changed)
}

/// The exchange between two groups that gains most, if one removes a conflict of machines or zones.
fn best_exchange<'a>(
    taker: &Rated<'_, 'a>,
    giver: &Rated<'_, 'a>,
) -> Option<(Cost, (usize, usize))> {
    let before = taker.cost + giver.cost;
    let mut limit = before / SAME_ZONE * SAME_ZONE;
    // The giver has both servers for a while.
    if limit == 0 || 2 * giver.seats.size > GROUP_SERVERS_MAX {
        return None;
    }
    let (master, mut best) = (giver.seats.master.map(|it| it.address), None);
    for (there, old) in giver.seats.staying.iter().enumerate() {
        if !old.is_sound || old.is_pinned || Some(old.address) == master {
            continue;
        }
        for here in (taker.seats.fixed..taker.seats.joining.len()).rev() {
            let (mut one, mut other) = (taker.seats.clone(), giver.seats.clone());
            exchange(&mut one, &mut other, (here, there));
            let is_possible = !one.is_blocked() && !other.is_blocked();
            if is_possible
                && one.cost_of_places() + other.cost_of_places() < limit
                && one.cost() + other.cost() < limit
            {
                limit = one.cost() + other.cost();
                best = Some((before - limit, (here, there)));
            }
        }
    }
    best
}

/// Gives the joining server at `here` to `giver`, and takes its replica at `there` instead.
fn exchange<'a>(taker: &mut Seats<'a>, giver: &mut Seats<'a>, (here, there): (usize, usize)) {
    let old = giver.staying.remove(there);
    let new = std::mem::replace(&mut taker.joining[here], old);
    // A server that the giver was about to give stays instead.
    if new.group == old.group { &mut giver.staying } else { &mut giver.joining }.push(new);
    giver.gives = true;
}
