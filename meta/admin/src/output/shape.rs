//! Plans of `create`, `scale` and `apply`, and the pool of spares.

use super::tables::{bytes, table};
use codis_conventions::text::count;
use codis_problems::Code;
use codis_proto::admin::v1 as api;

pub(crate) fn plan(plan: &api::ShapePlan) -> String {
    let title = match plan.steps.is_empty() {
        true if plan.problems.iter().any(|it| Code::ProductExists.is_of(it)) => {
            "there is nothing to do"
        }
        true => "there is nothing to do: the product has this shape",
        false => "the plan:",
    };
    let mut lines = vec![title.to_owned()];
    lines.extend(plan.steps.iter().map(|step| format!("  {step}")));
    lines.extend(super::memory(plan.memory.as_ref()));
    lines.extend(plan.survival.as_ref().map(|survival| format!("afterwards: {}", survival.text)));
    lines.extend(plan.problems.iter().map(|note| format!("note: {}", super::problem(note))));
    if !plan.refused.is_empty() {
        lines.push(super::parted(&plan.refused, "before the moves"));
    }
    lines.join("\n")
}

pub(crate) fn reached(shape: &api::Shape) -> String {
    let declared = shape.declaration.clone().unwrap_or_default();
    let replicas =
        declared.replicas.map(|replicas| format!(" with {} each", count(replicas, "replica")));
    let spares = shape.spares.len();
    let spares = (spares > 0).then(|| format!(", and {}", count(spares, "spare")));
    let groups = count(declared.groups(), "group");
    format!("done: {groups}{}{}", replicas.unwrap_or_default(), spares.unwrap_or_default())
}

pub(crate) fn spares(spares: &[api::Spare]) -> String {
    if spares.is_empty() {
        return "there is no spare: see `codis-admin spare add --help`".to_owned();
    }
    pool(spares).to_string()
}

pub(super) fn pool(spares: &[api::Spare]) -> comfy_table::Table {
    let mut table = table(["spare", "zone", "state", "memory", "version"]);
    for spare in spares {
        let state = spare.state.as_ref().map(codis_problems::english).unwrap_or_default();
        let memory =
            if spare.memory_bytes == 0 { "-".to_owned() } else { bytes(spare.memory_bytes) };
        table.add_row([&spare.addr, &spare.datacenter, &state, &memory, &spare.version]);
    }
    table
}
