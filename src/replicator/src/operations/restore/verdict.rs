//! Compares the objects of each peer with this site's, once a restore has written everything.
//!
//! This site is then compared with the restored time. Together, the two say whether every site is as it was.
use super::key_history::{Times, object, size};
use super::site::Site;
use crate::error::AdminError;
use crate::outbound::compare::current::{CurrentObjects, Error};
use crate::outbound::walk::Walk;
use futures::{StreamExt, future};
use isthmus_backend::Error as StoreError;
use isthmus_link::current::{Cause, Mismatch, Side};
use isthmus_peer::channel::CallError;
use isthmus_report::restore::{RestoreComparison, RestoreReport};
use storage_model::version::Tags;
use storage_object::copies::{Restore, RestoreSource, Restored};

/// This many copies share the syncs of the drives.
const COPIES_AT_ONCE: usize = 16;

/// Why the comparison with the peers has no result yet.
pub(super) enum Obstacle {
    /// A peer does not answer. The message says which.
    Peer(String),
    Store(AdminError),
}

impl Site {
    /// Compares the restored keys with every other site to which a link sends them. If that calls for copies, they are
    /// counted in `report`, and the result is outdated.
    pub(super) async fn compare_peers(&self, report: &mut RestoreReport) -> Result<RestoreComparison, Obstacle> {
        let request = report.request.clone();
        let (bucket, prefix) = (request.target(), request.prefix.as_str());
        let mut found = RestoreComparison::default();

        for link in self.status.links.active() {
            if link.view.rule.bucket != bucket {
                continue;
            }

            // An S3 target or the source of an import is not a site, and has no replicator that could answer.
            let name = link.view.peer.name();
            let Some(peer) = self.connections.get(name) else { continue };
            let unanswered = |why: &str| Obstacle::Peer(format!("cannot compare the objects with {name} yet: {why}"));
            let connection = peer.connection().ok_or_else(|| unanswered("it is down"))?;

            // Only the keys that were restored and that the link sends are compared.
            let mut copies = self.comparer.comparison(&link.view, link.watch.clone(), false).copies(connection);
            let sent = &mut copies.terms.filter.prefix;
            if prefix.starts_with(sent.as_str()) {
                *sent = prefix.into();
            } else if !sent.starts_with(prefix) {
                continue;
            }

            // A comparison whose connection ends is repeated as a whole, so it needs no other one.
            let mut pages = Walk::new(CurrentObjects { copies, reconnect: Box::new(Some) }).pages();
            loop {
                let mismatches = match pages.next().await {
                    Some(Ok(page)) => page.mismatches,
                    None => {
                        found.peers.push(name.into());
                        break;
                    }
                    // No waiting helps with such a peer, so the report says that it was not checked.
                    Some(Err(Error::Peer(error @ (CallError::Unsupported | CallError::Refused(_))))) => {
                        found.unchecked.push(format!("the objects at {name} were not compared: {error}"));
                        break;
                    }
                    Some(Err(Error::Peer(error))) => return Err(unanswered(&error.to_string())),
                    Some(Err(Error::PeerDown)) => return Err(unanswered("it is down")),
                    Some(Err(Error::Store(error))) => return Err(Obstacle::Store(error.into())),
                };

                let mut expired = Vec::new();
                for mismatch in &mismatches {
                    if let Some(why) = difference(mismatch, report.to) {
                        found.add(&mismatch.key, format!("at {name}, {why}"));
                    }
                    if is_expired_there(mismatch) {
                        expired.push(mismatch.key.clone());
                    }
                }
                self.copy_all_unhidden(report, &expired).await.map_err(Obstacle::Store)?;
            }
        }

        found.peers.sort();
        found.peers.dedup();
        Ok(found)
    }

    /// Adds a copy of each of these objects that came back by the removal of its markers, which cannot help a peer that no longer
    /// has the version.
    async fn copy_all_unhidden(&self, report: &mut RestoreReport, keys: &[String]) -> Result<(), AdminError> {
        let (bucket, to) = (report.request.target().to_owned(), report.to);
        for some in keys.chunks(COPIES_AT_ONCE) {
            let mut copies = Vec::new();
            for key in some {
                copies.push(self.copy_unhidden(&bucket, key, to));
            }

            let mut failure = None;
            for copied in future::join_all(copies).await {
                match copied {
                    Ok(Some(size_bytes)) => {
                        report.done.new_ids += 1;
                        report.done.bytes += size_bytes;
                        report.written_at = Some(self.status.clock.now_millis());
                    }
                    Ok(None) => {}
                    Err(error) => failure = Some(error),
                }
            }
            if let Some(error) = failure {
                return Err(error);
            }
        }
        Ok(())
    }

    /// Copies a key's current object if a restore has removed its markers after `to`, and returns its size. Clients here read the
    /// same as before. The copy has no such mark, so it is never copied again.
    async fn copy_unhidden(&self, bucket: &str, key: &str, to: u64) -> Result<Option<u64>, AdminError> {
        let history = self.history(bucket, None).keys(key, None).take(key, Times { to, began_at: to }).await?;
        let Some(current) = object(&history.current) else { return Ok(None) };
        let renewed_at = current.version.tags.as_ref().and_then(Tags::renewed_at);
        if renewed_at.is_none_or(|at| at.millis() <= to) {
            return Ok(None);
        }

        let source = RestoreSource::Stored { bucket: bucket.into(), id: current.source_id() };
        let expected = current.order().cloned();
        let request = Restore { bucket: bucket.into(), key: key.into(), expected, source, tags: None, is_cover: false };
        match self.status.store.restore_version(request, None).await {
            Ok(Restored::Written) => Ok(Some(size(&current.version))),
            Err(error @ StoreError::Unavailable(_)) => Err(error.into()),
            // The key stays a difference, for example under a full quota.
            _ => Ok(None),
        }
    }
}

/// Whether the peer's lifecycle rules have hidden or deleted an object that this site may serve. Pure.
fn is_expired_there(mismatch: &Mismatch) -> bool {
    matches!(
        (mismatch.cause, mismatch.side),
        (Cause::Expired | Cause::Archived, Side::Here) | (Cause::Cancelled | Cause::Purged, Side::There)
    )
}

/// Says how a peer's key differs, or returns `None` if the rules let it differ in that way at the restored time too. Pure.
fn difference(mismatch: &Mismatch, to: u64) -> Option<&'static str> {
    let is_from_before = mismatch.version.hlc.millis() <= to;
    match (mismatch.cause, mismatch.side) {
        // An archive keeps what has expired here, and what its own clients wrote.
        (Cause::Expired | Cause::Archived | Cause::Unexpired, Side::There) | (Cause::OneWay, Side::Here) => None,
        (Cause::TooOld | Cause::EarlierPurge | Cause::WithheldPurge | Cause::WithheldMarker, _) if is_from_before => {
            None
        }
        (Cause::Expired | Cause::Archived | Cause::Unexpired, Side::Here) => {
            Some("a lifecycle rule has expired it; run the restore there too")
        }
        (Cause::EarlierPurge | Cause::WithheldPurge | Cause::WithheldMarker, _) => {
            Some("it stays, because the rule sends no such deletes")
        }
        (Cause::ChangedAtDestination, _) => Some("a client has changed it"),
        _ => Some("clients read something else; if nobody is writing to it, run: isthmus rule verify"),
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use storage_model::version::{Hlc, Order, Origin, VersionId};

    #[test]
    fn no_copy_replaces_a_clients_change_or_an_expiry_that_stands() {
        let version = Order { hlc: Hlc::from_millis(10), origin: Origin::new("fra"), version_id: VersionId::NULL };
        for (cause, side, expected) in [
            (Cause::Expired, Side::Here, true),
            (Cause::Purged, Side::There, true),
            (Cause::Expired, Side::There, false),
            (Cause::Unexpired, Side::Here, false),
            (Cause::ChangedAtDestination, Side::There, false),
            (Cause::Pending, Side::Here, false),
        ] {
            let mismatch =
                Mismatch { key: "key".into(), side, cause, version: version.clone(), rule: None, hiding: None };
            assert_eq!(is_expired_there(&mismatch), expected, "{cause:?} {side:?}");
        }
    }

    #[test]
    fn a_peer_may_only_differ_as_it_did_at_that_time() {
        let differs = |cause, side, date| {
            let version =
                Order { hlc: Hlc::from_millis(date), origin: Origin::new("fra"), version_id: VersionId::NULL };
            difference(&Mismatch { key: "key".into(), side, cause, version, rule: None, hiding: None }, 50).is_some()
        };

        assert!(!differs(Cause::Expired, Side::There, 10) && differs(Cause::Expired, Side::Here, 10));
        assert!(!differs(Cause::WithheldPurge, Side::There, 50) && differs(Cause::WithheldPurge, Side::There, 51));
        assert!(differs(Cause::Pending, Side::There, 10) && differs(Cause::Lost, Side::There, 10));
    }
}
