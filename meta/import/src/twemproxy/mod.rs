//! Reads a pool of twemproxy from its file.
//!
//! twemproxy moves no keys when a pool changes. So its servers keep old copies that no client sees,
//! and each key must be taken only from the server that owns it.

mod hash;
mod ring;

#[cfg(test)]
mod tests;

pub use hash::Char;
pub use ring::Share;

use crate::{ImportError, Result, Server};
use codis_client::Login;
use codis_service::{address, text_file};
use hash::Hash;
use ring::{Distribution, Ring, Shard};
use serde::de::{Error as _, IgnoredAny, MapAccess, Visitor};
use serde::{Deserialize, Deserializer as _};
use std::collections::{BTreeMap, BTreeSet};
use std::path::Path;
use std::sync::Arc;

/// A server on this port is named by its host alone, as in libmemcached.
const MEMCACHED_PORT: u16 = 11211;

/// The directives that do not decide where a key is. Those of forks may do so.
const HARMLESS: [&str; 11] = [
    "listen",
    "timeout",
    "backlog",
    "client_connections",
    "tcpkeepalive",
    "reuseport",
    "preconnect",
    "auto_eject_hosts",
    "server_connections",
    "server_retry_timeout",
    "server_failure_limit",
];

/// What is wrong with a file.
#[derive(Debug, thiserror::Error)]
enum PoolError {
    #[error("it is not a file of twemproxy that can be imported: {0}")]
    Yaml(#[from] serde_norway::Error),
    #[error("it has no pool with `redis: true`")]
    NoPool,
    #[error("name one of its pools for Redis with --pool: {0}")]
    Choice(String),
    #[error("twemproxy 0.5 has no directive {0:?}: remove it if it does not decide where keys are")]
    Directive(String),
    #[error("redis_db is not a number")]
    Database,
    #[error(
        "with redis_auth, twemproxy 0.5 selects redis_db before it logs in, and so stays in database \
         0. See in INFO where its keys are, and give --pool-db 0 or --pool-db {0}"
    )]
    DatabaseUnknown(u64),
    #[error("hash_tag needs two characters, such as \"{{}}\"")]
    Tag,
    #[error("the server {0:?} is not written as HOST:PORT:WEIGHT or HOST:PORT:WEIGHT NAME")]
    Server(String),
    #[error("the server {0:?} is a Unix socket: give it a port, and keep its name")]
    Socket(String),
    #[error("two servers have the name {0:?}")]
    Twice(String),
    #[error("the sum of the servers' weights must be between 1 and {}", u32::MAX)]
    Weights,
}

/// A pool as it is written. For twemproxy, every value is text, with or without quotes.
#[derive(Debug, Deserialize)]
struct Pool {
    #[serde(default)]
    redis: String,
    hash: Option<String>,
    distribution: Option<String>,
    hash_tag: Option<String>,
    #[serde(default)]
    redis_auth: String,
    redis_db: Option<String>,
    #[serde(default)]
    servers: Vec<String>,
    #[serde(flatten)]
    others: BTreeMap<String, IgnoredAny>,
}

/// Reads the pools. Unlike a map, it refuses a name that stands twice.
struct Pools;

impl<'a> Visitor<'a> for Pools {
    type Value = BTreeMap<String, Pool>;

    fn expecting(&self, formatter: &mut std::fmt::Formatter<'_>) -> std::fmt::Result {
        formatter.write_str("pools by name")
    }

    fn visit_map<A: MapAccess<'a>>(self, mut entries: A) -> Result<Self::Value, A::Error> {
        let mut pools = BTreeMap::new();
        while let Some((name, pool)) = entries.next_entry::<String, Pool>()? {
            if pools.insert(name.clone(), pool).is_some() {
                return Err(A::Error::custom(format!("duplicate pool {name:?}")));
            }
        }
        Ok(pools)
    }
}

/// What a file does not tell.
#[derive(Debug, Clone, Copy, Default)]
pub struct PoolOptions<'a> {
    /// Needed if the file has several pools.
    pub name: Option<&'a str>,
    /// Replaces `redis_db`.
    pub database: Option<u64>,
    /// That of twemproxy's machine.
    pub char: Char,
}

/// The servers of a pool, each with its [`Share`].
///
/// # Errors
/// The file cannot be read, or has something whose effect on keys is unknown.
pub fn pool_servers(path: &Path, options: PoolOptions<'_>) -> Result<Vec<Server>> {
    let text = text_file::read(path).map_err(|error| ImportError::file(path, error))?;
    servers(&text, options).map_err(|error| ImportError::file(path, error))
}

fn chosen(text: &str, name: Option<&str>) -> Result<Pool, PoolError> {
    let mut pools = serde_norway::Deserializer::from_str(text).deserialize_map(Pools)?;
    pools.retain(|_, pool| pool.redis.eq_ignore_ascii_case("true"));
    let names = Vec::from_iter(pools.keys().cloned());
    let name = match (name, &names[..]) {
        (_, []) => return Err(PoolError::NoPool),
        (None, [only]) => Some(only.as_str()),
        (name, _) => name,
    };
    name.and_then(|name| pools.remove(name)).ok_or_else(|| PoolError::Choice(names.join(", ")))
}

/// One of the values of an enumeration.
fn named<T: for<'a> Deserialize<'a> + Default>(name: Option<String>) -> Result<T, PoolError> {
    Ok(name.map(|name| serde_norway::from_value(name.into())).transpose()?.unwrap_or_default())
}

fn servers(text: &str, options: PoolOptions<'_>) -> Result<Vec<Server>, PoolError> {
    let PoolOptions { name, database, char } = options;
    let pool = chosen(text, name)?;
    let written =
        pool.redis_db.as_deref().unwrap_or("0").parse().map_err(|_| PoolError::Database)?;
    if database.is_none() && written > 0 && !pool.redis_auth.is_empty() {
        return Err(PoolError::DatabaseUnknown(written));
    }
    if let Some(unknown) = pool.others.into_keys().find(|name| !HARMLESS.contains(&name.as_str())) {
        return Err(PoolError::Directive(unknown));
    }
    let tag = pool.hash_tag.map(|tag| tag.as_bytes().try_into().map_err(|_| PoolError::Tag));
    let shards: Vec<Shard> = pool.servers.iter().map(|it| shard(it)).collect::<Result<_, _>>()?;
    let mut names = BTreeSet::new();
    if let Some(second) = shards.iter().find(|shard| !names.insert(&shard.name)) {
        return Err(PoolError::Twice(second.name.clone()));
    }
    let total = shards.iter().try_fold(0_u32, |sum, shard| sum.checked_add(shard.weight));
    total.filter(|total| *total > 0).ok_or(PoolError::Weights)?;
    // One server may stand for several shards.
    let addresses = BTreeSet::from_iter(shards.iter().map(|shard| shard.address.clone()));
    let (hash, distribution): (Hash, Distribution) = (named(pool.hash)?, named(pool.distribution)?);
    let ring = Arc::new(Ring::new(shards, distribution, (hash, char), tag.transpose()?));
    let server = |address: String| Server {
        login: Login {
            user: None,
            password: Some(pool.redis_auth.clone()).filter(|it| !it.is_empty()),
        },
        database: database.or(Some(written)),
        share: Some(Share { ring: ring.clone(), address: address.as_str().into() }),
        ..Server::at(address)
    };
    Ok(addresses.into_iter().map(server).collect())
}

fn shard(line: &str) -> Result<Shard, PoolError> {
    if line.starts_with('/') {
        return Err(PoolError::Socket(line.to_owned()));
    }
    let parsed = || {
        let (rest, name) = line.rsplit_once(' ').map_or((line, None), |(a, b)| (a, Some(b)));
        let (written, weight) = rest.rsplit_once(':')?;
        let (host, port) = written.rsplit_once(':')?;
        let (port, weight) = (port.parse::<u16>().ok()?, weight.parse().ok().filter(|it| *it > 0)?);
        let name = name.unwrap_or(if port == MEMCACHED_PORT { host } else { written });
        let address = address::join(host, port);
        address::check_server(&address).ok()?;
        (!name.is_empty()).then(|| Shard { address, weight, name: name.to_owned() })
    };
    parsed().ok_or_else(|| PoolError::Server(line.to_owned()))
}
