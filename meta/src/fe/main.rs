//! `codis-fe`: one address for the web pages of several products, with the flags of Codis 3.2.
//!
//! `products` keeps the list of products up to date, and `relay` passes requests on to their
//! members, which serve the page and check the password.

mod products;
mod relay;

use std::io::Write as _;
use std::net::SocketAddr;
use std::path::PathBuf;
use std::process::ExitCode;

use clap::Parser;
use codis_member::coordinator;
use codis_service::flags::STYLES;
use codis_service::logging::{Level, Logging};
use codis_service::pidfile::Pidfile;
use products::Source;
use tokio::net::TcpListener;
use tokio::signal::unix::{SignalKind, signal};

/// The flags of `codis-fe`.
#[derive(Debug, Parser)]
#[command(
    name = "codis-fe",
    version = codis_service::release::NAME,
    about = "Serves the web pages of several products at one address",
    after_help = "Examples:
  codis-fe --zookeeper=10.0.0.1:2181 --listen=0.0.0.0:9090
  codis-fe --dashboard-list=products.json --listen=127.0.0.1:9090",
    styles = STYLES,
    max_term_width = 100
)]
struct Cli {
    /// The address to listen on: HOST:PORT, or :PORT for all of the machine's
    #[arg(long, value_name = "ADDR")]
    listen: String,

    /// Take the products from this JSON file: [{"name": "shop", "dashboard": "10.0.0.1:18080"}]
    #[arg(short, long, value_name = "FILE")]
    dashboard_list: Option<PathBuf>,

    /// Write the log to FILE.YYYY-MM-DD, with a new file each day (UTC); without it, to stderr
    #[arg(short, long, value_name = "FILE")]
    log: Option<PathBuf>,

    /// The minimum severity of log messages: NONE, DEBUG, INFO, WARN, ERROR or PANIC, in any case
    #[arg(long, value_name = "LEVEL", default_value = "INFO")]
    log_level: Level,

    /// Write the process id to this file; it is removed at shutdown
    #[arg(long, value_name = "FILE")]
    pidfile: Option<PathBuf>,

    /// No effect: one thread is enough
    #[arg(long, value_name = "N")]
    ncpu: Option<usize>,

    /// No effect: the members have the page
    #[arg(long, value_name = "PATH")]
    assets_dir: Option<PathBuf>,

    #[command(flatten)]
    coordinator: coordinator::Flags,
}

fn main() -> ExitCode {
    codis_service::panics::watch("codis-fe");
    match start(codis_service::flags::parse()) {
        Ok(()) => ExitCode::SUCCESS,
        Err(reason) => {
            drop(writeln!(std::io::stderr(), "codis-fe: {reason}"));
            ExitCode::FAILURE
        }
    }
}

fn start(cli: Cli) -> Result<(), String> {
    let source = match (cli.dashboard_list.clone(), cli.coordinator.given()) {
        (Some(file), None) => Source::file(file)?,
        (None, Some((_, coordinator))) => Source::Coordinator(coordinator),
        _ => {
            return Err("give one of --dashboard-list, --zookeeper, --etcd and --filesystem".into());
        }
    };
    let _logging =
        Logging::start(cli.log.as_deref(), cli.log_level).map_err(|it| it.to_string())?;
    let runtime = tokio::runtime::Builder::new_current_thread().enable_all().build();
    let runtime = runtime.map_err(|error| format!("cannot start the runtime: {error}"))?;
    let served = runtime.block_on(serve(&cli, source));
    // A DNS lookup without an answer blocks a thread. Do not wait for it.
    runtime.shutdown_background();
    served
}

async fn serve(cli: &Cli, source: Source) -> Result<(), String> {
    let mut terminate = signal(SignalKind::terminate()).map_err(|error| error.to_string())?;
    let everywhere = if cli.listen.starts_with(':') { "0.0.0.0" } else { "" };
    let failed = |error| format!("cannot listen on {}: {error}; check --listen", cli.listen);
    let listener =
        TcpListener::bind(format!("{everywhere}{}", cli.listen)).await.map_err(failed)?;
    let pidfile = cli.pidfile.as_deref().map(Pidfile::write).transpose();
    let _pidfile = pidfile.inspect_err(|error| tracing::warn!("{error}"));
    let routes = relay::routes(products::follow(source).await);
    let listen = listener.local_addr().map_err(failed)?;
    tracing::info!(%listen, "codis-fe {} serves", codis_service::release::NAME);
    let service = routes.into_make_service_with_connect_info::<SocketAddr>();
    tokio::select! {
        ended = axum::serve(listener, service) => ended.map_err(|error| error.to_string()),
        _ = terminate.recv() => Ok(()),
        _ = tokio::signal::ctrl_c() => Ok(()),
    }
}
