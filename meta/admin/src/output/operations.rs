//! The list of running operations.

use codis_problems::english;
use codis_proto::admin::v1 as api;

/// How many obstacles of an operation are shown.
const OBSTACLES_MAX: usize = 5;

/// A line for each operation, with what it waits for below it. `None` if there is nothing to show.
pub(crate) fn operations(listed: &api::Operations) -> Option<String> {
    lines(listed, true)
}

/// The same for a status, whose problems have the obstacles.
pub(super) fn in_status(listed: &api::Operations) -> Option<String> {
    lines(listed, false)
}

fn lines(listed: &api::Operations, with_obstacles: bool) -> Option<String> {
    let mut lines = Vec::new();
    for operation in &listed.operations {
        let id = (operation.id > 0).then(|| format!("id {}", operation.id));
        let details = Vec::from_iter(id.into_iter().chain(operation.progress.iter().map(english)));
        let details =
            if details.is_empty() { String::new() } else { format!(" ({})", details.join(", ")) };
        let phase = english(&codis_member::states::phase_of_operation(operation));
        lines.push(format!("{phase}: {}{details}", operation.text));
        lines.extend(operation.awaits.iter().map(|it| format!("  waits for {}", english(it))));
        let obstacles = operation.obstacles.iter().take(OBSTACLES_MAX).filter(|_| with_obstacles);
        lines.extend(obstacles.map(|it| format!("  {}", super::problem(it))));
    }
    lines.extend((listed.omitted > 0).then(|| format!("and {} more operations", listed.omitted)));
    let failed = listed.failed_jobs.iter();
    lines.extend(failed.map(|(job, error)| format!("the leader retries its job {job:?}: {error}")));
    (!lines.is_empty()).then(|| lines.join("\n"))
}
