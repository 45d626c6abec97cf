//! Copies keys with SCAN and DUMP.

use crate::lane::Lane;
use crate::origin::Origin;
use crate::write::{Item, write_copies};
use crate::{OnConflict, Result, Shared, functions};

pub(crate) async fn copy_libraries(shared: &Shared, origin: &mut Origin) -> Result<()> {
    let mut lane = Lane::new(shared.proxies.clone(), 0);
    match origin.libraries().await? {
        Ok(libraries) => {
            for code in libraries {
                functions::load(&mut lane, shared, code.as_bytes()).await?;
            }
        }
        Err(why) => shared
            .progress
            .trouble(format!("the source does not list its function libraries: {why}")),
    }
    Ok(())
}

/// Copies every key that exists all the while. `source` is its number in the progress.
pub(crate) async fn copy_all(shared: &Shared, origin: &mut Origin, source: usize) -> Result<()> {
    let (server, mut lane) = (origin.source.server(), Lane::new(shared.proxies.clone(), source));
    for database in origin.databases().await? {
        let to = shared.scope.database(database);
        let (mut cursor, mut keys, mut items) = (Some(b"0".to_vec()), Vec::new(), Vec::new());
        while cursor.is_some() || !keys.is_empty() || !items.is_empty() {
            let read = async {
                if let Some(at) = cursor.take_if(|_| keys.is_empty()) {
                    (cursor, keys) = origin.scan(database, &at).await?;
                    keys.retain(|key| {
                        shared.scope.takes(key) && !shared.is_skipped(to, key) && server.owns(key)
                    });
                }
                origin.copy(database, &mut keys).await
            };
            // The next keys are read while the target works.
            let (copies, ()) = tokio::try_join!(read, write(&mut lane, shared, to, items))?;
            // A key that is gone is deleted later, if it was copied before.
            items =
                copies.into_iter().map(|it| it.item).filter(|it| it.payload.is_some()).collect();
            let bytes =
                items.iter().flat_map(|it| &it.payload).map(|it| it.len() as u64).sum::<u64>();
            shared.progress.source(source, |source| source.snapshot_bytes += bytes);
        }
    }
    Ok(())
}

/// Makes these keys of the target what they are in a database of the source.
pub(crate) async fn copy_keys(
    (lane, shared): (&mut Lane, &Shared),
    origin: &mut Origin,
    database: u64,
    mut keys: Vec<Vec<u8>>,
) -> Result<()> {
    while !keys.is_empty() {
        let copies = origin.copy(database, &mut keys).await?;
        let mut items = Vec::from_iter(copies.into_iter().map(|it| it.item));
        // The source may have lost these keys. The end of the import names them then.
        if items.iter().any(|it| it.payload.is_none()) && !origin.is_trusted().await? {
            items.retain(|it| it.payload.is_some());
        }
        write(lane, shared, shared.scope.database(database), items).await?;
    }
    Ok(())
}

/// Lists the keys first, if no stream will say that they are deleted.
async fn write(lane: &mut Lane, shared: &Shared, database: u64, items: Vec<Item>) -> Result<()> {
    if let Some(written) = shared.written.get() {
        let is_ours = |item: &&Item| {
            item.payload.is_some()
                && (shared.on_conflict == OnConflict::Replace
                    || !shared.own.has(database, &item.name))
        };
        let mut written = written.lock();
        items.iter().filter(is_ours).try_for_each(|item| written.add(database, &item.name))?;
        written.flush()?;
    }
    write_copies(lane, shared, database, items).await
}
