//! Stores pending consents. A consent records that `isthmus replicate` ran at this site and is waiting for the matching
//! command at the peer.
//!
//! Consents are kept in one file in the invitations directory. The caller serializes changes.
use super::terms::ReplicationTerms;
use crate::setup::error::Error;
use serde::{Deserialize, Serialize};
use std::io::ErrorKind;
use std::path::{Path, PathBuf};
use storage_core::durable;

/// How long a peer has to run the matching `isthmus replicate` command. Its administrator may work in another time zone.
pub const VALID_MILLIS: u64 = 24 * 3_600_000;
/// How long a peer has to finish its `isthmus replicate` command after that command created a bucket at this site.
pub const AFTER_CREATION_MILLIS: u64 = 120_000;

/// A single-use permission for one peer to finish setting up the replication of one bucket.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct Consent {
    /// The name of the Peer resource that the consent is given to.
    pub peer: String,
    pub bucket: String,
    /// The bucket's unique ID, so that the consent does not apply to a recreated bucket of the same name.
    pub bucket_id: String,
    pub terms: ReplicationTerms,
    /// When the consent expires, in Unix milliseconds.
    pub until_millis: u64,
}

/// The file that stores this site's consents: single-use permissions for peers to finish setting up a bucket's replication.
pub struct Consents(PathBuf);

impl Consents {
    /// Locates the consents file in the invitations directory. Its name contains a dot, so it cannot collide with an
    /// invitation, which is named after a site.
    pub fn in_directory(invitations: &Path) -> Consents {
        Consents(invitations.join("pending.consents.json"))
    }

    /// Returns the consents that have not expired. A file that cannot be parsed counts as empty.
    ///
    /// # Errors
    /// The file cannot be read.
    pub(in crate::setup) fn pending(&self, now_millis: u64) -> Result<Vec<Consent>, Error> {
        let mut all: Vec<Consent> = match std::fs::read(&self.0) {
            Ok(bytes) => serde_json::from_slice(&bytes).unwrap_or_default(),
            Err(error) if error.kind() == ErrorKind::NotFound => Vec::new(),
            Err(error) => return Err(Error::Unavailable(format!("cannot read {}: {error}", self.0.display()))),
        };
        all.retain(|consent| now_millis < consent.until_millis);
        Ok(all)
    }

    /// Records a consent in place of an earlier one for the same peer and bucket.
    ///
    /// # Errors
    /// The file cannot be read or written.
    pub(in crate::setup) fn record(&self, new: Consent, now_millis: u64) -> Result<(), Error> {
        let mut all = self.pending(now_millis)?;
        all.retain(|old| (&old.peer, &old.bucket) != (&new.peer, &new.bucket));
        all.push(new);
        self.write(&all)
    }

    /// Removes a peer's consent for one bucket, or for all.
    ///
    /// # Errors
    /// The file cannot be read or written.
    pub(in crate::setup) fn remove(&self, peer: &str, bucket: Option<&str>, now_millis: u64) -> Result<(), Error> {
        let mut all = self.pending(now_millis)?;
        let count = all.len();
        all.retain(|consent| consent.peer != peer || bucket.is_some_and(|bucket| bucket != consent.bucket));
        if all.len() == count { Ok(()) } else { self.write(&all) }
    }

    fn write(&self, all: &[Consent]) -> Result<(), Error> {
        let text = serde_json::to_string(all).expect("a consent has plain fields");
        let created = self.0.parent().map_or(Ok(()), durable::create_dir_all);
        let written = created.and_then(|()| durable::write(&self.0, text, durable::SECRET));
        written.map_err(|error| Error::Unavailable(format!("cannot write {}: {error}", self.0.display())))
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_consent_is_replaced_expires_and_is_removed_with_its_peer() {
        let dir = tempfile::tempdir().unwrap();
        let consents = Consents::in_directory(&dir.path().join("invitations"));
        for (peer, bucket, until_millis) in [("ams", "a", 5), ("ams", "a", 20), ("ams", "b", 10), ("waw", "a", 20)] {
            let (peer, bucket, bucket_id) = (peer.into(), bucket.into(), String::new());
            consents
                .record(Consent { peer, bucket, bucket_id, terms: ReplicationTerms::default(), until_millis }, 0)
                .unwrap();
        }
        let count = |now| consents.pending(now).unwrap().len();
        assert_eq!((count(0), count(10), count(20)), (3, 2, 0));
        consents.remove("ams", None, 0).unwrap();
        assert_eq!(count(0), 1);
    }
}
