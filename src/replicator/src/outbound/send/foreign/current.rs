//! Finds the local keys under which a client of an external S3 target reads something else, although the target has every
//! version that the link sends. Keys that only the target has are not compared.
use super::compare::{Error, PAGE_MAX};
use super::{End, Failed, is_copy};
use isthmus_backend::s3::list::RemoteVersion;
use isthmus_link::current::{Cause, ComparedPair, KeyState, Mismatch, Side};
use isthmus_link::hiding::History;
use isthmus_link::reconcile::KeyRange;
use std::collections::BTreeMap;
use storage_model::version::{Purges, Version, VersionId};

/// The current versions of a key range at the target.
pub(crate) struct Listing {
    latest: BTreeMap<String, RemoteVersion>,
    /// By key: the local ID of each of the target's version IDs.
    sent: BTreeMap<String, BTreeMap<String, VersionId>>,
}

impl Listing {
    pub async fn read(end: &End, prefix: &str, range: &KeyRange) -> Result<Listing, Error> {
        let (after, upto) = (range.after.as_deref(), range.upto.as_deref());
        let listed = end.target.versions_in(after, upto, prefix, PAGE_MAX).await.map_err(Failed::from)?;
        let mut listing = Listing { latest: BTreeMap::new(), sent: BTreeMap::new() };
        for version in listed.ok_or(Error::Surplus)? {
            listing.latest.entry(version.key.clone()).or_insert(version);
        }
        for row in end.journal.mapped(&end.link, after, upto, PAGE_MAX).await.map_err(Failed::from)? {
            listing.sent.entry(row.key).or_default().insert(row.remote_id, row.version_id);
        }
        Ok(listing)
    }

    /// Compares one key. Its history must have been read after the listing.
    pub fn compare(&self, end: &End, terms: &ComparedPair, key: &str, history: &History) -> Option<Mismatch> {
        if history.current().is_some_and(is_copy) {
            return None;
        }
        let latest = self.latest.get(key);
        let original = latest.and_then(|latest| self.original(end, latest, history));
        let held = original.map(|version| Version { purges: Purges::default(), ..version.clone() });
        let there = KeyState::of(&History::new(Vec::from_iter(held)), None);
        let mut here = KeyState::of(history, there.current.as_ref());
        // A target takes no substitute for a marker.
        here.hiding.take_if(|hiding| !hiding.is_expiry());
        let mismatch = terms.compare(key, &here, &there)?;
        match mismatch.cause {
            Cause::Pending if latest.is_some() && original.is_none() && self.has(key, mismatch.version.version_id) => {
                Some(Mismatch { side: Side::There, cause: Cause::ChangedAtDestination, ..mismatch })
            }
            // The comparison of the versions has found none missing, so this one has just been written.
            Cause::Pending | Cause::Lost => None,
            _ => Some(mismatch),
        }
    }

    fn has(&self, key: &str, id: VersionId) -> bool {
        self.sent.get(key).is_some_and(|ids| ids.values().any(|sent| *sent == id))
    }

    /// Returns the local version of which the target's is a copy. One that has just arrived there is not recorded yet.
    fn original<'a>(&self, end: &End, copy: &RemoteVersion, history: &'a History) -> Option<&'a Version> {
        if let Some(id) = self.sent.get(&copy.key).and_then(|ids| ids.get(&copy.remote_id)) {
            return history.find(*id);
        }
        history.current().filter(|it| it.is_delete_marker() == copy.is_marker && !end.target.differs(copy, it))
    }
}
