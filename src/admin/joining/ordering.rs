//! Gives a rule that `isthmus replicate BUCKET` writes the ordering that a generated rule would have.
use super::error::Error;
use super::half::Half;
use super::stored::RULE;
use isthmus_rule::site_replication::ordering::Choices;
use isthmus_rule::site_replication::recovery;
use serde::{Deserialize, Serialize};
use storage_core::shared_buckets::Window;

/// Asks whether a site can publish changes in batches. An older release refuses the request.
#[derive(Serialize, Deserialize)]
pub(super) struct Request {
    pub publishes_batches: bool,
}

impl Half<'_> {
    /// Selects commit order in a rule if the site has chosen it for the bucket. A recovery window does so too, unless each
    /// version would then take a round trip. The caller holds `turn`.
    pub(super) async fn select_ordering(&self, rule: &str) -> Result<(), Error> {
        let Half { joining, peer, bucket } = self;
        let choice = Choices::of(&joining.rules.borrow().site_groups(&joining.site)).orders(bucket, None);
        let windows = recovery::windows(&joining.rules.borrow(), &joining.site);
        // A large object would make the synchronous writes behind it time out.
        let is_synchronous = joining.rules.borrow().rules.rules.get(rule).is_some_and(|it| it.synchronous.is_some());
        let is_implied = choice.is_none() && !is_synchronous && Window::days_of(&windows, bucket, None).is_some();
        let request = serde_json::to_vec(&Request { publishes_batches: true }).map_err(Error::unavailable)?;
        if choice == Some(true) || is_implied && joining.exchange(peer, request).await.is_ok_and(|it| it == b"true") {
            let patch = serde_json::json!({"ordering": "CommitOrder"});
            joining.documents.patch_spec(RULE, rule, &patch).await.map_err(Error::resources)?;
            joining.in_force(|now| now.rules.rules.get(rule).is_some_and(|rule| rule.commit_order)).await?;
        }
        Ok(())
    }
}
