//! Which programs a release consists of, and how they name it.

use crate::fixture::program;
use crate::report::list;
use serde_json::Value as Json;
use std::process::Command;

const PROGRAMS: [&str; 6] =
    ["codis-admin", "codis-dashboard", "codis-fe", "codis-loadtest", "codis-meta", "codis-proxy"];
/// The packages in the documented command `cargo install --git URL ...`.
const INSTALLED: [&str; 3] = ["codis-proxy", "codis-meta", "codis-loadtest"];

fn output(command: &mut Command) -> String {
    let output = command.output().expect("it can be run");
    assert!(output.status.success(), "{command:?}: {}", String::from_utf8_lossy(&output.stderr));
    String::from_utf8(output.stdout).expect("a text")
}

fn packages() -> Vec<Json> {
    let arguments = ["metadata", "--no-deps", "--offline", "--format-version=1"];
    let metadata = output(Command::new(env!("CARGO")).args(arguments));
    list(&serde_json::from_str::<Json>(&metadata).expect("JSON")["packages"]).to_vec()
}

#[test]
fn cargo_install_of_three_packages_installs_exactly_the_programs() {
    let mut packages = packages();
    packages.retain(|package| INSTALLED.iter().any(|name| package["name"] == *name));
    let targets = packages.iter().flat_map(|package| list(&package["targets"]));
    let programs = targets.filter(|target| target["kind"][0] == "bin");
    // Cargo leaves out a program that needs features, without an error.
    let programs = programs.filter(|target| list(&target["required-features"]).is_empty());
    let mut names: Vec<_> = programs.filter_map(|target| target["name"].as_str()).collect();
    names.sort_unstable();
    assert_eq!(names, PROGRAMS);
}

#[test]
fn only_the_crate_of_the_messages_can_be_published() {
    let packages = packages();
    let public = packages.iter().filter(|package| package["publish"].is_null());
    assert_eq!(public.map(|package| &package["name"]).collect::<Vec<_>>(), ["codis-proto"]);
}

#[test]
fn every_program_shows_its_version_and_its_commit() {
    let (version, commit) = (env!("CARGO_PKG_VERSION"), codis_service::release::COMMIT);
    for name in PROGRAMS {
        let shown = output(Command::new(program(name)).arg("--version"));
        // This is another name of the same program.
        let name = name.replace("codis-dashboard", "codis-meta");
        assert_eq!(shown, format!("{name} {version} ({commit})\n"));
    }
}
