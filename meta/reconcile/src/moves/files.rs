//! Limits the connections for copies, so that the process can still open files for everything else.
//!
//! Each source has a connection to each of its targets. When placement rules change, nearly every
//! group may be both.

use std::sync::Arc;

use rustix::process::{Resource, getrlimit};

use codis_problems::reason;

use super::trouble::Trouble;

/// Copies leave one in so many files to the rest of the process.
const SPARED: u64 = 8;

/// Counts the connections.
#[derive(Debug, Default)]
pub(super) struct Files(Arc<()>);

/// Permission for a connection. It counts until it is dropped.
#[derive(Debug)]
pub(super) struct File {
    _counted: Arc<()>,
}

impl Files {
    /// Counts one more connection. Fails if there are too many.
    pub(super) fn take(&self) -> Result<File, Trouble> {
        self.take_of(getrlimit(Resource::Nofile).current)
    }

    /// The same with this limit on open files, if there is any.
    fn take_of(&self, limit: Option<u64>) -> Result<File, Trouble> {
        let taken = Arc::strong_count(&self.0) as u64 - 1;
        match limit.map(|limit| (limit, limit - limit / SPARED)) {
            Some((limit, most)) if taken >= most => {
                Err(Trouble::Restart(reason!(TooManyConnections { count: most, limit })))
            }
            _ => Ok(File { _counted: Arc::clone(&self.0) }),
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn copies_leave_some_open_files_to_the_rest_of_the_process() {
        let files = Files::default();
        let mut taken: Vec<File> = (0..14).filter_map(|_| files.take_of(Some(16)).ok()).collect();
        assert_eq!(taken.len(), 14);
        let refused = files.take_of(Some(16)).expect_err("two are spared");
        assert!(refused.to_string().contains("LimitNOFILE"), "{refused}");
        taken.pop();
        assert!(files.take_of(Some(16)).is_ok());
        assert!(files.take_of(None).is_ok());
    }
}
