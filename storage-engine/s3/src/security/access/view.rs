//! Authorizes the requests that read a bucket as it was at an earlier time, and finds what they read.
//!
//! A view gives no permission. Anybody can write its policy or its header, so each request needs the action for the history,
//! and the S3 action with which its user could read that version by its ID.
use super::facts::facts;
use super::needs::Target;
use super::{Authorizer, Connection, SeenVersion, Sender, Signed, minio, permit};
use crate::bucket::listen;
use crate::error::{self, custom};
use crate::handler::version_id;
use crate::security::auth::RequestLabels;
use crate::security::rules::BucketRules;
use hyper::{HeaderMap, StatusCode};
use s3s::access::S3AccessContext;
use s3s::{S3Error, S3Result, s3_error};
use std::collections::BTreeMap;
use std::sync::Arc;
use storage_core::access::view::{HEADER, READ_HISTORY, View, read_time};
use storage_core::access::{self, ADMIN_BUCKET, AccessRequest, AccessSettings, User, Verdict};
use storage_object::{Error, PastBucket, PastVersion};

type Facts = BTreeMap<String, Vec<String>>;

/// The past state of a bucket that a request in a view reads, and the prefix to which it is limited.
#[derive(Clone)]
pub struct Viewed {
    pub past: PastBucket,
    /// The beginning of every key in the view.
    pub prefix: String,
    /// Whether the stored data shows that the requested version existed with its tags.
    pub is_certain: bool,
}

/// The kinds of operation that a view has.
#[derive(Clone, Copy)]
enum Read {
    /// An operation on the bucket itself, which reveals nothing about any object.
    Bucket,
    Listing,
    Version {
        actions: Actions,
        needs_data: bool,
    },
}

/// The S3 actions that one kind of read needs, for a named version and for the current one.
#[derive(Clone, Copy)]
struct Actions {
    of_versions: &'static str,
    of_present: &'static str,
}

const OBJECT: Actions = Actions { of_versions: "s3:GetObjectVersion", of_present: "s3:GetObject" };
const TAGS: Actions = Actions { of_versions: "s3:GetObjectVersionTagging", of_present: "s3:GetObjectTagging" };

impl Read {
    fn of(operation: &str) -> Option<Read> {
        Some(match operation {
            "ListBuckets" | "HeadBucket" | "GetBucketLocation" | "GetBucketVersioning" => Read::Bucket,
            "ListObjects" | "ListObjectsV2" | "ListObjectVersions" => Read::Listing,
            "GetObject" => Read::Version { actions: OBJECT, needs_data: true },
            "HeadObject" | "GetObjectAttributes" => Read::Version { actions: OBJECT, needs_data: false },
            "GetObjectTagging" => Read::Version { actions: TAGS, needs_data: false },
            _ => return None,
        })
    }
}

/// Answers a request for a setting that no view has. After a 403, `mc` calls the bucket public and `s3cmd` gives up.
fn absent_setting(operation: &str) -> Option<S3Error> {
    let code = match operation {
        "GetBucketPolicy" => "NoSuchBucketPolicy",
        "GetBucketCors" => "NoSuchCORSConfiguration",
        "GetBucketLifecycleConfiguration" => "NoSuchLifecycleConfiguration",
        "GetBucketOwnershipControls" => "OwnershipControlsNotFoundError",
        "GetPublicAccessBlock" => "NoSuchPublicAccessBlockConfiguration",
        "GetBucketAcl" | "GetObjectAcl" => return Some(s3_error!(NotImplemented, "A view of the past has no ACLs.")),
        _ => return None,
    };
    Some(custom(code, StatusCode::NOT_FOUND, "A view of the past does not have this setting."))
}

/// Whether the key or the header of a request asks for a view.
pub(super) fn is_asked(user: Option<&User>, headers: &HeaderMap) -> bool {
    user.and_then(User::view).is_some() || headers.contains_key(HEADER)
}

/// Returns the view of a request, and the user whose permissions apply in it. Pure.
fn view_of(user: Arc<User>, signed: &Signed, target: &Target, headers: &HeaderMap) -> S3Result<(View, Arc<User>)> {
    let header = headers.get(HEADER);
    if let Some(view) = user.view() {
        if header.is_some() {
            return Err(s3_error!(AccessDenied, "This key only reads {view}, so {HEADER} cannot choose another time."));
        }
        // The key's policy denies everything, for the sake of releases that have no views.
        return Ok((view.clone(), Arc::new(User { session: None, ..User::clone(&user) })));
    }

    // Whoever has a presigned URL could otherwise add the header, which Signature Version 2 does not cover.
    if signed.auth_type != "REST-HEADER" {
        return Err(s3_error!(AccessDenied, "A request with {HEADER} must be signed in the Authorization header."));
    }
    let at_millis = header.and_then(|value| read_time(value.to_str().ok()?));
    let at_millis =
        at_millis.ok_or_else(|| s3_error!(InvalidArgument, "{HEADER} must be a time such as 2027-01-31T09:00:00Z."))?;
    let bucket = target.bucket.clone().ok_or_else(|| s3_error!(InvalidArgument, "{HEADER} needs a bucket."))?;
    Ok((View { bucket, prefix: String::new(), at_millis }, user))
}

/// Whether a request stays within the bucket and the prefix of its view, or only leads to that prefix. Pure.
fn is_within(view: &View, read: Read, target: &Target) -> bool {
    let key = match read {
        Read::Bucket => &view.prefix,
        Read::Listing => target.query.get("prefix").map_or("", String::as_str),
        Read::Version { .. } => target.key.as_deref().unwrap_or_default(),
    };
    // Clients browse down from the bucket, and ask whether a folder without its last slash is an object.
    let is_on_path = key.starts_with(&view.prefix) || view.prefix.starts_with(key);
    target.bucket.as_ref().is_none_or(|bucket| *bucket == view.bucket) && is_on_path
}

impl Authorizer {
    /// Authorizes a request for which [`is_asked`] holds, and returns its sender.
    pub(super) async fn permit_view(
        &self,
        operation: &str,
        signer: Option<(Arc<User>, &Signed)>,
        target: &Target,
        context: &mut S3AccessContext<'_>,
        labels: &RequestLabels,
    ) -> S3Result<Sender> {
        let (user, signed) = signer.ok_or_else(|| s3_error!(AccessDenied, "Access Denied"))?;
        let (view, user) = view_of(user, signed, target, context.headers())?;
        if let Some(absent) = absent_setting(operation).filter(|_| target.bucket.as_ref() == Some(&view.bucket)) {
            return Err(absent);
        }
        let read = Read::of(operation).filter(|_| !listen::is_asked(context.uri()));
        let Some(read) = read.filter(|read| is_within(&view, *read, target)) else {
            return Err(s3_error!(AccessDenied, "Access denied: this is a read-only view of the objects in {view}."));
        };

        let connection = context.extensions_mut().get::<Connection>().copied();
        let (signer, now) = (Some((&*user, signed)), self.objects.now_millis());
        let mut facts = facts(context.headers(), &BTreeMap::new(), &target.query, connection, signer, now);
        facts.insert(ADMIN_BUCKET.to_owned(), vec![view.bucket.clone()]);
        let request = |action, resource| AccessRequest { user: Some(&user), action, resource, facts: &facts };
        let verdict = access::decide(&request(READ_HISTORY, access::resource("", None)), AccessSettings::default());
        if !verdict.is_allowed() {
            let (name, bucket) = (&user.name, &view.bucket);
            let why = format!("{name} may not do {READ_HISTORY}, which the past of bucket {bucket} needs: {verdict}");
            return Err(s3_error!(AccessDenied, "Access denied: {why}."));
        }
        if self.is_audited {
            let _ = labels.verdict.set(format!("{verdict}, in the view of {view}")); // a request is authorized once
        }

        // The present access settings apply, so that a Deny which was added since also protects the past.
        let rules = match self.book.of(&self.objects, &view.bucket).await {
            Err(Error::NoSuchBucket(_)) => Arc::new(self.book.of_deleted(&view.bucket)),
            rules => rules.map_err(|error| error::from_object(error, false))?,
        };
        self.check_owner(&rules, context.headers().get("x-amz-expected-bucket-owner"))?;
        if matches!(read, Read::Listing) {
            let resource = access::resource(&view.bucket, None);
            permit_both(request("s3:ListBucketVersions", resource), "s3:ListBucket", rules.terms(Some(&user), None)?)?;
        }

        let mut past =
            Box::pin(self.objects.reader.past_bucket(&view.bucket, view.at_millis)).await.map_err(not_covered)?;
        if !matches!(read, Read::Bucket) {
            Box::pin(past.await_final(&self.objects.coordinator.site_roles)).await.map_err(not_covered)?;
        }
        let mut viewed = Viewed { past, prefix: view.prefix.clone(), is_certain: true };
        let mut seen = Vec::new();
        if let (Read::Version { actions, needs_data }, Some(key)) = (read, &target.key) {
            if !key.starts_with(&view.prefix) {
                return Err(error::from_object(Error::NoSuchKey, false));
            }
            let id = version_id(target.query.get("versionId").map(String::as_str))?;
            let found = match viewed.past.open(key, id).await {
                Err(Error::NoSuchKey | Error::NoSuchVersion) if self.objects.reader.may_lack("*") => {
                    Err(Error::Incomplete)
                }
                found => found,
            };
            let resource = access::resource(&view.bucket, Some(key));
            permit_version(&user, &facts, &rules, actions, resource, found.as_ref().ok())?;

            let found = found.map_err(|error| error::from_object(error, id.is_some()))?;
            if needs_data && !found.has_data {
                let why =
                    "This site has no data of this version, because it was freed, or deleted before it was replicated.";
                return Err(custom("InvalidObjectState", StatusCode::FORBIDDEN, why));
            }
            viewed.is_certain = found.is_certain;
            seen.push(SeenVersion { bucket: view.bucket, key: key.clone(), id, opened: found.opened });
        }

        let (user, facts, view) = (Some(user), Arc::new(facts), Some(Box::new(viewed)));
        Ok(Sender { user, facts, rules: Some(rules), seen, is_at_home: false, view })
    }
}

/// Checks that a user may read a version by its ID. If there is none, the user must be allowed to know that.
fn permit_version(
    user: &User,
    facts: &Facts,
    rules: &BucketRules,
    actions: Actions,
    resource: String,
    found: Option<&PastVersion>,
) -> S3Result<()> {
    let version = found.map(|found| found.opened.version());
    let facts = version.map_or_else(|| facts.clone(), |it| minio::facts_of(facts.clone(), actions.of_versions, it));
    let acl = version.map(|version| rules.acl_of(version));
    let request = AccessRequest { user: Some(user), action: actions.of_versions, resource, facts: &facts };
    permit_both(request, actions.of_present, rules.terms(Some(user), acl.as_deref())?)
}

/// Checks that a request for versions is allowed, and that the same request for the present is not explicitly denied. A client
/// in a view names no version, so the author of that Deny expects it to hold.
fn permit_both<'a>(request: AccessRequest<'a>, of_present: &'a str, terms: AccessSettings<'a>) -> S3Result<()> {
    permit(&request, terms)?;
    let request = AccessRequest { action: of_present, ..request };
    match access::decide(&request, terms) {
        Verdict::Denied { .. } => permit(&request, terms).map(drop),
        _ => Ok(()),
    }
}

/// Clients retry most errors for a long time, but report a 403 at once.
fn not_covered(error: Error) -> S3Error {
    match error {
        Error::Conflict(why) => s3_error!(AccessDenied, "The view is not available: {why}."),
        error => error::from_object(error, false),
    }
}
