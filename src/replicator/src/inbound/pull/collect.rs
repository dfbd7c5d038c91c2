//! Fetches from another survivor of a forced failover what it has of the lost sites, where no link brings that.
use super::answer::RULES_TOPIC;
use super::fetch::{Fetcher, Reach};
use super::site::Source;
use crate::operations::failover::Collect;
use async_trait::async_trait;
use futures::FutureExt;
use isthmus_drill::is_canary;
use isthmus_link::current::Sending;
use isthmus_peer::channel::{self, CallError};
use std::time::Duration;
use storage_object::site_roles::Group;

const PEER_TIMEOUT: Duration = Duration::from_secs(10);

#[async_trait]
impl Collect for Fetcher {
    async fn collect(
        &self,
        peer: &str,
        own: &Group,
        is_drained: &(dyn for<'a> Fn(&'a str) -> bool + Sync),
    ) -> anyhow::Result<()> {
        let connection = self.site.connection(peer)?;
        let rules: Vec<Sending> = match channel::call_on(&connection, RULES_TOPIC, &None::<String>, PEER_TIMEOUT).await
        {
            Err(CallError::Unsupported) => {
                tracing::warn!(peer, "A survivor does not list its rules, so only what it relays is collected.");
                return Ok(());
            }
            rules => rules?,
        };
        let lost = Vec::from_iter(own.term.lost.keys().cloned());
        for Sending { bucket: peer_bucket, destination: bucket, filter, relays, .. } in rules {
            let is_due = own.buckets().contains(&bucket) && !is_canary(&bucket) && !(relays && is_drained(&bucket));
            if is_due && !self.site.peer_for(peer, &bucket).await?.inbound.is_empty() {
                let source =
                    Source { peer: peer.into(), bucket, peer_bucket, prefix: filter.prefix, needs_binding: false };
                self.fetch(&source, Reach::Lost(&lost), &|_| {}).boxed().await?;
            }
        }
        Ok(())
    }
}
