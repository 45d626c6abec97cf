//! Keeps the times to live of hash fields, if the target's clock differs from the source's.
//!
//! A key's time to live is copied as a duration. But DUMP has the deadlines of fields, so these are
//! shifted instead.

use codis_client::{Connection, Net, Request, request};
use codis_replication::payload;
use codis_replication::rewrite::with_field_times;

use super::super::link::{CALL_MAX, Link};
use super::super::trouble::Trouble;
use super::snapshot::read_clock;

/// By how many milliseconds a target's clock is ahead of the source's.
#[derive(Debug, Clone, Copy, Default, PartialEq, Eq)]
pub(super) struct Skew(i64);

async fn time_ms<C: Connection>(link: &mut Link<C>) -> Result<i64, Trouble> {
    let answer = link.all_well_in(0, vec![request(&["TIME"])], CALL_MAX).await?.pop();
    answer.as_ref().and_then(read_clock).ok_or_else(|| link.unlike_redis("TIME"))
}

impl Skew {
    /// Reads both clocks, if the source has such fields.
    pub(super) async fn measure<N: Net>(
        net: &N,
        source: &mut Link<N::Connection>,
        target: &mut Link<N::Connection>,
    ) -> Result<Self, Trouble> {
        if !source.abilities.field_ttl {
            return Ok(Self(0));
        }
        let began = net.now();
        let (of_source, of_target) = (time_ms(source).await?, time_ms(target).await?);
        Ok(Self::of(of_target - of_source, net.now().saturating_sub(began).as_millis()))
    }

    /// A difference counts only if the time between the two readings does not explain it.
    fn of(difference_ms: i64, took_ms: u128) -> Self {
        Self(if u128::from(difference_ms.unsigned_abs()) > took_ms + 1 { difference_ms } else { 0 })
    }

    pub(super) fn is_zero(self) -> bool {
        self.0 == 0
    }

    /// Changes the deadlines in a write. `None` if its value has some, but cannot be read.
    pub(super) fn apply(self, mut write: Request) -> Option<Request> {
        let shifted = |at_ms: u64| at_ms.saturating_add_signed(self.0).max(1);
        match &mut write[..] {
            _ if self.is_zero() => {}
            [name, _, at_ms, ..] if name == b"HPEXPIREAT" => {
                *at_ms = shifted(str::from_utf8(at_ms).ok()?.parse().ok()?).to_string().into();
            }
            [name, _, _, dump, ..] if name == b"RESTORE" => {
                if let Some((kind, value)) = payload::open(dump).filter(|it| it.0.has_field_times())
                {
                    let (kind, value) = with_field_times(kind, value, shifted)?;
                    *dump = payload::seal(kind, &value);
                }
            }
            _ => {}
        }
        Some(write)
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use codis_replication::rdb::{Flavour, Kind};
    use codis_replication::value::{elements, expire_field};

    #[test]
    fn the_deadlines_of_fields_follow_the_clock_of_the_target() {
        assert_eq!([Skew::of(21, 20), Skew::of(-22, 20)], [Skew(0), Skew(-22)]);
        assert_eq!(
            Skew(500).apply(expire_field(b"h", b"f", 9000)),
            Some(expire_field(b"h", b"f", 9500))
        );
        // The earliest deadline, and one field that has it.
        let hash = [&9000_u64.to_le_bytes()[..], b"\x01\x01\x01f\x01v"].concat();
        let dump = payload::seal(Kind { code: 24, flavour: Flavour::Redis }, &hash);
        let restore = vec![b"RESTORE".to_vec(), b"h".to_vec(), b"0".to_vec(), dump];
        let shifted = Skew(-500).apply(restore).expect("it can be read");
        let (kind, value) = payload::open(&shifted[3]).expect("it is a payload");
        assert_eq!(elements(kind, value).expect("it is a hash")[0].expires_at_ms, Some(8500));
    }
}
