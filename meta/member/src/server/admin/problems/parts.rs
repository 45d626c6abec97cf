//! Lists the parts of problems as problems too, for scripts.
//!
//! People see one problem per cause. A script looks for a code in `problems`, and must still find
//! it after a later release has summed it up with others, or has given a case a code of its own.

use codis_problems::{Code, Problem, problem};

/// Adds the parts of each problem, and keeps the most severe problems first.
pub(in crate::server::admin) fn with_parts(mut problems: Vec<Problem>) -> Vec<Problem> {
    let parts_of = |whole: &Problem| {
        let general = [whole].into_iter().chain(&whole.causes).filter_map(general);
        let parts = whole.causes.iter().cloned().chain(general);
        parts.map(|part| Problem { part_of: whole.code.clone(), ..part }).collect::<Vec<_>>()
    };
    let parts: Vec<Problem> = problems.iter().flat_map(parts_of).collect();
    problems.extend(parts);
    problems.sort_by_key(Problem::severity);
    problems
}

/// The problem as earlier releases have reported it, if they had only a more general code.
fn general(special: &Problem) -> Option<Problem> {
    let argument = |name: &str| special.arguments.get(name).map_or("", String::as_str);
    let [role, server, group, master] = ["role", "server", "group", "master"].map(argument);
    let (reason, quoted) = (&special.text, codis_conventions::shell::word(server));
    let is = |code: Code| code.is_of(special);
    let general = if is(Code::ServerBusy) || is(Code::ServerAtMaxclients) {
        problem!(ServerRefuses { role, server, group, command: "a poll", reason })
    } else if is(Code::ReplicaAwaitsSync) {
        problem!(ReplicaIsMaster { server, group, master, quoted })
    } else if is(Code::ReplicaAwaitsMaster) {
        problem!(ReplicaStrays { server, group, follows: argument("follows"), master, quoted })
    } else if is(Code::ServerIsAnother) {
        let [other, other_group] = ["other", "other_group"].map(argument);
        problem!(ServerTwice { server, group, other, other_group })
    } else if is(Code::ReplicaReplaced) {
        problem!(ServerSilent { role: codis_problems::role(false), server, group, reason })
    } else if is(Code::FailoverWaits) {
        problem!(MasterDown { server, group, reason, obstacle: reason })
    } else if is(Code::RestartedMasterResumes) {
        problem!(MasterAwaitsReplica { server, group, reason })
    } else {
        return None;
    };
    // The text and the remedy stay, because the general advice may be wrong for this case.
    let (code, arguments) = (general.code, general.arguments);
    Some(Problem { code, arguments, causes: Vec::new(), details: Vec::new(), ..special.clone() })
}
