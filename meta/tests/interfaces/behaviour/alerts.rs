//! Evaluates the alerts of a release's manual on the metrics of the running programs.

use std::fmt::Write as _;
use std::fs;
use std::process::Command;

use codis_testbed::not_tested;

use super::probes::Facts;
use super::stage::{Stage, path};

/// How long the situation lasts for Prometheus. No alert waits longer.
const MINUTES: usize = 12;

fn manual(release: &str) -> String {
    path(&format!("manuals/{release}.tar.xz")).display().to_string()
}

/// Whether the manual of a release has alerts.
pub(super) fn exist_in(release: &str) -> bool {
    fs::exists(manual(release)).expect("the folder can be read")
}

/// The alerts that fire if the healthy product turns into the present one.
fn evaluate(stage: &Stage, release: &str) -> Vec<String> {
    let folder = tempfile::tempdir().expect("a temporary folder can be made");
    let run = |line: &[&str]| Command::new(line[0]).args(&line[1..]).current_dir(&folder).output();
    run(&["tar", "-xf", &manual(release)]).expect("tar can be run");
    let rules = fs::read_to_string(folder.path().join("docs/monitoring/alerts.yml"));
    let test = format!(
        "rule_files: [docs/monitoring/alerts.yml]\ntests:\n- interval: 1m\n  input_series:\n{}  \
         promql_expr_test:\n  - eval_time: {MINUTES}m\n    \
         expr: max by (alertname) (max_over_time(ALERTS{{alertstate=\"firing\"}}[1h]))\n",
        series(stage, &rules.expect("the manual has alerts"))
    );
    fs::write(folder.path().join("test.yml"), test).expect("the folder can be written");
    // The test expects no alert, so its failure lists those that fire.
    let output = run(&["promtool", "test", "rules", "test.yml"]).expect("promtool can be run");
    let printed = String::from_utf8_lossy(&[output.stdout, output.stderr].concat()).into_owned();
    let names = printed.split("alertname=\"").skip(1).filter_map(|rest| rest.split('"').next());
    let names: Vec<String> = names.map(str::to_owned).collect();
    assert_eq!(names.is_empty(), output.status.success(), "{printed}");
    names
}

/// The samples that the rules name, as input for promtool.
fn series(stage: &Stage, rules: &str) -> String {
    let mut series = String::new();
    let pages = stage.pages("/metrics").into_iter().zip(&stage.healthy_metrics);
    for (instance, (page, healthy)) in pages.enumerate() {
        let up = format!("up {}", u8::from(page.answer.is_some()));
        let lines = page.answer.iter().flat_map(|answer| answer.body.lines());
        for (sample, now) in lines.chain([&*up]).filter_map(|line| line.rsplit_once(' ')) {
            let (name, labels) = sample.split_once('{').unwrap_or((sample, "}"));
            if name.starts_with('#') || !rules.contains(name) {
                continue;
            }
            let before = healthy.lines().find_map(|it| it.strip_prefix(sample)?.strip_prefix(' '));
            let (job, before) = (page.program, before.unwrap_or(now));
            let _ = writeln!(
                series,
                "  - series: '{name}{{job=\"{job}\",instance=\"{instance}\",{labels}'\n    \
                 values: '{before} {now}+0x{MINUTES}'"
            );
        }
    }
    series
}

/// One fact per alert of a release that fires, or the fact that none does.
pub(super) fn firing(stage: &Stage, release: &str) -> Facts {
    let names = match exist_in(release).then(|| evaluate(stage, release)) {
        Some(names) if names.is_empty() => vec!["none".to_owned()],
        names => names.unwrap_or_default(),
    };
    names.iter().map(|name| format!("alerts of {release}: {name}")).collect()
}

/// Whether alerts can be evaluated on this machine. Reports it if not.
pub(super) fn can_be_evaluated() -> bool {
    let folders = std::env::var_os("PATH").unwrap_or_default();
    let has_promtool = std::env::split_paths(&folders).any(|it| it.join("promtool").exists());
    if !has_promtool {
        not_tested("the alerts of earlier releases, because promtool is not installed");
    }
    has_promtool
}
