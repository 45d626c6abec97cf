//! Who may change the product through the HTTP interface of Codis's dashboard.

/// Who may change the product through the HTTP interface of Codis's dashboard.
#[derive(Debug, Clone, Copy, PartialEq, Eq, Default)]
pub enum HttpCompat {
    /// `Password` if there is a `product_auth`, else `Open`.
    #[default]
    Auto,
    /// Anyone who can reach the port, as with Codis.
    Open,
    /// Anyone who knows the `product_auth`.
    Password,
    /// Nobody: the interface is not served.
    Off,
}

codis_service::choices! {
    HttpCompat { Auto = "", Open = "open", Password = "password", Off = "off" }
    needs: "\"open\", \"password\" or \"off\"",
    unknown: |text| format!(
        "\"{text}\" is not one of \"open\", \"password\", \"off\"; empty for the default"
    ),
}
