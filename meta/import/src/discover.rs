//! Finds all masters of a Redis Cluster from one of its nodes.

use crate::origin::Origin;
use crate::server::Server;
use crate::wire;
use crate::{ImportError, Result};
use codis_client::Value;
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

/// Checks that at least one proxy of the target accepts connections, because a running import would
/// retry for a minute.
///
/// # Errors
/// No proxy accepts a connection. The error is that of the last proxy tried.
pub async fn check_target(proxies: &[Server]) -> Result<()> {
    first_proxy(proxies).await.map(drop)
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
fn explained(error: &io::Error) -> String {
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
    let slots = origin.call(&[b"CLUSTER", b"SLOTS"]).await?.into_list();
    let masters: Vec<Server> =
        slots.into_iter().filter_map(|range| master(range, server)).collect();
    if masters.is_empty() {
        let why = "it is a node of a Redis Cluster that has no slots".into();
        return Err(ImportError::Source { address: server.address.clone(), why });
    }
    Ok(masters)
}

/// The master of a range of slots, which is its first node. An empty host means the host of the
/// node that was asked.
fn master(range: Value, asked: &Server) -> Option<Server> {
    let mut node = range.into_list().into_iter().nth(2)?.into_list().into_iter();
    let host = node.next().and_then(Value::into_bytes).unwrap_or_default();
    let host = String::from_utf8(host).ok()?;
    let port = node.next()?.integer()?;
    let own = || asked.address.rsplit_once(':').map_or("", |(host, _)| host).to_owned();
    let host = match host.as_str() {
        "" | "?" => own(),
        host if host.contains(':') => format!("[{host}]"),
        host => host.to_owned(),
    };
    Some(Server { address: format!("{host}:{port}"), ..asked.clone() })
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_master_is_found_at_the_address_that_its_cluster_reports() {
        let node = |host: &str| {
            let host = Value::Bytes(host.into());
            let node = Value::Array(vec![host, Value::Integer(7001), Value::Bytes("id".into())]);
            Value::Array(vec![Value::Integer(0), Value::Integer(5), node])
        };
        let asked = Server::parse("redis://:secret@10.0.0.1:7000").expect("good");
        for (host, address) in
            [("10.0.0.2", "10.0.0.2:7001"), ("", "10.0.0.1:7001"), ("::1", "[::1]:7001")]
        {
            let master = master(node(host), &asked).expect("whole");
            assert_eq!((master.address.as_str(), &master.login), (address, &asked.login));
        }
    }
}
