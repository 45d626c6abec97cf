//! Runs the proxy.

use crate::process::on_core;
use crate::{
    Client, ClusterError, HttpAnswer, Node, Process, Site, even_slots, free_port, http_get,
};
use std::fmt::Write;
use std::ops::Range;
use std::path::{Path, PathBuf};
use std::sync::atomic::{AtomicUsize, Ordering};

/// A range of slots served by one server.
#[derive(Debug, Clone)]
pub struct SlotRange {
    /// The slots, out of 0..1024.
    pub slots: Range<usize>,
    /// `host:port` of the server.
    pub backend: String,
    /// The group's number.
    pub group: u32,
}

/// The options of a [`Proxy`].
#[derive(Debug, Clone)]
pub struct ProxyOptions {
    /// The program.
    pub binary: PathBuf,
    /// `--ncpu`.
    pub ncpu: usize,
    /// The core it may use; `None` for all cores. Otherwise one-shard proxies of parallel tests
    /// would all use the first core.
    pub core: Option<usize>,
    /// Which server serves which slot. The other slots are offline. If this is empty, the proxy is
    /// started without `--fillslots`, and gets its slots from a metadata group.
    pub slots: Vec<SlotRange>,
    /// `meta_addr`.
    pub members: Vec<String>,
    /// `product_name`.
    pub product: String,
    /// Lines for the configuration file, before the generated ones.
    pub config: String,
    /// Tables for the configuration file. They come last.
    pub tables: String,
    /// Further arguments.
    pub args: Vec<String>,
    /// Listen on a unix socket instead of TCP.
    pub unix: bool,
    /// Listen on one socket for IPv4 and IPv6.
    pub both_families: bool,
    /// The port for clients and the admin port; `None` for free ones.
    pub ports: Option<(u16, u16)>,
    /// Where it runs.
    pub site: Site,
}

impl ProxyOptions {
    /// A proxy with one shard and the slots split evenly across `backends`, in order.
    #[must_use]
    pub fn over(binary: &Path, backends: &[String]) -> Self {
        static NEXT: AtomicUsize = AtomicUsize::new(0);
        // Each test may be a process of its own.
        let turn = std::process::id() as usize + NEXT.fetch_add(1, Ordering::Relaxed);
        Self {
            binary: binary.to_owned(),
            ncpu: 1,
            core: Some(turn % crate::cores()),
            slots: split_evenly(backends),
            product: PRODUCT.to_owned(),
            config: String::new(),
            tables: String::new(),
            args: Vec::new(),
            unix: false,
            both_families: false,
            members: Vec::new(),
            ports: None,
            site: Site::temporary("codis-proxy"),
        }
    }

    /// A proxy with one shard that follows the metadata group with these members.
    #[must_use]
    pub fn following(binary: &Path, members: &[String]) -> Self {
        Self { members: members.to_vec(), ..Self::over(binary, &[]) }
    }

    /// Adds a line to the configuration file.
    #[must_use]
    pub fn set(mut self, line: &str) -> Self {
        self.config.push_str(line);
        self.config.push('\n');
        self
    }

    /// Sets the number of shards. With more than one, any core may be used.
    #[must_use]
    pub fn shards(mut self, ncpu: usize) -> Self {
        self.ncpu = ncpu;
        self.core = None;
        self
    }
}

fn split_evenly(backends: &[String]) -> Vec<SlotRange> {
    let range = |(group, backend): (u32, &String)| {
        let (first, last) = even_slots(group, backends.len()).into_inner();
        SlotRange { slots: first as usize..last as usize + 1, backend: backend.clone(), group }
    };
    (1..).zip(backends).map(range).collect()
}

/// The default `product_name` of proxies and members.
pub(crate) const PRODUCT: &str = "test";

/// A running codis-proxy with its own folder. It ends when dropped.
#[derive(Debug)]
pub struct Proxy {
    port: u16,
    address: String,
    admin: String,
    unix: bool,
    pub(crate) node: Node,
}

impl From<Proxy> for Node {
    fn from(proxy: Proxy) -> Self {
        proxy.node
    }
}

impl Proxy {
    /// Starts a proxy and waits until it accepts connections.
    ///
    /// # Panics
    /// It does not start. The message has its output.
    #[must_use]
    pub fn start(options: &ProxyOptions) -> Self {
        let mut proxy = Self::launch(options);
        proxy.wait_until_ready();
        proxy
    }

    /// Starts a proxy without waiting for it.
    ///
    /// # Panics
    /// The program cannot be run.
    #[must_use]
    pub fn launch(options: &ProxyOptions) -> Self {
        Self::try_launch(options).unwrap_or_else(ClusterError::panic)
    }

    pub(crate) fn try_launch(options: &ProxyOptions) -> Result<Self, ClusterError> {
        let folder = options.site.prepare()?;
        let ip = options.site.host.as_ref().map_or("127.0.0.1".to_owned(), |host| host.ip());
        let (port, admin) = options.ports.unwrap_or_else(|| (free_port(), free_port()));
        let (address, admin) = (format!("{ip}:{port}"), format!("{ip}:{admin}"));
        let socket = folder.path.join("proxy.sock").display().to_string();
        let (kind, listen) = match options.unix {
            true => ("unix", &socket),
            false if options.both_families => ("tcp", &format!(":{port}")),
            false => ("tcp4", &address),
        };
        let text = config(options, &folder.path, kind, listen, &admin);
        let file = folder.write("proxy.toml", &text)?;
        let mut args = vec![format!("--ncpu={}", options.ncpu), "-c".to_owned(), file];
        if !options.slots.is_empty() {
            let file = folder.write("slots.json", &slots_json(&options.slots))?;
            args.push(format!("--fillslots={file}"));
        }
        args.extend_from_slice(&options.args);
        let (program, args) = match options.core {
            None => (options.binary.clone(), args),
            Some(core) => on_core(core, &options.binary, &args),
        };
        let node = folder.launch(if options.unix { &socket } else { &address }, &program, args)?;
        Ok(Self { port, address, admin, unix: options.unix, node })
    }

    /// Restarts it with the same files and addresses, and waits until it accepts connections.
    ///
    /// # Panics
    /// It does not start. The message has its output.
    pub fn restart(&mut self) {
        assert!(self.node.kill_and_close(), "something still listens on {}", self.node.address);
        self.node.relaunch().unwrap_or_else(ClusterError::panic::<()>);
        self.wait_until_ready();
    }

    /// `host:port` for clients.
    #[must_use]
    pub fn address(&self) -> String {
        self.address.clone()
    }

    /// The port for clients.
    #[must_use]
    pub fn port(&self) -> u16 {
        self.port
    }

    /// The folder with its files.
    #[must_use]
    pub fn folder(&self) -> &Path {
        self.node.folder()
    }

    /// A new connection to it.
    ///
    /// # Panics
    /// The connection fails.
    #[must_use]
    pub fn client(&self) -> Client {
        self.try_client().unwrap_or_else(|error| {
            panic!("cannot connect to the proxy: {error}; it printed: {}", self.process().printed())
        })
    }

    /// A new connection to it.
    ///
    /// # Errors
    /// Those of the operating system.
    pub fn try_client(&self) -> std::io::Result<Client> {
        if self.unix {
            Client::try_connect_unix(Path::new(&self.node.address))
        } else {
            Client::try_connect(self.address())
        }
    }

    /// `host:port` for its admin pages.
    #[must_use]
    pub fn admin_address(&self) -> &str {
        &self.admin
    }

    /// Requests an admin page.
    #[must_use]
    pub fn admin(&self, path: &str) -> HttpAnswer {
        http_get(&self.admin, path)
    }

    /// The id of the process that serves the admin port. It changes after [`Process::replace`].
    #[must_use]
    pub fn process_id(&self) -> Option<u32> {
        let model = self.admin("/proxy/model").body;
        let (_, id) = model.split_once("\"pid\":")?;
        id.split(',').next()?.trim().parse().ok()
    }

    /// Its process, to signal or inspect.
    #[must_use]
    pub fn process(&self) -> &Process {
        &self.node.process
    }

    /// Its process, to wait for.
    #[must_use]
    pub fn process_mut(&mut self) -> &mut Process {
        &mut self.node.process
    }

    /// Waits until it accepts connections.
    ///
    /// # Panics
    /// It ends, or takes too long. The message has its output.
    pub fn wait_until_ready(&mut self) {
        self.node.wait_until_it_listens().unwrap_or_else(ClusterError::panic)
    }
}

fn config(options: &ProxyOptions, folder: &Path, kind: &str, listen: &str, admin: &str) -> String {
    let ProxyOptions { config, product, members, tables, .. } = options;
    let meta = if members.is_empty() { "" } else { &format!("meta_addr = {members:?}\n") };
    let (open, data_dir) = (options.site.protected_mode(), folder.join("data"));
    format!(
        "{config}{open}product_name = {product:?}\nproto_type = {kind:?}\nproxy_addr = \
         {listen:?}\nadmin_addr = {admin:?}\ndata_dir = {data_dir:?}\n{meta}{tables}"
    )
}

/// Codis's list of slots, as expected by `--fillslots`, with the slots spread evenly over servers.
#[must_use]
pub fn slots_over(servers: &[String]) -> String {
    slots_json(&split_evenly(servers))
}

/// Codis's list of slots, as expected by `--fillslots`.
fn slots_json(ranges: &[SlotRange]) -> String {
    let mut json = String::from("[");
    for range in ranges {
        for slot in range.slots.clone() {
            let comma = if json.len() == 1 { "" } else { "," };
            let SlotRange { backend, group, .. } = range;
            let entry = format_args!(
                "{comma}\n{{\"id\":{slot},\"backend_addr\":\"{backend}\",\"backend_addr_group_id\":{group}}}"
            );
            json.write_fmt(entry).expect("a string can be written to");
        }
    }
    json.push_str("\n]\n");
    json
}

#[cfg(test)]
mod tests {
    use super::{slots_json, split_evenly};

    #[test]
    fn slots_are_split_evenly_and_none_is_left_out() {
        let ranges = split_evenly(&["a:1".into(), "b:2".into(), "c:3".into()]);
        let slots: Vec<usize> = ranges.iter().flat_map(|range| range.slots.clone()).collect();
        assert_eq!(slots, (0..1024).collect::<Vec<_>>());
        assert!(ranges.iter().all(|range| (341..=342).contains(&range.slots.len())));
    }

    #[test]
    fn the_slots_file_names_each_slot_with_its_server_and_group() {
        let json = slots_json(&split_evenly(&["a:1".into(), "b:2".into()]));
        assert_eq!(json.matches("\"id\"").count(), 1024);
        assert!(json.contains("{\"id\":511,\"backend_addr\":\"a:1\",\"backend_addr_group_id\":1}"));
        assert!(json.contains("{\"id\":512,\"backend_addr\":\"b:2\",\"backend_addr_group_id\":2}"));
    }
}
