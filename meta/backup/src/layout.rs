//! The topology and the settings at the moment of a mark.

use codis_conventions::slots::SLOT_COUNT;
use codis_proto::meta::v1 as pb;
use codis_state::actions::has_copies_at;
use codis_state::placement::Placement;
use serde::{Deserialize, Serialize};
use std::collections::BTreeMap;

/// What a backup holds of the replicated state. It has no password.
#[derive(Debug, Clone, Default, PartialEq, Eq, Serialize, Deserialize)]
pub struct Layout {
    /// All slots, in their order.
    slots: Vec<SlotRun>,
    rules: Vec<Rule>,
    /// Servers may have copies of keys in the places of other rules.
    has_other_rules: bool,
    /// The servers of each group, the master first.
    pub groups: BTreeMap<u32, Vec<String>>,
    /// The product's settings that differ from their defaults.
    pub settings: BTreeMap<String, String>,
    /// The settings that every server gets.
    pub server_settings: BTreeMap<String, String>,
    /// The product's users, by name.
    #[serde(default, skip_serializing_if = "BTreeMap::is_empty")]
    pub users: BTreeMap<String, SavedUser>,
}

/// A user without its passwords.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
pub struct SavedUser {
    /// As arguments of ACL SETUSER.
    pub rules: Vec<String>,
    /// Whether it had any password.
    pub needs_password: bool,
    /// Its limit of requests per second; 0 for none, as in the next two.
    pub requests_per_second: u64,
    /// Its limit of bytes per second.
    pub bytes_per_second: u64,
    /// Its limit of connections.
    pub connections: u32,
}

impl SavedUser {
    fn of(user: &pb::User) -> Self {
        let pb::UserLimits { requests_per_second, bytes_per_second, connections } =
            user.limits.unwrap_or_default();
        let needs_password = user.needs_password || !user.password_hashes.is_empty();
        let rules = codis_state::users::rules::of(user);
        Self { rules, needs_password, requests_per_second, bytes_per_second, connections }
    }
}

/// Neighbouring slots in the same state.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
struct SlotRun {
    count: usize,
    /// 0 if they are offline.
    group: u32,
    /// Other groups that may have copies of their keys, because of moves.
    copies_at: Vec<u32>,
}

#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
struct Rule {
    database: Option<u32>,
    keys: String,
    #[serde(flatten)]
    tag: Tag,
}

/// The tag of a whole database has another name, so that release 0.4 cannot read its rule. That
/// release would leave keys out.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
enum Tag {
    #[serde(rename = "tag")]
    OfUntagged(String),
    #[serde(rename = "tag_of_whole")]
    OfWhole(String),
}

/// What a key on a group's server is to the product.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(crate) enum KeyRole {
    /// The group serves it.
    Own,
    /// A move has made it or left it behind.
    Copy,
    /// Clients cannot ask for it: its slot is offline, or a script wrote it on the wrong server.
    Stray,
}

/// Tells the [`KeyRole`] of the keys on one group's servers.
#[derive(Debug, PartialEq, Eq)]
pub(crate) struct Sorter {
    placement: Placement,
    slots: Vec<KeyRole>,
}

impl Layout {
    pub(crate) fn of(state: &pb::State) -> Self {
        let mut slots: Vec<SlotRun> = Vec::new();
        for slot in &state.slots {
            let target = slot.action.iter().map(|action| &action.target);
            let target = target.filter(|target| has_copies_at(slot, **target));
            let copies_at = target.chain(&slot.leftovers_at).copied();
            let run = SlotRun { count: 1, group: slot.group, copies_at: copies_at.collect() };
            match slots.last_mut() {
                Some(last) if (last.group, &last.copies_at) == (run.group, &run.copies_at) => {
                    last.count += 1;
                }
                _ => slots.push(run),
            }
        }
        let placement = state.placement.clone().unwrap_or_default();
        let phase = placement.change.and_then(|change| change.phase);
        let is_copying = !matches!(phase, None | Some(pb::placement_change::Phase::Pending(_)));
        let rule = |pb::PlacementRule { database, keys, tag, whole }| {
            let tag = if whole { Tag::OfWhole(tag) } else { Tag::OfUntagged(tag) };
            Rule { database, keys, tag }
        };
        let servers = |it: &pb::Group| it.servers.iter().map(|one| one.address.clone()).collect();
        Self {
            slots,
            has_other_rules: is_copying || !placement.leftovers_at.is_empty(),
            rules: placement.rules.into_iter().map(rule).collect(),
            groups: state.groups.values().map(|group| (group.id, servers(group))).collect(),
            settings: state.settings.clone(),
            server_settings: state.server_settings.clone(),
            users: state.users.iter().map(|(name, it)| (name.clone(), SavedUser::of(it))).collect(),
        }
    }

    /// The placement rules.
    #[must_use]
    pub fn rules(&self) -> Vec<pb::PlacementRule> {
        let rule = |Rule { database, keys, tag }| match tag {
            Tag::OfUntagged(tag) => pb::PlacementRule { database, keys, tag, whole: false },
            Tag::OfWhole(tag) => pb::PlacementRule { database, keys, tag, whole: true },
        };
        self.rules.iter().cloned().map(rule).collect()
    }

    /// How many slots no group serves.
    #[must_use]
    pub fn offline_slots(&self) -> usize {
        self.runs().filter(|run| run.group == 0).count()
    }

    /// Tells whether a group served a key of a database, so that a backup knows if it existed.
    ///
    /// # Errors
    /// A placement rule is invalid.
    pub fn served(&self) -> crate::Result<impl Fn(u64, &[u8]) -> bool + use<>> {
        let role = |run: &SlotRun| if run.group == 0 { KeyRole::Stray } else { KeyRole::Own };
        let sorter = self.sorter_by(role)?;
        Ok(move |database, key: &[u8]| sorter.role(database, key) == KeyRole::Own)
    }

    /// The run of each slot.
    fn runs(&self) -> impl Iterator<Item = &SlotRun> {
        self.slots.iter().flat_map(|run| std::iter::repeat_n(run, run.count)).take(SLOT_COUNT)
    }

    pub(crate) fn master(&self, group: u32) -> Option<&str> {
        self.groups.get(&group)?.first().map(String::as_str)
    }

    pub(crate) fn has_slots(&self, group: u32) -> bool {
        self.slots.iter().any(|run| run.group == group)
    }

    /// The groups that have slots.
    pub fn owners(&self) -> impl Iterator<Item = u32> {
        self.groups.keys().copied().filter(|group| self.has_slots(*group))
    }

    /// Whether each key is served by the same server in both.
    pub(crate) fn serves_like(&self, other: &Self) -> bool {
        self.rules == other.rules
            && self.runs().map(|run| run.group).eq(other.runs().map(|run| run.group))
            && self.owners().all(|group| self.master(group) == other.master(group))
    }

    /// Whether a group serves no key here that it does not serve in `earlier`.
    pub(crate) fn gives_nothing_new(&self, group: u32, earlier: &Self) -> bool {
        let mut both = self.runs().zip(earlier.runs());
        self.rules == earlier.rules
            && both.all(|(now, was)| now.group != group || was.group == group)
    }

    pub(crate) fn sorter(&self, group: u32) -> crate::Result<Sorter> {
        self.sorter_by(|run| match run.group {
            0 => KeyRole::Stray,
            owner if owner == group => KeyRole::Own,
            _ if self.has_other_rules || run.copies_at.contains(&group) => KeyRole::Copy,
            _ => KeyRole::Stray,
        })
    }

    fn sorter_by(&self, role: impl Fn(&SlotRun) -> KeyRole) -> crate::Result<Sorter> {
        let mut slots: Vec<KeyRole> = self.runs().map(role).collect();
        slots.resize(SLOT_COUNT, KeyRole::Stray);
        Ok(Sorter { placement: Placement::of(&self.rules())?, slots })
    }
}

impl Sorter {
    pub(crate) fn role(&self, database: u64, key: &[u8]) -> KeyRole {
        let database = u32::try_from(database).unwrap_or(u32::MAX);
        self.slots[usize::from(self.placement.place(database, key))]
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use codis_state::placement::whole_database;

    #[test]
    fn a_whole_database_is_stored_in_a_form_that_release_0_4_refuses() {
        let rules =
            vec![whole_database(1), pb::PlacementRule { whole: false, ..whole_database(2) }];
        let placement = Some(pb::Placement { rules: rules.clone(), ..Default::default() });
        let layout = Layout::of(&pb::State { placement, ..Default::default() });
        let json = serde_json::to_string(&layout).expect("it is JSON");
        for end in [r#"1,"keys":"","tag_of_whole":"db1"}"#, r#"2,"keys":"","tag":"db2"}"#] {
            assert!(json.contains(end), "{json}");
        }
        assert_eq!(serde_json::from_str::<Layout>(&json).expect("it is read").rules(), rules);
    }
}
