//! The proxy's configuration: a TOML file with the keys of Codis's proxy.toml, and a few more in
//! the same style.
//!
//! Start with `settings`: it has the table of keys, and the struct `ProxyConfig` made from it.
//! `codis_service::config` reads such a table from a file and writes it back; `file` applies this
//! to the proxy's table. `check` finds invalid values, `set` changes settings while the proxy runs,
//! and `rewrite` saves them to the file. `listen` parses addresses, `memory` converts limits in
//! percent, and `embedded` is the section of the embedded member.
//!
//! Nothing here knows about the engine or the control thread. `docs/reference/proxy-settings.md` is
//! the page for operators.

mod check;
mod embedded;
mod file;
mod io;
mod jodis;
mod listen;
mod memory;
mod rewrite;
mod set;
mod settings;
mod switch;
#[cfg(test)]
mod tests;
mod transactions;

pub use codis_service::config::{
    ByteSize, Change, ConfigError, Key, MemoryLimit, Period, Problem, Secret, SlowThreshold,
    UnitError, Written,
};
pub use embedded::Embedded;
pub use file::{Loaded, default_toml, load, parse};
pub use io::Io;
pub use jodis::JodisName;
pub use listen::{Listen, ProtoType};
pub use rewrite::RewriteError;
pub use set::{FILE_ONLY, SetError};
pub use settings::{KEYS, ProxyConfig};
pub use switch::Switch;
pub use transactions::Transactions;
