//! The product's password as a bearer token. If there is a password, every call carries it: from
//! members, proxies and operators.

use std::fmt;

use codis_service::hex::hex;
use hmac::{Hmac, KeyInit as _, Mac as _};
use sha2::Sha256;
use subtle::ConstantTimeEq;
use tonic::metadata::{Ascii, MetadataValue};
use tonic::service::Interceptor;
use tonic::{Request, Status};

/// The metadata key for the token.
const KEY: &str = "authorization";
const SCHEME: &[u8] = b"Bearer ";

/// The password cannot be sent in a header.
#[derive(Debug, Clone, Copy, PartialEq, Eq, thiserror::Error)]
#[error(
    "product_auth contains a control character, such as a line end, which cannot be sent in a \
     call: remove it, or choose another password"
)]
pub struct Unfit;

/// The product's token, if there is one. As a client interceptor, it adds the token to each call.
/// On the server side, [`Guard`] checks it.
#[derive(Clone, Default, PartialEq, Eq)]
pub struct Token {
    header: Option<MetadataValue<Ascii>>,
    /// That of a second password, which is accepted but never sent.
    also: Option<MetadataValue<Ascii>>,
}

/// The server-side check: refuses calls without the product's token.
#[derive(Debug, Clone, Default)]
pub struct Guard {
    token: Token,
}

impl Token {
    /// The token for `product_auth`. An empty password means that no token is required.
    ///
    /// # Errors
    /// The password cannot be sent in a header.
    pub fn new(product_auth: &str) -> Result<Self, Unfit> {
        if product_auth.is_empty() {
            return Ok(Self::default());
        }
        let bytes = [SCHEME, product_auth.as_bytes()].concat();
        let mut header = MetadataValue::try_from(bytes.as_slice()).map_err(|_| Unfit)?;
        // Keeps the token out of logs, and out of HTTP/2's header compression table.
        header.set_sensitive(true);
        Ok(Self { header: Some(header), also: None })
    }

    /// The same token, whose [`Guard`] also accepts `other`.
    #[must_use]
    pub fn accepting(self, other: Self) -> Self {
        Self { also: other.header, ..self }
    }

    /// The password itself; empty if there is none.
    pub(crate) fn password(&self) -> &[u8] {
        let header = self.header.as_ref().map(MetadataValue::as_bytes);
        header.and_then(|header| header.strip_prefix(SCHEME)).unwrap_or_default()
    }

    /// Adds it to the metadata of a call.
    pub(crate) fn add_to(&self, metadata: &mut tonic::metadata::MetadataMap) {
        if let Some(header) = &self.header {
            metadata.insert(KEY, header.clone());
        }
    }

    /// The server-side check for this token.
    #[must_use]
    pub fn guard(&self) -> Guard {
        Guard { token: self.clone() }
    }
}

impl fmt::Debug for Token {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.write_str(if self.header.is_some() { "Token(set)" } else { "Token(none)" })
    }
}

impl Interceptor for Token {
    fn call(&mut self, mut request: Request<()>) -> Result<Request<()>, Status> {
        self.add_to(request.metadata_mut());
        Ok(request)
    }
}

impl Guard {
    /// Whether there is no password, so that every call is allowed.
    #[must_use]
    pub fn is_open(&self) -> bool {
        self.token.header.is_none()
    }

    /// Whether `password` is the product's. Without a password, any value is accepted.
    #[must_use]
    pub fn knows(&self, password: &[u8]) -> bool {
        self.is_open() || self.accepts(&[SCHEME, password].concat())
    }

    fn accepts(&self, header: &[u8]) -> bool {
        let known = self.token.header.iter().chain(&self.token.also);
        // Constant time, so that timing reveals nothing about the passwords.
        known.fold(false, |is_known, it| is_known | bool::from(it.as_bytes().ct_eq(header)))
    }

    /// A seal on `text`, as hexadecimal digits: an HMAC with the product's password as the key.
    /// Every member computes the same one.
    #[must_use]
    pub fn seal(&self, text: &str) -> String {
        let key = self.token.header.as_ref().map_or(&[][..], |header| header.as_bytes());
        let mut seal = Hmac::<Sha256>::new_from_slice(key).expect("HMAC takes keys of any length");
        seal.update(text.as_bytes());
        hex(&seal.finalize().into_bytes())
    }

    /// Checks whether a call with this metadata is allowed.
    ///
    /// # Errors
    /// `UNAUTHENTICATED`, with what to do.
    pub fn check(&self, metadata: &tonic::metadata::MetadataMap) -> Result<(), Status> {
        if self.is_open() {
            return Ok(());
        }
        let Some(given) = metadata.get(KEY) else {
            return Err(Status::unauthenticated(
                "this group requires a token: send the product's password (product_auth) as \
                 authorization: Bearer",
            ));
        };
        if self.accepts(given.as_bytes()) {
            return Ok(());
        }
        Err(Status::unauthenticated(
            "wrong token: it must be the product's password (product_auth)",
        ))
    }
}

impl Interceptor for Guard {
    fn call(&mut self, request: Request<()>) -> Result<Request<()>, Status> {
        self.check(request.metadata())?;
        Ok(request)
    }
}

#[cfg(test)]
mod tests {
    use tonic::Code;

    use super::*;

    fn passes(server: &str, client: &str) -> Result<(), Code> {
        let mut client = Token::new(client).expect("fit for a header");
        let mut guard = Token::new(server).expect("fit for a header").guard();
        let request = client.call(Request::new(())).expect("a token is put on every call");
        guard.call(request).map(drop).map_err(|status| status.code())
    }

    #[test]
    fn the_products_own_token_passes() {
        assert_eq!(passes("secret", "secret"), Ok(()));
        assert_eq!(passes("päss wörd", "päss wörd"), Ok(()));
    }

    #[test]
    fn without_a_password_every_call_passes() {
        assert_eq!(passes("", ""), Ok(()));
        assert_eq!(passes("", "anything"), Ok(()));
    }

    #[test]
    fn another_token_or_none_is_unauthenticated() {
        for wrong in ["", "secre", "secret2", "Secret"] {
            assert_eq!(passes("secret", wrong), Err(Code::Unauthenticated), "{wrong:?}");
        }
    }

    #[test]
    fn a_seal_is_the_same_for_all_who_know_the_password_and_for_nobody_else() {
        let seal =
            |password, text| Token::new(password).expect("fit for a header").guard().seal(text);
        assert_eq!(seal("secret", "a"), seal("secret", "a"));
        assert_eq!(seal("secret", "a").len(), 64);
        assert_ne!(seal("secret", "a"), seal("secret", "b"));
        assert_ne!(seal("secret", "a"), seal("secre", "a"));
    }

    #[test]
    fn a_second_password_is_accepted_but_not_sent() {
        let token = |password| Token::new(password).expect("fit for a header");
        let both = token("old").accepting(token("new"));
        let known = ["old", "new", "other", ""].map(|it| both.guard().knows(it.as_bytes()));
        assert_eq!((known, both.password()), ([true, true, false, false], &b"old"[..]));
        assert!(!token("old").accepting(token("")).guard().knows(b""));
    }

    #[test]
    fn a_password_that_no_header_can_carry_is_refused() {
        assert_eq!(Token::new("a\nb"), Err(Unfit));
        for password in ('\0'..='\u{100}').map(|it| format!("a{it}b")) {
            assert_eq!(Token::new(&password).is_ok(), codis_config::fits_header(&password));
        }
    }

    #[test]
    fn a_token_is_not_printed() {
        let token = Token::new("secret").expect("fit for a header");
        assert!(!format!("{token:?} {:?}", token.guard()).contains("secret"));
    }
}
