//! Who may change the product through the HTTP interface of Codis's dashboard.

use codis_service::config::{Setting, Written, take_text};
use std::fmt;
use std::str::FromStr;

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

impl HttpCompat {
    const NAMES: [(&'static str, Self); 4] =
        [("", Self::Auto), ("open", Self::Open), ("password", Self::Password), ("off", Self::Off)];
}

impl Setting for HttpCompat {
    fn take(&mut self, given: &Written) -> Result<(), String> {
        take_text(self, given, "\"open\", \"password\" or \"off\"", false)
    }

    fn written(&self) -> Written {
        Written::Text(self.to_string())
    }
}

impl fmt::Display for HttpCompat {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        let named = Self::NAMES.iter().find(|(_, one)| one == self);
        f.write_str(named.expect("each has a name").0)
    }
}

impl FromStr for HttpCompat {
    type Err = String;

    fn from_str(text: &str) -> Result<Self, String> {
        let named = Self::NAMES.iter().find(|(name, _)| *name == text);
        named.map(|&(_, one)| one).ok_or_else(|| {
            format!(
                "\"{text}\" is not one of \"open\", \"password\", \"off\"; empty for the default"
            )
        })
    }
}
