//! Keeps a deleted object deleted at other sites after its delete marker is gone.
//!
//! A marker goes when lifecycle rules, or a client that erases the key, have removed everything below it. Another site may still
//! have those versions. It gets a *substitute*: a marker of the same date, whose ID every site derives from the removed one.
//! A substitute has the form of a lifecycle rule's marker, so released sites accept it, and no link compares it. A relay sends it
//! only together with the marker's removal.
use serde::{Deserialize, Serialize};
use storage_model::version::{Birth, Hlc, Order, Version, VersionId, VersionKind};

/// The longest time between the removal of a delete marker and the permanent delete of its object for both to count as
/// one erasure. After that, the object counts as having been restored in between.
const ERASURE_MILLIS: u64 = 3_600_000;

/// A delete marker that no link sends, and that hides a key's older versions.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct Hiding {
    at: u64,
    #[serde(with = "order_as_tuple")]
    pub base: Order,
    /// Whether the marker may have been removed by a client as part of an erasure, so that its removal restores nothing.
    pub may_be_erased: bool,
}

impl Hiding {
    /// Returns the substitute for the marker at this position.
    pub fn substitute(marker: &Order, may_be_erased: bool) -> Hiding {
        Hiding { at: marker.hlc.bits(), base: marker.clone(), may_be_erased }
    }

    /// Recognizes a substitute, or the marker of a lifecycle rule.
    pub fn of(marker: &Version) -> Option<Hiding> {
        let birth = marker.birth.as_ref().filter(|_| marker.is_expiry_marker())?;
        let base = birth.base.clone()?;
        Some(Hiding { at: birth.order.hlc.bits(), may_be_erased: base.hlc == birth.order.hlc, base })
    }

    /// Returns the marker's date.
    pub fn date(&self) -> Hlc {
        Hlc::from_bits(self.at)
    }

    /// Whether a lifecycle rule deleted the object, and not a client.
    pub fn is_expiry(&self) -> bool {
        self.at != self.base.hlc.bits()
    }

    /// Whether another site may copy this marker. A client's delete always qualifies, and a lifecycle expiry only if it
    /// was due by `expiries_until`.
    pub fn is_shared(&self, expiries_until: Option<Hlc>) -> bool {
        !self.is_expiry() || Some(self.date()) <= expiries_until
    }

    /// Whether the delete applies to this version. A lifecycle rule expires only what it has seen.
    pub fn hides(&self, version: &Order) -> bool {
        version.hlc <= self.base.hlc && version.hlc.bits() < self.at
    }

    pub fn marker(&self, key: &str) -> Version {
        Version::expiry_marker(key, &self.base, self.date())
    }
}

/// All records of one key, including tombstones.
#[derive(Clone, Debug, Default)]
pub struct History(Vec<Version>);

/// The removal of a delete marker by a client, which has made no object visible at this site.
pub struct Erasure<'a> {
    pub marker: &'a Version,
    pub substitute: Hiding,
    /// The tombstones of the objects that the marker hid, newest first.
    pub objects: Vec<&'a Version>,
}

/// Returns the position of the object that a tombstone has deleted. That of a null version is a marker above its object.
fn deleted_object<'a>(version: &Version, birth: &'a Birth) -> Option<&'a Order> {
    let purge = version.purged()?;
    match birth.kind {
        VersionKind::Object => Some(&birth.order),
        VersionKind::DeleteMarker => birth.base.as_ref().filter(|_| version.id.is_null() && !purge.removes_marker()),
    }
}

impl History {
    pub fn new(mut versions: Vec<Version>) -> History {
        versions.retain(|version| !version.is_stub());
        versions.sort_by(|a, b| b.birth.as_ref().map(|it| &it.order).cmp(&a.birth.as_ref().map(|it| &it.order)));
        History(versions)
    }

    /// Returns the records, newest first.
    pub fn versions(&self) -> &[Version] {
        &self.0
    }

    pub fn find(&self, id: VersionId) -> Option<&Version> {
        self.0.iter().find(|version| version.id == id)
    }

    /// Returns the object or delete marker that decides what a client reads.
    pub fn current(&self) -> Option<&Version> {
        self.0.iter().find(|version| version.is_live())
    }

    fn has_object(&self) -> bool {
        self.current().is_some_and(|version| !version.is_delete_marker())
    }

    fn born(&self) -> impl Iterator<Item = (&Version, &Birth)> {
        self.0.iter().filter_map(|version| Some((version, version.birth.as_ref()?)))
    }

    /// Lists the removed markers above the current version, newest first.
    fn removed_markers(&self) -> impl Iterator<Item = (&Version, &Birth)> {
        let above = self.born().take_while(|(version, _)| !version.is_live());
        above.filter(|(version, birth)| birth.kind == VersionKind::DeleteMarker && !version.id.is_null())
    }

    /// Returns the erasure of a deleted object, if the history ends with one.
    pub fn erasure(&self) -> Option<Erasure<'_>> {
        let (marker, birth) = self.removed_markers().find(|(marker, _)| !marker.is_by_lifecycle())?;
        let deleted = self.born().filter_map(|(version, born)| Some((version, deleted_object(version, born)?)));
        let (objects, orders): (Vec<&Version>, Vec<&Order>) = deleted.filter(|(_, it)| **it < birth.order).unzip();
        let newest = orders.into_iter().max()?;
        let removed_at = |version: &Version| version.purged().map_or(0, |purge| purge.hlc.millis());
        let was_restored = objects.iter().any(|object| removed_at(object) > removed_at(marker) + ERASURE_MILLIS);
        // A marker may have hidden an object that is still on its way here, and which its removal restores.
        let markers =
            Vec::from_iter(self.born().map(|it| it.1).filter(|it| it.order > *newest && it.order <= birth.order));
        let is_known =
            |base: &Order| base.hlc <= newest.hlc || markers.binary_search_by(|it| base.hlc.cmp(&it.order.hlc)).is_ok();
        let is_complete = markers.iter().all(|it| it.base.as_ref().is_none_or(is_known));
        let substitute = Hiding::substitute(&birth.order, true);
        (is_complete && !was_restored && !self.has_object()).then_some(Erasure { marker, substitute, objects })
    }

    /// Returns the delete marker that any site needs which still serves an older version of this key.
    pub fn hiding(&self) -> Option<Hiding> {
        let has_object = self.has_object();
        let expired =
            self.removed_markers().filter(|(marker, _)| marker.is_by_lifecycle()).find_map(|(marker, birth)| {
                let substitute = Hiding::substitute(&birth.order, Hiding::of(marker).is_some());
                match Hiding::of(marker) {
                    Some(expiry) if expiry.is_expiry() => (!has_object).then_some(expiry),
                    // An object below an expired substitute has arrived late, so this site needs another one itself.
                    Some(_) => self.find(substitute.marker(&marker.key).id).is_none().then_some(substitute),
                    None => (!has_object).then_some(substitute),
                }
            });
        let all = [expired, self.erasure().map(|it| it.substitute), self.current().and_then(Hiding::of)];
        all.into_iter().flatten().max_by_key(|hiding| hiding.at)
    }

    /// Returns the date of the newest marker above the current version that a client has removed.
    pub fn unmarked_at(&self) -> Option<Hlc> {
        self.removed_markers().find(|(marker, _)| !marker.is_by_lifecycle()).map(|(_, birth)| birth.order.hlc)
    }

    /// Returns the date of the newest substitute that a client has removed to get its object back.
    pub fn restored_at(&self) -> Option<Hlc> {
        let is_substitute = |marker: &Version| Hiding::of(marker).is_some_and(|it| !it.is_expiry());
        let removed = self.removed_markers().find(|(marker, _)| !marker.is_by_lifecycle() && is_substitute(marker));
        removed.map(|(_, birth)| birth.order.hlc)
    }
}

/// Encodes a version's position for the site channel.
pub(super) mod order_as_tuple {
    use serde::{Deserialize, Deserializer, Serialize, Serializer, de};
    use storage_model::version::{Hlc, Order, Origin};

    pub fn serialize<S: Serializer>(order: &Order, to: S) -> Result<S::Ok, S::Error> {
        (order.hlc.bits(), order.origin.as_str(), order.version_id.to_string()).serialize(to)
    }

    pub fn deserialize<'de, D: Deserializer<'de>>(from: D) -> Result<Order, D::Error> {
        let (hlc, origin, id) = <(u64, String, String)>::deserialize(from)?;
        let version_id = id.parse().map_err(de::Error::custom)?;
        Ok(Order { hlc: Hlc::from_bits(hlc), origin: Origin::new(&origin), version_id })
    }
}
