//! Runs `isthmus peer remove` at both sites. It removes the Peer resource, the rules that send to that peer, and any
//! replication setup that is waiting for it. No object is deleted.
use super::Joining;
use crate::setup::error::Error;
use crate::setup::message::{Answer, Question};
use crate::setup::requests::LeaveReport;
use crate::setup::standbys;
use isthmus_rule::PeerDoc;
use storage_core::durable;

impl Joining<'_> {
    /// Removes a peer here, and asks it to remove this site. The other members of its group follow.
    pub(in crate::setup) async fn leave(self, peer: &str) -> Result<LeaveReport, Error> {
        let own = self.local.own()?.site_id;
        let turn = self.local.turn.lock().await;
        let doc = match self.local.peer(peer) {
            // Another member's removal has arrived first.
            Err(_) if self.local.site_replication().is_removed_from_group(peer) => {
                return Ok(LeaveReport { peer: peer.into(), own, files: Vec::new(), there: Vec::new(), trouble: None });
            }
            found => found?,
        };
        self.local.documents.check_removal(peer).await.map_err(Error::Resources)?;
        Box::pin(standbys::check_peer_removal(self.local, &doc)).await?;
        self.local.site_replication().record_removal(&doc.site_id).await?;
        // The peer may be removing this site at the same time.
        drop(turn);
        let (there, trouble) = match self.local.ask(&doc, &Question::Leave).await {
            Ok(Answer::Done { files }) => (files, None),
            Ok(_) => (Vec::new(), Some("the peer sent an unexpected response".into())),
            Err(error) => (Vec::new(), Some(error.to_string())),
        };
        let _turn = self.local.turn.lock().await;
        let files = if self.local.peer(peer).is_ok() { self.forget(&doc).await? } else { Vec::new() };
        Ok(LeaveReport { peer: doc.site_id, files, there, trouble, own })
    }

    /// Handles a peer's request to leave by removing its Peer resource here. The request is refused unless that
    /// resource allows the peer to change resources at this site.
    pub(in crate::setup) async fn let_go(self, peer: &str) -> Result<Answer, Error> {
        let doc = self.local.peer(peer)?;
        if !doc.offers {
            return Err(Error::Denied(format!(
                "Peer {peer} at {} does not have `offers: Enabled`",
                self.local.own()?.site_id
            )));
        }
        self.local.documents.check_removal(peer).await.map_err(Error::Resources)?;
        self.local.site_replication().check_not_archive_of(peer)?;
        let _turn = self.local.turn.lock().await;
        Ok(Answer::Done { files: self.forget(&doc).await? })
    }

    /// Removes everything about a peer, and waits until that is active, so that the peer can be invited again at once.
    /// The caller holds `turn`.
    pub(in crate::setup) async fn forget(self, doc: &PeerDoc) -> Result<Vec<String>, Error> {
        // An invitation that was used must not bring the peer back.
        let _ = durable::remove_file(&self.invitation(&doc.site_id));
        self.local.replication().consents().remove(&doc.name, None, self.local.clock.now_millis())?;
        self.local
            .site_replication()
            .keep_windows(|rule| rule.destinations.iter().any(|to| to.peer == doc.name))
            .await?;
        let mut removed = self.local.site_replication().forget_member(doc).await?;
        removed.extend(self.local.documents.remove_peer(&doc.name).await.map_err(Error::Resources)?);
        self.local.wait_until_active(|now| !now.peers.contains_key(&doc.name)).await?;
        Ok(removed)
    }
}
