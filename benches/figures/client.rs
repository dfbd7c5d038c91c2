//! A minimal S3 client that costs little CPU: one keep-alive HTTP/1.1 connection, with requests signed by its own code
//! (SigV4). It can write, read, list and delete objects, checks every byte it reads and never retries.
use crate::sites::BUCKET;
use anyhow::{Context, bail, ensure};
use bytes::Bytes;
use hmac::{Hmac, KeyInit, Mac};
use http_body_util::{BodyExt, Full};
use hyper::client::conn::http1::{self, SendRequest};
use hyper::{HeaderMap, Method, Request, Response, StatusCode, body::Incoming};
use hyper_util::rt::TokioIo;
use sha2::{Digest, Sha256};
use std::net::SocketAddr;
use storage_core::percent;
use tokio::net::TcpStream;

const REGION: &str = "us-east-1";
/// Bodies up to this size are signed with their SHA-256, as clients do without TLS. Larger ones are sent as
/// `UNSIGNED-PAYLOAD`, because otherwise client and server would both hash the same bytes, and the figure would show
/// that instead of the store.
const SIGNED_BYTES_MAX: usize = 1 << 20;

/// An S3 server that is measured: a site, or another store.
#[derive(Clone)]
pub struct Server {
    pub name: String,
    pub s3: SocketAddr,
    pub access_key: &'static str,
    pub secret_key: &'static str,
    /// Its processes.
    pub pids: Vec<u32>,
}

/// One connection to one server.
pub struct Connection {
    sender: SendRequest<Full<Bytes>>,
    signer: Signer,
    host: String,
    /// The bucket that requests go to.
    pub bucket: String,
}

impl Connection {
    pub async fn open(server: &Server) -> anyhow::Result<Connection> {
        let stream = TcpStream::connect(server.s3).await.with_context(|| format!("connect to {}", server.s3))?;
        stream.set_nodelay(true)?;
        let (sender, connection) = http1::handshake(TokioIo::new(stream)).await?;
        tokio::spawn(connection); // its error is the next request's
        Ok(Connection { sender, signer: Signer::new(server), host: server.s3.to_string(), bucket: BUCKET.into() })
    }

    /// Writes an object; on return it is acked.
    pub async fn put(&mut self, key: &str, body: Bytes) -> anyhow::Result<()> {
        self.ask(Method::PUT, key, "", body).await.map(drop)
    }

    /// Writes an object to a versioned bucket, and returns the ID of the new version.
    pub async fn put_version(&mut self, key: &str, body: Bytes) -> anyhow::Result<String> {
        header(&self.exchange(Method::PUT, key, "", body).await?.0, "x-amz-version-id")
    }

    /// Writes an object to a versioned bucket with a multipart upload, and returns the ID of the new version.
    pub async fn put_in_parts(&mut self, key: &str, body: Bytes, part_bytes: usize) -> anyhow::Result<String> {
        let created = self.ask(Method::POST, key, "uploads=", Bytes::new()).await?;
        let id = elements(&created, "UploadId")?.pop().context("the new upload has no ID")?;
        let upload = format!("uploadId={}", percent::encode_component(&id));
        let mut parts = String::new();
        for (number, part) in (1..).zip(body.chunks(part_bytes)) {
            let query = format!("partNumber={number}&{upload}");
            let etag = header(&self.exchange(Method::PUT, key, &query, body.slice_ref(part)).await?.0, "etag")?;
            parts += &format!("<Part><PartNumber>{number}</PartNumber><ETag>{etag}</ETag></Part>");
        }
        let parts = format!("<CompleteMultipartUpload>{parts}</CompleteMultipartUpload>");
        header(&self.exchange(Method::POST, key, &upload, parts.into()).await?.0, "x-amz-version-id")
    }

    /// Deletes an object.
    pub async fn delete(&mut self, key: &str) -> anyhow::Result<()> {
        self.ask(Method::DELETE, key, "", Bytes::new()).await.map(drop)
    }

    /// Permanently deletes a version.
    pub async fn delete_version(&mut self, key: &str, version: &str) -> anyhow::Result<()> {
        let query = format!("versionId={}", percent::encode_component(version));
        self.ask(Method::DELETE, key, &query, Bytes::new()).await.map(drop)
    }

    /// Returns the IDs in the first page of the versions whose keys have this prefix.
    pub async fn list_versions(&mut self, prefix: &str) -> anyhow::Result<Vec<String>> {
        let query = format!("prefix={}&versions=", percent::encode_component(prefix));
        elements(&self.ask(Method::GET, "", &query, Bytes::new()).await?, "VersionId")
    }

    /// Makes the bucket, unversioned.
    pub async fn make_bucket(&mut self) -> anyhow::Result<()> {
        self.put("", Bytes::new()).await
    }

    /// Turns the versioning of the bucket on.
    pub async fn keep_versions(&mut self) -> anyhow::Result<()> {
        let enabled = "<VersioningConfiguration><Status>Enabled</Status></VersioningConfiguration>";
        self.ask(Method::PUT, "", "versioning=", enabled.into()).await.map(drop)
    }

    /// Lets the bucket encrypt every new object.
    pub async fn encrypt(&mut self) -> anyhow::Result<()> {
        let rules = "<ServerSideEncryptionConfiguration><Rule><ApplyServerSideEncryptionByDefault><SSEAlgorithm>AES256\
            </SSEAlgorithm></ApplyServerSideEncryptionByDefault></Rule></ServerSideEncryptionConfiguration>";
        self.ask(Method::PUT, "", "encryption=", rules.into()).await.map(drop)
    }

    /// Lets the bucket tell this webhook of every new object.
    pub async fn notify(&mut self, webhook: &str) -> anyhow::Result<()> {
        let rule = format!("<Queue>arn:isthmus:sqs::{webhook}:webhook</Queue><Event>s3:ObjectCreated:*</Event>");
        let rules = format!(
            "<NotificationConfiguration><QueueConfiguration>{rule}</QueueConfiguration></NotificationConfiguration>"
        );
        self.ask(Method::PUT, "", "notification=", rules.into()).await.map(drop)
    }

    /// Lists a page of the keys after this one, and returns how many it has.
    pub async fn list(&mut self, after: &str) -> anyhow::Result<usize> {
        let query = format!("list-type=2&start-after={}", percent::encode_component(after));
        let page = self.ask(Method::GET, "", &query, Bytes::new()).await?;
        let count = std::str::from_utf8(&page)?.split_once("<KeyCount>").and_then(|(_, rest)| rest.split_once('<'));
        Ok(count.context("a list without a count")?.0.parse()?)
    }

    /// Sends a request that must succeed, and returns the body of the response.
    async fn ask(&mut self, method: Method, key: &str, query: &str, body: Bytes) -> anyhow::Result<Bytes> {
        Ok(self.exchange(method, key, query, body).await?.1)
    }

    /// Sends a request that must succeed, and returns the headers and the body of the response.
    async fn exchange(
        &mut self,
        method: Method,
        key: &str,
        query: &str,
        body: Bytes,
    ) -> anyhow::Result<(HeaderMap, Bytes)> {
        let (head, body) = self.send(method.clone(), key, query, body).await?.into_parts();
        let answer = body.collect().await?.to_bytes();
        let expected = if method == Method::DELETE { StatusCode::NO_CONTENT } else { StatusCode::OK };
        ensure!(head.status == expected, "{method} {key}: {} {}", head.status, String::from_utf8_lossy(&answer));
        Ok((head.headers, answer))
    }

    /// Reads an object and compares it with what was written.
    pub async fn get(&mut self, key: &str, expected: &[u8]) -> anyhow::Result<()> {
        let response = self.send(Method::GET, key, "", Bytes::new()).await?;
        ensure!(response.status() == StatusCode::OK, "GET {key}: {}", response.status());
        let mut body = response.into_body();
        let mut at = 0;
        while let Some(frame) = body.frame().await {
            let Ok(data) = frame?.into_data() else { continue };
            ensure!(expected.get(at..at + data.len()) == Some(&data), "GET {key}: other bytes than written at {at}");
            at += data.len();
        }
        ensure!(at == expected.len(), "GET {key}: {at} of {} bytes", expected.len());
        Ok(())
    }

    /// Whether the object is there.
    pub async fn has(&mut self, key: &str) -> anyhow::Result<bool> {
        let response = self.send(Method::HEAD, key, "", Bytes::new()).await?;
        match response.status() {
            StatusCode::OK => Ok(true),
            StatusCode::NOT_FOUND => Ok(false),
            status => bail!("HEAD {key}: {status}"),
        }
    }

    async fn send(
        &mut self,
        method: Method,
        key: &str,
        query: &str,
        body: Bytes,
    ) -> anyhow::Result<Response<Incoming>> {
        let path = format!("/{}/{key}", self.bucket);
        let payload =
            if body.len() > SIGNED_BYTES_MAX { "UNSIGNED-PAYLOAD".into() } else { hex::encode(Sha256::digest(&body)) };
        let (date, authorization) = self.signer.sign(method.as_str(), &path, query, &self.host, &payload);
        let request = Request::builder()
            .method(method)
            .uri(if query.is_empty() { path } else { format!("{path}?{query}") })
            .header("host", &self.host)
            .header("x-amz-date", date)
            .header("x-amz-content-sha256", payload)
            .header("authorization", authorization)
            .body(Full::new(body))?;
        self.sender.ready().await?;
        Ok(self.sender.send_request(request).await?)
    }
}

fn header(headers: &HeaderMap, name: &str) -> anyhow::Result<String> {
    Ok(headers.get(name).with_context(|| format!("the response has no header {name}"))?.to_str()?.to_owned())
}

/// Returns the text of every element of this name in an XML body.
fn elements(xml: &[u8], name: &str) -> anyhow::Result<Vec<String>> {
    let tag = format!("<{name}>");
    let starts = std::str::from_utf8(xml)?.split(&tag).skip(1);
    Ok(starts.filter_map(|rest| Some(rest.split_once('<')?.0.to_owned())).collect())
}

/// Signs requests. The signing key is the same for a whole day, so it is kept.
struct Signer {
    access_key: &'static str,
    secret_key: &'static str,
    day: String,
    key: Vec<u8>,
}

impl Signer {
    fn new(&Server { access_key, secret_key, .. }: &Server) -> Signer {
        Signer { access_key, secret_key, day: String::new(), key: Vec::new() }
    }

    /// The date and the Authorization header of a request; `query` is sorted and encoded.
    fn sign(&mut self, method: &str, path: &str, query: &str, host: &str, payload: &str) -> (String, String) {
        let date = jiff::Timestamp::now().strftime("%Y%m%dT%H%M%SZ").to_string();
        let day = &date[..8];
        if self.day != day {
            let parts = [day, REGION, "s3", "aws4_request"];
            let first = format!("AWS4{}", self.secret_key).into_bytes();
            self.key = parts.iter().fold(first, |key, part| hmac(&key, part.as_bytes()));
            self.day = day.into();
        }
        let scope = format!("{day}/{REGION}/s3/aws4_request");
        let names = "host;x-amz-content-sha256;x-amz-date";
        let canonical = format!(
            "{method}\n{path}\n{query}\nhost:{host}\nx-amz-content-sha256:{payload}\nx-amz-date:{date}\n\n{names}\n{payload}"
        );
        let text = format!("AWS4-HMAC-SHA256\n{date}\n{scope}\n{}", hex::encode(Sha256::digest(canonical)));
        let signature = hex::encode(hmac(&self.key, text.as_bytes()));
        let header = format!(
            "AWS4-HMAC-SHA256 Credential={}/{scope}, SignedHeaders={names}, Signature={signature}",
            self.access_key
        );
        (date, header)
    }
}

fn hmac(key: &[u8], data: &[u8]) -> Vec<u8> {
    let mut mac = Hmac::<Sha256>::new_from_slice(key).expect("HMAC takes a key of any length");
    mac.update(data);
    mac.finalize().into_bytes().to_vec()
}
