//! The requests of replicators that keep their journal in the store, and take over from each other.
use super::{BRIEF, NetworkStore, exchange, framed};
use crate::Error;
use async_trait::async_trait;
use http_body_util::{BodyExt, Full};
use storage_api::operations::{ApiClient, Delivery, decode, encode};
use storage_object::journal::{self, JournalRequest};
use storage_protocol::journal::JournalStore;
use storage_s3::admin::relay::SEND_OPERATION;
use tokio::time::Instant;

#[async_trait]
impl JournalStore for NetworkStore {
    async fn call(&self, request: JournalRequest) -> Result<Vec<String>, Error> {
        let name = journal::OPERATION;
        let request = encode(name, &request)?;
        decode(name, &self.send_json(name, request, Delivery::Repeated(BRIEF)).await?)
    }
}

impl NetworkStore {
    /// Runs a command in the replicator that takes the store's commands. Returns the status and body of the admin API's response.
    pub async fn send_command(&self, method: &str, path: &str, body: &str) -> Result<(u16, String), Error> {
        let (_, sender) = self.wait_for_connection(None, Instant::now() + BRIEF).await?;
        let command = Full::new(framed(serde_json::json!([method, path, body]).to_string().as_bytes()));
        // A command is sent only once, because it may not be safe to repeat.
        let answered = exchange(sender, SEND_OPERATION, command.map_err(|never| match never {}).boxed_unsync()).await;
        let answered = answered.map_err(|broken| Error::unavailable(broken.0))?;
        let (_, mut reader) = answered?;
        serde_json::from_slice(&reader.message().await?.unwrap_or_default())
            .map_err(|error| Error::Invalid(error.to_string()))
    }
}
