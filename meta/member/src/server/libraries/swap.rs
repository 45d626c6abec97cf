//! Replaces the code of a function library while clients may change it too.
//!
//! WATCH does not cover libraries, and scripts cannot load them. So a transaction reads the code
//! that it replaces. If that is a client's newer code, it is put back at once.

use std::collections::BTreeSet;

use codis_backup::capture::ServerConnection;
use codis_client::{Value, request};

use super::LibraryError;

/// An entry of FUNCTION LIST.
#[derive(Debug, PartialEq, Eq)]
pub(super) struct Library {
    pub(super) name: String,
    pub(super) code: Vec<u8>,
    /// The names of its functions, in lower case.
    pub(super) functions: BTreeSet<String>,
}

fn list_request(pattern: &str) -> [&str; 5] {
    ["FUNCTION", "LIST", "WITHCODE", "LIBRARYNAME", pattern]
}

fn parse(list: Value) -> Vec<Library> {
    let library = |entry: Value| {
        let entry = entry.into_list();
        let field = |name| {
            Some(&entry.as_chunks::<2>().0.iter().find(|pair| pair[0].text() == Some(name))?[1])
        };
        let functions = field("functions")?.clone().into_list().into_iter();
        let names = functions.filter_map(|function| function.into_fields().remove("name"));
        Some(Library {
            name: field("library_name")?.text()?.to_owned(),
            code: field("library_code")?.bytes()?.to_vec(),
            functions: names.map(|name| name.to_ascii_lowercase()).collect(),
        })
    };
    list.into_list().into_iter().filter_map(library).collect()
}

/// The libraries whose names match a pattern, in any letter case.
pub(super) async fn list(
    server: &mut ServerConnection,
    pattern: &str,
) -> Result<Vec<Library>, LibraryError> {
    Ok(parse(server.call(&list_request(pattern)).await?))
}

/// Gives a library this code, or deletes it for `None`. Returns the code that it had.
async fn swap(
    server: &mut ServerConnection,
    name: &str,
    code: Option<&[u8]>,
) -> Result<Option<Vec<u8>>, LibraryError> {
    let change = match code {
        Some(code) => request(&[&b"FUNCTION"[..], b"LOAD", b"REPLACE", code]),
        None => request(&["FUNCTION", "DELETE", name]),
    };
    let replies = server.transact(vec![request(&list_request(name)), change]).await?;
    let mut before = replies.ok_or(LibraryError::Promotion)?.into_iter().take(1).flat_map(parse);
    Ok(before.find(|library| library.name == name).map(|library| library.code))
}

/// Replaces the code of `library`, unless a client has changed or deleted it since it was read.
pub(super) async fn replace(
    server: &mut ServerConnection,
    library: &Library,
    code: Vec<u8>,
) -> Result<(), LibraryError> {
    let (mut expected, mut wanted, mut result) = (Some(library.code.clone()), Some(code), Ok(()));
    // Each further round needs another change by a client.
    loop {
        let found = match swap(server, &library.name, wanted.as_deref()).await {
            Err(error) if result.is_err() => {
                return Err(LibraryError::Undone(library.name.clone(), error.into()));
            }
            found => found?,
        };
        if found == expected || found == wanted {
            return result;
        }
        (expected, wanted, result) = (wanted, found, Err(LibraryError::Changed));
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use codis_client::{Dialer, Login};
    use codis_testbed::{PATIENCE, Redis, not_applicable};

    fn code(result: u32) -> String {
        format!("#!lua name=shop\nredis.register_function('Get', function() return {result} end)")
    }

    #[tokio::test]
    async fn what_a_client_does_to_a_library_after_it_was_read_stays_in_effect() {
        let redis = Redis::start();
        let (address, mut client) = (redis.address(), redis.client());
        if client.call(&["FUNCTION", "LOAD", &code(1)]).error().is_some() {
            return not_applicable("the server has no functions");
        }
        let (dialer, login) = (Dialer::default(), Login::with_password(""));
        let socket = codis_client::connect(&dialer, &address, &login, PATIENCE).await;
        let mut server = ServerConnection::new(&address, socket.expect("it connects"));
        let read = list(&mut server, "*").await.expect("a list").remove(0);
        assert_eq!(read.functions, ["get".to_owned()].into());
        for (meanwhile, is_replaced, left) in [
            (&["PING"][..], true, Some(code(2))),
            (&["FUNCTION", "LOAD", "REPLACE", &code(3)], false, Some(code(3))),
            (&["FUNCTION", "FLUSH"], false, None),
        ] {
            assert_eq!(client.call(meanwhile).error(), None);
            assert_eq!(replace(&mut server, &read, code(2).into()).await.is_ok(), is_replaced);
            let found = list(&mut server, "*").await.expect("a list").pop();
            assert_eq!(found.map(|library| library.code), left.map(String::into_bytes));
        }
    }
}
