//! Compares the objects of each peer with this site's, once a restore has written everything.
//!
//! This site is then compared with the restored time. Together, the two say whether every site is as it was.
use super::site::Site;
use crate::error::AdminError;
use crate::outbound::compare::current::{CurrentObjects, Error};
use crate::outbound::walk::Walk;
use futures::StreamExt;
use isthmus_link::current::{Cause, Mismatch, Side};
use isthmus_peer::channel::CallError;
use isthmus_report::restore::{RestoreComparison, RestoreReport};

/// Why the comparison with the peers has no result yet.
pub(super) enum Obstacle {
    /// A peer does not answer. The message says which.
    Peer(String),
    Store(AdminError),
}

impl Site {
    /// Compares the restored keys with every other site to which a link sends them.
    pub(super) async fn compare_peers(&self, report: &RestoreReport) -> Result<RestoreComparison, Obstacle> {
        let bucket = report.request.target();
        let prefix = report.request.prefix.as_str();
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
                for mismatch in &mismatches {
                    if let Some(why) = difference(mismatch, report.to) {
                        found.add(&mismatch.key, format!("at {name}, {why}"));
                    }
                }
            }
        }

        found.peers.sort();
        found.peers.dedup();
        Ok(found)
    }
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
