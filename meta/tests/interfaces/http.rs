//! The HTTP routes of members and proxies, the fields of their JSON, and the metrics.

use codis_testbed::{HttpAnswer, Proxy, eventually, http_get, http_request};
use serde_json::Value as Json;
use sha2::{Digest, Sha256};

use crate::list::{ANY, List};
use crate::product::Product;

/// In these routes, `X` is the xauth, `SERVER` a server of the product, and so on: see [`Port`].
const MEMBER_READS: &str = "/ /healthz /metrics /discovery /topom /topom/model /topom/stats \
    /topom/slots /api/topom/model /api/topom/xping/X /api/topom/stats/X /api/topom/slots/X \
    /api/topom/group/info/SERVER /api/topom/sentinels/info/SPARE \
    /api/topom/sentinels/info/SPARE/monitored";

const PROXY_READS: &str = "/ /healthz /readyz /writez /metrics /proxy /proxy/model /proxy/stats \
    /proxy/slots /api/proxy/model /api/proxy/xping/X /api/proxy/stats/X /api/proxy/stats/X/7 \
    /api/proxy/slots/X";

/// Below `/api/topom`. Only the existence of a route is noted, so most arguments are refused.
const MEMBER_CHANGES: &str = "/group/create/X/9 /group/remove/X/9 /group/add/X/9/SPARE \
    /group/add/X/9/SPARE/east /group/del/X/9/SPARE /group/promote/X/9/SPARE \
    /group/replica-groups/X/9/SPARE/1 /group/replica-groups-all/X/0 /group/action/create/X/SPARE \
    /group/action/remove/X/SPARE /group/resync/X/1 /group/resync-all/X /slots/action/create/X/0/9 \
    /slots/action/create-range/X/0/1/9 /slots/action/create-some/X/1/9/1 /slots/action/remove/X/0 \
    /slots/action/interval/X/0 /slots/action/disabled/X/0 /slots/assign/X /slots/assign/X/offline \
    /slots/rebalance/X/0 /proxy/create/X/PROXY /proxy/online/X/PROXY /proxy/reinit/X/none \
    /proxy/remove/X/none/0 /sentinels/add/X/SPARE /sentinels/del/X/SPARE/0 /sentinels/resync-all/X \
    /reload/X /loglevel/X/INFO /shutdown/X";

/// Below `/api/proxy`.
const PROXY_CHANGES: &str = "/start/X /stats/reset/X /loglevel/X/INFO /fillslots/X /sentinels/X \
    /sentinels/X/rewatch /forcegc/X /shutdown/X";

/// Labels whose values are words of ours that queries select by.
const ENUMERATED: [&str; 3] = ["state", "reason", "role"];

/// The admin port of a program, with the values of the words in capitals in its routes.
struct Port {
    program: &'static str,
    address: String,
    words: Vec<(&'static str, String)>,
}

impl Port {
    fn of_member(product: &Product, proxy: &Proxy) -> Self {
        let words = vec![
            ("X", xauth(&[&product.member.options().product])),
            ("SERVER", product.masters[0].address()),
            ("SPARE", product.spare.address()),
            ("PROXY", proxy.admin_address().to_owned()),
        ];
        Self { program: "codis-meta", address: product.member.address().to_owned(), words }
    }

    fn of_proxy(proxy: &Proxy) -> Self {
        let model: Json = serde_json::from_str(&proxy.admin("/proxy/model").body).expect("JSON");
        let text = |field: &str| model[field].as_str().expect("text");
        let words = vec![("X", xauth(&[text("product_name"), "", text("token")]))];
        Self { program: "codis-proxy", address: proxy.admin_address().to_owned(), words }
    }

    /// Requests a route, and notes it if it exists.
    fn ask(&self, method: &str, route: &str, found: &mut List) -> Option<(String, HttpAnswer)> {
        let path = route.split('/').map(|word| {
            let known = self.words.iter().find(|(name, _)| *name == word);
            known.map_or(word, |(_, value)| value.as_str())
        });
        let path = path.collect::<Vec<_>>().join("/");
        let answer = http_request(&self.address, method, &path, &[], "");
        if [404, 405, 501].contains(&answer.status) {
            return None;
        }
        let name = format!("http {} {method} {route}", self.program);
        found.add(&name, ANY);
        Some((name, answer))
    }

    fn read(&self, method: &str, route: &str, found: &mut List) {
        let Some((name, answer)) = self.ask(method, route, found) else { return };
        found.add(format!("{name} status"), answer.status);
        if route == "/metrics" {
            metrics(self.program, &answer.body, found);
        } else if let Ok(json) = serde_json::from_str(&answer.body) {
            found.add_json(&format!("{name} "), &json, is_opaque);
        }
    }
}

/// The paths whose content is a server's INFO.
fn is_opaque(path: &str) -> bool {
    path.ends_with("group.stats.*.stats") || path.contains("/group/info/")
}

fn xauth(known: &[&str]) -> String {
    let known: String = known.iter().map(|part| format!("-[{part}]")).collect();
    let hash = Sha256::digest(format!("Codis-XAuth{known}"));
    hash[..16].iter().map(|byte| format!("{byte:02x}")).collect()
}

pub(crate) fn read(product: &Product, proxy: &Proxy, found: &mut List) {
    eventually("the member has the statistics of the proxy and of all servers", || {
        let stats = http_get(product.member.address(), "/topom/stats").body;
        let stats: Json = serde_json::from_str(&stats).unwrap_or_default();
        let all = |of: &str| stats[of]["stats"].as_object().into_iter().flat_map(|o| o.values());
        all("group").filter(|server| server["stats"].is_object()).count() == 3
            && all("proxy").any(|proxy| proxy["stats"]["ops"]["total"].as_u64() > Some(50))
    });
    eventually("the member has compared the clocks", || {
        let page = http_get(product.member.address(), "/metrics").body;
        page.contains("codis_meta_clock_offset_seconds{")
    });
    let (member, proxy) = (Port::of_member(product, proxy), Port::of_proxy(proxy));
    MEMBER_READS.split(' ').for_each(|route| member.read("GET", route, found));
    PROXY_READS.split(' ').for_each(|route| proxy.read("GET", route, found));
    member.read("POST", "/api/admin/ListSlots", found);
}

/// Ends the member and the proxy.
pub(crate) fn change(product: &Product, proxy: &Proxy, found: &mut List) {
    let (member, proxy) = (Port::of_member(product, proxy), Port::of_proxy(proxy));
    for route in MEMBER_CHANGES.split(' ') {
        member.ask("PUT", &format!("/api/topom{route}"), found);
    }
    for route in PROXY_CHANGES.split(' ') {
        proxy.ask("PUT", &format!("/api/proxy{route}"), found);
    }
}

/// Notes each family with its type, and the labels of its samples.
fn metrics(program: &str, page: &str, found: &mut List) {
    for line in page.lines() {
        if let Some((family, kind)) = line.strip_prefix("# TYPE ").and_then(|l| l.split_once(' ')) {
            found.add(format!("metric {program} {family}"), kind);
        }
        let Some((sample, labels)) = line.split_once('{').filter(|_| !line.starts_with('#')) else {
            continue;
        };
        for (label, value) in labels.split("\",").filter_map(|pair| pair.split_once("=\"")) {
            found.add(format!("metric {program} {sample}{{{label}}}"), ANY);
            if ENUMERATED.contains(&label) {
                let value = value.split('"').next().unwrap_or_default();
                found.add(format!("metric {program} {sample}{{{label}={value}}}"), ANY);
            }
        }
    }
}
