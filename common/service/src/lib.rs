//! Code shared by `codis-proxy` and `codis-meta` as long-running programs: settings files, the log,
//! addresses, host names, flags, cores, data directories, backoff, an HTTP client, pages for
//! Prometheus, the formats of Codis's HTTP interfaces, and the measurement of replica lag. Nothing
//! here knows about Raft, Redis's protocol or the other crates.

pub mod address;
pub mod backoff;
pub mod clock;
pub mod command_line;
#[cfg(feature = "http")]
pub mod compat;
pub mod config;
pub mod cores;
pub mod data_dir;
pub mod exposition;
pub mod flags;
pub mod hex;
#[cfg(feature = "http")]
pub mod http;
pub mod lag;
pub mod latency;
pub mod logging;
pub mod names;
#[cfg(feature = "http")]
pub mod pages;
pub mod panics;
pub mod pem;
pub mod pidfile;
pub mod private_file;
pub mod process;
pub mod protected;
pub mod release;
pub mod rounds;
pub mod text_file;
pub mod tls;
pub mod unauthenticated;
