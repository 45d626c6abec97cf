//! Which release this program is, and the error for data that needs a later one.

/// The commit that was built: the variable `CODIS_COMMIT` of the build. Without it, a debug build
/// has `dev`, and a release build the first eight digits of git's commit, or else `unknown`.
pub const COMMIT: &str = env!("CODIS_BUILT_COMMIT");

/// The release's name for people, such as `0.5.0 (0123abcd)`. Stored files record it.
pub const NAME: &str = concat!(env!("CARGO_PKG_VERSION"), " (", env!("CODIS_BUILT_COMMIT"), ")");

/// The release as a semantic version, such as `0.5.0+0123abcd`. Members and proxies report it to
/// the metadata group.
pub const VERSION: &str = concat!(env!("CARGO_PKG_VERSION"), "+", env!("CODIS_BUILT_COMMIT"));

/// Stored data has a format that this release does not know. The caller names the data.
#[derive(Debug, Clone, PartialEq, Eq, thiserror::Error)]
#[error(
    "it has format {found}, but this release, {NAME}, reads formats up to {supported}: use {}",
    match written_by.as_str() {
        "" => "the release that wrote it, or a later one".to_owned(),
        name => format!("release {}, which wrote it, or a later one", name.escape_debug()),
    }
)]
pub struct NewerFormat {
    /// The format of the data.
    pub found: u32,
    /// The newest format that this release reads.
    pub supported: u32,
    /// The [`NAME`] of the release that wrote the data; empty if the data does not say.
    pub written_by: String,
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_newer_format_names_the_release_that_it_needs() {
        let newer = NewerFormat { found: 2, supported: 1, written_by: "0.2.0 (0123abcd)".into() };
        let text = newer.to_string();
        assert!(text.contains("use release 0.2.0 (0123abcd)") && text.contains(NAME), "{text}");
        let text = NewerFormat { written_by: String::new(), ..newer }.to_string();
        assert!(text.contains("use the release that wrote it"), "{text}");
    }
}
