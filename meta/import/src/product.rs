//! Proves which product a connection has reached.
//!
//! An address proves nothing: the `127.0.0.1:19000` that a distant proxy announces may be a proxy
//! of another product here. So the first connection must reach a process that the metadata group
//! lists, and each later one must report the same product.

use crate::discover::explained;
use crate::server::Server;
use crate::wire;
use crate::{ImportError, Result};
use codis_client::Socket;
use codis_conventions::info::field;
use serde::{Deserialize, Serialize};
use std::{fmt, io};
use tokio::task::JoinSet;

/// A product, as its proxies report it.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
pub struct Product {
    name: String,
    /// The id of its metadata group. Two products may have one name.
    id: String,
}

impl fmt::Display for Product {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        write!(f, "the product '{}' ({})", self.name.escape_debug(), self.id.escape_debug())
    }
}

impl Product {
    /// The product of the proxy at this connection; `None` if it is no proxy.
    pub(crate) async fn behind(socket: &mut Socket) -> io::Result<Option<Self>> {
        let info = wire::good(wire::call(socket, &[b"INFO", b"proxy"]).await?)?.into_text();
        let id = field(&info, "product_id").unwrap_or_default().to_owned();
        Ok(field(&info, "product_name").map(|name| Self { name: name.to_owned(), id }))
    }

    /// Fails unless this connection has reached this product.
    pub(crate) async fn prove(&self, socket: &mut Socket) -> io::Result<()> {
        match Self::behind(socket).await? {
            Some(found) if found == *self => Ok(()),
            found => Err(io::Error::other(format!("it is {}, and not one of {self}", kind(found)))),
        }
    }
}

fn kind(product: Option<Product>) -> String {
    product.map_or_else(|| "no proxy".to_owned(), |product| format!("a proxy of {product}"))
}

/// Chooses an address for each proxy of a product. `proxies` has the addresses of each, the
/// preferred one first, and `processes` identifies the proxies that the metadata group lists.
///
/// # Errors
/// No address leads to one of these processes.
pub async fn reach_product(proxies: Vec<Vec<Server>>, processes: &[u64]) -> Result<Vec<Server>> {
    let mut attempts = JoinSet::new();
    for (number, addresses) in proxies.into_iter().enumerate() {
        let processes = processes.to_vec();
        attempts.spawn(async move { (number, reach_proxy(addresses, &processes).await) });
    }
    let mut attempts = attempts.join_all().await;
    attempts.sort_by_key(|(number, _)| *number);
    let (mut reached, mut failures) = (Vec::new(), Vec::new());
    for (_, attempt) in attempts {
        match attempt {
            Ok(proxy) => reached.push(proxy),
            // Those of one proxy are enough to find the cause.
            Err(causes) => failures = causes,
        }
    }
    if reached.is_empty() { Err(ImportError::Unreached(failures.join("; "))) } else { Ok(reached) }
}

/// The first address that leads to one of the processes, or else what is wrong with each.
async fn reach_proxy(addresses: Vec<Server>, processes: &[u64]) -> Result<Server, Vec<String>> {
    let mut causes = Vec::new();
    for server in addresses {
        match identify(&server, processes).await {
            Ok(product) => return Ok(Server { product, ..server }),
            Err(error) => causes.push(format!("{}: {}", server.address, explained(&error))),
        }
    }
    Err(causes)
}

async fn identify(server: &Server, processes: &[u64]) -> io::Result<Option<Product>> {
    let mut socket = wire::connect(server).await?;
    let product = Product::behind(&mut socket).await?;
    let info = wire::good(wire::call(&mut socket, &[b"INFO", b"server"]).await?)?.into_text();
    let run_id = field(&info, "run_id").unwrap_or_default();
    match processes.iter().any(|process| run_id.starts_with(&format!("{process:016x}"))) {
        true => Ok(product),
        false => Err(io::Error::other(format!(
            "it is {}, which the metadata group does not list",
            kind(product)
        ))),
    }
}
