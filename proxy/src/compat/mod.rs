//! Compatibility with Codis 3.2: what its dashboard, its clients and its scripts expect of a proxy.
//!
//! - `api`: its JSON pages and API calls on the admin port.
//! - [`fillslots`]: its JSON list of slots, from a file or from its dashboard.
//! - `sentinels`: follows the sentinels that its dashboard names.
//! - `jodis`: registers the proxy in ZooKeeper or etcd, for its clients.
//! - [`join`]: finds the metadata group as its proxy found the dashboard.
//! - `report`: sends stats to an HTTP server, InfluxDB or statsd.
//! - `flags`: its flags that have no effect here.
//!
//! Its keys of `proxy.toml` are rows of the one table in [`codis_dataplane::config`]. The tasks
//! here run on the threads of [`crate::control`]. Nothing here knows about the engine or the
//! shards' sockets.

pub(crate) mod api;
pub mod fillslots;
pub(crate) mod flags;
pub(crate) mod jodis;
pub mod join;
pub(crate) mod report;
pub(crate) mod sentinels;
