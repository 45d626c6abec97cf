//! Tests the directory and its files, intact and damaged.

use super::*;
use crate::slots::SLOT_COUNT;
use codis_proto::meta::v1 as pb;
use tempfile::TempDir;

const FRESH: &str = "0123456789abcdef0123456789abcdef";

fn persisted(epoch: u64) -> PersistedTopology {
    let group = pb::TopologyGroup { id: 1, master: "10.0.0.1:6379".into(), ..Default::default() };
    let slot = pb::TopologySlot { kind: pb::SlotKind::Stable.into(), to: 1, ..Default::default() };
    let topology = pb::Topology {
        epoch,
        groups: vec![group],
        slots: vec![slot; SLOT_COUNT],
        ..Default::default()
    };
    PersistedTopology { cluster: 77, product: "demo".into(), persisted_unix_ms: 1234, topology }
}

fn open() -> (TempDir, DataDir) {
    let temp = TempDir::new().expect("a directory");
    let dir = DataDir::open(&temp.path().join("made/when/missing"), FRESH).expect("it opens");
    (temp, dir)
}

#[test]
fn the_token_is_made_once_and_kept() {
    let temp = TempDir::new().expect("a directory");
    let dir = DataDir::open(temp.path(), FRESH).expect("it opens");
    assert_eq!(dir.token(), FRESH);
    drop(dir);
    let again = DataDir::open(temp.path(), "another token").expect("it opens again");
    assert_eq!(again.token(), FRESH);
}

#[test]
fn a_copied_directory_gets_a_new_token_and_a_moved_one_keeps_its_token() {
    let temp = TempDir::new().expect("a directory");
    let (first, copy) = (temp.path().join("first"), temp.path().join("copy"));
    drop(DataDir::open(&first, FRESH).expect("it opens"));
    fs::create_dir(&copy).expect("a directory");
    fs::copy(first.join(TOKEN), copy.join(TOKEN)).expect("it is copied");
    let other = "f".repeat(32);
    assert_eq!(DataDir::open(&copy, &other).expect("it opens").token(), other);
    assert_eq!(DataDir::open(&copy, "a third").expect("it opens").token(), other);
    let moved = temp.path().join("moved");
    fs::rename(first, &moved).expect("it is moved");
    assert_eq!(DataDir::open(&moved, "a third").expect("it opens").token(), FRESH);
}

#[test]
fn a_token_written_by_hand_is_accepted_and_can_be_replaced() {
    let temp = TempDir::new().expect("a directory");
    fs::write(temp.path().join(TOKEN), format!("{FRESH}\n")).expect("a file");
    let dir = DataDir::open(temp.path(), "another").expect("it opens");
    assert_eq!(dir.token(), FRESH);
    let other = "f".repeat(32);
    dir.keep_token(&other).expect("it is written");
    drop(dir);
    assert_eq!(DataDir::open(temp.path(), "another").expect("it opens").token(), other);
}

#[test]
fn an_invalid_token_is_replaced() {
    let temp = TempDir::new().expect("a directory");
    for damaged in ["", "short", "0123456789abcdef0123456789abcdeg\n"] {
        fs::write(temp.path().join(TOKEN), damaged).expect("a file");
        let dir = DataDir::open(temp.path(), FRESH).expect("it opens");
        assert_eq!(dir.token(), FRESH);
        drop(dir);
        assert_eq!(DataDir::open(temp.path(), "another").expect("it opens").token(), FRESH);
    }
}

#[test]
fn a_second_process_is_refused_for_as_long_as_the_first_one_lasts() {
    let (_temp, dir) = open();
    // The lock belongs to the open file, so opening it twice in one process acts like two
    // processes.
    let refused = DataDir::open(&dir.path, FRESH).expect_err("it is in use");
    assert_eq!(
        refused.to_string(),
        format!(
            "{} is in use by another process: set data_dir to a separate directory for this proxy",
            dir.path.display()
        )
    );
    let path = dir.path.clone();
    drop(dir);
    assert!(DataDir::open(&path, FRESH).is_ok());
}

#[test]
fn a_directory_that_cannot_be_made_is_named() {
    let temp = TempDir::new().expect("a directory");
    let file = temp.path().join("file");
    fs::write(&file, "").expect("a file");
    let refused = DataDir::open(&file.join("dir"), FRESH).expect_err("a file is no directory");
    assert!(refused.to_string().starts_with("cannot make the directory "), "{refused}");
}

#[test]
fn a_topology_reads_back_as_it_was_persisted_last() {
    let (_temp, dir) = open();
    assert_eq!(dir.load().expect("nothing is no failure"), None);
    dir.save(persisted(5)).expect("it is written");
    dir.save(persisted(6)).expect("it is replaced");
    assert_eq!(dir.load().expect("it is whole"), Some(persisted(6)));
    let mut names: Vec<_> = fs::read_dir(&dir.path)
        .expect("a directory")
        .map(|entry| entry.expect("an entry").file_name().into_string().expect("a name"))
        .collect();
    names.sort_unstable();
    assert_eq!(names, [LOCK, TOKEN, TOPOLOGY]);
}

#[test]
fn a_file_that_is_cut_at_any_byte_is_refused() {
    let whole = file::encode(persisted(5));
    for length in 0..whole.len() {
        let damage = file::decode(&whole[..length]).expect_err("half a file");
        assert!(matches!(damage, Damage::Format | Damage::Checksum), "{length}: {damage}");
    }
}

#[test]
fn a_file_with_any_byte_changed_is_refused() {
    let whole = file::encode(persisted(5));
    for place in 0..whole.len() {
        for change in [1_u8, 0x80, 0xff] {
            let mut bytes = whole.clone();
            bytes[place] ^= change;
            assert!(file::decode(&bytes).is_err(), "byte {place} changed by {change:#x}");
        }
    }
}

#[test]
fn a_topology_that_contradicts_itself_is_refused_though_its_checksum_is_right() {
    let mut wrong = persisted(5);
    wrong.topology.groups.clear();
    let damage = file::decode(&file::encode(wrong)).expect_err("no such group");
    assert_eq!(
        damage.to_string(),
        "it holds an invalid topology: slot 0 is on group 1, which it does not list"
    );
}

#[test]
fn a_damaged_file_is_named() {
    let (_temp, dir) = open();
    fs::write(dir.topology_path(), "CODTOPO1 and so on").expect("a file");
    let error = dir.load().expect_err("it is damaged").to_string();
    assert_eq!(error, format!("{}: it is truncated or damaged", dir.topology_path().display()));
}

#[test]
fn a_full_disk_leaves_the_old_topology_in_place() {
    let (_temp, dir) = open();
    dir.save(persisted(5)).expect("it is written");
    std::os::unix::fs::symlink("/dev/full", dir.path.join("topology.new")).expect("a link");
    let error = dir.save(persisted(6)).expect_err("the disk is full").to_string();
    assert!(error.contains("No space left on device"), "{error}");
    assert_eq!(dir.load().expect("it is whole"), Some(persisted(5)));
    dir.save(persisted(6)).expect("what was half written is out of the way");
    assert_eq!(dir.load().expect("it is whole"), Some(persisted(6)));
}

#[test]
fn a_topology_that_came_while_the_directory_was_lent_is_written_afterwards() {
    let (_temp, dir) = open();
    let epoch =
        |dir: &DataDir| dir.load().expect("sound").map(|persisted| persisted.topology.epoch);
    dir.save(persisted(3)).expect("there is room");
    dir.lend();
    dir.save(persisted(4)).expect("it is kept");
    assert_eq!(epoch(&dir), Some(3));
    dir.take_back().expect("nobody uses it");
    assert_eq!(epoch(&dir), Some(4));
}

#[test]
fn a_token_of_the_first_release_stays_readable_for_it_and_copies_are_still_noticed() {
    let (first, copy) = (TempDir::new().expect("a directory"), TempDir::new().expect("another"));
    let written = format!("{FRESH}\n");
    fs::write(first.path().join(TOKEN), &written).expect("a file");
    let other = "f".repeat(32);
    for _ in 0..2 {
        assert_eq!(DataDir::open(first.path(), &other).expect("it opens").token(), FRESH);
        assert_eq!(fs::read_to_string(first.path().join(TOKEN)).expect("a file"), written);
    }
    for name in [TOKEN, TOKEN_MARK] {
        fs::copy(first.path().join(name), copy.path().join(name)).expect("it is copied");
    }
    assert_eq!(DataDir::open(copy.path(), &other).expect("it opens").token(), other);
    assert_eq!(DataDir::open(copy.path(), "a third").expect("it opens").token(), other);
}

#[test]
fn only_a_topology_with_users_has_a_format_that_older_releases_refuse() {
    let mut with_users = persisted(5);
    with_users.topology.users.insert("shop".into(), Default::default());
    for (topology, magic) in [(persisted(5), b"CODTOPO1"), (with_users, b"CODTOPO2")] {
        let bytes = file::encode(topology.clone());
        assert!(bytes.starts_with(magic));
        assert_eq!(file::decode(&bytes), Ok(topology));
    }
}

#[test]
fn a_directory_of_a_later_format_is_refused_and_left_as_it_is() {
    let temp = TempDir::new().expect("a directory");
    let mut later = file::encode(persisted(5));
    later[7] = b'3';
    let files = [(TOPOLOGY, later), (TOKEN, b"a token of a later kind".to_vec())];
    for (name, bytes) in &files {
        fs::write(temp.path().join(name), bytes).expect("a file");
    }
    let refused = DataDir::open(temp.path(), FRESH).expect_err("it is newer").to_string();
    let needs = format!("use release {}", codis_service::release::NAME);
    assert!(refused.contains("it has format 3") && refused.contains(&needs), "{refused}");
    for (name, bytes) in &files {
        assert_eq!(&fs::read(temp.path().join(name)).expect("it is there"), bytes);
    }
}
