//! Encodes the series of links. A row is one link or, in compact mode, a group whose gauges are totals and worst values.
use super::catalogue::help;
use super::link_values::{
    ConflictKind, Counters, Gauges, IN_TIME, LATE, OUTCOMES, TransferLabels, Transfers, empty_histogram,
};
use isthmus_link::{Op, Reason};
use isthmus_report::LinkReport;
use isthmus_report::labels::{LIMITS, LinkLabels};
use prometheus_client::collector::Collector;
use prometheus_client::encoding::{DescriptorEncoder, EncodeGaugeValue, EncodeMetric, MetricEncoder, NoLabelSet};
use prometheus_client::metrics::MetricType;
use std::collections::{BTreeMap, HashMap};
use std::fmt;
use std::sync::Arc;

/// All link states. The gauge of a link's current state is 1, and the others are 0.
pub(super) const LINK_STATES: [&str; 7] =
    ["live", "catching_up", "peer_down", "suspended", "stopped", "blocked", "standby"];

/// Every state of a link's change feed. The gauge of the current state is 1, and the others are 0.
const FEED_STATES: [&str; 3] = ["live", "incomplete", "expired"];

/// What a scrape knows about one link, from its record and from the status report.
#[derive(Clone, Copy, Debug, Default)]
pub(super) struct Member {
    pub gauges: Gauges,
    /// One of [`LINK_STATES`], or empty while the link is starting. It is `None` once the link's rule is gone.
    pub state: Option<&'static str>,
    pub feed_state: Option<&'static str>,
    pub rpo_seconds: Option<f64>,
    pub retry_versions: Option<u64>,
    pub existing_versions: Option<u64>,
    /// For a link that reads an external bucket, the time since which changes may be undetected.
    pub unscanned_since: Option<u64>,
    /// Whether the link counts the bytes that it sends, which imports and links to external targets do not.
    pub counts_wire_bytes: bool,
}

impl Member {
    pub fn of(link: &LinkReport) -> Self {
        let [live, incomplete, expired] = FEED_STATES;
        let feed_state = match (link.compares, link.feed_stalls) {
            (true, _) => expired,
            (false, true) => incomplete,
            (false, false) => live,
        };
        Member {
            state: Some(LINK_STATES.into_iter().find(|state| *state == link.state).unwrap_or_default()),
            feed_state: link.is_pushed_here().then_some(feed_state),
            rpo_seconds: link.rpo_seconds,
            retry_versions: link.is_pushed_here().then_some(link.retry_versions),
            existing_versions: link.existing_versions,
            counts_wire_bytes: link.traffic.is_some_and(|traffic| traffic.wire_bytes.is_some()),
            ..Member::default()
        }
    }

    pub fn with(self, gauges: Gauges) -> Self {
        Member { gauges, ..self }
    }

    /// Returns the time, in Unix milliseconds, before which every committed change has reached the peer.
    pub fn complete_until(&self) -> Option<u64> {
        self.unscanned_since.or(self.gauges.backlog.map(|backlog| backlog.complete_until()))
    }

    /// Returns 1 if this process owns the link, or `None` if the link needs no owner any more.
    fn owned(&self) -> Option<u64> {
        self.gauges.epoch.map(|_| 1).or(self.state.map(|_| 0))
    }
}

/// The links that share one set of labels.
#[derive(Debug)]
pub(super) struct Row {
    pub labels: Arc<LinkLabels>,
    pub members: Vec<Member>,
    pub counters: Option<Counters>,
}

impl Row {
    /// Returns the row of a link that has no record.
    pub fn single(labels: Arc<LinkLabels>, member: Member) -> Self {
        Row { labels, members: vec![member], counters: None }
    }

    fn sum(&self, of: impl Fn(&Member) -> Option<u64>) -> Option<u64> {
        self.members.iter().filter_map(of).reduce(u64::saturating_add)
    }

    /// Returns the earliest of the members' times, in Unix seconds.
    fn earliest(&self, of: impl Fn(&Member) -> Option<u64>) -> Option<f64> {
        self.members.iter().filter_map(of).min().map(|millis| millis as f64 / 1000.0)
    }

    /// Returns the objective that the row's lag exceeds exactly when one of its links exceeds its own.
    fn rpo_seconds(&self) -> Option<f64> {
        let Some(oldest) = self.members.iter().filter_map(Member::complete_until).min() else {
            return self.members.iter().filter_map(|link| link.rpo_seconds).reduce(f64::min);
        };
        let allowed = |link: &Member| Some(link.rpo_seconds? + (link.complete_until()? - oldest) as f64 / 1000.0);
        self.members.iter().filter_map(allowed).reduce(f64::min)
    }

    fn labels_and<'a>(&'a self, name: &'a str, value: &'a str) -> [(&'a str, &'a str); 4] {
        let LinkLabels { rule, bucket, peer } = &*self.labels;
        [("rule", rule), ("bucket", bucket), ("peer", peer), (name, value)]
    }
}

/// The values of one scrape.
#[derive(Debug)]
pub(super) struct Scrape {
    pub is_compact: bool,
    pub rows: Vec<Row>,
    pub transfers: Vec<(TransferLabels, Transfers)>,
    pub conflicts: HashMap<String, [u64; ConflictKind::ALL.len()]>,
}

impl Collector for Scrape {
    fn encode(&self, mut to: DescriptorEncoder) -> fmt::Result {
        encode_reported(&mut to, &self.rows)?;
        encode_gauges(&mut to, &self.rows)?;
        self.encode_owners(&mut to)?;
        self.encode_counters(&mut to)?;
        self.encode_transfers(&mut to)
    }
}

fn encode_reported(to: &mut DescriptorEncoder<'_>, rows: &[Row]) -> fmt::Result {
    gauges(to, "link_state", rows, ("state", &LINK_STATES), |row, index| {
        row.sum(|link| Some(u64::from(link.state? == LINK_STATES[index])))
    })?;
    gauges(to, "link_feed_state", rows, ("state", &FEED_STATES), |row, index| {
        row.sum(|link| Some(u64::from(link.feed_state? == FEED_STATES[index]))).map(|links| links.min(1))
    })?;
    gauge(to, "link_rpo_seconds", rows, Row::rpo_seconds)?;
    gauge(to, "link_retry_versions", rows, |row| row.sum(|link| link.retry_versions))?;
    gauge(to, "link_existing_versions", rows, |row| row.sum(|link| link.existing_versions))
}

fn encode_gauges(to: &mut DescriptorEncoder<'_>, rows: &[Row]) -> fmt::Result {
    gauge(to, "link_oldest_pending_timestamp_seconds", rows, |row| row.earliest(Member::complete_until))?;
    gauge(to, "link_backlog_versions", rows, |row| row.sum(|link| Some(link.gauges.backlog?.versions)))?;
    gauge(to, "link_backlog_bytes", rows, |row| row.sum(|link| Some(link.gauges.backlog?.bytes)))?;
    gauge(to, "link_clock_ahead_versions", rows, |row| row.sum(|link| Some(link.gauges.backlog?.clock_ahead)))?;
    gauges(to, "link_parked_versions", rows, ("reason", &Reason::PARK.map(Reason::word)), |row, index| {
        row.sum(|link| Some(link.gauges.parked?[index]))
    })?;
    gauge(to, "link_verified_timestamp_seconds", rows, |row| row.earliest(|link| link.gauges.verified_at))?;
    gauge(to, "link_tombstones", rows, |row| row.sum(|link| Some(link.gauges.tombstones?.count)))?;
    gauge(to, "link_tombstones_unacked", rows, |row| row.sum(|link| Some(link.gauges.tombstones?.unacked)))?;
    gauge(to, "link_oldest_tombstone_timestamp_seconds", rows, |row| {
        row.earliest(|link| link.gauges.tombstones?.oldest_at)
    })
}

impl Scrape {
    /// Encodes the ownership of links. In compact mode each replicator names different links, so only counts can be compared
    /// between replicators.
    fn encode_owners(&self, to: &mut DescriptorEncoder<'_>) -> fmt::Result {
        if !self.is_compact {
            gauge(to, "link_owned", &self.rows, |row| row.sum(Member::owned))?;
            return gauge(to, "link_epoch", &self.rows, |row| row.sum(|link| link.gauges.epoch));
        }
        let mut peers: BTreeMap<&str, (u64, u64)> = BTreeMap::new();
        for row in &self.rows {
            let (links, owned) = peers.entry(&row.labels.peer).or_default();
            *links += row.sum(|link| link.owned().map(|_| 1)).unwrap_or(0);
            *owned += row.sum(Member::owned).unwrap_or(0);
        }
        let mut series = describe(to, "peer_links", MetricType::Gauge)?;
        for (peer, (links, _)) in &peers {
            series.encode_family(&[("peer", *peer)])?.encode_gauge(links)?;
        }
        let mut series = describe(to, "peer_links_owned", MetricType::Gauge)?;
        for (peer, (_, owned)) in &peers {
            series.encode_family(&[("peer", *peer)])?.encode_gauge(owned)?;
        }
        Ok(())
    }

    fn encode_counters(&self, to: &mut DescriptorEncoder<'_>) -> fmt::Result {
        let rows = || self.rows.iter().filter_map(|row| Some((row, row.counters?)));
        let mut series = describe(to, "link_bytes", MetricType::Counter)?;
        for (row, counters) in rows() {
            series.encode_family(&*row.labels)?.encode_counter::<NoLabelSet, _, u64>(&counters.bytes, None)?;
        }
        let mut series = describe(to, "link_wire_bytes", MetricType::Counter)?;
        for (row, Counters { wire_bytes, .. }) in rows() {
            let is_known = wire_bytes > 0 || row.members.iter().any(|link| link.counts_wire_bytes);
            if is_known {
                series.encode_family(&*row.labels)?.encode_counter::<NoLabelSet, _, u64>(&wire_bytes, None)?;
            }
        }
        let mut series = describe(to, "link_differences", MetricType::Counter)?;
        for (row, counters) in rows() {
            series.encode_family(&*row.labels)?.encode_counter::<NoLabelSet, _, u64>(&counters.differences, None)?;
        }
        let mut series = describe(to, "link_throttled_seconds", MetricType::Counter)?;
        for (row, counters) in rows() {
            for (limit, seconds) in LIMITS.into_iter().zip(counters.throttled_seconds) {
                let labels = row.labels_and("limit", limit);
                series.encode_family(&labels)?.encode_counter::<NoLabelSet, _, u64>(&seconds, None)?;
            }
        }
        let mut series = describe(to, "conflicts", MetricType::Counter)?;
        for (bucket, counts) in &self.conflicts {
            for (kind, count) in ConflictKind::ALL.into_iter().zip(counts) {
                add(&mut series, &[("bucket", bucket), ("kind", kind.word())], *count)?;
            }
        }
        Ok(())
    }

    fn encode_transfers(&self, to: &mut DescriptorEncoder<'_>) -> fmt::Result {
        let all = || self.transfers.iter().map(|(of, it)| (("bucket", &*of.bucket), ("peer", &*of.peer), it));
        let mut series = describe(to, "link_versions", MetricType::Counter)?;
        for (bucket, peer, transfers) in all() {
            for (op, outcome) in Op::ALL.into_iter().flat_map(|op| OUTCOMES.map(|outcome| (op, outcome))) {
                let count = transfers.versions[op as usize][outcome as usize];
                add(&mut series, &[bucket, peer, ("op", op.word()), ("result", outcome.word())], count)?;
            }
        }
        let mut series = describe(to, "link_attempts_failed", MetricType::Counter)?;
        for (bucket, peer, transfers) in all() {
            for reason in Reason::ALL {
                add(&mut series, &[bucket, peer, ("reason", reason.word())], transfers.failed[reason as usize])?;
            }
        }
        let mut series = describe(to, "link_slo_versions", MetricType::Counter)?;
        for (bucket, peer, transfers) in all() {
            add(&mut series, &[bucket, peer, ("outcome", IN_TIME)], transfers.in_time)?;
            add(&mut series, &[bucket, peer, ("outcome", LATE)], transfers.late)?;
        }
        let empty = empty_histogram();
        let mut series = describe(to, "link_commit_to_ack_seconds", MetricType::Histogram)?;
        for (labels, transfers) in &self.transfers {
            transfers.commit_to_ack.as_ref().unwrap_or(&empty).encode(series.encode_family(labels)?)?;
        }
        Ok(())
    }
}

pub(super) fn describe<'s>(
    to: &'s mut DescriptorEncoder<'_>,
    name: &'s str,
    kind: MetricType,
) -> Result<MetricEncoder<'s>, fmt::Error> {
    to.encode_descriptor(name, &format!("{}.", help(name)), None, kind)
}

/// Encodes a gauge for each row whose value is known.
fn gauge<V: EncodeGaugeValue>(
    to: &mut DescriptorEncoder<'_>,
    name: &str,
    rows: &[Row],
    of: impl Fn(&Row) -> Option<V>,
) -> fmt::Result {
    let mut known = rows.iter().filter_map(|row| Some((row, of(row)?))).peekable();
    if known.peek().is_none() {
        return Ok(());
    }
    let mut series = describe(to, name, MetricType::Gauge)?;
    for (row, value) in known {
        series.encode_family(&*row.labels)?.encode_gauge(&value)?;
    }
    Ok(())
}

/// Encodes a gauge for each row and each value of one more label. `of` gets the index of that value.
fn gauges(
    to: &mut DescriptorEncoder<'_>,
    name: &str,
    rows: &[Row],
    (label, words): (&str, &[&str]),
    of: impl Fn(&Row, usize) -> Option<u64>,
) -> fmt::Result {
    let mut series = describe(to, name, MetricType::Gauge)?;
    for row in rows {
        for (index, word) in words.iter().enumerate() {
            let Some(value) = of(row, index) else { continue };
            series.encode_family(&row.labels_and(label, word))?.encode_gauge(&value)?;
        }
    }
    Ok(())
}

/// Encodes one series of a counter.
fn add(to: &mut MetricEncoder<'_>, labels: &[(&str, &str)], count: u64) -> fmt::Result {
    to.encode_family(&labels)?.encode_counter::<NoLabelSet, u64, u64>(&count, None)
}
