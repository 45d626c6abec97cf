//! The keys of a database that the file flushes later, after MOVE or COPY has saved some of them.
//!
//! They are written under other names, so that they meet neither the target's own keys nor later
//! ones of the file. They are deleted at the end.

use super::keys::Use;
use super::records::Content;
use crate::expiry::now_ms;
use crate::key_log::KeyLog;
use crate::lane::Lane;
use crate::wire::is_any;
use crate::{ImportError, Result};
use codis_replication::replay::Words;
use std::path::Path;

/// The database of the target that has them.
pub(super) const DATABASE: u64 = 0;

/// See the module documentation.
#[derive(Debug)]
pub(super) struct Scratch {
    /// Tells them from those of an import that was killed.
    began_ms: u64,
    written: KeyLog,
}

impl Scratch {
    pub(super) fn new(folder: &Path) -> Self {
        Self { began_ms: now_ms(), written: KeyLog::new(folder) }
    }

    /// The name of a key in the target.
    pub(super) fn name(&mut self, (database, since): Content, key: &[u8]) -> Result<Vec<u8>> {
        let name = [format!("codis-import:{}:{database}:{since}:", self.began_ms).as_bytes(), key]
            .concat();
        self.written.add(DATABASE, &name).map(|()| name)
    }

    /// The names of those keys of a command that have another one in the target.
    pub(super) fn names(&mut self, keys: &[Use<'_>]) -> Result<Vec<Option<Vec<u8>>>> {
        keys.iter()
            .map(|it| it.scratch.map(|content| self.name(content, it.key)).transpose())
            .collect()
    }

    pub(super) async fn delete(self, lane: &mut Lane) -> Result<()> {
        let mut written = self.written.into_keys()?;
        while let Some((database, keys)) = written.batch()? {
            let unlink: Vec<&[u8]> =
                [&b"UNLINK"[..]].into_iter().chain(keys.iter().map(Vec::as_slice)).collect();
            ImportError::of_target(lane.call(database, &unlink).await?)?;
        }
        Ok(())
    }
}

/// Gives the keys of a command these `names`.
pub(super) fn rename<'a>(
    words: &mut Words<'a>,
    keys: &mut [Use<'a>],
    names: &'a [Option<Vec<u8>>],
) {
    // The target reports the keys of these commands without their positions.
    let is_by_name = is_any(words[0], &["ZUNIONSTORE", "ZINTERSTORE", "ZDIFFSTORE", "SORT"]);
    for (used, name) in keys.iter_mut().zip(names) {
        let Some(name) = name else { continue };
        let is_it =
            |word: &&mut &[u8]| std::ptr::eq(**word, used.key) || is_by_name && **word == used.key;
        words[1..].iter_mut().filter(is_it).for_each(|word| *word = name);
        (used.key, used.database) = (name, Some(DATABASE));
    }
}
