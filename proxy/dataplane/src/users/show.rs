//! Shows users as ACL LIST and ACL GETUSER do.

use super::permissions::KeyPattern;
use super::{Permissions, User};
use codis_service::hex::hex;

impl KeyPattern {
    pub(super) fn shown(&self) -> String {
        let access = match (self.read, self.write) {
            (true, true) => "",
            (true, false) => "%R",
            _ => "%W",
        };
        format!("{access}~{}", self.glob)
    }
}

fn joined(texts: impl Iterator<Item = String>) -> String {
    texts.collect::<Vec<_>>().join(" ")
}

impl User {
    /// The flags of ACL GETUSER.
    #[must_use]
    pub fn flags(&self) -> Vec<&'static str> {
        let state = if self.enabled { "on" } else { "off" };
        let password = self.no_password.then_some("nopass");
        [Some(state), password].into_iter().flatten().collect()
    }

    /// The hashes of its passwords, in hex.
    #[must_use]
    pub fn passwords(&self) -> Vec<String> {
        self.passwords.iter().map(|hash| hex(hash)).collect()
    }

    /// Its own permissions, and those of its selectors.
    #[must_use]
    pub fn permissions(&self) -> (&Permissions, &[Permissions]) {
        (&self.permissions, &self.selectors)
    }

    /// Its line of ACL LIST, with these hashes of passwords.
    #[must_use]
    pub fn line(&self, passwords: &[String]) -> String {
        let flags = self.flags().into_iter().map(str::to_owned);
        let passwords = passwords.iter().map(|hash| format!("#{hash}"));
        let selectors = self.selectors.iter().map(|it| format!("({})", it.line()));
        let parts = flags.chain(passwords).chain([self.permissions.line()]).chain(selectors);
        format!("user {} {}", self.name, joined(parts))
    }
}

impl Permissions {
    /// The names and values of their fields in ACL GETUSER.
    #[must_use]
    pub fn fields(&self) -> [(&'static str, String); 3] {
        [
            ("commands", self.commands.shown()),
            ("keys", joined(self.keys.iter().map(KeyPattern::shown))),
            ("channels", joined(self.channels.iter().map(|channel| format!("&{channel}")))),
        ]
    }

    fn line(&self) -> String {
        let [commands, keys, channels] = self.fields().map(|(_, rules)| rules);
        let has_all_channels = self.channels.iter().any(|channel| channel == "*");
        let reset = if has_all_channels { "" } else { "resetchannels" };
        let parts = [keys, reset.to_owned(), channels, commands];
        joined(parts.into_iter().filter(|part| !part.is_empty()))
    }
}
