//! Reloads settings, users and certificates while the proxy runs: on SIGHUP, on `codis-admin proxy
//! reload`, and when their files change.
//!
//! Settings that can change at run time take effect at once. They are read from the file and the
//! command line, so changes by CONFIG SET are lost unless CONFIG REWRITE has saved them. Other
//! changed settings are reported as needing a restart.
//!
//! A file may be empty or cut off because a template has failed or the disk is full. So a reload
//! that nobody has asked for never removes authentication.

use super::state::State;
use codis_dataplane::config::{Loaded, ProxyConfig};
use codis_dataplane::tls;
use codis_dataplane::users::User;
use codis_problems::{Problem, problem};
use codis_service::tls::{TlsError, Written, written};
use parking_lot::Mutex;
use std::path::PathBuf;
use std::sync::Arc;
use std::time::Duration;
use tracing::{error, info, warn};

/// How often the files are checked for changes.
const PERIOD: Duration = Duration::from_secs(5);

/// Where the settings come from.
pub struct Source {
    /// The configuration file, if there is one.
    pub file: Option<PathBuf>,
    /// Reads the settings as a new process would, from the file and the command line.
    pub read: Box<dyn Fn() -> Result<Loaded, String> + Send + Sync>,
    /// The content of the file, as of [`Self::note_settings`].
    settings: Mutex<Written>,
    /// The contents of the certificates and keys, as of [`Self::note_certificates`].
    certificates: Written,
    /// See [`Self::kept`].
    kept: Mutex<Vec<String>>,
}

impl Source {
    /// Create this before the settings are first read: any later change of the file is noticed.
    #[must_use]
    pub fn new(
        file: Option<PathBuf>,
        read: impl Fn() -> Result<Loaded, String> + Send + Sync + 'static,
    ) -> Self {
        let (settings, certificates) = (Mutex::default(), Written::new());
        let source =
            Self { file, read: Box::new(read), settings, certificates, kept: Mutex::default() };
        source.note_settings();
        source
    }

    /// Only changes of the file after this call are noticed.
    pub(super) fn note_settings(&self) {
        *self.settings.lock() = self.written();
    }

    /// Whether the file has changed since it was last read.
    pub(super) fn has_changed(&self) -> bool {
        self.written() != *self.settings.lock()
    }

    /// Call this before the certificates and keys in `config` are first read: any later change of
    /// them is noticed.
    pub fn note_certificates(&mut self, config: &ProxyConfig) {
        self.certificates = tls::written(config);
    }

    /// A source without a file, whose settings never change.
    #[must_use]
    pub fn fixed(config: ProxyConfig) -> Self {
        Self::new(None, move || Ok(Loaded { config: config.clone(), warnings: Vec::new() }))
    }

    /// The settings for authentication that are in force although the file lacks them, or is
    /// invalid.
    pub(super) fn kept(&self) -> Vec<String> {
        self.kept.lock().clone()
    }

    fn written(&self) -> Written {
        let file = self.file.as_ref().map(|file| file.display().to_string()).unwrap_or_default();
        written(&[&file])
    }
}

/// Why reloading changed nothing.
#[derive(Debug, thiserror::Error)]
pub(super) enum ReloadError {
    /// The file or the command line is invalid.
    #[error("{0}")]
    Settings(String),
    /// A certificate or a key cannot be used.
    #[error(transparent)]
    Tls(#[from] TlsError),
    /// Nobody has asked for the reload, and it would remove these settings for authentication.
    #[error(
        "the changed file would let clients in without {}: restore the file, or confirm it with \
         SIGHUP or `codis-admin proxy reload`",
        .0.join(", ")
    )]
    Opens(Vec<String>),
}

/// Why the settings are reloaded.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(super) enum Cause {
    Operator,
    FileChanged,
}

/// What clients need in order to log in under `old`, and no longer under `new`.
fn removed_authentication(old: &ProxyConfig, new: &ProxyConfig) -> Vec<String> {
    let users =
        |config: &ProxyConfig| config.users.with_default_password(config.session_auth.expose());
    let (before, after) = (users(old), users(new));
    let opened = after.iter().filter(|user| {
        let known = before.iter().find(|known| known.name() == user.name());
        // Without its section, a restricted default user gets all permissions.
        let was_closed = |known: &User| {
            !known.needs_no_password() || user.is_all_powerful() && !known.is_all_powerful()
        };
        user.needs_no_password() && known.is_some_and(was_closed)
    });
    let name = |user: &User| match user.name() {
        "default" if !old.session_auth.is_empty() => "session_auth".to_owned(),
        name => format!("the rules of user {name}"),
    };
    let others: [(&str, &str, &str); 2] = [
        ("proxy_tls_client_ca", &old.proxy_tls_client_ca, &new.proxy_tls_client_ca),
        ("proxy_sentinel_auth", old.proxy_sentinel_auth.expose(), new.proxy_sentinel_auth.expose()),
    ];
    let removed = others.iter().filter(|(_, old, new)| !old.is_empty() && new.is_empty());
    opened.map(name).chain(removed.map(|(key, ..)| (*key).to_owned())).collect()
}

/// Whether `product_auth` can change without a restart. The admin address depends on whether there
/// is one, and an embedded member keeps its own.
fn may_replace_password(old: &ProxyConfig, new: &ProxyConfig) -> bool {
    !(old.product_auth.is_empty() || new.product_auth.is_empty() || old.meta.embedded)
}

/// Reloads settings, users and certificates. Returns notes for the operator.
pub(super) fn reload(state: &State, cause: Cause) -> Result<Vec<Problem>, ReloadError> {
    state.source.note_settings();
    let loaded = (state.source.read)().map_err(|error| {
        // The file may be cut off within a value.
        *state.source.kept.lock() =
            removed_authentication(&state.config(), &ProxyConfig::default());
        ReloadError::Settings(error)
    })?;
    let renewed = state.change_config(|config| {
        let removed = removed_authentication(config, &loaded.config);
        if cause == Cause::FileChanged && !removed.is_empty() {
            state.source.kept.lock().clone_from(&removed);
            return Err(ReloadError::Opens(removed));
        }
        let mut renewed = config.renew(&loaded.config);
        if may_replace_password(config, &loaded.config) {
            config.product_auth = loaded.config.product_auth.clone();
            renewed.changed.extend(renewed.fixed.extract_if(.., |key| *key == "product_auth"));
        }
        Ok(renewed)
    })?;
    state.source.kept.lock().clear();
    let remarks = loaded.warnings.iter().map(|remark| problem!(ProxyRemark { remark }));
    let mut notes: Vec<Problem> = remarks.collect();
    if !renewed.changed.is_empty() {
        notes.push(problem!(SettingsChanged { settings: renewed.changed.join(", ") }));
    }
    if !renewed.fixed.is_empty() {
        notes.push(problem!(SettingsNeedRestart { settings: renewed.fixed.join(", ") }));
    }
    Ok(notes)
}

/// Reloads settings, users and certificates, and logs the result.
pub(super) fn reload_and_log(state: &State, cause: Cause) {
    match reload(state, cause) {
        Ok(notes) => {
            info!("reloaded the settings");
            notes.iter().for_each(|note| info!("{}", note.text));
        }
        Err(error) => error!("the settings stay as they were: {error}"),
    }
}

/// Watches the files for changes, on the calling thread's runtime.
pub(super) fn watch(state: &Arc<State>) {
    let state = Arc::clone(state);
    tokio::spawn(async move {
        let mut certificates = state.source.certificates.clone();
        loop {
            tokio::time::sleep(PERIOD).await;
            if state.source.has_changed() {
                reload_and_log(&state, Cause::FileChanged);
            }
            let now = tls::written(&state.config());
            if now != certificates {
                certificates = now;
                match state.change_config(|_| Ok::<_, TlsError>(())) {
                    Ok(()) => info!("reloaded certificates and keys"),
                    Err(error) => warn!("certificates and keys stay as they were: {error}"),
                }
            }
        }
    });
}

#[cfg(test)]
mod tests {
    use super::super::testing::{Manner, Seen, fixture};
    use super::*;

    #[tokio::test(start_paused = true)]
    async fn a_file_that_changes_while_the_proxy_starts_is_read_again() {
        let directory = tempfile::tempdir().expect("a directory");
        let file = directory.path().join("proxy.toml");
        let mut fixture = fixture(&[Manner::Answers]);
        fixture.control.source = Source::new(Some(file.clone()), || {
            let config = ProxyConfig { slowlog_max_len: 7, ..ProxyConfig::default() };
            Ok(Loaded { config, warnings: Vec::new() })
        });
        std::fs::write(&file, "slowlog_max_len = 7\n").expect("written");
        let (state, mut seen) = fixture.state();
        watch(&state);
        let told = tokio::time::timeout(2 * PERIOD, seen.recv()).await;
        assert_eq!(told, Ok(Some((0, Seen::Settings(state.config())))));
        assert_eq!(state.config().slowlog_max_len, 7);
    }

    #[tokio::test(start_paused = true)]
    async fn only_an_operator_removes_authentication_by_a_reload() {
        let user = "[[users]]\nname = 'default'\n";
        for (whole, cut, kept) in [
            ("session_auth = 'pw'\n".to_owned(), String::new(), "session_auth"),
            (
                "slowlog_max_len = 7\nsession_auth = 'pw'\n".into(),
                "slowlog_max_len = 8\n".into(),
                "session_auth",
            ),
            (format!("{user}enabled = false\n"), String::new(), "the rules of user default"),
            (format!("{user}no_password = true\n"), String::new(), "the rules of user default"),
            ("proxy_sentinel_auth = 'pw'\n".into(), String::new(), "proxy_sentinel_auth"),
        ] {
            let directory = tempfile::tempdir().expect("a directory");
            let file = directory.path().join("proxy.toml");
            let mut fixture = fixture(&[Manner::Answers]);
            let path = file.clone();
            fixture.control.source = Source::new(Some(file.clone()), move || {
                codis_dataplane::config::load(&path).map_err(|error| error.to_string())
            });
            let (state, _seen) = fixture.state();
            watch(&state);
            std::fs::write(&file, &whole).expect("written");
            tokio::time::sleep(2 * PERIOD).await;
            let closed = state.config();
            codis_dataplane::config::load(&file).expect("a good file");
            for text in ["session_auth = 'p", &cut] {
                std::fs::write(&file, text).expect("written");
                tokio::time::sleep(2 * PERIOD).await;
                assert_eq!(state.config(), closed);
                assert_eq!(state.source.kept(), [kept]);
            }
            reload(&state, Cause::Operator).expect("a good file");
            assert!(state.config() != closed && state.source.kept().is_empty());
        }
    }

    #[test]
    fn client_certificates_count_as_authentication() {
        let with = |ca: &str| ProxyConfig { proxy_tls_client_ca: ca.into(), ..Default::default() };
        assert_eq!(removed_authentication(&with("a.pem"), &with("")), ["proxy_tls_client_ca"]);
        assert_eq!(removed_authentication(&with("a.pem"), &with("b.pem")), [""; 0]);
    }

    #[tokio::test(start_paused = true)]
    async fn a_file_that_was_already_read_does_not_undo_later_changes() {
        let directory = tempfile::tempdir().expect("a directory");
        let file = directory.path().join("proxy.toml");
        let mut fixture = fixture(&[Manner::Answers]);
        fixture.control.source = Source::new(Some(file.clone()), || {
            let config = ProxyConfig { slowlog_max_len: 7, ..ProxyConfig::default() };
            Ok(Loaded { config, warnings: Vec::new() })
        });
        let (state, _seen) = fixture.state();
        watch(&state);
        std::fs::write(&file, "slowlog_max_len = 7\n").expect("written");
        reload(&state, Cause::Operator).expect("a good file");
        let set = state.change_config(|config| {
            config.slowlog_max_len = 9;
            Ok::<_, TlsError>(())
        });
        set.expect("it is set");
        tokio::time::sleep(2 * PERIOD).await;
        assert_eq!(state.config().slowlog_max_len, 9);
    }
}
