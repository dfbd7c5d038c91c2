//! Reads a version's data from wherever it is stored: the drives, a storage tier, or a restored copy.
use super::chunk::{Chunk, chunks};
use super::{ColdCopy, Tiers};
use crate::{Body, Error};
use bytes::Bytes;
use futures::future::ready;
use futures::stream::{self, StreamExt, TryStreamExt};
use std::io;
use std::ops::Range;
use std::sync::Arc;
use storage_model::record::Record;

/// How many chunks a reader fetches at a time: the current one and the next.
const CHUNKS_AT_ONCE: usize = 2;

impl Tiers {
    /// Streams a byte range of a record's data as stored, and verifies every block.
    pub(crate) fn read_stored(self: &Arc<Self>, record: &Record, cold: Option<&ColdCopy>, range: Range<u64>) -> Body {
        match cold {
            None => self.sets.read_blobs(record, range),
            Some(copy) if copy.restored.blobs.is_empty() => self.read_cold(copy, range),
            Some(ColdCopy { restored, .. }) => {
                let record = Record { blobs: restored.blobs.clone(), missing: restored.missing, ..record.clone() };
                self.sets.read_blobs(&record, range)
            }
        }
    }

    pub(super) fn read_cold(self: &Arc<Self>, copy: &ColdCopy, range: Range<u64>) -> Body {
        let (tiers, class) = (self.clone(), copy.class.clone());
        stream::iter(chunks(copy.id, copy.size_bytes, range))
            .map(move |chunk| tiers.clone().read_chunk(class.clone(), chunk))
            .buffered(CHUNKS_AT_ONCE)
            // Nothing may follow an error: a reader that went on would get bytes with a gap.
            .scan(false, |ended, read| ready((!std::mem::replace(ended, read.is_err())).then_some(read)))
            .map_err(io::Error::other)
            .map_ok(|blocks| stream::iter(blocks).map(Ok))
            .try_flatten()
            .boxed()
    }

    async fn read_chunk(self: Arc<Self>, class: String, chunk: Chunk) -> Result<Vec<Bytes>, Error> {
        let name = chunk.name();
        let stored = self.get(&class)?.get(&name, chunk.stored()).await.map_err(|why| self.failed(&class, &why))?;
        chunk.verify(stored).ok_or_else(|| self.failed(&class, &format!("object {name} in the tier is corrupt")))
    }
}
