//! Data of modules that keeps keys on their server: search indexes, and rules of time series.
//!
//! An index is no key, and no command copies it. RediSearch 1 has indexes in keys, but its commands
//! do not name the keys that they write. DUMP leaves the compaction rules out of a time series.

use std::collections::BTreeMap;

use codis_client::{Connection, Net, Value, request, time_series};
use codis_problems::{Reason, reason};
use codis_replication::Command;

use super::destinations::Destinations;
use super::link::{self, CALL_MAX, Link};
use super::names::shown;
use super::trouble::Trouble;
use super::walk::Walk;

/// Why a database cannot leave a server; `None` if it has no index there.
pub(crate) async fn obstacle<N: Net>(
    net: &N,
    (address, password): (&str, &str),
    database: u32,
) -> Result<Option<Reason>, Reason> {
    Ok(obstacle_at(&mut link::visit(net, address, password).await?, database).await?)
}

/// The slots of these destinations whose keys cannot leave the source, with the reasons.
pub(super) async fn obstacles<C: Connection>(
    source: &mut Link<C>,
    destinations: &Destinations,
) -> Result<Vec<(u32, Reason)>, Trouble> {
    let mut found = Vec::new();
    for (database, slot) in destinations.whole_databases() {
        found.extend(obstacle_at(source, database).await?.map(|reason| (slot.into(), reason)));
    }
    let known = source.ask(vec![(0, request(&["COMMAND", "INFO", "ts.info"]))], CALL_MAX).await?;
    if known
        .into_iter()
        .filter_map(Value::into_items)
        .flatten()
        .any(|it| matches!(it, Value::Array(_)))
    {
        for database in Walk::begin(source).await?.left() {
            found.extend(series_with_rules(source, destinations, database).await?);
        }
    }
    Ok(found)
}

/// The slots in which a time series of this database is the source or the result of a rule.
async fn series_with_rules<C: Connection>(
    link: &mut Link<C>,
    destinations: &Destinations,
    database: u32,
) -> Result<BTreeMap<u32, Reason>, Trouble> {
    let (mut found, mut cursor) = (BTreeMap::new(), Some("0".to_owned()));
    while let Some(from) = cursor {
        let mut keys;
        (cursor, keys) = scan(link, database, &from, ["TYPE", time_series::TYPE]).await?;
        keys.retain(|key| destinations.of(database, key) != 0);
        let asked = keys.iter().map(|key| (database, vec!["TS.INFO".into(), key.clone()]));
        for (key, info) in keys.iter().zip(link.ask(asked.collect(), CALL_MAX).await?) {
            if !time_series::compactions(info).is_empty() {
                let (server, slot) = (link.address(), destinations.slot_of(database, key));
                found.insert(slot.into(), reason!(RuleStays { key: shown(key), database, server }));
            }
        }
    }
    Ok(found)
}

/// One step of SCAN: the next cursor unless it was the last step, and the keys.
async fn scan<C: Connection>(
    link: &mut Link<C>,
    database: u32,
    cursor: &str,
    [option, value]: [&str; 2],
) -> Result<(Option<String>, Vec<Vec<u8>>), Trouble> {
    let page = ask(link, database, &["SCAN", cursor, option, value, "COUNT", "1000"]).await?;
    let page = page.into_items().and_then(|page| <[Value; 2]>::try_from(page).ok());
    let [next, keys] = page.ok_or_else(|| link.unlike_redis("SCAN"))?;
    let next = next.text().ok_or_else(|| link.unlike_redis("SCAN"))?;
    let keys = keys.into_items().into_iter().flatten().filter_map(Value::into_bytes);
    Ok(((next != "0").then(|| next.to_owned()), keys.collect()))
}

/// Whether a command of the replication stream gives a time series a rule.
pub(super) fn creates_rule(command: &Command<'_>) -> bool {
    command.is("TS.CREATERULE")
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
    let mut cursor = Some("0".to_owned());
    while let Some(from) = cursor {
        let keys;
        (cursor, keys) = scan(link, 0, &from, ["MATCH", "idx:*"]).await?;
        let types = keys.iter().map(|key| (0, vec!["TYPE".into(), key.clone()])).collect();
        let types = link.ask(types, CALL_MAX).await?;
        if let Some(place) = types.iter().position(|kind| kind.text() == Some("ft_index0")) {
            return Ok(Some(String::from_utf8_lossy(&keys[place]["idx:".len()..]).into_owned()));
        }
    }
    Ok(None)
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
