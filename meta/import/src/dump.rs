//! Copies a source with SCAN and DUMP, if its snapshot has a record that this release cannot read.

use crate::lane::Lane;
use crate::origin::Origin;
use crate::write::write_copies;
use crate::{Result, Shared, functions};

/// Copies every key that exists all the while.
pub(crate) async fn copy_all(shared: &Shared, origin: &mut Origin) -> Result<()> {
    let mut lane = Lane::new(shared.proxies.clone(), 0);
    let server = origin.source.server();
    for code in origin.libraries().await? {
        functions::load(&mut lane, shared, code.as_bytes()).await?;
    }
    for (database, _) in origin.counts().await? {
        let to = shared.scope.database(database);
        let mut cursor = Some(b"0".to_vec());
        while let Some(at) = cursor.take() {
            let mut keys;
            (cursor, keys) = origin.scan(database, &at).await?;
            keys.retain(|key| {
                shared.scope.takes(key) && !shared.is_skipped(to, key) && server.owns(key)
            });
            while !keys.is_empty() {
                let items =
                    origin.copy(database, &mut keys).await?.into_iter().map(|copy| copy.item);
                // The stream deletes a key that is gone.
                let items = items.filter(|item| item.payload.is_some()).collect();
                write_copies(&mut lane, shared, to, items).await?;
            }
        }
    }
    Ok(())
}
