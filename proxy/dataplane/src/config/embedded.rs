//! The section `[meta]`: a member of the metadata group that runs inside the proxy's process.

use super::ProxyConfig;
use codis_config::MetaConfig;
use codis_service::config::{Change, Configuration, Fault, Key, Setting, Table};

/// The section `[meta]`: whether there is an embedded member, and its settings, named as in
/// meta.toml.
#[derive(Debug, Clone, Default, PartialEq)]
pub struct Embedded {
    /// Whether the proxy runs a member of the metadata group.
    pub embedded: bool,
    /// The member's settings, without the product; see [`ProxyConfig::meta_config`].
    pub member: MetaConfig,
}

static EMBEDDED: Key = Key {
    name: "embedded",
    doc: &[" Whether the proxy runs a member of the metadata group."],
    change: Change::Restart,
    class: codis_service::config::Class::Guard,
    limits: || None,
};

/// Settings of the member that are taken from the proxy's own keys.
const OF_THE_PROXY: [&str; 10] = [
    "backend_user",
    "product_name",
    "product_auth",
    "protected_mode",
    "backend_tls",
    "backend_tls_ca",
    "backend_tls_certificate",
    "backend_tls_key",
    "backend_tls_check_name",
    "backend_tls_name",
];

/// Whether a key of meta.toml is allowed in the section. The coordinator's keys are not needed: no
/// old file has this section.
fn belongs(key: &Key) -> bool {
    !key.name.starts_with("coordinator_") && !OF_THE_PROXY.contains(&key.name)
}

impl Table for Embedded {
    fn rows(&self) -> Vec<(&'static Key, &dyn Setting)> {
        let switch: (&'static Key, &dyn Setting) = (&EMBEDDED, &self.embedded);
        let member = self.member.rows().into_iter().filter(|(key, _)| belongs(key));
        std::iter::once(switch).chain(member).collect()
    }

    fn setting_mut(&mut self, name: &str) -> Option<&mut dyn Setting> {
        if name == EMBEDDED.name {
            return Some(&mut self.embedded);
        }
        let (key, _) = self.member.rows().into_iter().find(|(key, _)| key.name == name)?;
        if belongs(key) { self.member.setting_mut(name) } else { None }
    }
}

impl Configuration for Embedded {
    fn check(&self) -> Vec<Fault> {
        self.member.check()
    }

    fn address_keys(&self) -> &'static [&'static str] {
        self.member.address_keys()
    }
}

impl ProxyConfig {
    /// The configuration of the embedded member, which has the proxy's product. `None` if there is
    /// no embedded member.
    #[must_use]
    pub fn meta_config(&self) -> Option<MetaConfig> {
        self.meta.embedded.then(|| MetaConfig {
            product_name: self.product_name.clone(),
            product_auth: self.product_auth.clone(),
            backend_user: self.backend_user.clone(),
            protected_mode: self.protected_mode,
            backend_tls: self.backend_tls,
            backend_tls_ca: self.backend_tls_ca.clone(),
            backend_tls_certificate: self.backend_tls_certificate.clone(),
            backend_tls_key: self.backend_tls_key.clone(),
            backend_tls_check_name: self.backend_tls_check_name,
            backend_tls_name: self.backend_tls_name.clone(),
            ..self.meta.member.clone()
        })
    }

    /// Whether the proxy gets its slots from a metadata group: one that `meta_addr` names, or that
    /// of the embedded member.
    #[must_use]
    pub fn follows_group(&self) -> bool {
        !self.meta_addr.is_empty() || self.meta.embedded
    }
}
