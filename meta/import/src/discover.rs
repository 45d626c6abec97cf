//! Finds all masters of a Redis Cluster from one of its nodes.

use crate::cluster::Cluster;
use crate::origin::Origin;
use crate::product::Product;
use crate::server::Server;
use crate::wire;
use crate::{ImportError, Result};
use codis_conventions::info::Info;
use codis_service::tls;
use std::io;

/// The servers that hold the data of the named ones: a server itself, or all masters if it is a
/// node of a Redis Cluster.
///
/// # Errors
/// A server does not answer, or its cluster has no slots.
pub async fn discover(named: Vec<Server>) -> Result<Vec<Server>> {
    let mut found: Vec<Server> = Vec::new();
    for server in named {
        // A running import retries. Before it starts, an error most likely means a wrong address or
        // password.
        if let Err(error) = greet(&server).await {
            let why = explained(&error);
            return Err(ImportError::Source { address: server.address, why });
        }
        let mut origin = Origin::new(server.clone());
        let servers = if server.share.is_none() && origin.is_cluster().await? {
            masters(&server, &mut origin).await?
        } else {
            vec![server]
        };
        for server in servers {
            if !found
                .iter()
                .any(|other| other.address == server.address && other.database == server.database)
            {
                found.push(server);
            }
        }
    }
    Ok(found)
}

/// The servers to write to: the named ones, or the masters of a Redis Cluster. Checks that one
/// accepts connections, because a running import would retry for a minute. If that one is a proxy,
/// all connections must reach its product from then on.
///
/// # Errors
/// No proxy accepts a connection, or two belong to different products.
pub async fn discover_target(proxies: Vec<Server>) -> Result<Vec<Server>> {
    let first = first_proxy(&proxies).await?;
    let failed = |server: &Server, error: io::Error| ImportError::Proxy {
        address: server.address.clone(),
        why: explained(&error),
    };
    let (product, masters) = examine(first).await.map_err(|error| failed(first, error))?;
    for other in proxies.iter().filter(|it| it.address != first.address) {
        if let (Some(product), Ok(mut socket)) = (&product, wire::connect(other).await) {
            product.prove(&mut socket).await.map_err(|error| failed(other, error))?;
        }
    }
    let proven = proxies.iter().map(|it| Server { product: product.clone(), ..it.clone() });
    Ok(masters.unwrap_or_else(|| proven.collect()))
}

/// The product of a proxy, or the masters of a node of a Redis Cluster.
async fn examine(server: &Server) -> io::Result<(Option<Product>, Option<Vec<Server>>)> {
    let mut socket = wire::connect(server).await?;
    let process = Info::parse(&wire::call(&mut socket, &[b"INFO"]).await?.into_text()).process;
    if process.codis_version.is_some() {
        return Ok((Product::behind(&mut socket).await?, None));
    } else if process.is_cluster != Some(true) {
        return Ok((None, None));
    }
    let slots = wire::good(wire::call(&mut socket, &[b"CLUSTER", b"SLOTS"]).await?)?;
    let cluster = Cluster::new(slots, &Server { is_node: true, ..server.clone() })?;
    Ok((None, Some(cluster.masters)))
}

/// The first proxy that accepts a connection.
pub(crate) async fn first_proxy(proxies: &[Server]) -> Result<&Server> {
    let mut last = ImportError::Target("there is no proxy".to_owned());
    for proxy in proxies {
        match greet(proxy).await {
            Ok(()) => return Ok(proxy),
            Err(error) => {
                last =
                    ImportError::Proxy { address: proxy.address.clone(), why: explained(&error) };
            }
        }
    }
    Err(last)
}

/// An error at the first contact, with what to do about it.
pub(crate) fn explained(error: &io::Error) -> String {
    // With TLS 1.3, a server refuses a client after the handshake.
    let text = tls::explain(error).map_or_else(|| error.to_string(), |why| format!("TLS: {why}"));
    let known = [
        ("by the configured CA", "name the CA that signed its certificate with --cacert"),
        ("requires a client certificate", "give one with --cert and --key"),
        ("not valid for name", "--any-name accepts it as it is"),
        ("does not speak TLS", "write redis://"),
        (
            "NOAUTH",
            "give its password: redis://:PASSWORD@HOST:PORT, --from-auth-file or --to-auth-file. \
             Name any other user than `default` as in redis://USER@HOST:PORT",
        ),
        ("WRONGPASS", "check its password; spaces before and after it count"),
        ("without any password", "it has none; leave the password out"),
        ("reset by peer", "if this port uses TLS, write rediss://"),
    ];
    match known.iter().find(|(part, _)| text.contains(part)) {
        Some((_, advice)) => format!("{text}: {advice}"),
        None => text,
    }
}

async fn greet(server: &Server) -> io::Result<()> {
    wire::good(wire::call(&mut wire::connect(server).await?, &[b"PING"]).await?).map(drop)
}

async fn masters(server: &Server, origin: &mut Origin) -> Result<Vec<Server>> {
    let slots = origin.call(&[b"CLUSTER", b"SLOTS"]).await?;
    Ok(Cluster::new(slots, server).map_err(|error| origin.failed(error))?.masters)
}
