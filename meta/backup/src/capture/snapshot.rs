//! Has a server make a snapshot, and stores it without the keys that are not the product's data.

use super::Product;
use super::run::Run;
use super::server::ServerConnection;
use crate::format::{Snapshot, compressor};
use crate::layout::KeyRole;
use crate::{BackupError, Layout, Result, moment, names};
use codis_client::{Follower, Socket, Timeouts, request};
use codis_conventions::reserved::is_reserved;
use codis_replication::{Event, LinkEvent, Start, Temporary};
use std::io::Write as _;
use std::time::Duration;
use tokio::time::{Instant, sleep};

/// How long a replica that catches up may stand still, and how often it is asked.
const STANDSTILL_MAX: Duration = Duration::from_secs(3);
const CATCH_UP_PAUSE: Duration = Duration::from_millis(10);

/// How much is given to the store at once.
const PIECE_BYTES: usize = 1 << 20;

/// A snapshot that a server has begun.
pub struct Begun {
    /// The server.
    pub address: String,
    /// The connection on which it arrives.
    pub replica: Follower<Socket>,
    /// The server's replication id.
    pub id: String,
    /// The offset that it includes.
    pub offset: u64,
}

impl Begun {
    /// Begins one at a server.
    pub async fn at(product: &dyn Product, server: &mut ServerConnection) -> Result<Self> {
        let questions = Temporary::USUAL.map(|name| request(&["CONFIG", "GET", name]));
        let usual =
            server.ask(&questions).await?.into_iter().filter_map(|it| it.into_texts().pop());
        // A server without CONFIG keeps its settings.
        let settings = match usual.collect::<Vec<_>>().try_into() {
            Ok(usual) => Temporary::for_speed(usual, &server.replication().await?),
            Err(_) => Vec::new(),
        };
        let (sockets, start) =
            (server.for_follower(product).await?, Start::SnapshotAlone { settings });
        let started = Follower::start(sockets, start, Timeouts::default()).await;
        let replica = started.map_err(|error| server.failed(error))?;
        let (id, offset) = (replica.link.id().to_owned(), replica.link.offset());
        Ok(Self { address: server.address.clone(), replica, id, offset })
    }

    /// Begins one that includes an offset of a history: at a replica if one can, or at the master.
    pub async fn including(
        product: &dyn Product,
        (master, replicas): (&mut ServerConnection, &[String]),
        (id, offset): (&str, u64),
    ) -> Result<Self> {
        let checked = |begun: Self| match begun.id == id && begun.offset >= offset {
            true => Ok(begun),
            false => Err(BackupError::server(&begun.address, "its snapshot is too old")),
        };
        for address in replicas {
            let begun = async {
                let mut replica = ServerConnection::connect(product, address).await?;
                catch_up(&mut replica, id, offset).await?;
                checked(Self::at(product, &mut replica).await?)
            };
            match begun.await {
                Ok(begun) => return Ok(begun),
                Err(error) => tracing::info!("a replica makes no snapshot: {error}"),
            }
        }
        checked(Self::at(product, master).await?)
    }

    /// Stores it. With a layout, the copies of moves are left out by that.
    pub(super) async fn store(self, run: &Run, group: u32, by: Option<Layout>) -> Result<Snapshot> {
        let Self { address, mut replica, offset, .. } = self;
        tracing::info!("{address} makes a snapshot of group {group} for a backup");
        let file = names::snapshot(group, moment::now());
        let mut upload = run.store.begin(&run.series.file(&file)).await?;
        let mut snapshot = Snapshot { file, offset, ..Snapshot::default() };
        let sorter = by.as_ref().map(|layout| layout.sorter(group)).transpose()?;
        let failed = |error: std::io::Error| format!("cannot compress a snapshot: {error}");
        let (mut zstd, mut crc) = (compressor().map_err(failed)?, crc32fast::Hasher::new());
        let (mut has_copies, mut is_at_end) = (false, false);
        replica.link.snapshot_reader().begin_copy();
        loop {
            while !is_at_end
                && let Some(event) =
                    replica.link.next().map_err(|error| BackupError::server(&address, error))?
            {
                match event {
                    LinkEvent::Snapshot(Event::Key(key)) => {
                        let role = sorter.as_ref().map(|it| it.role(key.database, key.name));
                        let is_data = !is_reserved(key.name);
                        has_copies |= is_data && role == Some(KeyRole::Copy);
                        match is_data && role != Some(KeyRole::Copy) {
                            true => snapshot.keys += 1,
                            false => replica.link.snapshot_reader().leave_key_out(),
                        }
                    }
                    LinkEvent::Snapshot(Event::Aux { name: b"repl-stream-db", value }) => {
                        snapshot.database = String::from_utf8_lossy(value).parse().unwrap_or(0);
                    }
                    LinkEvent::Snapshot(Event::End) => is_at_end = true,
                    _ => {}
                }
            }
            zstd.write_all(&replica.link.snapshot_reader().take_copy()).map_err(failed)?;
            if is_at_end {
                zstd.do_finish().map_err(failed)?;
            }
            if is_at_end || zstd.get_ref().len() >= PIECE_BYTES {
                let piece = std::mem::take(zstd.get_mut());
                crc.update(&piece);
                snapshot.bytes += piece.len() as u64;
                if !is_at_end {
                    let written = replica.alive_during(upload.write(piece)).await;
                    written.map_err(|error| BackupError::server(&address, error))??;
                } else {
                    // The server must not wait for the store.
                    drop(replica);
                    upload.write(piece).await?;
                    upload.finish().await?;
                    let sorted_by = by.filter(|_| has_copies);
                    return Ok(Snapshot { crc32: crc.finalize(), sorted_by, ..snapshot });
                }
            }
            // The writes of other groups must be read meanwhile.
            tokio::task::yield_now().await;
            replica
                .fill(Duration::MAX)
                .await
                .map_err(|error| BackupError::server(&address, error))?;
        }
    }
}

async fn catch_up(replica: &mut ServerConnection, id: &str, offset: u64) -> Result<()> {
    let (mut reached, mut advanced) = (None, Instant::now());
    loop {
        let info = replica.replication().await?;
        if !info.is_linked() || info.id.as_deref() != Some(id) {
            return Err(replica.failed("it does not follow the master"));
        }
        if info.offset >= Some(offset) {
            return Ok(());
        }
        if info.offset > reached {
            (reached, advanced) = (info.offset, Instant::now());
        } else if advanced.elapsed() >= STANDSTILL_MAX {
            return Err(replica.failed("it lags"));
        }
        sleep(CATCH_UP_PAUSE).await;
    }
}
