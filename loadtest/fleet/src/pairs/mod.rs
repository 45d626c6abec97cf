//! Every pair of the table of operations: one is held open, and a later command runs beside it.
//!
//! Both must end, the ledger must be whole, and each command that has exited with 0 must be in
//! effect when nothing runs any more. Only the later one may change the earlier one's subject.

mod commands;
mod product;

use std::path::Path;
use std::time::{Duration, Instant};

use codis_state::operations::table::{self, Verdict};
use codis_state::operations::{Kind, Wanted};

use crate::clients::Clients;
use crate::cluster::say;
use crate::ledger::{Allowance, Exposure};
use crate::plan::{Memory, Setup};
use crate::rules::{Checked, Rule};
use commands::Begun;
use product::{Product, wait};

/// How long the earlier operation is held open for a later command that has not ended.
const OVERLAP: Duration = Duration::from_millis(1500);

/// An import waits a minute for slots that are offline, and then fails.
const COMMAND_MAX: Duration = Duration::from_secs(100);

/// The pairs, but for those of a change that only the leader asks for.
pub(crate) fn all() -> Vec<(Kind, Wanted)> {
    let wanted = Wanted::ALL.iter().map(|it| it.0).filter(|it| *it != Wanted::Sweep);
    wanted.flat_map(|wanted| Kind::ALL.iter().map(move |it| (it.0, wanted))).collect()
}

/// Runs the pair with this number. `setup` is any, and gives the writers their kinds of values.
pub(crate) fn run(
    (number, setup): (u64, &Setup),
    programs: (&Path, &Path),
    folder: &Path,
) -> Checked<String> {
    let all = all();
    let (kind, wanted) = all[number as usize % all.len()];
    say(&format!("{wanted:?} beside {kind:?}"));
    let mut product = Product::start(programs, folder)?;
    let setup = Setup { memory: Memory::Roomy, policy: "noeviction", ..setup.clone() };
    let clients = Clients::start(&setup, vec![product.proxy()], number);
    clients.load_collections();
    product.prepare(kind, wanted)?;
    let began = Instant::now();
    let mut earlier = commands::hold(&mut product, kind, wanted)?;
    clients.resume();
    let mut later = commands::begin(&mut product, wanted, kind);
    let until = Instant::now() + OVERLAP;
    while later.process.ended().is_none() && Instant::now() < until {
        std::thread::sleep(Duration::from_millis(10));
    }
    commands::release(&mut product, kind, &earlier)?;
    let (has_succeeded, had_succeeded) = (later.end()?, earlier.end()?);
    if !has_succeeded {
        check_failure(kind, wanted, &later)?;
    }
    commands::end_maintenances(&product)?;
    clients.pause();
    wait("the writers pause", || clients.are_idle())?;
    product.await_rest()?;
    if has_succeeded && wanted == Wanted::Switchover {
        product.follow_switchover();
        if had_succeeded && matches!(kind, Kind::Import | Kind::Restore) {
            earlier.check(&product)?;
        }
    } else {
        let is_changed =
            has_succeeded && later.subject.is_some() && later.subject == earlier.subject;
        // A standby has no masters. Its leader chooses the first server of a group, for reads.
        let is_moot = had_succeeded
            && kind == Kind::Switchover
            && matches!(wanted, Wanted::Promotion | Wanted::Failover);
        for command in
            [(had_succeeded && !is_changed, &earlier), (has_succeeded && !is_moot, &later)]
        {
            if let (true, command) = command {
                command.check(&product)?;
            }
        }
        if had_succeeded && kind == Kind::Switchover {
            product.follow_switchover();
        }
        product.assign_all()?;
    }
    // A forced promotion gives up the last writes.
    let is_forced = kind == Kind::Failover || wanted == Wanted::Failover;
    let exposure = Exposure { slots: vec![true; 1024], from: Some(began), until: None };
    let allowance =
        Allowance { exposures: Vec::from_iter(is_forced.then_some(exposure)), evictions: 0 };
    let read = clients.read_back_at(&product.proxy())?;
    let tally = clients.ledger().check(&read, &setup, &allowance)?;
    let result = if has_succeeded { "succeeds" } else { "fails" };
    Ok(format!("{wanted:?} beside {kind:?} {result}, and {} items are intact", tally.intact))
}

/// A later command may fail only in the name of an operation, which the table must allow. A plan
/// has operations of its own, and a switchover has further conditions.
fn check_failure(kind: Kind, wanted: Wanted, later: &Begun) -> Checked {
    let phases = Kind::ALL[kind as usize].2.iter();
    let mut verdicts = phases.map(|phase| table::rule(wanted, kind, *phase).verdict);
    let may_be_refused = kind == Kind::Plan || verdicts.any(|it| it == Verdict::Refused);
    let printed = later.process.printed();
    // No proxy serves while the owners of slots are in doubt.
    let is_excused = wanted == Wanted::Switchover || kind == Kind::Recovery;
    // The failover may be over before the later command names its target as a replica.
    let as_master = [" is already the master ", "only a replica can be synced"];
    let is_done_already = kind == Kind::Failover && as_master.iter().any(|it| printed.contains(it));
    let is_late = kind == Kind::Switchover && printed.contains("this product is a standby");
    match is_excused
        || is_done_already
        || is_late
        || may_be_refused && printed.contains(" is under way")
    {
        true => Ok(()),
        false => Err(Rule::OperationsEnd.broken(format!("`{}` fails: {printed}", later.line))),
    }
}

impl Begun {
    /// Waits until the command ends, and returns whether it has succeeded.
    fn end(&mut self) -> Checked<bool> {
        let began = Instant::now();
        let exit = loop {
            match self.process.ended() {
                Some(exit) => break exit,
                None if began.elapsed() > COMMAND_MAX => {
                    let how = format!("`{}` does not end: {}", self.line, self.process.printed());
                    return Err(Rule::OperationsEnd.broken(how));
                }
                None => std::thread::sleep(Duration::from_millis(10)),
            }
        };
        let printed = crate::cluster::last_lines(&self.process.printed());
        say(&format!("`{}` ends with {}: {printed}", self.line, exit.code().unwrap_or(-1)));
        Ok(exit.success())
    }

    fn check(&self, product: &Product<'_>) -> Checked {
        match (self.is_in_effect)(product) {
            true => Ok(()),
            false => Err(Rule::InEffect.broken(format!("`{}` is undone", self.line))),
        }
    }
}
