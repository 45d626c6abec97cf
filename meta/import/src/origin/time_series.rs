//! Finds the compaction rules of time series, which no copy of a key has.

use super::Origin;
use crate::Result;
use crate::wire::{Pipeline, good, scanned};
use codis_client::{Value, time_series};

impl Origin {
    /// The first time series with a rule among the keys that `is_copied` selects.
    pub(crate) async fn series_with_rule(
        &mut self,
        is_copied: impl Fn(&[u8]) -> bool,
    ) -> Result<Option<Vec<u8>>> {
        let known = self.ask_once(&[b"COMMAND", b"INFO", b"ts.info"]).await?.into_list();
        if !matches!(known.first(), Some(Value::Array(_))) {
            return Ok(None);
        }
        for database in self.databases().await? {
            let mut cursor = Some(b"0".to_vec());
            while let Some(from) = cursor {
                let kind = time_series::TYPE.as_bytes();
                let scan = Pipeline::of(&[b"SCAN", &from, b"TYPE", kind, b"COUNT", b"5000"]);
                let reply = good(self.ask(database, &scan).await?.pop().unwrap_or(Value::Nil));
                let mut keys;
                (cursor, keys) = scanned(reply.map_err(|why| self.failed(format!("SCAN: {why}")))?);
                keys.retain(|key| is_copied(key));
                let mut questions = Pipeline::default();
                keys.iter().for_each(|key| questions.add(&[b"TS.INFO", key]));
                let mut replies = self.ask(database, &questions).await?.into_iter();
                if let Some(place) = replies.position(time_series::has_rule) {
                    return Ok(Some(keys.swap_remove(place)));
                }
            }
        }
        Ok(None)
    }
}
