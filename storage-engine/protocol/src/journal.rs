//! The requests with which a replicator keeps its journal in the store.
use crate::Error;
use async_trait::async_trait;
use serde::{Deserialize, Serialize};

/// A request for the journal. Its answer is a list of texts, which is empty unless the variant says otherwise.
#[derive(Clone, Debug, Serialize, Deserialize)]
#[serde(rename_all = "snake_case")]
pub enum JournalRequest {
    /// Fences all earlier owners, and returns the head. That is empty if none was committed.
    Take { owner: String },
    /// Replaces the head, or fails with [`Error::Conflict`] if it has another owner. `generation` must increase, so
    /// that a request that was delayed cannot undo a later one.
    Commit { owner: String, generation: u64, head: String },
    /// Stores the data of a segment.
    Put { segment: String, data: String },
    /// Returns the data of a segment, if it exists.
    Get { segment: String },
    /// Removes a segment.
    Delete { segment: String },
    /// Returns the names of the next segments in order, and nothing after the last one.
    List { after: String },
    /// Acquires or renews the lease that tells several replicators which of them should take the journal. Returns its holder.
    Lease { owner: String },
    /// Gives up the lease, if `owner` holds it.
    Release { owner: String },
}

/// A store that can keep a journal.
#[async_trait]
pub trait JournalStore: Send + Sync {
    async fn call(&self, request: JournalRequest) -> Result<Vec<String>, Error>;
}
