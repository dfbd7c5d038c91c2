//! Lets a site serve clients with the role that it has and, on request, with incomplete data.
use crate::Replicator;
use crate::error::AdminError;
use isthmus_report::failover::{DEFAULT_GROUP, GroupReport};

const NOTHING_TO_CONFIRM: &str =
    "there is nothing to confirm: this site is waiting for no data, and has no default failover group";
const STAYS_INCOMPLETE: &str = "this site may be incomplete, and a client that mirrors it would delete what it lacks; to \
                                answer with the data that it has anyway, run `isthmus failover confirm --accept-incomplete`";

/// Confirms the site's role in a group, and with `accepts_incomplete` also closes the site's gaps. The report names no group if
/// only gaps were closed.
pub async fn confirm(
    replicator: &Replicator,
    group: &str,
    accepts_incomplete: bool,
) -> Result<GroupReport, AdminError> {
    let confirmed = match replicator.failover.confirm(group).await {
        Err(AdminError::NotFound(_)) if group == DEFAULT_GROUP => None,
        confirmed => Some(confirmed?),
    };

    if accepts_incomplete {
        let closed = replicator.completeness.confirm().await;
        let had_gaps = closed.map_err(|error| AdminError::Unavailable(error.to_string()))?;
        return match confirmed {
            // The first report may still name the resync as a problem.
            Some(first) if had_gaps => {
                Ok(replicator.failover.reports().into_iter().find(|it| it.group == group).unwrap_or(first))
            }
            Some(report) => Ok(report),
            None if had_gaps => Ok(GroupReport { site: replicator.site_id.clone(), ..GroupReport::default() }),
            None => Err(AdminError::NotFound(NOTHING_TO_CONFIRM.into())),
        };
    }

    let mut awaited = replicator.completeness.awaited();
    if !awaited.is_empty() {
        awaited.push(STAYS_INCOMPLETE.into());
    }
    match confirmed {
        Some(mut report) => {
            report.problems.extend(awaited);
            Ok(report)
        }
        None if awaited.is_empty() => Err(AdminError::NotFound(NOTHING_TO_CONFIRM.into())),
        None => Err(AdminError::Conflict(awaited.join("; "))),
    }
}
