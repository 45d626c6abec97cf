//! Creates a proxy's user on the servers too, so that scripts have the same permissions there.

use super::patterns::without_prefix;
use super::permissions::KeyPattern;
use super::{Permissions, User};
use codis_conventions::reserved;
use codis_service::hex::hex;
use sha2::{Digest, Sha256};

/// Commands that the proxy itself sends on a connection of such a user. Scripts cannot misuse them:
/// except for PING, EXISTS, TIME and COMMAND GETKEYS, they are not allowed in scripts.
const ALWAYS: [&str; 8] =
    ["+multi", "+exec", "+client", "+script|load", "+command|getkeys", "+ping", "+exists", "+time"];

/// The proxy has checked the client's call, and may send it with another command or function.
/// Scripts cannot make such calls.
const CALLS: [&str; 6] = ["+eval", "+evalsha", "+eval_ro", "+evalsha_ro", "+fcall", "+fcall_ro"];

/// Commands that delete the reserved keys or move them to another database, regardless of the key
/// patterns.
const NEVER: [&str; 3] = ["-flushall", "-flushdb", "-swapdb"];

/// The other commands with which a script can use another database.
const BEYOND_DATABASE: [&str; 4] = ["-select", "-move", "-copy", "-migrate"];

/// A user on a server, with the permissions of a proxy's user.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct ServerUser {
    /// Contains a digest of the rules, so that proxies with different rules use different users.
    pub name: String,
    /// Derived from the servers' own password, so anybody who knows that one can compute it.
    pub password: String,
    /// The arguments of one ACL SETUSER each, in order.
    pub rules: Vec<Rules>,
}

/// The arguments of one ACL SETUSER.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct Rules {
    /// The arguments after the user's name.
    pub words: Vec<Vec<u8>>,
    /// Whether the server must accept them. If it refuses, scripts would have more permissions than
    /// they should. A rule that is not needed is refused only by a server without that command.
    pub needed: bool,
}

impl ServerUser {
    /// The rule that adds its password.
    #[must_use]
    pub fn password_rule(&self) -> String {
        format!("#{}", hex(&Sha256::digest(&self.password)))
    }
}

impl Rules {
    fn one(word: &str, needed: bool) -> Self {
        Self { words: vec![word.into()], needed }
    }
}

fn digest(texts: &[&[u8]]) -> String {
    let mut hash = Sha256::new();
    for text in texts {
        hash.update(text);
        hash.update([0]);
    }
    hex(&hash.finalize())
}

impl KeyPattern {
    /// The patterns for servers. Where keys may be written, they exclude the reserved ones.
    fn at_servers(&self) -> Vec<Vec<u8>> {
        if !self.write {
            return vec![self.shown().into_bytes()];
        }
        let globs = without_prefix(self.glob.as_bytes(), reserved::PREFIX.as_bytes());
        let access: &[u8] = if self.read { b"~" } else { b"%W~" };
        globs.iter().map(|glob| [access, glob].concat()).collect()
    }
}

impl Permissions {
    /// The rules for keys and channels.
    fn patterns_at_servers(&self) -> impl Iterator<Item = Vec<u8>> {
        let channels = self.channels.iter().map(|channel| format!("&{channel}").into_bytes());
        self.keys.iter().flat_map(KeyPattern::at_servers).chain(channels)
    }

    /// These permissions as a selector. A server that refuses it only allows less.
    fn selector_at_servers(&self, never: &[&str]) -> Rules {
        let mut words = vec![b"resetchannels".to_vec()];
        words.extend(self.patterns_at_servers());
        let sort = self.reads_all_keys().then_some("%R~*");
        let commands = self.commands.rules().chain(CALLS).chain(never.iter().copied());
        words.extend(sort.into_iter().chain(commands).map(Vec::from));
        Rules { words: vec![[b"(", &words.join(&b' ')[..], b")"].concat()], needed: false }
    }
}

impl User {
    /// The user to create on servers. `product_auth` is the servers' own password. A confined one
    /// stays in the database of its connection.
    #[must_use]
    pub fn at_servers(&self, product_auth: &str, is_confined: bool) -> ServerUser {
        let never = [&NEVER[..], if is_confined { &BEYOND_DATABASE } else { &[] }].concat();
        let commands = self.permissions.commands.rules().map(|rule| {
            // Servers before Redis 7 cannot forbid a subcommand.
            Rules::one(rule, rule.starts_with('-') && rule.contains('|'))
        });
        let always = ALWAYS.iter().chain(&CALLS).map(|rule| Rules::one(rule, false));
        let mut words: Vec<Vec<u8>> = vec!["resetchannels".into()];
        words.extend(self.permissions.patterns_at_servers());
        let mut rules = vec![Rules { words, needed: true }];
        if self.permissions.reads_all_keys() {
            // SORT requires this pattern to read other keys. Servers that do not know the pattern
            // do not require it.
            rules.push(Rules::one("%R~*", false));
        }
        rules.extend(commands.chain(always));
        rules.extend(never.iter().map(|rule| Rules::one(rule, false)));
        rules.extend(self.selectors.iter().map(|set| set.selector_at_servers(&never)));
        let said: Vec<&[u8]> = rules.iter().flat_map(|one| &one.words).map(Vec::as_slice).collect();
        let kind = digest(&[&[product_auth.as_bytes()], &said[..]].concat());
        let name = format!("codis:{}:{}", self.name, &kind[..16]);
        let password = digest(&[b"a user of codis", product_auth.as_bytes(), name.as_bytes()]);
        let mut user = ServerUser { name, password, rules };
        let first = ["reset".into(), "on".into(), user.password_rule()];
        user.rules[0].words.splice(0..0, first.map(String::into_bytes));
        user
    }
}
