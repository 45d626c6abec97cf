//! Gives a test its own network and mounts.

use std::path::Path;
use std::process::{Command, Stdio};

/// The environment variable with the path of a file. The test in the sandbox creates the file to
/// show that it ran.
const MARK: &str = "CODIS_TESTBED_SANDBOX";

/// Whether a test runs with its own network and mounts.
///
/// Inside a sandbox, interfaces, addresses and mounts belong only to the test, and can be broken at
/// will. The kernel removes all of them when the last process in the sandbox has ended, for any
/// reason.
#[derive(Debug, Clone, PartialEq, Eq)]
pub enum Sandbox {
    /// This process is in the sandbox.
    Entered,
    /// The test has run in a sandbox, in another process, and passed.
    Ran,
    /// This machine does not allow a sandbox, for this reason.
    Forbidden(String),
}

impl Sandbox {
    /// Runs the test named `test` (with its modules, as for `--exact`) of this program again in a
    /// sandbox, or detects that this is that run.
    ///
    /// # Panics
    /// The test fails in the sandbox, or this program has no such test.
    #[must_use]
    pub fn enter(test: &str) -> Self {
        if let Some(mark) = std::env::var_os(MARK) {
            std::fs::write(mark, "entered").expect("the mark can be written");
            ip("link set lo up");
            return Self::Entered;
        }
        match allowed_flags() {
            Ok(flags) => run_again(flags, test),
            Err(reason) => {
                crate::not_tested(&format!("faults of networks and disks, because {reason}"));
                return Self::Forbidden(reason);
            }
        }
        Self::Ran
    }

    /// Checks that this machine allows a sandbox.
    ///
    /// # Errors
    /// The reason why it does not, and what to do.
    pub fn check() -> Result<(), String> {
        allowed_flags().map(drop)
    }

    /// The command that runs `program` in a new sandbox, whose loopback interface is down.
    ///
    /// # Errors
    /// The reason why this machine does not allow a sandbox.
    pub fn command(program: &Path) -> Result<Command, String> {
        allowed_flags().map(|flags| unshare(flags, program))
    }
}

/// The flags with which `unshare` can create a sandbox here: as root, or as a normal user if the
/// kernel allows user namespaces.
fn allowed_flags() -> Result<&'static [&'static str], String> {
    const WAYS: [&[&str]; 2] = [&["--net", "--mount"], &["--map-root-user", "--net", "--mount"]];
    let mut reason = String::new();
    for flags in WAYS {
        let tried =
            Command::new("unshare").args(flags).args(["ip", "link", "set", "lo", "up"]).output();
        match tried {
            Ok(output) if output.status.success() => return Ok(flags),
            Ok(output) => reason = String::from_utf8_lossy(&output.stderr).trim().to_owned(),
            Err(error) => reason = format!("unshare cannot be run: {error}"),
        }
    }
    Err(format!(
        "this user may not create a network namespace ({reason}); run it as root, or allow that \
         with the sysctls kernel.unprivileged_userns_clone and user.max_user_namespaces"
    ))
}

fn unshare(flags: &[&str], program: &Path) -> Command {
    let mut command = Command::new("unshare");
    // Run setpriv last, because the kernel resets the parent-death signal when a process changes
    // its user.
    command.args(flags).args(["setpriv", "--pdeathsig", "KILL", "--"]).arg(program);
    command
}

fn run_again(flags: &[&str], test: &str) {
    let folder = tempfile::TempDir::new().expect("a temporary folder can be made");
    let mark = folder.path().join("mark");
    let status = unshare(flags, &std::env::current_exe().expect("this program has a path"))
        .args(["--exact", test, "--include-ignored", "--nocapture"])
        .env(MARK, &mark)
        .stdin(Stdio::null())
        .status()
        .unwrap_or_else(|error| panic!("cannot run unshare: {error}"));
    assert!(status.success(), "{test} failed in its sandbox ({status}); its output is above");
    assert!(mark.exists(), "this program has no test named {test}");
}

/// Runs `ip` with arguments separated by spaces.
///
/// # Panics
/// The command fails.
pub(crate) fn ip(args: &str) {
    run(Command::new("ip").args(args.split(' ')));
}

/// Runs a command and waits for it to end.
///
/// # Panics
/// The command fails. The message has its output.
pub(crate) fn run(command: &mut Command) {
    let output = command.output().unwrap_or_else(|error| panic!("cannot run {command:?}: {error}"));
    let said = String::from_utf8_lossy(&output.stderr);
    assert!(output.status.success(), "{command:?} failed ({}): {said}", output.status);
}

/// A small file system that can be filled and emptied. It needs a [`Sandbox`], and disappears with
/// it.
#[derive(Debug)]
pub struct SmallDisk {
    folder: tempfile::TempDir,
}

impl SmallDisk {
    /// Creates a disk with a size of `megabytes`.
    ///
    /// # Panics
    /// Outside of a sandbox.
    #[must_use]
    pub fn new(megabytes: u32) -> Self {
        let folder =
            tempfile::TempDir::with_prefix("codis-disk-").expect("a temporary folder can be made");
        let size = format!("size={megabytes}m");
        run(Command::new("mount").args(["-t", "tmpfs", "-o", &size, "codis"]).arg(folder.path()));
        Self { folder }
    }

    /// The mount point.
    #[must_use]
    pub fn path(&self) -> &Path {
        self.folder.path()
    }

    /// Fills the remaining space.
    pub fn fill(&self) {
        let mut file = std::fs::File::create(self.filler()).expect("an empty file takes no space");
        let zeros = std::io::repeat(0);
        // This ends with an error when no space is left.
        let filled = std::io::copy(&mut std::io::Read::take(zeros, 1 << 40), &mut file);
        assert!(filled.is_err(), "a disk of less than a terabyte is full at some time");
    }

    /// Frees the space that [`SmallDisk::fill`] used.
    pub fn empty(&self) {
        // An error means that the disk was not filled.
        let _ = std::fs::remove_file(self.filler());
    }

    fn filler(&self) -> std::path::PathBuf {
        self.path().join("filler")
    }
}

impl Drop for SmallDisk {
    fn drop(&mut self) {
        // A lazy unmount: a process that is about to end may still have files open. The end of the
        // sandbox removes the rest.
        let _ = Command::new("umount").arg("--lazy").arg(self.folder.path()).status();
    }
}

#[cfg(test)]
mod tests {
    use super::{Sandbox, SmallDisk};
    use std::io::ErrorKind;

    #[test]
    fn a_small_disk_is_full_until_it_is_emptied() {
        let name = "sandbox::tests::a_small_disk_is_full_until_it_is_emptied";
        if Sandbox::enter(name) != Sandbox::Entered {
            return;
        }
        let disk = SmallDisk::new(1);
        let file = disk.path().join("file");
        disk.fill();
        let refused = std::fs::write(&file, [1; 4096]).expect_err("there is no space");
        assert_eq!(refused.kind(), ErrorKind::StorageFull);
        disk.empty();
        std::fs::write(&file, [1; 4096]).expect("there is space");
    }
}
