//! The placement rules, settings and users that a backup has, and a product lacks.

use codis_backup::Layout;
use codis_conventions::shell;
use codis_member::users::megabytes;
use codis_proto::admin::v1 as api;
use codis_proto::meta::v1::PlacementRule;
use codis_state::migration::settings::{is_removed, skip_note};

pub(super) struct Missing {
    pub(super) rules: Vec<PlacementRule>,
    /// The product's rules for the same keys.
    pub(super) replaced: Vec<PlacementRule>,
    /// Commands. They may not suit the product's groups, so a restore never runs them.
    pub(super) settings: Vec<String>,
}

impl Missing {
    /// Without the product's `settings`, all of the backup's are missing.
    pub(super) fn of(
        layout: &Layout,
        present: &[PlacementRule],
        settings: Option<&api::Settings>,
    ) -> Self {
        let mut rules = layout.rules();
        rules.retain(|rule| !present.contains(rule));
        let is_replaced = |old: &&PlacementRule| {
            rules.iter().any(|new| (new.database, &new.keys) == (old.database, &old.keys))
        };
        let replaced = present.iter().filter(is_replaced).cloned().collect();
        let skipped = layout.settings.iter().filter_map(|(name, value)| skip_note(name, value));
        skipped.for_each(|note| eprintln!("note: {note}"));
        let own: Vec<(&String, &String)> = match settings {
            None => layout.settings.iter().filter(|(name, _)| !is_removed(name)).collect(),
            Some(present) => {
                let differing = present.settings.iter().filter_map(|setting| {
                    let value = layout.settings.get(&setting.name).unwrap_or(&setting.default);
                    (*value != setting.value).then_some((&setting.name, value))
                });
                differing.collect()
            }
        };
        let servers = layout.server_settings.iter().filter(|(name, value)| {
            settings.is_none_or(|present| present.servers.get(*name) != Some(value))
        });
        let line = |command: &str, (name, value): (&String, &String)| {
            format!("codis-admin {command} {}", shell::word(&format!("{name}={value}")))
        };
        let own = own.into_iter().map(|it| line("config set", it));
        let settings = own.chain(servers.map(|it| line("config servers set", it))).collect();
        Self { rules, replaced, settings }
    }

    pub(super) fn rule_commands(&self) -> Vec<String> {
        let keys = |rule: &PlacementRule| {
            let database = rule.database.map(|number| format!("--db {number}"));
            let keys = (!rule.keys.is_empty()).then(|| shell::option("--keys", &rule.keys));
            database.into_iter().chain(keys).collect::<Vec<_>>().join(" ")
        };
        let remove = |rule| format!("codis-admin placement remove {}", keys(rule));
        let add = |rule: &PlacementRule| {
            let kind = match (rule.whole, rule.keys.is_empty()) {
                (true, _) => " --whole",
                (false, true) => " --untagged",
                (false, false) => "",
            };
            let tag = shell::option("--tag", &rule.tag);
            format!("codis-admin placement add {} {tag}{kind}", keys(rule))
        };
        self.replaced.iter().map(remove).chain(self.rules.iter().map(add)).collect()
    }
}

/// The commands that create the users of a backup which are not among the `present` ones.
/// They leave a user alone that exists after all.
pub(super) fn user_commands(layout: &Layout, present: &[api::User]) -> Vec<String> {
    let is_present =
        |name: &String| present.iter().any(|it| it.name == *name && !it.rules.is_empty());
    let mut lines = Vec::new();
    for (name, user) in layout.users.iter().filter(|(name, _)| !is_present(name)) {
        let (name, rules) = (shell::word(name), user.rules.iter().map(|rule| shell::word(rule)));
        let password = if user.needs_password { " --password-file FILE" } else { "" };
        let rules = Vec::from_iter(rules).join(" ");
        let mut line = format!("codis-admin user set {name} reset {rules}{password} --new");
        let (requests, bytes, connections) =
            (user.requests_per_second, user.bytes_per_second, user.connections);
        if (requests, bytes, connections) != (0, 0, 0) {
            line += &format!(
                " && codis-admin user limit {name} --requests-per-second {requests} \
                 --mb-per-second {} --connections {connections}",
                megabytes(bytes)
            );
        }
        lines.push(line);
    }
    lines
}
