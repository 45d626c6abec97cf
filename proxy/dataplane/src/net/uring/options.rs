//! Socket options that no safe library offers.

use rustix::io::Errno;
use rustix::net::RecvFlags;
use std::os::fd::{AsRawFd, OwnedFd};
use std::time::Duration;

/// Makes a socket count as readable only once it has this many bytes, or cannot get more.
///
/// # Errors
/// The kernel's error.
pub(in crate::net) fn set_low_water(socket: &OwnedFd, bytes: usize) -> Result<(), Errno> {
    set(socket, libc::SO_RCVLOWAT, bytes)
}

/// Copies the bytes that follow the next `offset`, without taking any and without waiting. Returns
/// their number.
///
/// # Errors
/// The kernel's error. Some systems report none and ignore the offset: see `net::peek`.
pub(in crate::net) fn peek_at(
    socket: &OwnedFd,
    offset: usize,
    buffer: &mut [u8],
) -> Result<usize, Errno> {
    set(socket, libc::SO_PEEK_OFF, offset)?;
    Ok(rustix::net::recv(socket, buffer, RecvFlags::PEEK | RecvFlags::DONTWAIT)?.0)
}

fn set(socket: &OwnedFd, option: libc::c_int, value: usize) -> Result<(), Errno> {
    let value = libc::c_int::try_from(value).map_err(|_| Errno::INVAL)?;
    let (address, length) = ((&raw const value).cast(), size_of_val(&value) as libc::socklen_t);
    // SAFETY: the kernel reads `length` bytes of `value`, and only during the call.
    match unsafe { libc::setsockopt(socket.as_raw_fd(), libc::SOL_SOCKET, option, address, length) }
    {
        0 => Ok(()),
        _ => Err(Errno::from_io_error(&std::io::Error::last_os_error()).unwrap_or(Errno::INVAL)),
    }
}

/// Whether the kernel is sending bytes again, and has had no acknowledgement for `limit`. A process
/// that is busy or stopped does not cause that, even if its socket is full.
pub(crate) fn is_unacknowledged(socket: &OwnedFd, limit: Duration) -> bool {
    // SAFETY: the structure has only integers.
    let mut info: libc::tcp_info = unsafe { std::mem::zeroed() };
    let (at, mut len) = ((&raw mut info).cast(), size_of::<libc::tcp_info>() as libc::socklen_t);
    // SAFETY: the kernel writes at most `len` bytes to `info`. If it fails, the zeros stay.
    unsafe {
        libc::getsockopt(socket.as_raw_fd(), libc::SOL_TCP, libc::TCP_INFO, at, &raw mut len)
    };
    info.tcpi_retransmits > 0 && Duration::from_millis(info.tcpi_last_ack_recv.into()) >= limit
}
