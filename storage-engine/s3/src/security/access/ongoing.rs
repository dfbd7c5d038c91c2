//! Authorizes work that continues after its request: event listeners and inventories.
//!
//! Such work is authorized again each time it acts, with the present accounts and bucket policies and with the
//! [`RequestContext`] of the request that started it.
use super::{Signed, minio, sender};
use crate::handler::S3Handler;
use crate::security::auth::SessionToken;
use crate::text::date;
use s3s::{S3Request, S3Result, s3_error};
use serde::{Deserialize, Serialize};
use std::collections::BTreeMap;
use storage_core::access::{self, AccessRequest, User};
use storage_model::version::Version;
use storage_object::Error;
use storage_services::account::Credentials;

/// Condition keys that restrict a listing but not a listener, which reports every key below its prefix.
const LISTING_ONLY: [&str; 2] = ["s3:delimiter", "s3:max-keys"];

/// The IAM condition keys of a request with their values, such as its source address.
#[derive(Clone, Debug, Default, PartialEq, Serialize, Deserialize)]
#[serde(transparent)]
pub struct RequestContext(BTreeMap<String, Vec<String>>);

/// The credentials of an authorized request (`None` if it is anonymous), and its context.
///
/// # Errors
/// 403 if the request has a user but its credentials are unknown.
pub fn capture<T>(handler: &S3Handler, request: &S3Request<T>) -> S3Result<(Option<Credentials>, RequestContext)> {
    let sender = sender(&request.extensions)?;
    let access_key = request.credentials.as_ref().map(|credentials| &credentials.access_key);
    let access_key = access_key.or_else(|| request.extensions.get::<Signed>().map(|signed| &signed.access_key));
    if access_key.is_none() && sender.user.is_some() {
        return Err(s3_error!(AccessDenied, "Access Denied"));
    }
    let token = request.extensions.get::<SessionToken>().map(|token| token.0.as_str());
    let credentials = access_key.map(|access_key| handler.accounts.now().credentials(access_key, token));
    let mut facts = (*sender.facts).clone();
    facts.retain(|key, _| !LISTING_ONLY.contains(&key.as_str()));
    Ok((credentials, RequestContext(facts)))
}

impl RequestContext {
    /// Returns the total size of the condition keys and their values, in bytes.
    pub fn bytes(&self) -> usize {
        self.0.iter().map(|(key, values)| key.len() + values.iter().map(String::len).sum::<usize>()).sum()
    }

    /// Whether `user` may now perform `action` on a bucket, or on a key in it.
    ///
    /// # Errors
    /// [`Error::NoSuchBucket`], [`Error::Unavailable`].
    pub async fn allows(
        &self,
        handler: &S3Handler,
        user: Option<&User>,
        action: &str,
        (bucket, key): (&str, Option<&str>),
    ) -> Result<bool, Error> {
        let rules = handler.book.of(&handler.objects, bucket).await?;
        let facts = self.current_facts(handler);
        let request = AccessRequest { user, action, resource: access::resource(bucket, key), facts: &facts };
        Ok(rules.terms(user, None).is_ok_and(|terms| access::decide(&request, terms).is_allowed()))
    }

    /// Whether `user` is known to be allowed to read this object now.
    pub async fn may_read(&self, handler: &S3Handler, user: Option<&User>, bucket: &str, version: &Version) -> bool {
        let Ok(rules) = handler.book.of(&handler.objects, bucket).await else { return false };
        minio::may_read(user, self.current_facts(handler), &rules, "s3:GetObject", bucket, version)
    }

    fn current_facts(&self, handler: &S3Handler) -> BTreeMap<String, Vec<String>> {
        let (mut facts, now) = (self.0.clone(), date(handler.objects.now_millis()));
        facts.insert("aws:currenttime".into(), vec![now.to_string()]);
        facts.insert("aws:epochtime".into(), vec![now.as_second().to_string()]);
        facts
    }
}
