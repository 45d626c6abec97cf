//! The journal's folder, on the disk of the standby's leader.
//!
//! Each [`Track`] is a folder `GROUP-NUMBER`. A moment is on the disk before it is released. So its
//! holder can complete it after a crash.

use std::collections::BTreeMap;
use std::fs;
use std::os::unix::fs::DirBuilderExt as _;
use std::path::{Path, PathBuf};
use std::sync::{Arc, Weak};

use codis_proto::meta::v1 as pb;
use parking_lot::Mutex;
use pb::StreamPosition;

use crate::track::{SharedTrack, Track};
use crate::{Result, StandbyError};

/// What stays free for the Raft log: this many bytes, or this part of a small disk.
const RESERVE_BYTES: u64 = 1 << 30;
const RESERVE_DIVISOR: u64 = 10;

/// The tracks in one folder.
pub(super) struct Folder {
    folder: PathBuf,
    number: u64,
    tracks: Vec<(PathBuf, Weak<Mutex<Track>>)>,
}

/// Fails if nothing more may be written.
pub(super) fn check_room(folder: &Path) -> Result<()> {
    let disk =
        rustix::fs::statvfs(folder).map_err(|it| StandbyError::journal(folder)(it.into()))?;
    let reserve = RESERVE_BYTES.min(disk.f_blocks * disk.f_frsize / RESERVE_DIVISOR);
    match disk.f_bavail * disk.f_frsize >= reserve {
        true => Ok(()),
        false => Err(StandbyError::DiskFull(folder.parent().unwrap_or(folder).to_owned())),
    }
}

impl Folder {
    /// Opens a folder, with a track for each group of `moment`. They end there.
    pub(super) fn open(
        folder: &Path,
        moment: Option<&pb::Moment>,
    ) -> Result<(Self, BTreeMap<u32, SharedTrack>)> {
        let failed = StandbyError::journal(folder);
        // It has the product's data.
        fs::DirBuilder::new().recursive(true).mode(0o700).create(folder).map_err(&failed)?;
        let mut journal = Self { folder: folder.to_owned(), number: 0, tracks: Vec::new() };
        let positions = moment.map(|it| it.positions.clone()).unwrap_or_default();
        let mut found = BTreeMap::<u32, Track>::new();
        for entry in fs::read_dir(folder).map_err(&failed)? {
            let path = entry.map_err(&failed)?.path();
            journal.tracks.push((path.clone(), Weak::new()));
            let name = path.file_name().and_then(|name| name.to_str()?.split_once('-'));
            let name = name.and_then(|(a, b)| a.parse::<u32>().ok().zip(b.parse::<u64>().ok()));
            let Some((group, number)) = name else { continue };
            journal.number = journal.number.max(number);
            let Some(position) = positions.get(&group) else { continue };
            let Some(track) = Track::read(&path, position).map_err(&failed)? else { continue };
            let rank = |it: &Track| (it.snapshot.is_some(), std::cmp::Reverse(it.start()));
            if found.get(&group).is_none_or(|known| rank(known) < rank(&track)) {
                found.insert(group, track);
            }
        }
        let mut tracks = BTreeMap::new();
        for (group, position) in &positions {
            let track = match found.remove(group) {
                Some(track) => journal.adopt(track),
                None => journal.begin(*group, position, false)?,
            };
            tracks.insert(*group, track);
        }
        Ok((journal, tracks))
    }

    fn adopt(&mut self, track: Track) -> SharedTrack {
        self.tracks.retain(|(folder, _)| *folder != track.folder);
        let (folder, track) = (track.folder.clone(), Arc::new(Mutex::new(track)));
        self.tracks.push((folder, Arc::downgrade(&track)));
        track
    }

    /// Begins a track after a position.
    pub(super) fn begin(
        &mut self,
        group: u32,
        position: &StreamPosition,
        awaits_snapshot: bool,
    ) -> Result<SharedTrack> {
        self.number += 1;
        let folder = self.folder.join(format!("{group}-{}", self.number));
        let mut track = Track::create(folder, position)?;
        track.awaits_snapshot = awaits_snapshot;
        Ok(self.adopt(track))
    }

    /// Takes the folders of the tracks that nobody uses any more.
    pub(super) fn take_unused(&mut self) -> Vec<PathBuf> {
        let unused = self.tracks.extract_if(.., |(_, track)| track.strong_count() == 0);
        unused.map(|(folder, _)| folder).collect()
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use codis_proto::standby::v1::demand::Start;

    fn at(id: &str, offset: u64) -> StreamPosition {
        StreamPosition { replication_id: id.to_owned(), offset }
    }

    fn text(track: &Track) -> String {
        let (mut bytes, end) = (Vec::new(), track.end().offset);
        while let Some((path, range)) = track.locate(track.start() + bytes.len() as u64, end) {
            bytes.extend(
                &fs::read(path).expect("it exists")[range.start as usize..range.end as usize],
            );
            if range.is_empty() {
                break;
            }
        }
        String::from_utf8(bytes).expect("it is text")
    }

    /// A track with "0123" under the id `a`, then "xyz" under `b`, and half a command.
    fn written(folder: &Path) -> SharedTrack {
        let (mut journal, _) = Folder::open(folder, None).expect("it is empty");
        let shared = journal.begin(1, &at("a", 10), true).expect("it has room");
        let mut track = shared.lock();
        track.append(b"012345", true).expect("it has room");
        let snapshot = track.begin_snapshot().and_then(|it| it.finish(12, 10));
        track.set_snapshot(snapshot.expect("it has room"));
        assert!(!track.resume(&at("b", 11)).expect("it is read"), "the snapshot has later bytes");
        assert!(track.resume(&at("b", 14)).expect("it is cut"));
        track.append(b"xyz", true).expect("it has room");
        track.append(b"half", false).expect("it has room");
        drop(track);
        shared
    }

    #[test]
    fn a_track_loses_what_a_new_master_lacks() {
        let folder = tempfile::tempdir().expect("a folder can be made");
        let track = written(folder.path());
        let track = track.lock();
        assert_eq!((text(&track), track.end()), ("0123xyz".to_owned(), at("b", 17)));
        let positions =
            [("a", 9), ("a", 14), ("a", 15), ("b", 12), ("b", 17), ("b", 18), ("c", 14)];
        let included = positions.map(|(id, offset)| track.includes(&at(id, offset)));
        assert_eq!(included, [false, true, false, true, true, false, false]);
    }

    #[test]
    fn a_track_continues_another_at_its_last_byte_or_where_their_histories_part() {
        let folder = tempfile::tempdir().expect("a folder can be made");
        let track = written(folder.path());
        let mut track = track.lock();
        let from = |id, offset, floor, partial_bytes| {
            let other = Start { position: Some(at(id, offset)), floor, partial_bytes };
            track.continuation(&other).map(|it| (it.replication_id == "b").then_some(it.offset))
        };
        let continued = [from("b", 15, 0, 1), from("a", 12, 0, 1), from("a", 16, 14, 0)];
        assert_eq!(continued.map(Option::flatten), [16, 12, 14].map(Some));
        let refused = [("b", 18, 0), ("a", 9, 0), ("a", 16, 15), ("c", 12, 0)];
        assert_eq!(refused.map(|(id, offset, floor)| from(id, offset, floor, 0)), [None; 4]);

        assert_eq!(track.wanted().partial_bytes, 4);
        assert!(track.resume(&at("b", 21)).expect("it has that byte"));
        track.append(b"!", true).expect("it has room");
        assert_eq!(text(&track), "0123xyzhalf!");
    }

    #[test]
    fn a_track_goes_on_while_its_snapshot_is_ahead_and_can_give_up_what_is_not_released() {
        let folder = tempfile::tempdir().expect("a folder can be made");
        let (mut journal, _) = Folder::open(folder.path(), None).expect("it is empty");
        let track = journal.begin(1, &at("a", 10), true).expect("it has room");
        let mut track = track.lock();
        let snapshot = track.begin_snapshot().and_then(|it| it.finish(12, 10));
        track.set_snapshot(snapshot.expect("it has room"));
        assert!(track.resume(&at("a", 10)).expect("it is cut"));
        track.append(b"012345", true).expect("it has room");
        track.floor = 13;
        track.drop_unreleased().expect("it is cut");
        assert_eq!((text(&track), track.end()), ("012".to_owned(), at("a", 13)));
    }

    #[test]
    fn a_journal_that_is_opened_again_ends_at_the_released_moment() {
        for (end, wanted, has_snapshot) in
            [(at("b", 16), "0123xy", true), (at("a", 13), "012", true), (at("c", 16), "", false)]
        {
            let folder = tempfile::tempdir().expect("a folder can be made");
            written(folder.path());
            let positions = [(1, end.clone())].into();
            let moment = pb::Moment { positions, ..Default::default() };
            let (mut journal, tracks) =
                Folder::open(folder.path(), Some(&moment)).expect("it is read");
            let track = tracks[&1].lock();
            assert_eq!((text(&track).as_str(), track.end()), (wanted, end));
            assert_eq!(track.snapshot.is_some(), has_snapshot);
            assert_eq!(journal.take_unused().len(), usize::from(!has_snapshot));
        }
    }
}
