//! The forms that connect sites, and set up, change and stop the replication of the whole site.
use super::{Reply, Visit};
use crate::api::operations as api;
use crate::console::error::{Error, Result};
use crate::console::params::Params;
use crate::setup::joining::token::TokenContents;
use crate::setup::site_replication::{SiteOutcome, WindowNote};
use serde_json::{Value as Json, json};

/// The form's fields, by their paths in the spec of a SiteReplication.
const LISTS: [&str; 2] = ["buckets.include", "buckets.exclude"];
const DAYS: [&str; 2] = ["recoveryWindow", "historyWindow"];
const TEXTS: [&str; 5] =
    ["settings", "accounts", "introductions", "template.recoveryPointObjective", "template.bandwidthLimit"];

/// Returns a request with only the edited fields, so that the rest of the resource and other people's changes stay.
fn request(params: &Params, peer: Option<&str>, on_join: bool, dry_run: bool) -> Json {
    let mut spec = json!({});
    let paths = LISTS.into_iter().chain(DAYS).chain(TEXTS);
    for path in paths.filter(|path| params.typed(path) != params.typed(&format!("old_{path}"))) {
        *path.split('.').fold(&mut spec, |parent, name| &mut parent[name]) = match params.typed(path) {
            Some(list) if LISTS.contains(&path) => list.split([',', ' ']).filter(|it| !it.is_empty()).collect(),
            Some(days) if DAYS.contains(&path) => json!(format!("{days}d")),
            text => json!(text),
        };
    }
    let peer = peer.map(|name| json!({ "name": name, "direction": params.typed("direction").unwrap_or("Both") }));
    json!({ "peers": peer.as_slice(), "spec": spec, "on_join": on_join, "dry_run": dry_run })
}

async fn submit(visit: &Visit<'_>, request: Json) -> Result<SiteOutcome> {
    visit.client.submit(api::SET_UP_SITE_REPLICATION, &[], request).await
}

/// Adds a peer, changes the resource of a member, or without a peer sets the site's recovery window.
pub async fn save(visit: &Visit<'_>) -> Result<Reply> {
    let peer = visit.params.typed("peer");
    if let Some(peer) = peer.filter(|_| visit.params.has("edit")) {
        // The request would add the peer again, with the default options.
        let report = visit.client.call(api::GET_SITE_REPLICATION, &[]).await?;
        let member = report.member(peer).filter(|it| !it.resources.is_empty());
        member.ok_or_else(|| Error::invalid(format!("The replication with {peer} was stopped. Reload the page.")))?;
    }
    let bucket_notes = submit(visit, request(&visit.params, peer, false, false)).await?.notes();
    Ok(done("The change was saved at this site. Each of the other sites has its own settings.", &bucket_notes))
}

/// Returns to the list of sites, unless there are notes, which stay until the user has read them.
fn done(message: &str, bucket_notes: &[WindowNote]) -> Reply {
    if bucket_notes.is_empty() {
        return Reply::done("/sites", message);
    }
    Reply::result(json!({ "saved": message, "bucket_notes": bucket_notes }))
}

pub async fn stop(visit: &Visit<'_>) -> Result<Reply> {
    let peer = visit.params.required("peer")?;
    let stopped = visit.client.call(api::STOP_SITE_REPLICATION, &[("peers", peer)]).await?;
    let rest = if stopped.not_notified.is_empty() { "" } else { " Stop it at that site too." };
    Ok(Reply::done("/sites", format!("Site replication with {peer} was stopped. No objects were deleted.{rest}")))
}

/// Agrees to site replication with a new peer, if the form asks for it. A dry run finds mistakes before a token is used.
async fn consent(visit: &Visit<'_>, peer: &str, on_join: bool, dry_run: bool) -> Result<SiteOutcome> {
    let mut request = request(&visit.params, Some(peer), on_join, dry_run);
    let token = visit.params.typed("token").and_then(|token| TokenContents::read(token).ok());
    request["invited_recovery_days"] = json!(token.and_then(|token| token.recovery_days));
    if visit.params.has("all") { submit(visit, request).await } else { Ok(SiteOutcome::default()) }
}

pub async fn invite(visit: &Visit<'_>) -> Result<Reply> {
    let site = visit.params.required("site")?;
    consent(visit, site, true, true).await?;
    let query = [("site", site), ("address", visit.params.text("address").trim())];
    let mut invitation = visit.client.call(api::INVITE_SITE, &query).await?;
    let outcome = consent(visit, site, true, false).await?;
    let bucket_notes = outcome.notes();
    invitation.token = TokenContents::with_window(&invitation.token, outcome.recovery_days).map_err(Error::invalid)?;
    let is_whole_site = visit.params.has("all");
    Ok(Reply::result(json!({ "invitation": invitation, "is_whole_site": is_whole_site, "bucket_notes": bucket_notes })))
}

pub async fn join(visit: &Visit<'_>) -> Result<Reply> {
    let token = visit.params.required("token")?;
    consent(visit, &TokenContents::read(token).map_err(Error::invalid)?.token.from, true, true).await?;
    let peer = visit.client.submit(api::JOIN_SITE, &[], json!({ "token": token })).await?.peer;
    let joined = format!("This site has joined {peer}.");
    let partly =
        |error: Error| Error { message: format!("{joined} Nothing is replicated: {}", error.message), ..error };
    let bucket_notes = consent(visit, &peer, false, false).await.map_err(partly)?.notes();
    Ok(done(&joined, &bucket_notes))
}
