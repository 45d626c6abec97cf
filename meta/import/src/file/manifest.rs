//! The manifest, which lists the parts of an append-only file since Redis 7.0.

use super::input::Part;
use crate::{ImportError, Result};
use std::ffi::OsString;
use std::os::unix::ffi::OsStringExt as _;
use std::path::{Path, PathBuf};

/// The lines of a manifest that are neither empty nor comments.
fn lines(text: &[u8]) -> impl Iterator<Item = &[u8]> {
    let text = text.strip_prefix("\u{feff}".as_bytes()).unwrap_or(text);
    let lines = text.split(|byte| *byte == b'\n').map(<[u8]>::trim_ascii);
    lines.filter(|line| !line.is_empty() && !line.starts_with(b"#"))
}

/// Whether a file that begins with `head` is a manifest.
pub(super) fn is_one(head: &[u8]) -> bool {
    !head.starts_with(b"REDIS") && lines(head).next().and_then(entry).is_some()
}

/// The name and the type in a line such as `file NAME seq 1 type b`.
fn entry(line: &[u8]) -> Option<(Vec<u8>, u8)> {
    let words = words(line)?;
    let value = |name: &[u8]| {
        let mut pairs = words.as_chunks().0.iter();
        pairs.find_map(|[key, value]| key.eq_ignore_ascii_case(name).then_some(value))
    };
    let name = value(b"file").filter(|name| !name.contains(&b'/'))?;
    let kind = *value(b"type")?.first().filter(|kind| b"bih".contains(kind))?;
    value(b"seq").map(|_| (name.clone(), kind))
}

/// Splits a line at spaces, with the quotes and escapes of Redis's configuration.
fn words(line: &[u8]) -> Option<Vec<Vec<u8>>> {
    let (mut bytes, mut words) = (line.iter().copied().peekable(), Vec::new());
    while let Some(first) = bytes.find(|byte| !byte.is_ascii_whitespace()) {
        let mut word = Vec::new();
        if !matches!(first, b'"' | b'\'') {
            word.push(first);
            word.extend(bytes.by_ref().take_while(|byte| !byte.is_ascii_whitespace()));
        }
        while matches!(first, b'"' | b'\'') && bytes.next_if_eq(&first).is_none() {
            word.push(match (bytes.next()?, first) {
                (b'\\', b'"') => match bytes.next()? {
                    b'x' => u8::from_str_radix(
                        str::from_utf8(&[bytes.next()?, bytes.next()?]).ok()?,
                        16,
                    )
                    .ok()?,
                    b'n' => b'\n',
                    b'r' => b'\r',
                    b't' => b'\t',
                    b'a' => 7,
                    b'b' => 8,
                    other => other,
                },
                (b'\\', _) => bytes.next_if_eq(&first).unwrap_or(b'\\'),
                (other, _) => other,
            });
        }
        words.push(word);
    }
    Some(words)
}

/// The files that a manifest lists: the base, and then the increments.
fn listed(manifest: &Path) -> Result<Vec<PathBuf>> {
    let mut entries = Vec::new();
    for line in lines(&Part::open(manifest)?.head()?) {
        let invalid = || format!("'{}' is not a valid line of a manifest", line.escape_ascii());
        entries.push(entry(line).ok_or_else(|| ImportError::file(manifest, invalid()))?);
    }
    // Type h is history, which is about to be deleted.
    entries.retain(|(_, kind)| *kind != b'h');
    entries.sort_by_key(|(_, kind)| *kind);
    if entries.is_empty() {
        return Err(ImportError::file(manifest, "it names no file"));
    }
    Ok(entries
        .into_iter()
        .map(|(name, _)| manifest.with_file_name(OsString::from_vec(name)))
        .collect())
}

/// Opens the files that a manifest lists.
pub(super) fn parts(manifest: &Path) -> Result<Vec<Part>> {
    listed(manifest)?.iter().map(|path| Part::open(path)).collect()
}

fn manifests_in(folder: &Path) -> std::io::Result<Vec<PathBuf>> {
    let is_manifest = |path: &PathBuf| {
        let name = path.file_name().unwrap_or_default().to_string_lossy();
        // A server whose disk was full leaves an incomplete `temp-appendonly.aof.manifest`, and
        // macOS adds files that begin with `._` to archives.
        name.ends_with(".manifest") && !name.starts_with("temp-") && !name.starts_with("._")
    };
    let paths = std::fs::read_dir(folder)?.map(|entry| Ok(entry?.path()));
    let mut found = paths.collect::<std::io::Result<Vec<_>>>()?;
    found.retain(is_manifest);
    found.sort();
    Ok(found)
}

/// The manifest of a folder.
pub(super) fn only_one_in(folder: &Path) -> Result<PathBuf> {
    let why = match &manifests_in(folder).map_err(|error| ImportError::file(folder, error))?[..] {
        [only] => return Ok(only.clone()),
        [] => "it has no manifest: name the folder appendonlydir, or a file".to_owned(),
        all => {
            let names: Vec<String> = all.iter().map(|path| path.display().to_string()).collect();
            format!(
                "it has the files of {} servers: import each of {} by its name",
                all.len(),
                names.join(", ")
            )
        }
    };
    Err(ImportError::file(folder, why))
}

/// Refuses a file that has only a part of a server's data.
pub(super) fn refuse_part(path: &Path) -> Result<()> {
    let name = path.file_name().unwrap_or_default().to_string_lossy();
    let name =
        [".gz", ".zst", ".lz4"].iter().find_map(|end| name.strip_suffix(end)).unwrap_or(&name);
    let is_it = |part: &PathBuf| part.file_name().is_some_and(|it| it == name);
    let has_data = |part: &PathBuf| !part.metadata().is_ok_and(|about| about.len() == 0);
    let folder = path.parent().filter(|folder| *folder != Path::new("")).unwrap_or(Path::new("."));
    for manifest in manifests_in(folder).unwrap_or_default() {
        let (own, others): (Vec<_>, Vec<_>) =
            listed(&manifest).unwrap_or_default().into_iter().partition(is_it);
        match (own.is_empty(), others.iter().any(has_data)) {
            (true, _) => {}
            (false, false) => return Ok(()),
            (false, true) => {
                let why = format!(
                    "it is only one part of an append-only file: name {}",
                    manifest.display()
                );
                return Err(ImportError::file(path, why));
            }
        }
    }
    if name.ends_with(".incr.aof") {
        let why = "it has only the writes since its base file: name the folder with the manifest";
        return Err(ImportError::file(path, why));
    }
    Ok(())
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_manifest_is_read_as_a_server_reads_it() {
        let folder = tempfile::tempdir().expect("a folder");
        let path = |name: &str| folder.path().join(name);
        let write = |name, text: &str| std::fs::write(path(name), text).expect("there is room");
        write("temp-a.manifest", "");
        assert!(only_one_in(folder.path()).is_err());
        let text = "\u{feff}# note\r\nfile \"a \\\"\\xc3\\xa9\" seq 2 type i startoffset 5\r\n\
                    file old seq 1 type h\ntype b seq 2 file 'it\\'s'\n";
        write("a.manifest", text);
        assert!(is_one(text.as_bytes()) && !is_one(b"#TS:1\r\n*1\r\n"));
        let manifest = only_one_in(folder.path()).expect("there is one");
        assert_eq!(listed(&manifest).expect("valid"), [path("it's"), path("a \"é")]);
        for invalid in ["", "file ../a seq 1 type b", "file \"a seq 1 type b", "file a type b"] {
            write("a.manifest", invalid);
            assert!(listed(&manifest).is_err(), "{invalid}");
        }
    }
}
