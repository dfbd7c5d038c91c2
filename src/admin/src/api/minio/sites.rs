//! `mc admin replicate info` and `status`: this site and the peers of its SiteReplication resources.
//!
//! `mc` counts whatever is not listed as in sync, so everything that is unconfirmed or left out is listed.
use super::error::MinioError;
use super::replication;
use super::request::{Answer, Request, plain};
use hyper::header::HOST;
use isthmus_report::site_replication::{MemberReport, MemberState, SiteReplicationReport};
use isthmus_report::{LinkReport, SiteReport};
use serde_json::{Map, Value, json};
use std::collections::BTreeSet;
use storage_core::lifecycle::{Lifecycle, LifecycleRule};
use storage_object::DocumentKind;

/// Lists the sites. A peer's endpoint is that of its replicator, because sites do not know each other's S3 endpoints.
pub async fn info(request: &Request) -> Answer {
    let members = members(request, "/site-replication").await?;
    if members.is_empty() {
        return plain(json!({"enabled": false}));
    }
    let report: SiteReport = request.ask_replicator("/status").await?;
    let sites = Vec::from_iter(sites(request, &report, &members).into_values());
    plain(json!({"enabled": true, "name": report.site, "sites": sites}))
}

/// Compares buckets, settings and accounts with each peer, and reports on the objects that are on their way.
pub async fn status(request: &Request) -> Answer {
    if request.parameter("entityvalue").is_some() {
        return Err(MinioError::unsupported("isthmus compares no single items for mc: use `isthmus peer verify PEER`"));
    }
    let members = members(request, "/site-replication?fresh=true").await?;
    if members.is_empty() {
        return plain(json!({"Enabled": false}));
    }
    let report: SiteReport = request.ask_replicator("/status?fresh=true&measure=true").await?;
    let mut status = json!({"Enabled": true, "Sites": sites(request, &report, &members)});
    let is_asked = |name: &str| request.parameter(name) == Some("true");
    add_buckets(&mut status, request, &report, &members).await?;
    if is_asked("users") || is_asked("groups") || is_asked("policies") {
        add_accounts(&mut status, request, &report.site, &members).await?;
    }
    if is_asked("metrics") {
        status["Metrics"] = replication::of_members(request, &report, &members)?;
    }
    plain(status)
}

async fn members(request: &Request, path: &str) -> Result<Vec<MemberReport>, MinioError> {
    let report: SiteReplicationReport = request.ask_replicator(path).await?;
    Ok(report.members.into_iter().filter(|member| !member.resources.is_empty()).collect())
}

fn sites(request: &Request, report: &SiteReport, members: &[MemberReport]) -> Map<String, Value> {
    let entry = |id: &str, endpoint: Option<&str>| {
        (id.to_owned(), json!({"name": id, "deploymentID": id, "endpoint": endpoint}))
    };
    let own = entry(&report.site, request.call.headers.get(HOST).and_then(|host| host.to_str().ok()));
    let peers = members.iter().map(|member| {
        entry(&member.site, report.peers.iter().find(|it| it.peer == member.peer).map(|it| it.endpoint.as_str()))
    });
    peers.chain([own]).collect()
}

/// Returns an item's entry for each site, or `None` if it is in sync at all of them. `fields` are MinIO's names for "exists" and
/// "differs". An item counts as existing everywhere, because `mc` would otherwise show an empty cell instead of a cross.
fn differences(
    own: &str,
    members: &[MemberReport],
    fields: [&str; 2],
    is_in_sync: impl Fn(usize) -> bool,
) -> Option<Value> {
    let [exists, differs] = fields;
    let entry = |site: &str, is_in_sync: bool| {
        (site.to_owned(), json!({"DeploymentID": site, exists: true, differs: !is_in_sync}))
    };
    let peers = members.iter().enumerate().map(|(index, member)| entry(&member.site, is_in_sync(index)));
    (!(0..members.len()).all(&is_in_sync)).then(|| peers.chain([entry(own, true)]).collect())
}

/// Returns the buckets that a member is known to have, and to which no link is blocked or has parked versions.
fn confirmed_buckets<'a>(report: &SiteReport, member: &'a MemberReport) -> BTreeSet<&'a str> {
    let mut confirmed =
        BTreeSet::from_iter(member.shared.iter().map(String::as_str).filter(|_| member.state == MemberState::Ready));
    for note in member.pending.iter().chain(&member.conflicts) {
        confirmed.remove(note.bucket.as_str());
    }
    let is_stuck = |link: &LinkReport| link.parked_versions > 0 || link.conditions.iter().any(|it| it.holds);
    for link in report.links.iter().filter(|link| link.peer == member.peer && is_stuck(link)) {
        confirmed.remove(link.bucket.as_str());
    }
    confirmed
}

fn expires_versions(rule: &LifecycleRule) -> bool {
    rule.expires.is_some() || rule.removes_markers || rule.noncurrent.is_some()
}

async fn add_buckets(
    status: &mut Value,
    request: &Request,
    report: &SiteReport,
    members: &[MemberReport],
) -> Result<(), MinioError> {
    let objects = &request.call.objects;
    let local: BTreeSet<String> = objects.buckets.list().await?.into_iter().map(|bucket| bucket.name).collect();
    let mut names = local.clone();
    let mut confirmed = Vec::new();
    for member in members {
        names.extend(member.pending.iter().chain(&member.conflicts).map(|note| note.bucket.clone()));
        confirmed.push(confirmed_buckets(report, member));
    }
    let (mut buckets, mut expiry, mut expiry_count) = (Map::new(), Map::new(), 0);
    for name in &names {
        let is_confirmed = |index: usize| confirmed[index].contains(name.as_str());
        let found = differences(&report.site, members, ["HasBucket", "ReplicationCfgMismatch"], is_confirmed);
        buckets.extend(found.map(|found| (name.clone(), found)));
        if request.parameter("ilm-expiry-rules") != Some("true") || !local.contains(name) {
            continue;
        }
        let Some(document) = objects.buckets.bucket_document(name, DocumentKind::Lifecycle).await? else { continue };
        let lifecycle =
            Lifecycle::parse(&document).map_err(|why| MinioError::unknown(format!("bucket {name}: {why}")))?;
        for (number, rule) in (1u32..).zip(&lifecycle.rules).filter(|(_, rule)| expires_versions(rule)) {
            let id = if rule.id.is_empty() { number.to_string() } else { rule.id.clone() };
            let has_settings = |index: usize| is_confirmed(index) && members[index].agreed().settings;
            let found =
                differences(&report.site, members, ["HasILMExpiryRules", "ILMExpiryRuleMismatch"], has_settings);
            expiry.extend(found.map(|found| (format!("{name}/{id}"), found)));
            expiry_count += 1;
        }
    }
    status["MaxBuckets"] = json!(names.len());
    status["BucketStats"] = buckets.into();
    status["MaxILMExpiryRules"] = json!(expiry_count);
    status["ILMExpiryStats"] = expiry.into();
    Ok(())
}

/// Adds the accounts to a status. They are compared as a whole. Those that a configuration declares are never shared, and are not
/// counted.
async fn add_accounts(
    status: &mut Value,
    request: &Request,
    own: &str,
    members: &[MemberReport],
) -> Result<(), MinioError> {
    let list = request.accounts().await?;
    let users = list.users.into_iter().filter(|it| it.declared_in.is_none()).map(|it| it.name);
    let groups = list.groups.into_iter().filter(|it| it.declared_in.is_none()).map(|it| it.name);
    let policies =
        list.policies.into_iter().filter(|it| it.declared_in.is_none() && !it.is_generated).map(|it| it.name);
    let is_in_sync = |index: usize| {
        let member = &members[index];
        member.state == MemberState::Ready
            && member.accounts_error.is_none()
            && member.accounts_lag_seconds == Some(0.0)
    };
    for (names, action, [count, listed], fields) in [
        (Vec::from_iter(users), "admin:ListUsers", ["MaxUsers", "UserStats"], ["HasUser", "UserInfoMismatch"]),
        (Vec::from_iter(groups), "admin:ListGroups", ["MaxGroups", "GroupStats"], ["HasGroup", "GroupDescMismatch"]),
        (
            Vec::from_iter(policies),
            "admin:ListUserPolicies",
            ["MaxPolicies", "PolicyStats"],
            ["HasPolicy", "PolicyMismatch"],
        ),
    ] {
        status[count] = json!(names.len());
        let Some(found) = differences(own, members, fields, is_in_sync) else { continue };
        let may_list = request.call.caller.may(action);
        let shown = |(number, name): (u32, String)| if may_list { name } else { format!("(hidden {number})") };
        status[listed] = (1..).zip(names).map(shown).map(|name| (name, found.clone())).collect();
    }
    Ok(())
}
