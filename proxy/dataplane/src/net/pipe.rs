//! The pipe through which a shard splices large values.
//!
//! Linux limits the pages in all pipes of an unprivileged user. At that limit, a pipe cannot grow,
//! and new pipes of the user's other programs get only two pages.

use rustix::pipe::{PipeFlags, fcntl_setpipe_size, pipe_with};
use std::io;
use std::os::fd::OwnedFd;

/// The ends of a pipe for reading and for writing.
pub(super) type Pipe = (OwnedFd, OwnedFd);

/// A pipe's size counts pages, and a packet of 1500 bytes may take one of them. This holds a piece
/// of such packets.
const BYTES_MAX: usize = 1 << 20;

/// The size of a new pipe, and the smallest that is used.
const BYTES_MIN: usize = 64 << 10;

/// A process takes this part of the user's limit. During a restart there are two.
const PARTS: usize = 4;

/// Opens the pipe of one of `shards` shards, as large as its share and the system allow.
///
/// # Errors
/// The kernel's error, for the smallest size.
pub(super) fn open(shards: usize) -> io::Result<Pipe> {
    let pipe = pipe_with(PipeFlags::CLOEXEC | PipeFlags::NONBLOCK)?;
    let mut bytes = share(user_bytes_max(), shards);
    while let Err(error) = fcntl_setpipe_size(&pipe.0, bytes) {
        bytes /= 2;
        if bytes < BYTES_MIN {
            return Err(error.into());
        }
    }
    Ok(pipe)
}

/// The limit for all pipes of a user; `None` if there is none, or it is unknown.
fn user_bytes_max() -> Option<usize> {
    let pages = |kind: &str| {
        let text = std::fs::read_to_string(format!("/proc/sys/fs/pipe-user-pages-{kind}")).ok()?;
        text.trim().parse::<usize>().ok().filter(|pages| *pages > 0)
    };
    let pages = ["soft", "hard"].into_iter().filter_map(pages).min()?;
    Some(pages.saturating_mul(rustix::param::page_size()))
}

/// The size for one shard. The kernel would round it up to a power of two.
fn share(user_bytes_max: Option<usize>, shards: usize) -> usize {
    let bytes = user_bytes_max.map_or(BYTES_MAX, |bytes| bytes / PARTS / shards.max(1));
    1 << bytes.clamp(BYTES_MIN, BYTES_MAX).ilog2()
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn the_pipes_of_two_processes_leave_half_of_the_default_limit() {
        let limit = 64 << 20;
        assert!((1..=256).all(|shards| 2 * shards * share(Some(limit), shards) <= limit / 2));
        let sizes = [16, 17, 64, 1000].map(|shards| share(Some(limit), shards) >> 10);
        assert_eq!(sizes, [1024, 512, 256, 64]);
        assert_eq!(share(None, 1000), BYTES_MAX);
    }
}
