//! Turns what is known about a member into its report. Pure.
use super::{Known, allowed};
use isthmus_report::site_replication::{BucketNote, MemberReport, MemberState};
use isthmus_rule::site_replication::Member;
use storage_core::shared_buckets::BucketState;

/// How long the result of a successful exchange counts as current. Idle sites repeat theirs several times as often.
const CURRENT_MILLIS: u64 = 60_000;

pub(super) fn member(
    member: &Member,
    known: &Known,
    keeps_deleted: bool,
    store_error: Option<&str>,
    now: u64,
) -> MemberReport {
    let seconds_since = |at: u64| now.saturating_sub(at) as f64 / 1000.0;
    let is_current = |at: u64| now.saturating_sub(at) < CURRENT_MILLIS;
    let contact = &known.contact;
    let is_listed = known.buckets.as_ref().is_some_and(|status| status.is_known);
    let (state, message) = match (contact.state, store_error) {
        (MemberState::Ready | MemberState::Starting, Some(why)) => (MemberState::Failing, Some(why.to_owned())),
        (MemberState::Ready, _) if !contact.compared_at.is_some_and(is_current) => {
            (MemberState::Failing, Some("the last exchange has not finished; see isthmus status --workers".into()))
        }
        (MemberState::Ready, _) if !is_listed => (MemberState::Starting, None),
        (state, _) => (state, contact.message.clone()),
    };
    let mut report = MemberReport {
        peer: member.peer.clone(),
        site: member.site_id.clone(),
        resources: Vec::from_iter(Some(member.resource.clone()).filter(|name| !name.is_empty())),
        classes: member.classes.iter().map(|class| class.name.clone()).collect(),
        state,
        message,
        here: allowed(member, keeps_deleted),
        there: contact.there,
        compared_at: contact.compared_at,
        overridden: known.derivation.overridden.iter().cloned().collect(),
        ..MemberReport::default()
    };
    let mut oldest = None;
    for (bucket, status) in known.buckets.iter().flat_map(|status| &status.buckets) {
        report.shared.extend(status.binding.as_ref().map(|_| bucket.clone()));
        let list = match status.state {
            BucketState::InSync if status.detail.is_empty() => continue,
            BucketState::InSync => {
                report.differing_team_buckets.extend(status.is_of_class.then(|| bucket.clone()));
                &mut report.warnings
            }
            BucketState::Conflict | BucketState::Blocked if status.is_of_class => &mut report.team_conflicts,
            BucketState::Pending | BucketState::Blocked => {
                oldest = Some(status.since_millis.min(oldest.unwrap_or(u64::MAX)));
                &mut report.pending
            }
            BucketState::Conflict => &mut report.conflicts,
            BucketState::Declined | BucketState::Skipped => &mut report.skipped,
        };
        list.push(BucketNote { bucket: bucket.clone(), message: status.detail.clone() });
    }
    report.settings_lag_seconds = oldest.map(seconds_since).or((state == MemberState::Ready).then_some(0.0));
    if report.agreed().accounts {
        let are_alike = known.accounts_error.is_none() && !known.are_accounts_behind;
        let lag = |at| if are_alike && is_current(at) { 0.0 } else { seconds_since(at) };
        report.accounts_lag_seconds = known.accounts_alike_at.map(lag);
        report.accounts_error.clone_from(&known.accounts_error);
    }
    report
}

/// Changes the last report on a member after a new exchange has taken too long.
pub(super) fn unconfirmed(mut report: MemberReport) -> MemberReport {
    if report.state == MemberState::Ready {
        report.state = MemberState::Starting;
        report.message = Some("the sites are still comparing their buckets".into());
        report.settings_lag_seconds.take_if(|lag| *lag == 0.0);
    }
    report
}
