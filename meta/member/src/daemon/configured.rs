//! Runs a member from its configuration.

use futures_util::future::BoxFuture;
use std::net::SocketAddr;
use std::path::Path;

use super::{Plan, run_plan};
use crate::auth::Token;
use crate::config::{HttpCompat, MetaConfig};
use crate::coordinator::{Coordinator, Kind};
use crate::server::{StandbyAccess, Tls};
use codis_client::{Dialer, TlsSettings};
use codis_service::tls::Reloaded;

/// Runs a member until `shutdown`. `ready` is called with the address of the port once everything
/// is served.
///
/// # Errors
/// Why the member cannot run or continue: a sentence for the operator.
pub async fn run(
    config: MetaConfig,
    ready: impl FnOnce(SocketAddr) + Send,
    shutdown: impl Future<Output = ()> + Send,
) -> Result<(), String> {
    run_boxed(config, Box::new(ready), Box::pin(shutdown)).await
}

/// Without this step, each program would compile the whole future of a member again.
fn run_boxed<'a>(
    config: MetaConfig,
    ready: Box<dyn FnOnce(SocketAddr) + Send + 'a>,
    shutdown: BoxFuture<'a, ()>,
) -> BoxFuture<'a, Result<(), String>> {
    Box::pin(
        async move { run_plan(Plan::of(&config)?, |begun| ready(begun.address), shutdown).await },
    )
}

impl Plan {
    /// The plan for `config`.
    ///
    /// # Errors
    /// Which setting cannot be used: a sentence for the operator.
    pub fn of(config: &MetaConfig) -> Result<Self, String> {
        // `MetaConfig::check` cannot check this: a member inside a proxy gets its password from the
        // proxy.
        if config.http_compat == HttpCompat::Password && config.product_auth.is_empty() {
            return Err("http_compat = \"password\" needs a product_auth, which is the password: \
                        set it, or another http_compat"
                .to_owned());
        }
        if config.product_auth.is_empty() && !config.product_auth_also.is_empty() {
            return Err("product_auth_also needs a product_auth, without which any password is \
                        accepted: set that, or remove this one"
                .to_owned());
        }
        let viewer_auth = config.viewer_auth.clone();
        if !viewer_auth.is_empty()
            && (config.product_auth.is_empty()
                || [&config.product_auth, &config.product_auth_also].contains(&&viewer_auth))
        {
            return Err(
                "viewer_auth needs a product_auth that differs from it: otherwise a viewer \
                        can change everything"
                    .to_owned(),
            );
        }
        Ok(Self {
            viewer_auth,
            coordinator: coordinator(config),
            product: config.product_name.clone(),
            product_auth: config.product_auth.clone(),
            product_auth_also: config.product_auth_also.clone(),
            listen: config.listen_addr(),
            protected_mode: config.protected_mode,
            http_compat: config.http_compat,
            data_dir: config.data_dir.clone().into(),
            own: config.own_member(),
            founders: config.founding_members(),
            zone: config.zone.clone(),
            machine: config.machine.clone(),
            settings: config.initial_settings(),
            times: config.ticks(),
            tls: tls(config)?,
            servers: server_dialer(config)?.with_user(&config.backend_user),
            standby: standby(config)?,
            dns: (!config.dns_addr.is_empty())
                .then(|| (config.dns_addr.clone(), config.dns_domain.clone())),
        })
    }
}

/// The coordinator that the configuration names. Nothing depends on it, so a wrong name is no
/// error.
fn coordinator(config: &MetaConfig) -> Option<Coordinator> {
    let (name, addr) = (&config.coordinator_name, config.coordinator_addr.clone());
    let kind = Kind::named(name).filter(|_| !addr.is_empty());
    if kind.is_none() && !name.is_empty() {
        tracing::warn!(
            "the leader is published nowhere: coordinator_name must be \"zookeeper\", \"etcd\" or \
             \"filesystem\", and needs coordinator_addr"
        );
    }
    let auth = config.coordinator_auth.clone();
    Some(Coordinator { kind: kind?, addr, auth, auth_name: "coordinator_auth" })
}

/// The certificate of the port, if the configuration names one.
fn tls(config: &MetaConfig) -> Result<Option<Tls>, String> {
    if config.tls_certificate.is_empty() {
        return Ok(None);
    }
    let ca = (!config.tls_ca.is_empty()).then(|| Path::new(&config.tls_ca));
    Tls::load(Path::new(&config.tls_certificate), Path::new(&config.tls_key), ca)
        .map(Some)
        .map_err(|error| error.to_string())
}

fn standby(config: &MetaConfig) -> Result<StandbyAccess, String> {
    let ca = (!config.standby_tls_ca.is_empty()).then(|| Path::new(&config.standby_tls_ca));
    let trust = ca.map(|path| Reloaded::trust("standby_tls_ca", path)).transpose();
    // Servers trust the authority of the certificate with which the member logs in there.
    let files = match config.backend_tls && !config.backend_tls_certificate.is_empty() {
        true => [
            ("backend_tls_certificate", &config.backend_tls_certificate),
            ("backend_tls_key", &config.backend_tls_key),
        ],
        false => [("tls_certificate", &config.tls_certificate), ("tls_key", &config.tls_key)],
    };
    let [certificate, key] = files.map(|(setting, path)| (setting, Path::new(path)));
    let identity =
        (!files[0].1.is_empty()).then(|| Reloaded::identity(certificate, key)).transpose();
    Ok(StandbyAccess {
        token: Token::new(config.standby_auth.expose()).map_err(|error| error.to_string())?,
        trust: trust.map_err(|error| error.to_string())?,
        identity: identity.map_err(|error| error.to_string())?,
        listen: None,
        port: config.standby_port as u16,
        spool_bytes: config.standby_spool_size.0,
    })
}

fn server_dialer(config: &MetaConfig) -> Result<Dialer, String> {
    if !config.backend_tls {
        return Ok(Dialer::default());
    }
    let settings = TlsSettings {
        ca: config.backend_tls_ca.clone(),
        certificate: config.backend_tls_certificate.clone(),
        key: config.backend_tls_key.clone(),
        check_name: config.backend_tls_check_name,
        name: config.backend_tls_name.clone(),
    };
    Dialer::with_tls(settings).map_err(|error| error.to_string())
}
