//! The pages for replication rules and for connecting sites.
use super::{Reply, Visit};
use crate::console::error::Result;
use crate::report::resources::{RuleOutcome, RuleRequest};
use crate::report::transport::TransportReport;
use hyper::Method;
use serde_json::{Value as Json, json};

pub async fn list(visit: &Visit<'_>) -> Result<Reply> {
    let mut values = resources(visit).await?;
    values["access"] = visit.client.get("/peer-access", &[]).await?;
    Ok(Reply::Page("rules.html", values))
}

pub async fn sites(visit: &Visit<'_>) -> Result<Reply> {
    let mut values = resources(visit).await?;
    // An older replicator lacks the route.
    let transports = visit.client.get::<Vec<TransportReport>>("/transport", &[]).await.unwrap_or_default();
    let facts =
        |it: &TransportReport| json!({ "peer": it.peer, "facts": ([it.network_facts(), it.backlog_facts()].concat()) });
    values["transports"] = transports.iter().map(facts).collect();
    Ok(Reply::Page("sites.html", values))
}

async fn resources(visit: &Visit<'_>) -> Result<Json> {
    let (report, resources) = tokio::try_join!(
        visit.client.get::<Json>("/status", &[("fresh", "true")]),
        visit.client.get::<Json>("/resources", &[])
    )?;
    Ok(json!({ "report": report, "resources": resources, "bucket": visit.bucket() }))
}

/// Creates a rule, or only shows its YAML.
pub async fn create(visit: &Visit<'_>) -> Result<Reply> {
    let params = &visit.params;
    let request = RuleRequest {
        bucket: params.required("bucket")?.to_owned(),
        peer: params.required("peer")?.to_owned(),
        both: params.has("both"),
        version_deletes: params.has("version_deletes"),
        dry_run: params.has("dry_run"),
    };
    let outcome: RuleOutcome = visit.client.submit(Method::POST, "/rules", &request).await?;
    Ok(Reply::result(json!({ "rule": outcome, "request": request })))
}

pub async fn delete(visit: &Visit<'_>) -> Result<Reply> {
    let name = visit.params.required("name")?;
    visit.client.command::<Json>(Method::DELETE, "/rules", &[("name", name)]).await?;
    Ok(Reply::done("/rules", format!("Rule {name} was deleted at this site. No objects were deleted.")))
}

pub async fn invite(visit: &Visit<'_>) -> Result<Reply> {
    let query = [("site", visit.params.required("site")?), ("address", visit.params.text("address").trim())];
    let invitation: Json = visit.client.command(Method::POST, "/invite", &query).await?;
    Ok(Reply::result(json!({ "invitation": invitation })))
}

pub async fn join(visit: &Visit<'_>) -> Result<Reply> {
    let token = json!({ "token": visit.params.required("token")? });
    let joined: Json = visit.client.submit(Method::POST, "/join", token).await?;
    let peer = joined["peer"].as_str().unwrap_or_default();
    Ok(Reply::done(
        "/sites",
        format!("This site has joined {peer}. Next, create a rule at the site that has the bucket."),
    ))
}
