//! The tests that are scripts. Each one says at its top what it checks.

use codis_testbed::{Sandbox, beside, free_port, not_tested, sized};
use std::io::Write;
use std::process::{Command, Stdio};

/// A command that runs at the top of the repository, with the programs of this build.
fn command(line: &str) -> Command {
    let this = std::env::current_exe().expect("this program has a path");
    let build = this.ancestors().find(|it| it.ends_with("build"));
    let tool = beside(build.expect("cargo puts it below `build`"), "codis-loadtest");
    let mut command = Command::new("setpriv");
    command.args(["--pdeathsig", "TERM", "--"]).args(line.split(' ')).stdin(Stdio::null());
    command.current_dir(concat!(env!("CARGO_MANIFEST_DIR"), "/../.."));
    let ports = Vec::from_iter((0..40).map(|_| free_port().to_string()));
    command.env("CODIS_LOADTEST_BINARY", tool).env("CODIS_TEST_PORTS", ports.join(" "));
    command.env("CODIS_TEST_SIZE", sized("small", "full"));
    command
}

fn passes(command: &mut Command) {
    let output = command.stdout(Stdio::inherit()).output().expect("setpriv can be run");
    assert!(output.status.success(), "{command:?}:\n{}", String::from_utf8_lossy(&output.stderr));
    // It may name what it has skipped.
    std::io::stderr().write_all(&output.stderr).expect("it is open");
}

fn passes_in_namespaces(line: &str) {
    match Sandbox::check() {
        Ok(()) => passes(&mut command(line)),
        Err(why) => not_tested(&format!("{line}, because {why}")),
    }
}

#[test]
fn make_run_serves_clients_and_leaves_nothing_behind() {
    passes(&mut command("scripts/test-run.sh"));
}

#[test]
fn the_web_page_works_in_a_browser() {
    passes(&mut command("scripts/test-page.sh"));
}

#[test]
#[ignore = "runs in make test-full"]
fn the_command_lines_of_codis_work_with_zookeeper_and_a_browser() {
    passes(&mut command("scripts/test-page.sh zookeeper"));
}

#[test]
fn the_start_pages_work_as_written() {
    passes_in_namespaces("scripts/test-start-pages.sh");
}

#[test]
#[ignore = "runs in make test-full"]
fn a_rolling_upgrade_from_the_previous_release_loses_nothing() {
    passes(&mut command("scripts/rolling-upgrade.sh"));
}

#[test]
fn the_helm_chart_gives_valid_manifests() {
    passes(&mut command("scripts/test-chart.sh manifests"));
}

#[test]
#[ignore = "runs in make test-full"]
fn in_kubernetes_the_helm_chart_rolls_all_pods() {
    passes_in_namespaces("scripts/test-chart.sh rolls_all_pods");
}

#[test]
#[ignore = "runs in make test-full"]
fn in_kubernetes_the_helm_chart_refuses_harmful_values() {
    passes_in_namespaces("scripts/test-chart.sh refuses_harmful_values");
}

#[test]
#[ignore = "runs in make test-full"]
fn in_kubernetes_the_helm_chart_keeps_the_data_of_a_single_server() {
    passes_in_namespaces("scripts/test-chart.sh keeps_the_data_of_a_single_server");
}

#[test]
#[ignore = "runs in make test-full"]
fn in_kubernetes_the_helm_chart_scales_and_rolls_back() {
    passes_in_namespaces("scripts/test-chart.sh scales_and_rolls_back");
}

#[test]
#[ignore = "runs in make test-full"]
fn in_kubernetes_the_helm_chart_survives_nodes_with_cached_names() {
    passes_in_namespaces("scripts/test-chart.sh survives_nodes_with_cached_names");
}

#[test]
#[ignore = "runs in make test-full"]
fn in_kubernetes_the_helm_chart_works_with_ipv6_and_tls() {
    passes_in_namespaces("scripts/test-chart.sh ipv6_and_tls");
}

#[test]
#[ignore = "runs in make test-full"]
fn in_kubernetes_the_helm_chart_changes_the_password() {
    passes_in_namespaces("scripts/test-chart.sh changes_the_password");
}

#[test]
#[ignore = "runs in make test-full"]
fn in_kubernetes_the_helm_chart_upgrades_from_0_6() {
    passes_in_namespaces("scripts/test-chart.sh upgrades_from_0_6");
}

#[test]
#[ignore = "runs in make test-full"]
fn in_kubernetes_the_helm_chart_backs_up_and_restores() {
    passes_in_namespaces("scripts/test-chart.sh backs_up_and_restores");
}

#[test]
#[ignore = "runs in make test-full"]
fn in_kubernetes_the_helm_chart_switches_over_and_rolls_both() {
    passes_in_namespaces("scripts/test-chart.sh switches_over_and_rolls_both");
}

#[test]
#[ignore = "runs in make test-full"]
fn in_kubernetes_the_helm_chart_installs_and_uninstalls_without_helm() {
    passes_in_namespaces("scripts/test-chart.sh installs_and_uninstalls_without_helm");
}

#[test]
#[ignore = "runs in make test-full"]
fn in_kubernetes_the_helm_chart_needs_only_its_namespace() {
    passes_in_namespaces("scripts/test-chart.sh needs_only_its_namespace");
}

#[test]
#[ignore = "runs in make test-full"]
fn the_compose_file_starts_a_product() {
    passes_in_namespaces("scripts/test-chart.sh compose");
}

#[test]
#[ignore = "runs in make test-full"]
fn applications_work_unchanged() {
    passes(command("scripts/clients.sh").args(["", "quick"]));
}

#[test]
fn the_page_of_metrics_lists_what_the_programs_export() {
    passes(&mut command("scripts/test-metrics-page.sh"));
}

#[test]
fn alerts_fire_and_use_only_metrics_that_exist() {
    passes(&mut command("scripts/test-monitoring.sh"));
}

#[test]
#[ignore = "runs in make test-full"]
fn the_lint_finds_faults_in_javascript_and_python() {
    passes(&mut command("scripts/test-lint-languages.sh"));
}

#[test]
fn a_missing_or_old_rust_gets_a_hint() {
    passes(&mut command("scripts/test-need-rust.sh"));
}

#[test]
fn make_soak_ends_at_the_first_failure() {
    passes(&mut command("scripts/test-soak.sh"));
}

#[test]
#[ignore = "runs in make test-full"]
fn the_runner_selects_tests_and_judges_their_results() {
    let mut tests = command("python3 -B -m unittest discover -s scripts/runner/tests");
    passes(tests.env("PYTHONPATH", "scripts/runner"));
}
