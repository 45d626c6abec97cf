//! The program `codis-meta`: parses the command line, sets up the process, runs a member, and
//! returns the exit code.

use codis_member::cli::Cli;
use codis_member::config::{self, MetaConfig};
use codis_member::daemon;
use codis_service::cores::{allowed_cores, resolve_ncpu};
use codis_service::logging::{LogControl, Logging};
use codis_service::pidfile::Pidfile;
use rustix::process::{Resource, Rlimit, getrlimit, setrlimit};
use std::io::Write;
use std::process::ExitCode;
use tokio::runtime::Runtime;
use tokio::signal::unix::{Signal, SignalKind, signal};

/// A leader parses the INFO of every server again and again. With the C library's allocator, it
/// spends a quarter of its time on allocations.
#[global_allocator]
static ALLOCATOR: mimalloc::MiMalloc = mimalloc::MiMalloc;

pub(crate) fn main() -> ExitCode {
    codis_service::panics::watch("codis-meta");
    let cli: Cli = codis_service::flags::parse();
    if cli.default_config {
        return match write!(std::io::stdout(), "{}", config::default_toml()) {
            Ok(()) => ExitCode::SUCCESS,
            Err(_) => ExitCode::FAILURE,
        };
    }
    match start(&cli) {
        Ok(()) => ExitCode::SUCCESS,
        Err(reason) => {
            // On stderr, so that it is visible even if logging has not started or is turned off.
            drop(writeln!(std::io::stderr(), "codis-meta: {reason}"));
            ExitCode::FAILURE
        }
    }
}

fn start(cli: &Cli) -> Result<(), String> {
    let mut settings = cli.settings().map_err(|error| error.to_string())?;
    let ncpu = resolve_ncpu(cli.ncpu, allowed_cores()?.len(), &mut settings.warnings)?;
    let logging =
        Logging::start(cli.log.as_deref(), cli.log_level).map_err(|error| error.to_string())?;
    for warning in &settings.warnings {
        tracing::warn!("{warning}");
    }
    raise_descriptors();
    let result = serve(cli, settings.config, ncpu, &logging);
    // The reason should be in the log file as well.
    if let Err(reason) = &result
        && cli.log.is_some()
    {
        tracing::error!("the member shuts down: {reason}");
    }
    result
}

/// Raises the limit on open files to the maximum: each proxy, operator and member needs a
/// connection.
fn raise_descriptors() {
    let limit = getrlimit(Resource::Nofile);
    // Best effort: the current limit is enough for a small product.
    let _ = setrlimit(Resource::Nofile, Rlimit { current: limit.maximum, ..limit });
}

/// Runs the member on `ncpu` threads until it is told to shut down.
fn serve(cli: &Cli, config: MetaConfig, ncpu: usize, logging: &Logging) -> Result<(), String> {
    let runtime = tokio::runtime::Builder::new_multi_thread()
        .worker_threads(ncpu)
        .thread_name("meta")
        .enable_all()
        .build()
        .map_err(|error| format!("cannot start {ncpu} threads: {error}"))?;
    // Before the port opens, because until then SIGHUP would kill the process.
    let shutdown_requested = watch_signals(&runtime, logging.control())
        .map_err(|error| format!("cannot watch signals: {error}"))?;
    let pidfile = cli.pidfile.as_deref().map(Pidfile::write).transpose();
    // Clients matter more than scripts that look for the process.
    let _pidfile = pidfile.inspect_err(|error| tracing::warn!("{error}"));
    let product = config.product_name.clone();
    let ready = move |admin_addr| {
        let version = codis_service::release::NAME;
        tracing::info!(%admin_addr, ncpu, product, "codis-meta {version} serves");
    };
    let result = runtime.block_on(daemon::run(config, ready, shutdown_requested));
    // A DNS lookup without an answer blocks a thread. Do not wait for it.
    runtime.shutdown_background();
    result
}

/// Reopens the log on SIGHUP from now on. The returned future completes on SIGTERM or SIGINT.
fn watch_signals(
    runtime: &Runtime,
    log: LogControl,
) -> std::io::Result<impl Future<Output = ()> + Send + use<>> {
    let _inside = runtime.enter();
    let mut hangup = signal(SignalKind::hangup())?;
    let terminate = signal(SignalKind::terminate())?;
    let interrupt = signal(SignalKind::interrupt())?;
    runtime.spawn(async move {
        while hangup.recv().await.is_some() {
            log.reopen();
            tracing::info!("SIGHUP: the log was reopened");
        }
    });
    Ok(shutdown_requested(terminate, interrupt))
}

async fn shutdown_requested(mut terminate: Signal, mut interrupt: Signal) {
    let name = tokio::select! {
        _ = terminate.recv() => "SIGTERM",
        _ = interrupt.recv() => "SIGINT",
    };
    tracing::info!("{name}: the member shuts down");
}
