//! The flags of Codis's dashboard that have no effect here.

use codis_service::flags;

/// Flags of Codis's dashboard that have no meaning here. They are accepted with a warning, so that
/// existing scripts still work.
#[derive(Debug, Clone, clap::Args)]
pub(crate) struct Retired {
    #[arg(long, hide = true)]
    remove_lock: bool,
}

impl Retired {
    /// One sentence for each flag that was given.
    pub(crate) fn warnings(&self) -> Vec<String> {
        const LOCK: &str = "members leave no lock behind when they die";
        flags::warnings(&[("--remove-lock", self.remove_lock, LOCK)])
    }
}
