//! The flags of Codis's proxy that have no effect here.

use codis_service::flags;

/// Flags of Codis that do nothing here. They are accepted with a warning, so that existing scripts
/// work.
#[derive(Debug, Clone, clap::Args)]
pub(crate) struct Retired {
    #[arg(long, hide = true)]
    max_ncpu: Option<String>,
    #[arg(long, hide = true)]
    slots: Option<String>,
}

impl Retired {
    /// One sentence for each of these flags that was given.
    pub(crate) fn warnings(&self) -> Vec<String> {
        const NCPU: &str = "the number of shards is fixed at start; see --ncpu";
        flags::warnings(&[
            ("--max-ncpu", self.max_ncpu.is_some(), NCPU),
            ("--slots", self.slots.is_some(), "give the slots with --fillslots=FILE"),
        ])
    }
}
