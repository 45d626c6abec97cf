//! Changes the size of a server's replication backlog. Two [`Copies`] record how to undo that.

use super::copies::Copies;
use super::settings::{set, setting};
use super::{CallResult, Client, Request};
use crate::server::Backlog;

pub(crate) const SETTING: &str = "repl-backlog-size";

const OWN: &str = "__codis_backlog_own__";
const SET: &str = "__codis_backlog_set__";

/// What a leader has last done. An operator may have changed the setting since.
pub(crate) fn recorded(copies: &Copies) -> Option<Backlog> {
    Some(Backlog { own: copies.get(OWN)?, set: copies.get(SET)? })
}

pub(super) async fn resize(to: &mut Client, seal: Option<&str>, size: Backlog) -> CallResult<bool> {
    let mut copies = Copies::read(to, seal).await?;
    let record = |name, bytes| copies.set(name, (size.set != size.own).then_some(bytes));
    let change = vec![set(SETTING, &size.set.to_string())];
    let requests = [record(OWN, size.own), record(SET, size.set), change].concat();
    copies.write(to, requests).await.map(|()| copies.are_kept())
}

/// The request that gives a server its own size back, and the one that raises it again.
pub(crate) async fn set_aside(
    connection: &mut Client,
    copies: &Copies,
) -> CallResult<Option<(Request, Request)>> {
    let Some(size) = recorded(copies) else { return Ok(None) };
    let [own, raised] = [size.own, size.set].map(|bytes| bytes.to_string());
    let holds = setting(connection, SETTING).await?.as_ref() == Some(&raised);
    Ok(holds.then(|| (set(SETTING, &own), set(SETTING, &raised))))
}
