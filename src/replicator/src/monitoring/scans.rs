//! Reports on the external buckets that this site reads: those of its own store, and the sources of its imports.
use crate::outbound::links::Links;
use isthmus_backend::external::{BucketState, ExternalStore, Problem};
use isthmus_backend::{Error, Store};
use isthmus_drill::is_canary;
use isthmus_report::{ConditionReport, LinkReport, ScanReport};
use std::cell::LazyCell;
use std::collections::HashMap;

/// How long a new catalog is reported, unless its bucket is verified. It is long enough for an alert to fire.
const REBUILD_SHOWN_MILLIS: u64 = 3_600_000;

/// Returns the state of each external bucket.
pub(crate) fn reports(store: &dyn Store, links: &Links) -> Vec<ScanReport> {
    let mut all = Vec::new();
    let readers = LazyCell::new(|| readers(links));
    let mut add = |source: Option<String>, store: &ExternalStore| {
        for state in store.states() {
            let mut scan = report(source.clone(), store, state);
            if let Some(at) = scan.recreated_at.max(scan.rebuilt_at)
                && let Some(peers) = readers.get(&(source.clone(), scan.bucket.clone()))
                && peers.iter().all(|peer| store.is_verified_since(&scan.bucket, peer, at))
            {
                (scan.recreated_at, scan.rebuilt_at) = (None, None);
            }
            all.push(scan);
        }
    };
    if let Some(own) = store.external() {
        add(None, own);
    }
    for (peer, source) in links.external_sources() {
        add(Some(peer), &source);
    }
    all
}

/// Returns the peers of the links that read each bucket. A bucket is named with its Peer, if it is the source of an import.
fn readers(links: &Links) -> HashMap<(Option<String>, String), Vec<String>> {
    let mut all = HashMap::<_, Vec<String>>::new();
    for (name, view) in links.views() {
        let bucket = match view.rule.source() {
            Some(source) => (Some(source.peer.clone()), source.bucket.clone()),
            None => (None, view.rule.bucket.clone()),
        };
        all.entry(bucket).or_default().push(name.peer);
    }
    all
}

/// Corrects the reports of the links that read an external bucket, for the changes that they cannot know yet.
pub(crate) fn qualify(store: &dyn Store, links: &Links, measured: Vec<LinkReport>) -> Vec<LinkReport> {
    let scans = reports(store, links);
    let scans: HashMap<_, _> = scans.iter().map(|scan| ((scan.peer.as_ref(), &scan.bucket), scan)).collect();
    let applied = links.applied();
    let sources: HashMap<_, _> = links.external_sources().into_iter().collect();
    let qualify = |mut link: LinkReport| {
        let name = match applied.rules.get(&link.rule).and_then(|rule| rule.source()) {
            Some(source) => (Some(&source.peer), &source.bucket),
            // Only replicators write to a canary bucket, so its changes are always known.
            None if store.external().is_some() && !is_canary(&link.bucket) => (None, &link.bucket),
            None => return link,
        };
        let external = name.0.map_or(store.external(), |peer| sources.get(peer).map(|source| &**source));
        link.conditions.extend(external.and_then(|external| unreadable_keys(external, name.1)));
        let scan = scans.get(&name).copied();
        scan.unwrap_or(&ScanReport::default()).qualify(link)
    };
    measured.into_iter().map(qualify).collect()
}

fn unreadable_keys(store: &ExternalStore, bucket: &str) -> Option<ConditionReport> {
    let failed = store.failed_keys(bucket);
    let Problem { reason, message } = failed.values().next()?;
    // The status is shown to users who may not list the bucket.
    let keys = isthmus_support::words::count(failed.len(), "key");
    let message =
        format!("the changes of {keys} cannot be read; `isthmus rule verify` and the log name the keys: {message}");
    Some(ConditionReport { reason: reason.clone(), message, holds: false })
}

fn report(peer: Option<String>, store: &ExternalStore, state: BucketState) -> ScanReport {
    let is_recent = |at: &u64| store.clock().now_millis().abs_diff(*at) < REBUILD_SHOWN_MILLIS;
    // An outage between two scans makes the lag unknown too.
    let outage = || store.unreachable().map(|message| Problem::of(&Error::unavailable(message)));
    let (error_reason, error) = state.error.or_else(outage).map(|problem| (problem.reason, problem.message)).unzip();
    ScanReport {
        peer,
        bucket: state.bucket,
        interval_seconds: state.interval.as_secs(),
        scanned_at: state.known_until_millis,
        duration_millis: state.duration_millis,
        versions: state.versions,
        is_overdue: state.is_overdue,
        error,
        error_reason,
        unread_since: state.unread_since_millis,
        recreated_at: state.recreated_millis.filter(is_recent),
        rebuilt_at: state.rebuilt_millis.filter(is_recent),
        events: state.events.source.map(String::from),
        events_error: state.events.error,
        events_received: state.events.received,
    }
}
