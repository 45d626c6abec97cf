//! Waits for the completions of a ring, and turns them into events.

use super::{Op, Ring, StableBytes, is_passing, os_error};
use crate::net::{Event, Token};
use io_uring::cqueue;
use io_uring::types::{SubmitArgs, Timespec};
use std::io;
use std::time::Duration;

/// A turn with fewer completions asks for more. Twice as many still find a receive buffer each.
const GATHER_BELOW: usize = 128;

impl<B: StableBytes> Ring<B> {
    /// Submits the pending operations and waits for a completion, for at most `timeout` (`None`: no
    /// limit).
    ///
    /// # Errors
    /// The kernel's error, except for a timeout or a signal.
    pub fn wait(&mut self, timeout: Option<Duration>) -> io::Result<()> {
        self.buffers.publish();
        let has_work = !self.closed.is_empty() || !self.readable.is_empty();
        self.submit_and_wait(if has_work { Some(Duration::ZERO) } else { timeout })?;
        self.gather();
        Ok(())
    }

    /// Completes the other operations that are ready, without waiting, so that their requests share
    /// sends. Since Linux 6.13, a wait completes 20 to 40 of them (`IO_LOCAL_TW_DEFAULT_MAX`), and
    /// only one after a sleep.
    fn gather(&mut self) {
        let mut before = 0;
        while self.ring.submission().taskrun() {
            let count = self.ring.completion().len();
            // Asking for as many as there are cannot block, and allows as many again. The next
            // turn's submission reports an error.
            if count == before || count >= GATHER_BELOW || self.ring.submit_and_wait(count).is_err()
            {
                return;
            }
            before = count;
        }
    }

    fn submit_and_wait(&mut self, timeout: Option<Duration>) -> io::Result<()> {
        let completions = 1 + std::mem::take(&mut self.quiet);
        let result = match timeout {
            None => self.ring.submit_and_wait(completions),
            Some(timeout) => {
                let time = Timespec::new().sec(timeout.as_secs()).nsec(timeout.subsec_nanos());
                let args = SubmitArgs::new().timespec(&time);
                self.ring.submitter().submit_with_args(completions, &args)
            }
        };
        match result {
            Ok(_) => Ok(()),
            Err(error) => match error.raw_os_error().map(rustix::io::Errno::from_raw_os_error) {
                Some(
                    rustix::io::Errno::TIME
                    | rustix::io::Errno::INTR
                    | rustix::io::Errno::BUSY
                    | rustix::io::Errno::AGAIN,
                ) => Ok(()),
                _ => Err(error),
            },
        }
    }

    /// Passes all completions to `on_event`, in order.
    #[inline]
    pub fn reap(&mut self, mut on_event: impl FnMut(Event<'_, B>)) {
        let mut batch = std::mem::take(&mut self.batch);
        batch
            .extend(self.ring.completion().map(|cqe| (cqe.user_data(), cqe.result(), cqe.flags())));
        for (user_data, result, flags) in batch.drain(..) {
            self.complete(user_data, result, flags, &mut on_event);
        }
        self.batch = batch;
        for token in self.closed.drain(..) {
            let socket = self.sockets.remove(token as usize);
            on_event(Event::Closed { user: socket.user });
        }
        for token in std::mem::take(&mut self.rearm) {
            if self.sockets.contains(token as usize) {
                self.receive(token);
            }
        }
    }

    #[inline]
    fn complete(
        &mut self,
        user_data: u64,
        result: i32,
        flags: u32,
        on_event: &mut impl FnMut(Event<'_, B>),
    ) {
        let token = user_data as u32;
        match Op::of(user_data) {
            Some(Op::Receive) => self.received(token, result, flags, on_event),
            Some(Op::Send) => self.sent(token, result, on_event),
            Some(Op::Connect) => self.connected(token, result, on_event),
            Some(Op::Accept) => self.accepted(token, result, on_event),
            Some(Op::Wake) => {
                on_event(Event::Woken);
                self.watch_again();
            }
            Some(Op::Cancel) | None => {}
        }
    }

    #[inline]
    fn received(
        &mut self,
        token: Token,
        result: i32,
        flags: u32,
        on_event: &mut impl FnMut(Event<'_, B>),
    ) {
        let socket = &mut self.sockets[token as usize];
        let user = socket.user;
        if !cqueue::more(flags) {
            socket.receiving = false;
            socket.operations -= 1;
        }
        if let Some(buffer) = cqueue::buffer_select(flags) {
            if result > 0 && !socket.closing && socket.lingering.is_none() {
                let bytes = self.buffers.bytes(buffer, result as usize);
                on_event(Event::Received { user, bytes });
            }
            self.buffers.give_back(buffer);
            if self.buffers.is_full(result) {
                self.begin_direct(token);
            }
        }
        let socket = &mut self.sockets[token as usize];
        if socket.closing {
            if socket.operations == 0 {
                self.free(token);
            }
            return;
        }
        if socket.polling && result >= 0 {
            socket.mode.is_held = true;
            return self.readable.push_back(token);
        }
        let over = result == 0 || result < 0 && !is_passing(result);
        if over && socket.lingering.is_some() {
            self.close(token);
        } else if result == 0 {
            socket.ended = true;
            on_event(Event::Ended { user });
        } else if result < 0 && !is_passing(result) {
            on_event(Event::Failed { user, error: os_error(result) });
        } else if !socket.receiving {
            self.rearm.push(token);
        }
    }

    /// Ends the receive of a socket on which much arrives. Its next one only waits for bytes.
    #[cold]
    fn begin_direct(&mut self, token: Token) {
        let socket = &mut self.sockets[token as usize];
        if !socket.mode.is_direct() && socket.lingering.is_none() {
            socket.mode.begin_direct();
            if socket.receiving {
                self.cancel(Op::Receive.data(token));
            }
        }
    }

    #[inline]
    fn sent(&mut self, token: Token, result: i32, on_event: &mut impl FnMut(Event<'_, B>)) {
        let socket = &mut self.sockets[token as usize];
        let user = socket.user;
        socket.operations -= 1;
        if socket.closing {
            if socket.operations == 0 {
                self.free(token);
            }
            return;
        }
        if result < 0 && !is_passing(result) {
            return on_event(Event::of_failed_send(user, os_error(result)));
        }
        let bytes = result.max(0) as usize;
        let Some((buffer, sent)) = &mut socket.sending else { return };
        *sent += bytes;
        if *sent < buffer.len() {
            on_event(Event::Sent { user, bytes, done: None });
            return self.send_rest(token);
        }
        let done = socket.sending.take().map(|(buffer, _)| buffer);
        on_event(Event::Sent { user, bytes, done });
    }

    fn connected(&mut self, token: Token, result: i32, on_event: &mut impl FnMut(Event<'_, B>)) {
        let socket = &mut self.sockets[token as usize];
        let user = socket.user;
        socket.operations -= 1;
        socket.address = None;
        if socket.closing {
            if socket.operations == 0 {
                self.free(token);
            }
        } else if result < 0 {
            on_event(Event::Failed { user, error: os_error(result) });
        } else {
            socket.wanted = true;
            self.receive(token);
            on_event(Event::Connected { user, peer: None });
        }
    }
}
