//! A scan over all keys of a server, one database after the other.

use super::link::{CALL_MAX, Link};
use super::trouble::Trouble;
use codis_client::{Connection, Request, Value, request};
use codis_conventions::info::Info;
use codis_conventions::reserved::is_reserved;

/// How many buckets one SCAN visits. It takes about 0.25 ms, during which the server cannot serve
/// others.
pub(super) const SCAN_COUNT: usize = 256;

/// Keys of one database that were found together.
#[derive(Debug, Default)]
pub(super) struct Page {
    pub(super) database: u32,
    pub(super) keys: Vec<Vec<u8>>,
}

/// The position of a scan.
#[derive(Debug)]
pub(super) struct Walk {
    /// The remaining databases with their number of keys, the next one last.
    databases: Vec<(u32, u64)>,
    cursor: Vec<u8>,
    /// The number of keys at the start, and the number returned so far.
    total: u64,
    told: u64,
}

impl Walk {
    /// Starts a scan over the clients' keys.
    pub(super) async fn begin<C: Connection>(link: &mut Link<C>) -> Result<Walk, Trouble> {
        let databases = databases(&link.info(&["keyspace"]).await?);
        let total = databases.iter().map(|(_, keys)| keys).sum();
        let databases = databases.into_iter().rev().collect();
        Ok(Walk { databases, cursor: b"0".to_vec(), total, told: 0 })
    }

    /// Starts a scan over one database.
    pub(super) fn of_database(database: u32) -> Walk {
        Walk { databases: vec![(database, 0)], cursor: b"0".to_vec(), total: 0, told: 0 }
    }

    /// Scans a database from its beginning, after the others.
    pub(super) fn repeat(&mut self, database: u32) {
        if self.database().is_some_and(|(current, _)| current == database) {
            self.skip();
        }
        self.databases.retain(|(other, _)| *other != database);
        self.databases.insert(0, (database, 0));
    }

    /// The number of keys at the start.
    pub(super) fn total(&self) -> u64 {
        self.total
    }

    /// Ends the scan, because the keys are read from a snapshot.
    pub(super) fn end(&mut self) {
        self.databases.clear();
    }

    /// Counts keys that were read from a snapshot.
    pub(super) fn pass(&mut self, keys: u64) {
        self.told += keys;
    }

    pub(super) fn is_over(&self) -> bool {
        self.databases.is_empty()
    }

    /// The databases that have not been scanned to the end.
    pub(super) fn left(&self) -> Vec<u32> {
        self.databases.iter().map(|(database, _)| *database).collect()
    }

    /// The current database, and its number of keys at the start.
    pub(super) fn database(&self) -> Option<(u32, u64)> {
        self.databases.last().copied()
    }

    /// Skips the rest of the current database.
    pub(super) fn skip(&mut self) {
        self.databases.pop();
        self.cursor = b"0".to_vec();
    }

    /// Estimates the total number of wanted keys, if `wanted` of the keys returned so far were.
    pub(super) fn estimate(&self, wanted: u64) -> u64 {
        let all = u128::from(self.total.max(self.told)) * u128::from(wanted);
        u64::try_from(all / u128::from(self.told.max(1))).unwrap_or(u64::MAX)
    }

    /// The request for the next page, with its database; `None` at the end.
    pub(super) fn question(&self, count: usize) -> Option<(u32, Request)> {
        let mut scan = request(&["SCAN"]);
        scan.push(self.cursor.clone());
        scan.extend(request(&["COUNT", &count.to_string()]));
        Some((self.databases.last()?.0, scan))
    }

    /// Reads the answer to that request.
    pub(super) fn answer<C: Connection>(
        &mut self,
        link: &Link<C>,
        answer: Value,
    ) -> Result<Page, Trouble> {
        let Some((database, _)) = self.databases.last().copied() else {
            return Ok(Page::default());
        };
        if let Value::Error(why) = answer {
            return Err(link.refused("SCAN", &why));
        }
        let [cursor, keys] = answer
            .into_items()
            .and_then(|items| <[Value; 2]>::try_from(items).ok())
            .ok_or_else(|| link.refused("SCAN", "the reply is not one of Redis"))?;
        self.cursor = cursor.into_bytes().unwrap_or_else(|| b"0".to_vec());
        if self.cursor == b"0" {
            self.databases.pop();
        }
        let keys = keys.into_items().unwrap_or_default();
        self.told += keys.len() as u64;
        let keys = keys.into_iter().filter_map(Value::into_bytes);
        let keys = keys.filter(|key| !is_reserved(key)).collect();
        Ok(Page { database, keys })
    }

    /// Asks for the next page.
    pub(super) async fn next<C: Connection>(
        &mut self,
        link: &mut Link<C>,
    ) -> Result<Option<Page>, Trouble> {
        Ok(self.next_of(SCAN_COUNT, link, Vec::new()).await?.1)
    }

    /// Sends `requests`, all for one database, and asks for the next page of `count` buckets in the
    /// same batch.
    pub(super) async fn next_of<C: Connection>(
        &mut self,
        count: usize,
        link: &mut Link<C>,
        mut requests: Vec<(u32, Request)>,
    ) -> Result<(Vec<Value>, Option<Page>), Trouble> {
        let question = self.question(count);
        let more = question.is_some();
        requests.extend(question);
        let mut answers = link.ask(requests, CALL_MAX * 5).await?;
        let page = match answers.pop_if(|_| more) {
            Some(answer) => Some(self.answer(link, answer)?),
            None => None,
        };
        Ok((answers, page))
    }
}

/// The databases that have keys, by ascending number, with their key counts.
fn databases(info: &Info) -> Vec<(u32, u64)> {
    info.keyspace.iter().map(|(number, database)| (*number, database.keys)).collect()
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn the_databases_that_have_keys_are_walked() {
        let info = "# Keyspace\r\ndb11:keys=1,expires=0\r\ndb0:keys=2,expires=0\r\n";
        assert_eq!(databases(&Info::parse(info)), [(0, 2), (11, 1)]);
        assert!(databases(&Info::parse("# Keyspace\r\n")).is_empty());
    }
}
