//! The list of risks.

use super::words::problem;
use codis_problems::{Problem, Severity};
use codis_proto::admin::v1 as api;

pub(crate) fn risks(risks: &api::Risks) -> String {
    let kind = |it: &Problem| if it.severity() == Severity::Note { "note" } else { "warning" };
    let open = risks.open.iter().map(|it| format!("{} ({}): {}", it.code, kind(it), problem(it)));
    let acknowledged = risks.acknowledged.iter().map(|risk| match risk.group {
        0 => format!("{}: acknowledged for all groups", risk.code),
        group => format!("{}: acknowledged for group {group}", risk.code),
    });
    let lines: Vec<String> = open.chain(acknowledged).collect();
    if lines.is_empty() { "no risk is known".to_owned() } else { lines.join("\n") }
}
