//! Takes the data of a copied or restored version from this site's own copies of its sources.
//!
//! The sender must be allowed to read the sources here, because it could read them through the copy. Whatever goes wrong, it is
//! only asked for the data, and so learns nothing about a source that it may not read.
use super::version::Delivery;
use super::{SiteReceiver, history};
use futures::{StreamExt, TryStreamExt, stream};
use isthmus_backend::recovery_window::RecoverableData;
use isthmus_backend::{Applied, Body, Error};
use isthmus_peer::{Ack, Portion};
use std::ops::Range;
use storage_model::version::Version;
use storage_object::copies::{Chunk, References, ReplicaCopy, Source};
use storage_object::publication::Ticket;

impl SiteReceiver {
    /// Stores a version or a chunk that came without data. Returns `None` if its references do not supply the data.
    pub(super) async fn take_referenced(
        &self,
        delivery: &Delivery<'_>,
        version: &Version,
        portion: Portion,
        traceparent: Option<String>,
        ticket: Option<Ticket>,
    ) -> Option<Ack> {
        let Delivery { peer, bucket, target, .. } = *delivery;
        let chunk = match portion {
            Portion::Whole => None,
            Portion::Piece { piece_bytes, number, crc64nvme } => Some(Chunk { piece_bytes, number, crc64nvme }),
            Portion::Assemble { .. } => return None,
        };

        // Clients see neither a chunk nor a staged version, so neither can conflict yet.
        let is_hidden = chunk.is_some() || ticket.is_some();
        let copy =
            ReplicaCopy { bucket: target.into(), version: Box::new(version.clone()), chunk, traceparent, ticket };

        self.check_readable(peer, bucket, &copy.sources()?).await?;
        match ok_or_log(self.store.copy_replica(copy).await)? {
            Applied::NeedsBody => None,
            _ if is_hidden => Some(Ack::Applied),
            applied => Some(self.ack_applied(bucket, version, applied).await),
        }
    }

    /// Reads the data of a forwarded conditional write that came without it.
    pub(super) async fn read_referenced(&self, peer: &str, bucket: &str, version: &Version) -> Option<Body> {
        let sources = References::of(version).covering(0..version.birth.as_ref()?.sent_bytes())?;
        self.check_readable(peer, bucket, &sources).await?;

        let store = self.store.clone();
        let own = bucket.to_owned();
        let read = move |(Source { bucket, key, id }, range)| {
            let (store, bucket) = (store.clone(), bucket.unwrap_or_else(|| own.clone()));
            async move { RecoverableData(&*store).read(&bucket, &key, id, range).await.map_err(std::io::Error::other) }
        };
        Some(stream::iter(sources).then(read).try_flatten().boxed())
    }

    /// Returns `None` unless this site has all sources, and the peer may read them.
    pub(super) async fn check_readable(
        &self,
        peer: &str,
        own_bucket: &str,
        sources: &[(Source, Range<u64>)],
    ) -> Option<()> {
        for (Source { bucket, key, id }, _) in sources {
            let bucket = bucket.as_deref().unwrap_or(own_bucket);
            let reader = ok_or_log(history::reader(self, peer, bucket).await).filter(|it| it.may_ask(bucket, key))?;
            let source = ok_or_log(RecoverableData(&*self.store).entry(bucket, key, *id).await)??;
            reader.listable(bucket, source.version)?;
        }
        Some(())
    }
}

fn ok_or_log<T>(result: Result<T, Error>) -> Option<T> {
    result.map_err(|error| tracing::debug!(%error, "Cannot copy a replica from local data.")).ok()
}
