//! An operator edits the append-only file of a master, to undo a command.

use std::fs;
use std::path::PathBuf;

use codis_conventions::reserved::TICK_KEY;
use codis_testbed::{Redis, RedisOptions, Value, encode};

use super::failover_servers::{group, is_replaced, write};
use super::fixture::{Meta, missing, number_at, redis, until};
use crate::Reconciler;
use crate::redis::replaced_data::FOLDER;

const MISTAKE: [&str; 2] = ["DEL", "key:0"];

/// A group whose master has run [`MISTAKE`], and has been killed.
struct Case {
    meta: Meta,
    _drive: Reconciler,
    master: Redis,
    replica: Redis,
    keys: Vec<String>,
}

impl Case {
    /// Restarts the master with what `edit` makes of the commands before and after the mistake.
    async fn restarted(has_room: bool, edit: fn(&[u8], &[u8]) -> Vec<u8>) -> Case {
        let args = ["--appendonly", "yes"].map(str::to_owned).to_vec();
        let mut master = Redis::start_with(RedisOptions { args, ..RedisOptions::default() });
        let replica = redis();
        let (meta, _drive) = group(&master, &replica).await;
        if !has_room {
            fs::write(meta.folder.path().join(FOLDER), "no folder").expect("it can be written");
        }
        let keys = write(&master, &replica);
        assert_eq!(master.client().call(&MISTAKE).integer(), 1);
        let tick = number_at(&master, TICK_KEY);
        until("time has passed", async || number_at(&replica, TICK_KEY) > tick + 1).await;
        // Otherwise the server may delay its writes to the file.
        assert_eq!(master.client().run("CONFIG SET appendfsync always"), Value::ok());
        let folder = master.client().run("CONFIG GET dir");
        let Value::Array(folder) = folder else { panic!("{folder:?}") };
        let folder = PathBuf::from(folder[1].text());
        master.kill();

        let parts = fs::read_dir(folder.join("appendonlydir")).into_iter().flatten().flatten();
        let mut parts = parts.map(|entry| entry.path());
        let path = parts.find(|path| path.to_string_lossy().ends_with(".incr.aof"));
        let path = path.unwrap_or_else(|| folder.join("appendonly.aof"));
        let (all, mistake) = (fs::read(&path).expect("it can be read"), encode(&MISTAKE));
        let at = all.windows(mistake.len()).position(|it| it == mistake).expect("the file has it");
        fs::write(path, edit(&all[..at], &all[at + mistake.len()..])).expect("it can be written");
        let address = replica.address();
        until("it is replaced", async || meta.group_1().await.servers[0].address == address).await;
        master.restart();
        Case { meta, _drive, master, replica, keys }
    }

    async fn is_kept(&self, words: &str) {
        until(words, async || self.meta.group_1().await.servers[1].sync_failure.contains(words))
            .await;
        let old = self.meta.settled().await.servers.remove(1);
        assert!(old.deposed.is_some_and(|it| it.kept), "{}", old.sync_failure);
        assert_eq!(missing(&self.master, &self.keys), Vec::<String>::new());
    }
}

#[tokio::test(flavor = "multi_thread")]
async fn a_master_whose_file_is_cut_off_is_kept() {
    let case = Case::restarted(true, |before, _| before.to_vec()).await;
    case.is_kept("it is kept for 5 minutes").await;
}

#[tokio::test(flavor = "multi_thread")]
async fn a_file_that_looks_like_that_of_a_crash_is_saved_before_the_sync() {
    let case = Case::restarted(true, |before, after| [before, after].concat()).await;
    is_replaced(&case.meta, (&case.master, &case.replica), &case.keys[1..]).await;
    assert_eq!(missing(&case.master, &case.keys), ["key:0"]);
    let files = fs::read_dir(case.meta.folder.path().join(FOLDER)).expect("the folder is made");
    let files = Vec::from_iter(
        files.map(|entry| fs::read(entry.expect("it can be read").path()).expect("it can be read")),
    );
    assert_eq!(files.len(), 1);
    let mut reader = redis();
    reader.restart_with(Some(&files[0]));
    assert_eq!(missing(&reader, &case.keys), Vec::<String>::new());
}

#[tokio::test(flavor = "multi_thread")]
async fn a_master_whose_data_cannot_be_saved_is_kept() {
    let case = Case::restarted(false, |before, after| [before, after].concat()).await;
    case.is_kept("the leader cannot save that data").await;
}
