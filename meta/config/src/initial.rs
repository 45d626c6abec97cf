//! The first settings of a new product, as the file gives them.

use super::MetaConfig;
use codis_proto::meta::v1::RefusalCode;
use codis_service::config::{self, ByteSize, Period, SettingError, UnitError, Written};
use codis_state::Refusal;
use codis_state::settings::{SPECS, Setting, Spec, Values};
use std::collections::BTreeMap;

/// One setting of the product, in canonical form. `state::settings` defines the allowed values.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct Initial {
    setting: Setting,
    value: String,
}

impl Initial {
    /// The setting with its default.
    #[must_use]
    pub fn of(setting: Setting) -> Self {
        Self { setting, value: SPECS[setting as usize].default.into() }
    }

    /// The value, in canonical form.
    #[must_use]
    pub fn value(&self) -> &str {
        &self.value
    }

    fn spec(&self) -> &'static Spec {
        &SPECS[self.setting as usize]
    }
}

impl config::Setting for Initial {
    fn take(&mut self, given: &Written) -> Result<(), SettingError> {
        let spec = self.spec();
        let text = match (given, spec.values) {
            (
                Written::Text(_) | Written::Integer(_) | Written::Float(_),
                Values::Size(..) | Values::Time(..),
            ) => in_smallest_unit(spec.values, &given.plain()).map_err(SettingError::invalid)?,
            // Codis accepts these words in any case.
            (Written::Text(_), Values::Choice(_) | Values::NumberOrAuto(_)) => {
                given.plain().to_ascii_lowercase()
            }
            (Written::Integer(_), Values::Number(..) | Values::NumberOrAuto(_))
            | (Written::Truth(_), Values::Flag)
            | (Written::Text(_), Values::Text) => given.plain(),
            _ => return Err(given.instead_of(spec.values.describe())),
        };
        self.value = spec.values.canonical(&text).ok_or_else(|| {
            SettingError::invalid(format!(
                "{given} is not possible: it must be {}",
                spec.values.describe()
            ))
        })?;
        Ok(())
    }

    fn written(&self) -> Written {
        let text = || Written::Text(self.value.clone());
        match self.spec().values {
            Values::Number(..) | Values::NumberOrAuto(_) => {
                self.value.parse().map_or_else(|_| text(), Written::Integer)
            }
            Values::Flag => Written::Truth(self.value == "true"),
            Values::Size(..) | Values::Time(..) | Values::Choice(_) | Values::Text => text(),
        }
    }
}

/// A size or a time in a spelling that the state accepts in every cluster version. It accepts none
/// such as "1.5s", "1h30m" or "64MiB". Other values stay as they are.
fn in_smallest_unit(values: Values, text: &str) -> Result<String, UnitError> {
    match values {
        Values::Size(..) => text.parse().map(|size: ByteSize| size.0.to_string()),
        Values::Time(..) => {
            // Rounded up, because zero turns some things off.
            text.parse().map(|time: Period| format!("{}us", time.0.as_nanos().div_ceil(1000)))
        }
        _ => Ok(text.to_owned()),
    }
}

/// Puts new values of the product's settings into canonical form, before they reach the log. Those
/// that are out of range stay as they are, so that their refusal shows what the operator wrote.
///
/// # Errors
/// A size or a time cannot be read.
pub fn respell(values: &mut BTreeMap<String, String>) -> Result<(), Refusal> {
    for (name, value) in values.iter_mut().filter(|(_, value)| !value.is_empty()) {
        let Some(spec) = codis_state::settings::find(name) else { continue };
        let spelled = in_smallest_unit(spec.values, value).map_err(|error| {
            let message = format!("{name}: {error}. It takes {}", spec.values.describe());
            Refusal { code: RefusalCode::SettingInvalid, message }
        })?;
        if let Some(canonical) = spec.values.canonical(&spelled) {
            *value = canonical;
        }
    }
    Ok(())
}

impl MetaConfig {
    /// The settings of the product that differ from their defaults, for the state of a new product.
    #[must_use]
    pub fn initial_settings(&self) -> BTreeMap<String, String> {
        let all = [
            &self.migration_method,
            &self.migration_parallel_slots,
            &self.migration_async_maxbulks,
            &self.migration_async_maxbytes,
            &self.migration_async_numkeys,
            &self.migration_timeout,
            &self.sentinel_client_timeout,
            &self.sentinel_quorum,
            &self.sentinel_parallel_syncs,
            &self.sentinel_down_after,
            &self.sentinel_failover_timeout,
            &self.sentinel_notification_script,
            &self.sentinel_client_reconfig_script,
        ];
        let differing = all.into_iter().filter(|initial| initial.value != initial.spec().default);
        differing.map(|initial| (initial.spec().name.to_owned(), initial.value.clone())).collect()
    }
}
