//! Records in the journal which sites have replicated each bucket, so that an erasure also names the former ones.
use crate::Replicator;
use crate::error::AdminError;
use isthmus_drill::is_canary;
use isthmus_rule::Resources;
use serde::{Deserialize, Serialize};
use std::collections::BTreeMap;
use std::sync::Arc;
use std::time::Duration;
use storage_core::bucket_pattern;

/// The prefix of the states in the journal. The site ID follows, or the Peer name of an external store.
const ROOT: &str = "replicated-with/";
/// The most buckets that are listed for one site. Every reader of the journal's states loads the list.
const BUCKETS_MAX: usize = 100;
const LOOK_EVERY: Duration = Duration::from_secs(1);

/// The buckets that one site has ever replicated with this one.
#[derive(Clone, Debug, Default, PartialEq, Serialize, Deserialize)]
#[serde(default)]
struct Partner {
    /// The other site's name of each bucket, by its name here. A grant can add a pattern.
    buckets: BTreeMap<String, String>,
    /// Whether the site may also have any bucket that is not listed.
    has_any: bool,
}

impl Partner {
    fn add(&mut self, here: &str, there: &str) {
        if is_canary(here) {
            return;
        }

        // Beyond the limit, the site counts as a partner for all buckets. But nothing could tell a bucket's other name.
        if here != there || self.buckets.len() < BUCKETS_MAX {
            self.buckets.insert(here.into(), there.into());
        }
        self.has_any |= !self.buckets.contains_key(here);
    }

    fn name_of(&self, bucket: &str) -> Option<String> {
        let is_covered = self.has_any || bucket_pattern::any_matches(self.buckets.keys(), bucket);
        self.buckets.get(bucket).cloned().or(is_covered.then(|| bucket.into()))
    }
}

/// Returns the site ID of a peer, or the name of any other.
pub(super) fn site_of(set: &Resources, peer: &str) -> String {
    set.peers.get(peer).map_or(peer, |peer| &peer.site_id).to_owned()
}

/// Returns the sites that have ever replicated a bucket with this one, each with its name of the bucket.
pub(super) async fn of(replicator: &Replicator, bucket: &str) -> Result<BTreeMap<String, String>, AdminError> {
    let all = read(replicator).await.map_err(|error| AdminError::Unavailable(error.to_string()))?;
    Ok(all.into_iter().filter_map(|(site, partner)| Some((site, partner.name_of(bucket)?))).collect())
}

async fn read(replicator: &Replicator) -> anyhow::Result<BTreeMap<String, Partner>> {
    let states = replicator.shared.journal.verb_states().await?;
    let own = states.iter().filter_map(|(subject, state)| Some((subject.strip_prefix(ROOT)?, state)));
    let unreadable = || Partner { has_any: true, ..Partner::default() };
    Ok(own.map(|(site, state)| (site.into(), serde_json::from_str(state).unwrap_or_else(|_| unreadable()))).collect())
}

/// Keeps the record current, until the future is dropped.
pub(super) async fn record(replicator: Arc<Replicator>) {
    let mut seen = std::sync::Weak::new();
    let mut known = BTreeMap::new();
    loop {
        tokio::time::sleep(LOOK_EVERY).await;
        let set = replicator.links.applied();
        if seen.ptr_eq(&Arc::downgrade(&set)) {
            continue;
        }

        // The journal's failures have a finding of their own, and the next round repeats this one.
        if with_present(&replicator, &set, known.clone()) != known {
            let Ok(saved) = save(&replicator, &set).await else { continue };
            known = saved;
        }
        seen = Arc::downgrade(&set);
    }
}

async fn save(replicator: &Replicator, set: &Resources) -> anyhow::Result<BTreeMap<String, Partner>> {
    let before = read(replicator).await?;
    let all = with_present(replicator, set, before.clone());
    for (site, partner) in all.iter().filter(|(site, partner)| before.get(*site) != Some(partner)) {
        let state = serde_json::to_string(partner)?;
        replicator.shared.journal.set_verb_state(&format!("{ROOT}{site}"), Some(&state)).await?;
    }
    Ok(all)
}

/// Adds what the site sends and receives at present.
fn with_present(
    replicator: &Replicator,
    set: &Resources,
    mut all: BTreeMap<String, Partner>,
) -> BTreeMap<String, Partner> {
    for (rule, to) in set.links_of(&replicator.site) {
        all.entry(site_of(set, &to.peer)).or_default().add(&rule.bucket, &to.bucket);
    }
    for peer in set.peers.values() {
        for grant in &peer.inbound {
            let partner = all.entry(peer.site_id.clone()).or_default();
            if partner.name_of(&grant.bucket).is_none() {
                partner.add(&grant.bucket, &grant.bucket);
            }
        }
    }

    // No rule here names the buckets of a member that only sends.
    for source in replicator.members.select(|it, _| (it.receives && !it.sends).then(|| it.peer.clone())) {
        all.entry(site_of(set, &source)).or_default().has_any = true;
    }
    all
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn the_golden_record_is_read_and_a_full_one_covers_every_bucket() {
        let mut partner: Partner = serde_json::from_str(r#"{"buckets":{"logs":"fra-logs"},"has_any":false}"#).unwrap();
        assert_eq!((partner.name_of("logs"), partner.name_of("other")), (Some("fra-logs".into()), None));
        (0..BUCKETS_MAX).for_each(|number| partner.add(&number.to_string(), &number.to_string()));
        assert_eq!((partner.buckets.len(), partner.name_of("other")), (BUCKETS_MAX, Some("other".into())));
    }

    #[test]
    fn the_pattern_of_a_grant_covers_its_buckets() {
        let mut partner = Partner::default();
        partner.add("logs-*", "logs-*");
        assert_eq!((partner.name_of("logs-web"), partner.name_of("photos")), (Some("logs-web".into()), None));
    }
}
