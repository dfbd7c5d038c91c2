//! Says before a planned switch what clients will find changed, although no write is lost.
use crate::shared::client::{api, call};
use crate::shared::gaps;
use crate::shared::socket::Error;
use crate::{RequestArgs, status};
use isthmus_support::words::{printable, some_of};
use std::time::Duration;
use tokio::time::timeout;

/// How long a switch waits for a comparison that can only lead to a warning.
const WARNING_TIMEOUT: Duration = Duration::from_secs(3);

/// Compares this site with the other end of a switch to `to`, and warns of the differences. Returns whether clients will
/// read other objects.
///
/// # Errors
/// With `is_strict`, there is a difference, or the comparison is incomplete.
pub(super) async fn check(request: &RequestArgs, group: &str, to: &str, is_strict: bool) -> Result<bool, Error> {
    let reports = call(&request.socket, api::LIST_FAILOVER_GROUPS).send().await?;
    let Some(report) = reports.iter().find(|report| report.group == group) else { return Ok(false) };
    let peers = match &report.active_site {
        Some(active) if active == to => Vec::new(),
        // Only the old site can tell which of its settings the new one lacks.
        Some(active) if is_strict && *active != report.site => {
            return Err(Error::refused(format!("run a switch with --strict at the active site {active}")));
        }
        _ if to != report.site => vec![to.to_owned()],
        Some(active) => vec![active.clone()],
        None => report.peers.clone(),
    };
    let selects = |bucket: &str| storage_core::bucket_pattern::selects(&report.include, &report.exclude, bucket);
    let mut objects_differ = false;
    for peer in &peers {
        let query = [("peer", peer.as_str())];
        let comparing =
            Box::pin(async { tokio::join!(gaps::ask(request, peer), status::sites::ask(&request.socket, &query)) });
        let limit = if is_strict { Duration::MAX } else { WARNING_TIMEOUT };
        let (readiness, view) = timeout(limit, comparing).await.unwrap_or_default();
        let excluded = view.protection.unprotected.iter().filter(|it| it.is_excluded && selects(&it.bucket));
        warn_of_exclusions(&Vec::from_iter(excluded.map(|it| it.bucket.as_str())), peer);
        let lacking = readiness.gaps.iter().filter(|gap| gap.bucket.as_deref().is_none_or(selects));
        let mut found = Vec::from_iter(lacking.map(|gap| gaps::describe(gap, peer)));
        let contents = view.contents.as_ref();
        let deleted = contents.and_then(|all| all.describe(|it| it.outlook.is_of_delete() && selects(&it.bucket)));
        objects_differ |= deleted.is_some();
        found.extend(deleted);
        if !readiness.unknown.is_empty() || contents.is_none_or(|it| it.unchecked().is_some()) {
            found.push(format!("not everything was compared with {peer}; see `isthmus failover plan {peer}`"));
        }
        if !found.is_empty() {
            let text = some_of(&found, "; ");
            if is_strict {
                return Err(Error::refused(format!("nothing was changed, because {text}")));
            }
            eprintln!("WARNING  {}", printable(&crate::shared::target::hinted(&text)));
        }
    }
    Ok(objects_differ)
}

/// Says what a switch means for the group's buckets that site replication leaves out.
fn warn_of_exclusions(buckets: &[&str], peer: &str) {
    if !buckets.is_empty() {
        eprintln!(
            "NOTE  the switch does not wait for {}, which site replication with {peer} excludes. Each site keeps its own \
             contents, and a standby refuses writes unless the group excludes the bucket too",
            some_of(buckets, ", ")
        );
    }
}

/// Warns of what the options of a switch cost.
pub(super) fn warn_of_options(skipped: &[String], is_for_maintenance: bool) {
    if !skipped.is_empty() {
        eprintln!(
            "WARNING  the switch does not wait for {}: their role moves too, but whatever has not been replicated is missing \
             at the new active site, and what was deleted may still be there",
            printable(&skipped.join(", "))
        );
    }
    if is_for_maintenance {
        eprintln!(
            "NOTE  multipart uploads that began at the old site need it until they end; wait for them before you stop it"
        );
    }
}
