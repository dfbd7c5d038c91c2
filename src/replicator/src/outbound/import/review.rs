//! Finds the versions that have vanished from a migration's old store, and deletes those that were released or explained since.
use super::{Error, Import};
use crate::outbound::send::import::Kind;
use crate::outbound::send::import::vanished::Search;
use std::collections::BTreeSet;

/// How long after a listing has missed a version the event of its delete can still arrive.
const EVENT_DELAY_MILLIS: u64 = 5_000;

impl Import {
    /// Returns the keys of the vanished versions. `is_final` includes those whose delete may still be announced.
    pub(crate) fn vanished_keys(&self, is_final: bool) -> BTreeSet<String> {
        let now = self.shared.clock.now_millis();
        let vanished = self.importer.vanished.lock();
        let kept = vanished.kept.iter().filter(|(_, since)| is_final || **since + EVENT_DELAY_MILLIS <= now);
        kept.map(|((key, _), _)| key.clone()).collect()
    }

    /// Lets the versions that have vanished so far be deleted, and returns the number of the listed ones.
    pub(crate) fn release_vanished(&self) -> u64 {
        self.importer.vanished.lock().release(self.shared.clock.now_millis())
    }

    /// Applies the deletes that became known late, and searches one more page of the copy. Cancel-safe.
    pub(crate) async fn review_vanished(&self) -> Result<(), Error> {
        let importer = &self.importer;
        let external = importer.remote.open().await.map_err(Error::Source)?;
        let deletes = external.known_deletes(&importer.source_bucket);
        let kept = importer.vanished.lock().kept.clone();
        for ((key, id), since) in kept {
            if deletes.as_ref().and_then(|deletes| deletes.time_of(&key, id))
                >= Some(since.saturating_sub(EVENT_DELAY_MILLIS))
            {
                self.repair(&[importer.compare_key(&self.settings, &key).await?]).await?;
            }
        }
        let search = importer.vanished.lock().search.clone();
        let after = match &search {
            Search::Due => None,
            Search::After(key) => Some(key.as_str()),
            Search::Done => return Ok(()),
        };
        let (mut page, end) = importer.compare_page(&self.settings, after).await?;
        page.differences.retain(|difference| difference.kind == Kind::OnlyLocal);
        self.repair(&[page]).await?;
        let mut vanished = importer.vanished.lock();
        if vanished.search == search {
            vanished.search = end.map_or(Search::Done, Search::After);
        }
        Ok(())
    }
}
