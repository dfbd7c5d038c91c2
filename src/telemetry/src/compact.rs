//! Decides which links, rules and buckets have series of their own with `compact_metrics`. All others are combined under the
//! name `*`, so that sums stay complete and alerts still fire. Pure.
use super::link_series::{Member, Row};
use isthmus_report::guarantee::{GuaranteeReport, OptionState};
use isthmus_report::labels::{LinkLabels, OTHERS};
use isthmus_report::{BucketReport, LinkState, ScanReport};
use std::collections::BTreeMap;
use std::sync::Arc;

/// The maximum number of links that get their own series because of a problem. As many more get them because they are busy.
pub(super) const NAMED_MAX: usize = 100;
/// The dashboards show this many of the largest buckets.
const BUCKETS_MAX: usize = 20;
/// How long a link is still counted in its own series after the reason for that has ended.
const COUNTING_MS: u64 = 5 * 60_000;
/// How long a link keeps its own series after the reason for them has ended. It exceeds `COUNTING_MS`, so that every Prometheus
/// server scrapes the last counts.
const NAMED_MS: u64 = 10 * 60_000;
/// The lag above which a link gets its own series, before its versions count as late.
const LAG_SECONDS_MAX: f64 = 30.0;
/// The backlog above which IsthmusBacklogGrows can fire.
const BACKLOG_VERSIONS_MAX: u64 = 1_000;
/// The rule label of the combined links that have a recovery point objective. Another lag alert applies to them.
const OTHERS_WITH_RPO: &str = "*rpo";

/// A link's claim to series of its own. It begins at a scrape, so Prometheus sees a counter before its first increase.
#[derive(Clone, Copy)]
pub(super) struct Name {
    is_for_error: bool,
    renewed_at: u64,
    pub is_counting: bool,
}

/// Limits how many links get their own series. Busy links have a separate limit, so that they cannot crowd out those with a
/// problem.
pub(super) struct Names([usize; 2]);

impl Names {
    pub fn taken(names: impl Iterator<Item = Name>) -> Self {
        let mut taken = [0; 2];
        names.for_each(|name| taken[usize::from(name.is_for_error)] += 1);
        Names(taken)
    }

    /// Returns a link's name after a scrape. A link never loses it during a problem, which would restart its alerts.
    pub fn renew(&mut self, name: Option<Name>, is_troubled: bool, is_active: bool, now: u64) -> Option<Name> {
        let renewed = |is_for_error| Some(Name { is_for_error, renewed_at: now, is_counting: true });
        if let Some(name) = name.filter(|name| is_troubled || (is_active && !name.is_for_error)) {
            return renewed(name.is_for_error);
        }
        let taken = &mut self.0[usize::from(is_troubled)];
        if (is_troubled || is_active) && *taken < NAMED_MAX {
            *taken += 1;
            return renewed(is_troubled);
        }
        let name = name?;
        let age = now.abs_diff(name.renewed_at);
        (name.is_counting || age < NAMED_MS).then_some(Name { is_counting: age < COUNTING_MS, ..name })
    }
}

/// Whether an alert may soon fire for a link. An idle link whose peer is down has no problem of its own.
pub(super) fn is_troubled(link: &Member, now: u64) -> bool {
    // A link that waits for the next scan has lag all the time.
    let usual_seconds = if link.unscanned_since.is_some() { 600.0 } else { LAG_SECONDS_MAX };
    let allowed_seconds = link.rpo_seconds.map_or(usual_seconds, |rpo| rpo.min(usual_seconds));
    link.complete_until().is_some_and(|at| now.saturating_sub(at) as f64 / 1000.0 > allowed_seconds)
        || link.gauges.backlog.is_some_and(|it| it.versions > BACKLOG_VERSIONS_MAX || it.clock_ahead > 0)
        || link.gauges.parked.is_some_and(|parked| parked.iter().any(|versions| *versions > 0))
        || link.feed_state.is_some_and(|state| state != "live")
        || link.state == Some(LinkState::Blocked.word())
}

/// Combines the links without a name by peer. Every peer gets the row `*`, because its counters must never disappear.
pub(super) fn group(named: &[Row], others: Vec<(Arc<LinkLabels>, Member)>) -> Vec<Row> {
    let mut groups: BTreeMap<(&str, &str), Vec<Member>> = BTreeMap::new();
    for labels in named.iter().map(|row| &row.labels).chain(others.iter().map(|(labels, _)| labels)) {
        groups.entry((&labels.peer, OTHERS)).or_default();
    }
    for (labels, link) in &others {
        let rule = if link.rpo_seconds.is_some() { OTHERS_WITH_RPO } else { OTHERS };
        groups.entry((&labels.peer, rule)).or_default().push(*link);
    }
    let row = |((peer, rule), members): ((&str, &str), Vec<Member>)| {
        let labels = Arc::new(LinkLabels { rule: rule.into(), bucket: OTHERS.into(), peer: peer.into() });
        Row { labels, members, counters: None }
    };
    groups.into_iter().map(row).collect()
}

/// Keeps the largest buckets and those closest to their quota, and adds up the others.
pub(super) fn buckets(all: &[BucketReport]) -> Vec<BucketReport> {
    let measures: [fn(&BucketReport) -> Option<f64>; 3] =
        [|it| Some(it.bytes as f64), |it| Some(it.objects as f64), BucketReport::used];
    let mut is_named = vec![false; all.len()];
    for measure in measures {
        let mut ranked: Vec<(f64, usize)> =
            all.iter().enumerate().filter_map(|(index, it)| Some((measure(it)?, index))).collect();
        ranked.sort_by(|a, b| b.0.total_cmp(&a.0));
        ranked.iter().take(BUCKETS_MAX).for_each(|(_, index)| is_named[*index] = true);
    }
    let (mut named, mut others) = (Vec::new(), None);
    for (bucket, is_named) in all.iter().zip(is_named) {
        if is_named {
            named.push(bucket.clone());
        } else {
            let sum = others.get_or_insert_with(|| BucketReport { bucket: OTHERS.into(), ..BucketReport::default() });
            sum.objects += bucket.objects;
            sum.bytes += bucket.bytes;
        }
    }
    named.extend(others);
    named
}

/// Keeps the rules whose options fail, and combines the others into their worst known state.
pub(super) fn guarantees(site: &str, all: &[GuaranteeReport]) -> Vec<GuaranteeReport> {
    let mut named = Vec::new();
    let mut others = GuaranteeReport { rule: OTHERS.into(), bucket: OTHERS.into(), ..GuaranteeReport::default() };
    let worse = |a: &Option<OptionState>, b: &Option<OptionState>| {
        let works = a.iter().chain(b).filter_map(|state| state.works).min();
        Some(OptionState { works, ..OptionState::default() })
    };
    for rule in all {
        let fails = rule.is_degraded == Some(true) || rule.options().any(|(_, state)| state.works == Some(false));
        if fails && named.len() < NAMED_MAX {
            named.push(rule.clone());
            continue;
        }
        others.conditional_writes = worse(&others.conditional_writes, &rule.conditional_writes);
        others.synchronous = worse(&others.synchronous, &rule.synchronous);
        others.is_degraded = others.is_degraded.max(rule.is_degraded);
        if rule.deciding_site.as_deref() == Some(site) {
            others.deciding_site.clone_from(&rule.deciding_site);
        }
    }
    named.push(others);
    named
}

/// Keeps the external buckets that fail, and combines the others by peer. All events are counted under `*`.
pub(super) fn scans(all: &[ScanReport]) -> Vec<ScanReport> {
    let (mut named, mut peers) = (Vec::new(), BTreeMap::new());
    for scan in all {
        let empty = || ScanReport { peer: scan.peer.clone(), bucket: OTHERS.into(), ..ScanReport::default() };
        let others = peers.entry(&scan.peer).or_insert_with(empty);
        others.events_received += scan.events_received;
        others.events = others.events.take().or_else(|| scan.events.clone());
        if (scan.is_failing() || scan.events_error.is_some()) && named.len() < NAMED_MAX {
            named.push(ScanReport { events_received: 0, ..scan.clone() });
            continue;
        }
        others.scanned_at = others.scanned_at.into_iter().chain(scan.scanned_at).min();
        others.duration_millis = others.duration_millis.max(scan.duration_millis);
        others.is_overdue |= scan.is_failing();
        others.events_error = others.events_error.take().or_else(|| scan.events_error.clone());
    }
    named.extend(peers.into_values());
    named
}
