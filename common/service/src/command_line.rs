//! Takes passwords out of the command line that other users see in `ps`.

use std::ffi::OsString;
use std::fs::{self, File};
use std::io;
use std::os::unix::ffi::OsStrExt as _;
use std::os::unix::fs::FileExt as _;
use std::sync::LazyLock;

/// The place of `arg_start` in `/proc/self/stat`, counted from the field after the program's name.
const ARG_START: usize = 45;

static ARGUMENTS: LazyLock<Vec<OsString>> = LazyLock::new(|| std::env::args_os().collect());

/// The arguments with which the process was started, including their passwords.
#[must_use]
pub fn arguments() -> &'static [OsString] {
    &ARGUMENTS
}

/// Overwrites the passwords in the process's own command line.
///
/// # Errors
/// There are some, and the system does not let the process write there.
pub(crate) fn hide_passwords() -> io::Result<()> {
    let given = Vec::from_iter(arguments().iter().map(|argument| argument.as_bytes()));
    let (before, mut after) = (given.join(&0), without_passwords(&given).join(&0));
    if before == after {
        return Ok(());
    }
    after.resize(before.len(), 0);
    let stat = fs::read_to_string("/proc/self/stat")?;
    let start = stat.rsplit_once(") ").and_then(|(_, fields)| fields.split(' ').nth(ARG_START));
    let start = start.and_then(|start| start.parse().ok()).ok_or(io::ErrorKind::Unsupported)?;
    File::options().write(true).open("/proc/self/mem")?.write_all_at(&after, start)
}

/// The arguments with a star in place of each password.
fn without_passwords(arguments: &[&[u8]]) -> Vec<Vec<u8>> {
    let takes_password = |flag: &[u8]| {
        flag.starts_with(b"-") && (flag.ends_with(b"auth") || flag.ends_with(b"password"))
    };
    let shown = |(at, argument): (usize, &&[u8])| {
        let find = |byte: u8| argument.iter().position(|it| *it == byte);
        let secret = match (find(b'='), find(b':'), argument.iter().rposition(|it| *it == b'@')) {
            _ if at > 0 && takes_password(arguments[at - 1]) => 0..argument.len(),
            (Some(equals), ..) if takes_password(&argument[..equals]) => equals + 1..argument.len(),
            // A rule of ACL SETUSER.
            _ if argument.starts_with(b">") || argument.starts_with(b"<") => 1..argument.len(),
            (_, Some(colon), Some(end)) if argument[colon..].starts_with(b"://") => colon + 3..end,
            (_, Some(colon), Some(end)) => colon + 1..end,
            _ => 0..0,
        };
        match secret.is_empty() {
            true => argument.to_vec(),
            false => [&argument[..secret.start], b"*", &argument[secret.end..]].concat(),
        }
    };
    arguments.iter().enumerate().map(shown).collect()
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn passwords_of_flags_urls_and_rules_are_hidden() {
        for (given, shown) in [
            (
                "p --product_auth=a=b --session-auth pw -c x",
                "p --product_auth=* --session-auth * -c x",
            ),
            ("p --etcd-auth me:pw --auth-file f --auth=", "p --etcd-auth * --auth-file f --auth="),
            ("p --from=redis://me:p@w@h:1 --to :pw@h", "p --from=redis://*@h:1 --to :*@h"),
            ("p user set app >pw <old +@all ~app:*", "p user set app >* <* +@all ~app:*"),
        ] {
            let arguments = Vec::from_iter(given.split(' ').map(str::as_bytes));
            assert_eq!(without_passwords(&arguments).join(&b' '), shown.as_bytes(), "{given}");
        }
    }
}
