//! Lets a replicator in the store's process keep its journal in the store.
use super::Objects;
use crate::Error;
use storage_protocol::journal::{JournalRequest, JournalStore};

#[async_trait::async_trait]
impl JournalStore for Objects {
    async fn call(&self, request: JournalRequest) -> Result<Vec<String>, Error> {
        self.journal.execute(request).await
    }
}
