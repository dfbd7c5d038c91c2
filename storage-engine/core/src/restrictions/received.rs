//! [`Received`]: the restrictions of other sites that a bucket has, and their merge.
//!
//! The value of a restriction is the latest from any peer. It also has one route, by which it stays current. Without that, it
//! is *left behind*: an expiry ends, and any other restriction stays until this site next writes the same setting.
use super::{Kind, Offer, Own, Prefixes, Restriction, Terms, expiry_rules};
use crate::lifecycle::{Covered, LifecycleRule};
use serde::{Deserialize, Serialize};
use serde_json::json;
use std::fmt;
use storage_model::version::{Hlc, Origin, Stamp};

/// The most restrictions of a bucket, and their size as JSON. They must fit into one bucket configuration.
const ENTRIES_MAX: usize = 128;
const BYTES_MAX: usize = 480 << 10;
/// A value that is dated further ahead than this does not outrank what its own site says.
const AHEAD_MAX_MILLIS: u64 = 5 * 60_000;

/// A bucket at a peer.
#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
pub struct Route {
    /// The name of the Peer resource.
    pub peer: String,
    pub bucket: String,
}

/// A restriction as this site keeps it.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct Entry {
    pub restriction: Restriction,
    /// Where it comes from, or `None` if it was left behind.
    pub route: Option<Route>,
    /// If set, a write of this site's own setting from this HLC on ends the restriction.
    yields_from: Option<u64>,
}

impl Entry {
    /// Whether the restriction applies. `written` is when this site last wrote or deleted its own setting of that kind.
    pub fn is_in_force(&self, written: Option<u64>) -> bool {
        self.restriction.text.is_some() && !self.has_yielded(written)
    }

    fn has_yielded(&self, written: Option<u64>) -> bool {
        self.yields_from.zip(written).is_some_and(|(from, written)| written >= from)
    }

    fn has_register_of(&self, other: &Restriction) -> bool {
        self.restriction.has_setting_of(other) && self.restriction.prefixes == other.prefixes
    }

    fn leave_behind(&mut self, now: Hlc) {
        self.route = None;
        self.yields_from.get_or_insert(now.bits());
        if self.restriction.kind == Kind::Expiry {
            self.restriction.text = None;
        }
    }

    /// Returns the entry with the later value and the better route. `is_direct` says whether its own site has sent it.
    fn updated(&self, sent: Entry, is_direct: bool, now: Hlc) -> Entry {
        let (held, new) = (&self.restriction, &sent.restriction);
        let is_ahead = Hlc::from_bits(held.hlc).millis() > now.millis().saturating_add(AHEAD_MAX_MILLIS);
        let is_later = (new.hlc, &new.text) > (held.hlc, &held.text) || is_direct && is_ahead;
        let value = if is_later { new } else { held };
        let (hlc, text) = (value.hlc, value.text.clone());

        let is_better_route = is_direct || new.path.len() < held.path.len();
        let takes_route = self.route.is_none() || self.route == sent.route || is_better_route;
        let mut next = if takes_route { sent } else { self.clone() };
        (next.restriction.hlc, next.restriction.text) = (hlc, text);
        next
    }
}

impl fmt::Display for Entry {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        let Restriction { site, kind, prefixes, .. } = &self.restriction;
        write!(f, "{} from {}", kind.name(), site.escape_debug())?;
        if !prefixes.contains("") {
            write!(f, " under {}", Vec::from_iter(prefixes.iter().map(|it| format!("{it:?}"))).join(" and "))?;
        }
        if self.yields_from.is_some() {
            write!(f, ", until this site sets or deletes its own")?;
        }
        Ok(())
    }
}

/// The restrictions that a bucket has from other sites.
#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
#[serde(default)]
pub struct Received {
    entries: Vec<Entry>,
    /// When the expiry rules last changed here, or 0 if there never were any.
    expiry_hlc: u64,
}

impl Received {
    /// Reads the stored form. One that cannot be read counts as empty, so that the next exchange replaces it.
    pub fn parse(text: Option<&str>) -> Received {
        text.and_then(|text| serde_json::from_str(text).ok()).unwrap_or_default()
    }

    pub fn to_text(&self) -> String {
        json!(self).to_string()
    }

    pub fn entries(&self) -> &[Entry] {
        &self.entries
    }

    /// Returns the restrictions to tell a peer: this site's own, those that it relays, and the peer's in case it has lost them.
    pub fn offer(&self, own: &Own, terms: &Terms) -> Vec<Restriction> {
        let is_passed_on = |entry: &&Entry| {
            let held = &entry.restriction;
            if entry.has_yielded(own.written(held.kind)) {
                return false;
            }
            if held.is_of(&terms.site, &terms.route.bucket) {
                return held.kind != Kind::Expiry;
            }
            let is_relayed = terms.relays && !held.path.contains(&terms.site);
            entry.route.is_some() && (is_relayed || held.is_of(&own.site, &own.bucket))
        };
        let held = self.entries.iter().filter(is_passed_on).map(|entry| &entry.restriction);

        let mut offered = Vec::new();
        for restriction in own.restrictions.iter().chain(held) {
            let is_copied_there = restriction.site == own.site && terms.same_settings.contains(&terms.site);
            let Some(mut restriction) = terms.narrow(restriction).filter(|_| !is_copied_there) else { continue };
            restriction.path.push(own.site.clone());
            offered.push(restriction);
        }
        offered
    }

    /// Merges everything that a peer now says. What it has brought before, and no longer does, is left behind.
    pub fn merge(&mut self, own: &Own, terms: &Terms, offer: &Offer, now: Hlc) {
        let expiry_before = self.expiries();
        let mut confirmed = Vec::new();
        for sent in offer.restrictions.iter().take(2 * ENTRIES_MAX).filter(|it| !terms.copies(it, offer)) {
            let Some(restriction) = terms.admit(sent, own) else { continue };
            let yields_from = restriction.is_of(&own.site, &own.bucket).then_some(0);
            let entry = Entry { restriction: restriction.clone(), route: Some(terms.route.clone()), yields_from };
            if self.take(entry, sent.site == terms.site, now) {
                confirmed.push(restriction);
            }
        }

        // If a rule now has another bucket of the peer as its destination, no offer comes from the former one.
        let is_former = |route: &Route| route.peer == terms.route.peer && !terms.peer_buckets.contains(&route.bucket);
        let needs_confirmation = |route: &Route| *route == terms.route || is_former(route);
        for entry in self.entries.iter_mut().filter(|entry| entry.route.as_ref().is_some_and(needs_confirmation)) {
            if !confirmed.iter().any(|it| entry.has_register_of(it)) {
                entry.leave_behind(now);
            }
        }

        // After a change of a rule or a grant, the same setting arrives for other prefixes.
        self.entries.retain(|entry| {
            let held = &entry.restriction;
            let is_replaced = confirmed.iter().any(|it| it.has_setting_of(held) && it.hlc >= held.hlc);
            let has_ended = entry.route.is_none() && is_replaced || entry.has_yielded(own.written(held.kind));
            !has_ended && !terms.copies(held, offer)
        });
        self.note_expiry_change(&expiry_before, now);
    }

    /// Adds or updates an entry, and returns `false` if it does not fit.
    fn take(&mut self, sent: Entry, is_direct: bool, now: Hlc) -> bool {
        let position = self.entries.iter().position(|it| it.has_register_of(&sent.restriction));
        let entry = match position {
            Some(position) => self.entries[position].updated(sent, is_direct, now),
            None => sent,
        };
        if position.is_some_and(|position| self.entries[position] == entry) {
            return true;
        }

        let mut next = self.clone();
        match position {
            Some(position) => next.entries[position] = entry,
            None => next.entries.push(entry),
        }
        let fits = next.entries.len() <= ENTRIES_MAX && next.to_text().len() <= BYTES_MAX;
        if fits {
            *self = next;
        }
        fits
    }

    /// Leaves behind what has come through a peer with which the bucket is no longer two-way.
    pub fn keep_routes(&mut self, is_two_way: impl Fn(&str) -> bool, now: Hlc) {
        let expiry_before = self.expiries();
        for entry in &mut self.entries {
            if entry.route.as_ref().is_some_and(|route| !is_two_way(&route.peer)) {
                entry.leave_behind(now);
            }
        }
        self.note_expiry_change(&expiry_before, now);
    }

    fn of_expiry(&self) -> impl Iterator<Item = &Restriction> {
        self.entries.iter().map(|entry| &entry.restriction).filter(|it| it.kind == Kind::Expiry)
    }

    fn expiries(&self) -> Vec<(String, Prefixes)> {
        self.of_expiry().filter_map(|it| Some((it.text.clone()?, it.prefixes.clone()))).collect()
    }

    fn note_expiry_change(&mut self, before: &[(String, Prefixes)], now: Hlc) {
        if self.expiries() != before {
            self.expiry_hlc = now.bits().max(self.expiry_hlc.saturating_add(1));
        }
    }

    /// Returns when the expiry rules last changed here, with the site that has written the latest.
    pub fn expiry_stamp(&self) -> Option<Stamp> {
        let latest = self.of_expiry().max_by_key(|it| it.hlc);
        let origin = latest.map_or_else(Origin::lifecycle, |it| Origin::new(&it.site));
        (self.expiry_hlc > 0).then(|| Stamp::new(Hlc::from_bits(self.expiry_hlc), origin))
    }

    /// Returns the expiry rules that apply here. Each is limited to its prefixes, and its ID names its site.
    pub fn lifecycle_rules(&self) -> Vec<LifecycleRule> {
        let mut all = Vec::new();
        for restriction in self.of_expiry() {
            for rule in restriction.text.as_deref().map(expiry_rules).unwrap_or_default() {
                let id = format!("{} (from {})", rule.id, restriction.site).trim_start().to_owned();
                let prefixes = Prefixes::of([rule.covers.prefix.as_str()]).intersection(&restriction.prefixes);
                all.extend(prefixes.iter().map(|prefix| LifecycleRule {
                    id: id.clone(),
                    covers: Covered { prefix: prefix.to_owned(), ..rule.covers.clone() },
                    is_from_peer: true,
                    ..rule.clone()
                }));
            }
        }
        all
    }
}
