//! A list of keys in a temporary file, so that its length does not matter for the memory.

use crate::expiry::hash;
use crate::{ImportError, Result};
use std::collections::HashSet;
use std::fs::File;
use std::io::{self, BufRead as _, BufReader, BufWriter, Read as _, Seek as _, Write as _};
use std::path::{Path, PathBuf};

/// How many of the latest keys are recognized, and not added again.
const RECENT_MAX: usize = 100_000;
/// How many keys are returned together.
const BATCH_KEYS: usize = 1000;

/// The database and the length before each key.
const HEAD_BYTES: usize = 16;

/// See the module documentation. A key may occur several times.
#[derive(Debug)]
pub(crate) struct KeyLog {
    folder: PathBuf,
    file: Option<BufWriter<File>>,
    recent: HashSet<u64>,
}

impl KeyLog {
    pub(crate) fn new(folder: &Path) -> Self {
        Self { folder: folder.to_owned(), file: None, recent: HashSet::new() }
    }

    /// A list that outlives the process. `continues` keeps the keys that it has.
    pub(crate) fn at(path: &Path, continues: bool) -> Result<Self> {
        let folder = path.parent().unwrap_or(path).to_owned();
        let open = || {
            let mut file = codis_service::private_file::options()
                .read(true)
                .write(true)
                .create(!continues)
                .truncate(!continues)
                .open(path)?;
            let reader = Some(BufReader::new(file.try_clone()?));
            let (mut keys, mut end) =
                (Keys { folder: folder.clone(), file: reader, next: None }, 0);
            loop {
                match keys.read() {
                    Ok(Some((_, key))) => end += (HEAD_BYTES + key.len()) as u64,
                    // The process may have been killed while it wrote the last key.
                    Err(error) if error.kind() != io::ErrorKind::UnexpectedEof => {
                        return Err(error);
                    }
                    _ => break,
                }
            }
            file.set_len(end)?;
            file.seek(io::SeekFrom::End(0)).map(|_| BufWriter::new(file))
        };
        let file = open().map_err(|error| ImportError::state(path, error))?;
        Ok(Self { folder, file: Some(file), recent: HashSet::new() })
    }

    pub(crate) fn flush(&mut self) -> Result<()> {
        let flushed = self.file.as_mut().map_or(Ok(()), BufWriter::flush);
        flushed.map_err(|error| ImportError::no_room(&self.folder, &error))
    }

    /// The keys so far. Later ones are added behind the last that is read, so read all of them.
    pub(crate) fn keys(&mut self) -> Result<Keys> {
        self.flush()?;
        let copy =
            self.file.as_ref().map(|it| it.get_ref().try_clone().map(BufWriter::new)).transpose();
        let file = copy.map_err(|error| ImportError::no_room(&self.folder, &error))?;
        Self { file, ..Self::new(&self.folder) }.into_keys()
    }

    pub(crate) fn is_empty(&self) -> bool {
        self.file.is_none()
    }

    pub(crate) fn add(&mut self, database: u64, key: &[u8]) -> Result<()> {
        if self.recent.len() == RECENT_MAX {
            self.recent.clear();
        }
        if !self.recent.insert(hash((database, key))) {
            return Ok(());
        }
        let mut write = || {
            let file = match &mut self.file {
                Some(file) => file,
                none => none.insert(BufWriter::new(tempfile::tempfile_in(&self.folder)?)),
            };
            let head = [database.to_le_bytes(), (key.len() as u64).to_le_bytes()];
            file.write_all(head.as_flattened()).and_then(|()| file.write_all(key))
        };
        write().map_err(|error| ImportError::no_room(&self.folder, &error))
    }

    /// Ends the list, to read it.
    pub(crate) fn into_keys(self) -> Result<Keys> {
        let rewound = self.file.map(|file| {
            let mut file = file.into_inner()?;
            file.rewind().map(|()| BufReader::new(file))
        });
        let file =
            rewound.transpose().map_err(|error| ImportError::no_room(&self.folder, &error))?;
        Ok(Keys { folder: self.folder, file, next: None })
    }
}

/// A database, and keys in it.
type Batch = (u64, Vec<Vec<u8>>);

/// The keys of a [`KeyLog`].
#[derive(Debug)]
pub(crate) struct Keys {
    folder: PathBuf,
    file: Option<BufReader<File>>,
    next: Option<(u64, Vec<u8>)>,
}

impl Keys {
    /// The next keys; `None` at the end.
    pub(crate) fn batch(&mut self) -> Result<Option<Batch>> {
        self.read_batch().map_err(|error| ImportError::no_room(&self.folder, &error))
    }

    fn read_batch(&mut self) -> io::Result<Option<Batch>> {
        let first = self.next.take().map_or_else(|| self.read(), |next| Ok(Some(next)))?;
        let Some((database, key)) = first else { return Ok(None) };
        let mut keys = vec![key];
        loop {
            self.next = self.read()?;
            match self.next.take_if(|(of, _)| *of == database && keys.len() < BATCH_KEYS) {
                Some((_, key)) => keys.push(key),
                None => return Ok(Some((database, keys))),
            }
        }
    }

    fn read(&mut self) -> io::Result<Option<(u64, Vec<u8>)>> {
        let Some(file) = &mut self.file else { return Ok(None) };
        if file.fill_buf()?.is_empty() {
            return Ok(None);
        }
        let mut head = [[0; 8]; 2];
        file.read_exact(head.as_flattened_mut())?;
        let [database, length] = head.map(u64::from_le_bytes);
        let mut key = Vec::new();
        match file.take(length).read_to_end(&mut key)? as u64 == length {
            true => Ok(Some((database, key))),
            false => Err(io::ErrorKind::UnexpectedEof.into()),
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn keys_come_back_in_batches_of_one_database() {
        let mut log = KeyLog::new(&std::env::temp_dir());
        for (database, key) in [(0, "a"), (0, ""), (0, "a"), (3, "a"), (0, "b")] {
            log.add(database, key.as_bytes()).expect("there is room");
        }
        let mut keys = log.into_keys().expect("there is room");
        let batches: Vec<Batch> = std::iter::from_fn(|| keys.batch().expect("readable")).collect();
        let [a, b] = [b"a", b"b"].map(|key| key.to_vec());
        assert_eq!(batches, [(0, vec![a.clone(), Vec::new()]), (3, vec![a]), (0, vec![b])]);
    }
}
