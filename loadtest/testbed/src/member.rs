//! Members of the metadata group.

use crate::proxy::PRODUCT;
use crate::{ClusterError, Host, Node, Process, Site, free_port};
use std::path::{Path, PathBuf};
use std::sync::Arc;

/// The options of a [`Member`].
#[derive(Debug, Clone)]
pub struct MemberOptions {
    /// The program, codis-meta.
    pub binary: PathBuf,
    /// `product_name`.
    pub product: String,
    /// Lines for the configuration file, before the generated ones.
    pub config: String,
    /// `admin_addr`, the address for all connections to it.
    pub address: String,
    /// `members`, each `id@host:port`; empty for a single member.
    pub members: Vec<String>,
    /// `data_dir`; if `None`, it is in the member's own folder.
    pub data_dir: Option<PathBuf>,
    /// Where it runs.
    pub site: Site,
}

impl MemberOptions {
    /// A member that forms a group alone, on a free port of the loopback interface.
    #[must_use]
    pub fn alone(binary: &Path) -> Self {
        Self {
            binary: binary.to_owned(),
            product: PRODUCT.to_owned(),
            config: String::new(),
            address: format!("127.0.0.1:{}", free_port()),
            members: Vec::new(),
            data_dir: None,
            site: Site::temporary("codis-meta"),
        }
    }

    /// The founding members of a group, on free ports of the loopback interface.
    #[must_use]
    pub fn founders(binary: &Path, count: usize) -> Vec<Self> {
        Self::founding((0..count).map(|_| Self::alone(binary)).collect())
    }

    /// Makes these members the founders of one group.
    #[must_use]
    pub fn founding(all: Vec<Self>) -> Vec<Self> {
        // A single member lists nobody.
        if all.len() == 1 { all } else { Self::name_each_other(all) }
    }

    /// The founding members of a group, each on its own host.
    #[must_use]
    pub fn founders_on(binary: &Path, hosts: &[Arc<Host>]) -> Vec<Self> {
        let on = |host: &Arc<Host>| Self {
            address: format!("{}:18080", host.ip()),
            site: Site { host: Some(Arc::clone(host)), ..Site::temporary("codis-meta") },
            ..Self::alone(binary)
        };
        Self::name_each_other(hosts.iter().map(on).collect())
    }

    /// Adds a line to the configuration file.
    #[must_use]
    pub fn set(mut self, line: &str) -> Self {
        self.config.push_str(line);
        self.config.push('\n');
        self
    }

    fn name_each_other(mut all: Vec<Self>) -> Vec<Self> {
        let named = |(i, options): (usize, &Self)| format!("{}@{}", i + 1, options.address);
        let members: Vec<String> = all.iter().enumerate().map(named).collect();
        for options in &mut all {
            options.members.clone_from(&members);
        }
        all
    }
}

/// A running codis-meta with its own folder. It ends when dropped.
#[derive(Debug)]
pub struct Member {
    options: MemberOptions,
    node: Node,
}

impl From<Member> for Node {
    fn from(member: Member) -> Self {
        member.node
    }
}

impl Member {
    /// Starts a member and waits until it accepts connections.
    ///
    /// # Panics
    /// It does not start. The message has its output.
    #[must_use]
    pub fn start(options: MemberOptions) -> Self {
        let mut member = Self::launch(options);
        member.wait_until_it_listens();
        member
    }

    /// Starts a member without waiting for it.
    ///
    /// # Panics
    /// The program cannot be run.
    #[must_use]
    pub fn launch(options: MemberOptions) -> Self {
        Self::try_launch(options).unwrap_or_else(ClusterError::panic)
    }

    fn try_launch(options: MemberOptions) -> Result<Self, ClusterError> {
        let MemberOptions { binary, product, config, address, members, site, .. } = &options;
        let folder = site.prepare()?;
        let (open, data_dir) = (site.protected_mode(), data_dir(&options, &folder.path));
        let text = format!(
            "{config}{open}product_name = {product:?}\nadmin_addr = {address:?}\ndata_dir = \
             {data_dir:?}\nmembers = {members:?}\n"
        );
        let args = vec!["-c".to_owned(), folder.write("meta.toml", &text)?];
        Ok(Self { node: folder.launch(address, binary, args)?, options })
    }

    /// `host:port` for all connections to it.
    #[must_use]
    pub fn address(&self) -> &str {
        &self.options.address
    }

    /// The host that it runs on, if it is not this machine.
    #[must_use]
    pub fn host(&self) -> Option<&Host> {
        self.node.host()
    }

    /// The options that it was started with.
    #[must_use]
    pub fn options(&self) -> &MemberOptions {
        &self.options
    }

    /// The directory of its log and its snapshot.
    #[must_use]
    pub fn data_dir(&self) -> PathBuf {
        data_dir(&self.options, self.node.folder())
    }

    /// Its process, to freeze or inspect.
    #[must_use]
    pub fn process(&self) -> &Process {
        &self.node.process
    }

    /// Its process, to wait for.
    #[must_use]
    pub fn process_mut(&mut self) -> &mut Process {
        &mut self.node.process
    }

    /// Kills it (SIGKILL). Its data stays.
    pub fn kill(&mut self) {
        self.node.kill();
    }

    /// Restarts it with the same data, without waiting for it.
    pub fn relaunch(&mut self) {
        self.node.relaunch().unwrap_or_else(ClusterError::panic)
    }

    /// Restarts it with the same data, and waits until it accepts connections.
    ///
    /// # Panics
    /// It does not start. The message has its output.
    pub fn restart(&mut self) {
        self.relaunch();
        self.wait_until_it_listens();
    }

    /// Waits until it accepts connections.
    ///
    /// # Panics
    /// It ends, or takes too long. The message has its output.
    pub fn wait_until_it_listens(&mut self) {
        self.node.wait_until_it_listens().unwrap_or_else(ClusterError::panic)
    }
}

/// The founding members of a group.
#[derive(Debug)]
pub struct MemberGroup {
    /// Member `i` has the id `i + 1`.
    pub members: Vec<Member>,
}

impl MemberGroup {
    /// Starts members that list each other, and waits until all accept connections.
    ///
    /// # Panics
    /// One of them does not start. The message has its output.
    #[must_use]
    pub fn start(founders: Vec<MemberOptions>) -> Self {
        Self::try_start(founders).unwrap_or_else(ClusterError::panic)
    }

    pub(crate) fn try_start(founders: Vec<MemberOptions>) -> Result<Self, ClusterError> {
        // Start all of them first, because they wait for each other.
        let members = founders.into_iter().map(Member::try_launch);
        let mut members = members.collect::<Result<Vec<_>, _>>()?;
        members.iter_mut().try_for_each(|member| member.node.wait_until_it_listens())?;
        Ok(Self { members })
    }

    /// `host:port` of each member.
    #[must_use]
    pub fn addresses(&self) -> Vec<String> {
        self.members.iter().map(|member| member.address().to_owned()).collect()
    }
}

fn data_dir(options: &MemberOptions, folder: &Path) -> PathBuf {
    options.data_dir.clone().unwrap_or_else(|| folder.join("data"))
}

#[cfg(test)]
mod tests {
    use super::MemberOptions;
    use std::path::Path;

    #[test]
    fn founders_have_identical_member_lists() {
        let founders = MemberOptions::founders(Path::new("codis-meta"), 3);
        let expected: Vec<String> =
            (0..3).map(|i| format!("{}@{}", i + 1, founders[i].address)).collect();
        assert!(founders.iter().all(|options| options.members == expected));
    }
}
