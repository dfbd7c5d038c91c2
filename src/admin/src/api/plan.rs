//! Works out from a request what it needs, how the audit log names it, and what there is to do. Pure.
use super::input::{JoinRequest, Query, UnknownFields, encode, parse_body};
use super::key_requests::{KeyRequest, change_of};
use super::route::{Handler, Intent, Route};
use super::trace::TraceRequest;
use super::view_key::ViewRequest;
use super::{ApiError, accounts};
use crate::operations::{BucketQuota, BucketTeam};
use crate::setup::joining::token::Token;
use crate::setup::migration::Change;
use crate::setup::site_replication::SiteRequest;
use bytes::Bytes;
use isthmus_report::resources::RuleRequest;
use isthmus_report::restore::RestoreRequest;
use isthmus_rule::migration::{DesiredPhase, IAM_EXPORT};
use sha2::{Digest, Sha256};
use storage_api::PoolRequest;
use storage_core::access::action::ADMIN;
use storage_core::redact::redact_url;
use storage_object::LifecycleQuestion;
use storage_s3::admin::AccessQuestion;
use storage_services::account::AccountRequest;

/// The operations that concern only the bucket in their query. Others that name one also affect peers, teams or the site.
const SINGLE_BUCKET_OPERATIONS: [&str; 10] = [
    "CancelRestores",
    "GetQuota",
    "GetTimeline",
    "ListDeletes",
    "ListKeptVersions",
    "ListLocks",
    "ListPastFolder",
    "ListPlannedKeys",
    "ListRestores",
    "SetQuota",
];

/// A parsed request.
pub struct Plan {
    pub intent: Intent,
    /// The S3 actions that are needed in addition.
    pub s3_access: Vec<AccessQuestion>,
    /// The bucket, if the request reads and changes nothing else. A policy can allow such requests for some buckets.
    pub only_bucket: Option<String>,
    pub work: Work,
}

pub enum Work {
    Relay { query: String, body: Bytes },
    Store,
    Locations,
    Trace(TraceRequest),
    RequestHistory,
    Pools(PoolRequest),
    ListAccounts,
    ChangeAccounts(AccountRequest),
    Keys(KeyRequest),
    RevokeKey(String),
    CheckAccess { user: Option<String>, question: AccessQuestion },
    GetQuota { bucket: String },
    SetQuota { bucket: String, quota: BucketQuota },
    ResolveBucket { bucket: String, merge_with: Option<String> },
    AssignBucket(BucketTeam),
    OpenApi,
}

pub fn plan(route: &Route, query: &Query, body: Bytes, unknown: UnknownFields) -> Result<Plan, ApiError> {
    let mut intent = Intent { operation: route.operation, actions: route.actions.to_vec(), target: query.encoded() };
    let mut s3_access = Vec::new();
    let bucket = query.get("bucket").unwrap_or_default().to_owned();
    let mut only_bucket = SINGLE_BUCKET_OPERATIONS.contains(&route.operation).then(|| bucket.clone());
    let unchanged = Work::Relay { query: query.encoded(), body: body.clone() };
    let work = match route.handler {
        Handler::Relay => unchanged,
        Handler::Join => {
            let JoinRequest { token, address } = parse_body(&body, unknown)?;
            let address = address.as_deref().map(|address| ("address", address));
            let peer = Token::read(&token).map_err(ApiError::invalid)?.from;
            intent.target = encode([("peer", &*peer)].into_iter().chain(address));
            Work::Relay { query: encode([("token", &*token)].into_iter().chain(address)), body: Bytes::new() }
        }
        Handler::Lifecycle => {
            let question: LifecycleQuestion = parse_body(&body, unknown)?;
            intent.target = encode([("bucket", &*question.bucket)]);
            only_bucket = Some(question.bucket.clone());
            if question.sets {
                intent.operation = "ApplyLifecycle";
                let rules = hex::encode(Sha256::digest(question.rules.unwrap_or_default()));
                intent.target = encode([("bucket", &*question.bucket), ("rules_sha256", &*rules)]);
                s3_access.push(access_question("s3:PutLifecycleConfiguration", &question.bucket));
            }
            unchanged
        }
        Handler::ReadHistory => {
            // The keys of a plan that writes to another bucket are those of both.
            let into = query.get("into");
            only_bucket = only_bucket.filter(|bucket| into.is_none_or(|into| into == bucket));
            for listed in [bucket.as_str()].into_iter().chain(into) {
                let conditions = [("s3:prefix".into(), query.get("prefix").unwrap_or_default().into())].into();
                s3_access.push(AccessQuestion { conditions, ..access_question("s3:ListBucketVersions", listed) });
            }
            unchanged
        }
        Handler::Restore => {
            let it: RestoreRequest = parse_body(&body, unknown)?;
            only_bucket = (it.target() == it.bucket).then(|| it.bucket.clone());
            intent.operation = if it.apply { route.operation } else { "PlanRestore" };
            let names = [("bucket", &*it.bucket), ("to", &*it.to), ("into", it.target()), ("prefix", &*it.prefix)];
            intent.target = encode(names.into_iter().chain(it.from.as_deref().map(|peer| ("from", peer))));
            let [source, target] = [&*it.bucket, it.target()].map(|bucket| format!("{bucket}/{}*", it.prefix));
            s3_access = vec![
                access_question("s3:GetObjectVersion", &source),
                access_question("s3:PutObject", &target),
                access_question("s3:DeleteObject", &target),
            ];
            unchanged
        }
        Handler::Migrate => {
            let change: Change = parse_body(&body, unknown)?;
            intent.actions.extend(may_import_accounts(&change).then_some("admin:ImportIAM"));
            let from = change.from.as_deref().map(redact_url).unwrap_or_default();
            let buckets = change.buckets.iter().map(|bucket| ("bucket", bucket.as_str()));
            let phase = format!("{:?}", change.phase);
            intent.target = encode([("phase", &*phase), ("from", &*from)].into_iter().chain(buckets));
            unchanged
        }
        Handler::CreateRule => {
            let rule: RuleRequest = parse_body(&body, unknown)?;
            if query.get("recovery_days").is_some() && !rule.dry_run {
                intent.actions = ADMIN.to_vec();
            }
            let options = [("both", rule.both), ("dry_run", rule.dry_run)];
            let options = options.into_iter().filter_map(|(name, is_set)| is_set.then_some((name, "true")));
            intent.target = encode([("bucket", &*rule.bucket), ("peer", &*rule.peer)].into_iter().chain(options));
            unchanged
        }
        Handler::ChangePeer => {
            // Sharing users reveals their secret keys, or makes the peer's administrators valid here.
            for (setting, action) in [("give_users", "admin:ExportIAM"), ("take_users", "admin:ImportIAM")] {
                intent.actions.extend(query.get(setting).filter(|value| value.parse() != Ok(false)).map(|_| action));
            }
            unchanged
        }
        Handler::ReplicateBucket => {
            if query.get("history_days").or(query.get("recovery_days")).is_some() {
                intent.actions = ADMIN.to_vec();
            }
            unchanged
        }
        Handler::ReplicateSite => {
            let request: SiteRequest = parse_body(&body, unknown)?;
            // The resource can share all accounts, and its history window can expire the versions of any bucket.
            if !request.dry_run {
                intent.actions = ADMIN.to_vec();
            }
            let spec = serde_json::json!(request.spec).to_string();
            let peers = request.peers.iter().map(|peer| (peer.direction.preposition(), peer.name.as_str()));
            let options = [("dry_run", request.dry_run), ("on_join", request.on_join)];
            let options = options.into_iter().filter_map(|(name, is_set)| is_set.then_some((name, "true")));
            intent.target = encode(peers.chain(options).chain([("spec", spec.as_str())]));
            unchanged
        }
        Handler::ListAccounts => Work::ListAccounts,
        Handler::ChangeAccounts => {
            let request = parse_body(&body, unknown)?;
            intent = accounts::intent(&request);
            Work::ChangeAccounts(request)
        }
        Handler::ListKeys => Work::Keys(KeyRequest::List { user: query.get("user").map(String::from) }),
        Handler::AddKey => {
            let [user, access_key] = ["user", "access_key"].map(|name| query.get(name).map(String::from));
            Work::Keys(KeyRequest::Add { user, access_key, change: change_of(parse_body(&body, unknown)?)? })
        }
        Handler::AddViewKey => {
            let [user, access_key] = ["user", "access_key"].map(|name| query.get(name).map(String::from));
            let [prefix, at] = ["prefix", "at"].map(|name| query.get(name).unwrap_or_default().to_owned());
            let change = change_of(parse_body(&body, unknown)?)?;
            if change.policy.is_some() {
                return Err(ApiError::invalid("the key of a view cannot have a policy; limit it with a prefix"));
            }
            Work::Keys(KeyRequest::AddView(ViewRequest { bucket, prefix, at, user, access_key, change }))
        }
        Handler::ChangeKey => {
            let access_key = query.get("access_key").unwrap_or_default().to_owned();
            Work::Keys(KeyRequest::Change { access_key, change: change_of(parse_body(&body, unknown)?)? })
        }
        Handler::RevokeKey => Work::RevokeKey(query.get("access_key").unwrap_or_default().to_owned()),
        Handler::CheckAccess => {
            Work::CheckAccess { user: query.get("user").map(String::from), question: parse_body(&body, unknown)? }
        }
        Handler::Store => Work::Store,
        Handler::Locations => Work::Locations,
        Handler::Trace => Work::Trace(TraceRequest::parse(query)?),
        Handler::RequestHistory => Work::RequestHistory,
        Handler::ListPools => Work::Pools(PoolRequest::List),
        Handler::ChangePool(request) => {
            let id = query.get("id").and_then(|id| id.parse().ok());
            Work::Pools(request(id.ok_or_else(|| ApiError::invalid("id must be a pool's number, from 1 to 255"))?))
        }
        Handler::GetQuota => Work::GetQuota { bucket },
        Handler::SetQuota => Work::SetQuota { bucket, quota: parse_body(&body, unknown)? },
        Handler::ResolveBucket => {
            let merge_with = query.get("merge_with").map(str::to_owned);
            s3_access.extend(merge_with.is_some().then(|| may_grant_access(&bucket)));
            Work::ResolveBucket { bucket, merge_with }
        }
        Handler::AssignBucket => {
            s3_access.push(may_grant_access(&bucket));
            let [class, namespace] = ["class", "namespace"].map(|name| query.get(name).map(str::to_owned));
            Work::AssignBucket(BucketTeam { bucket, class, namespace })
        }
        Handler::OpenApi => Work::OpenApi,
    };
    Ok(Plan { intent, s3_access, only_bucket, work })
}

/// Returns what a caller needs for a request that changes who may use a bucket.
fn may_grant_access(bucket: &str) -> AccessQuestion {
    access_question("s3:PutBucketPolicy", bucket)
}

fn access_question(action: &str, resource: &str) -> AccessQuestion {
    AccessQuestion { action: action.into(), resource: resource.into(), ..AccessQuestion::default() }
}

/// Whether a change can start or resume an import of accounts, which is the default of a migration.
fn may_import_accounts(change: &Change) -> bool {
    match &change.setup {
        Some(setup) => setup.imports_accounts != Some(false) || setup.secret.contains_key(IAM_EXPORT),
        None => change.phase == DesiredPhase::Copy,
    }
}
