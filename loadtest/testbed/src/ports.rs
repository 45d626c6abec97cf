//! Hands out ports that no other test uses.
//!
//! A port is unused for a moment before its server starts, and while a test has killed that server.
//! So a process first claims a block of ports, by binding an abstract Unix socket with the block's
//! name. Like ports, these names belong to a network namespace. They need no privileges, and the
//! kernel frees them when the process ends.

use parking_lot::Mutex;
use std::net::TcpListener;
use std::ops::Range;
use std::os::linux::net::SocketAddrExt;
use std::os::unix::net::{SocketAddr, UnixDatagram};

/// Below the kernel's range of ports for outgoing connections (32768 and up). Otherwise a new
/// connection could take a port before its server binds it.
const PORTS: Range<u16> = 20_000..32_000;
const BLOCK: u16 = 10;
/// A node of a Redis Cluster also listens this far above its port.
const BUS_OFFSET: u16 = 10_000;

/// A port on which nothing listens on IPv4 or IPv6. No process gets it again while this one runs.
///
/// # Panics
/// There is none.
#[must_use]
pub fn free_port() -> u16 {
    static UNUSED: Mutex<Range<u16>> = Mutex::new(0..0);
    let mut unused = UNUSED.lock();
    loop {
        if let Some(port) = unused.find(|port| is_free(*port)) {
            return port;
        }
        let first = find_block(PORTS, claim);
        *unused = first..first + BLOCK;
    }
}

/// The same for a node of a Redis Cluster.
pub(crate) fn free_cluster_port() -> u16 {
    find_block(PORTS.start..PORTS.end - BUS_OFFSET, |port| {
        [port, port + BUS_OFFSET].into_iter().all(|port| claim(port) && is_free(port))
    })
}

/// The first port of a block that `take` accepts.
fn find_block(ports: Range<u16>, take: impl Fn(u16) -> bool) -> u16 {
    let blocks = ports.clone().step_by(BLOCK.into());
    // Processes start at different places, so that the ports of a test are not reused at once.
    let (count, start) = (blocks.len(), std::process::id() as usize * 7919);
    let found = blocks.cycle().skip(start % count).take(count).find(|first| take(*first));
    found.unwrap_or_else(|| panic!("no free port between {} and {}", ports.start, ports.end))
}

/// Claims the block that begins at `first` until this process ends, unless it is claimed already.
fn claim(first: u16) -> bool {
    let name = SocketAddr::from_abstract_name(format!("codis-testbed-ports-{first}"));
    name.and_then(|name| UnixDatagram::bind_addr(&name)).map(std::mem::forget).is_ok()
}

fn is_free(port: u16) -> bool {
    use std::io::ErrorKind::AddrInUse;
    TcpListener::bind(("0.0.0.0", port)).is_ok()
        && !matches!(TcpListener::bind(("::1", port)), Err(error) if error.kind() == AddrInUse)
}

#[cfg(test)]
mod tests {
    use super::*;
    use std::collections::BTreeSet;

    #[test]
    fn no_port_is_handed_out_twice() {
        assert_eq!((0..35).map(|_| free_port()).collect::<BTreeSet<_>>().len(), 35);
    }

    #[test]
    fn a_port_stays_claimed_although_nothing_listens_on_it() {
        let node = free_cluster_port();
        for port in [free_port(), node, node + BUS_OFFSET] {
            assert!(!claim(port - port % BLOCK), "{port}");
        }
    }
}
