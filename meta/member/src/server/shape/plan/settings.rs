//! Plans the changes of settings and placement rules.

use std::collections::BTreeMap;

use codis_problems::{Notes as _, phrase};
use codis_proto::admin::v1::{self as api, plan_shape_request::Mode};
use codis_proto::meta::v1 as pb;
use codis_state::migration::settings::is_removed;
use codis_state::{goal, placement, settings};

use super::Planner;
use crate::server::admin::settings::consequences;

type Values = BTreeMap<String, String>;

/// Moves the originals of the settings that `values` omits into it.
fn restore(originals: &mut Values, values: &mut Values) {
    let omitted: Vec<_> = originals.extract_if(.., |name, _| !values.contains_key(name)).collect();
    values.extend(omitted);
}

impl Planner<'_> {
    /// Plans what `declared` says about settings and rules, and gives `after` the settings.
    pub(super) fn set(
        &mut self,
        declared: &api::Declaration,
        after: &mut pb::State,
    ) -> Result<(), String> {
        let data = self.data;
        // `create` and `scale` say nothing about what an earlier `apply` has yet to set.
        let running = goal::running(data).filter(|_| self.wanted.mode != Mode::Apply);
        let pb::Goal { settings: mut values, mut server_settings, placement: rules, .. } =
            running.cloned().unwrap_or_default();
        values.extend(declared.settings.clone());
        server_settings.extend(declared.server_settings.clone());
        crate::config::respell(&mut values).map_err(|refusal| refusal.message)?;
        if self.wanted.mode == Mode::Shrink {
            // No group is drained for a file that cannot be applied afterwards.
            return goal::check_settings(data, &values, &server_settings).map_err(|it| it.message);
        }
        let mut originals = data.originals.clone().unwrap_or_default();
        if self.wanted.prunes {
            restore(&mut originals.settings, &mut values);
            restore(&mut originals.server_settings, &mut server_settings);
        }
        // The former value of a setting that has been removed is not restored.
        values.retain(|name, _| declared.settings.contains_key(name) || !is_removed(name));
        settings::set_values(after, &values).map_err(|refusal| refusal.message)?;
        for spec in values.keys().filter_map(|name| settings::find(name)) {
            let (old, new) =
                (settings::text(data, spec.setting), settings::text(after, spec.setting));
            if old != new {
                self.goal.settings.insert(spec.name.to_owned(), new.to_owned());
                self.step(phrase!(StepSetting { name: spec.name, old, new }));
                if declared.settings.contains_key(spec.name) {
                    originals.settings.entry(spec.name.to_owned()).or_insert(old.to_owned());
                }
            }
        }
        consequences(data, after).into_iter().for_each(|note| self.plan.note(note));
        for (name, value) in server_settings {
            if data.server_settings.get(&name) != Some(&value) {
                self.step(phrase!(StepServerSetting { name, value }));
                self.goal.server_settings.insert(name, value);
            }
        }
        self.change.originals = self.wanted.prunes.then_some(originals);
        self.set_rules(declared.placement.clone().or(rules));
        Ok(())
    }

    fn set_rules(&mut self, rules: Option<pb::goal::Rules>) {
        let data = self.data;
        let present = data
            .placement
            .as_ref()
            .map_or(&[][..], |it| it.change.as_ref().map_or(&it.rules, |it| &it.rules));
        // The rules of a new product are removed if it gets a server with keys.
        let is_reset = !self.goal.keeper.is_empty();
        self.goal.placement = rules.filter(|it| it.rules != present || is_reset);
        let Some(wanted) = self.goal.placement.clone().filter(|it| it.rules != present) else {
            return;
        };
        let only_in = |these: &[pb::PlacementRule], others: &[pb::PlacementRule]| {
            let shown: Vec<_> =
                these.iter().filter(|it| !others.contains(it)).map(placement::shown).collect();
            (!shown.is_empty()).then(|| shown.join(", "))
        };
        let removed =
            only_in(present, &wanted.rules).map(|rules| phrase!(StepRemoveRules { rules }));
        let added = only_in(&wanted.rules, present).map(|rules| phrase!(StepAddRules { rules }));
        let ordered = (removed.is_none() && added.is_none()).then(|| phrase!(StepOrderRules {}));
        [removed, added, ordered].into_iter().flatten().for_each(|step| self.step(step));
    }
}
