//! Changes the size of a server's replication backlog. Two [`Copies`] record how to undo that.

use super::copies::Copies;
use super::settings::{set, setting};
use super::{CallResult, Client, Request};
use crate::server::{Backlog, Observation};

pub(crate) const SETTING: &str = "repl-backlog-size";

const OWN: &str = "__codis_backlog_own__";
const SET: &str = "__codis_backlog_set__";

/// What a leader has last done. An operator may have changed the setting since.
pub(crate) fn recorded(copies: &Copies) -> Option<Backlog> {
    Some(Backlog { own: copies.get(OWN)?, set: copies.get(SET)? })
}

pub(super) async fn resize(to: &mut Client, seal: &str, size: Backlog) -> CallResult<bool> {
    let mut copies = Copies::read(to, seal).await?;
    let record = |name, bytes| copies.set(name, (size.set != size.own).then_some(bytes));
    let change = vec![set(SETTING, &size.set.to_string())];
    let requests = [record(OWN, size.own), record(SET, size.set), change].concat();
    copies.write(to, requests).await.map(|()| copies.are_kept())
}

/// The request that gives a server its own size back, and the one that raises it again.
pub(crate) async fn undo_and_redo(
    connection: &mut Client,
    copies: &Copies,
) -> CallResult<Option<(Request, Request)>> {
    let Some(size) = recorded(copies) else { return Ok(None) };
    let [own, raised] = [size.own, size.set].map(|bytes| bytes.to_string());
    let holds = setting(connection, SETTING).await?.as_ref() == Some(&raised);
    Ok(holds.then(|| (set(SETTING, &own), set(SETTING, &raised))))
}

/// The same for a server that is in use. Before Redis 7.0, they would empty its backlog.
pub(super) async fn set_aside(
    connection: &mut Client,
    copies: &Copies,
) -> CallResult<Option<(Request, Request)>> {
    let Some(requests) = undo_and_redo(connection, copies).await? else { return Ok(None) };
    let seen = Observation::of_info(&connection.call(&["INFO", "server"]).await?.into_text());
    let major = seen.version().and_then(|it| it.split('.').next()?.parse::<u32>().ok());
    Ok((major >= Some(7)).then_some(requests))
}
