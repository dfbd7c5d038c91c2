//! Keeps until when this site has each peer's writes, and saves that in the journal for the time when the peer is gone.
//!
//! A figure names the last loss of local data before it, and is void after the next one.
use crate::journal::Journal;
use crate::replicator::refill::Refill;
use parking_lot::Mutex;
use serde::{Deserialize, Serialize};
use std::collections::BTreeMap;
use std::sync::Arc;
use std::sync::atomic::Ordering;

/// The prefix of the states in the journal. The peer's site ID follows.
const ROOT: &str = "received/";

#[derive(Clone, Copy, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
#[serde(default)]
pub(super) struct Figure {
    pub until: Option<u64>,
    pub heard_at: u64,
    loss: u64,
}

pub(super) struct Figures {
    journal: Arc<dyn Journal>,
    refill: Arc<Refill>,
    by_site: Mutex<BTreeMap<String, Figure>>,
}

impl Figures {
    pub fn new(journal: Arc<dyn Journal>, refill: Arc<Refill>) -> Self {
        Figures { journal, refill, by_site: Mutex::default() }
    }

    /// Returns the time of the last loss of data, which is 0 if there was none, or `None` during a resync.
    pub fn past_loss(&self) -> Option<u64> {
        let loss = self.refill.last_loss().load(Ordering::Relaxed);
        self.refill.open_loss().is_none().then_some(loss)
    }

    pub fn get(&self, site: &str) -> Option<Figure> {
        let loss = self.past_loss()?;
        self.by_site.lock().get(site).copied().filter(|figure| figure.loss == loss)
    }

    /// Records an answer that was requested after `loss`.
    pub fn set(&self, site: &str, until: Option<u64>, heard_at: u64, loss: u64) {
        self.by_site.lock().insert(site.into(), Figure { until, heard_at, loss });
    }

    /// Reads the saved figures, and has the local store checked for data loss. Returns whether that check was possible.
    pub async fn reload(&self) -> anyhow::Result<bool> {
        let states = self.journal.verb_states().await?;
        self.refill.learn(&states);
        let is_checked = self.refill.check_now(None).await;
        let mut by_site = self.by_site.lock();
        for (subject, state) in &states {
            if let Some(site) = subject.strip_prefix(ROOT)
                && let Ok(saved) = serde_json::from_str::<Figure>(state)
                && by_site.get(site).is_none_or(|known| known.heard_at < saved.heard_at)
            {
                by_site.insert(site.into(), saved);
            }
        }
        Ok(is_checked)
    }

    pub async fn save(&self, site: &str, figure: Figure) -> anyhow::Result<()> {
        // This moves the high-water mark past the figure's versions, so that an older copy of the drives voids the figure.
        self.refill.check_now(None).await;
        Ok(self.journal.set_verb_state(&format!("{ROOT}{site}"), Some(&serde_json::to_string(&figure)?)).await?)
    }
}
