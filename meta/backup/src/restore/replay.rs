//! Runs writes on keys of a snapshot, in a temporary server on this machine.
//!
//! The server loads both as an append-only file. While it loads, no key expires and no limit
//! applies, so each command does what it did on the master. Then it saves the result. It expires
//! nothing afterwards either, because the clock of this machine may be wrong.
//!
//! Fields of hashes are the exception. Redis takes one whose time has passed for missing even then,
//! although a later command may have renewed it. `DEBUG SET-ALLOW-ACCESS-EXPIRED` prevents that,
//! except in HPERSIST, whose fields therefore get a late time first.

use super::effects::Effects;
use super::program::{Program, private_folder};
use super::spool::SpooledWrites;
use super::{Options, snapshot};
use crate::{BackupError, Result};
use codis_client::resp;
use codis_replication::expiry::Time;
use codis_replication::rdb::SHARED_VERSION_MAX;
use codis_replication::{Event, RdbReader, RdbWriter};
use std::fs::File;
use std::io::{self, BufWriter, Read as _, Write as _};
use tempfile::TempDir;

/// A time in the year 3084, in milliseconds since 1970.
const LATE: &[u8] = b"35184372088832";

/// The append-only file, while it gets its keys.
pub(super) struct Replay<'a> {
    options: &'a Options<'a>,
    folder: TempDir,
    keys: RdbWriter<File>,
    database_max: u64,
    has_expiring_fields: bool,
}

fn encoded<T: AsRef<[u8]>>(request: &[T]) -> Vec<u8> {
    let mut bytes = Vec::new();
    resp::encode(request, &mut bytes);
    bytes
}

impl<'a> Replay<'a> {
    pub(super) fn new(options: &'a Options<'a>) -> Result<Self> {
        let begin = || {
            let folder = private_folder(options.folder)?;
            let keys = RdbWriter::new(File::create(folder.path().join("appendonly.aof"))?)?;
            Ok(Self { options, folder, keys, database_max: 0, has_expiring_fields: false })
        };
        begin().map_err(|error: io::Error| BackupError::local(options.folder, error))
    }

    pub(super) fn add(&mut self, event: Event<'_>) -> io::Result<()> {
        match event {
            Event::Key(key) => {
                self.database_max = self.database_max.max(key.database);
                self.has_expiring_fields |=
                    key.kind.name() == "hash" && key.kind.payload_version() > SHARED_VERSION_MAX;
                self.keys.key(&key)
            }
            Event::Value { bytes, .. } => self.keys.value(bytes),
            Event::Function(code) => self.keys.function(code),
            _ => Ok(()),
        }
    }

    /// Runs the writes, and visits the result. `release` is that of the snapshot.
    pub(super) async fn run(
        self,
        (writes, effects): (&SpooledWrites, &Effects),
        release: &str,
        mut visit: impl FnMut(Event<'_>) -> Result<()>,
    ) -> Result<()> {
        let Self { options, folder, keys, database_max, has_expiring_fields } = self;
        let program = Program::find(options.replay_server, release)?;
        let full = |error| BackupError::local(options.folder, error);
        let mut file = BufWriter::new(keys.finish().map_err(full)?);
        let mut write = |bytes: &[u8]| file.write_all(bytes).map_err(full);
        write(&encoded(&["DEBUG", "SET-ACTIVE-EXPIRE", "0"]))?;
        let hides_fields = program.is_redis() && (has_expiring_fields || effects.expires_fields);
        if hides_fields {
            write(&encoded(&["DEBUG", "SET-ALLOW-ACCESS-EXPIRED", "1"]))?;
        }
        write(&encoded(&["SELECT", &writes.database.to_string()]))?;
        writes.visit(|command, _| {
            if hides_fields && command.is("HPERSIST") && command.len() > 2 {
                let late = [&b"HPEXPIREAT"[..], command.arg(1), LATE, b"XX"].into_iter();
                write(&encoded(&late.chain(command.args().skip(2)).collect::<Vec<_>>()))?;
            }
            write(command.as_resp())?;
            // Such a time would count from now.
            let Some(time) = Time::of(command.args()).filter(|it| it.is_relative) else {
                return Ok(());
            };
            let at_ms = time.absolute_ms(writes.time_of(&command)).min(i64::MAX as u64).to_string();
            write(&encoded(&[b"PEXPIREAT", command.arg(1), at_ms.as_bytes()]))
        })?;
        file.flush().map_err(full)?;
        let databases = database_max.max(effects.database_max).max(writes.database) + 1;
        program.load_and_save(folder.path(), databases).await?;

        let mut saved = File::open(folder.path().join("dump.rdb")).map_err(full)?;
        let (mut reader, mut piece) = (RdbReader::new(), vec![0; 256 << 10]);
        while !reader.is_at_end() {
            let why = match saved.read(&mut piece).map_err(full)? {
                0 => Some("it is cut off".to_owned()),
                len => snapshot::feed(&mut reader, &piece[..len], &mut visit)?,
            };
            if let Some(why) = why {
                return Err(program.failed(&format!("has saved an unreadable file: {why}")));
            }
        }
        Ok(())
    }
}
