//! A wall clock for single processes, by libfaketime. The machine's clock stays as it is.

use crate::sandbox::run;
use std::path::{Path, PathBuf};
use std::process::Command;
use tempfile::TempDir;

/// It is off by a number of seconds, which can change while its processes run.
#[derive(Debug)]
pub struct FakeClock {
    library: PathBuf,
    folder: TempDir,
}

impl FakeClock {
    /// A clock that is right so far.
    ///
    /// # Errors
    /// The library is not installed.
    pub fn new() -> Result<Self, String> {
        let folders = std::fs::read_dir("/usr/lib").into_iter().flatten().flatten();
        let mut places = folders.map(|it| it.path().join("faketime/libfaketimeMT.so.1"));
        let library = places.find(|it| it.exists()).ok_or("libfaketime is not installed")?;
        let folder = TempDir::with_prefix("codis-clock-").map_err(|error| error.to_string())?;
        let clock = Self { library, folder };
        clock.set(0);
        Ok(clock)
    }

    /// Gives a [`Sandbox`](crate::Sandbox) its own shared memory. A process that is killed leaves
    /// the library's files there, with which a later one with its id would not start.
    pub fn prepare_sandbox() {
        run(Command::new("mount").args(["-t", "tmpfs", "codis", "/dev/shm"]));
    }

    /// Puts it ahead by this much. Processes notice that within about a second.
    ///
    /// # Panics
    /// Its file cannot be written.
    pub fn set(&self, seconds: i64) {
        let [new, file] = ["new", "offset"].map(|name| self.folder.path().join(name));
        let written = std::fs::write(&new, format!("{seconds:+}\n"));
        written.and_then(|()| std::fs::rename(new, file)).expect("its folder can be written");
    }

    /// A script that runs a program with this clock.
    ///
    /// # Panics
    /// The disk is full.
    #[must_use]
    pub fn wrap(&self, program: &Path) -> PathBuf {
        // See `prepare_sandbox`.
        let clean = r#"sh -c 'rm -f /dev/shm/*faketime_s??_$$; exec "$@"' sh"#;
        let prefix = format!("{clean} {}", self.prefix().join(" "));
        crate::process::wrapper(self.folder.path(), &prefix, program)
    }

    /// The words before a program that is to see it.
    pub(crate) fn prefix(&self) -> Vec<String> {
        let fixed = "FAKETIME_CACHE_DURATION=1 DONT_FAKE_MONOTONIC=1 NO_FAKE_STAT=1";
        let mut words = vec!["env".to_owned(), format!("LD_PRELOAD={}", self.library.display())];
        words.push(format!("FAKETIME_TIMESTAMP_FILE={}/offset", self.folder.path().display()));
        words.extend(fixed.split(' ').map(str::to_owned));
        words
    }
}
