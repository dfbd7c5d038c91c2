//! The restrictions that follow a two-way bucket to its other sites: `Deny` statements, the public access block and expiry
//! rules. Pure.
//!
//! Each site has one last-writer-wins register for each kind, which only that site writes. The others keep a copy beside their
//! own settings (`received`), so no site can grant anything at another, or lift its restrictions. Links carry an [`Offer`] in
//! both directions. All types are stored or sent as JSON, so no name may change.
//!
//! See `docs/design/site-replication.md`.
mod received;
#[cfg(test)]
mod tests;

pub use received::{Entry, Received, Route};

use crate::lifecycle::{HISTORY_RULE, Lifecycle, LifecycleRule};
use crate::recovery_window::keep::KeepSetting;
use serde::{Deserialize, Serialize};
use std::collections::BTreeSet;

/// The most prefixes of a peer's restriction, and the most sites that can have passed it on.
const PREFIXES_MAX: usize = 256;
const PATH_MAX: usize = 32;

/// The part of a bucket's settings that only restricts.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord, Serialize, Deserialize)]
#[serde(rename_all = "snake_case")]
pub enum Kind {
    Deny,
    PublicAccessBlock,
    Expiry,
    /// A kind of a later release, which is ignored.
    #[serde(other)]
    Unknown,
}

impl Kind {
    /// Returns the name that operators read.
    pub fn name(self) -> &'static str {
        match self {
            Kind::Deny => "Deny statements",
            Kind::PublicAccessBlock => "public access block",
            Kind::Expiry => "expiry rules",
            Kind::Unknown => "unknown restriction",
        }
    }

    /// Returns the name of the setting that has it, as comparisons of buckets spell that.
    pub fn setting(self) -> &'static str {
        match self {
            Kind::Deny => "policy",
            Kind::Expiry => "lifecycle",
            Kind::PublicAccessBlock | Kind::Unknown => self.name(),
        }
    }
}

/// A set of keys, given by their prefixes. The default is the empty set.
#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
pub struct Prefixes(BTreeSet<String>);

impl Prefixes {
    pub fn of<'a>(prefixes: impl IntoIterator<Item = &'a str>) -> Prefixes {
        let mut sorted = Vec::from_iter(prefixes);
        sorted.sort_unstable();
        // After sorting, each prefix directly precedes the longer ones that begin with it.
        sorted.dedup_by(|next, before| next.starts_with(*before));
        Prefixes(sorted.into_iter().map(String::from).collect())
    }

    pub fn whole_bucket() -> Prefixes {
        Prefixes::of([""])
    }

    pub fn is_empty(&self) -> bool {
        self.0.is_empty()
    }

    /// Whether the set has this key. The empty key stands for the bucket itself.
    pub fn contains(&self, key: &str) -> bool {
        self.iter().any(|prefix| key.starts_with(prefix))
    }

    pub fn iter(&self) -> impl Iterator<Item = &str> {
        self.0.iter().map(String::as_str)
    }

    pub fn intersection(&self, other: &Prefixes) -> Prefixes {
        Prefixes::of(self.iter().filter(|it| other.contains(it)).chain(other.iter().filter(|it| self.contains(it))))
    }
}

/// What one site's bucket restricts in one of its settings.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct Restriction {
    /// The ID of the site that has set it.
    pub site: String,
    /// The bucket's name there, which its policy uses.
    pub bucket: String,
    pub kind: Kind,
    /// When the setting was written.
    pub hlc: u64,
    /// The policy, the public access block or the lifecycle configuration, or `None` if the setting restricts nothing.
    pub text: Option<String>,
    /// The keys that every pair of sites on the way replicates in both directions.
    pub prefixes: Prefixes,
    /// The sites that have passed it on, in order. It never returns to one of them, so that it ends with its source.
    pub path: Vec<String>,
}

impl Restriction {
    /// Whether both come from the same setting of the same site.
    fn has_setting_of(&self, other: &Restriction) -> bool {
        self.is_of(&other.site, &other.bucket) && self.kind == other.kind
    }

    fn is_of(&self, site: &str, bucket: &str) -> bool {
        self.site == site && self.bucket == bucket
    }
}

/// A bucket at this site.
#[derive(Clone, Debug, Default)]
pub struct Own {
    pub site: String,
    pub bucket: String,
    /// One restriction for each setting that was ever written or deleted here.
    pub restrictions: Vec<Restriction>,
}

impl Own {
    /// Returns when this site last wrote or deleted the setting.
    pub fn written(&self, kind: Kind) -> Option<u64> {
        self.restrictions.iter().find(|it| it.kind == kind).map(|it| it.hlc)
    }
}

/// What one site tells another about a bucket that a link connects.
#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
#[serde(default)]
pub struct Offer {
    pub restrictions: Vec<Restriction>,
    /// What the bucket keeps. The notices of a shared bucket carry that instead.
    pub keep: Option<KeepSetting>,
    /// Whether a rule copies the lifecycle configuration itself.
    pub sends_lifecycle: bool,
}

/// What this site's rules and grant allow between a local bucket and one bucket of a peer.
#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
#[serde(default)]
pub struct Terms {
    pub route: Route,
    /// All buckets at that peer to which the local one is sent.
    pub peer_buckets: BTreeSet<String>,
    /// The peer's site ID.
    pub site: String,
    pub sends: bool,
    pub receives: bool,
    /// Whether the stores share the bucket, and so exchange notices about it.
    pub is_shared: bool,
    /// The keys that are both sent and received.
    pub prefixes: Prefixes,
    /// Whether deletes are both sent and received.
    pub has_deletes: bool,
    /// Whether the writes of other sites are sent too.
    pub relays: bool,
    /// The sites whose writes the peer may send. `*` stands for all.
    pub origins: BTreeSet<String>,
    /// The sites whose settings become this site's own, so that their restrictions must not be kept a second time.
    pub same_settings: BTreeSet<String>,
    /// Whether the lifecycle configuration itself is sent, and whether the peer's is accepted.
    pub sends_lifecycle: bool,
    pub takes_lifecycle: bool,
}

impl Terms {
    /// Returns the part of a restriction that these terms carry, in either direction.
    fn narrow(&self, restriction: &Restriction) -> Option<Restriction> {
        let prefixes = restriction.prefixes.intersection(&self.prefixes);
        let is_carried = match restriction.kind {
            Kind::Deny => true,
            Kind::PublicAccessBlock => prefixes.contains(""),
            Kind::Expiry => self.has_deletes,
            Kind::Unknown => false,
        };
        (is_carried && !prefixes.is_empty()).then(|| Restriction { prefixes, ..restriction.clone() })
    }

    /// Whether this site gets the whole setting in another way.
    fn copies(&self, restriction: &Restriction, offer: &Offer) -> bool {
        let is_peers_expiry = restriction.kind == Kind::Expiry && restriction.is_of(&self.site, &self.route.bucket);
        let is_copied_expiry = is_peers_expiry && offer.sends_lifecycle && self.takes_lifecycle;
        is_copied_expiry || self.same_settings.contains(&restriction.site)
    }

    /// Returns what this site accepts of a restriction that the peer has sent.
    fn admit(&self, sent: &Restriction, own: &Own) -> Option<Restriction> {
        let is_bounded = sent.prefixes.0.len() <= PREFIXES_MAX && sent.path.len() <= PATH_MAX;
        if !is_bounded || sent.path.last() != Some(&self.site) {
            return None;
        }

        // A rebuilt site gets its own restrictions back. An expiry is left out, because it would outlive a peer that forged it.
        if sent.is_of(&own.site, &own.bucket) {
            let is_lost = sent.kind != Kind::Expiry && own.written(sent.kind).is_none();
            return self.narrow(sent).filter(|_| is_lost).map(|it| Restriction { path: Vec::new(), ..it });
        }

        let may_speak = self.origins.contains("*") || self.origins.contains(&sent.site);
        let has_been_here = sent.site == own.site || sent.path.contains(&own.site);
        if may_speak && !has_been_here { self.narrow(sent) } else { None }
    }
}

/// Returns the rules of a lifecycle configuration that other sites apply too.
///
/// Transitions name one site's tiers, and a history window is each site's own. An aborted upload could not be restored.
pub fn expiry_rules(text: &str) -> Vec<LifecycleRule> {
    let mut rules = Lifecycle::parse(text).unwrap_or_default().rules;
    rules.retain(|rule| {
        rule.id != HISTORY_RULE && (rule.expires.is_some() || rule.removes_markers || rule.noncurrent.is_some())
    });

    let expiry = |LifecycleRule { id, covers, expires, removes_markers, noncurrent, .. }: LifecycleRule| {
        LifecycleRule { id, covers, expires, removes_markers, noncurrent, ..LifecycleRule::default() }
    };
    rules.into_iter().map(expiry).collect()
}
