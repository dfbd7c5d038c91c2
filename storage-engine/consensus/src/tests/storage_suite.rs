//! Runs openraft's conformance suite on the log and the state machine.

use std::sync::Arc;

use openraft::StorageError;
use openraft::testing::log::{StoreBuilder, Suite};

use super::group::Disk;
use crate::lease::Lease;
use crate::storage::Storage;
use crate::types::Types;

struct Builder;

impl StoreBuilder<Types, Storage, Storage> for Builder {
    async fn build(&self) -> Result<((), Storage, Storage), StorageError<Types>> {
        let storage = Storage::open(None, Arc::new(Disk::default()), Default::default(), Arc::new(Lease::new()));
        Ok(((), storage.clone(), storage))
    }
}

#[tokio::test(start_paused = true)]
async fn the_storage_passes_the_openraft_suite() {
    Suite::test_all(Builder).await.unwrap();
}
