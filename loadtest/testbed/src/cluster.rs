//! Sets up a whole product: a metadata group, an operator, groups of servers, and proxies.

use crate::{Admin, MemberGroup, MemberOptions, PATIENCE, Proxy, ProxyOptions};
use std::ops::RangeInclusive;
use std::path::Path;
use std::time::{Duration, Instant};
use std::{fmt, io};

/// Why a cluster could not be started or used, as a message for its user.
#[derive(Debug)]
pub struct ClusterError(pub String);

impl ClusterError {
    /// Describes a failed operation on a file or folder.
    pub fn file(what: &str, path: &Path) -> impl Fn(io::Error) -> Self + use<> {
        let subject = format!("{what} {}", path.display());
        move |why| Self(format!("{subject}: {why}"))
    }

    /// A failed command of codis-admin.
    #[must_use]
    pub fn admin(line: &str, why: &str) -> Self {
        Self(format!("codis-admin {line}: {why}"))
    }

    /// Fails the test.
    ///
    /// # Panics
    /// Always.
    pub fn panic<T>(self) -> T {
        panic!("{self}")
    }
}

impl fmt::Display for ClusterError {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.write_str(&self.0)
    }
}

impl std::error::Error for ClusterError {}

/// The programs of a product, set up step by step as an operator would. They end when dropped. The
/// caller starts the servers, because nearly every caller needs other ones.
///
/// Each step has a form that returns its error (`try_`), and one that panics, for tests.
#[derive(Debug)]
pub struct Cluster {
    /// In the order of their start.
    pub proxies: Vec<Proxy>,
    /// The members that have their own processes.
    pub group: MemberGroup,
    /// The operator of the metadata group.
    pub admin: Admin,
    /// The line of the configuration files that has the password, if there is one.
    auth: String,
}

impl Cluster {
    /// Starts the metadata group. `admin` is the program codis-admin. `password` is the product's,
    /// or empty.
    ///
    /// # Errors
    /// A member does not start.
    pub fn try_start(
        mut founders: Vec<MemberOptions>,
        admin: &Path,
        password: &str,
    ) -> Result<Self, ClusterError> {
        let addresses = Vec::from_iter(founders.iter().map(|member| member.address.clone()));
        let mut cluster = Self::without_members(Admin::new(admin, &addresses));
        if !password.is_empty() {
            cluster.auth = format!("product_auth = {password:?}\n");
            cluster.admin = cluster.admin.with_auth(password);
        }
        founders.iter_mut().for_each(|member| member.config += &cluster.auth);
        cluster.group = MemberGroup::try_start(founders)?;
        Ok(cluster)
    }

    /// See [`Cluster::try_start`].
    #[must_use]
    pub fn start(founders: Vec<MemberOptions>, admin: &Path, password: &str) -> Self {
        Self::try_start(founders, admin, password).unwrap_or_else(ClusterError::panic)
    }

    /// Starts nothing: the members that `admin` connects to will be embedded in proxies.
    #[must_use]
    pub fn without_members(admin: Admin) -> Self {
        let group = MemberGroup { members: Vec::new() };
        Self { proxies: Vec::new(), group, admin, auth: String::new() }
    }

    /// Creates a group, makes the other servers replicas of the first, and assigns it slots. This
    /// does not wait for proxies. `run` runs each command, as [`Admin::operate`] does.
    ///
    /// # Errors
    /// The first one of `run`.
    pub fn try_add_group<T, E>(
        &self,
        gid: u32,
        servers: &[String],
        slots: impl Into<Option<RangeInclusive<u32>>>,
        run: impl Fn(&Admin, &str) -> Result<T, E>,
    ) -> Result<(), E> {
        let run = |line: String| run(&self.admin, &line).map(drop);
        run(format!("group create --gid {gid} --no-wait"))?;
        for (rank, address) in servers.iter().enumerate() {
            run(format!("group add --gid {gid} --addr {address} --no-wait"))?;
            if rank > 0 {
                run(format!("group sync --addr {address} --confirm"))?;
            }
        }
        if servers.len() > 1 {
            self.admin.await_in_sync(&servers[1..]);
        }
        let Some((beg, end)) = slots.into().map(RangeInclusive::into_inner) else { return Ok(()) };
        run(format!("slots assign --beg {beg} --end {end} --gid {gid} --no-wait"))
    }

    /// See [`Cluster::try_add_group`].
    pub fn add_group(
        &self,
        gid: u32,
        servers: &[String],
        slots: impl Into<Option<RangeInclusive<u32>>>,
    ) {
        self.try_add_group(gid, servers, slots, Admin::operate).unwrap_or_else(ClusterError::panic)
    }

    /// The options of a proxy that follows the metadata group.
    #[must_use]
    pub fn proxy_options(&self, binary: &Path) -> ProxyOptions {
        let config = self.auth.clone();
        ProxyOptions { config, ..ProxyOptions::following(binary, self.admin.members()) }
    }

    /// Starts proxies, and waits until they have registered. They accept connections before that.
    ///
    /// # Errors
    /// One does not start, or does not register in time.
    pub fn try_add_proxies(&mut self, proxies: &[ProxyOptions]) -> Result<(), ClusterError> {
        for options in proxies {
            self.proxies.push(Proxy::try_launch(options)?);
        }
        self.proxies.iter_mut().try_for_each(|proxy| proxy.node.wait_until_it_listens())?;
        let deadline = Instant::now() + PATIENCE;
        while Instant::now() < deadline {
            let list = self.admin.operate("proxy list")?;
            if self.proxies.iter().all(|proxy| list.contains(&proxy.address())) {
                return Ok(());
            }
            std::thread::sleep(Duration::from_millis(10));
        }
        Err(ClusterError("the proxies did not register with the metadata group in time".into()))
    }

    /// See [`Cluster::try_add_proxies`].
    pub fn add_proxies(&mut self, count: usize, options: &ProxyOptions) {
        self.try_add_proxies(&vec![options.clone(); count]).unwrap_or_else(ClusterError::panic)
    }
}

/// The slots of group `gid` (from 1), if all are split evenly between `groups` groups.
#[must_use]
pub fn even_slots(gid: u32, groups: usize) -> RangeInclusive<u32> {
    let groups = groups as u32;
    1024 * (gid - 1) / groups..=1024 * gid / groups - 1
}

#[cfg(test)]
mod tests {
    use super::even_slots;

    #[test]
    fn groups_share_all_slots() {
        assert_eq!([1, 2, 3].map(|gid| even_slots(gid, 3)), [0..=340, 341..=681, 682..=1023]);
    }
}
