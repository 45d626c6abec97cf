//! Buffers the data of a source until it can be written: first in memory, then in an unnamed
//! temporary file.
//!
//! A master buffers little for a replica that reads slowly (`client-output-buffer-limit`), and then
//! closes the link. So the link is always read, however slow the target is.

use crate::feed::FeedError;
use parking_lot::Mutex;
use rustix::fs::FallocateFlags;
use std::collections::VecDeque;
use std::fs::File;
use std::io;
use std::os::unix::fs::FileExt as _;
use std::path::PathBuf;
use tokio::sync::Notify;

/// How much is buffered in memory before the file is used.
const MEMORY_BYTES_MAX: usize = 64 << 20;
/// How much is read from the file at once.
const READ_BYTES: u64 = 1 << 20;

/// A queue of bytes with one writer and one reader.
#[derive(Debug)]
pub(crate) struct Spool {
    folder: PathBuf,
    memory_bytes_max: usize,
    state: Mutex<State>,
    data: Notify,
    room: Notify,
}

#[derive(Debug, Default)]
struct State {
    /// The data in memory is always older than that in the file.
    memory: VecDeque<Vec<u8>>,
    memory_bytes: usize,
    file: Option<File>,
    read_at: u64,
    write_at: u64,
    /// Why the file accepted no more data. Kept until the link ends, which may be due to that.
    refused: Option<String>,
    /// The writer has to wait for that reason.
    is_full: bool,
    closed: Option<FeedError>,
}

impl Spool {
    /// Creates a queue whose file will be in `folder`.
    pub(crate) fn new(folder: PathBuf) -> Self {
        Self::with_memory(folder, MEMORY_BYTES_MAX)
    }

    fn with_memory(folder: PathBuf, memory_bytes_max: usize) -> Self {
        Self {
            folder,
            memory_bytes_max,
            state: Mutex::default(),
            data: Notify::new(),
            room: Notify::new(),
        }
    }

    /// Appends data. It only waits if the disk is full too.
    pub(crate) async fn push(&self, mut bytes: Vec<u8>) {
        loop {
            match self.try_push(bytes) {
                None => return self.data.notify_one(),
                Some(back) => bytes = back,
            }
            self.room.notified().await;
        }
    }

    fn try_push(&self, bytes: Vec<u8>) -> Option<Vec<u8>> {
        let mut state = self.state.lock();
        state.is_full = false;
        let in_file = state.write_at > state.read_at;
        if !in_file && (state.memory_bytes < self.memory_bytes_max || state.memory.is_empty()) {
            state.memory_bytes += bytes.len();
            state.memory.push_back(bytes);
            return None;
        }
        match state.write(&self.folder, &bytes) {
            Ok(()) => None,
            Err(error) => {
                state.is_full = true;
                state.refused = Some(format!("{}: {error}", self.folder.display()));
                Some(bytes)
            }
        }
    }

    /// The reason why the link has ended, with what may have led to it.
    pub(crate) fn explained(&self, why: FeedError) -> FeedError {
        match self.state.lock().refused.take() {
            Some(refused) => FeedError::AfterFullDisk { ended: Box::new(why), refused },
            None => why,
        }
    }

    /// Ends the queue. `why` is the reason why no more data will come.
    pub(crate) fn close(&self, why: FeedError) {
        self.state.lock().closed = Some(why);
        self.data.notify_one();
    }

    /// Returns the next data, or at the end the reason why it ended. That is the last call.
    pub(crate) async fn pop(&self) -> Result<Vec<u8>, FeedError> {
        loop {
            let taken = self.state.lock().take();
            match taken {
                Ok(Some(bytes)) => {
                    self.room.notify_one();
                    return Ok(bytes);
                }
                Ok(None) => {}
                Err(error) => return Err(FeedError::Spool(error)),
            }
            if let Some(why) = self.state.lock().closed_and_empty() {
                return Err(why);
            }
            self.data.notified().await;
        }
    }

    /// How many bytes are waiting, and why the disk accepts no more of them, if so.
    pub(crate) fn waiting(&self) -> (u64, Option<String>) {
        let state = self.state.lock();
        let refused = state.refused.clone().filter(|_| state.is_full);
        (state.memory_bytes as u64 + state.write_at - state.read_at, refused)
    }
}

impl State {
    /// Writes to the page cache, which is as fast as a copy in memory.
    fn write(&mut self, folder: &PathBuf, bytes: &[u8]) -> io::Result<()> {
        let file = match &mut self.file {
            Some(file) => file,
            none => none.insert(tempfile::tempfile_in(folder)?),
        };
        file.write_all_at(bytes, self.write_at)?;
        self.write_at += bytes.len() as u64;
        Ok(())
    }

    fn take(&mut self) -> io::Result<Option<Vec<u8>>> {
        if let Some(mut bytes) = self.memory.pop_front() {
            // If the source sends small pieces, combine them, so that they become one request to
            // the target.
            let fits = |len: usize, next: &Vec<u8>| len + next.len() <= READ_BYTES as usize;
            while self.memory.front().is_some_and(|next| fits(bytes.len(), next)) {
                bytes.extend(self.memory.pop_front().unwrap_or_default());
            }
            self.memory_bytes -= bytes.len();
            return Ok(Some(bytes));
        }
        let len = READ_BYTES.min(self.write_at - self.read_at);
        let Some(file) = self.file.as_ref().filter(|_| len > 0) else {
            return Ok(None);
        };
        let mut bytes = vec![0; len as usize];
        file.read_exact_at(&mut bytes, self.read_at)?;
        // Release the disk space of data that was read. File systems without support for this
        // release it at the end.
        let hole = FallocateFlags::PUNCH_HOLE | FallocateFlags::KEEP_SIZE;
        let _ = rustix::fs::fallocate(file, hole, self.read_at, len);
        self.read_at += len;
        if self.read_at == self.write_at {
            file.set_len(0)?;
            (self.read_at, self.write_at) = (0, 0);
        }
        Ok(Some(bytes))
    }

    fn closed_and_empty(&mut self) -> Option<FeedError> {
        let is_empty = self.memory.is_empty() && self.read_at == self.write_at;
        self.closed.take_if(|_| is_empty)
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[tokio::test]
    async fn bytes_keep_their_order_whether_they_were_in_memory_or_in_the_file() {
        let spool = Spool::with_memory(std::env::temp_dir(), 100);
        let (mut put, mut got) = (0_u8, 0_u8);
        // The writer is ahead at first, and then the reader catches up, and so on.
        for (puts, gets) in [(30, 5), (10, 30), (50, 60), (3, 3)] {
            for _ in 0..puts {
                spool.push(vec![put; 10]).await;
                put = put.wrapping_add(1);
            }
            let mut bytes = Vec::new();
            while bytes.len() < gets * 10 && spool.waiting().0 > 0 {
                bytes.extend(spool.pop().await.expect("it is open"));
            }
            for ten in bytes.chunks(10) {
                assert_eq!(ten, [got; 10]);
                got = got.wrapping_add(1);
            }
        }
        spool.close(FeedError::Replaced);
        let end = loop {
            match spool.pop().await {
                Ok(bytes) => got = got.wrapping_add((bytes.len() / 10) as u8),
                Err(end) => break end,
            }
        };
        assert_eq!(got, put);
        assert!(matches!(end, FeedError::Replaced), "{end}");
    }

    #[tokio::test]
    async fn a_full_disk_makes_the_writer_wait() {
        let spool = std::sync::Arc::new(Spool::with_memory("/proc".into(), 10));
        spool.push(vec![1; 10]).await;
        let writer = tokio::spawn({
            let spool = spool.clone();
            async move { spool.push(vec![2; 10]).await }
        });
        tokio::task::yield_now().await;
        assert!(spool.waiting().1.expect("a reason").starts_with("/proc: "));
        assert_eq!(spool.pop().await.ok(), Some(vec![1; 10]));
        assert_eq!(spool.pop().await.ok(), Some(vec![2; 10]));
        writer.await.expect("it ended");
        assert_eq!(spool.waiting(), (0, None));
        let why = spool.explained(FeedError::Replaced).to_string();
        assert!(
            why.starts_with("a replica has replaced it, after its data could not wait in /proc: "),
            "{why}"
        );
        let later = spool.explained(FeedError::Replaced);
        assert!(matches!(later, FeedError::Replaced), "that was another link");
    }
}
