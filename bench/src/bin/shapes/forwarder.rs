//! The yardstick: a program that connects each client to one server, and passes bytes on unread.
//! It waits for slow receivers, so it is no proxy for real use.

use clap::ValueEnum;
use codis_bench::{Adapter, Kind};
use rustix::buffer::spare_capacity;
use rustix::event::epoll::{self, CreateFlags, EventData, EventFlags};
use rustix::net::sockopt::set_socket_linger;
use rustix::pipe::{SpliceFlags, fcntl_setpipe_size, pipe, splice};
use std::io::{self, Read, Write};
use std::net::{TcpListener, TcpStream};
use std::os::fd::{AsRawFd, OwnedFd};
use std::time::Duration;

/// The start of its names in tables.
pub(crate) const NAME: &str = "forwarder";

/// How bytes get from one socket to the other.
#[derive(Debug, Clone, Copy, ValueEnum)]
pub(crate) enum Way {
    Copy,
    Splice,
}

/// This program as a forwarder, in each way.
pub(crate) fn kinds() -> io::Result<[Kind; 2]> {
    let program = std::env::current_exe()?;
    Ok(["copy", "splice"].map(|way| {
        let args = ["forward", way, "@LISTEN@:@PORT@", "@FOLDER@/server"].map(str::to_owned);
        Kind::Peer(Adapter {
            name: format!("{NAME}, {way}"),
            program: program.clone(),
            args: args.into(),
            server: "@ADDRESS@".into(),
            file: "server".into(),
            config: "@SERVERS@".into(),
            ..Adapter::default()
        })
    }))
}

/// Serves until it is killed.
pub(crate) fn run(way: Way, listen: &str, server: &str) -> io::Result<()> {
    let (listener, poll) = (TcpListener::bind(listen)?, epoll::create(CreateFlags::CLOEXEC)?);
    rustix::net::listen(&listener, 4096)?;
    epoll::add(&poll, &listener, EventData::new_u64(u64::MAX), EventFlags::IN)?;
    let (mut buffer, pipe) = (vec![0; 256 << 10], pipe()?);
    fcntl_setpipe_size(&pipe.0, 1 << 20)?;
    // By the descriptor of the client, which is not reused before the events of a turn are over.
    let mut pairs: Vec<Option<[TcpStream; 2]>> = Vec::new();
    let (mut events, mut closed) = (Vec::with_capacity(256), Vec::new());
    loop {
        epoll::wait(&poll, spare_capacity(&mut events), None)?;
        for data in events.drain(..).map(|event: epoll::Event| event.data.u64()) {
            if data == u64::MAX {
                let pair = [listener.accept()?.0, TcpStream::connect(server)?];
                // Otherwise short connections would use up all local ports.
                set_socket_linger(&pair[1], Some(Duration::ZERO))?;
                let place = pair[0].as_raw_fd() as usize;
                for (side, socket) in pair.iter().enumerate() {
                    socket.set_nodelay(true)?;
                    let data = EventData::new_u64((2 * place + side) as u64);
                    epoll::add(&poll, socket, data, EventFlags::IN)?;
                }
                pairs.resize_with(pairs.len().max(place + 1), || None);
                pairs[place] = Some(pair);
                continue;
            }
            let (place, side) = (data as usize / 2, data as usize % 2);
            let Some(pair) = &pairs[place] else { continue };
            let passed = match way {
                Way::Copy => copy(&pair[side], &pair[1 - side], &mut buffer),
                Way::Splice => pass(&pair[side], &pair[1 - side], &pipe, &mut buffer),
            };
            if !matches!(passed, Ok(1..)) {
                closed.push(pairs[place].take());
            }
        }
        closed.clear();
    }
}

fn copy(mut from: &TcpStream, mut to: &TcpStream, buffer: &mut [u8]) -> io::Result<usize> {
    let count = from.read(buffer)?;
    to.write_all(&buffer[..count]).map(|()| count)
}

/// Leaves the pipe empty. `bin` takes the bytes for a receiver that is gone.
fn pass(
    from: &TcpStream,
    to: &TcpStream,
    (outlet, inlet): &(OwnedFd, OwnedFd),
    bin: &mut [u8],
) -> io::Result<usize> {
    let count = splice(from, None, inlet, None, 1 << 20, SpliceFlags::NONBLOCK)?;
    let mut left = count;
    while left > 0 {
        let sent = splice(outlet, None, to, None, left, SpliceFlags::empty());
        left -= sent.or_else(|_| rustix::io::read(outlet, &mut *bin))?;
    }
    Ok(count)
}
