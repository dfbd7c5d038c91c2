//! Reads the history of a bucket key by key, from this site's store or from a peer.
use super::key_history::{KeyHistory, Times, modified, object, size};
use crate::error::AdminError;
use isthmus_backend::recovery_window::RecoverableData;
use isthmus_backend::{Error, Store};
use isthmus_peer::channel::{CallError, SiteChannel};
use isthmus_report::history::{KeptVersion, KeptVersions, PastFolder, PastObject, Period, Timeline};
use serde::Serialize;
use serde::de::DeserializeOwned;
use std::collections::VecDeque;
use std::ops::RangeInclusive;
use std::sync::Arc;
use std::time::Duration;
use storage_object::recovery_window::{Entry, HistoryPage, HistoryQuery, Incarnation, Position};
use tokio::time::Instant;

/// Sends a [`HistoryQuery`] for a [`HistoryPage`].
pub(crate) const PAGE_TOPIC: &str = "history";
/// Sends a bucket's name for an [`Overview`].
pub(crate) const OVERVIEW_TOPIC: &str = "history-overview";
/// Sends the name of a bucket that was created again, and the time whose settings the peer shall give its copy.
pub(crate) const OWN_SETTINGS_TOPIC: &str = "restore-own-settings";
pub(super) const PEER_TIMEOUT: Duration = Duration::from_secs(30);
const PAGE_KEYS: usize = 1_000;
/// The most names on a page of a folder.
const FOLDER_ROWS: usize = 100;
/// How long one admin request reads, before it returns a position at which to continue.
const READ_MAX: Duration = Duration::from_secs(3);

/// What a site knows about its copy of a bucket.
#[derive(Default, Serialize, serde::Deserialize)]
#[serde(default)]
pub(crate) struct Overview {
    pub incarnations: Vec<Incarnation>,
    /// Until when it has the writes of the site that asks, in Unix milliseconds.
    pub received_until: Option<u64>,
    /// The free space of its store. Only a peer reports it.
    pub free_bytes: Option<u64>,
}

/// One site's copy of a bucket.
#[derive(Clone)]
pub(crate) struct History {
    pub(super) store: Arc<dyn Store>,
    pub(super) channel: Arc<SiteChannel>,
    /// The peer whose copy is read, or `None` for this site's.
    pub(super) peer: Option<String>,
    /// The bucket's name at that site.
    pub(super) bucket: String,
}

impl History {
    async fn call<A: DeserializeOwned>(
        &self,
        peer: &str,
        topic: &str,
        request: &(impl Serialize + Sync),
    ) -> Result<A, AdminError> {
        self.channel.call(peer, topic, request, PEER_TIMEOUT).await.map_err(|error| {
            let is_lasting = matches!(error, CallError::Unsupported | CallError::Refused(_));
            let cause = if is_lasting { AdminError::Conflict } else { AdminError::Unavailable };
            cause(format!("cannot read the history at {peer}: {error}"))
        })
    }

    pub(super) async fn overview(&self) -> Result<Overview, AdminError> {
        if let Some(peer) = &self.peer {
            return self.call(peer, OVERVIEW_TOPIC, &self.bucket).await;
        }
        let incarnations = RecoverableData(&*self.store).incarnations(&self.bucket).await?;
        Ok(Overview { incarnations, received_until: Some(u64::MAX), free_bytes: None })
    }

    /// Fails while the history may have late writes without their covers.
    pub(super) async fn require_reconciled(&self) -> Result<(), AdminError> {
        if self.overview().await?.incarnations.iter().any(|it| it.is_reconciling) {
            let site = self.peer.as_deref().unwrap_or("this site");
            let why = format!("{site} may lack the outcome of a forced failover; see `isthmus failover status`");
            return Err(AdminError::Unavailable(why));
        }
        Ok(())
    }

    /// Like [`History::overview`], but fails for an unknown bucket, whose history must not look empty.
    pub(super) async fn existing(&self) -> Result<Overview, AdminError> {
        let overview = self.overview().await?;
        if overview.incarnations.is_empty() {
            let site = self.peer.as_deref().unwrap_or("this site");
            let why = format!("{site} has no bucket {}, and keeps no deleted one of that name", self.bucket);
            return Err(AdminError::NotFound(why));
        }
        Ok(overview)
    }

    /// Lists the permanently deleted objects in one page of this site's history. `after` is the last page's `next`.
    pub(crate) async fn kept(self, prefix: &str, after: Option<&str>) -> Result<KeptVersions, AdminError> {
        self.existing().await?;
        let after = after.filter(|text| !text.is_empty()).map(serde_json::from_str).transpose();
        let after = after.map_err(|_| AdminError::Invalid("after must be the position that a page returned".into()))?;
        let query = HistoryQuery { bucket: self.bucket, prefix: prefix.into(), after, limit: PAGE_KEYS };
        let HistoryPage { entries, next } = RecoverableData(&*self.store).history(query).await?;

        let kept = |entry: Entry| {
            let last_seen = entry.removed_at()?.saturating_sub(1);
            (entry.existed_at(last_seen) && !entry.version.is_delete_marker()).then(|| KeptVersion {
                version_id: entry.version.id.to_string(),
                bytes: size(&entry.version),
                written: modified(&entry.version),
                last_seen,
                has_data: entry.has_data,
                key: entry.version.key,
            })
        };
        let next = next.map(|position| serde_json::json!(position).to_string());
        Ok(KeptVersions { versions: entries.into_iter().filter_map(kept).collect(), next })
    }

    pub(crate) fn keys(self, prefix: &str, after: Option<&str>) -> Keys {
        let after = after.map(Position::after);
        let query = HistoryQuery { bucket: self.bucket.clone(), prefix: prefix.into(), after, limit: PAGE_KEYS };
        Keys { history: self, query, entries: VecDeque::new(), has_more: true }
    }
}

/// A cursor over the keys of a history. It holds one page.
pub(crate) struct Keys {
    history: History,
    query: HistoryQuery,
    entries: VecDeque<Entry>,
    has_more: bool,
}

impl Keys {
    /// Returns the key of the next version.
    pub(super) async fn peek(&mut self) -> Result<Option<&str>, AdminError> {
        while self.entries.is_empty() && self.has_more {
            let page: HistoryPage = match &self.history.peer {
                Some(peer) => self.history.call(peer, PAGE_TOPIC, &self.query).await?,
                None => match RecoverableData(&*self.history.store).history(self.query.clone()).await {
                    Err(Error::NoSuchBucket(_)) => HistoryPage { entries: Vec::new(), next: None },
                    page => page?,
                },
            };

            // A peer must not widen the restore.
            self.entries.extend(page.entries.into_iter().filter(|it| it.version.key.starts_with(&self.query.prefix)));
            self.has_more = page.next.is_some();
            self.query.after = page.next;
        }
        Ok(self.entries.front().map(|entry| entry.version.key.as_str()))
    }

    async fn next_of(&mut self, key: &str) -> Result<Option<Entry>, AdminError> {
        Ok(if self.peek().await? == Some(key) { self.entries.pop_front() } else { None })
    }

    /// Reads all versions of `key`, if it is the next key.
    pub(super) async fn take(&mut self, key: &str, times: Times) -> Result<KeyHistory, AdminError> {
        let mut history = KeyHistory::default();
        while let Some(entry) = self.next_of(key).await? {
            history.add(&entry, times);
        }
        Ok(history)
    }

    /// Counts the writes and deletes within a span of Unix milliseconds. Changing tags counts as a write.
    pub(crate) async fn timeline(mut self, span: RangeInclusive<u64>) -> Result<Timeline, AdminError> {
        // The history is incomplete before the latest bucket of this name that had no window.
        let incarnations = self.history.existing().await?.incarnations;
        let complete_since = incarnations.iter().rev().map_while(|it| it.complete_since_millis).min();
        let mut timeline = Timeline { complete_since, ..Timeline::default() };

        let began = Instant::now();
        while let Some(key) = self.peek().await?.map(String::from) {
            while let Some(entry) = self.next_of(&key).await? {
                for change in changes_of(&entry).into_iter().filter(|change| span.contains(&change.first)) {
                    timeline.add(change);
                }
            }
            if began.elapsed() > READ_MAX {
                timeline.next = Some(key);
                break;
            }
        }
        Ok(timeline)
    }

    /// Lists the objects and folders that were directly below the prefix at a time.
    pub(crate) async fn folder(mut self, at: u64) -> Result<PastFolder, AdminError> {
        self.history.existing().await?;
        self.query.limit = FOLDER_ROWS;
        let prefix_length = self.query.prefix.len();

        let began = Instant::now();
        let mut page = PastFolder { at, ..Default::default() };
        while let Some(key) = self.peek().await?.map(String::from) {
            let history = self.take(&key, Times { to: at, began_at: at }).await?;
            let listed_through = match (object(&history.then), key[prefix_length..].find('/')) {
                (None, _) => key,
                (Some(entry), None) => {
                    page.objects.push(PastObject {
                        key: key.clone(),
                        bytes: size(&entry.version),
                        written: modified(&entry.version),
                        version_id: entry.removed_millis.is_none().then(|| entry.version.id.to_string()),
                    });
                    key
                }
                // One object proves that its folder existed.
                (Some(_), Some(slash)) => {
                    let folder = &key[..=prefix_length + slash];
                    page.folders.push(folder.into());
                    self.skip_folder(folder)
                }
            };

            let is_full = page.folders.len() + page.objects.len() >= FOLDER_ROWS;
            if is_full || began.elapsed() > READ_MAX {
                page.next = Some(listed_through);
                break;
            }
        }
        Ok(page)
    }

    /// Moves past the keys in a folder, and returns the position after them.
    fn skip_folder(&mut self, folder: &str) -> String {
        let end = format!("{folder}{}", char::MAX);
        self.entries.retain(|entry| !entry.version.key.starts_with(folder));
        if self.entries.is_empty() {
            self.query.after = Some(Position::after(&end));
        }
        end
    }
}

/// Lists the writes and deletes that one version stands for, each as a period of its own.
fn changes_of(entry: &Entry) -> Vec<Period> {
    let write = |at| Period { first: at, last: at, writes: 1, deletes: 0 };
    let delete = |at| Period { first: at, last: at, writes: 0, deletes: 1 };

    let mut changes = Vec::new();
    if entry.version.is_delete_marker() {
        // The removal of a marker takes no object away, and does not count.
        changes.push(delete(entry.added_at()));
    } else {
        changes.push(write(entry.added_at()));
        changes.extend(entry.removed_at().map(delete));
    }
    changes.extend(entry.earlier_tags.iter().map(|tags| write(tags.until_millis)));
    changes
}
