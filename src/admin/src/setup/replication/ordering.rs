//! Gives a rule that `isthmus replicate BUCKET` writes the ordering that a generated rule would have.
use super::half::Half;
use crate::setup::bytes;
use crate::setup::error::Error;
use crate::setup::resources::stored::RULE;
use isthmus_rule::site_replication::ordering::Choices;
use serde::{Deserialize, Serialize};

/// Asks whether a site can publish changes in batches.
#[derive(Serialize, Deserialize)]
pub(in crate::setup) struct Request {
    pub publishes_batches: bool,
}

impl Half<'_> {
    /// Whether a rule should have commit order, because the site has chosen it for the bucket. A recovery window selects it too,
    /// unless each version would then take a round trip.
    pub(in crate::setup) async fn wants_order(&self, rule: &str, has_window: bool) -> bool {
        let Half { local, peer, bucket } = self;
        let choice = Choices::of(&local.rules.borrow().site_groups(&local.site)).orders(bucket, None);
        // A large object would make the synchronous writes behind it time out.
        let is_synchronous = local.rules.borrow().rules.get(rule).is_some_and(|it| it.synchronous.is_some());
        let is_implied = choice.is_none() && !is_synchronous && has_window;
        let request = bytes(&Request { publishes_batches: true });
        choice == Some(true) || is_implied && local.exchange(peer, request).await.is_ok_and(|it| it == b"true")
    }

    /// Selects commit order in a rule that should have it. The caller holds `turn`.
    pub(in crate::setup) async fn select_ordering(&self, rule: &str) -> Result<(), Error> {
        let local = self.local;
        let has_window = local.site_replication().windows().recovery_days(self.bucket, None).is_some();
        if self.wants_order(rule, has_window).await {
            let patch = serde_json::json!({"ordering": "CommitOrder"});
            local.documents.patch_spec(RULE, rule, &patch).await.map_err(Error::resources)?;
            local.wait_until_active(|now| now.rules.get(rule).is_some_and(|rule| rule.commit_order)).await?;
        }
        Ok(())
    }
}
