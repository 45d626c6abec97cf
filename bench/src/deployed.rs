//! A product as the manual recommends it: built-in placement rules, and a user with key patterns
//! and a limit.

use crate::contender::{Contender, Setup, start_codis};
use crate::programs::Programs;
use codis_testbed::{Cluster, ProxyOptions, Redis, converges};
use std::path::{Path, PathBuf};

/// The name and the password of the user.
const LOGIN: [&str; 2] = ["shop", "secret"];

/// It covers the keys and the channel of every load.
const RULES: &str = "~key:* ~list ~multi:* &news +@all -@dangerous";

/// It is counted against, but never reached.
const REQUESTS_PER_SECOND_MAX: u32 = 50_000_000;

/// A new product with one member, and a group for each server.
#[derive(Debug)]
pub struct Deployed {
    /// It has no proxies: they belong to the contenders.
    pub cluster: Cluster,
    proxy: PathBuf,
}

impl Deployed {
    /// Starts it with the programs in the folder of `proxy`. The servers must be empty.
    ///
    /// # Panics
    /// It does not start.
    #[must_use]
    pub fn start(proxy: &Path, servers: &[Redis]) -> Self {
        let (meta, admin) =
            (proxy.with_file_name("codis-meta"), proxy.with_file_name("codis-admin"));
        let cluster = Programs { meta, proxy: proxy.to_owned(), admin }.cluster(1);
        let addresses = Vec::from_iter(servers.iter().map(Redis::address)).join(" ");
        cluster.admin.run(&format!("create {addresses} --replicas 0 --confirm"));
        let ([user, password], file) = (LOGIN, tempfile::NamedTempFile::new().expect("a file"));
        std::fs::write(&file, password).expect("the file can be written");
        let path = file.path().display();
        cluster.admin.run(&format!("user set {user} on {RULES} --password-file {path}"));
        let limit = format!("--requests-per-second {REQUESTS_PER_SECOND_MAX}");
        cluster.admin.run(&format!("user limit {user} {limit}"));
        Self { cluster, proxy: proxy.to_owned() }
    }

    /// The options of one of its proxies.
    #[must_use]
    pub fn proxy_options(&self) -> ProxyOptions {
        self.cluster.proxy_options(&self.proxy)
    }

    /// Starts a proxy with such options, whose clients log in as the user.
    ///
    /// # Panics
    /// It does not start.
    #[must_use]
    pub fn contender(name: &str, options: ProxyOptions, setup: &Setup<'_>) -> Contender {
        let (address, proxy) = start_codis(options, setup);
        converges("the proxy serves", || proxy.admin("/healthz").status == 200);
        Contender::of_codis(name, (address, proxy), Some(LOGIN))
    }
}
