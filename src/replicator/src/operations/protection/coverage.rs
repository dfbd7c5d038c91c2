//! Decides which versions of a bucket this site's rules leave out for one peer. Pure.
use isthmus_report::protection::{Unsent, UnsentCause};
use isthmus_rule::index::Index;
use isthmus_rule::{Filter, PeerDoc, Resources, Rule};
use storage_model::version::{Version, VersionKind};

/// What the rules and grants say about one bucket and one peer. The result of a search is valid while this stays equal.
#[derive(Clone, Debug, PartialEq)]
pub(super) struct Coverage {
    pub bucket: String,
    pub peer: String,
    own_site: String,
    /// The peer's site ID, or `None` for an external S3 target.
    pub peer_site: Option<String>,
    /// The rules that send the bucket to the peer, the highest priority first. Without any, the bucket is only received.
    pub rules: Vec<Sending>,
    /// Whether any other peer may write to the bucket.
    has_third_writer: bool,
}

/// The part of a rule that selects versions.
#[derive(Clone, Debug, PartialEq)]
pub(super) struct Sending {
    pub name: String,
    pub peer_bucket: String,
    filter: Filter,
    relays: bool,
    delete_markers: bool,
    is_active_active: bool,
    /// The rule skips the versions that were last changed before this time.
    since: Option<u64>,
}

/// Versions that are left out for the same reason.
#[derive(Clone, Debug, PartialEq, Eq, PartialOrd, Ord)]
pub(super) struct Class {
    pub cause: UnsentCause,
    /// The position in [`Coverage::rules`].
    pub rule: usize,
    pub origin: Option<String>,
}

impl Coverage {
    /// Returns `None` if neither site sends the bucket to the other. `since` tells from when a rule's link copies.
    pub fn of(
        (set, index): (&Resources, &Index),
        site: &str,
        (bucket, peer): (&str, &str),
        since: impl Fn(&Rule) -> Option<u64>,
    ) -> Option<Coverage> {
        let mut rules = Vec::from_iter(index.rules(set, bucket).filter(|rule| rule.site == site && !rule.is_import()));
        rules.sort_by_key(|rule| std::cmp::Reverse(rule.priority));
        let sending = |rule: &Rule| {
            Some(Sending {
                peer_bucket: rule.destinations.iter().find(|to| to.peer == peer)?.bucket.clone(),
                name: rule.name.clone(),
                filter: rule.filter.clone(),
                relays: rule.forward_all,
                delete_markers: rule.replicate.delete_markers,
                is_active_active: rule.active_active,
                since: if rule.replicate.existing_objects { None } else { since(rule) },
            })
        };
        let rules = Vec::from_iter(rules.into_iter().filter_map(sending));
        let may_write = |doc: &PeerDoc| index.grant(doc, bucket).is_some();
        if rules.is_empty() && !set.peers.get(peer).is_some_and(may_write) {
            return None;
        }
        let own_site = set.sites.get(site)?.site_id.clone();
        let peer_site = set.peers.get(peer).map(|doc| doc.site_id.clone());
        let has_third_writer = set.peers.values().any(|doc| doc.name != peer && may_write(doc));
        Some(Coverage { bucket: bucket.into(), peer: peer.into(), own_site, peer_site, rules, has_third_writer })
    }

    pub fn key(&self) -> (String, String) {
        (self.bucket.clone(), self.peer.clone())
    }

    pub fn relays(&self) -> bool {
        self.rules.iter().all(|rule| rule.relays)
    }

    /// Whether a write can add a version that is not sent.
    pub fn can_leave_out(&self) -> bool {
        let selects_all = self.rules.iter().any(|rule| rule.filter == Filter::default());
        !selects_all || self.rules.iter().any(|rule| rule.since.is_some()) || self.has_third_writer && !self.relays()
    }

    /// Whether every version is sent, even those of former peers, so that the bucket need not be read.
    pub fn is_complete(&self) -> bool {
        self.relays() && !self.can_leave_out()
    }

    /// Returns why a version is not sent, or `None` if it is sent or need not be.
    pub fn classify(&self, version: &Version) -> Option<Class> {
        let birth = version.birth.as_ref().filter(|_| version.is_live() && !version.is_expiry_marker())?;
        let origin = birth.order.origin.as_str();
        if self.peer_site.as_deref() == Some(origin) {
            return None;
        }
        let is_object = birth.kind == VersionKind::Object;
        let class = |cause, rule| is_object.then_some(Class { cause, rule, origin: None });
        if self.rules.is_empty() {
            return class(UnsentCause::NoRule, 0).filter(|_| origin == self.own_site);
        }
        let Some(position) = self.rules.iter().position(|rule| rule.filter.covers(version)) else {
            return class(UnsentCause::Filtered, 0);
        };
        let rule = &self.rules[position];
        if rule.since.is_some_and(|since| version.max_hlc().millis() < since) {
            return class(UnsentCause::TooOld, position);
        }
        let is_left_out = origin != self.own_site && !rule.relays && (is_object || rule.delete_markers);
        is_left_out.then(|| Class { cause: UnsentCause::NotRelayed, rule: position, origin: Some(origin.into()) })
    }

    /// Returns an entry of the report that counts no version yet.
    pub fn entry(&self, class: &Class) -> Unsent {
        let rule = self.rules.get(class.rule);
        Unsent {
            bucket: self.bucket.clone(),
            peer: self.peer.clone(),
            cause: class.cause,
            rule: rule.map(|rule| rule.name.clone()).unwrap_or_default(),
            is_active_active: rule.is_some_and(|rule| rule.is_active_active),
            origin: class.origin.clone(),
            versions: 0,
            bytes: 0,
        }
    }
}
