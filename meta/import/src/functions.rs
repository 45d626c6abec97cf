//! Function libraries and scripts, which belong to no key.

use crate::lane::Lane;
use crate::{OnConflict, Result, Shared};
use codis_client::Value;
use codis_conventions::library::original;
use codis_replication::payload;
use std::sync::atomic::Ordering::Relaxed;

/// How much of an argument is shown.
const SHOWN_BYTES: usize = 100;

/// Loads a library of a snapshot.
pub(crate) async fn load(lane: &mut Lane, shared: &Shared, code: &[u8]) -> Result<()> {
    // Unlike keys, a library that is there with other code may be the target's own.
    match shared.on_conflict {
        OnConflict::Replace => run(lane, shared, &[b"FUNCTION", b"LOAD", b"REPLACE", code]).await,
        _ => run(lane, shared, &[b"FUNCTION", b"LOAD", code]).await,
    }
}

/// Runs a FUNCTION or SCRIPT command of a source on all servers of the target.
///
/// All masters of a Redis Cluster have the same libraries, and clients send such commands to each.
/// So it is no problem if another source has changed the target in the same way before.
pub(crate) async fn run(lane: &mut Lane, shared: &Shared, args: &[&[u8]]) -> Result<()> {
    let Some(masters) = lane.masters().await? else { return run_on(lane, shared, args).await };
    for mut master in masters {
        run_on(&mut master, shared, args).await?;
    }
    Ok(())
}

async fn run_on(lane: &mut Lane, shared: &Shared, args: &[&[u8]]) -> Result<()> {
    let own = Vec::from_iter(args.iter().map(|arg| without_checks(args[0], arg)));
    let args = &Vec::from_iter(own.iter().map(Vec::as_slice));
    let Value::Error(error) = lane.call(0, args).await? else {
        return Ok(());
    };
    let deletes = args.get(1).is_some_and(|arg| arg.eq_ignore_ascii_case(b"DELETE"));
    if deletes && error.contains("not found") {
        return Ok(());
    }
    if error.contains("already exists") {
        if is_loaded(lane, args.last().copied().unwrap_or_default()).await? == Some(true) {
            return Ok(());
        }
        if shared.on_conflict == OnConflict::Skip {
            shared.progress.skipped.fetch_add(1, Relaxed);
            return Ok(());
        }
    }
    let words: Vec<String> = args.iter().map(|arg| shown(arg)).collect();
    shared.progress.trouble(format!("the target refused '{}': {error}", words.join(" ")));
    Ok(())
}

/// An argument of a command, with the clients' own code if it has libraries of a product.
fn without_checks(command: &[u8], argument: &[u8]) -> Vec<u8> {
    if !command.eq_ignore_ascii_case(b"FUNCTION") {
        return argument.to_vec();
    }
    let dump = payload::with_libraries(argument, |code| original(&code).to_vec());
    dump.unwrap_or_else(|| original(argument).to_vec())
}

/// Whether the target has a library with this code. `None` if it has none with that name.
pub(crate) async fn is_loaded(lane: &mut Lane, code: &[u8]) -> Result<Option<bool>> {
    let Some(name) = name(code) else { return Ok(None) };
    let list: &[&[u8]] = &[b"FUNCTION", b"LIST", b"LIBRARYNAME", name, b"WITHCODE"];
    let libraries = lane.call(0, list).await?.into_list();
    let fields: Vec<Value> = libraries.into_iter().flat_map(Value::into_list).collect();
    // Snapshots and servers have the code with checks, and proxies show it without.
    let is_same = |field: &Value| field.bytes().map(original) == Some(original(code));
    Ok((!fields.is_empty()).then(|| fields.iter().any(is_same)))
}

/// The name of a library, which begins with `#!lua name=NAME`.
pub(crate) fn name(code: &[u8]) -> Option<&[u8]> {
    first_line(code).split(u8::is_ascii_whitespace).find_map(|word| word.strip_prefix(b"name="))
}

fn first_line(text: &[u8]) -> &[u8] {
    text.split(|byte| *byte == b'\n').next().unwrap_or_default()
}

pub(crate) fn shown(arg: &[u8]) -> String {
    let line = first_line(arg);
    line[..line.len().min(SHOWN_BYTES)].escape_ascii().to_string()
}
