//! Creates and removes users all the time, and checks each change that the product confirms.

use crate::clients::Session;
use crate::cluster::say;
use crate::rules::{Checked, Rule};
use codis_testbed::Admin;
use std::sync::mpsc::{Receiver, RecvTimeoutError, Sender, channel};
use std::thread::{JoinHandle, spawn};
use std::time::Duration;

/// The time between two users.
const PAUSE: Duration = Duration::from_millis(1500);

/// The changes end when this is dropped.
pub(crate) struct UserChanges {
    running: Sender<()>,
    thread: JoinHandle<Checked<u32>>,
}

impl UserChanges {
    pub(crate) fn start(admin: &Admin, proxies: Vec<String>) -> Self {
        let ((running, ended), admin) = (channel(), admin.clone());
        Self { running, thread: spawn(move || change_users(&admin, &proxies, &ended)) }
    }

    /// Returns how many changes were confirmed. Others may fail, because of the faults.
    pub(crate) fn stop(self) -> Checked<u32> {
        drop(self.running);
        self.thread.join().expect("it does not panic")
    }
}

fn change_users(admin: &Admin, proxies: &[String], ended: &Receiver<()>) -> Checked<u32> {
    let (mut number, mut confirmed) = (0, 0);
    while ended.recv_timeout(PAUSE) == Err(RecvTimeoutError::Timeout) {
        number += 1;
        confirmed += create_and_remove(admin, proxies, &format!("user{number}"))?;
    }
    Ok(confirmed)
}

fn create_and_remove(admin: &Admin, proxies: &[String], name: &str) -> Checked<u32> {
    let change = |line: String| admin.try_run(&format!("--timeout 4 {line}")).code == Some(0);
    let connect = || Vec::from_iter(proxies.iter().map(|proxy| Session::to(proxy)));
    let log_in = |session: &mut Session| session.call(&["AUTH", name, "its-password"]);
    let none = |sessions: &mut [Session], what: &str, is_wrong: &dyn Fn(&mut Session) -> bool| {
        sessions.iter_mut().position(is_wrong).map_or(Ok(()), |place| {
            let how = format!("{} {what} {name}", proxies[place]);
            say(&how);
            Err(Rule::Users.broken(how))
        })
    };
    let mut open = connect();
    // A grant does not wait for a lost proxy. The revocation after it does.
    let is_created = change(format!("user set {name} on >its-password +acl|whoami +echo"))
        && change(format!("user set {name} -echo"));
    if is_created {
        let refuses = |it: &mut Session| log_in(it).is_err_and(|why| why.contains("WRONGPASS"));
        none(&mut open, "refuses the new", &refuses)?;
    }
    let is_removed = change(format!("user remove {name} --confirm"));
    if is_removed {
        let serves =
            |it: &mut Session| it.call(&["ACL", "WHOAMI"]).is_ok_and(|it| it.text() == name);
        none(&mut open, "still serves the removed", &serves)?;
        none(&mut connect(), "admits the removed", &|it| log_in(it).is_ok())?;
    }
    Ok(u32::from(is_created) + u32::from(is_removed))
}
