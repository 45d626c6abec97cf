//! The users that the metadata group defines for all proxies.

use super::commands::CommandSet;
use super::permissions::KeyPattern;
use super::{DEFAULT, Permissions, User, Users, read};
use codis_proto::meta::v1 as pb;
use std::sync::Arc;

/// The users of a topology. The default is that of a product without any.
#[derive(Debug, Clone, Default, PartialEq, Eq)]
pub struct CentralUsers {
    /// By name.
    users: Arc<[User]>,
    /// How many proxies share their limits.
    proxies: u32,
    is_unknown: bool,
}

impl CentralUsers {
    /// Those of a proxy that has no topology yet.
    #[must_use]
    pub fn unknown() -> Self {
        Self { is_unknown: true, ..Self::default() }
    }

    /// Converts the users of a topology. A rule that cannot be read allows nothing.
    #[must_use]
    pub fn of(topology: &pb::Topology) -> Self {
        let user = |(name, user): (&String, &pb::User)| User {
            name: name.clone(),
            // A client certificate must not get around that.
            enabled: user.enabled && !user.needs_password,
            no_password: user.no_password,
            passwords: user.password_hashes.iter().flat_map(|it| read::hash(it)).collect(),
            permissions: user.permissions.as_ref().map(permissions).unwrap_or_default(),
            selectors: user.selectors.iter().map(permissions).collect(),
            limits: user.limits,
            created_epoch: user.created_epoch.max(1),
        };
        let users = topology.users.iter().map(user).collect();
        Self { users, proxies: topology.proxies, is_unknown: false }
    }

    /// Whether they come from a topology.
    #[must_use]
    pub fn are_known(&self) -> bool {
        !self.is_unknown
    }

    /// How many proxies share the limits.
    #[must_use]
    pub fn proxies(&self) -> u32 {
        self.proxies.max(1)
    }

    /// The name and the limits of each user that has limits.
    pub fn limited(&self) -> impl Iterator<Item = (&str, pb::UserLimits)> {
        self.users.iter().filter_map(|user| Some((user.name(), user.limits?)))
    }

    fn find(&self, name: &str) -> Option<&User> {
        let place = self.users.binary_search_by(|user| user.name().cmp(name));
        place.ok().map(|place| &self.users[place])
    }
}

fn permissions(set: &pb::Permissions) -> Permissions {
    Permissions {
        commands: CommandSet::of(&set.commands.join(" ")).unwrap_or_default(),
        keys: set.keys.iter().filter_map(|rule| KeyPattern::of(rule)).collect(),
        channels: set
            .channels
            .iter()
            .filter_map(|it| it.strip_prefix('&'))
            .map(Into::into)
            .collect(),
    }
}

impl Users {
    /// These users of the configuration together with the central ones, which replace those of the
    /// same name. Nobody can log in while those are unknown.
    #[must_use]
    pub fn with_central(&self, central: &CentralUsers) -> Self {
        if !central.are_known() {
            return Self(Arc::new(vec![User { name: DEFAULT.into(), ..User::default() }]));
        }
        let default = central.find(DEFAULT).unwrap_or(self.get(0));
        let own = self.iter().filter(|user| central.find(user.name()).is_none());
        let others = own.chain(central.users.iter()).filter(|user| user.name != DEFAULT);
        Self(Arc::new([default].into_iter().chain(others).cloned().collect()))
    }
}
