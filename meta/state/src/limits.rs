//! The upper limits of the state. Even with all of them reached, a snapshot easily fits in memory.
//! Real products stay far below them.

pub use codis_conventions::identity::GROUP_ID_MAX;
pub use codis_conventions::slots::SLOT_COUNT;

/// Servers in one group, including the master.
pub const GROUP_SERVERS_MAX: usize = 64;
/// Replicas that a write may have to wait for.
pub const WRITE_ACKS_MAX: u32 = 16;
/// Proxies, including those that are leaving.
pub const PROXIES_MAX: usize = 10_000;
/// Members that have ever started.
pub const MEMBERS_SEEN_MAX: usize = 1024;
/// Servers in the pool, and in one declaration.
pub const SPARES_MAX: usize = 4096;
/// Sentinels.
pub const SENTINELS_MAX: usize = 64;
/// Users.
pub const USERS_MAX: usize = 4096;
/// Passwords of one user.
pub const PASSWORDS_MAX: usize = 16;
/// Rules of one user.
pub const RULES_MAX: usize = 1024;
/// Size of one user, in bytes.
pub const USER_BYTES_MAX: usize = 32 << 10;
/// Size of all users, in bytes. They are part of every whole topology.
pub const USERS_BYTES_MAX: usize = 2 << 20;
/// Length of an address, in bytes.
pub const ADDRESS_BYTES_MAX: usize = 256;
/// Length of a product's name, a token or a data center, in bytes.
pub const NAME_BYTES_MAX: usize = 128;
/// Length of a text that a proxy reports about itself, and of a setting, in bytes.
pub const TEXT_BYTES_MAX: usize = 512;
/// Size of a stored reason, in bytes.
pub const REASON_BYTES_MAX: usize = 1536;
/// Length of an argument of a reason, and of a failure that is only a text, in bytes.
pub const REASON_VALUE_BYTES_MAX: usize = 512;
/// How deeply reasons are nested. A protobuf decoder refuses messages that are too deep.
pub const REASON_DEPTH_MAX: usize = 8;
/// Remembered requests.
pub const REMEMBERED_MAX: usize = 8192;
/// Size of a command, in bytes. The largest one carries a backup.
pub const COMMAND_BYTES_MAX: usize = 8 << 20;
