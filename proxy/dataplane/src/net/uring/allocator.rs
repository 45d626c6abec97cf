//! Controls how the C library's allocator treats large buffers.

/// Freed buffers of at least this size, in bytes, are returned to the system. This is glibc's
/// initial value.
const RETURNED_BYTES_MIN: libc::c_int = 128 * 1024;

/// Makes the allocator return large buffers to the system as soon as they are freed. This applies
/// for the life of the process.
///
/// By default glibc raises this threshold each time a larger buffer is freed, up to 32 MB. Buffers
/// of many replies are then allocated between small, long-lived allocations, and their memory is
/// never returned.
pub fn return_large_buffers() {
    #[cfg(target_env = "gnu")]
    // SAFETY: it only sets a parameter of the allocator, and has no other precondition.
    let taken = unsafe { libc::mallopt(libc::M_MMAP_THRESHOLD, RETURNED_BYTES_MIN) };
    #[cfg(target_env = "gnu")]
    debug_assert_eq!(taken, 1, "the allocator refuses the size that it begins with");
}
