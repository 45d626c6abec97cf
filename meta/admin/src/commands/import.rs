//! `codis-admin import` and `codis-admin verify`

use super::Session;
use super::import_record::{describe, recorded};
use super::stops::Stops;
use crate::Failure;
use crate::output::{self, ImportBar};
use clap::{ArgGroup, Args, ValueEnum};
use codis_import::{Char, Compared, ImportError, Outcome, PoolOptions, Progress, Server, Settings};
use codis_member::client::Api;
use codis_problems::Code;
use codis_proto::admin::v1 as api;
use codis_service::clock::{self, Reading};
use codis_service::tls::{Dialing, ServerTls, TlsKeys};
use std::future::Future;
use std::path::{Path, PathBuf};
use std::pin::pin;
use std::sync::Arc;
use std::sync::atomic::Ordering::Relaxed;
use std::time::Duration;
use tokio::sync::watch;

/// How often the progress of an import is updated.
const SHOW_EVERY: Duration = Duration::from_millis(200);
/// How often the progress of a comparison is printed.
const SAY_EVERY: Duration = Duration::from_secs(10);

/// How many differences an import names.
pub(super) const NAMED_MAX: usize = 20;

/// Which servers, and which of their keys.
#[derive(Debug, Args)]
pub(crate) struct Scope {
    /// Only keys that match this pattern, as in KEYS; can be repeated
    #[arg(long, value_name = "PATTERN")]
    pub(crate) filter: Vec<String>,

    /// Copy the keys of one database to another; can be repeated
    #[arg(long, value_name = "FROM=TO", value_parser = databases)]
    pub(crate) db: Vec<(u64, u64)>,

    /// The CA that signed the certificates of servers with rediss:// (PEM)
    #[arg(long, value_name = "FILE")]
    pub(crate) cacert: Option<String>,

    /// The client certificate for these servers (PEM)
    #[arg(long, value_name = "FILE", requires = "key")]
    pub(crate) cert: Option<String>,

    /// The private key of the client certificate (PEM)
    #[arg(long, value_name = "FILE", requires = "cert")]
    pub(crate) key: Option<String>,

    /// Accept certificates that were issued for other names
    #[arg(long)]
    pub(crate) any_name: bool,

    /// A proxy of the target, as redis://[USER:PASSWORD@]HOST:PORT; by default, the proxies of the
    /// metadata group
    #[arg(long, value_name = "URL", value_parser = Server::parse)]
    pub(crate) to: Vec<Server>,

    /// Read the proxies' password (session_auth) from this file
    #[arg(long, value_name = "FILE")]
    pub(crate) to_auth_file: Option<PathBuf>,
}

/// A pool of twemproxy as the source.
#[derive(Debug, Args)]
pub(crate) struct Pool {
    /// The pool in this file of twemproxy; each key is taken from the server that owns it
    #[arg(long, value_name = "FILE")]
    twemproxy: Option<PathBuf>,

    /// The name of the pool, if the file has several
    #[arg(long, value_name = "NAME", requires = "twemproxy")]
    pool: Option<String>,

    /// The database that has the pool's keys, instead of its redis_db
    #[arg(long, value_name = "N", requires = "twemproxy")]
    pool_db: Option<u64>,

    /// twemproxy runs on Linux for ARM, where it hashes bytes above 127 differently
    #[arg(long, requires = "twemproxy")]
    arm: bool,
}

impl Pool {
    /// Its servers, or else those in `from`. Its clients see its database as number 0.
    fn or(self, from: Vec<Server>, scope: &mut Scope) -> Result<Vec<Server>, Failure> {
        let Some(file) = self.twemproxy else { return Ok(from) };
        let char = if self.arm { Char::Unsigned } else { Char::Signed };
        let options = PoolOptions { name: self.pool.as_deref(), database: self.pool_db, char };
        let servers = codis_import::pool_servers(&file, options)?;
        let own = servers.iter().find_map(|server| server.database).unwrap_or(0);
        let to = scope.db.iter().rfind(|(from, _)| [own, 0].contains(from)).map_or(0, |it| it.1);
        scope.db = vec![(own, to)];
        Ok(servers)
    }
}

/// `codis-admin import`
#[derive(Debug, Args)]
#[command(group(ArgGroup::new("sources").args(["from", "twemproxy", "rdb", "aof"]).required(true)))]
pub(crate) struct Import {
    /// A source, as redis://[USER:PASSWORD@]HOST:PORT[/DB], or rediss:// for TLS; can be repeated.
    /// For a Redis Cluster, one node is enough
    #[arg(long, value_name = "URL", value_parser = Server::parse)]
    pub(crate) from: Vec<Server>,

    #[command(flatten)]
    pub(crate) pool: Pool,

    /// Copy the content of an RDB file, which may be compressed; - for standard input
    #[arg(long, value_name = "FILE", conflicts_with_all = ["resume", "scan"])]
    pub(crate) rdb: Option<PathBuf>,

    /// Copy the content of an append-only file: the directory appendonlydir, a manifest in it, or
    /// the single file of a server before 7.0
    #[arg(long, value_name = "PATH", conflicts_with_all = ["resume", "scan"])]
    pub(crate) aof: Option<PathBuf>,

    /// Read the sources' password from this file, for addresses without one. Other users can see
    /// the command line
    #[arg(long, value_name = "FILE")]
    pub(crate) from_auth_file: Option<PathBuf>,

    #[command(flatten)]
    pub(crate) scope: Scope,

    #[command(flatten)]
    pub(crate) copying: Copying,
}

/// How data is copied, in either direction.
#[derive(Debug, Args)]
pub(crate) struct Copying {
    /// What to do if a key already exists in the target
    #[arg(long, value_enum, default_value_t = OnConflict::Stop)]
    on_conflict: OnConflict,

    /// Replace existing keys, and at the end delete those that the source lacks
    #[arg(long, conflicts_with = "on_conflict")]
    exact: bool,

    /// Read the source with SCAN and DUMP, if it accepts no replicas; the end compares all data
    #[arg(long)]
    scan: bool,

    /// Compare all data after the clients have stopped, instead of while the import follows them
    #[arg(long)]
    verify: bool,

    /// Continue an earlier run
    #[arg(long)]
    resume: bool,

    /// The file that records the progress
    #[arg(long, value_name = "FILE", default_value = "codis-import.state")]
    state: PathBuf,

    /// A directory for data that the target cannot accept yet; by default, the system's directory
    /// for temporary files
    #[arg(long, value_name = "FOLDER")]
    spool_dir: Option<PathBuf>,
}

impl Copying {
    pub(super) fn settings(self, proxies: Vec<Server>, scope: &Scope) -> Result<Settings, Failure> {
        let on_conflict = if self.exact { OnConflict::Replace } else { self.on_conflict };
        Ok(Settings {
            proxies,
            scope: which(scope)?,
            on_conflict: on_conflict.into(),
            folder: self.spool_dir.unwrap_or_else(std::env::temp_dir),
            state: self.state,
            resume: self.resume,
            verify: self.verify,
            is_exact: self.exact,
            scans: self.scan,
        })
    }
}

/// `codis-admin verify`
#[derive(Debug, Args)]
#[command(group(ArgGroup::new("sources").args(["from", "twemproxy"]).required(true)))]
pub(crate) struct Verify {
    /// A source, as for import; can be repeated
    #[arg(long, value_name = "URL", value_parser = Server::parse)]
    pub(crate) from: Vec<Server>,

    #[command(flatten)]
    pub(crate) pool: Pool,

    /// Read the sources' password from this file, for addresses without one. Other users can see
    /// the command line
    #[arg(long, value_name = "FILE")]
    pub(crate) from_auth_file: Option<PathBuf>,

    #[command(flatten)]
    pub(crate) scope: Scope,
}

/// What to do with keys that already exist in the target.
#[derive(Debug, Clone, Copy, PartialEq, Eq, ValueEnum)]
pub(crate) enum OnConflict {
    /// Stop, and report the key
    Stop,
    /// Keep the key as it is; an import also ignores later writes to it
    Skip,
    /// Replace the key
    Replace,
}

impl From<OnConflict> for codis_import::OnConflict {
    fn from(on_conflict: OnConflict) -> Self {
        match on_conflict {
            OnConflict::Stop => Self::Stop,
            OnConflict::Skip => Self::Skip,
            OnConflict::Replace => Self::Replace,
        }
    }
}

fn databases(text: &str) -> Result<(u64, u64), String> {
    let numbers =
        text.split_once('=').and_then(|(from, to)| Some((from.parse().ok()?, to.parse().ok()?)));
    numbers.ok_or_else(|| "give two numbers, such as 0=3".to_owned())
}

impl From<ImportError> for Failure {
    fn from(error: ImportError) -> Self {
        Self::Said(codis_import::printable(&error.to_string()))
    }
}

impl Session {
    pub(super) async fn import(&mut self, import: Import) -> Result<(), Failure> {
        let Import { from, rdb, aof, mut scope, copying, .. } = import;
        let from = import.pool.or(from, &mut scope)?;
        self.check_clocks(&scope).await?;
        let settings = copying.settings(self.proxies(&scope).await?, &scope)?;
        let progress = Arc::new(Progress::default());
        let (stop, stopped) = watch::channel(false);
        let is_untouched = || {
            let seen = progress.seen();
            seen.keys == 0 && seen.commands == 0
        };
        if let Some(file) = rdb.or(aof) {
            if !file.exists() && file.to_string_lossy().contains("://") {
                return Err(Failure::Said(
                    "--rdb and --aof take a file: name a server with --from".into(),
                ));
            }
            drop(stopped);
            let import = describe(&file.to_string_lossy(), &scope, Vec::new());
            let record = self.begin_record(&scope, import).await?;
            let work = codis_import::import_file(&file, &settings, progress.clone());
            let work =
                async { self.show(work, &progress, &stop).await.and_then(|_| lacking(&progress)) };
            recorded(record, (&progress, is_untouched), work).await?;
            self.verdict(&progress, "nothing is missing");
            return Ok(());
        }
        let names = Vec::from_iter(from.iter().map(Server::name)).join(", ");
        let databases = from.iter().map(|it| Some(settings.scope.database(it.database?)));
        let databases = databases.collect::<Option<_>>().unwrap_or_default();
        let sources = found(from, import.from_auth_file.as_deref(), &scope).await?;
        let record = self.begin_record(&scope, describe(&names, &scope, databases)).await?;
        let work = codis_import::import(sources, &settings, progress.clone(), stopped);
        let work = async { Self::judge(self.show(work, &progress, &stop).await?, &progress) };
        recorded(record, (&progress, is_untouched), work).await?;
        self.verdict(&progress, "nothing is missing: switch your clients now");
        Ok(())
    }

    pub(super) fn verdict(&self, progress: &Progress, verdict: &str) {
        output::comparison(&progress.seen()).inspect(|line| self.output.said(line));
        self.output.said(verdict);
    }

    /// Fails unless the product has all that the sources have.
    pub(super) fn judge(outcome: Outcome, progress: &Progress) -> Result<(), Failure> {
        if outcome == Outcome::Complete {
            lacking(progress)?;
        }
        match outcome {
            Outcome::Complete => Ok(()),
            Outcome::Writers => Err(Failure::Said(
                "clients are still writing to the source, and their new writes are not copied: \
                 stop them, then run this again with --resume until nothing is missing"
                    .into(),
            )),
            Outcome::Unfinished => Err(Failure::Said(
                "the snapshot was not copied completely, so most keys may be missing: --resume \
                 starts it again"
                    .into(),
            )),
        }
    }

    /// Shows the progress of an import until it ends. The first Ctrl-C lets it copy the remaining
    /// data; the second one ends it at once.
    pub(super) async fn show<T>(
        &self,
        work: impl Future<Output = Result<T, ImportError>>,
        progress: &Progress,
        stop: &watch::Sender<bool>,
    ) -> Result<T, Failure> {
        let mut work = pin!(work);
        let mut stops = Stops::new()?;
        let mut bar = ImportBar::new(&self.output);
        let mut tick = tokio::time::interval(SHOW_EVERY);
        let mut has_warned = false;
        let ended = loop {
            tokio::select! {
                ended = &mut work => break ended,
                _ = tick.tick() => {
                    bar.show(&self.output, progress);
                    if !has_warned && let Some(why) = progress.seen().refused {
                        has_warned = true;
                        bar.say(&self.output, &format!("no more data can wait in {why}. If the \
                                           source has to wait too long, it closes the connection"));
                    }
                }
                () = stops.next() => {
                    // An import from a file does not listen for this, so it ends at once.
                    if *stop.borrow() || stop.send(true).is_err() {
                        let text = "it was stopped before it was complete";
                        return Err(Failure::Said(text.into()));
                    }
                    bar.say(&self.output, "copying the remaining data; press Ctrl-C again to stop \
                                           at once");
                }
            }
        };
        bar.show(&self.output, progress);
        bar.finish(&self.output, progress);
        if let Err(
            ImportError::Differs { differences, .. } | ImportError::Replaced { differences },
        ) = &ended
        {
            self.output.json_line(differences);
            differences
                .named
                .iter()
                .take(NAMED_MAX)
                .for_each(|difference| self.output.said(difference));
        }
        Ok(ended?)
    }

    pub(super) async fn verify(&mut self, verify: Verify) -> Result<(), Failure> {
        let Verify { from, pool, from_auth_file, mut scope } = verify;
        let from = pool.or(from, &mut scope)?;
        let proxies = self.proxies(&scope).await?;
        let keys = which(&scope)?;
        let sources = found(from, from_auth_file.as_deref(), &scope).await?;
        let compared = Compared::default();
        let mut work = pin!(codis_import::verify(sources, proxies, &keys, &compared));
        let mut tick = tokio::time::interval(SAY_EVERY);
        tick.tick().await;
        let words = || {
            let counts =
                [&compared.keys, &compared.target_keys, &compared.different, &compared.suspects];
            let [keys, target_keys, different, suspects] = counts.map(|count| count.load(Relaxed));
            let again = match suspects {
                0 => String::new(),
                _ => format!(", {suspects} seem to and are checked again"),
            };
            format!(
                "{keys} keys of the source and {target_keys} of the target compared, {different} \
                 differ{again}"
            )
        };
        let differences = loop {
            tokio::select! {
                ended = &mut work => break ended?,
                _ = tick.tick() => self.output.said(&words()),
            }
        };
        self.output.json_line(&differences);
        differences.named.iter().for_each(|difference| self.output.said(difference));
        match differences.count - differences.named.len() as u64 {
            0 => {}
            more => self.output.said(&format!("... and {more} more")),
        }
        compared.strays().inspect(|note| self.output.said(note));
        self.output.said(&words());
        match differences.count {
            0 => Ok(()),
            1 => Err(Failure::Said("1 key differs".to_owned())),
            count => Err(Failure::Said(format!("{count} keys differ"))),
        }
    }

    /// Lets the product's time decide which keys have expired. Refuses if a master has another.
    pub(super) async fn check_clocks(&mut self, scope: &Scope) -> Result<(), Failure> {
        if !scope.to.is_empty() {
            return Ok(());
        }
        let request = api::GetStatusRequest { brief: true };
        let status = self.client.call(request, Api::get_status).await?;
        for problem in status.problems.iter().filter(|it| Code::ClockOff.is_of(it)) {
            eprintln!("warning: {}", output::problem(problem));
        }
        let groups = status.groups.iter().flat_map(|it| &it.groups);
        let mut masters = groups.filter_map(|group| Some(&group.servers.first()?.addr));
        if let Some(master) = masters.find(|it| status.clocks_off.contains(it)) {
            return Err(Failure::Said(format!(
                "the clock of the master {master} differs from the others, so keys would expire at \
                 wrong times. Nothing was done: synchronise the clocks"
            )));
        }
        let Some(agreed) = status.agreed_unix_ms.and_then(Reading::of) else { return Ok(()) };
        clock::adopt(agreed);
        if !agreed.agrees_with(Reading::own()) {
            let seconds = Reading::own().ahead_of(agreed) as f64 / 1e3;
            eprintln!(
                "note: the clock of this machine is off by {seconds:+.0} s, so the product's time \
                 is used"
            );
        }
        Ok(())
    }
}

/// The servers that hold the data of the sources.
pub(super) async fn found(
    from: Vec<Server>,
    password: Option<&Path>,
    scope: &Scope,
) -> Result<Vec<Server>, Failure> {
    let named = prepared(from, password, scope)?;
    Ok(codis_import::discover(named).await?)
}

/// Adds the password from a file, and the certificates, to the servers that need them.
pub(super) fn prepared(
    servers: Vec<Server>,
    password: Option<&Path>,
    scope: &Scope,
) -> Result<Vec<Server>, Failure> {
    let mut servers = logged_in(servers, password)?;
    if servers.iter().any(|server| server.is_encrypted) {
        let Some(ca) = &scope.cacert else {
            return Err(Failure::Said(
                "rediss:// needs --cacert FILE, the CA that signed the server's certificate; for a \
                 public one, this is often /etc/ssl/certs/ca-certificates.crt"
                    .into(),
            ));
        };
        let dialing = certificates(ca, scope)?;
        servers.iter_mut().for_each(|server| server.dialing = Some(dialing.clone()));
    }
    Ok(servers)
}

pub(super) fn certificates(ca: &str, scope: &Scope) -> Result<Dialing, Failure> {
    let keys = TlsKeys { ca: "--cacert", certificate: "--cert", key: "--key", name: "--any-name" };
    let settings = ServerTls {
        ca,
        certificate: scope.cert.as_deref().unwrap_or_default(),
        key: scope.key.as_deref().unwrap_or_default(),
        check_name: !scope.any_name,
        name: "",
        keys,
    };
    Dialing::load(&settings).map_err(|error| Failure::Said(error.to_string()))
}

/// Sets the password from a file on the servers that have none.
fn logged_in(mut servers: Vec<Server>, file: Option<&Path>) -> Result<Vec<Server>, Failure> {
    let Some(file) = file else {
        // `redis://PASSWORD@HOST`, as redis-cli reads it.
        let logins = servers.iter_mut().map(|server| &mut server.login);
        logins
            .filter(|login| login.password.is_none())
            .for_each(|login| login.password = login.user.take());
        return Ok(servers);
    };
    let password = codis_service::text_file::read_secret(file)
        .map_err(|error| Failure::Said(format!("cannot read {}: {error}", file.display())))?;
    for server in &mut servers {
        server.login.password.get_or_insert_with(|| password.clone());
    }
    Ok(servers)
}

pub(super) fn which(scope: &Scope) -> Result<codis_import::Scope, Failure> {
    let databases = scope.db.iter().copied().collect();
    codis_import::Scope::new(scope.filter.clone(), databases)
        .map_err(|error| Failure::Said(error.to_string()))
}

/// Fails if anything could not be copied.
pub(super) fn lacking(progress: &Progress) -> Result<(), Failure> {
    match progress.seen().troubles {
        0 => Ok(()),
        1 => Err(Failure::Said("1 item was not copied; it is listed above".to_owned())),
        count => {
            Err(Failure::Said(format!("{count} items were not copied; they are listed above")))
        }
    }
}
