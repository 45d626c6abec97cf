//! What happens to a transaction whose keys are on several servers.

/// What happens to a transaction whose keys are on several servers.
#[derive(Debug, Clone, Copy, PartialEq, Eq, Default)]
pub enum Transactions {
    /// Each server runs its part as a separate transaction.
    #[default]
    Split,
    /// The transaction is refused.
    Strict,
}

codis_service::choices! {
    Transactions { Split = "split", Strict = "strict" }
    needs: "\"split\" or \"strict\"",
    unknown: |text| format!("\"{text}\" is neither \"split\" nor \"strict\""),
}
