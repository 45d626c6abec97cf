//! Reads and writes the proxy's file, using its table of keys.

use super::{ConfigError, Key, ProxyConfig};
use codis_service::config::{self, Configuration, Fault, Setting};
use serde_json::Value;
use std::path::Path;

/// A loaded configuration with its warnings.
pub type Loaded = config::Loaded<ProxyConfig>;

/// Reads the file at `path`.
///
/// # Errors
/// As [`config::load`].
pub fn load(path: &Path) -> Result<Loaded, ConfigError> {
    config::load(path)
}

/// Parses `text`. Messages refer to it as `file`.
///
/// # Errors
/// As [`load`].
pub fn parse(text: &str, file: &str) -> Result<Loaded, ConfigError> {
    config::parse(text, file)
}

/// A complete file with every default and a comment for each key. Parsing it gives the defaults.
#[must_use]
pub fn default_toml() -> String {
    config::default_toml("codis-proxy", &ProxyConfig::default())
}

impl ProxyConfig {
    /// The setting with this key, and its row in the table. Use `section.key` for a setting in a
    /// section.
    #[must_use]
    pub fn find(&self, name: &str) -> Option<(&'static Key, &dyn Setting)> {
        config::find(self, name)
    }

    /// Every setting except secrets and ignored ones, as CONFIG GET shows it: (key, value).
    #[must_use]
    pub fn entries(&self) -> Vec<(String, String)> {
        config::entries(self)
    }

    /// The version that `session_redis_version` names; `None` if the masters decide.
    #[must_use]
    pub fn fixed_redis_version(&self) -> Option<&str> {
        Some(self.session_redis_version.as_str()).filter(|version| *version != "auto")
    }

    /// The `config` object of Codis's `/proxy` page: see [`config::to_json`].
    #[must_use]
    pub fn to_json(&self) -> Value {
        config::to_json(self)
    }

    /// What is wrong with these settings, one sentence each. For settings that do not come from a
    /// file.
    #[must_use]
    pub fn faults(&self) -> Vec<String> {
        self.check().iter().map(Fault::to_string).collect()
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    fn loaded(bytes: &[u8]) -> Result<ProxyConfig, String> {
        let file = tempfile::NamedTempFile::new().expect("a file");
        std::fs::write(&file, bytes).expect("written");
        load(file.path()).map(|loaded| loaded.config).map_err(|error| error.to_string())
    }

    #[test]
    fn a_comment_may_have_any_encoding_but_a_value_may_not() {
        let line = "product_name = \"shop\"\r\n";
        for bytes in [
            [b"# \xb2\xfa\xc6\xb7\r\n# caf\xe9\n", line.as_bytes()].concat(),
            format!("\u{feff}{line}").into_bytes(),
            format!("\u{feff}{line}").encode_utf16().flat_map(u16::to_le_bytes).collect(),
        ] {
            assert_eq!(loaded(&bytes).expect("accepted").product_name, "shop");
        }
        let error = loaded(b"\nsession_auth = \"caf\xe9\"\n").expect_err("it is not guessed");
        assert!(
            error.ends_with(":2: session_auth: is not UTF-8: save the file as UTF-8"),
            "{error}"
        );
    }

    #[test]
    fn addresses_are_a_list_or_a_text_with_commas() {
        for given in [r#""a:1, b:2""#, r#"["a:1,b:2"]"#, r#"["redis://a:1", " http://b:2/"]"#] {
            let members = "meta.members = \"1@a:1, 2@b:2\"";
            let text = format!("meta_addr = {given}\njodis_addr = {given}\n{members}\n");
            let config = loaded(text.as_bytes()).expect(given);
            assert_eq!(config.meta_addr, ["a:1", "b:2"]);
            assert_eq!(config.jodis_addr, "a:1,b:2");
            assert_eq!(config.meta.member.members, ["1@a:1", "2@b:2"]);
        }
    }
}
