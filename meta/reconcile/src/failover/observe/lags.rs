//! Measures how far replicas lag behind their masters.

use std::collections::{BTreeMap, BTreeSet};
use std::time::Duration;

use codis_conventions::info::Role;
use codis_service::lag::Offsets;
use tokio::time::Instant;

use crate::server::{Lag, Polled};

/// The highest lag that is measured. A longer lag is reported as this one.
const LAG_MAX: Duration = Duration::from_secs(60);

/// The offsets that masters had reached over time.
#[derive(Default)]
pub(super) struct Lags {
    began: Option<Instant>,
    masters: BTreeMap<String, Offsets>,
}

impl Lags {
    /// Adds the lag to what replicas answered in a round that began at `at`. `places` has the
    /// group and address of each server, and whether it is a master.
    pub(super) fn measure(
        &mut self,
        at: Instant,
        places: &[(u32, String, bool)],
        polls: &mut BTreeMap<String, Polled>,
    ) {
        let now = at - *self.began.get_or_insert(at);
        let masters = || places.iter().filter(|(_, _, is_master)| *is_master);
        let named: BTreeMap<u32, &str> =
            masters().map(|(group, address, _)| (*group, address.as_str())).collect();
        let addresses: BTreeSet<&str> = named.values().copied().collect();
        self.masters.retain(|known, _| addresses.contains(known.as_str()));
        for (_, address, _) in masters() {
            let polled = polls.get(address);
            if let Some((id, offset)) = polled.and_then(|it| position(it, Role::Master)) {
                self.masters.entry(address.clone()).or_default().note(now, id, offset, LAG_MAX);
            }
        }
        for (group, address, _) in places.iter().filter(|(_, _, is_master)| !is_master) {
            let Some(&master) = named.get(group) else { continue };
            let leads = polls.get(master).and_then(|it| it.last.info.replication.data_offset());
            let Some((offsets, leads)) = self.masters.get(master).zip(leads) else { continue };
            let Some(polled) = polls.get_mut(address) else { continue };
            if let Some((id, offset)) = position(polled, Role::Replica)
                && !offsets.is_of_another(id)
            {
                let reached = offsets.reached(offset).or(offsets.oldest());
                let lag = now.saturating_sub(reached.unwrap_or(now));
                let ms = u64::try_from(lag.as_millis()).unwrap_or(u64::MAX);
                polled.lag = Some(Lag { ms, bytes: leads.saturating_sub(offset) });
            }
        }
    }
}

/// The replication id and the offset of a server that has answered this round, in that role. The id
/// is empty before Redis 4.0.
fn position(polled: &Polled, role: Role) -> Option<(&str, u64)> {
    let info = Some(&polled.answer()?.info.replication).filter(|it| it.role == Some(role))?;
    Some((info.id.as_deref().unwrap_or_default(), info.data_offset()?))
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::server::{Observation, ServerError};
    use codis_problems::Reason;

    fn at(role: &str, offset: u64, error: &str) -> Polled {
        let fields = format!("role:{role} master_replid:a master_repl_offset:{offset}");
        let silent = ServerError::Silent { address: "b:1".into(), why: Reason::quote(error) };
        let error = (!error.is_empty()).then_some(silent);
        Polled { error, ..Observation::with_fields(&fields).into() }
    }

    #[test]
    fn the_lag_of_a_replica_is_the_time_since_its_master_was_where_the_replica_is_now() {
        let places = [(1, "a:1".to_owned(), true), (1, "b:1".to_owned(), false)];
        let (mut lags, began) = (Lags::default(), Instant::now());
        let mut lag = |second: u64, master: Polled, replica: Polled| {
            let mut facts = [("a:1".to_owned(), master), ("b:1".to_owned(), replica)].into();
            lags.measure(began + Duration::from_secs(second), &places, &mut facts);
            let facts = facts["b:1"].facts();
            (facts.lag_ms, facts.lag_bytes)
        };
        for second in 0..20 {
            let offset = second * 100;
            assert_eq!(lag(second, at("master", offset, ""), at("slave", offset, "")), (0, 0));
        }
        assert_eq!(lag(20, at("master", 2_000, ""), at("slave", 750, "")), (13_000, 1_250));
        // An answer from before the server went silent does not count.
        assert_eq!(lag(21, at("master", 2_100, ""), at("slave", 750, "down")), (0, 0));
        assert_eq!(lag(200, at("master", 9_000, ""), at("slave", 750, "")), (0, 8_250));
        assert_eq!(lag(230, at("master", 9_900, ""), at("slave", 750, "")), (30_000, 9_150));
    }
}
