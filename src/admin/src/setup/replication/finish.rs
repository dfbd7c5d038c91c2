//! The last step of `isthmus replicate BUCKET`, at both sites: the history window, and the relays to further sites.
use super::Replication;
use super::relay::Relays;
use crate::setup::error::Error;
use crate::setup::site_replication::SiteRequest;
use isthmus_replicator::error::is_unknown_request;
use schemars::JsonSchema;
use serde::{Deserialize, Serialize};
use serde_json::Value as Json;
use storage_core::shared_buckets::{DEFAULT_DAYS, Request, Response};

/// The field of an offer that has the history window in days.
pub(in crate::setup) const HISTORY_FIELD: &str = "history_days";
/// The field of an offer that has the recovery window in days.
pub(in crate::setup) const RECOVERY_WINDOW_FIELD: &str = "recovery_days";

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
    /// The days of the bucket's explicit recovery window at this site.
    #[serde(default)]
    pub recovery_days: Option<u32>,
}

/// Returns how a list of changes names a new bucket. Peers compare these names, so they are part of the protocol.
pub(in crate::setup) fn creation_change(bucket: &str) -> String {
    format!("bucket {bucket}")
}

/// Returns how a list of changes says that a bucket's versioning was enabled.
pub(in crate::setup) fn versioning_change(bucket: &str) -> String {
    format!("versioning of bucket {bucket}")
}

/// Returns how a list of changes names a bucket's history window.
pub fn history_change(bucket: &str) -> String {
    format!("history window of bucket {bucket}")
}

/// Returns how a list of changes names a bucket's recovery window.
pub fn recovery_window_change(bucket: &str) -> String {
    format!("recovery window of bucket {bucket}")
}

impl Replication<'_> {
    /// Sets a bucket's window. With `is_minimum`, a longer window of the site wins.
    pub(in crate::setup) async fn set_recovery_window(
        self,
        bucket: &str,
        days: u32,
        is_minimum: bool,
    ) -> Result<Vec<String>, Error> {
        let request = SiteRequest { is_minimum, ..SiteRequest::for_window(Some(bucket.into()), Some(days)) };
        Ok(Box::pin(self.local.site_replication().replicate_site(&request)).await?.files)
    }

    /// Ends the lengths that a bucket's window has from peers. A store of release 0.4.0 has none, and cannot decode the request.
    pub(in crate::setup) async fn clear_lengths(self, bucket: &str) -> Result<(), Error> {
        let Some(store) = &self.local.provisioning else { return Ok(()) };
        match store.share_buckets(Request::ClearLengths { bucket: bucket.into() }).await {
            Err(error) if !is_unknown_request(&error, "clear_lengths") => Err(error.into()),
            _ => Ok(()),
        }
    }

    async fn ask_about_history(self, request: Request) -> Result<Response, Error> {
        let why = "--history-window needs the bundled store in its current version; set a lifecycle rule instead";
        let store = self.local.provisioning.as_ref().ok_or_else(|| Error::Unsupported(why.into()))?;
        store.share_buckets(request).await?.ok_or_else(|| Error::Unsupported(why.into()))
    }

    /// Returns the buckets in which some noncurrent versions never expire.
    pub(in crate::setup) async fn buckets_without_window(self) -> Result<Vec<String>, Error> {
        let answer = self.ask_about_history(Request::UnboundedHistory).await?;
        Ok(if let Response::Buckets(buckets) = answer { buckets } else { Vec::new() })
    }

    pub(in crate::setup) async fn set_history(self, bucket: &str, days: Option<u32>) -> Result<String, Error> {
        self.ask_about_history(Request::SetHistory { bucket: bucket.into(), days }).await?;
        Ok(history_change(bucket))
    }

    /// Completes the relays of a bucket, and reports on them and on its history.
    pub(in crate::setup) async fn finish_bucket(self, bucket: &str) -> Result<BucketReach, Error> {
        let Relays { peers: relayed_to, problems, .. } = self.complete_relays(bucket).await;
        let has_unbounded_history =
            self.buckets_without_window().await.is_ok_and(|all| all.iter().any(|it| it == bucket));

        let site = self.local.own()?.site_id;
        let recovery_days = self.local.site_replication().windows().recovery_days(bucket, None);
        Ok(BucketReach { relayed_to, problems, has_unbounded_history, site, recovery_days })
    }

    /// Finishes a peer's request that made the changes in `files`, and so had this site's consent.
    pub(in crate::setup) async fn finish_for_peer(self, request: &[u8], files: &mut Vec<String>) {
        let request: Json = serde_json::from_slice(request).unwrap_or_default();
        let Some(bucket) = request["offer"]["bucket"].as_str().or(request["send_back"]["bucket"].as_str()) else {
            return;
        };
        // A peer may not expire the history of a bucket that was here before. It sees in `files` whether a window was set.
        let is_new = files.contains(&creation_change(bucket));
        let days = |field| u32::try_from(request["offer"][field].as_u64()?).ok().filter(|days| *days > 0 && is_new);
        if let Some(days) = days(HISTORY_FIELD) {
            files.extend(self.set_history(bucket, Some(days)).await.ok());
        }
        if let Some(days) = days(RECOVERY_WINDOW_FIELD) {
            // A peer's choice must never win over a window that this site has or gets later, nor shorten the default one.
            // That has no time limit if this site only receives the bucket.
            let is_backup = request["offer"]["proposal"]["terms"]["receive"] != true;
            let days = days.max(DEFAULT_DAYS);
            let has_window = || self.local.site_replication().windows().recovery_days(bucket, None).is_some();
            if is_backup || has_window() || self.set_recovery_window(bucket, days, true).await.is_ok() && has_window() {
                files.push(recovery_window_change(bucket));
            }
        }
        let relays = self.complete_relays(bucket).await;
        files.extend(relays.files);
        files.dedup();
        for why in relays.problems {
            tracing::warn!(bucket, why, "Cannot relay a bucket between two peers.");
        }
    }
}
