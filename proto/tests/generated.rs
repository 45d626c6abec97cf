//! The Rust types in `src/generated` are those of the .proto files. `make proto` writes them anew.
//!
//! They are kept in the repository so that a build of the programs needs no compiler of .proto
//! files, which would be a fifth of it.

use prost::Message as _;
use std::error::Error;
use std::path::Path;
use std::{env, fs};

/// Every file that is compiled; they find each other from this crate's root.
const FILES: [&str; 8] = [
    "codis/problem/v1/problem.proto",
    "codis/meta/v1/topology.proto",
    "codis/meta/v1/state.proto",
    "codis/meta/v1/command.proto",
    "codis/link/v1/link.proto",
    "codis/member/v1/member.proto",
    "codis/standby/v1/standby.proto",
    "codis/admin/v1/admin.proto",
];

const GRPC_ONLY: &str = "#[cfg(feature = \"grpc\")]";

fn generate(to: &Path) -> Result<(), Box<dyn Error>> {
    let descriptors = protox::compile(FILES, ["."])?;
    // For server reflection and JSON. Positions without a comment only make it slow to load.
    let mut kept = descriptors.clone();
    for source in kept.file.iter_mut().filter_map(|file| file.source_code_info.as_mut()) {
        source
            .location
            .retain(|it| it.leading_comments.is_some() || it.trailing_comments.is_some());
    }
    fs::write(to.join("descriptors.bin"), kept.encode_to_vec())?;
    tonic_prost_build::configure()
        // A hash map would be written in an order of its own on each member.
        .btree_map(".")
        // Made once, sent to many.
        .bytes(".codis.link.v1.MemberMessage")
        .bytes(".codis.member.v1.Packet")
        .type_attribute(".codis.problem.v1.Phrase", "#[derive(Eq, Hash, PartialOrd, Ord)]")
        .client_mod_attribute(".", GRPC_ONLY)
        .server_mod_attribute(".", GRPC_ONLY)
        .out_dir(to)
        .compile_fds(descriptors)?;
    Ok(())
}

#[test]
fn the_generated_types_are_those_of_the_proto_files() -> Result<(), Box<dyn Error>> {
    let kept = Path::new("src/generated");
    if env::var_os("CODIS_WRITE_PROTO").is_some() {
        return generate(kept);
    }
    let fresh = tempfile::tempdir()?;
    generate(fresh.path())?;
    for entry in fs::read_dir(fresh.path())? {
        let name = entry?.file_name();
        let same = fs::read(fresh.path().join(&name))? == fs::read(kept.join(&name))?;
        assert!(same, "{} is older than the .proto files: run `make proto`", name.display());
    }
    Ok(())
}
