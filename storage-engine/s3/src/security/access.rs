//! Authorization of S3 requests: which actions a request needs, and whether its sender may perform them.
//!
//! s3s calls [`Authorizer`] once it knows the operation and the signer. By then every option of the request is a header (`detour.rs`,
//! `html_form.rs`). An operation that needs further decisions, such as one per key to delete, asks the [`Sender`] that is left in the
//! request's extensions.
pub mod caller;
mod facts;
mod migrating;
pub mod minio;
pub mod needs;
pub mod ongoing;
mod options;
mod view;

use super::audit::{CopySource, describe_document};
use super::auth::{self, RequestLabels, SessionToken};
use super::rules::{BucketRules, HeldPolicy, KnownRules};
use crate::bucket::listen;
use crate::bucket::request_metrics::CountedRequest;
use crate::error;
use crate::forward::{Pinned, Route};
use crate::handler::version_id;
use crate::object::html_form::FormUpload;
use crate::remote_upload::{RemoteUpload, RemoteUploads};
use crate::request::document::xml_body;
use crate::request::supported;
use crate::server::budget::Account;
use crate::server::codec;
use crate::server::rates::{REFUSAL_DELAY, RateLimiter};
use crate::text::{has_parameter, query_pairs};
use facts::{facts, tag_fact};
use hyper::header::HeaderValue;
use hyper::http::Extensions;
use hyper::{Method, Uri};
use needs::{Need, Target, needs, source_of};
use options::WriteOptions;
pub use options::in_headers as write_options;
use s3s::access::{S3Access, S3AccessContext};
use s3s::{S3ErrorCode, S3Result, s3_error};
use std::borrow::Cow;
use std::collections::BTreeMap;
use std::net::IpAddr;
use std::sync::Arc;
use std::sync::atomic::Ordering;
use storage_core::access::{self, AccessRequest, AccessSettings, ListKind, Policy, User, Verdict, action};
use storage_model::version::VersionId;
use storage_object::{Bucket, Error, Fences, Objects, OpenedVersion};
use storage_services::account::Accounts;
use view::Viewed;

/// The owner that clients may still expect for a bucket without a recorded owner.
const FORMER_OWNER: &str = "isthmus";

/// The client connection that a request arrived on. It is stored in the request's extensions.
#[derive(Clone, Copy, Debug)]
pub struct Connection {
    pub client: IpAddr,
    pub is_encrypted: bool,
}

/// Who signed a request, and how. It is stored in the request's extensions for the inner `s3s` service, which runs rewritten
/// requests without verifying their signature again.
#[derive(Clone, Debug)]
pub struct Signed {
    access_key: String,
    /// The value of `s3:authType`.
    auth_type: &'static str,
    /// The value of `s3:signatureversion`.
    version: &'static str,
    /// The URL, if it was presigned with Signature Version 4.
    presigned: Option<Uri>,
}

impl Signed {
    /// Describes a request whose signature, in the headers or in the query of `uri`, has been verified.
    pub fn of(access_key: &str, uri: &Uri) -> Signed {
        let is_version_2 = has_parameter(uri, "Signature");
        let is_presigned = is_version_2 || has_parameter(uri, "X-Amz-Signature");
        let auth_type = if is_presigned { "REST-QUERY-STRING" } else { "REST-HEADER" };
        let presigned = (is_presigned && !is_version_2).then(|| uri.clone());
        Signed { auth_type, presigned, ..Signed::by_form(access_key, is_version_2) }
    }

    /// Returns when the URL was presigned, for `s3:signatureAge`.
    fn presigned_at(&self) -> Option<jiff::Timestamp> {
        let query = query_pairs(self.presigned.as_ref()?.query()?)?;
        query.iter().find(|(name, _)| name == "X-Amz-Date")?.1.parse().ok()
    }

    /// Describes a browser form upload whose signature has been verified.
    pub fn by_form(access_key: &str, is_version_2: bool) -> Signed {
        let version = if is_version_2 { "AWS" } else { "AWS4-HMAC-SHA256" };
        Signed { access_key: access_key.into(), auth_type: "POST", version, presigned: None }
    }
}

/// Authorizes each request against user policies, the bucket policy and ACLs.
#[derive(Clone)]
pub struct Authorizer {
    pub accounts: Arc<Accounts>,
    pub book: Arc<KnownRules>,
    pub objects: Objects,
    /// The first user of the store, who owns the buckets that have no recorded owner.
    pub first_user: Arc<str>,
    pub rates: Arc<RateLimiter>,
    pub remote_uploads: Arc<RemoteUploads>,
    /// Whether this authorizer belongs to the inner `s3s` service, where the signature is already verified and [`Signed`] is
    /// in the request's extensions.
    pub is_second: bool,
    /// Whether authorization decisions are recorded for the audit log.
    pub is_audited: bool,
}

/// The sender of a request and the values of its condition keys. It is stored in the request's extensions.
#[derive(Clone)]
pub struct Sender {
    user: Option<Arc<User>>,
    facts: Arc<BTreeMap<String, Vec<String>>>,
    /// The access settings of the request's bucket. `None` if the request names no bucket, or creates it.
    rules: Option<Arc<BucketRules>>,
    /// The versions whose tags or ACLs decided the request. Operations must use these, because a version written since
    /// then was not authorized.
    seen: Vec<SeenVersion>,
    /// Whether the request is allowed by bucket ownership or an ACL, and not by a policy.
    is_at_home: bool,
    /// Set if the request reads its bucket as it was at an earlier time.
    pub view: Option<Box<Viewed>>,
}

/// An object version whose tags or ACL were used to authorize a request.
#[derive(Clone)]
struct SeenVersion {
    bucket: String,
    key: String,
    id: Option<VersionId>,
    opened: OpenedVersion,
}

impl Sender {
    /// Checks that the sender may perform `action` on an object in the request's bucket.
    ///
    /// # Errors
    /// 403, naming the action.
    pub fn may(&self, action: &str, bucket: &str, key: &str) -> S3Result<()> {
        self.may_under(self.rules.as_deref(), action, bucket, key)
    }

    /// Checks that the sender may perform `action` on an object in a bucket with the access settings `rules`.
    ///
    /// # Errors
    /// 403, naming the action.
    pub fn may_under(&self, rules: Option<&BucketRules>, action: &str, bucket: &str, key: &str) -> S3Result<()> {
        let (user, resource) = (self.user.as_deref(), access::resource(bucket, Some(key)));
        let terms = rules.map(|rules| rules.terms(user, None)).transpose()?.unwrap_or_default();
        permit(&AccessRequest { user, action, resource, facts: &*self.facts }, terms).map(drop)
    }

    /// Authorizes the deletion of one key of DeleteObjects, exactly as DeleteObject would be. Returns the reason for the audit log.
    ///
    /// # Errors
    /// 403, naming the action.
    pub fn may_delete(&self, bucket: &str, key: &str, version: Option<&str>) -> S3Result<String> {
        let version = version.filter(|id| !id.is_empty());
        let action = if version.is_some() { "s3:DeleteObjectVersion" } else { "s3:DeleteObject" };
        let (user, resource) = (self.user.as_deref(), access::resource(bucket, Some(key)));
        let facts = with_version(&self.facts, version);
        let request = AccessRequest { user, action, resource, facts: &*facts };
        permit(&request, self.rules()?.terms(user, None)?).map(|verdict| verdict.to_string())
    }

    /// Whether the request bypasses governance retention for this key: it must ask to, and the sender must have permission.
    /// Without permission the header is ignored, as in S3, so versions without retention can still be deleted.
    pub fn bypasses(&self, asked: Option<bool>, bucket: &str, key: &str) -> bool {
        asked == Some(true) && self.may(action::BYPASS, bucket, key).is_ok()
    }

    /// Whether ListBuckets shows `bucket` to the sender. It does if the sender may list all buckets, owns this one, or has a
    /// user policy that allows listing it. Public buckets of other users are not shown.
    pub fn sees(&self, bucket: &Bucket, is_like_minio: bool) -> bool {
        let may = |action, resource| {
            let request = AccessRequest { user: self.user.as_deref(), action, resource, facts: &*self.facts };
            let terms = AccessSettings { owner: bucket.owner.as_deref(), ..AccessSettings::default() };
            access::decide(&request, terms).is_allowed()
        };
        may("s3:ListAllMyBuckets", access::resource("", None))
            || may("s3:ListBucket", access::resource(&bucket.name, None))
            || is_like_minio && may("s3:GetBucketLocation", access::resource(&bucket.name, None))
    }

    /// Whether the sender may list `bucket`, an existing bucket other than the one that the request addresses. `rules` holds
    /// the access settings of `bucket`.
    pub fn may_use(&self, rules: &BucketRules, bucket: &str) -> bool {
        let target = Target { bucket: Some(bucket.to_owned()), key: None, query: BTreeMap::new() };
        may_list(self.user.as_deref(), &self.facts, Some(rules), &target)
    }

    /// Returns the name of the user, or `None` if the request is anonymous.
    pub fn name(&self) -> Option<&str> {
        self.user.as_ref().map(|user| user.name.as_str())
    }

    /// The access settings of the request's bucket.
    ///
    /// # Errors
    /// 403 for requests without a bucket.
    pub fn rules(&self) -> S3Result<&BucketRules> {
        self.rules.as_deref().ok_or_else(|| s3_error!(AccessDenied, "Access Denied"))
    }

    /// Checks that the sender may perform `action`, such as `s3:PutObjectAcl`, on the object that the request writes.
    ///
    /// # Errors
    /// 403, naming the action.
    pub fn may_with_new(&self, action: &str, bucket: &str, key: &str) -> S3Result<()> {
        let (user, resource) = (self.user.as_deref(), access::resource(bucket, Some(key)));
        let request = AccessRequest { user, action, resource, facts: &*self.facts };
        permit_with_new(&request, self.rules()?.terms(user, None)?, self.is_at_home).map(drop)
    }

    /// Checks that the sender may perform `action` on the bucket that the request creates, which the sender will own.
    ///
    /// # Errors
    /// 403, naming the action.
    pub fn may_with_new_bucket(&self, action: &str, bucket: &str) -> S3Result<()> {
        let (user, resource) = (self.user.as_deref(), access::resource(bucket, None));
        let request = AccessRequest { user, action, resource, facts: &*self.facts };
        permit(&request, AccessSettings { owner: self.name(), ..AccessSettings::default() }).map(drop)
    }

    /// Checks that the sender has an `admin:` action, as the admin API would. That accepts no presigned URL, whose signature
    /// does not cover the body.
    ///
    /// # Errors
    /// 403, naming the action.
    pub fn may_administer(&self, action: &str) -> S3Result<()> {
        let (user, resource) = (self.user.as_deref(), access::resource("", None));
        permit(&AccessRequest { user, action, resource, facts: &*self.facts }, AccessSettings::default())?;
        if self.facts.get("s3:authtype").is_none_or(|kind| *kind != ["REST-HEADER"]) {
            return Err(s3_error!(AccessDenied, "Sign this request in the Authorization header."));
        }
        Ok(())
    }

    /// Whether anonymous clients may read this object.
    pub fn is_open_to_all(&self, bucket: &str, key: &str) -> bool {
        let resource = access::resource(bucket, Some(key));
        let request = AccessRequest { user: None, action: "s3:GetObject", resource, facts: &BTreeMap::new() };
        let terms = self.rules().and_then(|rules| rules.terms(None, None));
        terms.is_ok_and(|terms| access::decide(&request, terms).is_allowed())
    }

    /// Returns this object version if it was already opened to authorize the request, and otherwise `None`.
    ///
    /// # Errors
    /// 403 in a view, where an operation must never open a version of the present instead.
    pub fn seen(&self, bucket: &str, key: &str, id: Option<VersionId>) -> S3Result<Option<OpenedVersion>> {
        let found =
            self.seen.iter().find(|seen| (seen.bucket.as_str(), seen.key.as_str(), seen.id) == (bucket, key, id));
        if found.is_none() && self.view.is_some() {
            return Err(s3_error!(AccessDenied, "Access Denied"));
        }
        Ok(found.map(|seen| seen.opened.clone()))
    }
}

/// The sender of a request; every request that reaches an operation has one.
///
/// # Errors
/// 403 if the request was never authorized.
pub fn sender(extensions: &Extensions) -> S3Result<&Sender> {
    extensions.get::<Sender>().ok_or_else(|| s3_error!(AccessDenied, "Access Denied"))
}

fn permit<'a>(request: &AccessRequest<'a>, terms: AccessSettings<'a>) -> S3Result<Verdict<'a>> {
    let verdict = access::decide(request, terms);
    if verdict.is_allowed() {
        return Ok(verdict);
    }
    Err(match request.user {
        // Anonymous clients learn nothing about users and policies.
        None => s3_error!(AccessDenied, "Access Denied"),
        Some(user) => {
            let (name, action, resource) = (&user.name, &request.action, &request.resource);
            s3_error!(AccessDenied, "Access denied: {name} may not do {action} on {resource}: {verdict}.")
        }
    })
}

/// Whether ownership or an ACL allowed the request, and not a policy.
fn is_allowed_by_owner_or_acl(verdict: &Verdict<'_>) -> bool {
    matches!(verdict, Verdict::Owned(_) | Verdict::Granted(..))
}

/// Authorizes a further action on the object that a request writes. A bucket owner or ACL grantee may tag and share the object
/// unless a policy denies it. A user who writes under a policy needs that permission as well.
fn permit_with_new<'a>(
    request: &AccessRequest<'a>,
    terms: AccessSettings<'a>,
    is_at_home: bool,
) -> S3Result<Verdict<'a>> {
    let is_in_session = request.user.is_none_or(|user| user.outside_session(request).is_none());
    let may = is_at_home && is_in_session && action::is_of_object(request.action);
    match access::decide(request, terms) {
        Verdict::NothingAllows | Verdict::NothingGrants if may => Ok(Verdict::Owned(ListKind::Object)),
        _ => permit(request, terms),
    }
}

#[async_trait::async_trait]
impl S3Access for Authorizer {
    async fn check(&self, context: &mut S3AccessContext<'_>) -> S3Result<()> {
        self.check_request(context).await.map_err(codec::returned)
    }
}

impl Authorizer {
    async fn check_request(&self, context: &mut S3AccessContext<'_>) -> S3Result<()> {
        let signed = match self.is_second {
            true => context.extensions_mut().get::<Signed>().cloned(),
            false => context.credentials().map(|signer| Signed::of(&signer.access_key, context.uri())),
        };
        // This comes first, so that an unknown operation is not authorized, counted or audited as the one it resembles.
        supported::check(context, signed.as_ref().is_some_and(|signed| signed.auth_type == "REST-HEADER"))?;

        let operation = context.s3_op().name().to_owned();
        let labels = context.extensions_mut().get::<RequestLabels>().cloned().unwrap_or_default();
        if let Some(signed) = signed.as_ref().filter(|_| operation.starts_with("Delete")) {
            let _ = labels.deleting_key.set(signed.access_key.clone()); // both codecs know the same key
        }
        let permitted = self.permit_all(&operation, signed.as_ref(), context, &labels).await;
        if self.is_audited
            && let Err(denied) = &permitted
            && *denied.code() == S3ErrorCode::AccessDenied
        {
            let _ = labels.verdict.set(denied.message().unwrap_or_default().to_owned()); // a request is authorized once
        }
        if self.is_audited && permitted.is_ok() && operation.starts_with("Put") {
            let document = xml_body(context.extensions_mut());
            if !document.is_empty() {
                let _ = labels.document.set(describe_document(&operation, &document)); // a request is authorized once
            }
        }
        let user = labels.user.get().map(String::as_str);
        let admitted = if permitted.is_ok() {
            self.rates.admit(user, context.s3_path().get_bucket_name(), &operation)
        } else {
            Ok(())
        };
        // A denied anonymous request gets no name, and so counts as a failed login.
        if signed.is_some() || permitted.is_ok() {
            let is_form = context.extensions_mut().get::<FormUpload>().is_some();
            let _ = labels.name.set(if is_form { "PostObject".to_owned() } else { operation }); // only the first name counts
        }
        permitted?;
        if admitted.is_err() {
            Box::pin(tokio::time::sleep(REFUSAL_DELAY)).await;
            return admitted;
        }
        fenced(self.objects.fences(), context)
    }
}

/// The state of a request while it is being authorized.
struct Case<'a> {
    user: Option<&'a User>,
    facts: &'a BTreeMap<String, Vec<String>>,
    seen: Vec<SeenVersion>,
    /// The version at an old store whose tags decided the request.
    pinned: Option<Pinned>,
}

impl Authorizer {
    async fn permit_all(
        &self,
        operation: &str,
        signed: Option<&Signed>,
        context: &mut S3AccessContext<'_>,
        labels: &RequestLabels,
    ) -> S3Result<()> {
        if self.is_audited
            && matches!(operation, "CopyObject" | "UploadPartCopy")
            && let Some((bucket, key, version)) = source_of(context.headers())
        {
            let _ = labels.source.set(CopySource { bucket, key, version }); // a request is authorized once
        }
        let token = context.extensions_mut().get::<SessionToken>().cloned();
        let signer = |signed: &Signed| {
            auth::signer(&self.accounts, &signed.access_key, token.as_ref(), self.objects.now_millis())
        };
        let user = signed.map(signer).transpose()?;
        if let Some(user) = &user {
            Account::note_user(&user.name);
            let _ = labels.user.set(user.name.clone()); // only the first codec knows it
        }
        let target = Target::of(context)?;
        if view::is_asked(user.as_deref(), context.headers()) {
            let sender = Box::pin(self.permit_view(operation, user.zip(signed), &target, context, labels)).await?;
            context.extensions_mut().insert(sender);
            return Ok(());
        }

        let needs = needs(operation, &target, context.headers());
        let rules = match &target.bucket {
            Some(name) if operation != "CreateBucket" => Some(self.rules_of(name).await?),
            Some(name) => Box::pin(self.check_not_granted(user.as_deref(), name)).await.map(|()| None)?,
            None => None,
        };
        if let Some((rules, bucket)) = rules.as_ref().zip(target.bucket.as_ref()) {
            if let Some(counted) =
                CountedRequest::of(rules, operation, bucket, target.key.as_deref(), context.headers())
            {
                let _ = labels.counted.set(counted); // it counts once
            }
            self.check_owner(rules, context.headers().get("x-amz-expected-bucket-owner"))?;
        }
        let is_ruled = rules.as_deref().is_some_and(has_rules);
        if needs.is_empty() && user.is_none() && !is_ruled {
            return Err(s3_error!(AccessDenied, "Access Denied"));
        }
        if target.query.contains_key("uploadId") && (user.is_some() || is_ruled) {
            Box::pin(self.locate_upload(operation, &target, context)).await?;
        }
        // Most requests come from unrestricted users to buckets without a policy or ACLs, and need no evaluation.
        let is_judged =
            matches!(operation, "PutBucketInventoryConfiguration" | "PutBucketReplication" | "DeleteBucketReplication")
                || operation.starts_with("List") && listen::is_asked(context.uri())
                || user.as_ref().is_none_or(|user| !user.is_unrestricted)
                || is_ruled
                || needs.len() > 1;
        let facts = Arc::new(if is_judged {
            let options = self.options_of(operation, &target, rules.as_deref(), context).await?;
            let connection = context.extensions_mut().get::<Connection>().copied();
            let sender = user.as_deref().zip(signed);
            facts(context.headers(), &options, &target.query, connection, sender, self.objects.now_millis())
        } else {
            BTreeMap::new()
        });
        if labels.is_repair.load(Ordering::Relaxed) {
            let resource = access::resource("", None);
            let request = AccessRequest { user: user.as_deref(), action: "admin:Failover", resource, facts: &*facts };
            if !access::decide(&request, AccessSettings::default()).is_allowed() {
                return Err(error::try_later("this site is a standby, where a repair needs admin:Failover"));
            }
        }
        let mut case = Case { user: user.as_deref(), facts: &facts, seen: Vec::new(), pinned: None };
        let mut source = None;
        let mut is_at_home = false;
        let mut reasons = Vec::new();
        for need in &needs {
            let rules = match &need.bucket {
                Some(other) if need.bucket != target.bucket => {
                    let rules = self.rules_of(other).await?;
                    self.check_owner(&rules, context.headers().get("x-amz-source-expected-bucket-owner"))?;
                    Some(rules)
                }
                _ => rules.clone(),
            };
            if matches!(operation, "CopyObject" | "UploadPartCopy") {
                // The last permission that a copy needs is that for its source.
                source = rules.as_ref().and_then(|rules| rules.upstream.clone());
            }
            let permitted = match (&rules, need.is_of_new) {
                (Some(rules), true) => {
                    let resource = access::resource(need.bucket.as_deref().unwrap_or_default(), need.key.as_deref());
                    let request = AccessRequest { user: case.user, action: need.action, resource, facts: case.facts };
                    permit_with_new(&request, rules.terms(case.user, None)?, is_at_home)
                        .map(|verdict| (false, self.describe_for_audit(&verdict)))
                }
                _ => self.authorize_need(&mut case, need, rules.as_deref()).await,
            };
            let (is_owned, reason) = permitted?;
            is_at_home |= is_owned;
            reasons.push(reason);
        }
        if self.is_audited && !reasons.is_empty() {
            reasons.dedup();
            let _ = labels.verdict.set(reasons.join("; ")); // a request is authorized once
        }
        let Case { seen, pinned, .. } = case;
        if is_judged && matches!(operation, "GetObject" | "HeadObject") {
            // A client that may not list a bucket must not learn which keys are missing from it.
            let lists = may_list(user.as_deref(), &facts, rules.as_deref(), &target);
            labels.hides_absence.store(!lists, Ordering::Relaxed);
        }
        let upstream = rules.as_ref().and_then(|rules| rules.upstream.clone());
        if upstream.is_some() || source.is_some() {
            context.extensions_mut().insert(Route {
                operation: operation.to_owned(),
                bucket: target.bucket.unwrap_or_default(),
                key: target.key.unwrap_or_default(),
                query: target.query,
                upstream,
                source,
                pinned,
            });
        }
        context.extensions_mut().insert(Sender { user, facts, rules, seen, is_at_home, view: None });
        Ok(())
    }

    /// Tells a team that creates its own bucket that it exists. Clients such as rclone try that before they upload.
    async fn check_not_granted(&self, user: Option<&User>, bucket: &str) -> S3Result<()> {
        let policies = user.map_or(&[][..], |user| user.policies.as_slice());
        let meant = policies.iter().find_map(|named| named.policy.team_scope.as_ref()?.buckets.get(bucket));
        let Some(meant) = meant else { return Ok(()) };
        if self.rules_of(bucket).await?.team.as_ref().is_some_and(|team| team.is_same(meant)) {
            return Err(s3_error!(BucketAlreadyOwnedByYou, "The bucket already exists, and belongs to your team."));
        }
        Ok(())
    }

    /// Refuses an anonymous request before its body is read, unless the bucket has a policy or ACLs that could allow it.
    ///
    /// # Errors
    /// 403; 404 if the bucket does not exist.
    pub async fn check_open_to_anonymous(&self, bucket: &str) -> S3Result<()> {
        if !bucket.is_empty() && has_rules(&*self.rules_of(bucket).await?) {
            return Ok(());
        }
        Err(s3_error!(AccessDenied, "Access Denied"))
    }

    /// Leaves a [`RemoteUpload`] in the extensions of a request whose multipart upload began at another site.
    async fn locate_upload(&self, operation: &str, target: &Target, context: &mut S3AccessContext<'_>) -> S3Result<()> {
        if matches!(
            operation,
            "UploadPart" | "UploadPartCopy" | "CompleteMultipartUpload" | "AbortMultipartUpload" | "ListParts"
        ) && let (Some(bucket), Some(key), Some(id)) = (&target.bucket, &target.key, target.query.get("uploadId"))
            && self.accounts.has_members()
            && let Some(remote) = self.remote_uploads.locate(operation, bucket, key, id).await?
        {
            context.extensions_mut().insert(remote);
        }
        Ok(())
    }

    /// The options of the object that a request writes. Those of a multipart upload were fixed when it began.
    async fn options_of(
        &self,
        operation: &str,
        target: &Target,
        rules: Option<&BucketRules>,
        context: &mut S3AccessContext<'_>,
    ) -> S3Result<WriteOptions> {
        if matches!(operation, "UploadPart" | "UploadPartCopy" | "CompleteMultipartUpload")
            && let (Some(bucket), Some(key), Some(id)) = (&target.bucket, &target.key, target.query.get("uploadId"))
        {
            let remote = context.extensions_mut().get::<RemoteUpload>().map(RemoteUpload::options);
            let stored = match (rules.and_then(|rules| rules.upstream.as_ref()), remote) {
                (Some(upstream), _) => upstream.upload_options(key, id).await,
                (None, Some(options)) => Ok(options),
                (None, None) => Box::pin(self.objects.operations.upload_options(bucket, key, id)).await,
            };
            match stored {
                Ok(Some(options)) => return Ok(options),
                // The operation reports a missing upload itself, once the sender is authorized.
                Ok(None) | Err(Error::NoSuchUpload) => {}
                Err(error) => return Err(error::from_object(error, false)),
            }
        }
        let body = xml_body(context.extensions_mut());
        Ok(options::of_request(operation, context.headers(), &body))
    }

    /// Authorizes one action that a request needs. Returns whether ownership or an ACL allowed it, and the description of the
    /// decision for the audit log.
    ///
    /// # Errors
    /// 403; 404 where the object that would decide does not exist and the sender may know it.
    async fn authorize_need(
        &self,
        case: &mut Case<'_>,
        need: &Need,
        rules: Option<&BucketRules>,
    ) -> S3Result<(bool, String)> {
        let (user, action) = (case.user, need.action);
        let resource = access::resource(need.bucket.as_deref().unwrap_or_default(), need.key.as_deref());
        // The source of a copy has a version ID of its own.
        let facts = with_version(case.facts, need.version.as_deref());
        let request = AccessRequest { user, action, resource, facts: &*facts };
        let Some(rules) = rules else {
            return permit(&request, AccessSettings::default())
                .map(|verdict| (false, self.describe_for_audit(&verdict)));
        };
        let terms = rules.terms(user, None)?;
        let verdict = access::decide(&request, terms);
        let is_of_object = action::is_of_object(action) && need.key.is_some();
        let of_user = user.iter().flat_map(|user| user.policies.iter().chain(&user.session)).map(|named| &named.policy);
        let reads_tags = is_of_object && of_user.chain(terms.policies()).any(Policy::reads_tags);
        // The decision depends on the object if a policy tests its tags, or if only its ACL could still allow the request.
        let depends_on_object = reads_tags || is_of_object && verdict == Verdict::NothingGrants;
        if !depends_on_object {
            return permit(&request, terms)
                .map(|verdict| (is_allowed_by_owner_or_acl(&verdict), self.describe_for_audit(&verdict)));
        }
        if let Some(upstream) = &rules.upstream {
            return Box::pin(self.judge_at_old_store(case, need, rules, upstream, verdict.is_allowed())).await;
        }
        let (bucket, key) = (need.bucket.as_deref().unwrap_or_default(), need.key.as_deref().unwrap_or_default());
        let id = version_id(need.version.as_deref())?;
        // A version that has not been replicated here yet is read from another site, as the operation would do.
        let found = match action {
            "s3:GetObject" | "s3:GetObjectVersion" => self.objects.reader.open_anywhere(bucket, key, id).await,
            _ => self.objects.reader.open_if_known(bucket, key, id).await,
        };
        let opened = match found {
            Ok(opened) => opened,
            Err(absent @ (Error::NoSuchKey | Error::NoSuchVersion | Error::DeleteMarker { .. })) => {
                let target = Target { bucket: need.bucket.clone(), key: need.key.clone(), query: BTreeMap::new() };
                return match verdict.is_allowed() || may_list(user, case.facts, Some(rules), &target) {
                    true => Err(error::from_object(absent, id.is_some())),
                    false => permit(&request, terms).map(|verdict| (false, self.describe_for_audit(&verdict))),
                };
            }
            Err(error) => return Err(error::from_object(error, id.is_some())),
        };
        let list = rules.acl_of(opened.version());
        let mut facts = BTreeMap::clone(&facts);
        if let Some(tags) = opened.version().tags.as_ref().filter(|_| reads_tags) {
            facts.extend(tags.set.iter().map(|(key, value)| tag_fact(access::EXISTING_TAG, key, value)));
        }
        let request = AccessRequest { facts: &facts, ..request };
        let verdict = permit(&request, rules.terms(user, Some(&list))?)?;
        let said = self.describe_for_audit(&verdict);
        case.seen.push(SeenVersion { bucket: bucket.into(), key: key.into(), id, opened });
        Ok((false, said))
    }

    /// Describes a decision for the audit log. Returns an empty string if auditing is off.
    fn describe_for_audit(&self, verdict: &Verdict<'_>) -> String {
        if self.is_audited { verdict.to_string() } else { String::new() }
    }

    async fn rules_of(&self, bucket: &str) -> S3Result<Arc<BucketRules>> {
        self.book.of(&self.objects, bucket).await.map_err(|e| error::from_object(e, false))
    }

    /// Checks that the bucket's owner is the one that the request expects, if it names one.
    fn check_owner(&self, rules: &BucketRules, expected: Option<&HeaderValue>) -> S3Result<()> {
        let owner = rules.owner.as_deref().unwrap_or(&self.first_user);
        match expected {
            Some(expected) if expected != owner && (rules.owner.is_some() || expected != FORMER_OWNER) => {
                Err(s3_error!(AccessDenied, "The bucket owner is not the expected bucket owner."))
            }
            _ => Ok(()),
        }
    }
}

/// Whether a bucket has a policy or ACLs.
fn has_rules(rules: &BucketRules) -> bool {
    rules.has_lists() || !matches!(rules.policy, HeldPolicy::None)
}

/// Sets `s3:VersionId` to the version that one decision is about.
fn with_version<'a>(
    facts: &'a BTreeMap<String, Vec<String>>,
    version: Option<&str>,
) -> Cow<'a, BTreeMap<String, Vec<String>>> {
    const KEY: &str = "s3:versionid";
    let mut facts = Cow::Borrowed(facts);
    if facts.get(KEY).and_then(|ids| ids.first()).map(String::as_str) != version {
        facts.to_mut().remove(KEY);
        facts.to_mut().extend(version.map(|id| (KEY.to_owned(), vec![id.to_owned()])));
    }
    facts
}

/// Whether the sender may list the bucket. A policy may allow only a prefix, so the key is passed as the prefix.
fn may_list(
    user: Option<&User>,
    facts: &BTreeMap<String, Vec<String>>,
    rules: Option<&BucketRules>,
    target: &Target,
) -> bool {
    let resource = access::resource(target.bucket.as_deref().unwrap_or_default(), None);
    let mut facts = facts.clone();
    facts.extend(target.key.clone().map(|key| ("s3:prefix".to_owned(), vec![key])));
    let request = AccessRequest { user, action: "s3:ListBucket", resource, facts: &facts };
    let terms = rules.map(|rules| rules.terms(user, None)).transpose();
    terms.is_ok_and(|terms| access::decide(&request, terms.unwrap_or_default()).is_allowed())
}

/// Refuses requests to the buckets that a failover drill has fenced.
fn fenced(fences: &Fences, context: &S3AccessContext<'_>) -> S3Result<()> {
    let Some(bucket) = context.s3_path().get_bucket_name() else { return Ok(()) };
    match fences.check(bucket, is_write(context.method())) {
        Some(fence) => Err(error::fenced(bucket, &fence)),
        None => Ok(()),
    }
}

/// Whether a request with this HTTP method can modify data.
pub fn is_write(method: &Method) -> bool {
    !matches!(*method, Method::GET | Method::HEAD | Method::OPTIONS)
}
