//! `promised.txt` is a snapshot of the public interfaces, so that a diff shows each change.
//!
//! The test runs the real programs, and notes the name and the type of each item that they show.
//! A probe that fails notes nothing, and the comparison reports what is missing. `make interfaces`
//! writes the file again.

mod admin;
mod flags;
mod grpc;
mod http;
mod list;
mod loadtest;
mod product;
mod resp;

use std::{env, fs};

use list::List;
use product::Product;

const PROMISED: &str = "tests/interfaces/promised.txt";

#[test]
fn the_interfaces_are_those_of_the_snapshot() {
    let mut found = List::default();
    flags::observe(&mut found);
    // Most problems appear only during faults, so their codes are taken from the catalogue.
    for entry in codis_problems::catalogue::ENTRIES {
        found.add(format!("problem {}", entry.code), list::ANY);
        entry.arguments.iter().for_each(|name| found.add(format!("problem {}", entry.code), name));
    }
    let product = Product::start();
    grpc::observe(&product, &mut found);
    admin::settings(&product, &mut found);
    admin::set_up(&product, &mut found);
    let proxy = product.start_proxy();
    resp::observe(&proxy, &mut found);
    http::read(&product, &proxy, &mut found);
    loadtest::observe(&proxy, &mut found);
    admin::operate(&product, &proxy, &mut found);
    http::change(&product, &proxy, &mut found);

    let found = found.to_string();
    if env::var_os("CODIS_WRITE_INTERFACES").is_some() {
        fs::write(PROMISED, &found).expect("the list can be written");
    }
    let changes = list::changes(&fs::read_to_string(PROMISED).expect("it can be read"), &found);
    assert!(
        changes.is_empty(),
        "the interfaces differ from {PROMISED}. If that is intended, run `make interfaces`; see \
         docs/reference/interfaces.md:\n{}",
        changes.join("\n")
    );
}
