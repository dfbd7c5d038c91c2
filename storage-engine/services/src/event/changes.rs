//! Derives events from a version record, and filters out those that a target has already received. Pure.
//!
//! The change feed shows the full state of a version, not single changes. Each part of that state carries the hybrid logical
//! clock timestamp at which it was set. Comparing these timestamps with the target's delivery position shows which events are
//! new.
use super::name::EventName;
use std::collections::BTreeSet;
use storage_model::version::{Birth, Hlc, MadeBy, Origin, Version, VersionId, VersionKind};

/// One event in the life of an object version, such as its creation, a tag change or its deletion.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct VersionChange {
    pub name: EventName,
    /// The time of the event, by the clock of the site where it happened.
    pub at: Hlc,
    /// The site where the event happened.
    pub origin: Origin,
}

/// Returns all events that can be derived from a version's record, oldest first.
pub fn all_of(version: &Version) -> Vec<VersionChange> {
    let news = |name, at, origin: &Origin| VersionChange { name, at, origin: origin.clone() };
    let mut all = Vec::new();
    let purge = version.purged();
    if let Some(birth) = &version.birth {
        let (born, origin) = (birth.order.hlc, &birth.order.origin);
        // The deletion of a null version has a record of its own, which never was a live version.
        let was_alive = purge.is_none_or(|purge| purge.hlc != born);
        let is_expiry = version.is_expiry_marker() || birth.made_by == MadeBy::LIFECYCLE;
        let creation = if is_expiry { EventName::ExpiredByMarker } else { creation(birth) };
        all.extend(was_alive.then(|| news(creation, born, origin)));
        if let Some(tags) = version.tags.as_ref().filter(|tags| tags.stamp.hlc > born) {
            let name = if tags.set.is_empty() { EventName::TagsDeleted } else { EventName::TagsPut };
            all.push(news(name, tags.stamp.hlc, &tags.stamp.origin));
        }
        if let Some(list) = version.access.as_ref().filter(|list| list.stamp.hlc > born) {
            all.push(news(EventName::AccessListPut, list.stamp.hlc, &list.stamp.origin));
        }
    }
    all.extend(purge.map(|purge| match &version.birth {
        // Each site applies its own lifecycle rules. The site where the version was written reports the event.
        Some(birth)
            if purge.origin.is_lifecycle() || purge.hlc == birth.order.hlc && birth.made_by == MadeBy::LIFECYCLE =>
        {
            news(EventName::ExpiredForGood, purge.hlc, &birth.order.origin)
        }
        _ => news(EventName::RemovedForGood, purge.hlc, &purge.origin),
    }));
    all.sort_by_key(|news| news.at);
    all
}

fn creation(birth: &Birth) -> EventName {
    match (birth.kind, birth.made_by) {
        (VersionKind::DeleteMarker, _) => EventName::RemovedByMarker,
        (_, MadeBy::COPY) => EventName::CreatedCopy,
        (_, MadeBy::FORM) => EventName::CreatedPost,
        // The ETag of a multipart upload ends in a hyphen and the number of parts.
        _ if birth.etag.contains('-') => EventName::CreatedInParts,
        _ => EventName::CreatedPut,
    }
}

/// How much later a write in progress may be logged than writes with newer timestamps.
const LATE_MAX_MILLIS: u64 = 60_000;
/// The maximum number of delivered events to remember. With more within [`LATE_MAX_MILLIS`], some may be delivered twice.
const RECENT_MAX: usize = 65_536;

/// Tracks which events of a bucket have been delivered to a notification target.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub struct DeliveryCursor {
    /// Local events up to this time precede the target's registration and are skipped.
    since: Hlc,
    /// The time of the newest local event that was delivered.
    through: Hlc,
    recent: BTreeSet<(Hlc, VersionId, EventName)>,
    /// Events up to this time may have been delivered, although `recent` lacks them.
    forgotten: Hlc,
}

impl DeliveryCursor {
    /// Creates a cursor that skips local events up to `now` and has delivered nothing yet.
    pub fn nothing_since(now: Hlc) -> DeliveryCursor {
        DeliveryCursor { since: now, through: now, recent: BTreeSet::new(), forgotten: now }
    }

    /// Parses the output of [`DeliveryCursor::to_note`]. Corrupt text resets the cursor, so events may be delivered twice.
    pub fn from_note(note: &str) -> DeliveryCursor {
        let mut readings = note.split(' ').map(|bits| Hlc::from_bits(bits.parse().unwrap_or_default()));
        let (since, through) = (readings.next().unwrap_or_default(), readings.next().unwrap_or_default());
        DeliveryCursor { since, through, recent: BTreeSet::new(), forgotten: through }
    }

    /// Records that delivery resumes at `now`. A saved cursor does not say which events of other sites were delivered.
    pub fn resume(&mut self, now: Hlc) {
        self.forgotten = self.forgotten.max(now);
    }

    /// Serializes the cursor, to be stored with the change feed position.
    pub fn to_note(&self) -> String {
        format!("{} {}", self.since.bits(), self.through.bits())
    }

    /// Returns the events of a version that the target has not received yet. `here` identifies this site.
    pub fn news(&self, version: &Version, here: &Origin) -> Vec<VersionChange> {
        let newest = version.max_hlc();
        // A drive may log an event from before the registration late. Lifecycle events are dated by when they were due.
        let is_before =
            |news: &VersionChange| news.origin == *here && !news.name.is_of_lifecycle() && news.at <= self.since;
        // Another site's timestamp says nothing about when its change arrived here.
        let is_old =
            |news: &VersionChange| news.origin == *here && news.at.millis() + LATE_MAX_MILLIS <= self.through.millis();
        let mut all = all_of(version);
        all.retain(|news| {
            let is_known = self.has_told(version.id, news) || is_before(news);
            // The newest change is the reason why the version is in the feed, so it is delivered however old it is.
            !is_known && (news.at == newest || !is_old(news))
        });
        all
    }

    /// Whether an event is known to have been delivered.
    pub fn has_told(&self, id: VersionId, news: &VersionChange) -> bool {
        self.recent.contains(&(news.at, id, news.name))
    }

    /// Whether an event has been delivered, or is too old to tell.
    pub fn may_have_told(&self, id: VersionId, news: &VersionChange) -> bool {
        news.at <= self.forgotten || self.has_told(id, news)
    }

    /// Records that an event was delivered to the target.
    pub fn note(&mut self, id: VersionId, news: &VersionChange, here: &Origin) {
        if news.origin == *here {
            self.through = self.through.max(news.at);
        }
        self.recent.insert((news.at, id, news.name));
        if self.recent.len() > RECENT_MAX
            && let Some((at, ..)) = self.recent.pop_first()
        {
            self.forgotten = self.forgotten.max(at);
        }
    }
}
