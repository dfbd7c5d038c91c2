//! Decides which site is right if one has expired an object that the other serves, and the two share their expiry rules.
//!
//! A scan waits for the changes of its peers, so this is rare. It remains for a change that races with a scan, for a relay that
//! was cut off from the change, and for the markers of releases that did not wait.
use super::current::{Cause, ComparedPair, Current, Deleter, KeyState, Mismatch, Side};
use super::hiding::{Hiding, History};
use storage_core::lifecycle::Lifecycle;
use storage_model::version::{Birth, Hlc, Origin, Stamp, Tags, Version, VersionKind};
use storage_protocol::bucket_document::{AppliedLifecycle, BucketDocument};

const DAY_MILLIS: u64 = 86_400_000;

/// A bucket's present expiry rules.
#[derive(Clone, Debug)]
pub struct SharedExpiry {
    rules: Lifecycle,
    /// When and where the rules were last changed or removed.
    changed: Option<Stamp>,
    now_millis: u64,
}

/// One key that a site serves, and that the other may have expired.
#[derive(Clone, Copy)]
pub struct Dispute<'a> {
    pub key: &'a str,
    /// The key's records at this site, which can be either of the two.
    pub history: &'a History,
    /// The site that serves the object.
    pub server: &'a Origin,
    pub serving: &'a KeyState,
    pub expired: &'a KeyState,
}

impl Dispute<'_> {
    fn marker(&self) -> Option<&Hiding> {
        self.expired.hiding.as_ref().filter(|hiding| hiding.is_expiry())
    }

    /// Returns this site's record of the served object, which may be a tombstone.
    fn record(&self, object: &Current) -> Option<&Version> {
        self.history.versions().iter().find(|it| it.birth.as_ref().is_some_and(|birth| birth.order == object.order))
    }

    /// Whether the site that serves the object has changed its tags.
    fn was_retagged(&self, object: &Current) -> bool {
        let Some(record) = self.record(object) else { return false };
        // A tombstone may have lost its tags.
        let Some(tags) = &record.tags else { return record.is_live() && !object.tags.is_empty() };

        let is_later = tags.stamp.origin == *self.server && tags.stamp.hlc > object.order.hlc;
        is_later || tags.set != object.tags
    }
}

impl SharedExpiry {
    /// Finds a bucket's own rules and those of its other sites among its configurations. Returns `None` if they are invalid.
    pub fn new(documents: &[BucketDocument], now_millis: u64) -> Option<SharedExpiry> {
        let AppliedLifecycle { rules, changed } = AppliedLifecycle::of(documents).ok()?;
        Some(SharedExpiry { rules: rules.unwrap_or_default(), changed, now_millis })
    }

    /// Whether the present rules expire the object, with the tags that it has where it is served.
    fn is_due(&self, dispute: &Dispute<'_>, object: &Current) -> bool {
        let order = &object.order;
        let record = dispute.record(object);
        let size_bytes = record.and_then(|it| it.birth.as_ref()).map_or(0, |birth| birth.size_bytes);
        let own_tags = record.and_then(|it| it.tags.as_ref());
        let version = Version {
            birth: Some(Birth { size_bytes, ..Birth::blank(order.clone(), VersionKind::Object) }),
            tags: Some(Tags::replacing(own_tags, Stamp::new(order.hlc, order.origin.clone()), object.tags.clone())),
            ..Version::blank(dispute.key, order.version_id)
        };
        self.rules.expiry(&version).is_some_and(|(at, _)| at.millis() <= self.now_millis)
    }

    /// Whether the object is no longer due because of a change that the site with the marker had not seen.
    ///
    /// An expiry stands if the rules were removed afterwards at any site but the one that serves the object. That one has merely
    /// missed the expiry, as a new member has.
    pub fn is_cancelled(&self, dispute: &Dispute<'_>) -> bool {
        let (Some(object), Some(marker)) = (dispute.serving.object(), dispute.marker()) else { return false };

        // A marker of any other date repeats a client's delete, for an object that arrived late.
        let is_of_rule = marker.date().millis().is_multiple_of(DAY_MILLIS);
        if !is_of_rule || self.is_due(dispute, object) {
            return false;
        }

        // The date of a marker can precede its rule by months, so only an earlier change is proof by itself.
        let has_missed_rules = self
            .changed
            .as_ref()
            .is_some_and(|changed| changed.hlc < marker.date() || changed.origin == *dispute.server);
        let was_overwritten = !marker.hides(&object.order);
        has_missed_rules || was_overwritten || dispute.was_retagged(object)
    }

    /// Gives a difference that an expiry has left its cause and its repair. Any other one is returned as it is.
    pub fn explain(&self, pair: &ComparedPair, history: &History, states: [&KeyState; 2], found: Mismatch) -> Mismatch {
        let is_of_expiry = found.cause == Cause::Expired || found.hiding.as_ref().is_some_and(Hiding::is_expiry);
        if !is_of_expiry {
            return found;
        }

        let [here, there] = states;
        let is_served_here = here.object().map(|it| &it.order) > there.object().map(|it| &it.order);
        let (server, serving, expired) =
            if is_served_here { (&pair.here.site, here, there) } else { (&pair.there.site, there, here) };
        let Some(object) = serving.object() else { return found };
        let dispute = Dispute { key: &found.key, history, server, serving, expired };

        let marker = dispute.marker();
        let is_due = self.is_due(&dispute, object);
        let is_purged = expired.deleted_other == Some(Deleter::Lifecycle);
        let (cause, hiding) = if self.is_cancelled(&dispute) {
            let is_current = |it: &&Hiding| Some(it.marker(&found.key).id) == expired.order().map(|it| it.version_id);
            match marker.filter(is_current) {
                Some(marker) if !is_purged => (Cause::Cancelled, Some(marker.clone())),
                _ => (Cause::Purged, None),
            }
        } else if found.cause == Cause::Revived {
            return found;
        } else if is_purged && !is_due && marker.is_none() {
            (Cause::Purged, None)
        } else {
            // A site hides its own object only if its own rules say so.
            let may_hide = is_due || !is_served_here;
            (Cause::Unexpired, marker.filter(|it| may_hide && serving.needs(it)).cloned())
        };

        let must_change_here = is_served_here == (cause == Cause::Unexpired);
        let (side, sender) = if must_change_here { (Side::Here, &pair.there) } else { (Side::There, &pair.here) };
        let rule = sender.rules.iter().find(|it| found.key.starts_with(&it.filter.prefix)).map(|it| it.rule.clone());
        Mismatch { side, cause, version: object.order.clone(), rule, hiding, ..found }
    }
}

/// Returns the removal of a cancelled marker by the site `origin`. It has the form of a client's, so links of every release
/// carry it, and no site copies that marker again.
pub fn removal(key: &str, cancelled: &Hiding, origin: &Origin, now_millis: u64) -> Version {
    let marker = cancelled.marker(key);
    let at = Hlc::from_millis(now_millis).max(cancelled.date().next());
    Version { purges: Stamp::new(at, origin.clone()).removing(&marker).into(), ..Version::blank(key, marker.id) }
}

#[cfg(test)]
mod tests;
