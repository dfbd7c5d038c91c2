//! The page that shows which site is active, and starts switches and forced failovers.
use super::{Reply, Visit};
use crate::api::operations as api;
use crate::console::error::Result;
use serde_json::json;

pub async fn show(visit: &Visit<'_>) -> Result<Reply> {
    let groups = visit.client.call(api::LIST_FAILOVER_GROUPS, &[]).await?;
    Ok(Reply::Page("failover.html", json!({ "groups": groups })))
}

pub async fn allow(visit: &Visit<'_>) -> Result<Reply> {
    visit.client.call(api::ALLOW_FAILOVER, &[("confirm_start", "true")]).await?;
    Ok(Reply::done("/failover", "Failovers are allowed here. Allow them at the other sites too."))
}

pub async fn confirm(visit: &Visit<'_>) -> Result<Reply> {
    visit.client.call(api::CONFIRM_ROLE, &[("group", visit.params.required("group")?)]).await?;
    Ok(Reply::done("/failover", "Your confirmation was recorded."))
}

pub async fn switch(visit: &Visit<'_>) -> Result<Reply> {
    let query = [("group", visit.params.required("group")?), ("to", visit.params.required("to")?)];
    visit.client.call(api::START_SWITCH, &query).await?;
    Ok(Reply::done("/failover", "The switch has started."))
}

pub async fn force(visit: &Visit<'_>) -> Result<Reply> {
    let query = [("group", visit.params.required("group")?), ("lost", visit.params.required("lost")?)];
    let message = if visit.client.call(api::FORCE_FAILOVER, &query).await?.restores.is_empty() {
        "The failover was forced."
    } else {
        "The failover was forced. Some buckets were not replicated in order: check their backups and tables, or restore them."
    };
    Ok(Reply::done("/failover", message))
}
