//! [`Caller`]: the sender of an admin request, and what the policies allow.
use super::facts::{facts, tag_fact};
use super::{Authorizer, Connection, Signed};
use crate::security::auth::{self, RequestLabels, SessionToken};
use crate::text::date;
use bytes::Bytes;
use futures::stream::BoxStream;
use hyper::HeaderMap;
use parking_lot::Mutex;
use s3s::{Body, S3Request, S3Result, s3_error};
use schemars::JsonSchema;
use serde::{Deserialize, Serialize};
use std::collections::{BTreeMap, BTreeSet};
use std::sync::Arc;
use storage_core::access::{self, AccessRequest, AccessSettings, User, action};
use storage_object::Error;
use storage_services::account::{Credentials, Secret};

type Facts = BTreeMap<String, Vec<String>>;

/// The user who signed an admin request.
pub struct Caller {
    pub user: Arc<User>,
    pub access_key: String,
    /// The key that signed the request. MinIO's clients also encrypt with it.
    pub secret_key: Secret,
    pub credentials: Credentials,
    facts: Facts,
    labels: RequestLabels,
    authorizer: Authorizer,
    /// The stream that replaces the body of a successful response, if the route has set one.
    pub(crate) stream: Arc<Mutex<Option<BoxStream<'static, Bytes>>>>,
}

/// An action on a resource, to be evaluated without performing it.
#[derive(Clone, Debug, Default, Serialize, Deserialize, JsonSchema)]
#[serde(deny_unknown_fields)]
pub struct AccessQuestion {
    /// One action, such as `s3:GetObject` or `admin:CreateUser`.
    pub action: String,
    /// A bucket, or `bucket/key`. Empty for admin actions.
    #[serde(default)]
    pub resource: String,
    /// The values of condition keys, such as `aws:SourceIp`.
    #[serde(default)]
    pub conditions: BTreeMap<String, String>,
}

/// The answer to an [`AccessQuestion`].
#[derive(Clone, Debug, Serialize, Deserialize, JsonSchema)]
pub struct Decision {
    pub allowed: bool,
    /// The statement, ownership or grant that decided.
    pub why: String,
}

impl Caller {
    pub(crate) fn of(request: &S3Request<Body>, authorizer: Authorizer) -> S3Result<Caller> {
        let keys = request.credentials.as_ref().ok_or_else(|| s3_error!(AccessDenied, "Access Denied"))?;
        let now_millis = authorizer.objects.now_millis();
        let token = request.extensions.get::<SessionToken>();
        let user = auth::signer(&authorizer.accounts, &keys.access_key, token, now_millis)?;
        let labels = request.extensions.get::<RequestLabels>().cloned().unwrap_or_default();
        _ = labels.user.set(user.name.clone());
        let signed = Signed::of(&keys.access_key, &request.uri);
        let connection = request.extensions.get::<Connection>().copied();
        let none = BTreeMap::new();
        let facts = facts(&request.headers, &none, &none, connection, Some((&user, &signed)), now_millis);
        let secret_key = Secret(keys.secret_key.expose().to_owned());
        let credentials = authorizer.accounts.now().credentials(&keys.access_key, token.map(|it| it.0.as_str()));
        let (access_key, stream) = (keys.access_key.clone(), Arc::default());
        Ok(Caller { user, access_key, secret_key, credentials, facts, labels, authorizer, stream })
    }

    /// Names the operation in metrics and the audit log. Only the first name counts.
    pub fn name_operation(&self, operation: &'static str) {
        _ = self.labels.name.set(operation.to_owned());
    }

    /// Records in the audit log what the request is about, such as a user. It must not contain a secret.
    pub fn name_target(&self, target: String) {
        _ = self.labels.target.set(target);
    }

    /// Whether the caller has an admin action. Nothing is recorded.
    pub fn may(&self, action: &str) -> bool {
        decide_admin(Some(&self.user), &self.facts, action).allowed
    }

    /// Returns a check of whether the caller's credentials still have an admin action, for a response that does not end.
    pub(crate) fn still_may(&self, action: &'static str) -> impl Fn() -> bool + Send + use<> {
        let (authorizer, credentials, facts) = (self.authorizer.clone(), self.credentials.clone(), self.facts.clone());
        move || {
            let now_millis = authorizer.objects.now_millis();
            let (mut facts, now) = (facts.clone(), date(now_millis));
            facts.insert("aws:currenttime".into(), vec![now.to_string()]);
            facts.insert("aws:epochtime".into(), vec![now.as_second().to_string()]);
            let user = authorizer.accounts.now().holder(&credentials, now_millis);
            user.is_some_and(|user| decide_admin(Some(&user), &facts, action).allowed)
        }
    }

    /// Requires all of these admin actions, and records the decision in the audit log. Call it once per request.
    ///
    /// # Errors
    /// A message that names the first missing action. An empty list is denied too.
    pub fn require(&self, actions: &[&str]) -> Result<(), String> {
        let mut result = Err("Access denied.".to_owned());
        for action in actions {
            let Decision { allowed, why } = decide_admin(Some(&self.user), &self.facts, action);
            if !allowed {
                result = Err(format!("Access denied: {} may not do {action}: {why}.", self.user.name));
                break;
            }
            result = Ok(why);
        }
        let (Ok(verdict) | Err(verdict)) = &result;
        _ = self.labels.verdict.set(verdict.clone());
        result.map(drop)
    }

    /// Evaluates a question for the caller, on the caller's connection.
    ///
    /// # Errors
    /// [`Error::Invalid`] for an unknown action or condition key, and any error of reading the bucket or object.
    pub async fn check_own(&self, question: &AccessQuestion) -> Result<Decision, Error> {
        self.check(Some(&self.user), self.facts.clone(), question).await
    }

    /// Evaluates a question for another user, or for anonymous requests.
    ///
    /// # Errors
    /// As [`check_own`](Self::check_own).
    pub async fn check_other(&self, user: Option<&User>, question: &AccessQuestion) -> Result<Decision, Error> {
        let (signed, none) = (Signed::of("", &hyper::Uri::default()), BTreeMap::new());
        let now_millis = self.authorizer.objects.now_millis();
        let facts = facts(&HeaderMap::new(), &none, &none, None, user.map(|user| (user, &signed)), now_millis);
        self.check(user, facts, question).await
    }

    async fn check(&self, user: Option<&User>, mut facts: Facts, question: &AccessQuestion) -> Result<Decision, Error> {
        for (key, value) in &question.conditions {
            if !access::is_condition_key(&key.to_lowercase()) {
                return Err(Error::Invalid(format!("unknown condition key {key:?}")));
            }
            facts.insert(key.to_lowercase(), vec![value.clone()]);
        }
        if let Some(action) = action::ADMIN.iter().find(|name| name.eq_ignore_ascii_case(&question.action)) {
            return Ok(decide_admin(user, &facts, action));
        }
        let [name] = action::named(&question.action)[..] else {
            let action = &question.action;
            let why = format!("invalid action {action:?}: expected one action, such as s3:GetObject");
            return Err(Error::Invalid(why));
        };
        let action = format!("s3:{name}");
        let path = question.resource.strip_prefix(access::BUCKET_ARN).unwrap_or(&question.resource);
        let (bucket, key) = path.split_once('/').map_or((path, None), |(bucket, key)| (bucket, Some(key)));
        let resource = access::resource(bucket, key);
        if bucket.is_empty() || name == "CreateBucket" {
            return Ok(decide(
                &AccessRequest { user, action: &action, resource, facts: &facts },
                AccessSettings::default(),
            ));
        }
        let objects = &self.authorizer.objects;
        let rules = self.authorizer.book.of(objects, bucket).await?;
        let mut acl = None;
        if let Some(key) = key.filter(|key| !key.is_empty() && action::is_of_object(&action)) {
            match objects.reader.open(bucket, key, None).await {
                Ok(opened) => {
                    let tags = opened.version().tags.iter().flat_map(|tags| &tags.set);
                    facts.extend(tags.map(|(key, value)| tag_fact(access::EXISTING_TAG, key, value)));
                    acl = Some(rules.acl_of(opened.version()));
                }
                Err(Error::NoSuchKey | Error::NoSuchVersion | Error::DeleteMarker { .. }) => {}
                Err(error) => return Err(error),
            }
        }
        Ok(match rules.terms(user, acl.as_deref()) {
            Ok(terms) => decide(&AccessRequest { user, action: &action, resource, facts: &facts }, terms),
            Err(error) => Decision { allowed: false, why: error.message().unwrap_or_default().to_owned() },
        })
    }

    /// Declares that the request concerns only this bucket, so that statements with a condition on it apply.
    pub fn confine_to(&mut self, bucket: &str) {
        self.facts.insert(access::ADMIN_BUCKET.to_owned(), vec![bucket.to_owned()]);
    }

    /// Whether a statement explicitly denies an admin action. Nothing is recorded.
    pub fn is_denied(&self, action: &str) -> bool {
        let resource = access::resource("", None);
        let request = AccessRequest { user: Some(&self.user), action, resource, facts: &self.facts };
        matches!(access::decide(&request, AccessSettings::default()), access::Verdict::Denied { .. })
    }

    /// Records a decision that no policy made in the audit log, in the place of [`require`](Caller::require).
    pub fn record_verdict(&self, verdict: &str) {
        _ = self.labels.verdict.set(verdict.to_owned());
    }

    /// Evaluates a question by the caller's policies alone, for a bucket that does not exist.
    pub fn check_without_bucket(&self, question: &AccessQuestion) -> Decision {
        let AccessQuestion { action, resource, conditions } = question;
        let (mut facts, resource) = (self.facts.clone(), format!("{}{resource}", access::BUCKET_ARN));
        facts.extend(conditions.iter().map(|(key, value)| (key.to_lowercase(), vec![value.clone()])));
        decide(&AccessRequest { user: Some(&self.user), action, resource, facts: &facts }, AccessSettings::default())
    }

    /// Returns up to `limit` pairs of a bucket and a prefix that the caller's policies name. They may not be accessible.
    pub fn named_folders(&self, limit: usize) -> Vec<(String, String)> {
        let mut folders = BTreeSet::new();
        for named in self.user.session.iter().chain(&self.user.policies) {
            folders.extend(named.policy.folders(&self.facts, limit - folders.len()));
        }
        Vec::from_iter(folders)
    }
}

/// Evaluates a question about the history of a bucket, which may have been deleted, on the caller's connection.
///
/// # Errors
/// As [`check_own`](Caller::check_own).
pub async fn check_for_history(caller: &Caller, user: &User, question: &AccessQuestion) -> Result<Decision, Error> {
    let mut facts = caller.facts.clone();
    facts.extend(question.conditions.iter().map(|(key, value)| (key.to_lowercase(), vec![value.clone()])));
    match caller.check(Some(user), facts.clone(), question).await {
        Err(Error::NoSuchBucket(_)) => {
            let (action, resource) = (&question.action, question.resource.clone());
            Ok(decide(&AccessRequest { user: Some(user), action, resource, facts: &facts }, AccessSettings::default()))
        }
        decision => decision,
    }
}

fn decide_admin(user: Option<&User>, facts: &Facts, action: &str) -> Decision {
    decide(&AccessRequest { user, action, resource: access::resource("", None), facts }, AccessSettings::default())
}

fn decide(request: &AccessRequest<'_>, terms: AccessSettings<'_>) -> Decision {
    let verdict = access::decide(request, terms);
    Decision { allowed: verdict.is_allowed(), why: verdict.to_string() }
}
