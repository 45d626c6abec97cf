//! The leader's connections to Redis servers.
//!
//! [`Servers`](servers::RedisServers) keeps a connection to each server, for calls that can be
//! repeated. Moves of slots use separate connections ([`codis_client::Net`]), which also carry values in
//! pieces and the replication stream.
//!
//! The leader leaves traces on servers: [`copies`] of its marks, a few [`settings`], and in some
//! cases a rewritten [`config_file`], which can override a [`password`]. [`needed`] lists the
//! commands that servers must have.

pub(super) mod admission;
pub(super) mod commands;
pub(super) mod config_file;
pub(super) mod copies;
pub(super) mod marks;
pub(super) mod needed;
mod observe;
pub(super) mod password;
mod repair;
pub(super) mod servers;
pub(super) mod settings;

pub(super) use codis_client::{CallError, CallResult, Client, Request, Value, request, resp};
