//! [`FilterCounts`]: request and byte counters for the key prefixes in each bucket's request metrics configurations.
use parking_lot::Mutex;
use std::collections::BTreeMap;

/// The counters of one request metrics filter.
#[derive(Clone, Debug, Default, PartialEq)]
pub struct FilterCount {
    /// The number of requests by operation and HTTP status.
    pub requests: BTreeMap<(String, u16), u64>,
    pub uploaded_bytes: u64,
    pub downloaded_bytes: u64,
}

/// Request metrics by bucket and filter ID.
pub type ByFilter = BTreeMap<(String, String), FilterCount>;

/// The counters of all request metrics filters in a store.
#[derive(Debug, Default)]
pub struct FilterCounts(Mutex<ByFilter>);

impl FilterCounts {
    pub fn count(&self, bucket: &str, filter: &str, operation: &str, status: u16, (up, down): (u64, u64)) {
        let mut all = self.0.lock();
        let count = all.entry((bucket.to_owned(), filter.to_owned())).or_default();
        *count.requests.entry((operation.to_owned(), status)).or_default() += 1;
        count.uploaded_bytes = count.uploaded_bytes.saturating_add(up);
        count.downloaded_bytes += down;
    }

    /// Drops the counts of one filter, or of all filters of the bucket.
    pub fn forget(&self, bucket: &str, filter: Option<&str>) {
        self.0.lock().retain(|(of, id), _| of != bucket || filter.is_some_and(|filter| filter != id));
    }

    pub fn read(&self) -> ByFilter {
        self.0.lock().clone()
    }
}
