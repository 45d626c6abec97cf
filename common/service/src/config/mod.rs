//! Settings files: TOML with a flat list of keys, and optionally sections that are such lists too.
//!
//! A program defines its keys once, with [`settings!`](crate::settings). The struct, its defaults
//! and the table of keys are generated from that list, and so are the checks of single values. Its
//! [`Configuration`] checks for invalid combinations.
//!
//! `units`, `period`, `secret`, `choices` and `value` are the types that a setting can have. `file`
//! reads a file and collects all its errors. `show` writes settings back.

mod choices;
mod file;
mod limits;
mod period;
mod secret;
mod show;
mod table;
mod units;
mod value;

pub use file::{ConfigError, Loaded, Problem, hint, load, odd_space, parse};
pub use limits::{Limits, ZeroOr};
pub use period::{Period, SlowThreshold};
pub use secret::Secret;
pub use show::{default_toml, entries, to_json};
pub use table::{Change, Class, Configuration, Fault, Key, Renewed, Section, Table, find};
pub use units::{ByteSize, MemoryLimit, UnitError};
pub use value::{Setting, SettingError, Written, take_text};
