//! Finds the proxies that an import or a restore writes to.

use super::Session;
use super::import::{Scope, certificates, prepared};
use crate::Failure;
use codis_import::Server;
use codis_proto::admin::v1 as api;
use codis_service::address::{host_port, join};
use codis_service::tls::Dialing;
use std::net::IpAddr;

impl Session {
    /// The proxies to write to. Each connection to one proves that it has reached their product.
    pub(super) async fn proxies(&mut self, scope: &Scope) -> Result<Vec<Server>, Failure> {
        let password = scope.to_auth_file.as_deref();
        if !scope.to.is_empty() {
            let named = prepared(scope.to.clone(), password, scope)?;
            return Ok(codis_import::discover_target(named).await?);
        }
        let mut running = self.list_proxies().await?.proxies;
        running.retain(|proxy| proxy.connected);
        if running.is_empty() {
            let text = "no proxy is running: start one, or specify one with --to";
            return Err(Failure::Said(text.into()));
        }
        let of_members = self.tls_ca.as_ref().map(|path| path.display().to_string());
        let ca = scope.cacert.clone().or(of_members);
        let dialing = ca.map(|ca| certificates(&ca, scope)).transpose()?;
        let machine = rustix::system::uname().nodename().to_string_lossy().into_owned();
        let mut proxies = Vec::new();
        for proxy in &running {
            let servers = addresses(proxy, &machine).into_iter().map(Server::at).collect();
            let mut servers = prepared(servers, password, scope)?;
            let encrypted = prepared(Vec::from_iter(tls_address(proxy)), password, scope)?;
            servers.extend(encrypted.into_iter().map(|it| with_tls(it, dialing.clone())));
            proxies.push(servers);
        }
        let processes = running.iter().filter_map(|proxy| Some(proxy.model.as_ref()?.process));
        Ok(codis_import::reach_product(proxies, &Vec::from_iter(processes)).await?)
    }
}

/// The addresses without TLS at which a program on `machine` may reach a proxy. A loopback address
/// of another machine is left out, because whoever has it here would get the password.
fn addresses(proxy: &api::Proxy, machine: &str) -> Vec<String> {
    let Some(model) = proxy.model.as_ref().filter(|it| it.proto_type != "unix") else {
        return Vec::new();
    };
    let Ok((host, port)) = host_port(&model.proxy_addr) else { return Vec::new() };
    let is_loopback =
        host == "localhost" || host.parse::<IpAddr>().is_ok_and(|ip| ip.is_loopback());
    match (model.hostname == machine, is_loopback) {
        (false, true) => Vec::new(),
        // In protected mode, it serves only the second one.
        (true, false) => vec![model.proxy_addr.clone(), join("127.0.0.1", port)],
        _ => vec![model.proxy_addr.clone()],
    }
}

fn tls_address(proxy: &api::Proxy) -> Option<Server> {
    let address = &proxy.stats.as_ref()?.proxy_tls_addr;
    (!address.is_empty()).then(|| Server::at(address))
}

fn with_tls(server: Server, dialing: Option<Dialing>) -> Server {
    Server { is_encrypted: true, dialing, ..server }
}

#[cfg(test)]
mod tests {
    use super::*;
    use codis_proto::meta::v1 as meta;

    #[test]
    fn a_loopback_address_is_dialled_only_on_the_machine_of_its_proxy() {
        for (address, machine, dialled) in [
            ("127.0.0.1:19000", "a", "127.0.0.1:19000"),
            ("127.0.0.1:19000", "b", ""),
            ("[::1]:19000", "b", ""),
            ("a:19000", "a", "a:19000 127.0.0.1:19000"),
            ("a:19000", "b", "a:19000"),
        ] {
            let (proxy_addr, hostname) = (address.to_owned(), "a".to_owned());
            let model = Some(meta::Proxy { proxy_addr, hostname, ..Default::default() });
            let proxy = api::Proxy { model, ..Default::default() };
            assert_eq!(addresses(&proxy, machine).join(" "), dialled, "{address} at {machine}");
        }
    }
}
