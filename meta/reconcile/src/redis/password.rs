//! Finds servers on which `requirepass` has no effect.
//!
//! CONFIG REWRITE saves a line `user default` with the password of that moment, or with `nopass`.
//! At the next start, that line overrides a `requirepass` that the operator has added or changed.

use codis_conventions::reserved::StandbyLabel;
use sha2::{Digest, Sha256};

use super::config_file;
use super::copies::Copies;
use super::settings::{LOGIN_USER, forget_login_of_master, has_login_user};
use super::{CallError, CallResult, Client, Request, Value, request};

/// The SHA-256 of a text in hexadecimal digits, as ACL has passwords.
pub(crate) fn hashed(text: impl AsRef<[u8]>) -> String {
    Sha256::digest(text).iter().map(|byte| format!("{byte:02x}")).collect()
}

/// How a server lets clients log in, and logs in itself. It has no `Debug`, because of the
/// password.
pub(crate) struct Logins {
    /// `None` if the server does not answer CONFIG.
    requirepass: Option<Vec<u8>>,
    /// The default user needs no password.
    is_open: bool,
    /// Nobody can log in as the default user.
    is_off: bool,
    /// The hashes of its passwords. `None` if the server does not answer ACL.
    passwords: Option<Vec<String>>,
    /// Its users come from a file of their own, which no leader writes.
    pub(crate) has_acl_file: bool,
    /// The default user may not run every command.
    is_restricted: bool,
    /// It follows, or would follow, as [`LOGIN_USER`].
    pub(crate) has_leaders_login: bool,
    /// What its `masterauth` begins with.
    pub(crate) label: Option<StandbyLabel>,
}

impl Logins {
    /// The requests for [`Logins::of`].
    pub(crate) fn questions() -> [Request; 5] {
        let get = |name| request(&["CONFIG", "GET", name]);
        let user = request(&["ACL", "GETUSER", "default"]);
        [get("requirepass"), get("aclfile"), get("masteruser"), get("masterauth"), user]
    }

    /// From the replies to [`Logins::questions`].
    pub(crate) fn of(replies: Vec<Value>) -> CallResult<Self> {
        let [requirepass, acl_file, login, password, user] =
            <[Value; 5]>::try_from(replies).map_err(|_| CallError::odd())?;
        // Before Redis 6.0, an empty value is nil.
        let value = |pair: Value| {
            Some(pair.into_items()?.pop().and_then(Value::into_bytes).unwrap_or_default())
        };
        let user = user.into_items().unwrap_or_default();
        let field = |name: &str| {
            let pair = user.as_chunks::<2>().0.iter().find(|pair| pair[0].text() == Some(name))?;
            Some(pair[1].clone().into_texts())
        };
        Ok(Self {
            requirepass: value(requirepass),
            is_open: field("flags").is_some_and(|flags| flags.iter().any(|flag| flag == "nopass")),
            is_off: field("flags").is_some_and(|flags| flags.iter().any(|flag| flag == "off")),
            is_restricted: user
                .as_chunks::<2>()
                .0
                .iter()
                .any(|pair| pair[0].text() == Some("commands") && pair[1].text() != Some("+@all")),
            passwords: field("passwords"),
            has_acl_file: value(acl_file).is_some_and(|path| !path.is_empty()),
            has_leaders_login: value(login).is_some_and(|user| user == LOGIN_USER.as_bytes()),
            label: password.into_texts().pop().and_then(|it| Some(StandbyLabel::parse(&it)?.0)),
        })
    }

    /// Whether the server answers CONFIG.
    pub(crate) fn has_config(&self) -> bool {
        self.requirepass.is_some()
    }

    /// Whether `requirepass` alone explains the default user, so that no line has to declare it.
    pub(crate) fn is_default_plain(&self) -> bool {
        let required = self.requirepass.iter().filter(|password| !password.is_empty()).map(hashed);
        !self.is_off && !self.is_restricted && self.passwords.iter().flatten().cloned().eq(required)
    }

    /// The hash of `requirepass`, if it is set but is no password of the default user.
    fn overridden(&self) -> Option<String> {
        let hash = hashed(self.requirepass.as_ref().filter(|password| !password.is_empty())?);
        (!self.is_off && !self.passwords.as_ref()?.contains(&hash)).then_some(hash)
    }

    /// Whether `requirepass` is set, but clients need another password or none.
    pub(crate) fn is_overridden(&self) -> bool {
        self.overridden().is_some()
    }

    /// The hash of `requirepass`, if the server needs no password and can safely be given that one.
    ///
    /// It is safe if the product has that `password`. It is also safe on a replica whose file a
    /// leader has rewritten, because no write depends on new connections to it. Another password of
    /// the default user is never replaced: it may be the newer one, set with ACL SETUSER.
    pub(crate) fn unused(&self, password: &str, is_master: bool) -> Option<String> {
        let hash = self.overridden().filter(|_| self.is_open && !self.has_acl_file)?;
        (hash == hashed(password) || !is_master && self.has_leaders_login).then_some(hash)
    }

    /// Puts such a password in force. Returns whether it did.
    pub(crate) async fn enforce(
        &self,
        connection: &mut Client,
        (password, secret): (&str, &str),
        address: &str,
    ) -> CallResult<bool> {
        let is_master = Copies::read(connection, secret).await?.is_master;
        let Some(hash) = self.unused(password, is_master) else { return Ok(false) };
        // A connection that has never logged in is logged out by the new password.
        let required = self.requirepass.as_deref().unwrap_or_default();
        let close = request(&["ACL", "SETUSER", "default", "resetpass", &format!("#{hash}")]);
        match connection.calls(&[close, request(&[b"AUTH", required])]).await {
            Err(CallError::Refused(_)) => return Ok(false),
            closed => drop(closed?),
        }
        tracing::warn!(
            "{address} had a `requirepass` that its default user overrode with `nopass`, so it \
             served anybody: it requires the password now"
        );
        // A rewrite would disconnect the replicas of an admitted master.
        if has_login_user(connection).await? == Some(true) {
            return Ok(true);
        }
        forget_login_of_master(connection, password).await?;
        let about = (address, "so that it requires its password after a restart too");
        config_file::rewrite(connection, secret, about).await.map(|_| true)
    }
}
