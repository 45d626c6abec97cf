//! A whole product: a metadata group, an operator, groups of servers, and proxies.

use crate::{Admin, MemberGroup, MemberOptions, Proxy, ProxyOptions, eventually};
use std::ops::RangeInclusive;
use std::path::Path;

/// The programs of a product, set up step by step as an operator would. They end when dropped. The
/// caller starts the servers, because nearly every test needs other ones.
#[derive(Debug)]
pub struct Cluster {
    /// In the order of their start.
    pub proxies: Vec<Proxy>,
    /// The metadata group.
    pub group: MemberGroup,
    /// Its operator.
    pub admin: Admin,
    /// The line of the configuration files that has the password, if there is one.
    auth: String,
}

impl Cluster {
    /// Starts the metadata group. `admin` is the program codis-admin. `password` is the product's,
    /// or empty.
    #[must_use]
    pub fn start(founders: Vec<MemberOptions>, admin: &Path, password: &str) -> Self {
        let auth = if password.is_empty() {
            String::new()
        } else {
            format!("product_auth = {password:?}")
        };
        let group = MemberGroup::start(founders.into_iter().map(|it| it.set(&auth)).collect());
        let admin = Admin::new(admin, &group.addresses());
        let admin = if password.is_empty() { admin } else { admin.with_auth(password) };
        Self { proxies: Vec::new(), group, admin, auth }
    }

    /// Creates a group with these servers, of which the first is the master, and assigns it slots.
    pub fn add_group(&self, gid: u32, servers: &[String], slots: RangeInclusive<u32>) {
        self.admin.run(&format!("group create --gid {gid}"));
        for address in servers {
            self.admin.run(&format!("group add --gid {gid} --addr {address}"));
        }
        let (beg, end) = slots.into_inner();
        self.admin.run(&format!("slots assign --beg {beg} --end {end} --gid {gid}"));
    }

    /// The options of a proxy that follows the metadata group.
    #[must_use]
    pub fn proxy_options(&self, binary: &Path) -> ProxyOptions {
        ProxyOptions::following(binary, &self.group.addresses()).set(&self.auth)
    }

    /// Starts proxies, and waits until they have registered. They accept connections before that.
    pub fn add_proxies(&mut self, count: usize, options: &ProxyOptions) {
        self.proxies.extend((0..count).map(|_| Proxy::start(options)));
        eventually("the proxies follow the group", || {
            let list = self.admin.run("proxy list");
            self.proxies.iter().all(|proxy| list.contains(&proxy.address()))
        });
    }
}
