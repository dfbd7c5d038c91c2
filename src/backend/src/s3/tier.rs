//! A tier that is a bucket at an S3 endpoint. The store decides which data moves there, and verifies the data it reads back.
use super::connect::{self, Endpoint};
use super::error::{self, Error};
use async_trait::async_trait;
use aws_sdk_s3::Client;
use aws_sdk_s3::config::retry::RetryConfig;
use aws_sdk_s3::error::{ProvideErrorMetadata, SdkError};
use aws_sdk_s3::types::StorageClass;
use bytes::{Bytes, BytesMut};
use std::ops::Range;
use storage_object::Tier;
use storage_services::config::TierSettings;

pub struct S3Tier {
    client: Client,
    settings: TierSettings,
}

impl S3Tier {
    /// Creates the tier's S3 client without sending any request.
    ///
    /// # Errors
    /// Returns a message that names the invalid setting.
    pub async fn new(endpoint: &Endpoint, settings: &TierSettings) -> Result<S3Tier, String> {
        // Every request can be repeated, and a reader is waiting for it.
        let config = connect::client(endpoint).await?.config().to_builder().retry_config(RetryConfig::standard());
        Ok(S3Tier { client: Client::from_conf(config.build()), settings: settings.clone() })
    }

    fn key(&self, name: &str) -> String {
        format!("{}{name}", self.settings.prefix)
    }

    fn failed<E: ProvideErrorMetadata + std::error::Error + 'static>(
        &self,
        verb: &str,
        name: &str,
        e: SdkError<E>,
    ) -> String {
        let why = match error::of(e) {
            // The error's own advice refers to Peer resources.
            Error::Unfit { reason, .. } => format!("{reason}; check store.tiers"),
            other => other.to_string(),
        };
        format!("{verb} {}/{}: {why}", self.settings.bucket, self.key(name))
    }
}

#[async_trait]
#[isthmus_macros::outline]
impl Tier for S3Tier {
    async fn put(&self, name: &str, bytes: Bytes) -> Result<(), String> {
        // The signature covers the SHA-256 of the bytes, so the endpoint verifies them.
        let put = self.client.put_object().bucket(&self.settings.bucket).key(self.key(name)).body(bytes.into());
        let class = self.settings.storage_class.as_deref().map(StorageClass::from);
        put.set_storage_class(class).send().await.map(drop).map_err(|e| self.failed("write", name, e))
    }

    async fn get(&self, name: &str, range: Range<u64>) -> Result<Bytes, String> {
        let get = self.client.get_object().bucket(&self.settings.bucket).key(self.key(name));
        let answer = get.range(format!("bytes={}-{}", range.start, range.end - 1)).send().await;
        let mut body = answer.map_err(|e| self.failed("read", name, e))?.body;
        let wanted = (range.end - range.start) as usize;
        let mut bytes = BytesMut::with_capacity(wanted);
        while let Some(more) = body.try_next().await.map_err(|e| format!("read {name}: {e}"))? {
            if bytes.len() + more.len() > wanted {
                return Err(format!("read {name}: the endpoint returned more than the requested range"));
            }
            bytes.extend_from_slice(&more);
        }
        Ok(bytes.freeze())
    }

    async fn delete(&self, name: &str) -> Result<(), String> {
        match self.client.delete_object().bucket(&self.settings.bucket).key(self.key(name)).send().await {
            Err(e) if e.code() != Some("NoSuchKey") => Err(self.failed("delete", name, e)),
            _ => Ok(()),
        }
    }
}
