//! What sessions can do beyond sending a request to the server of its key.
//!
//! A feature is a type with private fields, and its methods take the [`Core`](super::core::Core).
//! It has no way to another feature: only the [`Engine`](super::Engine) has them all. What two
//! features need belongs in the core.
//!
//! To add one, give it a field in the engine. Then call it from [`flow`](super::flow) for its
//! requests and replies, and from [`events`](super::events) for everything else.

pub(super) mod blocking;
pub(super) mod cache;
pub(super) mod fanout;
pub(super) mod modes;
pub(super) mod pubsub;
pub(super) mod quotas;
pub(super) mod tracking;
pub(super) mod transaction;
