//! The programs that a cluster runs.

use super::ClusterError;
use std::path::{Path, PathBuf};

/// The paths of the programs.
#[derive(Debug, Clone)]
pub struct Programs {
    /// codis-proxy.
    pub proxy: PathBuf,
    /// codis-meta.
    pub meta: PathBuf,
    /// codis-admin.
    pub admin: PathBuf,
    /// redis-server. A name without a folder is looked up in PATH.
    pub redis_server: PathBuf,
}

impl Programs {
    /// Codis's programs in `folder`, by default the folder of this program.
    #[must_use]
    pub fn in_folder(folder: Option<&Path>) -> Self {
        let own = std::env::current_exe().ok();
        let folder = folder.or_else(|| own.as_deref()?.parent()).unwrap_or(Path::new("."));
        Self {
            proxy: folder.join("codis-proxy"),
            meta: folder.join("codis-meta"),
            admin: folder.join("codis-admin"),
            redis_server: PathBuf::from("redis-server"),
        }
    }

    /// Checks that the programs of a cluster with this many members of its own exist.
    pub(super) fn check(&self, members: usize) -> Result<(), ClusterError> {
        let meta = (members > 0).then_some(&self.meta);
        for program in [&self.proxy, &self.admin].into_iter().chain(meta) {
            if !program.is_file() {
                return Err(ClusterError(format!(
                    "{} is missing: build it with `cargo build --workspace --bins`, or name its \
                     folder with --bin-dir",
                    program.display()
                )));
            }
        }
        for program in [&self.redis_server, Path::new("setpriv"), Path::new("setsid")] {
            if !is_found(program) {
                return Err(ClusterError(format!(
                    "{} is not installed (or not in PATH)",
                    program.display()
                )));
            }
        }
        Ok(())
    }
}

fn is_found(program: &Path) -> bool {
    if program.components().count() > 1 {
        return program.is_file();
    }
    let path = std::env::var_os("PATH").unwrap_or_default();
    std::env::split_paths(&path).any(|folder| folder.join(program).is_file())
}
