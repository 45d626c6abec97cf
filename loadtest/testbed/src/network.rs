//! Emulated machines, and the cables between them.

use crate::sandbox::{ip, run};
use crate::{FakeClock, Process, eventually, long_cable};
use parking_lot::Mutex;
use std::cell::{Cell, RefCell};
use std::collections::BTreeMap;
use std::path::{Path, PathBuf};
use std::process::Command;
use std::sync::Arc;
use std::time::Duration;

/// A switch that connects [`Host`]s. This process is at [`Network::ADDRESS`] on it. There can be
/// only one per [`Sandbox`](crate::Sandbox).
#[derive(Debug)]
pub struct Network {
    hosts: Cell<u8>,
    /// `None` while hosts get cables that take no time.
    regions: RefCell<Option<Arc<Mutex<Regions>>>>,
}

/// Where hosts are.
#[derive(Debug, Default)]
struct Regions {
    /// The region of each host, by its number.
    of_hosts: BTreeMap<u8, u8>,
    /// The time from any region to another one.
    delay: Duration,
}

/// The first bytes of the MAC address of every host. The last one is its number.
const CARDS: [u8; 5] = [0x02, 0x77, 0, 0, 0];

/// A network namespace with one address, connected to a [`Network`]. Programs in it see a separate
/// machine.
#[derive(Debug)]
pub struct Host {
    number: u8,
    /// Keeps the namespace alive. Its process id identifies the namespace.
    holder: Process,
    regions: Option<Arc<Mutex<Regions>>>,
    /// Its programs see this clock, instead of the machine's.
    pub clock: Option<FakeClock>,
}

impl Network {
    /// The address of this process, and of all its children outside of hosts.
    pub const ADDRESS: &str = "10.77.0.1";

    /// Creates the switch.
    ///
    /// # Panics
    /// Outside of a sandbox.
    #[must_use]
    #[allow(
        clippy::new_without_default,
        reason = "a default value would set up interfaces in silence"
    )]
    pub fn new() -> Self {
        ip("link set lo up");
        ip("link add codis0 type bridge");
        ip(&format!("addr add {}/24 dev codis0", Self::ADDRESS));
        ip("link set codis0 up");
        Self { hosts: Cell::new(0), regions: RefCell::default() }
    }

    /// Checks that this machine allows regions.
    ///
    /// # Errors
    /// This user cannot create TAP devices.
    pub fn check_regions() -> Result<(), String> {
        let opened = std::fs::File::options().read(true).write(true).open("/dev/net/tun");
        opened.map(drop).map_err(|error| format!("/dev/net/tun cannot be opened: {error}"))
    }

    /// Lets the hosts that are connected from now on be in different regions.
    ///
    /// # Errors
    /// See [`Network::check_regions`].
    pub fn allow_regions(&self) -> Result<(), String> {
        Self::check_regions()?;
        self.regions.borrow_mut().get_or_insert_default();
        Ok(())
    }

    /// Sets the time that a packet takes from one region to another. This process is near to all.
    pub fn set_delay(&self, delay: Duration) {
        self.regions.borrow().iter().for_each(|regions| regions.lock().delay = delay);
    }

    /// Connects another host.
    ///
    /// # Panics
    /// The host cannot be set up.
    #[must_use]
    pub fn host(&self) -> Host {
        let number = self.hosts.get() + 1;
        self.hosts.set(number);
        Host::connect(number, self.regions.borrow().clone())
    }
}

impl Host {
    fn connect(number: u8, regions: Option<Arc<Mutex<Regions>>>) -> Self {
        let sleep = ["--net", "sleep", "infinity"].map(str::to_owned);
        let holder = Process::start(Path::new("unshare"), &sleep, Path::new("/dev/null"));
        let host = Host { number, holder, regions, clock: None };
        eventually("the host's namespace is there", || host.is_apart());
        let (cable, id, address) = (host.cable(), host.holder.id(), host.ip());
        let card = format!("name eth0 address 02:77:00:00:00:{number:02x}");
        if let Some(regions) = host.regions.clone() {
            let delay = move |to: &[u8]| {
                let Regions { of_hosts, delay } = &*regions.lock();
                let region = |number| of_hosts.get(number).copied().unwrap_or(0);
                let is_far = to.starts_with(&CARDS) && region(&to[5]) != region(&number);
                if is_far { *delay } else { Duration::ZERO }
            };
            let inner = format!("{cable}-{id}");
            long_cable::lay((&inner, &cable), delay).expect("TAP devices can be created");
            ip(&format!("link set {inner} netns {id}"));
            host.run_ip(&format!("link set {inner} {card}"));
        } else {
            ip(&format!("link add {cable} type veth peer {card} netns {id}"));
        }
        ip(&format!("link set {cable} master codis0 up"));
        host.run_ip("link set lo up");
        host.run_ip(&format!("addr add {address}/24 dev eth0"));
        host.run_ip("link set eth0 up");
        host
    }

    /// Takes it off the network for good, so that the end of its processes closes no connection.
    pub fn power_off(&self) {
        ip(&format!("link del {}", self.cable()));
    }

    /// Ends [`Host::power_off`]. It has the same addresses, and knows none of its connections.
    pub fn power_on(&mut self) {
        *self =
            Self { clock: self.clock.take(), ..Self::connect(self.number, self.regions.clone()) };
    }

    /// Moves it from region 0 to another one. See [`Network::allow_regions`].
    pub fn move_to(&self, region: u8) {
        self.regions.iter().for_each(|it| _ = it.lock().of_hosts.insert(self.number, region));
    }

    /// Its address on the network.
    #[must_use]
    pub fn ip(&self) -> String {
        format!("10.77.0.{}", 10 + self.number)
    }

    /// The command line to run `program` on this host.
    #[must_use]
    pub fn command(&self, program: &Path, args: &[String]) -> (PathBuf, Vec<String>) {
        let mut all = vec![self.namespace(), "--".to_owned()];
        all.extend(self.clock.iter().flat_map(FakeClock::prefix));
        all.push(program.display().to_string());
        all.extend_from_slice(args);
        (PathBuf::from("nsenter"), all)
    }

    /// From now on, packets from this host to `other` are lost without an error. Packets from
    /// `other` still arrive here.
    pub fn lose_what_goes_to(&self, other: &Self) {
        // The packets go to a MAC address that does not exist.
        let address = other.ip();
        self.run_ip(&format!(
            "neigh replace {address} lladdr 02:00:00:00:00:00 dev eth0 nud permanent"
        ));
    }

    /// Ends [`Host::lose_what_goes_to`].
    pub fn reach(&self, other: &Self) {
        // This fails if no packets were being lost.
        let _ = self.ip_command(&format!("neigh del {} dev eth0", other.ip())).output();
    }

    /// Disconnects its cable from the switch.
    pub fn unplug(&self) {
        ip(&format!("link set {} down", self.cable()));
    }

    /// Reconnects its cable.
    pub fn plug(&self) {
        ip(&format!("link set {} up", self.cable()));
    }

    /// Limits the speed at which it receives, in megabits per second.
    pub fn limit_speed(&self, megabits: u32) {
        let cable = self.cable();
        let args = format!(
            "qdisc replace dev {cable} root tbf rate {megabits}mbit burst 128kb latency 50ms"
        );
        run(Command::new("tc").args(args.split(' ')));
    }

    /// The switch's end of its cable.
    fn cable(&self) -> String {
        format!("codis{}", self.number)
    }

    fn namespace(&self) -> String {
        format!("--net=/proc/{}/ns/net", self.holder.id())
    }

    /// Whether its namespace is a different one from ours.
    fn is_apart(&self) -> bool {
        let of = |process: &str| std::fs::read_link(format!("/proc/{process}/ns/net")).ok();
        let its = of(&self.holder.id().to_string());
        its.is_some() && its != of("self")
    }

    fn ip_command(&self, args: &str) -> Command {
        let mut command = Command::new("nsenter");
        command.arg(self.namespace()).args(["--", "ip"]).args(args.split(' '));
        command
    }

    fn run_ip(&self, args: &str) {
        run(&mut self.ip_command(args));
    }
}

#[cfg(test)]
mod tests {
    use super::{Host, Network};
    use crate::{Client, Process, Sandbox, Value, eventually};
    use std::time::Duration;

    /// Starts a Redis server on a host.
    fn redis_on(host: &Host, folder: &std::path::Path) -> Process {
        let args = ["--save", "", "--protected-mode", "no", "--dir", &folder.display().to_string()];
        let (program, args) = host.command("redis-server".as_ref(), &args.map(str::to_owned));
        Process::start(&program, &args, &folder.join(host.ip()))
    }

    #[test]
    fn a_host_that_is_unplugged_is_silent_and_answers_again_when_it_is_plugged_in() {
        let name = "network::tests::a_host_that_is_unplugged_is_silent_\
                    and_answers_again_when_it_is_plugged_in";
        if Sandbox::enter(name) != Sandbox::Entered {
            return;
        }
        let folder = tempfile::TempDir::new().expect("a temporary folder can be made");
        let network = Network::new();
        let host = network.host();
        let _redis = redis_on(&host, folder.path());
        let address = format!("{}:6379", host.ip());
        eventually("redis answers", || Client::try_connect(&address).is_ok());
        let mut client = Client::connect(&address);
        host.unplug();
        client.send("PING\r\n");
        assert!(!client.something_comes_within(Duration::from_millis(200)));
        host.plug();
        assert_eq!(client.read(), Value::Simple(b"PONG".to_vec()));
    }

    #[test]
    fn packets_between_regions_wait_for_their_delay() {
        let name = "network::tests::packets_between_regions_wait_for_their_delay";
        if Sandbox::enter(name) != Sandbox::Entered {
            return;
        }
        let folder = tempfile::TempDir::new().expect("a temporary folder can be made");
        let network = Network::new();
        if let Err(reason) = network.allow_regions() {
            return crate::not_tested(&format!("regions, because {reason}"));
        }
        let hosts = [(); 3].map(|()| network.host());
        let _servers = hosts.each_ref().map(|host| redis_on(host, folder.path()));
        hosts[2].move_to(1);
        network.set_delay(Duration::from_secs(3600));
        let [_, mut near, mut far] = hosts.each_ref().map(|host| {
            let address = format!("{}:6379", host.ip());
            eventually("redis answers", || Client::try_connect(&address).is_ok());
            let mut client = Client::connect(&address);
            assert_eq!(client.run("SET key value"), Value::ok());
            client
        });
        let migrate = |ms: u32| format!("MIGRATE {} 6379 key 0 {ms} REPLACE", hosts[0].ip());
        assert_eq!(near.run(&migrate(30_000)), Value::ok());
        assert!(far.run(&migrate(300)).error().is_some_and(|it| it.contains("IOERR")));
    }

    #[test]
    fn two_hosts_that_are_cut_off_from_each_other_still_reach_others() {
        let name = "network::tests::two_hosts_that_are_cut_off_from_each_other_still_reach_others";
        if Sandbox::enter(name) != Sandbox::Entered {
            return;
        }
        let folder = tempfile::TempDir::new().expect("a temporary folder can be made");
        let network = Network::new();
        let (one, two) = (network.host(), network.host());
        let _servers = [redis_on(&one, folder.path()), redis_on(&two, folder.path())];
        let addresses = [&one, &two].map(|host| format!("{}:6379", host.ip()));
        for address in &addresses {
            eventually("redis answers", || Client::try_connect(address).is_ok());
        }
        // A replica's link to its master shows whether one host can reach the other.
        let mut replica = Client::connect(&addresses[1]);
        let is_up = |client: &mut Client| {
            client.run("INFO replication").text().contains("master_link_status:up")
        };
        replica.run("CONFIG SET repl-timeout 1");
        assert_eq!(replica.run(&format!("REPLICAOF {} 6379", one.ip())), Value::ok());
        eventually("the replica follows", || is_up(&mut replica));
        two.lose_what_goes_to(&one);
        one.lose_what_goes_to(&two);
        eventually("the replica loses its master", || !is_up(&mut replica));
        assert_eq!(Client::connect(&addresses[0]).run("PING"), Value::Simple(b"PONG".to_vec()));
        two.reach(&one);
        one.reach(&two);
        eventually("the replica follows again", || is_up(&mut replica));
    }
}
