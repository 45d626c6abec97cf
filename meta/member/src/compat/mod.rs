//! Compatibility with Codis 3.2: what its tools and scripts expect of a dashboard.
//!
//! - `topom`: its HTTP routes. `shapes`, `mapped` and `sentinels` build their replies from the
//!   status that `settled` provides. `changes` handles the routes that change something.
//! - `access`: who may use those routes, according to the `setting` `http_compat`.
//! - [`coordinator`]: ZooKeeper, etcd or a folder, in which `publish` names the leader.
//! - `flags`: its flags that have no effect here.
//!
//! Its keys of `dashboard.toml` are rows of the one table in [`crate::config`]. There are no rules
//! here: every change becomes a call of the operators' service.

mod access;
mod changes;
pub mod coordinator;
pub(crate) mod flags;
mod mapped;
mod publish;
mod sentinels;
mod settled;
mod shapes;
mod topom;

pub(crate) use changes::add_proxy;
pub(crate) use publish::Publish;
pub(crate) use topom::routes;
