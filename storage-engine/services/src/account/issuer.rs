//! Validates web identity tokens (JWTs) from external issuers, such as a Kubernetes API server or Keycloak.
//!
//! A token is valid if one of the issuer's published keys signed it and its issuer, audience and time claims match. Keys
//! are cached, and reloaded when they are old or a token names an unknown one. Reloads are at least [`PAUSE_MILLIS`] apart,
//! because anonymous clients can send any key ID.
//!
//! Source: RFC 7519; OpenID Connect Core 1.0, section 3.1.3.7.
use super::jwt::{KeySet, PublicKey, Token};
use crate::config::{KeyPlace, WebIdentity};
use anyhow::anyhow;
use futures::future::BoxFuture;
use serde_json::{Map, Value};
use std::collections::BTreeMap;
use std::sync::Arc;
use storage_core::redact::redact_url;
use storage_core::text_file;

/// The shortest time between two fetches of one issuer's signing keys.
const PAUSE_MILLIS: u64 = 30_000;
/// The age at which cached signing keys are fetched again, so that withdrawn keys stop being accepted.
const KEYS_AGE_MILLIS: u64 = 600_000;
/// How far the clocks of issuer and store may be apart.
const SKEW_SECONDS: f64 = 30.0;
/// A configured audience with this prefix matches the `azp` claim, in which Keycloak names the client of an access token.
const AUTHORIZED_PARTY: &str = "azp:";
/// A function that fetches an issuer's signing keys from a URL. The embedding process provides it, because the engine has no
/// HTTP client.
pub type ReadUrl = Arc<dyn Fn(KeyPlace) -> BoxFuture<'static, Result<Vec<u8>, String>> + Send + Sync>;

/// The reason why a web identity token was rejected.
#[derive(Clone, Debug, PartialEq, Eq, thiserror::Error)]
pub enum TokenError {
    #[error("{0}")]
    Invalid(String),
    #[error("the web identity token has expired")]
    Expired,
    /// The issuer's signing keys cannot be fetched at the moment.
    #[error("{0}")]
    Away(String),
}

/// The subject of a verified web identity token.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct Subject {
    pub name: String,
    pub audience: String,
    /// The policy names in the token's policies claim, whose name is set by `policies_claim`.
    pub claimed: Vec<String>,
    claims: Map<String, Value>,
}

impl Subject {
    /// Returns the values of a condition key such as `jwt:email`. Only strings and lists of strings count.
    pub(super) fn claim(&self, key: &str) -> Vec<String> {
        match key.strip_prefix(storage_core::access::CLAIM).and_then(|name| self.claims.get(name)) {
            Some(Value::String(text)) if !text.is_empty() => vec![text.clone()],
            other => claim_values(other),
        }
    }
}

/// The cached signing keys of all web identity issuers.
#[derive(Default)]
pub struct IssuerKeys(tokio::sync::Mutex<BTreeMap<String, KnownKeys>>);

struct KnownKeys {
    place: KeyPlace,
    /// The earliest time at which the issuer's keys may be fetched again, in Unix milliseconds.
    next_millis: u64,
    read_millis: u64,
    keys: Vec<PublicKey>,
    /// Why the last fetch of the issuer's keys failed.
    error: Option<String>,
}

/// Parses a token and finds the configured issuer that its `iss` claim names. Nothing is verified yet.
///
/// # Errors
/// [`TokenError::Invalid`] if the text is not a JWT or the issuer is unknown.
pub fn read<'a, 'b>(text: &'a str, known: &'b [WebIdentity]) -> Result<(Token<'a>, &'b WebIdentity), TokenError> {
    let token =
        Token::parse(text).ok_or_else(|| TokenError::Invalid("invalid web identity token: expected a JWT".into()))?;
    let named = token.claims.get("iss").and_then(Value::as_str).unwrap_or_default();
    match known.iter().find(|known| known.issuer == named) {
        Some(issuer) => Ok((token, issuer)),
        None => Err(TokenError::Invalid(format!(
            "the web identity token has the unknown issuer {named:?}; add it to web_identities"
        ))),
    }
}

impl IssuerKeys {
    /// Verifies the signature and claims of a token from this issuer, and returns its subject.
    ///
    /// # Errors
    /// [`TokenError`].
    pub async fn verify(
        &self,
        issuer: &WebIdentity,
        token: &Token<'_>,
        read_url: Option<&ReadUrl>,
        now_millis: u64,
    ) -> Result<Subject, TokenError> {
        let keys = self.keys(issuer, token.key_id(), read_url, now_millis).await?;
        match keys.iter().any(|key| token.is_signed_by(key)) {
            true => validate_claims(issuer, &token.claims, now_millis),
            false => Err(TokenError::Invalid(format!(
                "the signature of the web identity token matches no key of issuer {}",
                issuer.name
            ))),
        }
    }

    /// The keys that may have signed a token: the one with its id, or all if it names none.
    async fn keys(
        &self,
        issuer: &WebIdentity,
        id: Option<&str>,
        read_url: Option<&ReadUrl>,
        now_millis: u64,
    ) -> Result<Vec<PublicKey>, TokenError> {
        let mut all = self.0.lock().await;
        let known = all.entry(issuer.name.clone()).or_insert_with(|| KnownKeys::none(&issuer.keys));
        if known.place != issuer.keys {
            *known = KnownKeys::none(&issuer.keys);
        }
        let is_old = now_millis >= known.read_millis.saturating_add(KEYS_AGE_MILLIS);
        if (is_old || known.matching(id).is_empty()) && now_millis >= known.next_millis {
            known.next_millis = now_millis.saturating_add(PAUSE_MILLIS);
            match read_keys(&issuer.keys, read_url).await {
                Ok(keys) => (known.keys, known.read_millis, known.error) = (keys, now_millis, None),
                Err(error) => {
                    let why = error.to_string();
                    tracing::warn!(
                        issuer = issuer.name,
                        error = why,
                        "Cannot read the signing keys of a web identity issuer."
                    );
                    known.error = Some(why);
                }
            }
        }
        match (known.matching(id), &known.error) {
            (found, Some(why)) if found.is_empty() => {
                Err(TokenError::Away(format!("cannot read the signing keys of issuer {}: {why}", issuer.name)))
            }
            (found, _) => Ok(found),
        }
    }
}

impl KnownKeys {
    fn none(place: &KeyPlace) -> KnownKeys {
        KnownKeys { place: place.clone(), next_millis: 0, read_millis: 0, keys: Vec::new(), error: None }
    }

    fn matching(&self, id: Option<&str>) -> Vec<PublicKey> {
        let is_meant = |key: &&PublicKey| id.is_none() || key.kid.as_deref() == id;
        self.keys.iter().filter(is_meant).cloned().collect()
    }
}

async fn read_keys(place: &KeyPlace, read_url: Option<&ReadUrl>) -> anyhow::Result<Vec<PublicKey>> {
    let bytes = match (place, read_url) {
        (KeyPlace::File(file), _) => {
            text_file::read_async(file).await.map_err(|error| anyhow!("{}: {error}", file.display()))?.into_bytes()
        }
        (KeyPlace::Url { .. }, Some(read)) => read(place.clone()).await.map_err(anyhow::Error::msg)?,
        (KeyPlace::Url { url, .. }, None) => {
            return Err(anyhow!("{}: this process has no HTTP client; put the keys in a file", redact_url(url)));
        }
    };
    let set: KeySet = serde_json::from_slice(&bytes).map_err(|error| anyhow!("invalid key set (JWKS): {error}"))?;
    Ok(set.keys)
}

/// Validates the claims of a token whose signature has been verified, and returns its subject.
fn validate_claims(issuer: &WebIdentity, claims: &Map<String, Value>, now_millis: u64) -> Result<Subject, TokenError> {
    let audiences = claim_values(claims.get("aud"));
    let client = claims.get("azp").and_then(Value::as_str).map(|client| format!("{AUTHORIZED_PARTY}{client}"));
    let matches = |name: &&String| audiences.contains(name) || client.as_ref() == Some(name);
    let audience = issuer.audiences.iter().find(matches).ok_or_else(|| {
        let expected = issuer.audiences.join(" or ");
        let found: Vec<&String> = audiences.iter().chain(&client).collect();
        TokenError::Invalid(format!("the web identity token has the audiences {found:?}; the store expects {expected}"))
    })?;
    let seconds = |name: &str| claims.get(name).and_then(Value::as_f64);
    let now = now_millis as f64 / 1000.0;
    if seconds("exp").is_none_or(|end| now >= end + SKEW_SECONDS) {
        return Err(TokenError::Expired);
    }
    if seconds("nbf").is_some_and(|start| now + SKEW_SECONDS < start) {
        return Err(TokenError::Invalid("the web identity token is not valid yet".into()));
    }
    let name = claims.get("sub").and_then(Value::as_str).filter(|name| !name.is_empty());
    let name = name.ok_or_else(|| TokenError::Invalid("the web identity token has no sub claim".into()))?.to_owned();
    let claimed =
        issuer.policies_claim.as_ref().map(|claim| claim_values(find_claim(claims, claim))).unwrap_or_default();
    Ok(Subject { name, audience: audience.clone(), claimed, claims: claims.clone() })
}

/// Finds a claim by its name, or by a path such as `realm_access.roles`.
fn find_claim<'a>(claims: &'a Map<String, Value>, name: &str) -> Option<&'a Value> {
    claims.get(name).or_else(|| {
        let mut path = name.split('.');
        let first = claims.get(path.next()?)?;
        path.try_fold(first, |value, field| value.get(field))
    })
}

/// Returns the strings in a claim, which is either a list or one comma-separated string.
fn claim_values(claim: Option<&Value>) -> Vec<String> {
    let split = |text: &str| text.split(',').map(|part| part.trim().to_owned()).collect::<Vec<_>>();
    let all: Vec<String> = match claim {
        Some(Value::String(text)) => split(text),
        Some(Value::Array(list)) => list.iter().filter_map(Value::as_str).map(str::to_owned).collect(),
        _ => Vec::new(),
    };
    all.into_iter().filter(|text| !text.is_empty()).collect()
}
