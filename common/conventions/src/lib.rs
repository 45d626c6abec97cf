//! What proxies, the metadata group and imports agree on, besides their messages: the slot of a
//! key, the keys that are reserved on servers, the fence there, ids of groups and tokens of
//! proxies, how proxies name their connections to servers, the classes of their errors and of
//! the servers', the claims of held writes, how INFO is read, where a function library has its own
//! code, and how messages write numbers and commands.

pub mod connection;
pub mod copies;
pub mod errors;
pub mod fence;
pub mod held_writes;
pub mod identity;
pub mod info;
pub mod library;
pub mod reserved;
pub mod server_errors;
pub mod shell;
pub mod slots;
pub mod text;
