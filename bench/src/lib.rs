//! Compares the cost of the proxy with that of its peers. This is the code that the benchmarks
//! share.
//!
//! A [`Contender`] is anything that clients can connect to: codis-proxy, a peer defined by an
//! [`Adapter`], or a server itself. A [`Bench`] is one run of redis-benchmark against it, and a
//! [`Rush`] many clients that connect to it at once. The binaries choose what to compare, and show
//! the results.

mod adapter;
mod contender;
mod deployed;
mod load;
mod machine;
mod mixed;
mod programs;
mod rush;

pub use adapter::{Adapter, adapters};
pub use contender::{
    CODIS, Contender, DIRECT, EPOLL, EPOLL_SETTING, Kind, Pinning, Proxies, Setup, contenders,
    start, start_in,
};
pub use deployed::Deployed;
pub use load::{Bench, Sample, median, median_of};
pub use machine::describe as describe_machine;
pub use mixed::Mixed;
pub use programs::{Programs, peak_mb};
pub use rush::Rush;
