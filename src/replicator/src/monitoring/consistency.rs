//! Judges the replica that a link of this process writes.
use crate::outbound::send::far_end::FarEnd;
use crate::outbound::send::link_watch::LinkWatch;
use isthmus_link::order::{Disorder, Wait};
use isthmus_report::LinkReport;
use isthmus_report::consistency::{Blocker, Consistency, ReplicaState};
use isthmus_rule::Rule;
use std::collections::BTreeSet;

/// The smallest version whose transfer is reported as blocking a link. A smaller one is only the first of a backlog,
/// and skipping it would gain nothing.
const BLOCKER_BYTES_MIN: u64 = 1 << 20;

/// Sets the state and the blocker of a `replica` that has been dated.
pub(super) fn judge(replica: &mut Consistency, link: &LinkReport, rule: &Rule, watch: &LinkWatch) {
    let order = watch.route.borrow().as_ref().and_then(|route| route.limits.order.shown.lock().clone());
    let is_ordered = rule.orders_to(&link.peer);
    let Some(order) = order.filter(|_| is_ordered) else {
        // Such a rule acknowledges a write only once the peer has it.
        let is_synchronous = rule.synchronous.is_some_and(|it| it.needs_all && !it.continues);
        let has_drained = replica.as_of.is_some() && !replica.is_behind && link.existing_versions == Some(0);
        replica.state = match &*watch.far_end.borrow() {
            _ if is_synchronous && has_drained => ReplicaState::Consistent,
            _ if is_synchronous || is_ordered => ReplicaState::Unknown,
            Some(FarEnd::Site(connection)) if connection.publishes() => ReplicaState::Unordered,
            Some(_) => ReplicaState::ExternalDestination,
            None => ReplicaState::Unordered,
        };
        return;
    };
    replica.is_serial = order.is_serial;
    replica.state = match order.disorder {
        _ if link.refills_peer() => ReplicaState::Resync,
        // The rule has changed, or the peer has lost the bucket.
        None if replica.as_of.is_none() => ReplicaState::Unknown,
        None => ReplicaState::Consistent,
        Some(Disorder::Backfill) => ReplicaState::Backfill,
        Some(Disorder::Resync) => ReplicaState::Resync,
        Some(Disorder::Skipped) => ReplicaState::Skipped,
        Some(Disorder::Settling) => ReplicaState::Settling,
        Some(Disorder::Unrecorded) => ReplicaState::OrderUnrecorded,
    };
    let is_slow = replica.is_behind && link.is_running();
    let blocker = order.blocker.filter(|it| match it.cause {
        Wait::Transfer => is_slow && it.bytes >= BLOCKER_BYTES_MIN,
        Wait::Retry => is_slow,
        Wait::Parked => true,
    });
    replica.blocker = blocker.map(|it| Blocker {
        version_id: it.version_id.to_string(),
        bytes: it.bytes,
        has_failed: matches!(it.cause, Wait::Retry | Wait::Parked),
        key: Some(it.key),
    });
}

/// Withdraws the claim of each replica to which another site may relay what it has received out of order. `links` are those of
/// the `replicas`.
pub(super) fn doubt_relayed(
    replicas: &mut [Consistency],
    links: &[&LinkReport],
    relays: impl Fn(&Consistency) -> bool,
) {
    let doubtful = replicas.iter().zip(links).filter(|(it, _)| it.state != ReplicaState::Consistent && relays(it));
    let buckets = BTreeSet::from_iter(doubtful.map(|(_, link)| (&link.bucket, link.is_running())));
    for (replica, link) in replicas.iter_mut().zip(links) {
        // The traffic keeps the state steady while the backlog comes and goes.
        let is_busy = link.oldest_pending.is_some() || link.traffic.is_some_and(|it| it.bytes_per_second.current > 0);
        // A relay that receives nothing can overtake only an old backlog.
        let is_overtaken = (is_busy && buckets.contains(&(&link.bucket, true)))
            || (replica.is_behind && buckets.contains(&(&link.bucket, false)));
        if is_overtaken && replica.state == ReplicaState::Consistent && relays(replica) {
            replica.state = ReplicaState::Settling;
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use isthmus_report::LinkState;

    #[test]
    fn a_skip_at_one_site_puts_in_doubt_only_the_replicas_that_its_relay_can_overtake() {
        use ReplicaState::{Consistent, Settling, Skipped};
        for (relays, state, [old, new]) in [
            (true, LinkState::Live, [Settling, Settling]),
            (true, LinkState::PeerDown, [Settling, Consistent]),
            (false, LinkState::Live, [Consistent, Consistent]),
        ] {
            let backlogs = [("a", Some(0)), ("a", Some(0)), ("a", Some(8_999)), ("a", None), ("b", Some(0))];
            let links = backlogs.map(|(bucket, oldest_pending)| LinkReport {
                bucket: bucket.into(),
                state: state.into(),
                measured_at: 9_000,
                lag_seconds: Some(0.0),
                oldest_pending,
                ..LinkReport::default()
            });
            let mut replicas = links.each_ref().map(|link| {
                let mut replica = Consistency { state: Consistent, ..Consistency::default() };
                replica.date(link);
                replica
            });
            replicas[0].state = Skipped;
            doubt_relayed(&mut replicas, &links.each_ref(), |_| relays);
            assert_eq!(replicas.map(|it| it.state), [Skipped, old, new, Consistent, Consistent]);
        }
    }
}
