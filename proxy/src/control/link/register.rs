//! The registration that a proxy sends to the group.

use super::super::facts::Facts;
use codis_dataplane::config::ProxyConfig;
use codis_proto::meta::v1 as pb;
use codis_state::VERSION;
use codis_state::limits::TEXT_BYTES_MAX;

/// The registration of this process. The epoch and the group's id are filled in for each attempt.
pub(super) fn registration(config: &ProxyConfig, facts: &Facts) -> pb::ProxyRegister {
    pb::ProxyRegister {
        product: config.product_name.clone(),
        protocol: VERSION,
        token: facts.token.get(),
        admin_addr: facts.admin_addr.clone(),
        proxy_addr: facts.proxy_addr.clone(),
        proto_type: config.proto_type.to_string(),
        datacenter: config.proxy_datacenter.clone(),
        start_unix_ms: u64::try_from(facts.started.unix_timestamp_nanos() / 1_000_000).unwrap_or(0),
        version: codis_service::release::VERSION.into(),
        hostname: shown(&facts.hostname),
        pid: facts.pid,
        shards: u32::try_from(facts.shards).unwrap_or(u32::MAX),
        directory: shown(&facts.pwd),
        system: shown(&facts.sys),
        epoch: 0,
        cluster: 0,
        process: facts.process,
    }
}

/// Makes `text` acceptable for the group, so that a directory with an odd name does not prevent
/// registration.
fn shown(text: &str) -> String {
    let mut shown: String = text.chars().map(|c| if c.is_control() { '?' } else { c }).collect();
    shown.truncate(shown.floor_char_boundary(TEXT_BYTES_MAX));
    shown
}

#[cfg(test)]
mod tests {
    use super::*;
    use codis_state::{State, VERSION};
    use pb::command::Change;
    use pb::outcome::Result as Answer;

    #[test]
    fn the_group_accepts_a_proxys_registration() {
        let admin = "127.0.0.1:11080".parse().expect("an address");
        let mut facts = Facts::gather(admin, "127.0.0.1:19000", (2, "io_uring"), None);
        facts.pwd = format!("/srv/\n{}", "\u{e9}".repeat(TEXT_BYTES_MAX));
        let register = registration(&ProxyConfig::default(), &facts);
        assert_eq!((register.shards, register.pid), (2, std::process::id()));
        let mut state = State::new();
        let mut answer = |index, change| {
            let command = pb::Command {
                version: VERSION,
                time_unix_ms: 1,
                change: Some(change),
                ..Default::default()
            };
            state.apply_command(index, &command).result
        };
        let product = pb::ProductCreate {
            name: register.product.clone(),
            cluster: 1,
            ..pb::ProductCreate::default()
        };
        answer(1, Change::ProductCreate(product));
        let outcome = answer(2, Change::ProxyRegister(register));
        assert!(!matches!(outcome, Some(Answer::Refused(_)) | None), "{outcome:?}");
    }
}
