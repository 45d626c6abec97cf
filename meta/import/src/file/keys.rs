//! Finds the keys of a file's commands. There is no source to ask, but the target knows most.

use super::records::{Content, Cursor};
use crate::commands::{Commands, Meaning};
use crate::lane::Lane;
use crate::wire::{is_any, number};
use crate::{ImportError, Result, Shared};
use codis_client::Value;
use codis_replication::Writes;

/// Modules whose commands begin with their key.
const MODULES: [&str; 7] = ["JSON", "BF", "CF", "CMS", "TDIGEST", "TOPK", "TS"];

/// A key of a command.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(super) struct Use<'a> {
    pub(super) key: &'a [u8],
    /// Its database in the target. `None` if the key is not copied: it is flushed later, does not
    /// match the filter, or is the target's own.
    pub(super) database: Option<u64>,
    /// Its data, if it is flushed later, but needed until then.
    pub(super) scratch: Option<Content>,
    pub(super) is_written: bool,
}

/// The keys that a command writes in the target, each with its database.
pub(super) fn written<'a>(keys: &[Use<'a>]) -> impl Iterator<Item = (u64, &'a [u8])> {
    keys.iter().filter(|it| it.is_written).filter_map(|it| Some((it.database?, it.key)))
}

/// See the module documentation.
#[derive(Debug)]
pub(super) struct Finder {
    commands: Commands,
    lane: Lane,
}

impl Finder {
    pub(super) async fn new(shared: &Shared) -> Result<Self> {
        let mut lane = Lane::new(shared.proxies.clone(), 0);
        let commands = Commands::new(ImportError::of_target(lane.call(0, &[b"COMMAND"]).await?)?);
        Ok(Self { commands, lane })
    }

    /// The keys of a command; none if they are unknown.
    pub(super) async fn keys<'a>(
        &mut self,
        shared: &Shared,
        words: &[&'a [u8]],
        place: &Cursor,
    ) -> Result<Vec<Use<'a>>> {
        let name = words[0];
        let used = |key: &'a [u8], database: Option<u64>, is_written| {
            let scratch = database.and_then(|database| place.scratch(database));
            let database = database.and_then(|database| place.in_the_end(database));
            let database = database.map(|database| shared.scope.database(database));
            let is_copied =
                |database: &u64| shared.scope.takes(key) && !shared.is_skipped(*database, key);
            Use { key, database: database.filter(is_copied), scratch, is_written }
        };
        let here = Some(place.selected);
        let writes = Writes::of(name);
        if matches!(writes, Writes::Moved | Writes::Copied) && words.len() > 2 {
            let source = (writes == Writes::Copied).then(|| used(words[1], here, false));
            let (mut keys, arg) = (Vec::from_iter(source), |at: usize| words[at]);
            writes.visit(words.len(), arg, |key, to| {
                keys.push(used(arg(key), to.map_or(here, |to| number(arg(to))), true));
            });
            return Ok(keys);
        }
        let is_module = |module: &[u8]| {
            is_any(module, &MODULES)
                || module == name && !is_any(name, &["CLUSTER", "SFLUSH", "TRIMSLOTS"])
        };
        let keys: Vec<&[u8]> = match self.commands.keys(words.iter().copied()) {
            Meaning::Keys(places) => places.into_iter().map(|at| words[at]).collect(),
            Meaning::Ask => {
                let ask = [&[&b"COMMAND"[..], b"GETKEYS"], words].concat();
                let keys = self.lane.call(0, &ask).await?.into_list();
                let word =
                    |key: &Value| words[1..].iter().copied().find(|word| key.bytes() == Some(word));
                keys.iter().filter_map(word).collect()
            }
            // A proxy lists neither the commands of modules nor those of newer servers.
            _ if !self.commands.knows(name)
                && name.split(|it| *it == b'.').next().is_some_and(is_module) =>
            {
                words.get(1).copied().into_iter().collect()
            }
            _ => Vec::new(),
        };
        let is_written = |at: usize| match writes {
            Writes::Stored => at > 0,
            Writes::Result(_) => at == 0,
            _ => true,
        };
        Ok(keys.into_iter().enumerate().map(|(at, key)| used(key, here, is_written(at))).collect())
    }
}
