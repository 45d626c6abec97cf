//! A setting that is "on" or "off".

/// Whether something is done.
#[derive(Debug, Clone, Copy, PartialEq, Eq, Default)]
pub enum Switch {
    /// It is not done.
    #[default]
    Off,
    /// It is done.
    On,
}

impl Switch {
    /// Whether it is [`Switch::On`].
    #[must_use]
    pub fn is_on(self) -> bool {
        self == Self::On
    }
}

codis_service::choices! {
    Switch { Off = "off", On = "on" }
    needs: "\"on\" or \"off\"",
    unknown: |text| format!("\"{text}\" is neither \"on\" nor \"off\""),
}
