//! `codis-proto`: the messages and services of the metadata group, generated from the .proto files
//! in this crate. They only hold data; the rules are in the crates that use them.
//!
//! Maps are `BTreeMap`s, so that equal messages have the same encoding.

/// Every .proto file as an encoded `FileDescriptorSet`, for server reflection.
pub const DESCRIPTORS: &[u8] = include_bytes!("generated/descriptors.bin");

/// The metadata key in the status that ends a proxy's stream when another process has registered
/// with its token.
pub const TOKEN_TAKEN_KEY: &str = "codis-token-taken";

/// The metadata key of the status that ends a proxy's stream because an operator has removed the
/// proxy. It must not register again by itself.
pub const REMOVED_KEY: &str = "codis-removed";

macro_rules! packages {
    ($( $(#[$doc:meta])* $name:ident $package:literal; )+) => { $(
        $(#[$doc])*
        pub mod $name {
            /// Version 1 of the package.
            pub mod v1 {
                #![allow(
                    missing_docs,
                    unused_qualifications,
                    clippy::all,
                    clippy::allow_attributes_without_reason,
                    reason = "generated; the .proto files explain the fields"
                )]
                include!(concat!("generated/", $package, ".rs"));
            }
        }
    )+ };
}

packages! {
    /// Package `codis.meta.v1`: the replicated state of the metadata group, the commands that
    /// change it, and the topology that proxies follow.
    meta "codis.meta.v1";
    /// Package `codis.link.v1`: the stream between a proxy and the group.
    link "codis.link.v1";
    /// Package `codis.member.v1`: the service that members offer each other.
    member "codis.member.v1";
    /// Package `codis.standby.v1`: the link between a primary and its standby.
    standby "codis.standby.v1";
    /// Package `codis.admin.v1`: the operator's calls.
    admin "codis.admin.v1";
    /// Package `codis.problem.v1`: what operators are told, as codes with arguments.
    problem "codis.problem.v1";
}

impl admin::v1::ChangeRequest {
    /// A request to make this change.
    #[must_use]
    pub fn new(call: Option<admin::v1::Call>, change: meta::v1::command::Change) -> Self {
        let command = meta::v1::Command { change: Some(change), ..Default::default() };
        Self { call, command: Some(command), force: false }
    }
}
