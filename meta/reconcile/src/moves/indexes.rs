//! Search indexes, which keep a whole database on its server.
//!
//! An index is no key, and no command copies it. RediSearch 1 has indexes in keys, but its commands
//! do not name the keys that they write.

use codis_client::{Connection, Net, Value, request};
use codis_problems::{Reason, reason};
use codis_replication::Command;

use super::destinations::Destinations;
use super::link::{self, CALL_MAX, Link};
use super::trouble::Trouble;

/// Why a database cannot leave a server; `None` if it has no index there.
pub(crate) async fn obstacle<N: Net>(
    net: &N,
    (address, password): (&str, &str),
    database: u32,
) -> Result<Option<Reason>, Reason> {
    Ok(obstacle_at(&mut link::visit(net, address, password).await?, database).await?)
}

/// The slots of these destinations whose databases have an index on the source, with the reasons.
pub(super) async fn obstacles<C: Connection>(
    source: &mut Link<C>,
    destinations: &Destinations,
) -> Result<Vec<(u32, Reason)>, Trouble> {
    let mut found = Vec::new();
    for (database, slot) in destinations.whole_databases() {
        found.extend(obstacle_at(source, database).await?.map(|reason| (slot.into(), reason)));
    }
    Ok(found)
}

/// Whether a command of the replication stream creates an index, as `FT._CREATEIFNX` does.
pub(super) fn creates_one(command: &Command<'_>) -> bool {
    ["FT.CREATE", "FT._CREATEIFNX", "_FT.CREATE", "_FT._CREATEIFNX"].iter().any(|it| command.is(it))
}

async fn obstacle_at<C: Connection>(
    link: &mut Link<C>,
    database: u32,
) -> Result<Option<Reason>, Trouble> {
    // RediSearch has indexes only in database 0, but lists them in any.
    let is_valkey = link.release.as_ref().is_some_and(|(vendor, _)| *vendor == "Valkey");
    if database != 0 && !is_valkey {
        return Ok(None);
    }
    let known = link.all_well(vec![request(&["COMMAND", "INFO", "ft._list", "ft.create"])]).await?;
    let known = known.into_iter().filter_map(Value::into_items).flatten();
    let known: Vec<bool> = known.map(|about| matches!(about, Value::Array(_))).collect();
    let index = match known[..] {
        [true, _] => ask(link, database, &["FT._LIST"]).await?.into_texts().pop(),
        [false, true] => index_in_keys(link).await?,
        _ => None,
    };
    let server = link.address();
    Ok(index.map(|index| reason!(IndexStays { index: format!("{index:?}"), database, server })))
}

/// The name of an index of RediSearch 1.
async fn index_in_keys<C: Connection>(link: &mut Link<C>) -> Result<Option<String>, Trouble> {
    let mut cursor = "0".to_owned();
    loop {
        let page = ask(link, 0, &["SCAN", &cursor, "MATCH", "idx:*", "COUNT", "1000"]).await?;
        let page = page.into_items().and_then(|page| <[Value; 2]>::try_from(page).ok());
        let [next, keys] = page.ok_or_else(|| link.unlike_redis("SCAN"))?;
        let keys = keys.into_texts();
        let types = keys.iter().map(|key| (0, request(&["TYPE", key]))).collect();
        let types = link.ask(types, CALL_MAX).await?;
        if let Some(place) = types.iter().position(|kind| kind.text() == Some("ft_index0")) {
            return Ok(keys[place].strip_prefix("idx:").map(str::to_owned));
        }
        cursor = next.text().ok_or_else(|| link.unlike_redis("SCAN"))?.to_owned();
        if cursor == "0" {
            return Ok(None);
        }
    }
}

async fn ask<C: Connection>(
    link: &mut Link<C>,
    database: u32,
    words: &[&str],
) -> Result<Value, Trouble> {
    match link.ask(vec![(database, request(words))], CALL_MAX).await?.pop() {
        Some(Value::Error(why)) => Err(link.refused(words[0], &why)),
        answer => answer.ok_or_else(|| link.unlike_redis(words[0])),
    }
}
