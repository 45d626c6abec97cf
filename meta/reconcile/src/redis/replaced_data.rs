//! Saves the data of a server in the member's data directory, before a sync replaces that data.
//!
//! Redis does not report who wrote the file from which it has started. What looks like the file of
//! a crash may be one that an operator has restored or edited.

use std::path::{Path, PathBuf};
use std::time::Duration;
use std::{fs, io};

use codis_client::{Connection as _, Follower, Login, Socket, Timeouts, Value, request};
use codis_conventions::info;
use codis_problems::{Reason, reason};
use codis_replication::link::Temporary;
use codis_replication::rdb::Event;
use codis_replication::{LinkEvent, Start};
use codis_service::private_file;
use tokio::io::AsyncWriteExt as _;

use super::servers::RedisServers;
use crate::server::{NotSaved, ProcessAt};

/// The folder in the data directory.
pub(crate) const FOLDER: &str = "replaced";

/// The age at which a file is deleted, and how often the member looks for such files.
const KEPT_FOR: Duration = Duration::from_hours(7 * 24);
const LOOK_EVERY: Duration = Duration::from_hours(1);

/// How long the server may take for each step before its snapshot.
const CALL_MAX: Duration = Duration::from_secs(5);

impl RedisServers {
    /// See [`crate::Masters::save`].
    pub(super) async fn save_snapshot(&self, server: ProcessAt<'_>) -> Result<(), NotSaved> {
        let name = format!("{}-{}.rdb", server.address.replace(['/', ':'], "_"), server.run_id);
        let path = self.replaced.join(name);
        let failed = |error: io::Error| unwritable(&self.replaced, &error);
        fs::create_dir_all(&self.replaced).map_err(failed)?;
        let partial = Partial(path.with_extension("partial"));
        let mut file = tokio::fs::File::from_std(private_file::create(&partial.0).map_err(failed)?);
        let room = room(&self.replaced).map_err(failed)?;

        let mut follower = self.begin_snapshot(server).await.map_err(NotSaved::Server)?;
        follower.link.snapshot_reader().begin_copy();
        let mut is_at_end = false;
        while !is_at_end {
            follower
                .fill(Duration::MAX)
                .await
                .map_err(|error| NotSaved::Server(Reason::quote(error)))?;
            while !is_at_end && let Some(event) = follower.link.next().map_err(unreadable)? {
                is_at_end = matches!(event, LinkEvent::Snapshot(Event::End));
            }
            if follower.link.snapshot_position() > room {
                let folder = self.replaced.display();
                return Err(NotSaved::Leader(reason!(NoRoomToSave { folder })));
            }
            file.write_all(&follower.link.snapshot_reader().take_copy()).await.map_err(failed)?;
        }
        drop(follower);
        // Only this reports the error of the last write.
        file.flush().await.map_err(failed)?;
        file.sync_all().await.map_err(failed)?;
        fs::rename(&partial.0, &path).map_err(failed)?;
        let folder = tokio::fs::File::open(&self.replaced).await.map_err(failed)?;
        folder.sync_all().await.map_err(failed)?;
        tracing::warn!("the data of {} is saved in {}", server.address, path.display());
        Ok(())
    }

    async fn begin_snapshot(&self, server: ProcessAt<'_>) -> Result<Follower<Socket>, Reason> {
        let login = Login::with_password(&self.password);
        let connect = || codis_client::connect(&self.dialer, server.address, &login, CALL_MAX);
        let (mut first, second) = tokio::try_join!(connect(), connect()).map_err(Reason::quote)?;
        let [delay, ..] = Temporary::USUAL;
        let questions = vec![request(&["INFO", "server"]), request(&["CONFIG", "GET", delay])];
        let mut answers = first.ask(questions, CALL_MAX).await.map_err(Reason::quote)?;
        let usual = answers.pop().and_then(|answer| answer.into_texts().pop());
        let run_id = answers.first().and_then(Value::text).and_then(|it| info::field(it, "run_id"));
        server.ensure(run_id.unwrap_or_default()).map_err(|_| reason!(JustRestarted {}))?;
        // A server without CONFIG waits a few seconds for further replicas.
        let settings =
            Vec::from_iter(usual.map(|usual| Temporary { name: delay, during: "0", usual }));
        let start = Start::SnapshotAlone { settings };
        Follower::start([first, second], start, Timeouts::default()).await.map_err(Reason::quote)
    }
}

/// A file that is deleted unless it has been renamed, also if the work is cancelled.
struct Partial(PathBuf);

impl Drop for Partial {
    fn drop(&mut self) {
        let _ = fs::remove_file(&self.0);
    }
}

fn unreadable(error: impl std::fmt::Display) -> NotSaved {
    NotSaved::Leader(Reason::quote(error))
}

fn unwritable(folder: &Path, error: &io::Error) -> NotSaved {
    NotSaved::Leader(Reason::quote(format!("{}: {error}", folder.display())))
}

/// The files in a folder.
fn files(folder: &Path) -> impl Iterator<Item = (PathBuf, fs::Metadata)> {
    let entries = fs::read_dir(folder).into_iter().flatten().flatten();
    entries.filter_map(|entry| Some((entry.path(), entry.metadata().ok()?)))
}

/// How large a new file may be. All files together take at most half of the space that would be
/// free without them.
fn room(folder: &Path) -> io::Result<u64> {
    let disk = rustix::fs::statvfs(folder)?;
    let used = files(folder).map(|(_, file)| file.len()).sum();
    Ok((disk.f_bavail * disk.f_frsize).saturating_sub(used) / 2)
}

/// Deletes old files, for as long as the member runs.
pub(crate) async fn expire(folder: PathBuf) {
    loop {
        let is_old = |file: &fs::Metadata| {
            file.modified().is_ok_and(|at| at.elapsed().is_ok_and(|age| age >= KEPT_FOR))
        };
        for (path, _) in files(&folder).filter(|(_, file)| is_old(file)) {
            if tokio::fs::remove_file(&path).await.is_ok() {
                tracing::info!("deleted {}, which is a week old", path.display());
            }
        }
        tokio::time::sleep(LOOK_EVERY).await;
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use codis_testbed::Redis;

    #[tokio::test]
    async fn a_snapshot_is_saved_only_of_the_right_process_and_only_if_there_is_room() {
        let (redis, folder) = (Redis::start(), tempfile::tempdir().expect("a folder can be made"));
        let servers = RedisServers::new(String::new()).saving_in(folder.path().to_owned());
        let (address, info) = (redis.address(), redis.client().run("INFO server").text());
        let process = ProcessAt {
            address: &address,
            run_id: info::field(&info, "run_id").expect("it has one"),
        };

        let other = servers.save_snapshot(ProcessAt { run_id: "other", ..process }).await;
        assert!(matches!(other, Err(NotSaved::Server(_))), "{other:?}");
        // A file with a hole takes no space, but counts with its length.
        let large = folder.path().join("large.rdb");
        let length = room(folder.path()).expect("it has a size") * 3;
        fs::File::create(&large)
            .expect("it can be written")
            .set_len(length)
            .expect("it can be written");
        let Err(NotSaved::Leader(why)) = servers.save_snapshot(process).await else { panic!() };
        assert!(why.is(codis_problems::reasons::Code::NoRoomToSave), "{why}");
        fs::remove_file(large).expect("it can be deleted");
        assert_eq!(files(folder.path()).count(), 0);

        servers.save_snapshot(process).await.expect("it fits");
        let saved =
            Vec::from_iter(files(folder.path()).map(|it| fs::read(it.0).expect("it can be read")));
        assert!(matches!(&saved[..], [file] if file.len() > 9), "{saved:?}");
    }

    #[tokio::test]
    async fn files_are_deleted_after_a_week() {
        let folder = tempfile::tempdir().expect("a folder can be made");
        for (name, age) in [("old", KEPT_FOR), ("new", KEPT_FOR - LOOK_EVERY)] {
            let file = fs::File::create(folder.path().join(name)).expect("it can be written");
            file.set_modified(std::time::SystemTime::now() - age).expect("it can be changed");
        }
        tokio::spawn(expire(folder.path().to_owned()));
        while folder.path().join("old").exists() {
            tokio::time::sleep(Duration::from_millis(10)).await;
        }
        assert!(folder.path().join("new").exists());
    }
}
