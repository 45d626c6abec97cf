//! The configuration of a member: meta.toml, or the unchanged dashboard.toml of a Codis dashboard.
//!
//! Start with `settings`: the table of keys, and the struct [`MetaConfig`] made from it. `initial`
//! is the type of the keys that are a new product's first settings. `check` validates values,
//! and `members` determines which member this is.
//!
//! `codis_service::config` reads the table from a file. Nothing here depends on Raft or gRPC.
//! Operators read `docs/reference/member-settings.md`.

mod check;
mod http_compat;
mod initial;
mod members;
mod settings;
#[cfg(test)]
mod tests;

pub use check::{Times, check_backend_user, fits_header};
pub use codis_service::config::{
    ConfigError, Configuration, Key, Period, Secret, Table, load, parse, to_json,
};
pub use http_compat::HttpCompat;
pub use initial::{Initial, respell};
pub use settings::{KEYS, MetaConfig};

/// A configuration that was read, and its warnings.
pub type Loaded = codis_service::config::Loaded<MetaConfig>;

/// A complete file with every default, each key below its description. Parsing it gives the
/// defaults.
#[must_use]
pub fn default_toml() -> String {
    codis_service::config::default_toml("codis-meta", &MetaConfig::default())
}
