//! The start of a proxy that follows a metadata group: its data directory, the embedded member if
//! there is one, the link, and the wait for the first topology. Once started, they are run by
//! [`crate::control`] and [`crate::member`].

use crate::control::{Begin, FIRST_WAIT, Facts, Kept, Link, LinkConfig, Signals};
use crate::member::Member;
use crate::persisted::{DataDir, PersistedTopology};
use crate::successor::Inside;
use codis_dataplane::config::ProxyConfig;
use codis_dataplane::topology::Topology;
use codis_member::config::MetaConfig;
use codis_service::address::host_port;
use codis_service::tls::{Reloaded, Trust};
use std::path::Path;
use std::sync::Arc;
use tracing::{info, warn};

/// The proxy's connection to its group, and the topology that it starts with.
pub struct Following {
    /// The link to the group.
    pub link: Link,
    /// The topology that the shards start with.
    pub topology: Arc<Topology>,
    /// The embedded member. Keep it until the group has been told that the proxy stops.
    pub member: Option<Inside>,
    /// The data directory of the proxy.
    pub dir: Arc<DataDir>,
}

/// Starts to follow the group that `config` names. The proxy identifies itself by the token in the
/// data directory, which is also put into `facts`. `is_successor`: this process replaces another
/// one. Returns `None` if the process was told to stop in the meantime.
///
/// # Errors
/// A sentence that says what cannot be used, or why the group refuses this proxy.
pub fn begin(
    config: &ProxyConfig,
    facts: &Facts,
    signals: &mut Signals,
    is_successor: bool,
) -> Result<Option<Following>, String> {
    let dir = DataDir::open(Path::new(&config.data_dir), &facts.token.get());
    let dir = dir.map_err(|error| error.to_string())?;
    facts.token.set(dir.token());
    let topology = persisted_topology(&dir, &config.product_name);
    let dir = Arc::new(dir);
    let kept = Kept { dir: Arc::clone(&dir), topology };
    let meta = config.meta_config();
    let addresses = addresses(config, meta.as_ref());
    let link = LinkConfig { addresses, tls_ca: tls_ca(config)?, is_successor };
    let start = meta.map(|meta| move || start_member(meta.clone()));
    let mut member = start.as_ref().map(|start| start()).transpose()?;
    let mut link = signals.follow(link, config, facts, kept)?;
    let failed = async {
        match &mut member {
            Some(member) => member.failed().await,
            None => std::future::pending().await,
        }
    };
    match signals.first_topology(&mut link, FIRST_WAIT, failed) {
        Begin::Serve(topology) => {
            let inside = |start| Inside { running: member, start: Box::new(start) };
            Ok(Some(Following { link, topology, member: start.map(inside), dir }))
        }
        Begin::Refused(reason) => Err(reason),
        Begin::End => Ok(None),
    }
}

fn start_member(config: MetaConfig) -> Result<Member, String> {
    let ready = |address| info!("the metadata member in this process serves at {address}");
    Member::start(move |shutdown| codis_member::daemon::run(config, ready, shutdown))
}

/// The topology persisted in `dir`, if it is intact and belongs to this product.
fn persisted_topology(dir: &DataDir, product: &str) -> Option<PersistedTopology> {
    match dir.load() {
        Ok(Some(persisted)) if persisted.product != product => {
            warn!(
                "ignoring the topology in {}: it belongs to product {:?}, not {product:?}",
                dir.topology_path().display(),
                persisted.product
            );
            None
        }
        Ok(persisted) => persisted,
        Err(error) => {
            warn!("ignoring the persisted topology until the group sends a new one: {error}");
            None
        }
    }
}

/// The addresses of the members: the embedded member first, then the others that the
/// configuration names.
fn addresses(config: &ProxyConfig, meta: Option<&MetaConfig>) -> Vec<String> {
    let mut addresses = Vec::new();
    if let Some(meta) = meta {
        // The member's certificate may not cover a loopback address.
        if meta.tls_certificate.is_empty() {
            addresses.extend(loopback(&meta.listen_addr()));
        }
        addresses.extend(meta.own_member().ok().map(|(_, address)| address));
        addresses.extend(meta.founding_members().into_values());
    }
    addresses.extend(config.meta_addr.iter().cloned());
    let mut seen = std::collections::HashSet::new();
    addresses.retain(|address| seen.insert(address.clone()));
    addresses
}

/// The address at which this machine itself reaches a listener at `listen`.
fn loopback(listen: &str) -> Option<String> {
    let (host, port) = host_port(listen).ok()?;
    Some(match host {
        "" | "0.0.0.0" => format!("127.0.0.1:{port}"),
        "::" => format!("[::1]:{port}"),
        _ => listen.to_owned(),
    })
}

/// The CA to check members by: the proxy's own setting, else that of the embedded member.
fn tls_ca(config: &ProxyConfig) -> Result<Option<Reloaded<Trust>>, String> {
    let inside = config.meta_config();
    let of_member = inside.as_ref().map_or("", |member| member.tls_ca.as_str());
    let (key, path) = match config.meta_tls_ca.as_str() {
        "" => ("meta.tls_ca", of_member),
        path => ("meta_tls_ca", path),
    };
    if path.is_empty() {
        let needed = inside.is_some_and(|member| !member.tls_certificate.is_empty());
        return if needed {
            Err("the embedded member has a certificate: set meta_tls_ca to the CA that signed it"
                .into())
        } else {
            Ok(None)
        };
    }
    Reloaded::trust(key, path.as_ref()).map(Some).map_err(|error| error.to_string())
}

#[cfg(test)]
mod tests {
    use super::*;

    fn config(toml: &str) -> ProxyConfig {
        codis_dataplane::config::parse(toml, "proxy.toml").expect("a good file").config
    }

    fn addresses_of(toml: &str) -> Vec<String> {
        let config = config(toml);
        addresses(&config, config.meta_config().as_ref())
    }

    #[test]
    fn the_embedded_member_is_asked_first() {
        let addresses = addresses_of(
            "meta_addr = [\"far:1\", \"10.0.0.2:18080\"]\n[meta]\nembedded = true\nadmin_addr = \
             \"10.0.0.1:18080\"\nmembers = [\"1@10.0.0.1:18080\", \"2@10.0.0.2:18080\", \
             \"3@10.0.0.3:18080\"]\n",
        );
        assert_eq!(addresses, ["10.0.0.1:18080", "10.0.0.2:18080", "10.0.0.3:18080", "far:1"]);
    }

    #[test]
    fn a_member_that_listens_everywhere_is_reached_by_the_loopback() {
        let addresses = addresses_of("[meta]\nembedded = true\nadmin_addr = \"0.0.0.0:18099\"\n");
        assert_eq!(addresses[0], "127.0.0.1:18099");
        assert_eq!(loopback("[::]:1").as_deref(), Some("[::1]:1"));
    }

    #[test]
    fn without_an_embedded_member_the_listed_ones_are_asked() {
        assert_eq!(addresses_of("meta_addr = [\"a:1\", \"b:2\", \"a:1\"]\n"), ["a:1", "b:2"]);
    }

    #[test]
    fn a_ca_that_cannot_be_read_is_named() {
        let error = tls_ca(&config("meta_tls_ca = \"/nowhere/ca.pem\"\n")).expect_err("no file");
        assert!(error.starts_with("meta_tls_ca = \"/nowhere/ca.pem\" cannot be read: "), "{error}");
        assert!(matches!(tls_ca(&config("")), Ok(None)));
    }

    #[test]
    fn a_persisted_topology_of_another_product_is_ignored() {
        let temp = tempfile::TempDir::new().expect("a directory");
        let dir = DataDir::open(temp.path(), &"0".repeat(32)).expect("it opens");
        let persisted = PersistedTopology {
            cluster: 1,
            product: "one".into(),
            persisted_unix_ms: 1,
            topology: codis_state::State::new().topology().clone(),
        };
        dir.save(persisted.clone()).expect("it is written");
        assert_eq!(persisted_topology(&dir, "one"), Some(persisted));
        assert_eq!(persisted_topology(&dir, "other"), None);
        std::fs::write(dir.topology_path(), "damaged").expect("written");
        assert_eq!(persisted_topology(&dir, "one"), None);
    }
}
