//! A Redis server on its own host, with files that outlive its process.

use crate::cluster::last_lines;
use crate::plan::{Memory, Naming, Persistence, Place, Setup};
use crate::releases::Release;
use codis_testbed::{Client, Host, Process, Value, encode, eventually};
use rustix::process::{Pid, Resource, Rlimit, Signal, kill_process_group, prlimit};
use std::collections::HashMap;
use std::fs;
use std::path::{Path, PathBuf};
use std::time::Duration;

/// The password of servers and members, if the setup has one.
pub(crate) const PASSWORD: &str = "fleet-secret-7391";

/// What it is changed to.
pub(crate) const NEW_PASSWORD: &str = "fleet-secret-7391-changed";

/// `maxmemory`, unless the setup is roomy. An empty server needs up to 2 MB of it.
pub(crate) const MEMORY_BYTES_MAX: usize = 6 << 20;

#[derive(Debug)]
pub(crate) struct Server {
    pub(crate) gid: u64,
    pub(crate) release: Release,
    pub(crate) host: Host,
    /// Its host name, if the product knows it by one.
    pub(crate) name: Option<String>,
    /// It was taken out of its group, and is stopped.
    pub(crate) removed: bool,
    password: Option<&'static str>,
    program: PathBuf,
    folder: PathBuf,
    args: Vec<String>,
    process: Option<Process>,
    /// The keys that its earlier processes have evicted.
    evicted_before: u64,
}

/// The fields of INFO.
#[derive(Debug)]
pub(crate) struct Info(HashMap<String, String>);

impl Info {
    /// Empty if the field is missing.
    pub(crate) fn text(&self, field: &str) -> &str {
        self.0.get(field).map_or("", String::as_str)
    }

    /// 0 if the field is missing.
    pub(crate) fn number(&self, field: &str) -> u64 {
        self.text(field).parse().unwrap_or(0)
    }

    pub(crate) fn keys(&self) -> u64 {
        let count = self.text("db0").strip_prefix("keys=").and_then(|rest| rest.split(',').next());
        count.and_then(|count| count.parse().ok()).unwrap_or(0)
    }
}

/// The configuration of a server, one setting per line.
fn settings(setup: &Setup, folder: &Path) -> Vec<String> {
    let mut lines = vec![format!("dir {}", folder.display())];
    let mut add = |wanted: bool, text: &str| lines.extend(wanted.then(|| text.to_owned()));
    add(true, "protected-mode no");
    add(true, "repl-diskless-sync-delay 0");
    add(true, "repl-backlog-size 512kb");
    add(true, &format!("maxmemory-policy {}", setup.policy));
    add(setup.memory != Memory::Roomy, &format!("maxmemory {MEMORY_BYTES_MAX}"));
    add(setup.persistence == Persistence::Snapshots, "save 3600 1");
    add(setup.persistence != Persistence::Snapshots, "save \"\"");
    add(setup.persistence == Persistence::AppendOnly, "appendonly yes");
    add(setup.password, &format!("requirepass {PASSWORD}"));
    add(setup.password, &format!("masterauth {PASSWORD}"));
    add(setup.config_renamed, "rename-command CONFIG \"\"");
    add(setup.short_repl_timeout, "repl-timeout 3");
    add(setup.short_repl_timeout, "repl-ping-replica-period 1");
    add(setup.small_replica_buffers, "client-output-buffer-limit replica 1536kb 0 0");
    add(setup.replication.min_replicas, "min-replicas-to-write 1");
    add(setup.replication.writable, "replica-read-only no");
    add(setup.replication.includes_user, &format!("include {}/users.conf", folder.display()));
    lines
}

impl Server {
    /// A server that has not been started yet.
    pub(crate) fn new(
        setup: &Setup,
        gid: u64,
        (release, program): (Release, &Path),
        host: Host,
        logs: &Path,
    ) -> Self {
        let folder = logs.join(format!("server-{}", host.ip()));
        fs::create_dir(&folder).expect("the folder of the seed can be written");
        let user = "user exporter on >metrics +info +ping\n";
        fs::write(folder.join("users.conf"), user).expect("its folder can be written");
        let name = format!("s{}.fleet", host.ip().rsplit('.').next().unwrap_or_default());
        let name = (setup.naming != Naming::Ip).then_some(name);
        let mut settings = settings(setup, &folder);
        let announced = name.as_ref().filter(|_| setup.naming == Naming::Announced);
        settings.extend(announced.map(|name| format!("replica-announce-ip {name}")));
        let args = if setup.config_files {
            let file = folder.join("redis.conf");
            fs::write(&file, settings.join("\n") + "\n").expect("its folder can be written");
            vec![file.display().to_string()]
        } else {
            let words = |line: &String| codis_testbed::split_words(&format!("--{line}"));
            settings.iter().flat_map(words).collect()
        };
        Self {
            gid,
            release,
            host,
            name,
            removed: false,
            program: program.to_owned(),
            folder,
            args,
            password: setup.password.then_some(PASSWORD),
            process: None,
            evicted_before: 0,
        }
    }

    /// Adds a setting for its next start.
    pub(crate) fn configure(&mut self, place: Place, line: &str) {
        let file = self.file("redis.conf");
        match place {
            Place::Argument => self.args.extend(codis_testbed::split_words(&format!("--{line}"))),
            Place::File => {
                let lines = fs::read_to_string(&file).expect("it starts from a file");
                fs::write(file, format!("{lines}{line}\n")).expect("it can be written");
            }
        }
    }

    /// Lets it start as a master from now on.
    pub(crate) fn remove_replicaof(&mut self) {
        if let Some(place) = self.args.iter().position(|arg| arg == "--replicaof") {
            self.args.drain(place..place + 3);
        }
        if let Ok(text) = fs::read_to_string(self.file("redis.conf")) {
            let lines = Vec::from_iter(text.lines().filter(|it| !it.starts_with("replicaof ")));
            fs::write(self.file("redis.conf"), lines.join("\n") + "\n").expect("it can be written");
        }
    }

    /// Puts the new password into its configuration, and uses it from now on.
    pub(crate) fn keep_new_password(&mut self) {
        self.password = Some(NEW_PASSWORD);
        self.args.iter_mut().for_each(|arg| *arg = arg.replace(PASSWORD, NEW_PASSWORD));
        if let Ok(text) = fs::read_to_string(self.file("redis.conf")) {
            // A rewrite has added a line `user default`, which would override the password.
            let lines = text.lines().filter(|line| !line.starts_with("user default "));
            let text = lines.collect::<Vec<_>>().join("\n").replace(PASSWORD, NEW_PASSWORD);
            fs::write(self.file("redis.conf"), text + "\n").expect("it can be written");
        }
    }

    /// Whether it is a replica that its configuration allows to be promoted.
    pub(crate) fn is_promotable(&self) -> bool {
        self.info().is_ok_and(|info| info.number("slave_priority") > 0)
    }

    /// The number that dates its data; `None` if it has none, or does not answer.
    pub(crate) fn tick(&self) -> Option<u64> {
        let value = self.call(&["GET", "__codis_tick__"]).ok().filter(|it| !it.is_null())?;
        value.text().split(':').next()?.parse().ok()
    }

    /// The host in its address.
    pub(crate) fn host_name(&self) -> String {
        self.name.clone().unwrap_or_else(|| self.host.ip())
    }

    /// The address by which the product knows it.
    pub(crate) fn address(&self) -> String {
        format!("{}:6379", self.host_name())
    }

    /// Connects to it, wherever its name leads.
    fn connect(&self) -> std::io::Result<Client> {
        Client::try_connect(format!("{}:6379", self.host.ip()))
    }

    pub(crate) fn file(&self, name: &str) -> PathBuf {
        self.folder.join(name)
    }

    /// Starts it, and waits until it accepts connections.
    pub(crate) fn start(&mut self) {
        // Its own process group lets a kill include the children that write snapshots.
        // With that signal ignored, a limit on its files acts like a full disk.
        let start = ["env", "--ignore-signal=XFSZ", &self.program.display().to_string()];
        let args = [&start.map(str::to_owned), &self.args[..]].concat();
        let (program, args) = self.host.command("setsid".as_ref(), &args);
        let mut process = Process::start(&program, &args, &self.file("log"));
        eventually("a server starts", || {
            let has_ended = process.ended().is_some();
            assert!(
                !has_ended,
                "{} does not start: {}",
                self.address(),
                last_lines(&process.printed())
            );
            self.connect().is_ok()
        });
        self.process = Some(process);
    }

    /// Stops it and its children, with their sockets open.
    pub(crate) fn freeze(&self) {
        self.signal(Signal::STOP);
    }

    pub(crate) fn thaw(&self) {
        self.signal(Signal::CONT);
    }

    /// Makes every write beyond this size of a file fail, as on a full disk.
    pub(crate) fn limit_files(&self, bytes: Option<u64>) {
        let limit = Rlimit { current: bytes, maximum: None };
        let pid = self.pid().expect("it is running");
        prlimit(Some(pid), Resource::Fsize, limit).expect("it is our own process");
    }

    /// Remembers its evictions, which a kill would erase.
    pub(crate) fn note_evictions(&mut self) {
        self.evicted_before = self.evicted();
    }

    pub(crate) fn kill(&mut self) {
        self.signal(Signal::KILL);
        self.process = None;
        // A child that is dying may still hold the port.
        eventually("the port is closed", || self.connect().is_err());
    }

    /// Ends it without closing a connection. Its host must be powered on before it starts again.
    pub(crate) fn power_off(&mut self) {
        self.host.power_off();
        self.signal(Signal::KILL);
        self.process = None;
    }

    /// Removes its snapshots and append-only files.
    pub(crate) fn lose_data_files(&self) {
        // An error means that it has no such file.
        let _ = fs::remove_file(self.file("dump.rdb"));
        let _ = fs::remove_file(self.file("appendonly.aof"));
        let _ = fs::remove_dir_all(self.file("appendonlydir"));
    }

    /// Restarts it without data, as another release.
    pub(crate) fn upgrade(&mut self, release: Release, program: &Path) {
        self.note_evictions();
        self.kill();
        self.lose_data_files();
        (self.release, self.program) = (release, program.to_owned());
        self.start();
    }

    /// Sends one command on a new connection.
    pub(crate) fn call(&self, args: &[&str]) -> Result<Value, String> {
        let call = || {
            let mut client = self.connect()?;
            client.set_patience(Duration::from_secs(10));
            if let Some(password) = self.password {
                client.try_send(encode(&["AUTH", password]))?;
                client.try_read()?;
            }
            client.try_send(encode(args))?;
            client.try_read()
        };
        let reply = call().map_err(|error| error.to_string());
        let reply = reply.and_then(|reply| reply.error().map_or(Ok(reply), Err));
        reply.map_err(|why| format!("{} fails {}: {why}", self.address(), args[0]))
    }

    pub(crate) fn info(&self) -> Result<Info, String> {
        let text = self.call(&["INFO"])?.text();
        let fields = text.lines().filter_map(|line| line.split_once(':'));
        Ok(Info(fields.map(|(name, value)| (name.to_owned(), value.to_owned())).collect()))
    }

    /// How many keys it has evicted, in all its processes.
    pub(crate) fn evicted(&self) -> u64 {
        let info = self.process.as_ref().and_then(|_| self.info().ok());
        self.evicted_before + info.map_or(0, |info| info.number("evicted_keys"))
    }

    /// Writes a snapshot, after any that is being written.
    pub(crate) fn save(&self) {
        eventually("a server saves its data", || self.call(&["SAVE"]).is_ok());
    }

    fn pid(&self) -> Option<Pid> {
        Pid::from_raw(i32::try_from(self.process.as_ref()?.id()).ok()?)
    }

    fn signal(&self, signal: Signal) {
        if let Some(group) = self.pid() {
            // An error means that it has crashed, which the next request shows.
            let _ = kill_process_group(group, signal);
        }
    }
}

impl Drop for Server {
    fn drop(&mut self) {
        self.signal(Signal::KILL);
    }
}
