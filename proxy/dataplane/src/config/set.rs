//! Changing settings at run time.

use super::{Change, ProxyConfig, Written};
use codis_service::config::{Configuration, Table, hint};

/// The setting that only the file changes. Its sections cannot be written as the value of a key.
pub const FILE_ONLY: &str = "users";

/// Why a setting was not changed.
#[derive(Debug, Clone, PartialEq, Eq, thiserror::Error)]
pub enum SetError {
    /// No setting has this key.
    #[error("unknown key {key}; {hint}")]
    Unknown {
        /// The key as given.
        key: String,
        /// What to use instead.
        hint: String,
    },
    /// The setting can only change with a restart.
    #[error("{0} cannot change while the proxy runs; set it in the configuration file and restart")]
    Restart(String),
    /// The key is accepted in a file, but does nothing.
    #[error("{0} has no effect: {1}")]
    Ignored(String, &'static str),
    /// The value has the wrong type or is out of range.
    #[error("{0}: {1}")]
    Value(String, String),
}

impl ProxyConfig {
    /// Sets one key that can change at run time, as CONFIG SET does.
    ///
    /// # Errors
    /// The reason why nothing was changed.
    pub fn set(&mut self, key: &str, value: &str) -> Result<(), SetError> {
        self.set_all([(key, value)])
    }

    /// Sets several keys at once: either all or, on an error, none. Values that are valid only
    /// together can be given in any order.
    ///
    /// # Errors
    /// As [`Self::set`], for the first invalid key.
    pub fn set_all<'a>(
        &mut self,
        pairs: impl IntoIterator<Item = (&'a str, &'a str)>,
    ) -> Result<(), SetError> {
        let mut changed = self.clone();
        for (name, value) in pairs {
            let unknown = || SetError::Unknown { key: name.into(), hint: hint(self, name) };
            let (key, setting) = self.find(name).ok_or_else(unknown)?;
            match key.change {
                Change::Live => {}
                Change::Restart => return Err(SetError::Restart(name.into())),
                Change::Ignored(why) => return Err(SetError::Ignored(name.into(), why)),
            }
            if name == FILE_ONLY {
                let what = "can only be changed in the configuration file";
                return Err(SetError::Value(name.into(), what.into()));
            }
            let given = from_text(value, &setting.written());
            let taken = changed.setting_mut(name).ok_or_else(unknown)?.take(&given);
            taken.map_err(|what| SetError::Value(name.into(), what.to_string()))?;
        }
        match changed.check().into_iter().next() {
            Some(fault) => Err(SetError::Value(fault.keys[0].into(), fault.what)),
            None => {
                *self = changed;
                Ok(())
            }
        }
    }
}

/// Converts `text` to a value of the same type as `like`, because commands carry only text. `yes`
/// and `no` are accepted, as in Redis.
fn from_text(text: &str, like: &Written) -> Written {
    let as_given = || Written::Text(text.into());
    match like {
        Written::Integer(_) => text.parse().map_or_else(|_| as_given(), Written::Integer),
        Written::Truth(_) => match text.to_ascii_lowercase().as_str() {
            "true" | "yes" | "1" | "on" => Written::Truth(true),
            "false" | "no" | "0" | "off" => Written::Truth(false),
            _ => as_given(),
        },
        // As CONFIG GET shows it, separated by commas, or as in the file.
        Written::List(_) => {
            let quoted: Option<Vec<serde_json::Value>> = serde_json::from_str(text).ok();
            let items = quoted.map(|items| {
                let plain = |item: &serde_json::Value| item.as_str().map(str::to_owned);
                items.iter().map(|item| plain(item).unwrap_or_else(|| item.to_string())).collect()
            });
            let items: Vec<String> = items
                .unwrap_or_else(|| text.split(',').map(|item| item.trim().to_owned()).collect());
            let items = items.into_iter().filter(|item| !item.is_empty());
            Written::List(items.map(Written::Text).collect())
        }
        _ => as_given(),
    }
}
