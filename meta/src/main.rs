//! `codis-meta`: one member of the metadata group.

mod member;

fn main() -> std::process::ExitCode {
    member::main()
}
