//! A cable that delays frames, made of two TAP devices. Many kernels lack `netem`.

use std::io;
use std::sync::Arc;
use std::sync::mpsc::channel;
use std::thread::{sleep, spawn};
use std::time::{Duration, Instant};
use tappers::{Interface, Tap};

/// More than any Ethernet frame on it.
const FRAME_BYTES_MAX: usize = 2048;

/// Creates the devices `inner` and `outer`. A frame that leaves by `inner` arrives at `outer` after
/// the `delay` for its destination's MAC address, and in the order of all frames with that delay.
/// The other direction has no delay. The cable ends when either device is deleted.
pub(crate) fn lay(
    (inner, outer): (&str, &str),
    delay: impl Fn(&[u8]) -> Duration + Send + 'static,
) -> io::Result<()> {
    let open = |name| Tap::new_named(Interface::new(name)?).map(Arc::new);
    let (inner, outer) = (open(inner)?, open(outer)?);
    let (from, to) = (Arc::clone(&outer), Arc::clone(&inner));
    spawn(move || read_frames(&from, |frame| drop(to.send(frame))));
    let (queue, queued) = channel::<(Instant, Vec<u8>)>();
    let to = Arc::clone(&outer);
    spawn(move || {
        for (due, frame) in queued {
            sleep(due.saturating_duration_since(Instant::now()));
            // A device that is down loses the frame.
            let _ = to.send(&frame);
        }
    });
    spawn(move || {
        read_frames(&inner, |frame| match delay(&frame[..6]) {
            Duration::ZERO => drop(outer.send(frame)),
            delay => drop(queue.send((Instant::now() + delay, frame.to_vec()))),
        });
    });
    Ok(())
}

/// Passes on what a device sends, until it is deleted.
fn read_frames(device: &Tap, pass: impl Fn(&[u8])) {
    let mut frame = [0; FRAME_BYTES_MAX];
    loop {
        match device.recv(&mut frame) {
            Ok(length) => pass(&frame[..length]),
            Err(error) if error.kind() == io::ErrorKind::Interrupted => {}
            Err(_) => return,
        }
    }
}
