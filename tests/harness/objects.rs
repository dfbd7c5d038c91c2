//! The S3 requests that many tests send to a [`Site`].
use super::{Site, http};
use crate::wait;
use aws_sdk_s3::Client;
use serde_json::json;
use tokio::io::{AsyncReadExt, AsyncWriteExt};
use tokio::net::TcpStream;

/// Writes an object whose content is its key; returns its version id.
pub async fn put(client: &Client, bucket: &str, key: &str) -> Option<String> {
    let put = client.put_object().bucket(bucket).key(key).body(key.as_bytes().to_vec().into());
    put.send().await.expect("put an object").version_id
}

pub async fn has(client: &Client, bucket: &str, key: &str) -> bool {
    client.head_object().bucket(bucket).key(key).send().await.is_ok()
}

impl Site {
    pub fn client(&self, access_key: &str, secret_key: &str) -> Client {
        http::s3_client(&self.endpoint, access_key, secret_key, None)
    }

    pub async fn create_bucket(&self, bucket: &str) {
        self.s3.create_bucket().bucket(bucket).send().await.expect(bucket);
    }

    /// Begins a request on a connection that it wants to keep, and waits until the site asks for its body.
    pub async fn begin(&self, line: &str, body_bytes: usize) -> TcpStream {
        let mut stream = TcpStream::connect(("127.0.0.1", self.s3_port)).await.unwrap();
        let head = format!(
            "{line} HTTP/1.1\r\nHost: 127.0.0.1\r\nContent-Length: {body_bytes}\r\nExpect: 100-continue\r\n\r\n"
        );
        stream.write_all(head.as_bytes()).await.unwrap();
        let mut answer = [0; 25];
        stream.read_exact(&mut answer).await.unwrap();
        assert_eq!(String::from_utf8_lossy(&answer), "HTTP/1.1 100 Continue\r\n\r\n");
        stream
    }

    pub async fn allow_anybody(&self, bucket: &str) {
        let objects = format!("arn:aws:s3:::{bucket}/*");
        let statement = json!({"Effect": "Allow", "Principal": "*", "Action": "s3:*", "Resource": objects});
        let policy = json!({"Version": "2012-10-17", "Statement": [statement]}).to_string();
        self.s3.put_bucket_policy().bucket(bucket).policy(policy).send().await.unwrap();
    }

    pub async fn has_bucket(&self, bucket: &str) -> bool {
        self.s3.head_bucket().bucket(bucket).send().await.is_ok()
    }

    pub async fn until_bucket(&self, bucket: &str, is_present: bool) {
        let what = format!("bucket {bucket} exists at {}: {is_present}", self.name);
        wait::until(&what, async || self.has_bucket(bucket).await == is_present).await;
    }

    /// Writes an object whose content is its key, and returns its version ID.
    pub async fn put(&self, bucket: &str, key: &str) -> Option<String> {
        put(&self.s3, bucket, key).await
    }

    pub async fn has(&self, bucket: &str, key: &str) -> bool {
        has(&self.s3, bucket, key).await
    }

    pub async fn until_has(&self, bucket: &str, key: &str) {
        wait::until(&format!("{bucket}/{key} exists at {}", self.name), async || self.has(bucket, key).await).await;
    }

    /// Lists the first 1,000 keys of a bucket. Like a patient client, it waits while the site may be incomplete.
    pub async fn keys(&self, bucket: &str) -> Vec<String> {
        let deadline = std::time::Instant::now() + self.deadline;
        let page = loop {
            let listed = self.s3.list_objects_v2().bucket(bucket).send().await;
            let message = listed.as_ref().err().and_then(|error| error.as_service_error()?.meta().message());
            let may_be_incomplete = message.is_some_and(|text| text.contains("may be incomplete"));
            if !may_be_incomplete || std::time::Instant::now() >= deadline {
                break listed.expect(bucket);
            }
        };
        page.contents().iter().filter_map(|object| object.key.clone()).collect()
    }

    /// Permanently deletes the first 1,000 versions of a bucket.
    pub async fn purge(&self, bucket: &str) {
        let page = self.s3.list_object_versions().bucket(bucket).send().await.expect(bucket);
        let markers = page.delete_markers().iter().map(|it| (it.key.clone(), it.version_id.clone()));
        for (key, id) in page.versions().iter().map(|it| (it.key.clone(), it.version_id.clone())).chain(markers) {
            self.s3.delete_object().bucket(bucket).set_key(key).set_version_id(id).send().await.expect(bucket);
        }
    }
}
