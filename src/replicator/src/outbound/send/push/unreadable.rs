//! Sends the changes of an object whose data an external store no longer returns, as after a transition to an archive tier.
//! That works if the peer has the object already.
use super::Route;
use isthmus_backend::Error;
use isthmus_peer::client::Connection;
use isthmus_peer::frame::read::{ReadAnswer, ReadRequest};
use storage_model::version::{Birth, Version};

impl Route {
    /// Whether the error says that the local external store has an object, but returns its data only after manual action.
    pub(crate) fn is_unreadable(&self, error: &Error) -> bool {
        matches!(error, Error::Invalid(_)) && !self.is_import && self.store.external().is_some()
    }

    /// Completes a version's record with the peer's, and saves it. A catalog that was built again lacks the checksums, and
    /// cannot compute them without the data. Returns `None` unless the peer has this very write.
    pub(crate) async fn completed_by_peer(&self, connection: &Connection, version: &Version) -> Option<Version> {
        let request = ReadRequest::new(&self.peer_bucket, &version.key, Some(version.id));
        let Ok(ReadAnswer::Version { version: theirs, .. }) = connection.read(request).await else { return None };
        if !is_same_write(version.birth.as_ref()?, theirs.birth.as_ref()?) {
            return None;
        }

        let completed = Version { birth: theirs.birth, ..version.clone() };
        let saved = self.store.external()?.record(&self.bucket, &completed).await.ok()?;
        // The version may have been deleted or overwritten meanwhile.
        (saved.is_live() && saved.birth == completed.birth).then_some(saved)
    }
}

/// Whether two births agree in all that a listing shows.
fn is_same_write(listed: &Birth, theirs: &Birth) -> bool {
    listed.order == theirs.order
        && listed.kind == theirs.kind
        && listed.size_bytes == theirs.size_bytes
        && listed.etag == theirs.etag
}
