//! Stateless temporary credentials. Pure.
//!
//! The secret key is derived from the access key and a secret of the store. The session token holds the owner, expiry and
//! session policy under an HMAC. Nothing is stored per session, so sessions survive restarts.
//!
//! A store that shares its accounts signs with a derived secret that the members know, and whose tag is in the access key. It
//! appends a second HMAC under its own secret, by which it still recognises its sessions after the shared one is retired.
use super::managed::Secret;
use base64::Engine;
use base64::prelude::BASE64_URL_SAFE_NO_PAD;
use hmac::{Hmac, KeyInit, Mac};
use serde::{Deserialize, Serialize};
use serde_json::Value;
use sha2::Sha256;
use std::borrow::Cow;
use std::collections::BTreeMap;

/// The prefix of every temporary access key.
pub const PREFIX: &str = "ISTS";

/// The length of the random part of a temporary access key, which follows the prefix and the tag.
const RANDOM_CHARS: usize = 16;

/// The contents of a session token.
#[derive(Clone, Debug, PartialEq, Serialize, Deserialize)]
pub struct Session {
    pub owner: SessionOwner,
    /// When the session expires, in Unix milliseconds.
    pub ends_millis: u64,
    /// The session policy, which further restricts the owner's permissions.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub policy: Option<Value>,
    /// A digest ([`Mint::binding`]) of the access key or issuer that the session came from. The session ends if it no longer
    /// matches. Tokens issued by earlier releases have none.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub binding: Option<String>,
}

/// The identity that a session was issued to.
#[derive(Clone, Debug, PartialEq, Serialize, Deserialize)]
#[serde(rename_all = "snake_case")]
pub enum SessionOwner {
    /// The user with this access key. The session is valid only as long as that key is.
    Key(String),
    /// The subject of a web identity token.
    Web {
        /// Name of the issuer in the configuration.
        issuer: String,
        subject: String,
        /// The policy names that the web identity token claimed.
        claimed: Vec<String>,
        /// The claims that policies read when the session began, by condition key. An absent claim has no values.
        #[serde(default, skip_serializing_if = "BTreeMap::is_empty")]
        claims: BTreeMap<String, Vec<String>>,
    },
}

/// Derives the secret keys and session tokens of temporary credentials from the store's session secret.
#[derive(Clone)]
pub struct Mint(Secret);

impl Mint {
    pub fn new(secret: Secret) -> Mint {
        Mint(secret)
    }

    /// The secret key of a session.
    pub fn secret_key(&self, access_key: &str) -> String {
        hex::encode(self.mac("secret key", access_key, "").finalize().into_bytes())
    }

    /// Returns a digest that ties a session to `source`, which identifies the access key or issuer that the session came
    /// from. The holder of the token cannot recover `source` from the digest.
    pub fn binding(&self, access_key: &str, source: &Secret) -> String {
        BASE64_URL_SAFE_NO_PAD.encode(&self.mac("binding", access_key, &source.0).finalize().into_bytes()[..16])
    }

    /// The token that a client sends with every request of the session.
    pub fn token(&self, access_key: &str, session: &Session) -> String {
        let said = BASE64_URL_SAFE_NO_PAD.encode(serde_json::to_vec(session).expect("its keys are texts"));
        let mac = self.mac("session", access_key, &said).finalize().into_bytes();
        format!("{said}.{}", BASE64_URL_SAFE_NO_PAD.encode(mac))
    }

    /// Verifies and decodes a session token. Returns `None` unless this store issued it for this access key.
    pub fn open(&self, access_key: &str, token: &str) -> Option<Session> {
        let (said, mac) = token.split_once('.')?;
        let mac = BASE64_URL_SAFE_NO_PAD.decode(mac).ok()?;
        self.mac("session", access_key, said).verify_slice(&mac).ok()?;
        serde_json::from_slice(&BASE64_URL_SAFE_NO_PAD.decode(said).ok()?).ok()
    }

    /// Derives the secret that other sites know under this tag.
    pub(super) fn shared_secret(&self, tag: &str) -> Secret {
        Secret(hex::encode(self.mac("shared secret", tag, "").finalize().into_bytes()))
    }

    /// Appends the proof that this store has issued a token.
    pub(super) fn countersign(&self, access_key: &str, token: &str) -> String {
        let mac = self.mac("issuer", access_key, token).finalize().into_bytes();
        format!("{token}.{}", BASE64_URL_SAFE_NO_PAD.encode(mac))
    }

    /// Computes an HMAC with the session secret. `what` separates its uses, and length prefixes keep the inputs unambiguous.
    fn mac(&self, what: &str, access_key: &str, said: &str) -> Hmac<Sha256> {
        let mut mac = Hmac::<Sha256>::new_from_slice(self.0.0.as_bytes()).expect("a key of any length will do");
        for part in [what, access_key, said] {
            mac.update(&(part.len() as u64).to_be_bytes());
            mac.update(part.as_bytes());
        }
        mac
    }
}

/// The session secrets of the member sites. Each method takes the store's `own` mint.
#[derive(Clone, Default)]
pub(super) struct SharedMints {
    /// The tag of the secret with which this store signs new sessions.
    pub own_tag: Option<String>,
    others: BTreeMap<String, Mint>,
}

impl SharedMints {
    pub fn new(own: Option<&Mint>, secrets: Vec<(String, String)>) -> SharedMints {
        let mut mints = SharedMints::default();
        for (tag, secret) in secrets {
            if own.is_some_and(|own| own.shared_secret(&tag).0 == secret) {
                mints.own_tag = Some(tag);
            } else {
                mints.others.insert(tag, Mint(Secret(secret)));
            }
        }
        mints
    }

    /// Returns the mint of a temporary access key.
    pub fn mint<'a>(&'a self, own: &'a Mint, access_key: &str) -> Cow<'a, Mint> {
        let Some(tag) = tag_of(access_key) else { return Cow::Borrowed(own) };
        self.others.get(tag).map_or_else(|| Cow::Owned(Mint(own.shared_secret(tag))), Cow::Borrowed)
    }

    /// Whether another store has issued a temporary access key.
    pub fn is_foreign(&self, access_key: &str) -> bool {
        tag_of(access_key).is_some_and(|tag| self.others.contains_key(tag))
    }

    /// Verifies and decodes a session token of this store or of a member.
    pub fn open(&self, own: &Mint, access_key: &str, token: &str) -> Option<Session> {
        if tag_of(access_key).is_none() {
            return own.open(access_key, token);
        }
        let (token, proof) = token.rsplit_once('.')?;
        if !self.is_foreign(access_key) {
            own.mac("issuer", access_key, token).verify_slice(&BASE64_URL_SAFE_NO_PAD.decode(proof).ok()?).ok()?;
        }
        // Without a binding, a member could issue a session for a configured user whose secret it does not know.
        self.mint(own, access_key).open(access_key, token).filter(|session| session.binding.is_some())
    }
}

fn tag_of(access_key: &str) -> Option<&str> {
    access_key.get(PREFIX.len()..access_key.len().checked_sub(RANDOM_CHARS)?).filter(|tag| !tag.is_empty())
}

#[cfg(test)]
mod tests {
    use super::*;
    use proptest::prelude::*;

    fn mint(secret: &str) -> Mint {
        Mint::new(Secret(secret.into()))
    }
    fn session() -> Session {
        Session {
            owner: SessionOwner::Key("ann".into()),
            ends_millis: 7,
            policy: Some(Value::Bool(true)),
            binding: None,
        }
    }

    #[test]
    fn a_token_opens_for_its_key_and_its_store_alone() {
        let token = mint("a").token("ISTS1", &session());
        assert_eq!(mint("a").open("ISTS1", &token), Some(session()));
        assert_eq!(mint("a").open("ISTS2", &token), None);
        assert_eq!(mint("b").open("ISTS1", &token), None);
        assert_ne!(mint("a").secret_key("ISTS1"), mint("a").secret_key("ISTS2"));
        assert_ne!(mint("a").secret_key("ISTS1"), mint("b").secret_key("ISTS1"));
    }

    proptest! {
        #[test]
        fn no_other_text_opens(text in ".{0,200}", at in any::<prop::sample::Index>(), to in "[A-Za-z0-9_.-]") {
            prop_assert_eq!(mint("a").open("ISTS1", &text), None);
            let mut token = mint("a").token("ISTS1", &session());
            let at = at.index(token.len());
            // The last character of 32 bytes in base 64 has bits that mean nothing; decoding refuses others there.
            if token[at..=at] != to {
                token.replace_range(at..=at, &to);
                prop_assert_eq!(mint("a").open("ISTS1", &token), None);
            }
        }
    }
}
