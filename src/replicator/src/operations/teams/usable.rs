//! Tells a team whether it can write to a bucket, and how far back it can restore it. Pure.
use isthmus_backend::recovery_window::Recoverable;
use isthmus_report::failover::{GroupReport, Role};
use isthmus_report::teams::{Replicated, TeamBucket};
use storage_s3::serving::Obstacle;

/// The percentage of use from which a bucket counts as nearly full. It refuses large objects well before it is full.
const NEARLY_FULL_PERCENT: u64 = 90;
const HOUR_MILLIS: u64 = 3_600_000;

/// Returns the condition Writable. `group` is the one that keeps this site from accepting the bucket's writes.
pub(super) fn writable(
    row: &TeamBucket,
    kept: Option<&Recoverable>,
    obstacle: Option<Obstacle>,
    group: Option<&GroupReport>,
    is_out_of_entries: bool,
) -> Replicated {
    let is_served = |it: &GroupReport| it.role == Role::Standby && it.active_site.iter().any(|at| it.is_usable(at));
    let is_history_full = kept.is_some_and(|it| it.is_at_limit);
    let roles = group.map(GroupReport::summary).unwrap_or_default();
    let (is_writable, reason, message) = match (group, obstacle, row.used_percent()) {
        (Some(it), ..) if !(row.follows_failover && is_served(it)) => (false, "Standby", roles.as_str()),
        (None, Some(it @ (Obstacle::Full | Obstacle::Unavailable)), _) => (false, "StoreNotWritable", it.message()),
        _ if is_history_full => (false, "HistoryFull", "deleted data is at its limit; raise spec.quota, or wait"),
        (.., Some(100..)) => (false, "Full", "the quota is used up; raise spec.quota, or delete versions"),
        _ if is_out_of_entries => (false, "Full", "the bucket has too many entries; raise spec.quota, or delete some"),
        (.., Some(NEARLY_FULL_PERCENT..)) => (true, "NearlyFull", "raise spec.quota, or delete versions"),
        (Some(_), ..) => (true, "ActiveElsewhere", roles.as_str()),
        _ => (true, "Writable", "the bucket accepts writes"),
    };
    let caveat = if is_writable && row.follows_failover { "; the class's endpoint.url is not checked" } else { "" };
    Replicated::new(is_writable, reason, format!("{message}{caveat}"))
}

/// Returns the start of the history. Once the window moves, it advances hourly, because each change is a write to the API server.
pub(super) fn restorable_since(kept: &Recoverable, now_millis: u64) -> Option<u64> {
    let moving = now_millis.saturating_sub(u64::from(kept.days?) * 24 * HOUR_MILLIS);
    Some(kept.complete_since_millis?.max(moving.next_multiple_of(HOUR_MILLIS)))
}

#[cfg(test)]
mod tests {
    use super::*;
    use isthmus_report::failover::{GroupMember, Line};

    #[test]
    fn a_moving_window_is_rounded_to_a_time_that_can_be_restored() {
        let kept = |since| Recoverable { days: Some(1), complete_since_millis: Some(since), ..Default::default() };
        assert_eq!(restorable_since(&kept(5), HOUR_MILLIS), Some(5));
        assert_eq!(restorable_since(&kept(7), 24 * HOUR_MILLIS + 7), Some(HOUR_MILLIS));
        assert_eq!(restorable_since(&Recoverable::default(), HOUR_MILLIS), None);
    }

    #[test]
    fn a_standby_is_not_writable_while_the_active_site_is_silent() {
        let active_site = Some("ams".into());
        let members = vec![GroupMember { site: "ams".into(), line: Line::Lost, ..Default::default() }];
        let group =
            GroupReport { group: "site".into(), role: Role::Standby, active_site, members, ..Default::default() };
        let row = TeamBucket { follows_failover: true, ..Default::default() };
        let condition = writable(&row, None, None, Some(&group), false);
        assert_eq!(
            condition,
            Replicated::new(false, "Standby", "group site: no site is known to accept writes (term 0)")
        );
    }
}
