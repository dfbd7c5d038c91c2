//! Audits the requests with which another site changes this one.
use super::LocalSite;
use super::message::{Answer, Question};
use isthmus_backend::audit::PendingEntry;
use isthmus_peer::visit::Visitor;
use storage_core::percent::encode_component;
use storage_object::audit::AuditEntry;

/// Begins the audit line of a request, unless it only reads.
pub(super) fn begin(local: &LocalSite, visitor: &Visitor, question: &Question) -> Option<PendingEntry> {
    let (operation, name, value) = match (question, &visitor.peer) {
        (Question::Join { me, .. }, None) => ("AcceptJoin", "site", &me.site),
        (Question::Offer { bucket, .. }, Some(_)) => ("ReceiveBucket", "bucket", bucket),
        (Question::SendBack { bucket, .. }, Some(_)) => ("SendBucket", "bucket", bucket),
        (Question::Leave, Some(peer)) => ("LeavePeer", "peer", &peer.peer),
        _ => return None,
    };
    let origin = match &visitor.peer {
        Some(peer) => format!("peer {}", peer.peer),
        None => format!("site at {}", visitor.from.ip()),
    };
    let entry = AuditEntry::new(&origin, operation, local.clock.now_millis());
    Some(PendingEntry::begin(local.store.clone(), entry, &format!("{name}={}", encode_component(value))))
}

/// Writes the line, with the buckets and resources that were changed.
pub(super) fn finish(mut line: PendingEntry, answer: &Answer) {
    match answer {
        Answer::Welcome { files, .. } | Answer::Done { files } => {
            line.changes.clone_from(files);
            line.finish(200, "");
        }
        Answer::NeedsConsent { .. } => line.finish(409, "NotGranted"),
        _ => line.finish(400, "Refused"),
    }
}
