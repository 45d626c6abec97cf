//! What happens to a transaction whose keys are on several servers.

/// What happens to a transaction whose keys are on several servers.
#[derive(Debug, Clone, Copy, PartialEq, Eq, Default)]
pub enum Transactions {
    /// It is split if it only reads, or only sets, expires and deletes whole keys.
    #[default]
    Auto,
    /// Each server runs its part as a separate transaction.
    Split,
    /// The transaction is refused.
    Strict,
}

codis_service::choices! {
    Transactions { Auto = "auto", Split = "split", Strict = "strict" }
    needs: "\"auto\", \"split\" or \"strict\"",
    unknown: |text| format!("\"{text}\" is not \"auto\", \"split\" or \"strict\""),
}
