//! Answers one request of the admin API: finds its route, works out what it needs, authorizes it, and only then runs it.
use super::input::{JoinRequest, Query, encode, parse_body};
use super::quota::{self, BucketQuota};
use super::redact::INSPECT_OBJECTS;
use super::route::{Handler, Intent, Route};
use super::routes::ROUTES;
use super::{ApiError, ErrorCode, PREFIX, accounts, escalation, openapi, relayed};
use crate::joining::migrate::Change;
use crate::joining::token::Token;
use crate::report::StoreReport;
use crate::report::resources::RuleRequest;
use crate::rule::migration::{DesiredPhase, IAM_EXPORT};
use bytes::Bytes;
use serde::Serialize;
use storage_engine::account::AccountRequest;
use storage_engine::api::PoolRequest;
use storage_engine::config::redact_url;
use storage_engine::object::LifecycleQuestion;
use storage_engine::s3::admin::{AccessQuestion, AdminBody, AdminCall, Decision};

/// The largest request body, as on the admin socket.
const BODY_BYTES_MAX: usize = 2 << 20;
/// How much is read from a caller without any of the route's actions, only to record what was attempted.
const DENIED_BODY_BYTES_MAX: usize = 16 << 10;
/// The longest target in the audit log. It holds a percent-encoded object key.
const TARGET_CHARS_MAX: usize = 4096;

/// A parsed request.
struct Plan {
    intent: Intent,
    /// An S3 action that is needed in addition.
    s3_access: Option<AccessQuestion>,
    work: Work,
}

enum Work {
    Relay { query: String, body: Bytes },
    Store,
    Pools(PoolRequest),
    ListAccounts,
    ChangeAccounts(AccountRequest),
    CheckAccess { user: Option<String>, question: AccessQuestion },
    GetQuota { bucket: String },
    SetQuota { bucket: String, quota: BucketQuota },
    OpenApi,
}

/// Returns the JSON response to a request.
pub async fn answer(call: &AdminCall, body: AdminBody) -> Result<Bytes, ApiError> {
    let caller = &call.caller;
    let route = find_route(call)?;
    let has_an_action = route.actions.iter().any(|action| caller.may(action));
    let body = body.read(if has_an_action { BODY_BYTES_MAX } else { DENIED_BODY_BYTES_MAX }).await;
    let plan = match body.map_err(ApiError::from).and_then(|body| plan(call, route, body)) {
        Ok(plan) => plan,
        Err(error) => {
            caller.name_operation(route.operation);
            if !has_an_action {
                caller.require(route.actions).map_err(ApiError::denied)?;
            }
            return Err(error);
        }
    };
    authorize(call, &plan).await?;
    let response = run(call, route, plan.work).await?;
    match route.hide_keys {
        Some(hide_keys) if !caller.may(INSPECT_OBJECTS) => hide_keys(&response),
        _ => Ok(response),
    }
}

fn find_route(call: &AdminCall) -> Result<&'static Route, ApiError> {
    let path = call.uri.path();
    let at_path = || ROUTES.iter().filter(|route| path.strip_prefix(PREFIX) == Some(route.path));
    at_path().find(|route| route.method == call.method).ok_or_else(|| {
        let methods = Vec::from_iter(at_path().map(|route| route.method.as_str())).join(" and ");
        if methods.is_empty() {
            ApiError::new(
                ErrorCode::NoSuchRoute,
                format!("this release has no route {path}; see {PREFIX}/openapi.json"),
            )
        } else {
            ApiError::new(ErrorCode::MethodNotAllowed, format!("{path} takes only {methods}"))
        }
    })
}

fn plan(call: &AdminCall, route: &Route, body: Bytes) -> Result<Plan, ApiError> {
    let query = Query::parse(route, call.uri.query().unwrap_or_default())?;
    if route.request.is_none() && !body.is_empty() {
        return Err(ApiError::invalid("this route takes no body; pass its arguments as query parameters"));
    }
    let mut intent = Intent { operation: route.operation, actions: route.actions.to_vec(), target: query.encoded() };
    let mut s3_access = None;
    let bucket = query.get("bucket").unwrap_or_default().to_owned();
    let unchanged = Work::Relay { query: query.encoded(), body: body.clone() };
    let work = match route.handler {
        Handler::Relay => unchanged,
        Handler::Join => {
            let JoinRequest { token } = parse_body(&body)?;
            intent.target = encode([("peer", &*Token::read(&token).map_err(ApiError::invalid)?.from)]);
            Work::Relay { query: encode([("token", &*token)]), body: Bytes::new() }
        }
        Handler::Lifecycle => {
            let question: LifecycleQuestion = parse_body(&body)?;
            intent.target = encode([("bucket", &*question.bucket)]);
            if question.sets {
                intent.operation = "ApplyLifecycle";
                let action = "s3:PutLifecycleConfiguration".into();
                s3_access = Some(AccessQuestion { action, resource: question.bucket, ..AccessQuestion::default() });
            }
            unchanged
        }
        Handler::Migrate => {
            let change: Change = parse_body(&body)?;
            intent.actions.extend(may_import_accounts(&change).then_some("admin:ImportIAM"));
            let from = change.from.as_deref().map(redact_url).unwrap_or_default();
            let buckets = change.buckets.iter().map(|bucket| ("bucket", bucket.as_str()));
            let phase = format!("{:?}", change.phase);
            intent.target = encode([("phase", &*phase), ("from", &*from)].into_iter().chain(buckets));
            unchanged
        }
        Handler::CreateRule => {
            let rule: RuleRequest = parse_body(&body)?;
            let options = [("both", rule.both), ("version_deletes", rule.version_deletes), ("dry_run", rule.dry_run)];
            let options = options.into_iter().filter_map(|(name, is_set)| is_set.then_some((name, "true")));
            intent.target = encode([("bucket", &*rule.bucket), ("peer", &*rule.peer)].into_iter().chain(options));
            unchanged
        }
        Handler::ListAccounts => {
            intent.actions = vec![accounts::action_to_list(&call.caller)];
            Work::ListAccounts
        }
        Handler::ChangeAccounts => {
            let request = parse_body(&body)?;
            intent = accounts::intent(&request);
            Work::ChangeAccounts(request)
        }
        Handler::CheckAccess => {
            Work::CheckAccess { user: query.get("user").map(String::from), question: parse_body(&body)? }
        }
        Handler::Store => Work::Store,
        Handler::ListPools => Work::Pools(PoolRequest::List),
        Handler::ChangePool(request) => {
            let id = query.get("id").and_then(|id| id.parse().ok());
            Work::Pools(request(id.ok_or_else(|| ApiError::invalid("id must be a pool's number, from 1 to 255"))?))
        }
        Handler::GetQuota => Work::GetQuota { bucket },
        Handler::SetQuota => Work::SetQuota { bucket, quota: parse_body(&body)? },
        Handler::OpenApi => Work::OpenApi,
    };
    Ok(Plan { intent, s3_access, work })
}

/// Whether a change can start or resume an import of accounts, which is the default of a migration.
fn may_import_accounts(change: &Change) -> bool {
    match &change.setup {
        Some(setup) => setup.imports_accounts != Some(false) || setup.secret.contains_key(IAM_EXPORT),
        None => change.phase == DesiredPhase::Copy,
    }
}

async fn authorize(call: &AdminCall, plan: &Plan) -> Result<(), ApiError> {
    let (caller, intent) = (&call.caller, &plan.intent);
    caller.name_operation(intent.operation);
    if !intent.target.is_empty() {
        caller.name_target(intent.target.chars().take(TARGET_CHARS_MAX).collect());
    }
    // Only a caller with the admin actions may learn whether the bucket or the user exists.
    if intent.actions.iter().all(|action| caller.may(action))
        && let Some(why) = further_denial(call, plan).await?
    {
        // An empty list records a denial in the audit log.
        _ = caller.require(&[]);
        return Err(ApiError::denied(why));
    }
    caller.require(&intent.actions).map_err(ApiError::denied)
}

/// Returns why a request is denied although the caller has its admin actions, if it is.
async fn further_denial(call: &AdminCall, plan: &Plan) -> Result<Option<String>, ApiError> {
    if let Work::ChangeAccounts(request) = &plan.work {
        return Ok(escalation::check_request(call, request, &accounts::whole_list(call).await?).err());
    }
    let Some(question @ AccessQuestion { action, resource, .. }) = &plan.s3_access else { return Ok(None) };
    let Decision { allowed, why } = call.caller.check_own(question).await?;
    Ok((!allowed)
        .then(|| format!("Access denied: {} may not do {action} on {resource}: {why}.", call.caller.user.name)))
}

async fn run(call: &AdminCall, route: &Route, work: Work) -> Result<Bytes, ApiError> {
    match work {
        Work::Relay { query, body } => {
            relayed(call, route.method.clone(), &format!("{}?{query}", route.path), body).await
        }
        Work::Store => to_json(&StoreReport::from(call.objects.health().await)),
        Work::Pools(request) => to_json(&call.objects.administer_pools(request).await?),
        Work::ListAccounts => to_json(&accounts::list(call).await?),
        Work::ChangeAccounts(request) => to_json(&super::warnings::change_accounts(call, request).await?),
        Work::CheckAccess { user, question } => {
            to_json(&accounts::check_access(call, user.as_deref(), &question).await?)
        }
        Work::GetQuota { bucket } => to_json(&quota::get(call, &bucket).await?),
        Work::SetQuota { bucket, quota } => to_json(&quota::set(call, &bucket, quota).await?),
        Work::OpenApi => Ok(openapi::DOCUMENT.clone()),
    }
}

fn to_json(value: &impl Serialize) -> Result<Bytes, ApiError> {
    serde_json::to_vec(value).map(Bytes::from).map_err(|error| ApiError::new(ErrorCode::InternalError, error))
}
