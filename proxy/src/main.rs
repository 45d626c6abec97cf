//! The `codis-proxy` program: reads the command line, prepares the process, starts the shards and
//! the control plane, and ends with its exit code.

use codis_conventions::connection::bearer;
use codis_dataplane::config::{self, Listen, ProxyConfig};
use codis_dataplane::engine::{Settings, SharedClaims};
use codis_dataplane::messages::{ControlMessage, ShardMailbox, ShardMessage};
use codis_dataplane::net::{self, Driver};
use codis_dataplane::peers::{OwnState, View};
use codis_dataplane::shard::{self, Acceptor, ShardConfig, ShardSender};
use codis_dataplane::tls::Tls;
use codis_dataplane::topology::Topology;
use codis_member::config::MetaConfig;
use codis_proxy::announced::announced;
use codis_proxy::cli::Cli;
use codis_proxy::compat::{fillslots, join};
use codis_proxy::control::{self, Control, Facts, Signals, Source};
use codis_proxy::listening::{Listener, Listening};
use codis_proxy::successor::{Handover, Inheritance};
use codis_proxy::{descriptors, follow};
use codis_service::cores::{allowed_cores, bind_thread, resolve_ncpu};
use codis_service::logging::Logging;
use codis_service::pidfile::Pidfile;
use glommio::{LocalExecutorBuilder, Placement};
use sd_notify::NotifyState;
use std::io::Write;
use std::path::Path;
use std::process::ExitCode;
use std::sync::Arc;
use std::sync::atomic::AtomicUsize;
use tokio::sync::mpsc::{UnboundedSender, unbounded_channel};

fn main() -> ExitCode {
    codis_service::panics::watch("codis-proxy");
    let cli: Cli = codis_service::flags::parse();
    if cli.default_config {
        return match write!(std::io::stdout(), "{}", config::default_toml()) {
            Ok(()) => ExitCode::SUCCESS,
            Err(_) => ExitCode::FAILURE,
        };
    }
    let mut inheritance = match Inheritance::receive() {
        Ok(inheritance) => inheritance,
        Err(reason) => {
            complain(&reason);
            return ExitCode::FAILURE;
        }
    };
    match start(&cli, &mut inheritance) {
        Ok(_) if join::has_joined() => {
            complain(&format!("cannot start again: {}", codis_proxy::successor::start_again()));
            ExitCode::FAILURE
        }
        Ok(code) => code,
        Err(reason) => {
            complain(&reason);
            inheritance.say_failed(&reason);
            ExitCode::FAILURE
        }
    }
}

/// Prints why the proxy ends to standard error, because the log may not exist yet or may be off.
fn complain(reason: &str) {
    drop(writeln!(std::io::stderr(), "codis-proxy: {reason}"));
}

fn start(cli: &Cli, inheritance: &mut Inheritance) -> Result<ExitCode, String> {
    net::uring::return_large_buffers();
    let cores = allowed_cores()?;
    let mut warnings = Vec::new();
    let ncpu = resolve_ncpu(cli.ncpu, cores.len(), &mut warnings)?;
    let cli = &join::find_group(cli, &mut warnings);
    let mut source = source(cli, ncpu);
    let settings = cli.settings().map_err(|error| error.to_string())?;
    source.note_certificates(&settings.config);
    let logging =
        Logging::start(cli.log.as_deref(), cli.log_level).map_err(|error| error.to_string())?;
    for warning in settings.warnings.iter().chain(&warnings) {
        tracing::warn!("{warning}");
    }
    // Several proxies on a machine, each with some of its cores, must not choose the same ones. The
    // system moves their threads to cores that are free.
    let places = match ncpu == cores.len() {
        true => cores.into_iter().map(Some).collect(),
        false => vec![None; ncpu],
    };
    let result = serve(cli, (settings.config, source), places, &logging, inheritance);
    // Log the reason too, for those who only read the log.
    if let Err(reason) = &result
        && cli.log.is_some()
    {
        tracing::error!("the proxy stops: {reason}");
    }
    result
}

/// Prepares the process, and serves until it is told to stop. `places` has the core of each shard,
/// or `None` if the system chooses it.
fn serve(
    cli: &Cli,
    (mut config, source): (ProxyConfig, Source),
    places: Vec<Option<usize>>,
    logging: &Logging,
    inheritance: &mut Inheritance,
) -> Result<ExitCode, String> {
    let ncpu = places.len();
    descriptors::raise(cli.ulimit, &config, ncpu)?;
    if let Some(warning) = descriptors::fit(&mut config, ncpu) {
        tracing::warn!("{warning}");
    }
    if let Err(error) = descriptors::prepare_table(&config, ncpu) {
        tracing::warn!(%error, "cannot enlarge the table of descriptors; it grows when needed");
    }
    let config = Arc::new(config);
    let driver = net::choose(config.io)?;
    let tls = Arc::new(Tls::load(&config).map_err(|error| error.to_string())?);
    let mut signals = Signals::watch()?;
    let listening = Listening::open(&config, inheritance)?;
    let admin_addr =
        listening.admin.local_addr().map_err(|error| format!("admin_addr: {error}"))?;
    let [proxy_addr, proxy_tls_addr, proxy_cluster_addr, proxy_sentinel_addr] =
        ["proxy_addr", "proxy_tls_addr", "proxy_cluster_addr", "proxy_sentinel_addr"]
            .map(|key| listening.bound(key));
    let facts =
        Facts::gather(admin_addr, &proxy_addr, (ncpu, driver.name()), cli.config.as_deref());
    let facts = facts.with_tls_at(&proxy_tls_addr);
    let mut facts = facts.shown_as(cli.host_admin.as_deref(), cli.host_proxy.as_deref());
    facts.peer = announced(&config, &listening, &facts.hostname, cli.host_proxy.as_deref());
    facts.coordinator = cli.coordinator.given().map(|(_, coordinator)| coordinator);
    let mut handover = handover(&config, &listening)?;
    let (topology, link) = if config.follows_group() {
        match follow::begin(&config, &facts, &mut signals, inheritance.is_successor())? {
            Some(begun) => {
                handover.member = begun.member;
                handover.dir = Some(begun.dir);
                (begun.topology, Some(begun.link))
            }
            None => return Ok(ExitCode::SUCCESS),
        }
    } else {
        facts.token.set(&facts.lasting_token());
        handover.sentinels = inheritance.take_sentinels()?;
        (Arc::new(topology(cli.fillslots.as_deref(), &config, inheritance)?), None)
    };

    let (control, inbox) = unbounded_channel();
    let listed = link.as_ref().map(control::Link::peers).unwrap_or_default();
    let view = Arc::new(View::new(&facts.peer, &listed, OwnState::default()));
    let claims = link.as_ref().map(control::Link::claims).unwrap_or_default();
    let parts =
        Parts { config: &config, topology: &topology, view, driver, tls, places, control, claims };
    let shards =
        start_shards(&parts, listening.clients, &bearer(&facts.token.get(), facts.process))?;
    drop(parts);
    if let Listen::Unix(path) = config.listen()? {
        // It is removed at the end. If this process had failed until now, its predecessor would
        // have gone on with the file.
        handover.socket_file = Some(path);
    }
    let pidfile = cli.pidfile.as_deref().map(Pidfile::write).transpose();
    // Clients matter more than scripts that look for the process.
    let _pidfile = pidfile.inspect_err(|error| tracing::warn!("{error}"));
    tracing::info!(
        proxy_addr,
        proxy_tls_addr,
        proxy_cluster_addr = Some(proxy_cluster_addr).filter(|bound| !bound.is_empty()),
        proxy_sentinel_addr = Some(proxy_sentinel_addr).filter(|bound| !bound.is_empty()),
        %admin_addr,
        ncpu,
        product = config.product_name,
        "codis-proxy {} serves",
        codis_service::release::NAME
    );
    // If this process is a successor, the process that it replaces notifies the service manager.
    match inheritance.is_successor() {
        true => std::mem::take(inheritance).say_ready(&facts.token.get()),
        false => control::notify_service_manager(&[NotifyState::Ready]),
    }
    let boxed = |shard: ShardSender| Box::new(shard) as Box<dyn ShardMailbox>;
    let plane = Control {
        shards: shards.into_iter().map(boxed).collect(),
        inbox,
        config: Arc::clone(&config),
        topology,
        admin: listening.admin,
        log: Box::new(logging.control()),
        facts,
        link,
        source,
        handover,
    };
    let exit = control::run(plane, signals);
    // The reason has already been logged.
    if let control::Exit::Failed(reason) = &exit {
        complain(reason);
    }
    Ok(ExitCode::from(exit.code()))
}

/// What this process hands over to one that replaces it.
fn handover(config: &ProxyConfig, listening: &Listening) -> Result<Handover, String> {
    let sockets = listening
        .copies(config)
        .map_err(|error| format!("cannot copy a listening socket: {error}; raise --ulimit"))?;
    let mut handover = Handover::default();
    handover.sockets = sockets;
    Ok(handover)
}

/// How to load the settings again. Call this before they are first loaded, so that any later change
/// of the file is noticed.
fn source(cli: &Cli, shards: usize) -> Source {
    let again = cli.clone();
    let read = move || {
        let mut loaded = again.settings().map_err(|error| error.to_string())?;
        loaded.warnings.extend(descriptors::fit(&mut loaded.config, shards));
        Ok(loaded)
    };
    Source::new(cli.config.clone(), read)
}

/// What all shards are made from.
struct Parts<'a> {
    config: &'a Arc<ProxyConfig>,
    topology: &'a Arc<Topology>,
    view: Arc<View>,
    driver: Driver,
    tls: Arc<Tls>,
    places: Vec<Option<usize>>,
    control: UnboundedSender<ControlMessage>,
    claims: Arc<SharedClaims>,
}

/// Starts a thread for each shard. Shard 0 accepts the connections for all.
fn start_shards(
    parts: &Parts<'_>,
    listeners: Vec<Listener>,
    bearer: &str,
) -> Result<Vec<ShardSender>, String> {
    let mut senders = Vec::new();
    let mut mailboxes = Vec::new();
    for _ in &parts.places {
        let (sender, mailbox) =
            shard::mailbox().map_err(|error| format!("cannot create an eventfd: {error}"))?;
        let topology = ShardMessage::Topology(Arc::clone(parts.topology));
        for first in [topology, ShardMessage::View(Arc::clone(&parts.view))] {
            sender.send(first).map_err(|error| error.to_string())?;
        }
        senders.push(sender);
        mailboxes.push(mailbox);
    }
    let loads: Arc<[AtomicUsize]> = parts.places.iter().map(|_| AtomicUsize::new(0)).collect();
    let listeners = listeners.into_iter().map(|one| (one.socket, one.entrance)).collect();
    let mut acceptor = Some(Acceptor::new(listeners, senders.clone(), parts.config));
    // Shard 0 accepts connections at once, so it is the last one to start.
    for (number, mailbox) in mailboxes.into_iter().enumerate().rev() {
        let config = ShardConfig {
            shard: number,
            core: parts.places[number],
            settings: Settings { shards: loads.len(), ..Settings::new(parts.config, bearer) },
            probes: shard::Probes::of(parts.config),
            driver: parts.driver.clone(),
            tls: Arc::clone(&parts.tls),
            mailbox,
            control: parts.control.clone(),
            loads: Arc::clone(&loads),
            claims: Arc::clone(&parts.claims),
            acceptor: acceptor.take_if(|_| number == 0),
        };
        start_shard(config, parts.control.clone())?;
    }
    Ok(senders)
}

/// Starts a shard's thread, and waits until the shard serves clients.
fn start_shard(
    config: ShardConfig,
    control: UnboundedSender<ControlMessage>,
) -> Result<(), String> {
    let number = config.shard;
    let (ready, is_ready) = std::sync::mpsc::channel();
    let up = ready.clone();
    let handle = std::thread::Builder::new().name(format!("shard-{number}")).spawn(move || {
        let result = on_core(config, || drop(up.send(Ok(()))));
        if let Err(reason) = result {
            // Before the shard serves, `main` waits for this; afterwards, the control thread does.
            drop(ready.send(Err(reason.clone())));
            drop(control.send(ControlMessage::Failed { shard: number, reason }));
        }
    });
    handle.map_err(|error| format!("cannot create a thread for shard {number}: {error}"))?;
    is_ready.recv().unwrap_or_else(|_| Err(format!("shard {number} ended while it was starting")))
}

/// Runs a shard on the calling thread, which it binds to the shard's core, if it has one.
fn on_core(mut config: ShardConfig, ready: impl FnOnce()) -> Result<(), String> {
    let (number, core) = (config.shard, config.core);
    if let Driver::Epoll = config.driver {
        if let Some(core) = core
            && let Err(error) = bind_thread(&[core])
        {
            tracing::warn!("shard {number} cannot be bound to core {core}: {error}");
        }
        return shard::run(config, ready);
    }
    // The shard's sockets have their own ring, so glommio's can be as small as possible.
    let executor = LocalExecutorBuilder::new(core.map_or(Placement::Unbound, Placement::Fixed))
        .name(&format!("shard-{number}"))
        .io_memory(64 << 10)
        .ring_depth(8)
        .make();
    match executor {
        Ok(executor) => executor.run(async move { shard::run(config, ready) }),
        Err(error) if matches!(config.driver, Driver::UringOrEpoll(_)) => {
            net::warn_of_epoll(&error);
            config.driver = Driver::Epoll;
            on_core(config, ready)
        }
        Err(error) => Err(format!(
            "cannot start shard {number}: {error}; if it is out of memory, raise \
             the memlock limit (ulimit -l unlimited, or LimitMEMLOCK=infinity in the systemd unit)"
        )),
    }
}

/// The slots at start, without a metadata group: from the file, or else from the process that this
/// one replaces.
fn topology(
    fillslots: Option<&Path>,
    config: &ProxyConfig,
    inheritance: &mut Inheritance,
) -> Result<Topology, String> {
    if config.meta.member != MetaConfig::default() {
        tracing::warn!("the settings in [meta] have no effect without embedded = true");
    }
    let inherited = inheritance.take_slots();
    let Some(path) = fillslots else {
        if let Some(json) = inherited {
            let json = json.map_err(|error| format!("cannot read the inherited slots: {error}"))?;
            return fillslots::parse(&json).map_err(|error| format!("inherited slots: {error}"));
        }
        tracing::warn!(
            "every slot is offline until a metadata group or a Codis dashboard adds this proxy: see \
             --meta, --fillslots and `codis-admin proxy add`"
        );
        return Ok(Topology::offline());
    };
    let json = codis_service::text_file::read(path)
        .map_err(|error| format!("cannot read {}: {error}", path.display()))?;
    fillslots::parse(&json).map_err(|error| format!("{}: {error}", path.display()))
}
