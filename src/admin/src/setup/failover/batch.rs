//! Exchanges the settings of many buckets in one request, for the failover readiness check.
use super::ReadinessCheck;
use crate::setup::error::Error;
use crate::setup::replication::decide::with_texts;
use crate::setup::replication::side::{self, Remote, Side};
use crate::setup::{bytes, unexpected};
use futures::{StreamExt, TryStreamExt, stream};
use isthmus_rule::PeerDoc;
use isthmus_rule::index::Index;
use serde::{Deserialize, Serialize};
use std::collections::BTreeSet;
use storage_s3::provision::settings::BucketSettings;

/// The maximum number of buckets in one request.
pub(in crate::setup) const BUCKETS_MAX: usize = 1_000;
/// The number of buckets whose settings are read from the local store concurrently.
const READS_AT_ONCE: usize = 16;

/// The request. Its response has one [`Remote`] per bucket, with the bucket's settings, grant and rules. Release 0.4.0
/// sends only the settings.
#[derive(Serialize, Deserialize)]
pub(in crate::setup) struct Request {
    pub(in crate::setup) describe_buckets: Vec<String>,
}

impl ReadinessCheck<'_> {
    /// Returns the settings of local buckets, in order.
    pub(in crate::setup) async fn all_settings(
        self,
        buckets: Vec<String>,
    ) -> Result<Vec<Option<BucketSettings>>, Error> {
        let reads = stream::iter(buckets).map(|bucket: String| async move { self.local.settings(&bucket).await });
        reads.buffered(READS_AT_ONCE).boxed().try_collect().await
    }

    pub(in crate::setup) async fn remote_settings(
        self,
        peer: &PeerDoc,
        buckets: Vec<String>,
    ) -> Result<Vec<Remote>, Error> {
        let answer = self.local.exchange(peer, bytes(&Request { describe_buckets: buckets.clone() })).await?;
        let sides = serde_json::from_slice::<Vec<Remote>>(&answer).ok().filter(|sides| sides.len() == buckets.len());
        sides.ok_or_else(|| unexpected(&answer, &peer.name))
    }

    /// Describes those of `buckets` that the peer may write to or that a rule sends to it.
    pub(in crate::setup) async fn describe_buckets(
        self,
        peer: &str,
        buckets: Vec<String>,
    ) -> Result<Vec<Remote>, Error> {
        if buckets.len() > BUCKETS_MAX {
            return Err(Error::Invalid(format!("a request may name at most {BUCKETS_MAX} buckets")));
        }
        let set = self.local.rules.borrow().clone();
        let index = Index::of(&set);
        let audit = self.local.audit_bucket().await?;
        let mut shared = Vec::new();
        for (position, bucket) in buckets.iter().enumerate() {
            let grant = match set.peers.get(peer).and_then(|doc| Some((doc, index.grant(doc, bucket)?))) {
                Some((doc, grant)) if !grant.is_pattern() || !audit.may_be(&*self.local.store, bucket).await? => {
                    side::grant(&doc.narrowed(bucket, Some(grant)), bucket)
                }
                _ => None,
            };
            let rules = side::rules(&index.subset(&set, bucket), (&self.local.site, peer), (bucket, false), &[]);
            let side = Side { grant, rules, ..Side::default() };
            if side.is_shared() {
                shared.push((position, side));
            }
        }
        let names: Vec<String> = shared.iter().map(|(position, _)| buckets[*position].clone()).collect();
        let settings = self.all_settings(names).await?;
        let mut sides = vec![Remote::Unshared; buckets.len()];
        for ((position, side), settings) in shared.into_iter().zip(settings) {
            let bucket = settings.map(|settings| with_texts(&settings, &BTreeSet::new()));
            sides[position] = Remote::Shared(Box::new(Side { bucket, ..side }));
        }
        Ok(sides)
    }
}
