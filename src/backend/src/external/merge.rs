//! Merges what an external store lists for one key into the key's catalog rows. This module does no I/O.
//!
//! A birth depends only on what the store shows, so a catalog that is built again contains the same versions.
use super::lost_commits::{LostCommits, row_of};
use super::row::{DOUBT_MILLIS, Intent, NULL, Row, Rows, StoredCopy, is_provisional, order_of};
use super::write::hiding::{is_cover_of, must_delete, needed_marker, serves_deleted};
use super::write::plan::hidden;
use crate::s3::Identity;
use crate::s3::headers::Attributes;
use crate::s3::listing::Entry;
use isthmus_link::cover::{self, MARKER};
use sha2::{Digest, Sha256};
use std::collections::{BTreeMap, BTreeSet};
use storage_core::clock::DATE_AHEAD_MAX_MILLIS;
use storage_model::version::guard::Retention;
use storage_model::version::merge::join;
use storage_model::version::{Birth, Hlc, Order, Origin, Purges, Stamp, Tags, Version, VersionId, VersionKind};

/// The distance between the HLC counters of versions with the same time. It leaves space for versions that appear later.
const COUNTER_STEP: u64 = 64;
/// How close to an intent the time of a delete marker must be for the two to match.
const MARKER_MILLIS: u64 = 60_000;

/// What a merge needs to know about the store and the bucket, apart from the key's rows and listing.
pub struct Context {
    /// The origin of the changes that the store's clients make.
    pub origin: Origin,
    pub now_millis: u64,
    /// Whether the store holds replicas from other sites.
    pub has_replicas: bool,
    /// Whether the bucket is a rule's copy, whose replicas become their originals again.
    pub is_copy: bool,
    /// Whether replicas are known to keep their version IDs in this store.
    pub keeps_ids: bool,
    /// An entry that is older than this may be a replica of which the catalog has no record.
    pub complete_since_millis: u64,
    /// Set if the server of the journal's database has ever changed.
    pub lost_commits: Option<LostCommits>,
}

/// Merges `entries`, newest first, into `rows`. `gone` has the IDs of the copies whose deletion the store has confirmed.
/// A new object without details is left out. Returns whether a replica was found of which the catalog had no record.
pub fn merge(rows: &mut Rows, entries: &[Entry], gone: &BTreeSet<String>, context: &Context) -> bool {
    retire_rewritten(rows, entries, gone, context);
    remove_copies(rows, gone, context);

    let owners: BTreeMap<String, VersionId> =
        rows.iter().flat_map(|(id, row)| row.copies.iter().map(|copy| (copy.store_id.clone(), *id))).collect();
    let newest_marker = entries.iter().position(|entry| entry.is_marker && !owners.contains_key(&entry.store_id));
    let mut has_unknown_replica = false;
    let mut placed = vec![None; entries.len()];
    let mut new = BTreeSet::new();
    for (index, entry) in entries.iter().enumerate().rev() {
        let id = if let Some(row) = owners.get(&entry.store_id).and_then(|id| rows.get_mut(id)) {
            update_copy(row, entry, context);
            row.version.id
        } else if !entry.is_marker && entry.details.is_none() {
            continue;
        } else if let Some(original) = covered_original(rows, entry, context) {
            record_expected_copy(get_or_insert_row(rows, &Version::blank(&entry.key, original)), entry, context);
            original
        } else if let Some(row) =
            rows.values_mut().find(|row| is_expected_copy(row, entry, newest_marker == Some(index), context))
        {
            record_expected_copy(row, entry, context);
            row.version.id
        } else if let Some(identity) = lost_replica(rows, entry, context) {
            has_unknown_replica = true;
            add_replica(rows, entry, identity, context)
        } else if let Some(identity) =
            identity_of(entry).filter(|it| stands_for_named_version(rows, it, entry, context))
        {
            add_original(rows, entry, identity, context)
        } else if let Some(identity) =
            identity_of(entry).filter(|identity| is_credible_replica(identity, entry, context))
        {
            has_unknown_replica |=
                !rows.contains_key(&identity.version_id) && entry.modified_millis < context.complete_since_millis;
            add_replica(rows, entry, identity, context)
        } else {
            new.insert(index);
            continue;
        };
        placed[index] = rows.get(&id).and_then(|row| order_of(&row.version)).map(|order| order.hlc);
    }
    // The lowest HLC value among the known versions that are listed above each entry.
    let lowest = |lowest: &mut Option<Hlc>, hlc: &Option<Hlc>| {
        *lowest = lowest.iter().chain(hlc).min().copied();
        Some(*lowest)
    };
    let ceilings: Vec<Option<Hlc>> = placed.iter().scan(None, lowest).collect();
    let mut below = Hlc::ZERO;
    for (index, entry) in entries.iter().enumerate().rev() {
        let may_be_lost_marker = context.lost_commits.as_ref().is_some_and(|lost| lost.may_explain_marker(entry));
        if new.contains(&index) && may_be_lost_marker {
            has_unknown_replica = true;
            placed[index] = Some(add_doubtful_marker(rows, entry, below, context));
        } else if new.contains(&index) {
            placed[index] = Some(add_local(rows, entry, below, ceilings[index], context));
        }
        below = below.max(placed[index].unwrap_or_default());
    }
    for row in rows.values_mut().filter(|row| row.intent.is_some()) {
        if row.in_doubt_until < context.now_millis + DOUBT_MILLIS {
            row.in_doubt_until = context.now_millis + 2 * DOUBT_MILLIS;
        }
    }
    let null = entries.iter().find(|entry| entry.store_id == NULL && entry.modified_millis.is_multiple_of(1000));
    if let Some(details) = null.and_then(|entry| entry.details.as_ref()).filter(|_| !context.has_replicas)
        && let Some(row) = rows.get_mut(&VersionId::NULL).filter(|row| is_provisional(&row.version))
        && let Some(birth) = &mut row.version.birth
    {
        birth.crc64nvme = details.digest.0;
    }
    has_unknown_replica
}

/// Whether the store's versions of a key differ from what its rows say they should be.
pub fn is_unsettled(rows: &Rows, entries: &[Entry], now_millis: u64) -> bool {
    let needed = needed_marker(rows, entries);
    let is_odd = |row: &Row| {
        let wanted = Attributes::of(&row.version);
        let is_outdated = |copy: &StoredCopy| {
            if !row.version.is_live() {
                return must_delete(&row.version, copy, needed);
            }
            let has = &copy.attributes;
            let is_retained = [has.retention, wanted.retention].iter().flatten().any(|r| r.until_millis > now_millis);
            has.tags != wanted.tags
                || has.is_held != wanted.is_held
                || is_retained && !is_same_retention(has.retention, wanted.retention)
        };
        row.intent.is_some()
            || row.copies.iter().filter(|copy| !copy.is_retiring).count() > 1
            || row.copies.iter().any(is_outdated)
    };
    let serves_another = !entries.is_empty() && hidden(rows, entries).is_some();
    rows.values().any(is_odd) || serves_another || serves_deleted(rows, entries)
}

/// Returns the version ID of an entry: the store's own if that is a UUID or `null`, and otherwise a hash of it.
pub fn version_id(entry: &Entry) -> VersionId {
    version_id_of(&entry.key, &entry.store_id)
}

/// Returns the version ID that the store's ID for a version of `key` becomes.
pub fn version_id_of(key: &str, store_id: &str) -> VersionId {
    store_id.replace('-', "").parse().unwrap_or_else(|_| {
        let hash = Sha256::new().chain_update(store_id).chain_update([0]).chain_update(key).finalize();
        let mut bytes: [u8; 16] = std::array::from_fn(|index| hash[index]);
        // A version 8 UUID, so that nothing reads a time from it.
        bytes[6] = bytes[6] & 0x0f | 0x80;
        bytes[8] = bytes[8] & 0x3f | 0x80;
        VersionId::from_bytes(bytes)
    })
}

/// Returns the version ID of a delete marker that may be a replica whose row the journal has lost.
pub fn doubtful_id(key: &str, store_id: &str) -> VersionId {
    version_id_of(key, &format!("doubtful {store_id}"))
}

fn identity_of(entry: &Entry) -> Option<&Identity> {
    entry.details.as_ref()?.identity.as_ref()
}

fn copy_of(entry: &Entry) -> StoredCopy {
    let attributes = entry.details.as_ref().map(|details| details.attributes.clone()).unwrap_or_default();
    let is_unread = entry.details.as_ref().is_some_and(|details| details.is_unread);
    StoredCopy {
        listed: (!is_unread).then(|| entry.fingerprint()),
        ..StoredCopy::new(entry.store_id.clone(), attributes)
    }
}

fn next_stamp(version: &Version, context: &Context) -> Stamp {
    Stamp::new(Hlc::from_millis(context.now_millis).max(version.max_hlc().next()), context.origin.clone())
}

/// Returns the row to which an entry belongs, if its ID shows that the replicator has written it as a cover.
fn covered_original(rows: &Rows, entry: &Entry, context: &Context) -> Option<VersionId> {
    if !context.has_replicas {
        return None;
    }
    if entry.is_marker {
        return cover::date(version_id(entry), &entry.key, MARKER).map(|_| MARKER);
    }
    // An object gets a cover's ID only in a store that keeps its date too. This spares all other entries the search.
    if cover::millis_in(version_id(entry)).abs_diff(entry.modified_millis) > 1000 {
        return None;
    }
    rows.values().find(|row| is_cover_of(&row.version, &entry.store_id)).map(|row| row.version.id)
}

/// Returns the identity of an unexpected object if it is a replica whose row the journal has lost.
fn lost_replica<'a>(rows: &Rows, entry: &'a Entry, context: &Context) -> Option<&'a Identity> {
    let lost = context.lost_commits.as_ref()?;
    identity_of(entry)
        .filter(|identity| is_dated_plausibly(identity, context) && lost.explains_object(rows, entry, identity))
}

/// Marks the copies that the replicator has deleted after writing their version again, if the journal has lost both steps.
/// Their absence would otherwise count as a client's permanent delete.
fn retire_rewritten(rows: &mut Rows, entries: &[Entry], gone: &BTreeSet<String>, context: &Context) {
    if gone.is_empty() {
        return;
    }
    for entry in entries {
        let id = lost_replica(rows, entry, context).and_then(|identity| row_of(rows, identity));
        let Some(row) = id.and_then(|id| rows.get_mut(&id)) else { continue };
        if row.copies.iter().all(|copy| copy.store_id != entry.store_id) {
            row.copies.iter_mut().for_each(|copy| copy.is_retiring |= gone.contains(&copy.store_id));
        }
    }
}

/// Removes the copies that are gone, and permanently deletes each version of which a client has deleted a copy.
fn remove_copies(rows: &mut Rows, gone: &BTreeSet<String>, context: &Context) {
    let mut displaced = None;
    for row in rows.values_mut() {
        let removed: Vec<StoredCopy> = row.copies.extract_if(.., |copy| gone.contains(&copy.store_id)).collect();
        let version = &mut row.version;
        let Some(copy) = removed.iter().find(|copy| !copy.is_retiring && version.is_live()) else { continue };
        row.copies.iter_mut().for_each(|other| other.is_discarded = true);
        let stamp = next_stamp(version, context).removing(version);
        // The store allowed the delete, so the locks of that copy had been removed. A lock that it never had still applies.
        let guards = version.guards();
        if copy.attributes.is_held {
            version.later_guards.join(&guards.hold(false, &stamp));
        }
        if is_same_retention(copy.attributes.retention, guards.retention()) {
            version.later_guards.join(&guards.lift_governance());
        }
        if let Some((tombstone, old)) = version.displaced_tombstone(stamp.clone()).zip(order_of(version).cloned()) {
            displaced = Some(tombstone);
            let order = Order { hlc: old.hlc.next(), origin: context.origin.clone(), version_id: VersionId::NULL };
            let birth = Birth { base: Some(old), ..Birth::blank(order, VersionKind::DeleteMarker) };
            *version = Version { birth: Some(birth), purges: stamp.into(), ..Version::blank(&version.key, version.id) };
        } else {
            let purge = Purges::one(version.guards(), stamp);
            version.purges.join(&purge);
            if is_provisional(version) {
                version.birth = None;
            }
        }
    }
    if let Some(tombstone) = displaced {
        join(&mut get_or_insert_row(rows, &tombstone).version, &tombstone);
    }
}

fn get_or_insert_row<'a>(rows: &'a mut Rows, version: &Version) -> &'a mut Row {
    rows.entry(version.id).or_insert_with(|| Row::new(Version::blank(&version.key, version.id)))
}

fn update_copy(row: &mut Row, entry: &Entry, context: &Context) {
    if row.is_unread() && entry.details.as_ref().is_none_or(|details| details.is_unread) {
        return;
    }
    let Some(copy) = row.copies.iter_mut().find(|copy| copy.store_id == entry.store_id) else { return };
    copy.listed.get_or_insert_with(|| entry.fingerprint());
    if let Some(details) = entry.details.as_ref().filter(|details| details.attributes != copy.attributes) {
        let stamp = next_stamp(&row.version, context);
        record_changes(&mut row.version, &copy.attributes, &details.attributes, &stamp);
        copy.attributes = details.attributes.clone();
    }
}

/// Some stores round retention dates to seconds.
fn is_same_retention(a: Option<Retention>, b: Option<Retention>) -> bool {
    a.zip(b).map_or(a == b, |(a, b)| a.mode == b.mode && a.until_millis.abs_diff(b.until_millis) < 1000)
}

/// Records the attributes that a client has changed: those that differ both from what the copy had and from the version.
fn record_changes(version: &mut Version, before: &Attributes, now: &Attributes, stamp: &Stamp) {
    if !version.is_live() {
        return;
    }
    let recorded = Attributes::of(version);
    let guards = version.guards();
    if now.tags != before.tags && now.tags != recorded.tags {
        version.tags = Some(Tags::new(stamp.clone(), now.tags.clone()));
    }
    if now.is_held != before.is_held && now.is_held != recorded.is_held {
        version.later_guards.join(&guards.hold(now.is_held, stamp));
    }
    // `retain` refuses only to shorten a compliance retention, which then stays.
    if !is_same_retention(now.retention, before.retention)
        && !is_same_retention(now.retention, recorded.retention)
        && let Ok(change) = guards.retain(now.retention, true, stamp)
    {
        version.later_guards.join(&change);
    }
}

/// Whether an unknown entry is a copy that the replicator has written for this row.
/// Where the store assigns the IDs, the newest unknown delete marker counts as the intended one.
fn is_expected_copy(row: &Row, entry: &Entry, is_newest_marker: bool, context: &Context) -> bool {
    if row.intent.is_none() && row.in_doubt_until <= context.now_millis {
        return false;
    }
    let version = row.intent.as_ref().map_or(&row.version, |intent| &intent.version);
    // A null version is written under its derived ID.
    let id = version.displaced_id().unwrap_or(version.id);
    let is_its_marker = |intent: &Intent| {
        !intent.keeps_id
            && version.is_delete_marker()
            && entry.modified_millis.abs_diff(intent.started_millis) <= MARKER_MILLIS
    };
    version_id(entry) == id
        || identity_of(entry).is_some_and(|identity| identity.version_id == id)
        || is_newest_marker && row.intent.as_ref().is_some_and(is_its_marker)
}

fn record_expected_copy(row: &mut Row, entry: &Entry, context: &Context) {
    let copy = copy_of(entry);
    if let Some(intent) = row.intent.take().filter(|intent| intent.version.id != MARKER) {
        let mut version = intent.version;
        let stamp = next_stamp(&version, context);
        record_changes(&mut version, &Attributes::default(), &copy.attributes, &stamp);
        if is_provisional(&row.version) {
            row.version.birth = None;
        }
        join(&mut row.version, &version);
    }
    row.copies.push(copy);
}

/// Whether an unexpected object is the replica that its metadata claims. CopyObject also copies that metadata, and its
/// result is a new version.
fn is_credible_replica(identity: &Identity, entry: &Entry, context: &Context) -> bool {
    let id = version_id(entry);
    let has_its_id = identity.version_id == id || cover::date(id, &entry.key, identity.version_id).is_some();
    if !is_dated_plausibly(identity, context) {
        return false;
    }
    let is_old = entry.modified_millis < context.complete_since_millis;
    context.has_replicas && if has_its_id { is_old || entry.store_id != NULL } else { is_old && !context.keeps_ids }
}

fn is_dated_plausibly(identity: &Identity, context: &Context) -> bool {
    Hlc::from_bits(identity.born).millis() <= context.now_millis + DATE_AHEAD_MAX_MILLIS
}

/// Whether an object in a rule's copy can be restored as the version that its metadata names. It cannot if an older object with
/// other data already names that version: a client of that store has then written this object and kept the metadata.
fn stands_for_named_version(rows: &Rows, identity: &Identity, entry: &Entry, context: &Context) -> bool {
    if !context.is_copy || !is_dated_plausibly(identity, context) {
        return false;
    }
    let is_same_write = |row: &&Row| order_of(&row.version).is_some_and(|order| order.hlc.bits() == identity.born);
    let copies = rows.get(&identity.version_id).filter(is_same_write).into_iter().flat_map(|row| &row.copies);
    copies.filter_map(|copy| copy.listed.as_ref()).all(|listed| listed.etag == entry.etag)
}

/// Adds the original of a replica in a copy. Like every imported version, it gets this site as its origin.
fn add_original(rows: &mut Rows, entry: &Entry, identity: &Identity, context: &Context) -> VersionId {
    // The replica was uploaded again, which has left a tombstone of the earlier upload.
    if rows.get(&identity.version_id).is_some_and(|row| row.version.purged().is_some()) {
        rows.remove(&identity.version_id);
    }
    add_replica(rows, entry, &Identity { site: context.origin.as_str().into(), ..identity.clone() }, context)
}

fn version_of(entry: &Entry, order: Order) -> Version {
    let kind = if entry.is_marker { VersionKind::DeleteMarker } else { VersionKind::Object };
    let id = order.version_id;
    // The store does not say which version the client had seen. This base claims all earlier ones, which reports no conflict.
    let base = Some(Order { hlc: order.hlc.before(), ..order.clone() });
    let etag = entry.details.as_ref().and_then(|it| it.etag.as_ref()).unwrap_or(&entry.etag).clone();
    let birth = Birth { base, size_bytes: entry.size_bytes, etag, ..Birth::blank(order, kind) };
    Version { birth: Some(birth), ..Version::blank(&entry.key, id) }
}

/// Adds a copy to a version's row, and gives the row a birth if it has none.
fn add(rows: &mut Rows, version: Version, entry: &Entry, stamp: &Stamp) {
    let copy = copy_of(entry);
    let row = get_or_insert_row(rows, &version);
    let is_first = row.copies.is_empty();
    if row.version.birth.is_none() && row.version.purged().is_none() {
        row.version.birth = version.birth;
    }
    // A further copy may carry attributes that have been changed since it was sent.
    if is_first || row.version.max_hlc() <= stamp.hlc {
        record_changes(&mut row.version, &Attributes::default(), &copy.attributes, stamp);
    }
    row.copies.push(copy);
}

fn add_replica(rows: &mut Rows, entry: &Entry, identity: &Identity, context: &Context) -> VersionId {
    let is_named = |null: &&mut Row| null.version.displaced_id() == Some(identity.version_id);
    if let Some(null) = rows.get_mut(&VersionId::NULL).filter(is_named) {
        null.copies.push(copy_of(entry));
        return VersionId::NULL;
    }
    let stamp = Stamp::new(Hlc::from_bits(identity.born), Origin::new(&identity.site));
    let order = Order { hlc: stamp.hlc, origin: stamp.origin.clone(), version_id: identity.version_id };
    let mut version = version_of(entry, order);
    if let Some(birth) = version.birth.as_mut().filter(|_| !identity.etag.is_empty()) {
        birth.etag.clone_from(&identity.etag);
    }
    if let Some(displaced) = version.displaced() {
        match rows.get(&VersionId::NULL).and_then(|row| order_of(&row.version)).cmp(&order_of(&version)) {
            std::cmp::Ordering::Less => displace_null(rows),
            std::cmp::Ordering::Equal => {}
            std::cmp::Ordering::Greater => version = displaced,
        }
    }
    let id = version.id;
    // Attributes may have been set at any site. With the oldest possible stamp, they overwrite no later change.
    let origin = if identity.site.is_empty() { context.origin.clone() } else { stamp.origin.clone() };
    add(rows, version, entry, &Stamp::new(stamp.hlc, origin));
    id
}

/// Frees the ID `null`. A null version that the store still holds under another ID stays as a regular version.
fn displace_null(rows: &mut Rows) {
    if let Some(old) = rows.remove(&VersionId::NULL).filter(|row| !row.copies.is_empty())
        && let Some(displaced) = old.version.displaced()
    {
        let row = get_or_insert_row(rows, &displaced);
        join(&mut row.version, &displaced);
        row.copies.extend(old.copies);
    }
}

/// Adds a delete marker that is either a client's or a replica whose row was lost. Returns its HLC value.
///
/// It is dated directly after the entries below it, so that it hides these and none of the versions that are still on their
/// way. It gets a new ID, because the peers may have the marker under its own ID with another date.
fn add_doubtful_marker(rows: &mut Rows, entry: &Entry, below: Hlc, context: &Context) -> Hlc {
    let version_id = doubtful_id(&entry.key, &entry.store_id);
    let order = Order { hlc: below.next(), origin: context.origin.clone(), version_id };
    let stamp = Stamp::new(order.hlc, order.origin.clone());
    add(rows, version_of(entry, order), entry, &stamp);
    stamp.hlc
}

/// Adds a version that a client of the store has written, between its neighbours in the listing. Returns its HLC value.
fn add_local(rows: &mut Rows, entry: &Entry, mut below: Hlc, above: Option<Hlc>, context: &Context) -> Hlc {
    let id = version_id(entry);
    // The source of an import has restored a version that it had lost. Its tombstone would delete the imported copy.
    if !context.has_replicas && !id.is_null() && rows.get(&id).is_some_and(|row| row.version.purged().is_some()) {
        rows.remove(&id);
    }
    if entry.is_latest || id.is_null() {
        let is_older = |row: &&Row| if row.version.is_live() { entry.is_latest } else { row.version.id == id };
        let older = rows.values().filter(is_older).filter_map(|row| order_of(&row.version));
        below = older.map(|order| order.hlc).fold(below, Hlc::max);
    }
    let time = Hlc::from_millis(entry.modified_millis);
    let floor = below.max(time).bits();
    // A replicated marker carries its time of arrival, and must not hide the versions that followed it.
    let may_be_replica =
        context.has_replicas && entry.is_marker && entry.modified_millis < context.complete_since_millis;
    let hlc = match above.filter(|above| *above > below) {
        Some(above) if above > time => Hlc::from_bits(floor + COUNTER_STEP.min((above.bits() - floor) / 2)),
        Some(above) if may_be_replica || !context.has_replicas => {
            Hlc::from_bits(above.bits() - COUNTER_STEP.min((above.bits() - below.bits()).div_ceil(2)))
        }
        _ => Hlc::from_bits(floor.saturating_add(COUNTER_STEP)),
    };
    let version = version_of(entry, Order { hlc, origin: context.origin.clone(), version_id: id });
    if id.is_null() && rows.get(&id).is_some_and(|row| order_of(&row.version) != order_of(&version)) {
        displace_null(rows);
    }
    // The source of an import is the only authority, so its attributes replace those that an earlier catalog recorded.
    let stamp =
        if context.has_replicas { Stamp::new(hlc, context.origin.clone()) } else { next_stamp(&version, context) };
    add(rows, version, entry, &stamp);
    // In a rebuild, a rewritten copy of the null version is recognised before the original is.
    if let Some(derived) = rows.get(&id).and_then(|row| row.version.displaced_id())
        && rows.get(&derived).is_some_and(|twin| twin.version.is_live())
        && let Some(twin) = rows.remove(&derived)
    {
        rows.entry(id).and_modify(|row| row.copies.extend(twin.copies));
    }
    rows.get(&id).and_then(|row| order_of(&row.version)).map_or(hlc, |order| order.hlc)
}
