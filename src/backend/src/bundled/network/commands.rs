//! Fetches admin commands from a store in another process.
use super::{CONNECT_TIMEOUT, NetworkStore, unexpected};
use crate::Error;
use crate::commands::CommandQueue;
use async_trait::async_trait;
use futures::{StreamExt, stream};
use storage_api::message::{ApiAnswer, ApiCall};
use storage_s3::admin::relay::{Command, Reply};

#[async_trait]
impl CommandQueue for NetworkStore {
    async fn next_command(&self, replicator: &str) -> Result<Option<Command>, Error> {
        match self.ask(ApiCall::NextCommand { replicator: replicator.into() }, CONNECT_TIMEOUT).await? {
            (ApiAnswer::Command(command), _) => Ok(command),
            (other, _) => Err(unexpected(&other)),
        }
    }

    async fn send_reply(&self, id: &str, Reply { status, body }: Reply) -> Result<(), Error> {
        let call = ApiCall::CommandReply { id: id.into(), status };
        self.ask_with_body(call, stream::iter([Ok(body)]).boxed()).await.map(drop)
    }
}
