//! Bucket patterns, and the choice of the grant that applies to a bucket.
//!
//! A pattern is the beginning of a bucket name followed by `*`. Two patterns that match one name therefore differ in length,
//! so the most specific one is always defined. No pattern matches the bucket of a drill. Only the store knows its audit
//! bucket and its migrations, so `replicator/state/grants.rs` excludes those.
use super::{Grant, PeerDoc};
use isthmus_drill as drill;
use storage_core::bucket_pattern::wildcards_of;

/// Returns the entries that would match `bucket`, in order of precedence: its name, and then ever shorter patterns.
pub(super) fn candidates(bucket: &str) -> impl Iterator<Item = String> {
    // The name may come from a peer, so its length is bounded here, and it must not be taken for a pattern.
    let is_name = bucket.len() <= 63 && !bucket.contains('*');
    let patterns = (is_name && !bucket.starts_with(drill::PREFIX)).then(|| wildcards_of(bucket));
    is_name.then(|| bucket.to_owned()).into_iter().chain(patterns.into_iter().flatten())
}

impl Grant {
    /// Whether the grant names a pattern, such as `team-*`, instead of one bucket.
    pub fn is_pattern(&self) -> bool {
        self.bucket.ends_with('*')
    }
}

impl PeerDoc {
    /// Returns the grant that applies to `bucket`: the one with its name, or else the longest pattern that matches. This
    /// searches the whole list, so frequent lookups use `rule/index.rs`.
    pub fn grant(&self, bucket: &str) -> Option<&Grant> {
        candidates(bucket).find_map(|entry| self.inbound.iter().find(|grant| grant.bucket == entry))
    }

    /// Whether any grant names a pattern.
    pub fn has_patterns(&self) -> bool {
        self.inbound.iter().any(Grant::is_pattern)
    }

    /// Returns a copy of the Peer that has only `grant`, as a grant for `bucket`.
    pub fn narrowed(&self, bucket: &str, grant: Option<&Grant>) -> PeerDoc {
        let inbound = grant.map(|grant| vec![Grant { bucket: bucket.into(), ..grant.clone() }]).unwrap_or_default();
        PeerDoc { inbound, ..self.without_grants() }
    }

    /// Returns a copy of the Peer without its grants, of which there can be thousands.
    pub fn without_grants(&self) -> PeerDoc {
        PeerDoc {
            name: self.name.clone(),
            site_id: self.site_id.clone(),
            endpoint: self.endpoint.clone(),
            server_name: self.server_name.clone(),
            ca: self.ca.clone(),
            crl: self.crl.clone(),
            client_secret: self.client_secret.clone(),
            identities: self.identities.clone(),
            inbound: Vec::new(),
            ..*self
        }
    }
}
