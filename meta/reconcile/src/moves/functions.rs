//! Copies function libraries, which belong to no slot but are needed where the keys are.
//!
//! A client's FUNCTION LOAD reaches only the masters of groups with slots. So slots take the
//! libraries along that their new master lacks. If it has another version of a library, that is
//! replaced only if the master has no slots yet: otherwise nobody here can know which one is right,
//! and the move waits. A master without slots also loses libraries that no group has whose slots
//! move there.

use std::collections::{BTreeMap, BTreeSet};

use super::link::{CALL_MAX, Link};
use super::trouble::{Trouble, unfit};
use codis_client::{Connection, Request, Value, request};
use codis_conventions::library::original;

/// A function library of a server.
#[derive(Debug, PartialEq, Eq)]
pub(crate) struct Library {
    pub(crate) name: Vec<u8>,
    pub(crate) code: Vec<u8>,
}

/// Loads the libraries that the source has and the target lacks, and with `replaces` also those
/// that differ. Removes the libraries in `gone`. If the target refuses one, that is logged, and the
/// keys move anyway.
pub(super) async fn bring<C: Connection>(
    source: &mut Link<C>,
    target: &mut Link<C>,
    replaces: bool,
    gone: &BTreeSet<Vec<u8>>,
) -> Result<(), Trouble> {
    let Some(libraries) = libraries(source).await? else { return Ok(()) };
    let known = self::libraries(target).await?.unwrap_or_default().into_iter();
    let known: BTreeMap<Vec<u8>, Vec<u8>> = known.map(|one| (one.name, one.code)).collect();
    for name in gone {
        let delete = [&b"FUNCTION"[..], b"DELETE", name].map(<[u8]>::to_vec).into();
        target.ask(vec![(0, delete)], CALL_MAX).await?;
    }
    for Library { name, code } in libraries {
        let (library, from) = (String::from_utf8_lossy(&name), source.address());
        match known.get(&name) {
            Some(known) if !replaces && original(known) != original(&code) => {
                return Err(unfit!(target, LibraryConflicts { library, source: from }));
            }
            Some(known) if !replaces || *known == code => continue,
            _ => {}
        }
        let load: Request =
            [&b"FUNCTION"[..], b"LOAD", b"REPLACE", &code].map(<[u8]>::to_vec).into();
        let loaded = target.ask(vec![(0, load)], CALL_MAX).await?.pop();
        let to = target.address();
        match loaded {
            Some(Value::Error(why)) => tracing::warn!(
                "cannot load the function library {library} of {from} on {to}, to which slots are \
                 moving: {why}"
            ),
            _ => tracing::info!("loaded the function library {library} of {from} on {to}"),
        }
    }
    Ok(())
}

/// The names of a server's libraries.
pub(super) async fn names<C: Connection>(link: &mut Link<C>) -> Result<BTreeSet<Vec<u8>>, Trouble> {
    let libraries = libraries(link).await?.unwrap_or_default();
    Ok(libraries.into_iter().map(|library| library.name).collect())
}

/// The libraries of a server. `None` if it knows no functions, as before Redis 7.0.
async fn libraries<C: Connection>(link: &mut Link<C>) -> Result<Option<Vec<Library>>, Trouble> {
    let list = request(&["FUNCTION", "LIST", "WITHCODE"]);
    let list = link.ask(vec![(0, list)], CALL_MAX).await?.pop();
    let list = list.and_then(Value::into_items);
    Ok(list.map(|list| list.into_iter().filter_map(library).collect()))
}

/// Parses the description of a library: alternating names and values.
pub(crate) fn library(about: Value) -> Option<Library> {
    let about = about.into_items()?;
    let find = |name: &str| {
        let mut pairs = about.as_chunks::<2>().0.iter();
        let pair = pairs.find(|pair| pair[0].text() == Some(name))?;
        pair[1].bytes().map(<[u8]>::to_vec)
    };
    Some(Library { name: find("library_name")?, code: find("library_code")? })
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_library_is_read_whatever_the_order_of_its_fields() {
        let text = |text: &str| Value::Bytes(text.into());
        let about = ["engine", "LUA", "library_code", "#!lua", "library_name", "mine"];
        let read = library(Value::Array(about.map(text).to_vec()));
        assert_eq!(read, Some(Library { name: b"mine".to_vec(), code: b"#!lua".to_vec() }));
        assert_eq!(library(Value::Array(about.map(text)[..4].to_vec())), None);
        assert_eq!(library(Value::Integer(1)), None);
    }
}
