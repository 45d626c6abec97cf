//! The commands that the leader sends to real servers. They decide nothing.
//!
//! [`RedisServers`](servers::RedisServers) keeps a connection to each server, and implements the
//! traits of [`crate::server`]. A connection is [`proven`] before it is used. [`observe`] only
//! reads. [`repair`], [`admission`], [`follow`] and [`commands`] change servers. Moves of slots
//! have connections of their own.
//!
//! The leader leaves traces on servers: its [`marks`] and their [`copies`], a few [`settings`], and
//! in some cases a rewritten [`config_file`], which can override a [`password`]. [`needed`] lists
//! the commands that servers must have. [`replaced_data`] saves what a sync would destroy.

pub(super) mod admission;
pub(super) mod backlog;
pub(super) mod commands;
pub(super) mod config_file;
pub(super) mod copies;
pub(super) mod follow;
pub(super) mod marks;
pub(super) mod needed;
mod observe;
pub(super) mod password;
mod proven;
mod repair;
pub(super) mod replaced_data;
mod saved_user;
pub(super) mod servers;
pub(super) mod settings;
mod setup;
pub(super) mod stream;

pub(super) use codis_client::{CallError, CallResult, Client, Request, Value, request, resp};
