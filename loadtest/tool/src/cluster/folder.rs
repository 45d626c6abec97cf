//! The folder of a cluster. It is removed when its owner ends.

use super::ClusterError;
use codis_testbed::Site;
use std::path::{Path, PathBuf};
use std::process::{Child, Command, Stdio};

/// Waits on a pipe whose other end only the owner holds. The pipe closes when the owner is gone,
/// even after SIGKILL. Dying processes may still create files, so the removal is repeated.
const GUARD: &str = "trap '' INT TERM HUP; cat >/dev/null; \
    for i in 1 2 3 4 5 6 7 8 9 10; do rm -rf -- \"$0\" && exit; sleep 0.2; done";

/// A folder that is removed when this value is dropped, or when the process ends in any other way.
#[derive(Debug)]
pub struct Folder {
    path: PathBuf,
    guard: Option<Child>,
}

impl Folder {
    /// Creates a folder at `path`, or a temporary one. With `keep`, it is not removed.
    pub(super) fn make(path: Option<&Path>, keep: bool) -> Result<Self, ClusterError> {
        let path = match path {
            None => tempfile::Builder::new()
                .prefix("codis-cluster-")
                .tempdir()
                .map_err(ClusterError::file("cannot make a folder in", &std::env::temp_dir()))?
                .keep(),
            Some(path) => {
                make_empty(path)?;
                path.canonicalize().map_err(ClusterError::file("cannot use", path))?
            }
        };
        let guard = if keep { None } else { Some(guard(&path)?) };
        Ok(Self { path, guard })
    }

    /// The path of the folder.
    #[must_use]
    pub fn path(&self) -> &Path {
        &self.path
    }

    /// The site of a process that has its files in `subfolder`.
    pub(super) fn site(&self, name: String, subfolder: &str) -> Site {
        Site { name, folder: Some(self.path.join(subfolder)), host: None }
    }
}

impl Drop for Folder {
    fn drop(&mut self) {
        if let Some(mut guard) = self.guard.take() {
            // The guard removes the rest when its input is closed.
            let _ = std::fs::remove_dir_all(&self.path);
            drop(guard.stdin.take());
            let _ = guard.wait();
        }
    }
}

fn make_empty(path: &Path) -> Result<(), ClusterError> {
    std::fs::create_dir_all(path).map_err(ClusterError::file("cannot make", path))?;
    let mut entries = std::fs::read_dir(path).map_err(ClusterError::file("cannot read", path))?;
    let full = format!("{} is not empty: give an empty or a new folder", path.display());
    if entries.next().is_some() { Err(ClusterError(full)) } else { Ok(()) }
}

/// Starts the guard in its own session, so that it survives signals to the owner's process group.
fn guard(path: &Path) -> Result<Child, ClusterError> {
    let mut command = Command::new("setsid");
    command.args(["sh", "-c", GUARD]).arg(path);
    command.stdin(Stdio::piped()).stdout(Stdio::null()).stderr(Stdio::null());
    command.spawn().map_err(ClusterError::file("cannot start the guard (setsid, sh) of", path))
}

#[cfg(test)]
mod tests {
    use super::Folder;

    #[test]
    fn a_folder_is_removed_with_its_owner_unless_it_is_kept() {
        let outer = tempfile::tempdir().expect("a temporary folder can be made");
        let (gone, kept) = (outer.path().join("gone"), outer.path().join("kept"));
        for (path, keep) in [(&gone, false), (&kept, true)] {
            let folder = Folder::make(Some(path), keep).expect("it can be made");
            folder.site("server".to_owned(), "within").prepare().expect("it can be made");
        }
        assert!(!gone.exists() && kept.join("within").exists());
        let refused = Folder::make(Some(&kept), false).expect_err("there is something in it");
        assert!(
            refused.0.ends_with("kept is not empty: give an empty or a new folder"),
            "{refused}"
        );
    }
}
