//! The control plane's part in replacing this process (SIGUSR2, `codis-admin proxy restart`).
//! [`crate::successor`] does the rest.
//!
//! The successor registers with the proxy's token and admin address. This process still serves
//! clients, so the metadata group must also know it, to wait for it when the topology changes. It
//! therefore first registers again, with a temporary token and its admin pages on another port.

use super::SharedToken;
use super::http::Server;
use super::link::{Registration, Relocation};
use super::state::State;
use crate::compat::fillslots;
use crate::successor::{Handover, Successor};
use codis_service::address::host_port;
use std::io;
use std::net::{IpAddr, TcpListener};
use std::os::fd::OwnedFd;
use std::sync::Arc;
use tokio::runtime::Handle;
use tokio::task::JoinHandle;
use tracing::warn;

/// The outcome of an attempt to replace this process.
pub(super) type Outcome = (Handover, Result<Successor, String>);

/// Gives up the proxy's token and admin address, and starts the successor in a task.
pub(super) fn begin(
    state: &Arc<State>,
    pages: &mut Server,
    handover: Handover,
    relocation: Option<Relocation>,
    aside: &Handle,
) -> JoinHandle<Outcome> {
    let moved = move_pages(state, pages, &handover, aside);
    let mut handover = handover;
    handover.token = state.facts.token.get();
    if state.link().is_none() {
        let slots = serde_json::to_vec(&fillslots::to_json(&state.topology())).unwrap_or_default();
        if let Err(error) = handover.leave_slots(&slots) {
            warn!("the new process starts without slots: {error}");
        }
        if let Err(error) = handover.leave_sentinels(&state.sentinels.shown().servers) {
            warn!("the new process starts without sentinels: {error}");
        }
    }
    let state = Arc::clone(state);
    tokio::spawn(async move {
        match (moved, relocation) {
            (Ok(admin_addr), Some(relocation)) => {
                let token = SharedToken::draw();
                state.facts.token.set(&token);
                relocation.move_to(Registration { token, admin_addr }).await;
            }
            (Ok(_), None) => {}
            (Err(error), _) => {
                let reason = format!("cannot move the admin pages to another port: {error}");
                return (handover, Err(reason));
            }
        }
        let outcome = handover.hand_over().await;
        (handover, outcome)
    })
}

/// Serves the admin pages on a port that the system chooses. Returns the address for others.
fn move_pages(
    state: &Arc<State>,
    pages: &mut Server,
    handover: &Handover,
    aside: &Handle,
) -> io::Result<String> {
    let admin = admin_socket(handover)?;
    let ip: Option<IpAddr> = admin.local_addr().ok().map(|address| address.ip());
    let listener = TcpListener::bind((ip.unwrap_or(IpAddr::from([127, 0, 0, 1])), 0))?;
    let port = listener.local_addr()?.port();
    serve_pages(state, pages, listener, aside)?;
    let host = host_port(&state.facts.admin_addr).map_or("127.0.0.1", |(host, _)| host);
    Ok(codis_service::address::join(host, port))
}

/// Takes back the proxy's token and admin address after a failed attempt.
pub(super) fn take_back(
    state: &Arc<State>,
    pages: &mut Server,
    handover: &Handover,
    relocation: Option<Relocation>,
    aside: &Handle,
) {
    let served = admin_socket(handover).and_then(|admin| serve_pages(state, pages, admin, aside));
    match (served, relocation) {
        (Ok(()), Some(relocation)) => {
            let admin_addr = state.facts.admin_addr.clone();
            let token = handover.token.clone();
            state.facts.token.set(&token);
            tokio::spawn(
                async move { relocation.move_to(Registration { token, admin_addr }).await },
            );
        }
        (Ok(()), None) => {}
        (Err(error), _) => warn!("cannot move the admin pages back to admin_addr: {error}"),
    }
}

fn admin_socket(handover: &Handover) -> io::Result<TcpListener> {
    let named = handover.sockets.iter().find(|(key, _, _)| *key == "admin_addr");
    let (_, _, socket) = named.ok_or_else(|| io::Error::other("there is no copy of its socket"))?;
    socket.try_clone().map(|socket: OwnedFd| TcpListener::from(socket))
}

fn serve_pages(
    state: &Arc<State>,
    pages: &mut Server,
    listener: TcpListener,
    aside: &Handle,
) -> io::Result<()> {
    let _there = aside.enter();
    let before = std::mem::replace(pages, Server::start(listener, Arc::clone(state))?);
    tokio::spawn(before.finish());
    Ok(())
}
