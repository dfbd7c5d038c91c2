//! Empties the store's log of the writes that it has forwarded and acknowledged. A receipt goes once the copy has its version.
use super::store_problem;
use crate::outbound::import::Import;
use isthmus_backend::Store;
use isthmus_report::ReasonCode;
use isthmus_report::migration::Problem;
use storage_object::migration::{ForwardingRequest, Receipt, ReceiptBatch};

/// The batches that are read back and removed together.
const BATCHES_AT_ONCE: usize = 4;

/// The receipts of one bucket.
#[derive(Clone, Copy)]
pub(super) struct Receipts<'a> {
    pub store: &'a dyn Store,
    pub bucket: &'a str,
}

impl Receipts<'_> {
    /// Returns the oldest batches, or `None` if the store's release keeps no receipts.
    pub async fn read(self) -> Result<Option<Vec<ReceiptBatch>>, Problem> {
        let answer = self.store.forwarding(ForwardingRequest::Receipts { bucket: self.bucket.into() }).await;
        Ok(answer.map_err(store_problem)?.map(|answer| answer.batches))
    }

    async fn remove(self, ids: Vec<String>) -> Result<(), Problem> {
        let request = ForwardingRequest::RemoveReceipts { bucket: self.bucket.into(), ids };
        self.store.forwarding(request).await.map(drop).map_err(store_problem)
    }

    /// Copies what the receipts name, and shows each batch to `seen` first. It stops when the log is nearly empty or, with
    /// `is_held`, empty. If a key cannot be copied, it stops at once and returns the keys. Cancel-safe.
    pub async fn read_back(
        self,
        import: &Import,
        is_held: bool,
        mut seen: impl FnMut(&[Receipt]),
    ) -> Result<Vec<String>, Problem> {
        loop {
            let batches = self.read().await?.unwrap_or_default();
            batches.iter().for_each(|batch| seen(&batch.receipts));
            for batches in batches.chunks(BATCHES_AT_ONCE) {
                let receipts: Vec<Receipt> = batches.iter().flat_map(|batch| batch.receipts.clone()).collect();
                let missing = import.read_back(&receipts).await.map_err(|error| Problem {
                    examples: vec![error.to_string()],
                    ..Problem::new(ReasonCode::CopyFails, "cannot read the forwarded writes back from the old store")
                })?;
                if !missing.is_empty() {
                    return Ok(missing);
                }
                self.remove(batches.iter().map(|batch| batch.id.clone()).collect()).await?;
            }
            if batches.is_empty() || !is_held && batches.len() <= BATCHES_AT_ONCE {
                return Ok(Vec::new());
            }
        }
    }

    /// Removes the receipts of a migration that has ended.
    pub async fn discard(self) -> Result<(), Problem> {
        while let Some(batches) = self.read().await?.filter(|batches| !batches.is_empty()) {
            self.remove(batches.into_iter().map(|batch| batch.id).collect()).await?;
        }
        Ok(())
    }
}
