//! Remembers how far the clock of each peer was from this site's, so that the history can give a peer's changes in local time.
//!
//! The replicator measures the offsets, and the system object `peer-clocks` has them. A site whose peers have always agreed with it
//! has no such object.
use super::Buckets;
use crate::Error;
use crate::metadata::system::document::DocumentContent;
use serde::{Deserialize, Serialize};
use std::collections::BTreeMap;
use std::sync::Arc;
use tokio::sync::Mutex;

const KEY: &str = "peer-clocks";
/// The most offsets that are kept of one peer. A clock that drifts by a second a day has that many in two months.
const STEPS_MAX: usize = 256;

/// How many milliseconds one peer's clock was ahead from each local time on. The oldest comes first.
#[derive(Clone, Debug, Default, Serialize, Deserialize)]
pub struct RemoteClock(Vec<(u64, i64)>);

/// The clocks of the peers, by site ID.
#[derive(Clone, Default)]
pub(crate) struct RemoteClocks(BTreeMap<String, RemoteClock>);

/// The saved offsets, or `None` if they must be read.
pub(super) type CachedClocks = Mutex<Option<Arc<RemoteClocks>>>;

impl RemoteClock {
    /// Returns how far the clock was ahead at a local time. It is negative for a clock that was behind.
    pub(crate) fn ahead_millis(&self, at_millis: u64) -> i64 {
        self.0.iter().rfind(|(since, _)| *since <= at_millis).map_or(0, |(_, ahead)| *ahead)
    }
}

impl RemoteClocks {
    pub(crate) fn of(&self, site: &str) -> RemoteClock {
        self.0.get(site).cloned().unwrap_or_default()
    }

    pub(crate) fn ahead_millis(&self, site: &str, at_millis: u64) -> i64 {
        self.0.get(site).map_or(0, |clock| clock.ahead_millis(at_millis))
    }

    /// Adds an offset, and returns whether it is news.
    pub(crate) fn add(&mut self, site: &str, since_millis: u64, ahead_millis: i64) -> bool {
        if self.ahead_millis(site, u64::MAX) == ahead_millis {
            return false;
        }
        let steps = &mut self.0.entry(site.to_owned()).or_default().0;
        if steps.len() >= STEPS_MAX {
            steps.remove(0);
        }
        steps.push((since_millis, ahead_millis));
        true
    }
}

impl Buckets {
    pub(crate) async fn peer_clocks(&self) -> Result<Arc<RemoteClocks>, Error> {
        let mut cached = self.shadows.clocks.lock().await;
        self.load_peer_clocks(&mut cached).await
    }

    /// Saves that a site's clock has been this far ahead since a local time.
    pub(crate) async fn note_peer_clock(&self, site: &str, since_millis: u64, ahead_millis: i64) -> Result<(), Error> {
        let mut cached = self.shadows.clocks.lock().await;
        let mut clocks = Arc::unwrap_or_clone(self.load_peer_clocks(&mut cached).await?);
        if !clocks.add(site, since_millis, ahead_millis) {
            return Ok(());
        }

        // The offset can move a version into a span of time in which listings skip its key.
        self.system.sets.skipped.clear();

        // A write that fails or is dropped has an unknown outcome, and leaves the cache empty.
        *cached = None;
        let fields =
            clocks.0.iter().map(|(site, steps)| (site.clone(), serde_json::json!(steps).to_string())).collect();
        let content = DocumentContent { fields, ..Default::default() };
        Box::pin(self.system.put_document(KEY, &content)).await?;
        *cached = Some(Arc::new(clocks));
        Ok(())
    }

    async fn load_peer_clocks(&self, cached: &mut Option<Arc<RemoteClocks>>) -> Result<Arc<RemoteClocks>, Error> {
        if let Some(clocks) = cached {
            return Ok(clocks.clone());
        }

        let document = Box::pin(self.system.document(KEY)).await?;
        let mut clocks = RemoteClocks::default();
        for (site, text) in document.map(|it| it.content.fields).unwrap_or_default() {
            let corrupt = |error: serde_json::Error| Error::Corrupt(format!("system object {KEY}: {error}"));
            clocks.0.insert(site, serde_json::from_str(&text).map_err(corrupt)?);
        }
        Ok(cached.insert(Arc::new(clocks)).clone())
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::fixture::Set;

    #[test]
    fn an_offset_holds_until_the_next_one() {
        let mut clocks = RemoteClocks::default();
        let steps = [(5, 0), (10, -700), (15, -700), (20, 0)];
        assert_eq!(steps.map(|(since, ahead)| clocks.add("ams", since, ahead)), [false, true, false, true]);
        assert_eq!([9, 10, 19, 20].map(|at| clocks.ahead_millis("ams", at)), [0, -700, -700, 0]);
        assert_eq!(clocks.ahead_millis("waw", 15), 0);
    }

    #[tokio::test]
    async fn the_golden_offsets_are_read_and_written() {
        let set = Set::new();
        let fields = [("ams".to_owned(), "[[10,-700]]".to_owned())].into();
        let golden = DocumentContent { fields, ..Default::default() };
        Box::pin(set.start().buckets.system.put_document("peer-clocks", &golden)).await.unwrap();

        let store = set.start();
        let clocks = store.buckets.peer_clocks().await.unwrap();
        assert_eq!([9, 10].map(|at| clocks.ahead_millis("ams", at)), [0, -700]);

        Box::pin(store.buckets.note_peer_clock("ams", 20, 300)).await.unwrap();
        let saved = Box::pin(store.buckets.system.document("peer-clocks")).await.unwrap().unwrap();
        assert_eq!(saved.content.fields["ams"], "[[10,-700],[20,300]]");
    }
}
