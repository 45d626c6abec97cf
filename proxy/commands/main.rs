//! Generates the command table from the replies of running servers.
//!
//! Run `cargo run -p codis-proxy --example gen_commands -- HOST:PORT [HOST:PORT ...]`. The proxy
//! replies like the first server; the others add the commands that the first one lacks. Without an
//! address, the checked-in replies are used, which is enough after a change of `classes.rs`.

mod classes;
mod facts;
mod generate;
#[path = "../dataplane/src/command/hash.rs"]
mod hash;
mod page;

use codis_dataplane::command::SERVERS;
use codis_testbed::Client;
use std::io::{self, Write};
use std::path::Path;

fn main() -> io::Result<()> {
    let command = Path::new(env!("CARGO_MANIFEST_DIR")).join("dataplane/src/command");
    let mut addresses = std::env::args().skip(1);
    let Some(address) = addresses.next() else {
        let facts = facts::checked_in(&std::fs::read(command.join("commands.resp"))?)?;
        return write(&command, SERVERS, facts::with_added(facts));
    };
    let mut client = Client::try_connect(&address)?;
    let mut names = vec![name(&mut client)?];
    let mut known = facts::gather(&mut client)?;
    for address in addresses {
        let mut client = Client::try_connect(&address)?;
        names.push(name(&mut client)?);
        facts::merge(&mut known, facts::gather(&mut client)?);
    }
    write(&command, &names.join(", "), facts::with_added(known))
}

/// Writes all files.
fn write(command: &Path, names: &str, facts: Vec<facts::Fact>) -> io::Result<()> {
    let output = generate::generate(names, facts).map_err(io::Error::other)?;
    std::fs::write(command.join("table.rs"), output.table)?;
    std::fs::write(command.join("commands.resp"), output.entries)?;
    std::fs::write(command.join("../../../../docs/reference/commands.md"), output.page)?;
    std::fs::write(command.join("../../../../meta/member/src/users/commands.txt"), output.names)?;
    writeln!(io::stdout(), "written from {names}")
}

/// The server's name and version, such as `Valkey 9.1.0`. Valkey also reports the Redis version
/// that it is compatible with.
fn name(client: &mut Client) -> io::Result<String> {
    let info = client.call(&["INFO", "server"]);
    let named = |(name, field)| {
        Some(format!("{name} {}", codis_conventions::info::field(info.as_str(), field)?))
    };
    let found =
        [("Valkey", "valkey_version"), ("Redis", "redis_version")].into_iter().find_map(named);
    found.ok_or_else(|| io::Error::other("INFO names no redis_version"))
}
