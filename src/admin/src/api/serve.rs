//! Answers one request of the admin API: finds its route, works out what it needs, authorizes it, and only then runs it.
use super::admission::Admission;
use super::input::{Query, UnknownFields};
use super::key_requests::KeyRequest;
use super::plan::{Plan, Work, plan};
use super::redact::INSPECT_OBJECTS;
use super::route::{Handler, Route};
use super::routes::ROUTES;
use super::{ApiError, ErrorCode, PREFIX, accounts, assignment, escalation, openapi, quota, relayed};
use crate::operations::ResolvedBucket;
use bytes::Bytes;
use isthmus_backend::audit::TARGET_CHARS_MAX;
use isthmus_report::StoreReport;
use serde::Serialize;
use storage_core::shared_buckets;
use storage_object::Error;
use storage_s3::admin::{AccessQuestion, AdminBody, AdminCall, Decision, request_history};
use storage_services::account::AccountRequest;

/// Returns the JSON response to a request.
pub async fn answer(call: &mut AdminCall, body: AdminBody) -> Result<Bytes, ApiError> {
    let caller = &call.caller;
    let route = find_route(call)?;
    let mut admission = Admission::of(call, route);
    let body = admission.read(caller, route, body).await;
    let plan = body.and_then(|body| parse(call, route, body)).map_err(|error| admission.refuse(caller, error))?;
    if let Some(bucket) = &plan.only_bucket {
        call.caller.confine_to(bucket);
    }
    authorize(call, route, &plan).await?;
    if matches!(plan.work, Work::ListAccounts | Work::ChangeAccounts(AccountRequest::List | AccountRequest::Export)) {
        call.reserve_listing().await?;
    }
    let response = run(call, route, plan.work).await?;
    match route.hide_keys {
        Some(hide_keys) if !call.caller.may(INSPECT_OBJECTS) => hide_keys(&response),
        _ => Ok(response),
    }
}

fn find_route(call: &AdminCall) -> Result<&'static Route, ApiError> {
    let path = call.uri.path();
    let at_path = || ROUTES.iter().filter(|route| path.strip_prefix(PREFIX) == Some(route.path));
    at_path().find(|route| route.method == call.method).ok_or_else(|| {
        let methods = Vec::from_iter(at_path().map(|route| route.method.as_str())).join(" and ");
        if methods.is_empty() {
            let message = format!("this release has no route {path}; see {PREFIX}/openapi.json");
            ApiError::new(ErrorCode::NoSuchRoute, message)
        } else {
            ApiError::new(ErrorCode::MethodNotAllowed, format!("{path} takes only {methods}"))
        }
    })
}

fn parse(call: &AdminCall, route: &Route, body: Bytes) -> Result<Plan, ApiError> {
    let query = Query::parse(route, call.uri.query().unwrap_or_default())?;
    if route.request.is_none() && !body.is_empty() {
        return Err(ApiError::invalid("this route takes no body; pass its arguments as query parameters"));
    }
    let mut plan = plan(route, &query, body, UnknownFields::Refuse)?;
    if matches!(plan.work, Work::ListAccounts) {
        plan.intent.actions = vec![accounts::action_to_list(&call.caller)];
    }
    if let Work::ChangeAccounts(request) = &plan.work
        && let Some(own) = KeyRequest::of(request).filter(|own| !call.caller.may(own.action()))
    {
        plan.work = Work::Keys(own);
    }
    Ok(plan)
}

async fn authorize(call: &AdminCall, route: &Route, plan: &Plan) -> Result<(), ApiError> {
    let (caller, intent) = (&call.caller, &plan.intent);
    caller.name_operation(intent.operation);
    if !intent.target.is_empty() {
        caller.name_target(intent.target.chars().take(TARGET_CHARS_MAX).collect());
    }
    // The decision depends on who owns the key, so it is made together with the change.
    if matches!(plan.work, Work::Keys(_)) {
        return Ok(());
    }
    // Only a caller with the admin actions may learn whether the bucket or the user exists.
    if intent.actions.iter().all(|action| caller.may(action))
        && let Some(why) = further_denial(call, route, plan).await?
    {
        // An empty list records a denial in the audit log.
        _ = caller.require(&[]);
        return Err(ApiError::denied(why));
    }
    caller.require(&intent.actions).map_err(ApiError::denied)
}

/// Returns why a request is denied although the caller has its admin actions, if it is.
async fn further_denial(call: &AdminCall, route: &Route, plan: &Plan) -> Result<Option<String>, ApiError> {
    if let Work::ChangeAccounts(request) = &plan.work {
        let checked = escalation::check_request(call, request, &accounts::list_about(call, request).await?);
        return Ok(checked.err().map(|denied| denied.to_string()));
    }
    for question @ AccessQuestion { action, resource, .. } in &plan.s3_access {
        let Decision { allowed, why } = match call.caller.check_own(question).await {
            Err(Error::NoSuchBucket(_)) if matches!(route.handler, Handler::ReadHistory | Handler::Restore) => {
                call.caller.check_without_bucket(question)
            }
            decision => decision?,
        };
        if !allowed {
            return Ok(Some(format!(
                "Access denied: {} may not do {action} on {resource}: {why}.",
                call.caller.user.name
            )));
        }
    }
    Ok(None)
}

async fn run(call: &AdminCall, route: &Route, work: Work) -> Result<Bytes, ApiError> {
    match work {
        Work::Relay { query, body } => {
            relayed(call, route.method.clone(), &format!("{}?{query}", route.path), body).await
        }
        Work::Store => to_json(&StoreReport::from(call.objects.health().await)),
        Work::Locations => to_json(&call.objects.cluster.locations()),
        Work::RequestHistory => to_json(&request_history(call)),
        Work::Trace(request) => request.start(call).map(|()| Bytes::new()),
        Work::Pools(request) => to_json(&call.objects.administer_pools(request).await?),
        Work::ListAccounts => to_json(&accounts::list(call).await?),
        Work::ChangeAccounts(request) => to_json(&super::warnings::change_accounts(call, request).await?),
        Work::Keys(request) => Box::pin(request.answer(call)).await,
        Work::RevokeKey(leaked) => to_json(&accounts::revoke(call, &leaked).await?),
        Work::CheckAccess { user, question } => {
            to_json(&accounts::check_access(call, user.as_deref(), &question).await?)
        }
        Work::GetQuota { bucket } => to_json(&quota::get(call, &bucket).await?),
        Work::SetQuota { bucket, quota } => to_json(&quota::set(call, &bucket, quota).await?),
        Work::ResolveBucket { bucket, merge_with } => {
            call.objects.buckets.bucket_to_read(&bucket).await?;
            let request = shared_buckets::Request::Resolve { bucket: bucket.clone(), merge_with: merge_with.clone() };
            match call.provisioner.share_buckets(request).await? {
                response @ (shared_buckets::Response::Done | shared_buckets::Response::MergeAllowed) => {
                    let awaits_replicate = matches!(response, shared_buckets::Response::MergeAllowed);
                    to_json(&ResolvedBucket { bucket, merged_with: merge_with, awaits_replicate })
                }
                _ => Err(ApiError::new(
                    ErrorCode::ReplicatorUnavailable,
                    "the replicator has not started site replication",
                )),
            }
        }
        Work::AssignBucket(wanted) => {
            Box::pin(assignment::apply(call, &wanted)).await?;
            to_json(&wanted)
        }
        Work::OpenApi => Ok(openapi::DOCUMENT.clone()),
    }
}

fn to_json(value: &impl Serialize) -> Result<Bytes, ApiError> {
    serde_json::to_vec(value).map(Bytes::from).map_err(|error| ApiError::new(ErrorCode::InternalError, error))
}
