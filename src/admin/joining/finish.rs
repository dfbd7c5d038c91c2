//! The last step of `isthmus replicate BUCKET`, at both sites: the history window, and the relays to further sites.
use super::Joining;
use super::error::Error;
use super::group::SiteRequest;
use super::relay::Relays;
use isthmus_rule::site_replication::recovery;
use schemars::JsonSchema;
use serde::{Deserialize, Serialize};
use serde_json::Value as Json;
use storage_core::shared_buckets::{Request, Response, Window};

/// The field of an offer that has the history window in days. Earlier releases ignore it.
pub(super) const HISTORY_FIELD: &str = "history_days";
/// The same for the recovery window.
pub(super) const RECOVERY_FIELD: &str = "recovery_days";

/// What is left to say about a bucket once its peers are set up.
#[derive(Debug, Default, Serialize, Deserialize, JsonSchema)]
pub struct BucketReach {
    /// The peers to which this site relays the versions of other sites.
    pub relayed_to: Vec<String>,
    /// The objects that may not reach a peer, each with the remedy.
    pub problems: Vec<String>,
    /// Whether nothing expires some of the bucket's noncurrent versions at this site.
    pub has_unbounded_history: bool,
    /// The ID of this site.
    pub site: String,
}

/// Returns how a list of changes names a new bucket. Peers compare these names, so they are part of the protocol.
pub(super) fn creation_change(bucket: &str) -> String {
    format!("bucket {bucket}")
}

/// Returns how a list of changes says that a bucket's versioning was enabled.
pub(super) fn versioning_change(bucket: &str) -> String {
    format!("versioning of bucket {bucket}")
}

/// Returns how a list of changes names a bucket's history window.
pub fn history_change(bucket: &str) -> String {
    format!("history window of bucket {bucket}")
}

/// Returns how a list of changes names a bucket's recovery window.
pub fn recovery_change(bucket: &str) -> String {
    format!("recovery window of bucket {bucket}")
}

impl Joining<'_> {
    pub(super) async fn set_recovery(&self, bucket: &str, days: u32) -> Result<Vec<String>, Error> {
        let request = SiteRequest::for_window(Some(bucket.into()), Some(days));
        Ok(Box::pin(self.replicate_site(&request)).await?.files)
    }

    async fn ask_about_history(&self, request: Request) -> Result<Response, Error> {
        let why = "--history-window needs the bundled store in its current version; set a lifecycle rule instead";
        let store = self.provisioning.as_ref().ok_or_else(|| Error::Unsupported(why.into()))?;
        store.share_buckets(request).await?.ok_or_else(|| Error::Unsupported(why.into()))
    }

    /// Returns the buckets in which some noncurrent versions never expire.
    pub(super) async fn buckets_without_window(&self) -> Result<Vec<String>, Error> {
        let answer = self.ask_about_history(Request::UnboundedHistory).await?;
        Ok(if let Response::Buckets(buckets) = answer { buckets } else { Vec::new() })
    }

    pub(super) async fn set_history(&self, bucket: &str, days: u32) -> Result<String, Error> {
        self.ask_about_history(Request::SetHistory { bucket: bucket.into(), days: Some(days) }).await?;
        Ok(history_change(bucket))
    }

    /// Completes the relays of a bucket, and reports on them and on its history.
    pub(super) async fn finish_bucket(&self, bucket: &str) -> Result<BucketReach, Error> {
        let Relays { peers: relayed_to, problems, .. } = self.complete_relays(bucket).await;
        let has_unbounded_history =
            self.buckets_without_window().await.is_ok_and(|all| all.iter().any(|it| it == bucket));
        Ok(BucketReach { relayed_to, problems, has_unbounded_history, site: self.own()?.site_id })
    }

    /// Finishes a peer's request that made the changes in `files`, and so had this site's consent.
    pub(super) async fn finish_for_peer(&self, request: &[u8], files: &mut Vec<String>) {
        let request: Json = serde_json::from_slice(request).unwrap_or_default();
        let Some(bucket) = request["offer"]["bucket"].as_str().or(request["send_back"]["bucket"].as_str()) else {
            return;
        };
        // A peer may not expire the history of a bucket that was here before. It sees in `files` whether a window was set.
        let is_new = files.contains(&creation_change(bucket));
        let days = |field| u32::try_from(request["offer"][field].as_u64()?).ok().filter(|days| *days > 0 && is_new);
        if let Some(days) = days(HISTORY_FIELD) {
            files.extend(self.set_history(bucket, days).await.ok());
        }
        if let Some(days) = days(RECOVERY_FIELD) {
            let has_own = Window::days_of(&recovery::windows(&self.rules.borrow(), &self.site), bucket, None).is_some();
            if has_own || self.set_recovery(bucket, days).await.is_ok() {
                files.push(recovery_change(bucket));
            }
        }
        let relays = self.complete_relays(bucket).await;
        files.extend(relays.files);
        files.dedup();
        for why in relays.problems {
            storage_core::warn!(bucket, why, "Cannot relay a bucket between two peers.");
        }
    }
}
