//! Remembers until when the site has its peers' changes to all buckets, so that views of earlier times need no replicator.
//!
//! The replicator says that every second. The system object `site-horizon` has a recent value, for the time after a restart.
use super::Buckets;
use crate::Error;
use crate::metadata::system::document::DocumentContent;
use parking_lot::Mutex;
use std::time::Duration;
use tokio::time::Instant;

const KEY: &str = "site-horizon";
const FIELD: &str = "until_millis";
/// How often a horizon that advances is saved.
const SAVE_EVERY: Duration = Duration::from_mins(10);

#[derive(Default)]
pub(super) struct OverallHorizon {
    /// What a replicator has last said, in Unix milliseconds. It falls when a new peer or bucket brings older versions.
    told: Mutex<Option<u64>>,
    /// It is `None` until the system object has been read.
    saved: tokio::sync::Mutex<Option<Saved>>,
}

struct Saved {
    /// The system object has no later time than this.
    until_millis: u64,
    /// When that time was read or last raised.
    since: Instant,
}

impl Buckets {
    /// Returns the time before which no peer can change any bucket, in Unix milliseconds, or 0 if that is unknown.
    pub(crate) async fn site_horizon(&self) -> Result<u64, Error> {
        let told = *self.shadows.horizon.told.lock();
        if let Some(until_millis) = told {
            return Ok(until_millis);
        }
        let mut saved = self.shadows.horizon.saved.lock().await;
        Ok(self.load_site_horizon(&mut saved).await?.until_millis)
    }

    /// Takes note of the horizon, and saves it if that is due.
    pub(crate) async fn note_site_horizon(&self, until_millis: u64) -> Result<(), Error> {
        *self.shadows.horizon.told.lock() = Some(until_millis);

        let mut cached = self.shadows.horizon.saved.lock().await;
        let saved = self.load_site_horizon(&mut cached).await?;
        let has_fallen = until_millis < saved.until_millis;
        let must_rise = until_millis > saved.until_millis && saved.since.elapsed() >= SAVE_EVERY;
        if !has_fallen && !must_rise {
            return Ok(());
        }

        // A write that fails may still take effect.
        if must_rise {
            *saved = Saved { until_millis, since: Instant::now() };
        }
        let fields = [(FIELD.to_owned(), until_millis.to_string())].into();
        let content = DocumentContent { fields, ..Default::default() };
        Box::pin(self.system.put_document(KEY, &content)).await?;
        saved.until_millis = until_millis;
        Ok(())
    }

    async fn load_site_horizon<'a>(&self, cached: &'a mut Option<Saved>) -> Result<&'a mut Saved, Error> {
        let mut until_millis = 0;
        if cached.is_none() {
            let document = Box::pin(self.system.document(KEY)).await?;
            until_millis = document.and_then(|it| it.content.fields.get(FIELD)?.parse::<u64>().ok()).unwrap_or(0);
        }
        Ok(cached.get_or_insert(Saved { until_millis, since: Instant::now() }))
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::fixture::Set;

    #[tokio::test]
    async fn a_restart_keeps_a_recent_horizon_and_never_one_that_has_fallen() {
        let set = Set::new();
        let store = set.start();

        for (pause, told, after_restart) in [(Duration::ZERO, 10, 0), (SAVE_EVERY, 20, 20), (Duration::ZERO, 5, 5)] {
            tokio::time::pause();
            tokio::time::advance(pause).await;
            tokio::time::resume();

            Box::pin(store.buckets.note_site_horizon(told)).await.unwrap();
            assert_eq!(store.buckets.site_horizon().await.unwrap(), told);
            assert_eq!(set.start().buckets.site_horizon().await.unwrap(), after_restart);
        }
    }

    #[tokio::test]
    async fn the_golden_horizon_is_read_and_written() {
        let set = Set::new();
        let fields = [("until_millis".to_owned(), "20".to_owned())].into();
        let golden = DocumentContent { fields, ..Default::default() };
        Box::pin(set.start().buckets.system.put_document("site-horizon", &golden)).await.unwrap();

        let store = set.start();
        assert_eq!(store.buckets.site_horizon().await.unwrap(), 20);

        Box::pin(store.buckets.note_site_horizon(5)).await.unwrap();
        let saved = Box::pin(store.buckets.system.document("site-horizon")).await.unwrap().unwrap();
        assert_eq!(saved.content.fields["until_millis"], "5");
    }
}
