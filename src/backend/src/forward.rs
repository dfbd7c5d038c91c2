//! The S3 client with which a store forwards the requests of a migrating bucket to its old store.
use super::s3::rest::Rest;
use super::s3::{Endpoint, Keys};
use async_trait::async_trait;
use hyper::Method;
use std::sync::Arc;
use std::time::Duration;
use storage_object::migration::{
    OldBucket, OldClient, OldConnector, OldKeys, OldRequest, OldResponse, Payload, SendError,
};

/// The inactivity timeout for a copy, a batch of deletes or the completion of an upload, which can take minutes.
const SLOW_OPERATION_TIMEOUT: Duration = Duration::from_mins(15);

/// Describes a bucket of an S3 endpoint as the source of a migration.
pub fn old_bucket(endpoint: &Endpoint, bucket: &str) -> OldBucket {
    let Endpoint { url, region, path_style, keys, ca } = endpoint.clone();
    let keys = keys.map(|Keys { access_key_id, secret_access_key, session_token }| OldKeys {
        access_key_id,
        secret_access_key,
        session_token,
    });
    let ca = ca.map(|pem| String::from_utf8_lossy(&pem).into_owned());
    OldBucket { url, region, path_style, bucket: bucket.to_owned(), keys, ca }
}

/// Gives a store its clients for old stores.
pub struct RestConnector;

#[async_trait]
impl OldConnector for RestConnector {
    async fn connect(&self, old: &OldBucket) -> Result<Arc<dyn OldClient>, String> {
        let OldBucket { url, region, path_style, bucket, keys, ca } = old.clone();
        let keys = keys.map(|OldKeys { access_key_id, secret_access_key, session_token }| Keys {
            access_key_id,
            secret_access_key,
            session_token,
        });
        let rest = Rest::new(&Endpoint { url, region, path_style, keys, ca: ca.map(String::into_bytes) }).await?;
        Ok(Arc::new(RestClient { rest, bucket }))
    }
}

struct RestClient {
    rest: Rest,
    bucket: String,
}

#[async_trait]
impl OldClient for RestClient {
    async fn send(&self, head: &OldRequest, payload: Payload) -> Result<OldResponse, SendError> {
        let mut request = self.rest.object(head.method.clone(), &self.bucket, &head.key);
        for (name, value) in &head.query {
            request = request.query(name, value);
        }
        for (name, value) in &head.headers {
            request = request.header(name.as_str(), value.as_str());
        }
        if head.method == Method::POST || head.headers.contains_key("x-amz-copy-source") {
            request = request.inactivity_timeout(SLOW_OPERATION_TIMEOUT);
        }
        let request = match payload {
            Payload::Stream(body, size_bytes) => request.stream(body, size_bytes),
            Payload::Bytes(bytes) if matches!(head.method, Method::PUT | Method::POST) => request.bytes(bytes),
            Payload::Bytes(_) => request,
        };
        let sent = request.attempt().await;
        let mut response = sent.map_err(|(error, is_unsent)| SendError { message: error.to_string(), is_unsent })?;
        let headers = std::mem::take(&mut response.headers);
        Ok(OldResponse { status: response.status, headers, body: response.stream() })
    }
}
