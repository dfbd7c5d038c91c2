//! Lets switches and verifications act on what is known about a bucket's catalog.
use super::ExternalStore;
use super::notes::VERIFIED;
use crate::Error;

impl ExternalStore {
    /// Requests a scan of a watched bucket, unless one has started after `after_millis`. It does not wait for the scan.
    pub fn request_scan(&self, bucket: &str, after_millis: u64) {
        if let Some(watched) = self.watched.borrow().get(bucket) {
            watched.hints.rescan_after(after_millis);
        }
    }

    /// Records that a comparison of the whole bucket with a peer has just found no difference. That only matters to a catalog
    /// which was built again.
    pub async fn note_verified(&self, bucket: &str, peer: &str) -> Result<(), Error> {
        let is_rebuilt = self.state(bucket).is_some_and(|it| it.rebuilt_millis.or(it.recreated_millis).is_some());
        if !is_rebuilt {
            return Ok(());
        }
        let (catalog, now) = (self.catalog(bucket).await?, self.clock.now_millis());
        catalog.reload_notes().await?;
        catalog.change_note(&VERIFIED, |times| _ = times.insert(peer.into(), now)).await
    }

    /// Whether the bucket was found to be equal at a peer since this time in Unix milliseconds.
    pub fn is_verified_since(&self, bucket: &str, peer: &str, since_millis: u64) -> bool {
        let times = self.open_catalog(bucket).and_then(|catalog| catalog.note(&VERIFIED)).unwrap_or_default();
        times.get(peer).is_some_and(|at| *at >= since_millis)
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::external::notes::Notes;

    #[test]
    fn the_golden_note_of_verifications_is_read() {
        let notes = Notes([("verified".to_owned(), r#"{"ams":9}"#.to_owned())].into());
        assert_eq!(notes.get(&VERIFIED), Some([("ams".to_owned(), 9)].into()));
    }
}
