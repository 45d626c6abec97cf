//! Evidence that the data of a server may be replaced by that of a master.

use codis_conventions::info::Position;
use codis_conventions::shell::word;
use codis_problems::{Reason, reason};
use codis_proto::meta::v1 as pb;

use super::diverged::{Extra, Snapshot, extra, unreplicated};
use crate::failover::decide::lineage::{
    can_resume, explains_lost_tick, has_sync_file, is_spare, lead,
};
use crate::failover::group::Group;
use crate::failover::observe::{Decided, Facts};
use crate::server::identity::Doubt;
use crate::server::versions;
use crate::server::{Observation, ProcessAt, ServerError};

/// Permission to replace the data of one process without an operator: the master has that data, or
/// newer data.
#[derive(Debug, Clone)]
pub(crate) struct Superseded {
    address: String,
    run_id: String,
    /// An operator may have put its file there, so its data must be saved first.
    pub(crate) saves_data: bool,
}

impl Superseded {
    fn new(address: &str, run_id: &str) -> Superseded {
        Superseded { address: address.to_owned(), run_id: run_id.to_owned(), saves_data: false }
    }

    /// The target of a planned promotion that was aborted. No client has written to it.
    pub(crate) fn of_aborted(promotion: &pb::Promotion, run_id: &str) -> Option<Superseded> {
        promotion.failover.is_none().then(|| Superseded::new(&promotion.target, run_id))
    }

    pub(crate) fn process(&self) -> ProcessAt<'_> {
        ProcessAt { address: &self.address, run_id: &self.run_id }
    }
}

/// Decides about a process that has served a group under a wrong name. `master` is the master of
/// that group, if it has answered after the process.
pub(crate) fn misplaced(
    address: &str,
    seen: &Observation,
    master: Option<&Observation>,
) -> Option<Superseded> {
    let has_it = |master: &Observation| {
        let own = seen.info.replication.position();
        let places =
            [master.info.replication.position(), master.info.replication.former_position()];
        let has_passed =
            |it: Position<'_>| own.is_some_and(|own| own.id == it.id && own.offset <= it.offset);
        let is_other = master.stored_run_id() != seen.stored_run_id();
        let serves = is_other && master.is_master() && master.is_admitted;
        serves && (places.into_iter().flatten().any(has_passed) || is_spare(seen, master))
    };
    // A flush would reach its replicas.
    let is_alone = seen.marks.is_some() && seen.info.replication.replicas.is_empty();
    let is_empty = seen.keys_of_clients() == 0 && !seen.is_admitted;
    let is_superseded = is_alone && (is_empty || master.is_some_and(has_it));
    is_superseded.then(|| Superseded::new(address, seen.stored_run_id()))
}

/// Decides about a server that does not follow its master, and had no part in a change of master.
pub(crate) fn superseded(
    group: &Group,
    server: &pb::Server,
    seen: &Observation,
    master: &Observation,
) -> Option<Superseded> {
    let is_superseded = if seen.marks.is_none() || !master.is_master() || !master.is_admitted {
        false
    } else if !seen.is_master() {
        // Its data is a copy, which it would replace by itself if it could connect.
        true
    } else if seen.is_of_another(group.id) {
        false
    } else if is_spare(seen, master)
        || has_sync_file(server, seen, master)
        || group.has_left_behind(server, seen)
    {
        true
    } else if !server.has_followed || !server.restarted {
        // It has never had the group's data, or someone has promoted it.
        false
    } else if seen.has_lost_tick() {
        // An append-only file names no history.
        lead(seen, master).map_or(explains_lost_tick(seen), |bytes| bytes <= 0)
    } else {
        seen.tick <= master.tick
    };
    is_superseded.then(|| Superseded::new(&server.address, seen.stored_run_id()))
}

/// A server that is back after a change of master.
#[derive(Debug)]
pub(crate) struct Return {
    /// What only this server has.
    pub(crate) extra: Option<Extra>,
    /// `None` if it is left alone until an operator decides.
    pub(crate) superseded: Option<Superseded>,
}

/// Decides about a server that has missed a change of master. `None` while that is impossible.
pub(crate) fn returned(
    group: &Group,
    (address, deposed): (&str, &pb::Deposed),
    (seen, master): (&Observation, &Observation),
    snapshot: Snapshot,
) -> Option<Return> {
    // Its address may lead to a server of another group now.
    if seen.marks.is_none() || seen.is_of_another(group.id) || !master.is_admitted {
        return None;
    }
    // A link to a machine that has lost power stays up for a minute.
    let follows = seen.is_linked_to(master)
        || seen.is_copying() && seen.is_told_to_follow(&group.master.address);
    // A planned promotion loses nothing.
    let may_have_more = !follows
        && (!deposed.spare || deposed.absent && (deposed.tick > 0 || deposed.loss.is_some()));
    let extra = unreplicated(group, seen, master, deposed)
        .or_else(|| extra(seen, master, deposed, snapshot))
        .filter(|_| may_have_more);
    let is_kept = extra.is_some_and(|extra| extra.is_kept(group.keep_diverged));
    let has_own_file = !seen.is_admitted && seen.may_persist() && seen.keys_of_clients() > 0;
    // A snapshot from the time of the failover or later cannot be a restored one.
    let may_be_restored = has_own_file && lead(seen, master).is_none_or(|bytes| bytes < 0);
    let superseded = (!is_kept).then(|| Superseded {
        saves_data: extra.is_some() && may_be_restored,
        ..Superseded::new(address, seen.stored_run_id())
    });
    Some(Return { extra, superseded })
}

/// Why a server is to follow a master.
#[derive(Debug, Clone, Copy)]
pub(crate) enum Ground<'a> {
    /// The state has a sync of it, which an operator or a [`Superseded`] has begun.
    Sync,
    /// The promotion has made the master.
    Promotion(&'a pb::Promotion),
    /// It copies the last writes from a donor, which it can do without a snapshot.
    CatchUp,
}

/// Permission to make one run of a server follow one run of a master, which replaces its data.
#[derive(Debug, Clone)]
pub(crate) struct Expendable {
    address: String,
    run_id: String,
    link: String,
    master_run_id: String,
}

impl Expendable {
    pub(crate) fn process(&self) -> ProcessAt<'_> {
        ProcessAt { address: &self.address, run_id: &self.run_id }
    }

    /// The master, at the address by which the server reaches it.
    pub(crate) fn master(&self) -> ProcessAt<'_> {
        ProcessAt { address: &self.link, run_id: &self.master_run_id }
    }
}

/// Why a server must not follow a master.
#[derive(Debug, Clone, PartialEq, Eq)]
pub(crate) enum Objection {
    /// Evidence is missing, and may still come.
    Wait(Reason),
    /// It needs an operator.
    Refuse(Reason),
}

impl From<&ServerError> for Objection {
    fn from(error: &ServerError) -> Objection {
        match error {
            ServerError::Silent { .. } | ServerError::Wrong { .. } => Objection::Wait(error.into()),
            _ => Objection::Refuse(error.into()),
        }
    }
}

/// Whether a former master must stay as it is until its disk works again. From Redis 7.0 on, a
/// replica exits if it cannot persist a write of its master.
pub(crate) fn would_crash_as_replica(seen: &Observation) -> bool {
    seen.is_master() && seen.cannot_persist()
}

/// Decides whether `server` may be told to follow the server at `master` now.
pub(crate) fn expendable(
    group: &Group,
    server: &pb::Server,
    master: &str,
    ground: Ground<'_>,
    facts: &Facts,
) -> Decided<Result<Expendable, Objection>> {
    let address = &server.address;
    let seen = match facts.server(address)? {
        Ok(seen) => seen,
        Err(error) => return Ok(Err(error.into())),
    };
    if matches!(ground, Ground::Promotion(_)) && would_crash_as_replica(seen) {
        return Ok(Err(Objection::Wait(reason!(CannotPersist {}))));
    }
    let of_master = facts.server(master)?;
    let link = of_master.as_ref().map_err(Objection::from).and_then(|of| {
        may_lose_data(group, (server, seen), of, ground)?;
        Ok((can_replace((address, seen), (master, of), ground)?, of.stored_run_id().to_owned()))
    });
    let (link, master_run_id) = match link {
        Ok(link) => link,
        Err(objection) => return Ok(Err(objection)),
    };
    let run_id = seen.stored_run_id().to_owned();
    let is_harmless = matches!(ground, Ground::Promotion(it) if it.failover.is_none())
        && run_id != master_run_id
        && of_master.as_ref().is_ok_and(|of| lead(seen, of).is_some_and(|bytes| bytes <= 0));
    let expendable = Expendable { address: address.clone(), run_id, link, master_run_id };
    // The master has all of its data, and a planned promotion begins only in a group without twins.
    if is_harmless && seen.is_run(&server.run_id) {
        return Ok(Ok(expendable));
    }
    // Last, because it polls every server. The data may be live under another address.
    Ok(match facts.identity(address, seen)? {
        Ok(_) => Ok(expendable),
        Err(Doubt::Twin(why)) => Err(Objection::Refuse(why.clone())),
        Err(doubt) => Err(Objection::Wait(doubt.into())),
    })
}

/// Checks that the server has no data which nobody has agreed to lose.
fn may_lose_data(
    group: &Group,
    (server, seen): (&pb::Server, &Observation),
    master: &Observation,
    ground: Ground<'_>,
) -> Result<(), Objection> {
    let (address, keys) = (&server.address, seen.keys_of_clients());
    if seen.is_loading() {
        return Err(Objection::Wait(reason!(Loading { server: address })));
    }
    let is_meant = server.expendable_run.is_empty() || seen.is_run(&server.expendable_run);
    // Redis would replace such data by itself.
    let is_copy = seen.master().is_some_and(|of| group.has_server(&of));
    // A new replica has restarted from the file of this sync.
    let is_new = !server.has_followed && server.deposed.is_none();
    let has_its_file = is_new && seen.group == group.id && (1..=master.tick).contains(&seen.tick);
    let is_free = is_copy || has_its_file || keys == 0 && !seen.is_admitted;
    if matches!(ground, Ground::Sync) && !is_meant && !is_free {
        return Err(Objection::Refuse(reason!(OtherProcess {
            server: address,
            quoted: word(address)
        })));
    }
    let is_other_run = server.restarted || !seen.is_run(&server.run_id);
    if seen.is_of_another(group.id) && !is_new && is_other_run && !is_copy {
        return Err(Objection::Refuse(reason!(OfAnotherGroup {
            server: address,
            group: seen.group
        })));
    }
    let Ground::Promotion(promotion) = ground else { return Ok(()) };
    // The order is the last write of the server that handed its data over. A server in its place
    // without that order is another one, or was started from an old snapshot.
    let source = promotion.failover.as_ref().map_or(&promotion.previous, |it| &it.donor);
    let has_handed_over = address == source && seen.order() == promotion.epoch;
    // A replica that was passed over may have more. It is then treated like one that was absent.
    let replaced = group.replica(&promotion.previous).and_then(|it| it.deposed.as_ref());
    let as_absent = replaced.map(|it| pb::Deposed { spare: true, ..it.clone() });
    let has_more = |it: &pb::Deposed| it.kept || unreplicated(group, seen, master, it).is_some();
    let earlier = server.deposed.iter().filter(|it| it.absent || !it.spare);
    if !has_handed_over && earlier.chain(&as_absent).any(has_more) {
        return Err(Objection::Wait(reason!(HasMoreWrites { server: address })));
    }
    if !seen.is_master() || keys == 0 || has_handed_over {
        return Ok(());
    }
    let why = reason!(HasOwnKeys { server: address, keys, quoted: word(address) });
    // A leader has admitted it, and the new master has copied its last tick: it was the donor of an
    // earlier attempt. One that is already left to an operator stays so.
    let was_donor = |it: &pb::promotion::Failover| {
        let has_given = it.tick > 0 && seen.tick == it.tick && lead(seen, master).is_some();
        seen.is_admitted && has_given && server.sync_failure_code.is_none()
    };
    match promotion.failover.as_ref().is_some_and(was_donor) {
        true => Err(Objection::Wait(why)),
        // It may be a replica that was restarted, which is compared once the promotion is over.
        false => Err(Objection::Refuse(why)),
    }
}

/// Checks that the master has the group's data, and that the server can copy it. Returns the
/// address by which it reaches the master.
fn can_replace(
    (address, seen): (&str, &Observation),
    (master, of): (&str, &Observation),
    ground: Ground<'_>,
) -> Result<String, Objection> {
    if !of.is_master() {
        let why =
            reason!(MasterFollows { server: master, master: of.master().unwrap_or_default() });
        return Err(Objection::Refuse(why));
    }
    let unreadable = versions::unreadable((address, seen), (master, of));
    let resumes = matches!(ground, Ground::CatchUp) && can_resume(seen, of);
    if let Some(reason) = unreadable.filter(|_| !resumes) {
        return Err(Objection::Refuse(reason!(UpgradeFirst { reason, quoted: word(address) })));
    }
    if !of.is_admitted {
        return Err(Objection::Wait(reason!(MasterBeingCompared { server: master })));
    }
    replication_address(master, of).map_err(Objection::Refuse)
}

/// The address by which a replica reaches `master`, or why there is none.
///
/// Unix sockets are only for clients. A deployment that uses them has everything on one machine, so
/// replicas reach the master by its port there.
pub(crate) fn replication_address(address: &str, master: &Observation) -> Result<String, Reason> {
    if !address.starts_with('/') {
        return Ok(address.to_owned());
    }
    match master.info.process.port.filter(|port| *port != 0) {
        Some(port) => Ok(format!("127.0.0.1:{port}")),
        None => Err(reason!(OnlySocket { server: address })),
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn of_the_masters_that_a_failover_finds_only_a_former_donor_needs_no_operator() {
        let seen = |tick, is_admitted, history: &str| Observation {
            tick,
            is_admitted,
            marks: Some(crate::Marks::default()),
            ..Observation::with_fields(&format!(
                "role:master db0:keys=100 master_repl_offset:500 master_replid:{history}"
            ))
        };
        let master = seen(51, true, "new master_replid2:old second_repl_offset:501");
        let failover = Some(pb::promotion::Failover { tick: 50, ..Default::default() });
        let promotion = pb::Promotion { epoch: 9, failover, ..Default::default() };
        for (other, sync_failure, is_compared_later) in [
            (seen(50, true, "old"), "", true),
            (seen(50, true, "old"), "it has keys of its own", false),
            (seen(50, true, "older"), "", false),
            (seen(50, false, "old"), "", false),
            (seen(49, true, "old"), "", false),
            (seen(51, true, "old"), "", false),
        ] {
            let failure = (!sync_failure.is_empty()).then(|| Reason::quote(sync_failure).into());
            let server = pb::Server {
                address: "a:1".into(),
                sync_failure_code: failure,
                ..Default::default()
            };
            let (group, ground) = (Group::default(), Ground::Promotion(&promotion));
            let objection = may_lose_data(&group, (&server, &other), &master, ground);
            let waits = matches!(objection.expect_err("it has keys"), Objection::Wait(_));
            assert_eq!(waits, is_compared_later, "{other:?}");
        }
    }
}
