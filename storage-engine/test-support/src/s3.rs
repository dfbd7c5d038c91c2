//! A small S3 client that does its own SigV4 signing (header, query and aws-chunked), so it can build invalid requests.
#![allow(clippy::disallowed_methods)]
use base64::Engine;
use base64::prelude::BASE64_STANDARD;
use hmac::{Hmac, KeyInit, Mac};
use percent_encoding::{AsciiSet, NON_ALPHANUMERIC, utf8_percent_encode};
use serde_json::{Value, json};
use sha2::{Digest, Sha256};
use std::collections::BTreeMap;
use std::net::SocketAddr;
use std::time::{SystemTime, UNIX_EPOCH};

pub const ACCESS_KEY: &str = "writer";
pub const SECRET_KEY: &str = "a secret of the tests";
/// A user who may not bypass governance retention; the secret is the same.
pub const PLAIN_KEY: &str = "plain";
pub const REGION: &str = "us-east-1";

/// A response.
#[derive(Debug)]
pub struct Answer {
    pub status: u16,
    pub headers: BTreeMap<String, String>,
    pub body: Vec<u8>,
}

impl Answer {
    pub fn parse(bytes: &[u8], is_head: bool) -> Answer {
        let Some(end) = bytes.windows(4).position(|w| w == b"\r\n\r\n") else {
            return Answer { status: 0, headers: BTreeMap::new(), body: bytes.to_vec() };
        };
        let head = String::from_utf8_lossy(&bytes[..end]).into_owned();
        let mut lines = head.split("\r\n");
        let status = lines.next().unwrap().split(' ').nth(1).unwrap().parse().unwrap();
        let headers: BTreeMap<String, String> =
            lines.filter_map(|l| l.split_once(": ")).map(|(n, v)| (n.to_lowercase(), v.to_owned())).collect();
        let body = bytes[end + 4..].to_vec();
        if let Some(length) = headers.get("content-length").filter(|_| !is_head && status != 304) {
            assert_eq!(length.parse::<usize>().unwrap(), body.len(), "the body is as long as its head says");
        }
        Answer { status, headers, body }
    }
    #[track_caller]
    pub fn expect(self, status: u16) -> Answer {
        assert_eq!(self.status, status, "{:?} {}", self.headers, self.text());
        self
    }
    /// Asserts an S3 error document with this code.
    #[track_caller]
    pub fn error(self, status: u16, code: &str) -> Answer {
        let answer = self.expect(status);
        assert_eq!(answer.one("Code"), code, "{}", answer.text());
        assert_eq!(answer.header("content-type"), "application/xml");
        answer
    }
    pub fn text(&self) -> String {
        String::from_utf8_lossy(&self.body).into_owned()
    }
    #[track_caller]
    pub fn header(&self, name: &str) -> &str {
        self.headers.get(name).unwrap_or_else(|| panic!("no header {name} in {:?}", self.headers))
    }
    /// The text of every element of this name.
    pub fn all(&self, element: &str) -> Vec<String> {
        let (open, close) = (format!("<{element}>"), format!("</{element}>"));
        let unescape =
            |t: &str| t.replace("&quot;", "\"").replace("&lt;", "<").replace("&gt;", ">").replace("&amp;", "&");
        self.text().split(&open).skip(1).filter_map(|rest| rest.split_once(&close)).map(|(t, _)| unescape(t)).collect()
    }
    #[track_caller]
    pub fn one(&self, element: &str) -> String {
        let all = self.all(element);
        assert_eq!(all.len(), 1, "one {element} in {}", self.text());
        all.into_iter().next().unwrap()
    }
}

/// How the body is signed and sent.
#[derive(Clone, Debug)]
pub enum Payload {
    /// Its SHA-256 is part of the signature.
    Signed,
    /// aws-chunked in chunks of this size, each signed, with these trailers.
    Chunks { bytes: usize, trailers: Vec<(String, String)> },
    /// aws-chunked without signatures, with these trailers.
    UnsignedChunks { bytes: usize, trailers: Vec<(String, String)> },
}

/// A request before it is signed.
#[derive(Clone, Debug)]
pub struct Call {
    method: String,
    path: String,
    query: Vec<(String, String)>,
    headers: BTreeMap<String, String>,
    body: Vec<u8>,
    payload: Payload,
    pub access_key: String,
    pub secret_key: String,
    pub region: String,
    pub at: u64,
    /// Length to state for a chunked body, if it is not the true one.
    pub decoded_length: Option<String>,
}

impl Call {
    /// `path` is sent as it is, without encoding.
    pub fn new(method: &str, path: &str) -> Call {
        Call {
            method: method.into(),
            path: encode(path, true),
            query: Vec::new(),
            headers: BTreeMap::new(),
            body: Vec::new(),
            payload: Payload::Signed,
            access_key: ACCESS_KEY.into(),
            secret_key: SECRET_KEY.into(),
            region: REGION.into(),
            at: SystemTime::now().duration_since(UNIX_EPOCH).unwrap().as_secs(),
            decoded_length: None,
        }
    }
    pub fn query(mut self, name: &str, value: &str) -> Call {
        self.query.push((name.into(), value.into()));
        self
    }
    pub fn header(mut self, name: &str, value: &str) -> Call {
        self.headers.insert(name.into(), value.into());
        self
    }
    pub fn body(mut self, body: &[u8]) -> Call {
        self.body = body.to_vec();
        self
    }
    pub fn payload(mut self, payload: Payload) -> Call {
        self.payload = payload;
        self
    }
    /// The same request of another user of the tests.
    pub fn by(mut self, access_key: &str) -> Call {
        self.access_key = access_key.into();
        self
    }
    pub fn with_md5(self) -> Call {
        let sum = md5(&self.body);
        self.header("content-md5", &sum)
    }

    fn key(&self) -> Vec<u8> {
        let date = amz_date(self.at);
        let parts = [&date[..8], &self.region, "s3", "aws4_request"];
        parts.iter().fold(format!("AWS4{}", self.secret_key).into_bytes(), |key, part| hmac(&key, part.as_bytes()))
    }
    fn scope(&self) -> String {
        format!("{}/{}/s3/aws4_request", &amz_date(self.at)[..8], self.region)
    }
    fn canonical_query(&self) -> String {
        let mut pairs: Vec<_> = self.query.iter().map(|(n, v)| (encode(n, false), encode(v, false))).collect();
        pairs.sort();
        pairs.iter().map(|(n, v)| format!("{n}={v}")).collect::<Vec<_>>().join("&")
    }
    fn signature(&self, payload: &str) -> (String, String) {
        let signed = self.headers.keys().cloned().collect::<Vec<_>>().join(";");
        let headers: String = self.headers.iter().map(|(n, v)| format!("{n}:{}\n", v.trim())).collect();
        let canonical =
            format!("{}\n{}\n{}\n{headers}\n{signed}\n{payload}", self.method, self.path, self.canonical_query());
        let text =
            format!("AWS4-HMAC-SHA256\n{}\n{}\n{}", amz_date(self.at), self.scope(), sha256(canonical.as_bytes()));
        (hex::encode(hmac(&self.key(), text.as_bytes())), signed)
    }

    /// The bytes of the request, signed in its head.
    pub fn sign(mut self, addr: SocketAddr) -> Vec<u8> {
        self.headers.entry("host".into()).or_insert(addr.to_string());
        self.headers.insert("x-amz-date".into(), amz_date(self.at));
        let (payload, trailers) = match &self.payload {
            Payload::Signed => (sha256(&self.body), None),
            Payload::Chunks { trailers, .. } if trailers.is_empty() => {
                ("STREAMING-AWS4-HMAC-SHA256-PAYLOAD".into(), Some(vec![]))
            }
            Payload::Chunks { trailers, .. } => {
                ("STREAMING-AWS4-HMAC-SHA256-PAYLOAD-TRAILER".into(), Some(trailers.clone()))
            }
            Payload::UnsignedChunks { trailers, .. } => {
                ("STREAMING-UNSIGNED-PAYLOAD-TRAILER".into(), Some(trailers.clone()))
            }
        };
        self.headers.entry("x-amz-content-sha256".into()).or_insert(payload);
        if let Some(trailers) = &trailers {
            let length = self.decoded_length.clone().unwrap_or(self.body.len().to_string());
            self.headers.insert("x-amz-decoded-content-length".into(), length);
            self.headers.insert("content-encoding".into(), "aws-chunked".into());
            if !trailers.is_empty() {
                let names: Vec<_> = trailers.iter().map(|(n, _)| n.clone()).collect();
                self.headers.entry("x-amz-trailer".into()).or_insert(names.join(","));
            }
        }
        let payload = self.headers["x-amz-content-sha256"].clone();
        let (signature, signed) = self.signature(&payload);
        let body = match &self.payload {
            Payload::Signed => self.body.clone(),
            Payload::Chunks { bytes, trailers } => self.chunks(*bytes, trailers, Some(signature.clone())),
            Payload::UnsignedChunks { bytes, trailers } => self.chunks(*bytes, trailers, None),
        };
        let credential = format!("{}/{}", self.access_key, self.scope());
        let value = format!("AWS4-HMAC-SHA256 Credential={credential}, SignedHeaders={signed}, Signature={signature}");
        self.headers.insert("authorization".into(), value);
        self.bytes(&body)
    }

    /// The bytes of the request, signed in its query.
    pub fn presign(mut self, addr: SocketAddr, expires: u64) -> Vec<u8> {
        self.headers.insert("host".into(), addr.to_string());
        let signed = self.headers.keys().cloned().collect::<Vec<_>>().join(";");
        let credential = format!("{}/{}", self.access_key, self.scope());
        self = self
            .query("X-Amz-Algorithm", "AWS4-HMAC-SHA256")
            .query("X-Amz-Credential", &credential)
            .query("X-Amz-Expires", &expires.to_string())
            .query("X-Amz-SignedHeaders", &signed);
        let date = amz_date(self.at);
        self = self.query("X-Amz-Date", &date);
        let (signature, _) = self.signature("UNSIGNED-PAYLOAD");
        self = self.query("X-Amz-Signature", &signature);
        let body = self.body.clone();
        self.bytes(&body)
    }

    /// The bytes of the request with signature version 2 in its query, as boto3 makes it for us-east-1. `resource`: what
    /// is signed of path and query.
    pub fn presign_old(mut self, addr: SocketAddr, expires: u64, resource: &str) -> Vec<u8> {
        let text = format!("{}\n\n\n{expires}\n{resource}", self.method);
        let mut mac = Hmac::<sha1::Sha1>::new_from_slice(self.secret_key.as_bytes()).unwrap();
        mac.update(text.as_bytes());
        let signature = BASE64_STANDARD.encode(mac.finalize().into_bytes());
        let access_key = self.access_key.clone();
        self = self.query("AWSAccessKeyId", &access_key).query("Signature", &signature);
        self.query("Expires", &expires.to_string()).unsigned(addr)
    }

    /// The bytes of an HTML form that uploads the body under `key`. Its policy allows keys below `up/` and files up to 100 bytes.
    pub fn form(self, addr: SocketAddr, key: &str) -> Vec<u8> {
        let conditions = json!([{"bucket": "box"}, ["starts-with", "$key", "up/"], ["content-length-range", 0, 100], {"x-amz-meta-a": "1"}]);
        self.form_with(addr, &[("key", key), ("x-amz-meta-a", "1")], conditions)
    }

    /// The bytes of an HTML form with these fields that uploads the body as `a.txt`. Its policy has `conditions` and those that the
    /// signature needs.
    pub fn form_with(mut self, addr: SocketAddr, fields: &[(&str, &str)], mut conditions: Value) -> Vec<u8> {
        let (credential, date) = (format!("{}/{}", self.access_key, self.scope()), amz_date(self.at));
        let signing =
            [("x-amz-algorithm", "AWS4-HMAC-SHA256"), ("x-amz-credential", &credential), ("x-amz-date", &date)];
        conditions.as_array_mut().unwrap().extend(signing.map(|(name, value)| json!({name: value})));
        let expiration = jiff::Timestamp::from_second(i64::try_from(self.at).unwrap() + 3600).unwrap().to_string();
        let policy = BASE64_STANDARD.encode(json!({"expiration": expiration, "conditions": conditions}).to_string());
        let signature = hex::encode(hmac(&self.key(), policy.as_bytes()));
        let fields =
            fields.iter().copied().chain(signing).chain([("policy", &*policy), ("x-amz-signature", &signature)]);
        let part =
            |(name, value)| format!("--limit\r\nContent-Disposition: form-data; name=\"{name}\"\r\n\r\n{value}\r\n");
        let mut form: String = fields.map(part).collect();
        form += "--limit\r\nContent-Disposition: form-data; name=\"file\"; filename=\"a.txt\"\r\n";
        form += "Content-Type: text/plain\r\n\r\n";
        self.body = [form.as_bytes(), &self.body, b"\r\n--limit--\r\n"].concat();
        self.header("content-type", "multipart/form-data; boundary=limit").unsigned(addr)
    }

    /// The bytes of the request without any signature.
    pub fn unsigned(mut self, addr: SocketAddr) -> Vec<u8> {
        self.headers.insert("host".into(), addr.to_string());
        let body = self.body.clone();
        self.bytes(&body)
    }

    fn bytes(mut self, body: &[u8]) -> Vec<u8> {
        self.headers.entry("connection".into()).or_insert("close".into());
        self.headers.entry("content-length".into()).or_insert(body.len().to_string());
        let headers: String = self.headers.iter().map(|(n, v)| format!("{n}: {v}\r\n")).collect();
        let query = self.canonical_query();
        let mark = if query.is_empty() { "" } else { "?" };
        let mut all = format!("{} {}{mark}{query} HTTP/1.1\r\n{headers}\r\n", self.method, self.path).into_bytes();
        all.extend_from_slice(body);
        all
    }

    fn chunks(&self, bytes: usize, trailers: &[(String, String)], seed: Option<String>) -> Vec<u8> {
        let mut all = Vec::new();
        let mut previous = seed;
        for chunk in self.body.chunks(bytes).chain([&[][..]]) {
            let extension = previous.take().map(|p| {
                let text = format!(
                    "AWS4-HMAC-SHA256-PAYLOAD\n{}\n{}\n{p}\n{}\n{}",
                    amz_date(self.at),
                    self.scope(),
                    sha256(b""),
                    sha256(chunk)
                );
                let signature = hex::encode(hmac(&self.key(), text.as_bytes()));
                previous = Some(signature.clone());
                format!(";chunk-signature={signature}")
            });
            all.extend(format!("{:x}{}\r\n", chunk.len(), extension.unwrap_or_default()).bytes());
            all.extend(chunk);
            if !chunk.is_empty() {
                all.extend(b"\r\n");
            }
        }
        let lines: String = trailers.iter().map(|(n, v)| format!("{n}:{v}\r\n")).collect();
        all.extend(lines.bytes());
        if let Some(p) = previous.filter(|_| !trailers.is_empty()) {
            let canonical: String = trailers.iter().map(|(n, v)| format!("{n}:{v}\n")).collect();
            let text = format!(
                "AWS4-HMAC-SHA256-TRAILER\n{}\n{}\n{p}\n{}",
                amz_date(self.at),
                self.scope(),
                sha256(canonical.as_bytes())
            );
            all.extend(
                format!("x-amz-trailer-signature:{}\r\n", hex::encode(hmac(&self.key(), text.as_bytes()))).bytes(),
            );
        }
        all.extend(b"\r\n");
        all
    }
}

fn hmac(key: &[u8], data: &[u8]) -> Vec<u8> {
    let mut mac = Hmac::<Sha256>::new_from_slice(key).unwrap();
    mac.update(data);
    mac.finalize().into_bytes().to_vec()
}
pub fn sha256(bytes: &[u8]) -> String {
    hex::encode(Sha256::digest(bytes))
}
pub fn md5(bytes: &[u8]) -> String {
    BASE64_STANDARD.encode(md5::Md5::digest(bytes))
}
pub fn etag(bytes: &[u8]) -> String {
    format!("\"{}\"", hex::encode(md5::Md5::digest(bytes)))
}
pub fn crc32(bytes: &[u8]) -> String {
    let sum = crc_fast::checksum(crc_fast::CrcAlgorithm::Crc32IsoHdlc, bytes);
    BASE64_STANDARD.encode(u32::try_from(sum).unwrap().to_be_bytes())
}
fn encode(text: &str, path: bool) -> String {
    const QUERY: &AsciiSet = &NON_ALPHANUMERIC.remove(b'-').remove(b'_').remove(b'.').remove(b'~');
    const PATH: &AsciiSet = &QUERY.remove(b'/');
    utf8_percent_encode(text, if path { PATH } else { QUERY }).to_string()
}

/// Formats Unix seconds as `YYYYMMDDTHHMMSSZ`.
fn amz_date(seconds: u64) -> String {
    jiff::Timestamp::from_second(seconds.try_into().unwrap()).unwrap().strftime("%Y%m%dT%H%M%SZ").to_string()
}
