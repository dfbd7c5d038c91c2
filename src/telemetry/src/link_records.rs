//! Keeps the metrics of each link in one small record. `link_series.rs` turns the records into series at each scrape.
use super::compact::{self, Name, Names};
use super::link_series::{Member, Row, Scrape};
use super::link_values::{Backlog, ConflictKind, Counters, Gauges, TransferLabels, Transfers};
use isthmus_link::Reason;
use isthmus_report::LinkReport;
use isthmus_report::labels::{LinkLabels, OTHERS};
use isthmus_report::link::MEASUREMENT_VALID_MS;
use parking_lot::Mutex;
use std::collections::{BTreeMap, HashMap, HashSet};
use std::sync::Arc;
use std::sync::atomic::{AtomicU64, Ordering};
use storage_core::clock::Clock;

/// The lag and backlog of a link at one moment, for its history.
#[derive(Clone, Copy, Default)]
pub struct LagSample {
    pub measured_at: u64,
    pub lag_seconds: Option<f64>,
    pub backlog_versions: Option<u64>,
}

#[derive(Default)]
struct Record {
    gauges: Gauges,
    counters: Counters,
    /// While the link sleeps, the time at which its backlog was last confirmed.
    confirmed_at: Option<Arc<AtomicU64>>,
    /// Whether the last measurement succeeded.
    is_measured: bool,
    /// Whether anything was counted since the last scrape.
    is_active: bool,
    /// In compact mode, the link's claim to series of its own.
    name: Option<Name>,
}

impl Record {
    fn backlog(&self) -> Option<Backlog> {
        let confirmed_at = self.confirmed_at.as_ref().map_or(0, |at| at.load(Ordering::Relaxed));
        self.gauges.backlog.map(|backlog| Backlog { measured_at: backlog.measured_at.max(confirmed_at), ..backlog })
    }
}

/// The counters of one peer.
#[derive(Default)]
struct Peer {
    /// The transfers by bucket. A bucket has no entry until something is counted.
    transfers: HashMap<String, Box<Transfers>>,
    /// In compact mode, the counters of the links without series of their own.
    others: Counters,
}

#[derive(Default)]
struct State {
    links: HashMap<Arc<LinkLabels>, Box<Record>>,
    peers: HashMap<String, Peer>,
    conflicts: HashMap<String, [u64; ConflictKind::ALL.len()]>,
}

/// The records of all links.
pub(super) struct LinkRecords {
    pub is_compact: bool,
    clock: Arc<dyn Clock>,
    state: Mutex<State>,
}

impl LinkRecords {
    pub fn new(is_compact: bool, clock: Arc<dyn Clock>) -> Self {
        LinkRecords { is_compact, clock, state: Mutex::default() }
    }

    /// Changes the gauges of a link.
    pub fn set(&self, link: &LinkLabels, change: impl FnOnce(&mut Gauges)) {
        change(&mut record(&mut self.state.lock().links, link).gauges);
    }

    /// Records a measurement. If the backlog is unknown, the last one stays and is no longer confirmed.
    pub fn show(&self, link: &LinkLabels, report: &LinkReport, confirmed_at: Option<&Arc<AtomicU64>>) {
        let backlog = report.backlog_versions.zip(report.backlog_bytes).map(|(versions, bytes)| Backlog {
            measured_at: report.measured_at,
            oldest_pending: report.oldest_pending,
            versions,
            bytes,
            clock_ahead: report.clock_ahead_versions,
        });
        let mut state = self.state.lock();
        let record = record(&mut state.links, link);
        record.gauges.backlog = backlog.or(record.backlog());
        record.is_measured = backlog.is_some();
        record.confirmed_at = backlog.and(confirmed_at).cloned();
        if backlog.is_some() {
            record.gauges.parked = Some(parked_by_reason(&report.parked_by));
        }
    }

    /// Changes the counters of a link. Only the first call for a link allocates.
    pub fn count(&self, link: &LinkLabels, change: impl FnOnce(&mut Counters, &mut Transfers)) {
        let State { links, peers, .. } = &mut *self.state.lock();
        let (record, peer) = (record(links, link), entry(peers, &link.peer));
        record.is_active = true;
        let (counters, bucket) = if !self.is_compact || record.name.is_some_and(|name| name.is_counting) {
            (&mut record.counters, link.bucket.as_str())
        } else {
            (&mut peer.others, OTHERS)
        };
        change(counters, entry(&mut peer.transfers, bucket).as_mut());
    }

    /// Counts a conflict.
    pub fn conflict(&self, bucket: &str, kind: ConflictKind) {
        let mut state = self.state.lock();
        entry(&mut state.conflicts, if self.is_compact { OTHERS } else { bucket })[kind as usize] += 1;
    }

    /// Removes a link, and the counters of its bucket.
    pub fn forget(&self, link: &LinkLabels) {
        let mut state = self.state.lock();
        state.links.remove(link);
        state.conflicts.remove(&link.bucket);
        entry(&mut state.peers, &link.peer).transfers.remove(&link.bucket);
    }

    /// Returns the number of links that this process has started.
    pub fn started(&self) -> usize {
        self.state.lock().links.len()
    }

    /// Returns the lag of each link. It is unknown if this process has no recent measurement.
    pub fn lags(&self) -> Vec<(Arc<LinkLabels>, LagSample)> {
        let valid_since = self.clock.now_millis().saturating_sub(MEASUREMENT_VALID_MS);
        let sample = |record: &Record| match record.backlog() {
            Some(backlog) if record.is_measured && backlog.measured_at >= valid_since => LagSample {
                measured_at: backlog.measured_at,
                lag_seconds: Some(backlog.measured_at.saturating_sub(backlog.complete_until()) as f64 / 1000.0),
                backlog_versions: Some(backlog.versions),
            },
            _ => LagSample::default(),
        };
        self.state.lock().links.iter().map(|(labels, record)| (labels.clone(), sample(record))).collect()
    }

    /// Copies what a scrape shows, so that links need not wait while it is encoded. `reported` has the links of the status report.
    pub fn scrape(&self, mut reported: HashMap<LinkLabels, Member>) -> Scrape {
        let now = self.clock.now_millis();
        let (mut named, mut others) = (Vec::new(), Vec::new());
        let mut state = self.state.lock();
        let mut names = Names::taken(state.links.values().filter_map(|record| record.name));
        for (labels, record) in &mut state.links {
            let gauges = Gauges { backlog: record.backlog(), ..record.gauges };
            let member = reported.remove(&**labels).unwrap_or_default().with(gauges);
            if self.is_compact {
                let is_active = std::mem::take(&mut record.is_active);
                record.name = names.renew(record.name, compact::is_troubled(&member, now), is_active, now);
            }
            if !self.is_compact || record.name.is_some() {
                named.push(Row { labels: labels.clone(), members: vec![member], counters: Some(record.counters) });
            } else {
                others.push((labels.clone(), member));
            }
        }
        drop(state);
        others.extend(reported.into_iter().map(|(labels, member)| (Arc::new(labels), member)));
        if self.is_compact {
            named.extend(compact::group(&named, others));
        } else {
            named.extend(others.into_iter().map(|(labels, member)| Row::single(labels, member)));
        }
        self.with_shared_counters(named)
    }

    /// Adds the counters of the rows' buckets and peers. They start at 0, so that rates exist from the start.
    fn with_shared_counters(&self, mut rows: Vec<Row>) -> Scrape {
        let mut conflicts = self.state.lock().conflicts.clone();
        if self.is_compact {
            entry(&mut conflicts, OTHERS);
        }
        let mut pairs = HashSet::new();
        for row in &mut rows {
            let LinkLabels { rule, bucket, peer } = &*row.labels;
            if rule == OTHERS {
                row.counters = Some(entry(&mut self.state.lock().peers, peer).others);
            }
            if row.counters.is_some() {
                pairs.insert(TransferLabels { bucket: bucket.clone(), peer: peer.clone() });
                entry(&mut conflicts, if self.is_compact { OTHERS } else { bucket });
            }
        }
        let read = |labels: TransferLabels| {
            let transfers = entry(&mut self.state.lock().peers, &labels.peer).transfers.get(&labels.bucket).cloned();
            (labels, *transfers.unwrap_or_default())
        };
        Scrape { is_compact: self.is_compact, rows, transfers: pairs.into_iter().map(read).collect(), conflicts }
    }
}

/// Returns the parked versions for each of [`Reason::PARK`]. A reason that this version does not know counts as `other`.
fn parked_by_reason(by: &BTreeMap<String, u64>) -> [u64; Reason::PARK.len()] {
    let mut others: u64 = by.values().sum();
    Reason::PARK.map(|reason| {
        let count = if reason == Reason::Other { others } else { by.get(reason.word()).copied().unwrap_or(0) };
        others -= count;
        count
    })
}

fn record<'a>(links: &'a mut HashMap<Arc<LinkLabels>, Box<Record>>, link: &LinkLabels) -> &'a mut Record {
    if !links.contains_key(link) {
        links.insert(Arc::new(link.clone()), Box::default());
    }
    links.get_mut(link).expect("it was inserted")
}

/// Works like `HashMap::entry`, but copies the key only if it is new.
fn entry<'a, T: Default>(map: &'a mut HashMap<String, T>, key: &str) -> &'a mut T {
    if !map.contains_key(key) {
        map.insert(key.to_owned(), T::default());
    }
    map.get_mut(key).expect("it was inserted")
}

const _: () = assert!(size_of::<Record>() + size_of::<Transfers>() <= 640, "a site may have 20,000 links");
