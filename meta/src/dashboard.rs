//! `codis-dashboard`: `codis-meta` under the name that the scripts of Codis 3.2 start and look for.

mod member;

fn main() -> std::process::ExitCode {
    member::main()
}
