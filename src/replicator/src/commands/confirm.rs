//! Lets a site serve clients with the role and the data that it has.
use crate::Replicator;
use crate::error::AdminError;
use isthmus_report::failover::{DEFAULT_GROUP, GroupReport};

const NOTHING_TO_CONFIRM: &str =
    "there is nothing to confirm: this site is waiting for no data, and has no default failover group";

/// Confirms the site's role in a group, and closes the site's gaps. The report names no group if only gaps were closed.
pub async fn confirm(replicator: &Replicator, group: &str) -> Result<GroupReport, AdminError> {
    let confirmed = replicator.failover.confirm(group).await;
    let has_no_group = group == DEFAULT_GROUP && matches!(confirmed, Err(AdminError::NotFound(_)));
    if confirmed.is_err() && !has_no_group {
        return confirmed;
    }

    let closed = replicator.completeness.confirm().await;
    let had_gaps = closed.map_err(|error| AdminError::Unavailable(error.to_string()))?;
    match (has_no_group, had_gaps) {
        (true, true) => Ok(GroupReport { site: replicator.site_id.clone(), ..GroupReport::default() }),
        (true, false) => Err(AdminError::NotFound(NOTHING_TO_CONFIRM.into())),
        (false, _) => confirmed,
    }
}
