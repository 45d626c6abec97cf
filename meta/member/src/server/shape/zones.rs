//! Refuses a zone that is only another spelling of a known one.

use std::collections::BTreeMap;

use codis_proto::meta::v1 as pb;

/// Two spellings that would count as two zones.
#[derive(Debug, thiserror::Error)]
#[error(
    "the zones {new:?} of {server} and {known:?} differ only in letter case or spaces: use one \
     spelling"
)]
pub(in crate::server) struct ZoneClash {
    server: String,
    new: String,
    known: String,
}

/// Checks the zones that are `given` to servers, by address. Those that servers have already pass.
pub(in crate::server) fn check<'a>(
    data: &'a pb::State,
    mut given: BTreeMap<&'a str, &'a str>,
) -> Result<(), ZoneClash> {
    let servers = data.groups.values().flat_map(|group| &group.servers);
    let spares = data.spares.iter().map(|(address, spare)| (address, &spare.datacenter));
    let folded = |zone: &str| zone.trim().to_lowercase();
    let mut spellings = BTreeMap::<String, Vec<&str>>::new();
    for (address, zone) in servers.map(|it| (&it.address, &it.datacenter)).chain(spares) {
        if given.get(address.as_str()).is_none_or(|new| new == zone) {
            given.remove(address.as_str());
            spellings.entry(folded(zone)).or_default().push(zone);
        }
    }
    for (server, new) in given {
        let known = spellings.entry(folded(new)).or_insert_with(|| vec![new]);
        if !known.contains(&new) {
            let (server, new, known) = (server.into(), new.into(), known[0].into());
            return Err(ZoneClash { server, new, known });
        }
    }
    Ok(())
}

impl From<ZoneClash> for tonic::Status {
    fn from(clash: ZoneClash) -> Self {
        Self::invalid_argument(clash.to_string())
    }
}
