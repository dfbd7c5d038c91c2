//! The pages that show a folder as it was, open it to an application, and restore it.
use super::{Reply, Visit};
use crate::api::operations::{self as api, KeySettings};
use crate::console::error::{Error, Result};
use crate::console::params::url;
use hyper::StatusCode;
use isthmus_report::restore::RestoreRequest;
use serde_json::json;

pub async fn show(visit: &Visit<'_>) -> Result<Reply> {
    let [bucket, prefix, at, after, since, until] =
        ["bucket", "prefix", "at", "after", "since", "until"].map(|name| (name, visit.params.text(name)));
    let mut values = json!({ "bucket": bucket.1, "prefix": prefix.1, "at": at.1, "after": after.1 });
    if at.1.is_empty() {
        values["timeline"] = json!(visit.client.call(api::GET_TIMELINE, &[bucket, prefix, since, until]).await?);
        values["restores"] = json!(visit.client.call(api::LIST_RESTORES, &[bucket]).await?);
    } else {
        values["page"] = super::section(visit.client.call(api::LIST_PAST_FOLDER, &[bucket, prefix, at, after]).await);
    }
    Ok(Reply::Page("history.html", values))
}

pub async fn report(visit: &Visit<'_>) -> Result<Reply> {
    let all = visit.client.call(api::LIST_RESTORES, &[("bucket", visit.bucket())]).await?;
    let it = all.iter().find(|it| it.id == visit.params.text("id"));
    let it =
        it.ok_or_else(|| Error::new(StatusCode::NOT_FOUND, "The site no longer has the report of this restore."))?;
    let used_by = all.iter().rfind(|other| other.approved.as_ref().is_some_and(|plan| plan.id == it.id));
    let mut values = json!({
        "restore": it, "bucket": it.request.target(), "is_running": it.state.is_running(), "undo": it.undo(),
        "summary": it.summary(), "warnings": it.warnings(), "consequences": it.consequences(),
        "compared": it.compared(), "versions_left_out": it.plan.versions_left_out,
        "done": it.done.changes(), "planned": it.plan.changes(),
        "is_plan": it.state.is_plan(), "next": it.next_request(), "lacks_quota": it.lacks_quota(),
        "age_seconds": (visit.now_millis().saturating_sub(it.began_at) / 1000) as f64,
        "used_by": used_by.map(|other| &other.id), "after": visit.params.text("after"), "keys": null,
    });

    if it.state.is_plan() && visit.params.has("keys") {
        let RestoreRequest { bucket, prefix, into, .. } = &it.request;
        let query = [
            ("id", it.id.as_str()),
            ("bucket", bucket.as_str()),
            ("prefix", prefix.as_str()),
            ("into", into.as_deref().unwrap_or_default()),
            ("after", visit.params.text("after")),
        ];
        values["keys"] = super::section(visit.client.call(api::LIST_PLANNED_KEYS, &query).await);
    }
    Ok(Reply::Page("restore.html", values))
}

pub async fn create_key(visit: &Visit<'_>) -> Result<Reply> {
    let query = ["bucket", "prefix", "at"].map(|name| (name, visit.params.text(name)));
    let settings = KeySettings { ends_millis: super::keys::expiry(visit)?, ..KeySettings::default() };
    let added = visit.client.submit(api::ADD_VIEW_KEY, &query, settings).await?;
    Ok(Reply::result(json!({ "key": added.key })))
}

pub async fn start(visit: &Visit<'_>) -> Result<Reply> {
    let [bucket, to, prefix] = ["bucket", "to", "prefix"].map(|name| visit.params.text(name).into());
    let [from, into, plan] = ["peer", "into", "plan"].map(|name| visit.params.typed(name).map(String::from));
    let [undelete, versions, force, apply] =
        ["undelete", "versions", "force", "apply"].map(|name| visit.params.has(name));
    let request = RestoreRequest { bucket, to, prefix, from, into, undelete, versions, force, apply, plan };
    let report = visit.client.submit(api::START_RESTORE, &[], &request).await?;
    Ok(Reply::Redirect { to: url("/restore", &[("bucket", request.target()), ("id", &report.id)]), notice: None })
}

pub async fn cancel(visit: &Visit<'_>) -> Result<Reply> {
    visit.client.call(api::CANCEL_RESTORES, &[("bucket", visit.bucket())]).await?;
    let page = url("/restore", &[("bucket", visit.bucket()), ("id", visit.params.text("id"))]);
    Ok(Reply::done(page, "The restore was stopped. What it has written stays."))
}
