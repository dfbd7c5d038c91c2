//! Implements the [`Neighbour`] trait, through which the store proxies a read of a version that it does not have. Peers
//! are tried in destination order, if their rule allows proxied reads. The store decides whether a version counts as
//! deleted.
use super::ReadSources;
use crate::outbound::peer_reads::body;
use async_trait::async_trait;
use isthmus_peer::client::Connection;
use isthmus_peer::frame::read::{ReadAnswer, ReadRequest};
use std::collections::BTreeSet;
use std::sync::{Arc, Weak};
use std::time::Duration;
use storage_model::version::VersionId;
use storage_object::{Error, Neighbour, RemoteVersion};
use tokio::sync::watch;
use tokio::time::timeout;

/// How long one peer may take to answer. A client waits this long for each peer before it gets its 404.
const PEER_TIMEOUT: Duration = Duration::from_secs(2);

/// A peer to which reads of a bucket can be proxied.
pub(crate) struct ReadProxy {
    /// The peer's siteID.
    pub site: String,
    /// The name of the bucket at the peer.
    pub bucket: String,
    pub connection: Arc<Connection>,
}

/// Proxies reads to peers for the store in this process, once [`Neighbours::serve`] has been called. Until then, a
/// missing version is unavailable, because the store may have lost it.
#[derive(Default)]
pub struct Neighbours {
    sources: watch::Sender<Option<Weak<ReadSources>>>,
}

impl Neighbours {
    /// Starts proxying reads to `sources`, once the local store has been checked for data loss.
    pub(crate) async fn attach(&self, sources: &Arc<ReadSources>) {
        sources.refill.wait_for_startup_check().await;
        self.sources.send_replace(Some(Arc::downgrade(sources)));
    }

    /// Waits until reads can be proxied, and until it is known whether the local store is resyncing.
    pub(super) async fn attached(&self) {
        // The sender lives as long as `self`.
        let _ = self.sources.subscribe().wait_for(Option::is_some).await;
    }

    /// Whether the local store has yet to be checked for data loss.
    fn is_unchecked(&self) -> bool {
        self.sources.borrow().is_none()
    }

    fn sources(&self) -> Option<Arc<ReadSources>> {
        self.sources.borrow().as_ref()?.upgrade()
    }

    /// Lists the buckets whose reads can be proxied to a peer.
    pub(crate) fn buckets(&self) -> Vec<String> {
        self.sources().map(|sources| sources.readable_buckets()).unwrap_or_default()
    }
}

#[async_trait]
impl Neighbour for Neighbours {
    async fn find(&self, bucket: &str, key: &str, version: Option<VersionId>) -> Result<Option<RemoteVersion>, Error> {
        // The first readers of a process may come before its replicator.
        let _ = timeout(PEER_TIMEOUT, self.attached()).await;
        if self.is_unchecked() {
            return Err(Error::Incomplete);
        }
        let Some(sources) = self.sources() else { return Ok(None) };
        let holders = if sources.is_incomplete() { sources.holders(bucket, key) } else { Some(BTreeSet::new()) };
        let has_unknown_holders = holders.is_none();
        let mut unasked = holders.unwrap_or_default();
        for ReadProxy { site, bucket, connection } in sources.proxies(bucket, key) {
            let read = ReadRequest::new(&bucket, key, version);
            match timeout(PEER_TIMEOUT, connection.read(read.clone())).await {
                Ok(Ok(ReadAnswer::Version { version, .. })) => {
                    let read = ReadRequest { version_id: Some(version.id), ..read };
                    let read = Arc::new(move |range| body(&connection, &read, range));
                    return Ok(Some(RemoteVersion { place: site, version: *version, read }));
                }
                Ok(Ok(ReadAnswer::Nothing)) => _ = unasked.remove(&site),
                Ok(Ok(ReadAnswer::Refused(reason) | ReadAnswer::Unavailable(reason))) => {
                    tracing::debug!(
                        site,
                        reason,
                        "A peer declined a proxied read of a version that has not replicated here yet."
                    );
                }
                // The peer is gone, or is too slow.
                _ => {}
            }
        }
        if unasked.is_empty() && !has_unknown_holders { Ok(None) } else { Err(Error::Incomplete) }
    }

    fn is_incomplete(&self) -> bool {
        self.is_unchecked() || self.sources().is_some_and(|sources| sources.is_incomplete())
    }

    fn doubts_store(&self) -> bool {
        self.is_incomplete()
    }
}

/// Waits for a read, and gives up once the peer has answered no read at all for `silence_max`. On a slow link, a read can wait
/// long behind others.
pub(crate) async fn while_answering<T>(
    connection: &Connection,
    silence_max: Duration,
    read: impl Future<Output = T>,
) -> Option<T> {
    tokio::pin!(read);
    loop {
        let answered = connection.answered_reads();
        let result = timeout(silence_max, &mut read).await.ok();
        if result.is_some() || connection.answered_reads() == answered {
            return result;
        }
    }
}
