//! Implements [`Readers`] over the store's private API: polls for reads that need to be proxied to a peer, and returns
//! their results.
use super::{ApiAnswer, ApiCall, CONNECT_TIMEOUT, NetworkStore, unexpected};
use crate::{Body, Error, Readers, RemoteAnswer, RemoteRead};
use async_trait::async_trait;
use std::time::Duration;

#[async_trait]
impl Readers for NetworkStore {
    async fn wanted(
        &self,
        buckets: Vec<String>,
        is_incomplete: bool,
        wait: Duration,
    ) -> Result<Option<RemoteRead>, Error> {
        let wait_millis = u64::try_from(wait.as_millis()).unwrap_or(u64::MAX);
        match self.ask(ApiCall::Wanted { buckets, is_incomplete, wait_millis }, CONNECT_TIMEOUT).await?.0 {
            ApiAnswer::Wanted(question) => Ok(question),
            other => Err(unexpected(&other)),
        }
    }

    async fn lend(&self, number: u64, found: RemoteAnswer, body: Body) -> Result<(), Error> {
        match self.ask_with_body(ApiCall::Lend { number, found }, body).await? {
            ApiAnswer::Done => Ok(()),
            other => Err(unexpected(&other)),
        }
    }
}
