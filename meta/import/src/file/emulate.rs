//! Has the effect of a file's command that the target cannot run: its keys are on two servers, one
//! of them is not copied, or the servers are older than the file.

use super::hold::expiry_times;
use super::keys::Use;
use super::replay::once;
use crate::expiry::{Time, now_ms};
use crate::lane::Lane;
use crate::wire::is;
use crate::write::{Existing, Item, write};
use crate::{Result, Shared};
use codis_client::Value;

type Emulated = Result<bool>;

/// Returns whether that was possible.
pub(super) async fn emulate(
    lane: &mut Lane,
    shared: &Shared,
    words: &[&[u8]],
    keys: &[Use<'_>],
) -> Emulated {
    // Without its first key, nothing is known about the others.
    let [Use { key, database: Some(database), .. }, ref others @ ..] = *keys else {
        return Ok(false);
    };
    let mut target = Target { lane, shared };
    let to = others.first().and_then(|to| Some((to.database?, to.key)));
    let from = (database, key);
    match (&words[0].to_ascii_uppercase()[..], &words[1..]) {
        (b"COPY", _) => target.copy(from, to).await,
        (b"RENAME" | b"RENAMENX" | b"MOVE", _) => {
            Ok(target.copy(from, to).await? && target.run(database, &[b"UNLINK", key]).await?)
        }
        (b"RPOPLPUSH", _) => target.move_element(from, to, [b"RIGHT", b"LEFT"]).await,
        (b"LMOVE", [_, _, out, into]) => target.move_element(from, to, [out, into]).await,
        (b"SMOVE", [_, _, member]) => {
            let is_added = match to {
                Some((database, to)) => target.run(database, &[b"SADD", to, member]).await?,
                None => true,
            };
            Ok(is_added && target.run(database, &[b"SREM", key, member]).await?)
        }
        (b"RESTORE", [_, _, dump, ..]) => {
            let time = Time::of(words.iter().copied()).map(|time| time.absolute_ms(now_ms()));
            target.write(database, Item::dumped(key.to_vec(), Some(dump.to_vec()), time)).await
        }
        (b"HSETEX", [_, options @ ..]) => target.set_fields(from, options).await,
        // The counters of Redis 7.0, which older servers do not have.
        (b"XGROUP", [_, _, _, _, options @ ..])
            if options.iter().any(|it| is(it, "ENTRIESREAD")) =>
        {
            let kept = options.iter().filter(|it| is(it, "MKSTREAM")).copied();
            target.run(database, &words[..5].iter().copied().chain(kept).collect::<Vec<_>>()).await
        }
        (b"XSETID", [_, _, _, ..]) => target.run(database, &words[..3]).await,
        _ => Ok(false),
    }
}

/// A database of the target, and a key there.
type TargetKey<'a> = (u64, &'a [u8]);

struct Target<'a> {
    lane: &'a mut Lane,
    shared: &'a Shared,
}

impl Target<'_> {
    async fn run(&mut self, database: u64, request: &[&[u8]]) -> Emulated {
        Ok(!matches!(once(self.lane, database, request).await?, Value::Error(_)))
    }

    /// A refusal is reported there.
    async fn write(&mut self, database: u64, item: Item) -> Emulated {
        write(self.lane, self.shared, database, vec![item], Existing::Outdated).await.map(|()| true)
    }

    async fn copy(
        &mut self,
        (database, key): TargetKey<'_>,
        to: Option<TargetKey<'_>>,
    ) -> Emulated {
        let Some((to, name)) = to else { return Ok(true) };
        let Some(dump) = self.lane.call(database, &[b"DUMP", key]).await?.into_bytes() else {
            return Ok(false);
        };
        let time = expiry_times(self.lane, database, &[key]).await?.pop().flatten();
        self.write(to, Item::dumped(name.to_vec(), Some(dump), time)).await
    }

    async fn move_element(
        &mut self,
        (database, key): TargetKey<'_>,
        to: Option<TargetKey<'_>>,
        ends: [&[u8]; 2],
    ) -> Emulated {
        let [is_from_left, is_to_left] = ends.map(|end| is(end, "LEFT"));
        let popped =
            once(self.lane, database, &[if is_from_left { b"LPOP" } else { b"RPOP" }, key]).await?;
        match (popped.bytes(), to) {
            (Some(element), Some((database, to))) => {
                self.run(database, &[if is_to_left { b"LPUSH" } else { b"RPUSH" }, to, element])
                    .await
            }
            (popped, _) => Ok(popped.is_some()),
        }
    }

    /// HSETEX, on servers before Redis 8.0.
    async fn set_fields(&mut self, (database, key): TargetKey<'_>, options: &[&[u8]]) -> Emulated {
        let (time, count, pairs) = match *options {
            [option, time, _, count, ref pairs @ ..] if is(option, "PXAT") => {
                (Some(time), count, pairs)
            }
            [option, _, count, ref pairs @ ..] if is(option, "KEEPTTL") => (None, count, pairs),
            _ => return Ok(false),
        };
        let fields: Vec<&[u8]> =
            [&b"FIELDS"[..], count].into_iter().chain(pairs.iter().copied().step_by(2)).collect();
        let times = self
            .lane
            .call(database, &[&[b"HPEXPIRETIME", key], &fields[..]].concat())
            .await?
            .into_items();
        // A field must not stay without its time.
        if time.is_some() && times.is_none()
            || !self.run(database, &[&[b"HSET", key], pairs].concat()).await?
        {
            return Ok(false);
        }
        let mut is_set = true;
        for (field, had) in fields[2..].iter().zip(times.unwrap_or_default()) {
            let had = had.integer().filter(|had| *had > 0).map(|had| had.to_string());
            if let Some(time) = time.or(had.as_deref().map(str::as_bytes)) {
                is_set &=
                    self.run(database, &[b"HPEXPIREAT", key, time, b"FIELDS", b"1", field]).await?;
            }
        }
        Ok(is_set)
    }
}
