//! Issues temporary credentials to users and web identities, and resolves the credentials of a request to a user.
use super::entry::Id;
use super::issuer::{self, Subject, TokenError};
use super::managed::Secret;
use super::roster::Roster;
use super::session::{PREFIX, Session, SessionOwner};
use super::{Accounts, Transaction, entropy};
use crate::config::WebIdentity;
use serde_json::Value;
use std::sync::Arc;
use storage_core::access::{NamedPolicy, Owner, Policy, User};
use storage_object::Error;

/// The temporary credentials of an STS session.
#[derive(Clone, Debug)]
pub struct SessionKeys {
    pub access_key: String,
    pub secret_key: Secret,
    pub token: String,
    pub ends_millis: u64,
}

/// The reason why temporary credentials were not issued.
#[derive(Debug, thiserror::Error)]
pub enum AssumeError {
    /// The session policy is invalid or unsupported.
    #[error("invalid session policy: {0}")]
    Policy(String),
    #[error(transparent)]
    Token(#[from] TokenError),
    #[error("{0}")]
    Denied(String),
    #[error(transparent)]
    Store(#[from] Error),
}

/// The reason why the credentials of a request do not identify an active user.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum SignerError {
    /// The access key does not exist or has expired.
    Unknown,
    /// The session token is missing, or was issued for another access key.
    Token,
    /// The temporary credentials have expired.
    Expired,
    /// The user or web identity that the session was issued to may no longer sign requests.
    Ended,
}

impl Accounts {
    /// Issues temporary credentials to the user with this access key (AssumeRole). A session policy can restrict them
    /// further. They expire no later than the access key.
    ///
    /// # Errors
    /// [`AssumeError`].
    pub async fn begin_session(
        &self,
        access_key: &str,
        seconds: u64,
        policy: Option<Value>,
    ) -> Result<SessionKeys, AssumeError> {
        let (now, now_millis) = (self.now(), self.objects.now_millis());
        if access_key.starts_with(PREFIX) && now.secret_of_key(access_key, now_millis).is_none() {
            return Err(AssumeError::Denied(
                "temporary credentials cannot call AssumeRole; sign with the user's access key".into(),
            ));
        }
        if now.users.by_key(access_key).is_some_and(|user| user.session.is_some()) {
            return Err(AssumeError::Denied("an access key with its own policy cannot call AssumeRole".into()));
        }
        let ends_millis = now.ends(access_key).unwrap_or(u64::MAX).min(now_millis.saturating_add(seconds * 1000));
        self.begin(SessionOwner::Key(access_key.to_owned()), ends_millis, policy).await
    }

    /// Issues temporary credentials to the subject of a web identity token (AssumeRoleWithWebIdentity).
    ///
    /// # Errors
    /// [`AssumeError`].
    pub async fn begin_web_session(
        &self,
        token: &str,
        seconds: u64,
        policy: Option<Value>,
    ) -> Result<(SessionKeys, WebIdentity, Subject), AssumeError> {
        let issuers = self.parts.lock().declared.web_identities.clone();
        let (token, issuer) = issuer::read(token, &issuers)?;
        let now_millis = self.objects.now_millis();
        let mut subject = self.issuer_keys.verify(issuer, &token, self.read_url.get(), now_millis).await?;
        // A claim of groups or roles also lists those that mean nothing to this store.
        let roster = self.now();
        let is_policy = |name: &String| roster.users.policies(std::slice::from_ref(name)).is_some();
        let unknown: Vec<String> = subject.claimed.extract_if(.., |name| !is_policy(name)).collect();
        let user = roster.web_user(&issuer.name, &subject.name, &subject.claimed);
        // Only the claims that policies read go into the session token, because every request carries it.
        let in_session = user.clone().and_then(|user| with_session_policy(user, policy.clone()));
        let needed = in_session.iter().flat_map(|user| user.needed_claims());
        let claims = needed.map(|key| (key.to_owned(), subject.claim(key))).collect();
        let claimed = subject.claimed.clone();
        let owner = SessionOwner::Web { issuer: issuer.name.clone(), subject: subject.name.clone(), claimed, claims };
        if user.is_none() {
            let mut why = format!("no policy is assigned to subject {:?} of issuer {}", subject.name, issuer.name);
            if !unknown.is_empty() {
                why += &format!(": the token claims the policies {unknown:?}, which do not exist");
            }
            return Err(AssumeError::Denied(why));
        }
        let keys = self.begin(owner, now_millis.saturating_add(seconds * 1000), policy).await?;
        Ok((keys, issuer.clone(), subject))
    }

    async fn begin(
        &self,
        owner: SessionOwner,
        ends_millis: u64,
        policy: Option<Value>,
    ) -> Result<SessionKeys, AssumeError> {
        if let Some(policy) = &policy {
            Policy::parse(policy, Owner::Users).map_err(AssumeError::Policy)?;
        }
        let source = self.now().source_of(&owner);
        let source = source.ok_or_else(|| AssumeError::Denied("the access key or issuer has been removed".into()))?;
        if self.now().mint.is_none() {
            let add_secret = |steps: &mut Transaction<'_>| {
                let secret = Secret(entropy::secret_key());
                steps.draft.edit([Id::COMMON].into(), |common| _ = common.session_secret.get_or_insert(secret));
                Ok::<(), Error>(())
            };
            self.transact(add_secret).await?;
        }
        let now = self.now();
        let own = now.mint.as_ref().ok_or_else(|| {
            Error::Unavailable("the store's session secret is not loaded yet; retry the request".into())
        })?;
        let tag = now.shared_mints.own_tag.as_deref();
        let access_key = entropy::access_key(&format!("{PREFIX}{}", tag.unwrap_or_default()));
        let mint = now.shared_mints.mint(own, &access_key);
        let binding = Some(mint.binding(&access_key, &source));
        let token = mint.token(&access_key, &Session { owner, ends_millis, policy, binding });
        let token = if tag.is_some() { own.countersign(&access_key, &token) } else { token };
        Ok(SessionKeys { secret_key: Secret(mint.secret_key(&access_key)), access_key, token, ends_millis })
    }
}

impl Roster {
    /// Returns the user that a request's access key and session token belong to.
    ///
    /// # Errors
    /// [`SignerError`] if the credentials do not belong to an active user.
    pub fn signer(&self, access_key: &str, token: Option<&str>, now_millis: u64) -> Result<Arc<User>, SignerError> {
        if let Some(user) = self.users.by_key(access_key) {
            return match (token, self.secret_of_key(access_key, now_millis)) {
                (Some(_), _) => Err(SignerError::Token),
                (None, Some(_)) => Ok(user.clone()),
                (None, None) => Err(SignerError::Unknown),
            };
        }
        let own = self.mint.as_ref().filter(|_| access_key.starts_with(PREFIX)).ok_or(SignerError::Unknown)?;
        let session =
            token.and_then(|token| self.shared_mints.open(own, access_key, token)).ok_or(SignerError::Token)?;
        let mint = self.shared_mints.mint(own, access_key);
        if now_millis >= session.ends_millis {
            return Err(SignerError::Expired);
        }
        if session.binding.is_some()
            && session.binding != self.source_of(&session.owner).map(|source| mint.binding(access_key, &source))
        {
            return Err(SignerError::Ended);
        }
        let owner = match &session.owner {
            SessionOwner::Key(key) => self.users.by_key(key).filter(|_| self.secret_of_key(key, now_millis).is_some()),
            SessionOwner::Web { issuer, subject, claimed, claims } => {
                // This site's configuration decides whether a token may choose its policies.
                let reads_claim = |known: &WebIdentity| known.name == *issuer && known.policies_claim.is_some();
                if !claimed.is_empty()
                    && self.shared_mints.is_foreign(access_key)
                    && !self.web_identities.iter().any(reads_claim)
                {
                    return Err(SignerError::Ended);
                }
                return self
                    .web_user(issuer, subject, claimed)
                    .and_then(|user| with_session_policy(User { claims: claims.clone(), ..user }, session.policy))
                    // A policy that has begun to read another claim may deny by it, so the client must log in again.
                    .filter(|user| user.needed_claims().all(|key| claims.contains_key(key)))
                    .ok_or(SignerError::Ended);
            }
        };
        // A session without a binding was issued by an earlier release, and therefore before any recorded reuse of a name.
        let is_same_user =
            |user: &&Arc<User>| session.binding.is_some() || !self.recreated.since.contains_key(&user.name);
        let owner = owner.filter(is_same_user).ok_or(SignerError::Ended)?;
        match session.policy {
            None => Ok(owner.clone()),
            // The key was restricted after the session began, and the session policy must not replace that.
            Some(_) if owner.session.is_some() => Err(SignerError::Ended),
            policy => with_session_policy((**owner).clone(), policy).ok_or(SignerError::Ended),
        }
    }

    /// Identifies the key or the issuer behind a session, whose name alone could be reused.
    fn source_of(&self, owner: &SessionOwner) -> Option<Secret> {
        match owner {
            SessionOwner::Key(access_key) => self.key_identity(access_key),
            SessionOwner::Web { issuer, .. } => {
                self.web_identities.iter().find(|known| known.name == *issuer).map(|known| Secret(known.issuer.clone()))
            }
        }
    }

    /// Builds the user for a web identity subject, with its configured, bound and claimed policies. Returns
    /// `None` if the issuer or one of the policies no longer exists, or if the subject has no policy.
    pub fn web_user(&self, issuer: &str, subject: &str, claimed: &[String]) -> Option<User> {
        let issuer = self.web_identities.iter().find(|known| known.name == issuer)?;
        let mut policies: Vec<String> = claimed.to_vec();
        policies.extend(issuer.policies_of(subject).cloned());
        // Names of users have no colon before a slash, so nobody can take theirs.
        let name = format!("{}:{subject}", issuer.name);
        policies.extend(self.users.bound_policies(&name));
        let policies = self.users.policies(&policies)?;
        (!policies.is_empty()).then(|| User { name, policies, ..User::default() })
    }
}

/// Restricts `user` by a session policy. Returns `None` if the policy is no longer valid.
fn with_session_policy(mut user: User, policy: Option<Value>) -> Option<Arc<User>> {
    if let Some(document) = policy {
        let policy = Policy::parse(&document, Owner::Users).ok()?;
        let policy = Arc::new(NamedPolicy { name: "the policy of the session".into(), policy });
        if user.is_unrestricted {
            // An unrestricted user may do only what the session policy allows, so that becomes the user's only policy.
            (user.is_unrestricted, user.policies) = (false, vec![policy.clone()]);
        }
        user.session = Some(policy);
    }
    Some(Arc::new(user))
}

#[cfg(test)]
mod tests;
