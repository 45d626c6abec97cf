//! The programs still have every public interface that `promised.txt` lists.
//!
//! The test runs the real programs, and notes the name and the type of each item that they show.
//! `make interfaces` adds those items to the list, and never removes one. It only uses the programs
//! from the outside, so it also works on an earlier release: `make interfaces OF=FOLDER`. For that
//! reason a probe that fails notes nothing, and the comparison reports what is missing.
//!
//! `behaviour` checks what the programs say through these interfaces.

mod admin;
mod behaviour;
mod flags;
mod grpc;
mod http;
mod list;
mod loadtest;
mod product;
mod resp;

use std::{env, fs};

use list::List;
use product::{Product, Programs};

const PROMISED: &str = "tests/interfaces/promised.txt";

#[test]
fn no_promised_item_is_removed_or_changes_its_type() {
    let programs = Programs::under_test();
    let is_this_build = programs.is_this_build();
    let mut promised = List::parse(&fs::read_to_string(PROMISED).expect("the list can be read"));

    let mut found = List::default();
    flags::observe(&programs, &mut found);
    // Most problems appear only during faults, so their codes are taken from the catalogue.
    for entry in codis_problems::catalogue::ENTRIES.iter().filter(|_| is_this_build) {
        found.add(format!("problem {}", entry.code), list::ANY);
        entry.arguments.iter().for_each(|name| found.add(format!("problem {}", entry.code), name));
    }
    let product = Product::start(&programs);
    grpc::observe(&product, &mut found);
    admin::settings(&product, &promised, &mut found);
    admin::set_up(&product, &mut found);
    let proxy = product.start_proxy();
    resp::observe(&proxy, &mut found);
    http::read(&product, &proxy, &mut found);
    loadtest::observe(&programs, &proxy, &mut found);
    admin::operate(&product, &proxy, &mut found);
    http::change(&product, &proxy, &mut found);

    if env::var_os("CODIS_WRITE_INTERFACES").is_some() {
        promised.extend(found);
        fs::write(PROMISED, promised.to_string()).expect("the list can be written");
        return;
    }
    let broken = promised.broken_by(&found);
    assert!(
        broken.is_empty(),
        "programs written against a release would break. Bring these items of {PROMISED} back; see \
         docs/reference/interfaces.md:\n{}",
        broken.join("\n")
    );
}
