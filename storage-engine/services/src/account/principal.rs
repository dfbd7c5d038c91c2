//! Looks up the current permissions of the user behind work that continues after its request. Pure.
//!
//! An open connection depends on the [`Credentials`] that opened it. A scheduled job depends on the [`Principal`] that
//! set it up, so it survives key rotation and the end of a session.
use super::managed::Secret;
use super::roster::Roster;
use super::session::SessionOwner;
use serde::{Deserialize, Serialize};
use std::sync::Arc;
use storage_core::access::User;
use storage_model::version::Hlc;

/// The credentials that signed a request.
#[derive(Clone)]
pub struct Credentials {
    access_key: String,
    token: Option<String>,
    /// [`Roster::key_identity`] at the time of the request. A session token carries its own.
    key_identity: Option<Secret>,
}

/// A user or web identity, independent of any access key or session. It is stored on the drives, so never rename a field.
#[derive(Clone, Debug, PartialEq, Serialize, Deserialize)]
#[serde(rename_all = "snake_case")]
pub enum Principal {
    User(String),
    Web { issuer: String, subject: String, claimed: Vec<String> },
}

impl Roster {
    /// Returns the access key of valid credentials or, for a session, the key that began it.
    pub(super) fn signing_key(&self, credentials: &Credentials, now_millis: u64) -> Option<String> {
        self.holder(credentials, now_millis).map(|_| match self.session_owner(credentials) {
            Some(SessionOwner::Key(access_key)) => access_key,
            _ => credentials.access_key.clone(),
        })
    }

    fn session_owner(&self, Credentials { access_key, token, .. }: &Credentials) -> Option<SessionOwner> {
        Some(self.shared_mints.open(self.mint.as_ref()?, access_key, token.as_deref()?)?.owner)
    }

    /// Captures the credentials of a request whose signature was verified.
    pub fn credentials(&self, access_key: &str, token: Option<&str>) -> Credentials {
        let key_identity = self.key_identity(access_key);
        Credentials { access_key: access_key.to_owned(), token: token.map(str::to_owned), key_identity }
    }

    /// Returns the user behind the credentials, with current permissions, or `None` if the credentials are no longer valid.
    pub fn holder(&self, credentials: &Credentials, now_millis: u64) -> Option<Arc<User>> {
        let Credentials { access_key, token, key_identity } = credentials;
        let user = self.signer(access_key, token.as_deref(), now_millis).ok()?;
        (self.key_identity(access_key) == *key_identity).then_some(user)
    }

    /// Returns the user or web identity that the credentials belong to, or `None` if they are not valid.
    pub fn principal(&self, credentials: &Credentials, now_millis: u64) -> Option<Principal> {
        let user = self.holder(credentials, now_millis)?;
        Some(match self.session_owner(credentials) {
            Some(SessionOwner::Web { issuer, subject, claimed, .. }) => Principal::Web { issuer, subject, claimed },
            Some(SessionOwner::Key(_)) | None => Principal::User(user.name.clone()),
        })
    }

    /// Returns the user that `principal` refers to, with current permissions. `stored` is when the principal was recorded.
    /// Returns `None` if the user is disabled or was removed, even if a new user now has the same name.
    pub fn user_of(&self, principal: &Principal, stored: Hlc) -> Option<Arc<User>> {
        match principal {
            Principal::User(name) if self.is_disabled(name) || self.recreated.meant_earlier_user(name, stored) => None,
            Principal::User(name) => self.users.by_name(name).cloned(),
            Principal::Web { issuer, subject, claimed } => self.web_user(issuer, subject, claimed).map(Arc::new),
        }
    }
}

impl std::fmt::Display for Principal {
    fn fmt(&self, f: &mut std::fmt::Formatter<'_>) -> std::fmt::Result {
        match self {
            Principal::User(name) => write!(f, "{name:?}"),
            Principal::Web { issuer, subject, .. } => write!(f, "{:?}", format!("{issuer}:{subject}")),
        }
    }
}
