//! Lists of servers on the command line. Commas and spaces both separate them.

use codis_proto::admin::v1 as api;
use codis_service::address::plain;

/// The items of one argument.
#[derive(Debug, Clone)]
pub(crate) struct List<T>(pub(crate) Vec<T>);

/// The items of all arguments.
pub(crate) fn joined<T>(lists: Vec<List<T>>) -> Vec<T> {
    lists.into_iter().flat_map(|list| list.0).collect()
}

/// Splits an argument. A zone may contain spaces, so it ends only before an address.
fn items(text: &str) -> Vec<String> {
    let mut items = Vec::<String>::new();
    for piece in text.split(',') {
        let mut is_in_zone = false;
        for word in piece.split_whitespace() {
            match items.last_mut().filter(|_| is_in_zone && !word.contains([':', '/'])) {
                Some(last) => *last += &format!(" {word}"),
                None => {
                    is_in_zone = word.contains('=');
                    items.push(word.to_owned());
                }
            }
        }
    }
    items
}

/// Parses addresses.
pub(crate) fn addresses(text: &str) -> Result<List<String>, String> {
    let plain = |item: &String| plain(item).map_err(|error| error.to_string());
    items(text).iter().map(plain).collect::<Result<_, _>>().map(List)
}

/// Parses items of the form `ADDR` or `ADDR=ZONE`.
pub(crate) fn servers(text: &str) -> Result<List<api::DeclaredServer>, String> {
    let server = |item: &String| {
        let (addr, zone) =
            item.split_once('=').map_or((&**item, None), |(it, zone)| (it, Some(zone)));
        let addr = codis_state::server_address(addr).map_err(|refusal| refusal.message)?;
        if let Some(zone) = zone.filter(|zone| zone.contains('=')) {
            return Err(format!("{zone:?} is no zone: separate servers with commas or spaces"));
        }
        Ok(api::DeclaredServer { addr, datacenter: zone.map(str::to_owned), gid: 0 })
    };
    match addresses(text)?.0 {
        _ if text.trim().is_empty() => Err("it is empty".to_owned()),
        items => items.iter().map(server).collect::<Result<_, _>>().map(List),
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn commas_and_spaces_separate_servers() {
        let parsed = |text| {
            let shown = |it: api::DeclaredServer| format!("{}[{}]", it.addr, it.datacenter());
            servers(text).map(|list| list.0.into_iter().map(shown).collect::<String>())
        };
        for text in ["a:1=us east,b:1", "a:1=us east b:1", " a:1=us east, b:1,", "a:1=us east\nb:1"]
        {
            assert_eq!(parsed(text).as_deref(), Ok("a:1[us east]b:1[]"), "{text}");
        }
        for text in ["a:1=east,b", "a:1=east;b:1=west", "a:1 east", ""] {
            assert!(parsed(text).is_err(), "{text}");
        }
    }
}
