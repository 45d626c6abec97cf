//! Sockets on one `io_uring`.
//!
//! All `unsafe` code of this crate is in this folder, including that of [`return_large_buffers`].
//! The rest of the crate uses [`Ring`], which owns the sockets and every buffer that the kernel may
//! read or write. No use of it can make the kernel touch freed memory. It knows nothing about
//! Redis.
//!
//! Why a separate ring inside a glommio executor: glommio's sockets poll for readiness, and then
//! make one system call per read and write. Here one `io_uring_enter` per turn submits every send
//! and collects every completion.

#![allow(unsafe_code, reason = "the one place that talks to the kernel about memory")]

mod allocator;
mod buffers;
mod options;
mod probe;
mod ring;

pub use allocator::return_large_buffers;
pub(super) use buffers::receive_into;
pub(crate) use options::is_unacknowledged;
pub(super) use options::{peek_at, set_low_water};
pub use probe::probe;
pub use ring::{Ring, RingConfig};

use crate::engine::Segment;
use std::ops::Deref;

/// Bytes that keep their address while they are owned, even if the owner is moved.
///
/// # Safety
/// `deref` must give the same address and length until the value is dropped, and nothing may write
/// to those bytes meanwhile.
pub unsafe trait StableBytes: Deref<Target = [u8]> {}

// SAFETY: both variants hold their bytes on the heap. The owned one is not changed through a shared
// reference. The shared one has no interior mutability, and cannot be borrowed mutably while it is
// shared.
unsafe impl StableBytes for Segment {}
