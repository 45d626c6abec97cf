//! The listening sockets of a ring, and their accepts.

use super::{Op, Ring, StableBytes, is_passing, os_error};
use crate::net::{ACCEPTS_MAX, Event, Token};
use io_uring::opcode;
use io_uring::types::{CancelBuilder, Fd};
use std::os::fd::{AsRawFd, FromRawFd, OwnedFd, RawFd};
use std::ptr::null_mut;

/// A socket that accepts connections.
#[derive(Debug)]
pub(super) struct Listener {
    /// `None` after it was told to stop.
    fd: Option<OwnedFd>,
    user: u64,
    /// Pending accepts. Each takes one connection: a multishot accept would take thousands in one
    /// turn.
    accepts: usize,
}

impl<B: StableBytes> Ring<B> {
    /// Accepts connections from this listening socket.
    pub fn listen(&mut self, listener: OwnedFd, user: u64) {
        self.listeners.push(Listener { fd: Some(listener), user, accepts: 0 });
        self.listen_again();
    }

    /// Makes the listeners accept connections again after [`Event::AcceptFailed`].
    pub fn listen_again(&mut self) {
        for place in 0..self.listeners.len() {
            let listener = &mut self.listeners[place];
            let Some(fd) = &listener.fd else { continue };
            let entry = opcode::Accept::new(Fd(fd.as_raw_fd()), null_mut(), null_mut())
                .flags(rustix::net::SocketFlags::CLOEXEC.bits() as i32)
                .build()
                .user_data(Op::Accept.data(place as Token));
            for _ in std::mem::replace(&mut listener.accepts, ACCEPTS_MAX)..ACCEPTS_MAX {
                self.push(entry.clone());
            }
        }
    }

    /// Stops accepting connections.
    pub fn stop_listening(&mut self) {
        for place in 0..self.listeners.len() {
            let Some(fd) = self.listeners[place].fd.take() else { continue };
            // One request for all: separate ones would each find the same accept.
            let accepts = CancelBuilder::user_data(Op::Accept.data(place as Token)).all();
            self.push(opcode::AsyncCancel2::new(accepts).build().user_data(Op::Cancel.data(0)));
            // Queued accepts name the descriptor, so it stays open until the kernel has them. If
            // this fails, the next turn's submission reports the error.
            let _ = self.ring.submit();
            drop(fd);
        }
    }

    /// Whether an [`Event::Accepted`] may still follow.
    #[must_use]
    pub fn may_accept(&self) -> bool {
        self.listeners.iter().any(|listener| listener.fd.is_some() || listener.accepts > 0)
    }

    pub(super) fn accepted(
        &mut self,
        place: Token,
        result: i32,
        on_event: &mut impl FnMut(Event<'_, B>),
    ) {
        let listener = &mut self.listeners[place as usize];
        let (user, stopped) = (listener.user, listener.fd.is_none());
        listener.accepts -= 1;
        if result >= 0 {
            // SAFETY: the kernel has just created this descriptor for this process, and nothing
            // else uses it.
            let socket = unsafe { OwnedFd::from_raw_fd(result as RawFd) };
            on_event(Event::Accepted { user, socket });
            self.listen_again();
        } else if result == -rustix::io::Errno::CONNABORTED.raw_os_error() || is_passing(result) {
            // The client disconnected before it was accepted. Go on with the next one.
            self.listen_again();
        } else if !stopped {
            on_event(Event::AcceptFailed(os_error(result)));
        }
    }
}
