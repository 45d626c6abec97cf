//! A complete cluster on this machine: `codis-loadtest cluster`.
//!
//! [`Cluster::start`] starts Redis servers, and has [`codis_testbed::Cluster`] set up the product,
//! with one folder and free ports. Dropping a [`Cluster`] stops all processes and removes the
//! folder. If the owner is killed, the kernel kills the processes ([`codis_testbed::Process`]), and
//! a guard removes the folder ([`folder`]).

mod folder;
mod programs;

pub use codis_testbed::{ClusterError, Node};
pub use folder::Folder;
pub use programs::Programs;

use codis_testbed::{Admin, MemberOptions, Process, ProxyOptions, even_slots, free_port};
use serde::Serialize;
use std::net::TcpListener;
use std::path::{Path, PathBuf};
use std::time::Duration;

/// How long to wait for a proxy to end by itself.
const END_PATIENCE: Duration = Duration::from_secs(3);

/// The options of a [`Cluster`].
#[derive(Debug, Clone)]
pub struct ClusterOptions {
    /// Members of the metadata group with their own processes. With 0, the first proxy has an
    /// embedded member.
    pub members: usize,
    /// The number of proxies.
    pub proxies: usize,
    /// Shards per proxy.
    pub shards: usize,
    /// Groups of Redis servers. The slots are split evenly between them.
    pub groups: usize,
    /// Replicas per group, in addition to the master.
    pub replicas: usize,
    /// Whether servers write each change to a file before they reply, so that acknowledged writes
    /// survive SIGKILL.
    pub persistent: bool,
    /// The name of the product.
    pub product: String,
    /// Additional lines for the proxies' configuration.
    pub proxy_config: String,
    /// The preferred ports for the first proxy, its admin pages and the first member. If one is
    /// taken, another port is used.
    pub ports: Ports,
    /// The programs.
    pub programs: Programs,
    /// The folder for all files, empty or new; `None` for a temporary one.
    pub folder: Option<PathBuf>,
    /// Whether to keep the folder.
    pub keep: bool,
}

/// Preferred ports.
#[derive(Debug, Clone, Copy, Default)]
pub struct Ports {
    /// For the first proxy.
    pub proxy: Option<u16>,
    /// For its admin pages.
    pub admin: Option<u16>,
    /// For the first member.
    pub member: Option<u16>,
}

/// A running cluster.
#[derive(Debug)]
pub struct Cluster {
    // Fields are dropped in this order, the folder last.
    /// Proxy `i` is `proxies[i - 1]`.
    pub proxies: Vec<Node>,
    /// Members of the metadata group; empty if the first proxy has an embedded one.
    pub members: Vec<Node>,
    /// The servers of all groups. Each group has its initial master first, then its replicas.
    pub servers: Vec<Node>,
    /// The command line tool for this cluster.
    pub admin: Admin,
    admin_pages: Vec<String>,
    servers_each: usize,
    programs: Programs,
    folder: Folder,
}

/// The addresses of the cluster, as `--json` prints them.
#[derive(Debug, Clone, Serialize)]
pub struct Addresses {
    /// The folder of all files.
    pub folder: PathBuf,
    /// The proxies.
    pub proxies: Vec<ProxyAddress>,
    /// The members of the metadata group.
    pub members: Vec<String>,
    /// The groups.
    pub groups: Vec<GroupAddress>,
}

/// The addresses of a proxy.
#[derive(Debug, Clone, Serialize)]
pub struct ProxyAddress {
    /// The address for clients.
    pub address: String,
    /// The address of its admin pages.
    pub admin: String,
    /// Its process id.
    pub process: Option<u32>,
}

/// The servers and slots of a group.
#[derive(Debug, Clone, Serialize)]
pub struct GroupAddress {
    /// Its number.
    pub gid: u32,
    /// Its first slot.
    pub first_slot: u32,
    /// Its last slot.
    pub last_slot: u32,
    /// Its servers, the master first.
    pub servers: Vec<String>,
}

impl Cluster {
    /// Starts everything, and waits until clients are served.
    ///
    /// # Errors
    /// Something does not start. Everything started so far has been stopped.
    pub fn start(options: &ClusterOptions) -> Result<Self, ClusterError> {
        options.programs.check(options.members)?;
        let folder = Folder::make(options.folder.as_deref(), options.keep)?;
        let (programs, servers_each) = (options.programs.clone(), 1 + options.replicas);
        let start = |number| launch_server(options, &folder, number);
        let servers = (1..=options.groups * servers_each).map(start);
        let mut servers = servers.collect::<Result<Vec<_>, _>>()?;
        servers.iter_mut().try_for_each(Node::wait_until_it_listens)?;
        let mut product = start_members(options, &folder)?;
        for (gid, group) in (1..).zip(servers.chunks(servers_each)) {
            let slots = even_slots(gid, options.groups);
            product.try_add_group(gid, &addresses(group), slots, Admin::operate)?;
        }
        let proxy = |i| proxy_options(options, &product, &folder, i);
        let proxies: Vec<_> = (product.proxies.len()..options.proxies).map(proxy).collect();
        product.try_add_proxies(&proxies)?;
        let codis_testbed::Cluster { proxies, group, admin, .. } = product;
        Ok(Self {
            admin_pages: proxies.iter().map(|proxy| proxy.admin_address().to_owned()).collect(),
            proxies: proxies.into_iter().map(Node::from).collect(),
            members: group.members.into_iter().map(Node::from).collect(),
            servers,
            admin,
            servers_each,
            programs,
            folder,
        })
    }

    /// The group of server `number` (from 1).
    #[must_use]
    pub fn group_of(&self, number: usize) -> usize {
        (number - 1) / self.servers_each + 1
    }

    /// `host:port` of each proxy.
    #[must_use]
    pub fn proxy_addresses(&self) -> Vec<String> {
        addresses(&self.proxies)
    }

    /// All addresses of the cluster.
    #[must_use]
    pub fn addresses(&self) -> Addresses {
        let groups = self.servers.chunks(self.servers_each);
        let count = groups.len();
        let group = |(gid, servers)| {
            let (first_slot, last_slot) = even_slots(gid, count).into_inner();
            GroupAddress { gid, first_slot, last_slot, servers: addresses(servers) }
        };
        let proxy = |(proxy, admin): (&Node, &String)| ProxyAddress {
            address: proxy.address.clone(),
            admin: admin.clone(),
            process: proxy.process().map(Process::id),
        };
        Addresses {
            folder: self.folder.path().to_owned(),
            proxies: self.proxies.iter().zip(&self.admin_pages).map(proxy).collect(),
            members: self.admin.members().to_vec(),
            groups: (1..).zip(groups).map(group).collect(),
        }
    }

    /// The path of codis-admin.
    #[must_use]
    pub fn admin_program(&self) -> &Path {
        &self.programs.admin
    }

    /// All processes.
    pub fn nodes(&mut self) -> impl Iterator<Item = &mut Node> {
        self.proxies.iter_mut().chain(&mut self.members).chain(&mut self.servers)
    }
}

impl Drop for Cluster {
    fn drop(&mut self) {
        // Stop the proxies first, so that they do not see their servers disappear.
        self.proxies.iter_mut().for_each(Node::terminate);
        self.proxies.iter_mut().for_each(|proxy| proxy.kill_after(END_PATIENCE));
        self.members.iter_mut().chain(&mut self.servers).for_each(Node::kill);
    }
}

fn launch_server(
    options: &ClusterOptions,
    folder: &Folder,
    number: usize,
) -> Result<Node, ClusterError> {
    let (port, name) = (free_port(), format!("redis-{number}"));
    let (port_text, dir) = (port.to_string(), folder.path().join(&name).display().to_string());
    let mut args = vec!["--port", &port_text, "--bind", "127.0.0.1", "--dir", &dir];
    args.extend(["--save", "", "--maxclients", "20000"]);
    // Replicas are added one at a time, so a wait for further ones only delays the start.
    args.extend(["--repl-diskless-sync-delay", "0"]);
    if options.persistent {
        // With `no`, changes are always written before the reply. With `everysec`, replies can be
        // sent before the write if a sync takes long. Written data survives SIGKILL, and the
        // machine does not crash here.
        args.extend(["--appendonly", "yes", "--appendfsync", "no"]);
        args.extend(["--auto-aof-rewrite-percentage", "0"]);
    }
    let args = args.into_iter().map(str::to_owned).collect();
    let site = folder.site(format!("server {number}"), &name);
    site.prepare()?.launch(&local(port), &options.programs.redis_server, args)
}

/// Starts the metadata group. Without members of their own, that is the first proxy.
fn start_members(
    options: &ClusterOptions,
    folder: &Folder,
) -> Result<codis_testbed::Cluster, ClusterError> {
    let member = |i: usize| MemberOptions {
        product: options.product.clone(),
        address: local(wished(options.ports.member, i)),
        site: folder.site(format!("meta {}", i + 1), &format!("meta-{}", i + 1)),
        ..MemberOptions::alone(&options.programs.meta)
    };
    if options.members > 0 {
        let founders = MemberOptions::founding((0..options.members).map(member).collect());
        return codis_testbed::Cluster::try_start(founders, &options.programs.admin, "");
    }
    let MemberOptions { address, site, .. } = member(0);
    site.prepare()?;
    let data = folder.path().join("meta-1/data");
    let tables =
        format!("[meta]\nembedded = true\nadmin_addr = {address:?}\ndata_dir = {data:?}\n");
    let admin = Admin::new(&options.programs.admin, &[address]);
    let mut product = codis_testbed::Cluster::without_members(admin);
    let first = proxy_options(options, &product, folder, 0);
    product.try_add_proxies(&[ProxyOptions { members: Vec::new(), tables, ..first }])?;
    Ok(product)
}

/// The options of proxy `i` (from 0).
fn proxy_options(
    options: &ClusterOptions,
    product: &codis_testbed::Cluster,
    folder: &Folder,
    i: usize,
) -> ProxyOptions {
    let following = product.proxy_options(&options.programs.proxy);
    ProxyOptions {
        product: options.product.clone(),
        ports: Some((wished(options.ports.proxy, i), wished(options.ports.admin, i))),
        site: folder.site(format!("proxy {}", i + 1), &format!("proxy-{}", i + 1)),
        ..following.shards(options.shards).set(&options.proxy_config)
    }
}

fn addresses(nodes: &[Node]) -> Vec<String> {
    nodes.iter().map(|node| node.address.clone()).collect()
}

fn local(port: u16) -> String {
    format!("127.0.0.1:{port}")
}

/// The `i`th port after `first`, if it is free, else any free port.
fn wished(first: Option<u16>, i: usize) -> u16 {
    let port = first.and_then(|first| first.checked_add(u16::try_from(i).ok()?));
    let free = port.filter(|port| TcpListener::bind(("127.0.0.1", *port)).is_ok());
    free.unwrap_or_else(free_port)
}

#[cfg(test)]
mod tests {
    use super::wished;
    use std::net::TcpListener;

    #[test]
    fn a_port_that_is_taken_is_replaced() {
        let taken = TcpListener::bind("127.0.0.1:0").expect("there is a free port");
        let port = taken.local_addr().expect("it is bound").port();
        assert_ne!(wished(Some(port), 0), port);
    }
}
