//! An in-memory S3 server with one versioned, lockable bucket. It has the habits of the real stores that `store.rs` tests.
use crate::harness::servers::Endpoint;
use axum::http::{HeaderMap, Method, Uri};
use axum::response::Response;
use isthmus_backend::s3::Dialect;
use std::collections::BTreeMap;
use std::sync::{Arc, Mutex};
use storage_core::clock::{Clock, ManualClock};
use storage_core::percent::decode_query;

pub const BUCKET: &str = "simulated";

#[derive(Clone, Copy, Debug, PartialEq)]
pub enum Kind {
    /// Accepts IDs and times, and sorts by time. A delete marker that is sent twice is removed.
    Minio,
    /// Accepts IDs, sorts by arrival, and creates no delete marker on top of another.
    CephSystem,
    /// Like `CephSystem`, but assigns its own IDs.
    CephPlain,
    /// Assigns its own IDs, sorts by arrival, and lists times in whole seconds.
    Aws,
}

impl Kind {
    pub fn dialect(self) -> Dialect {
        match self {
            Kind::Minio => Dialect::MinIO,
            Kind::CephSystem => Dialect::Ceph,
            Kind::CephPlain | Kind::Aws => Dialect::Aws,
        }
    }
}

/// One version in the store.
#[derive(Clone, Debug, Default)]
pub struct Stored {
    pub id: String,
    pub millis: u64,
    /// `None` for a delete marker.
    pub data: Option<String>,
    /// The value of the only tag, `t`.
    pub tag: Option<String>,
    pub is_held: bool,
    metadata: Vec<(String, String)>,
}

/// What happens to one of the next writes.
#[derive(Clone, Debug)]
pub enum Fault {
    /// The write fails, before or after it takes effect. With `stays_down`, so does every later request, as if the caller
    /// had been killed.
    Fail { takes_effect: bool, stays_down: bool },
    /// A client puts this data under the same key just before the write.
    Race(String),
}

pub struct Fake {
    pub kind: Kind,
    /// The versions of each key, newest first.
    pub keys: BTreeMap<String, Vec<Stored>>,
    /// The next fault, and how many writes pass before it.
    pub fault: Option<(u64, Fault)>,
    /// The key and version that [`Fault::Race`] wrote.
    pub raced: Option<(String, Stored)>,
    pub is_down: bool,
    pub writes: u64,
    clock: Arc<ManualClock>,
    last_id: u64,
}

type Query = BTreeMap<String, String>;

impl Fake {
    pub async fn serve(kind: Kind, clock: Arc<ManualClock>, last_id: u64) -> (Arc<Mutex<Fake>>, Endpoint) {
        let fake =
            Fake { kind, keys: BTreeMap::new(), fault: None, raced: None, is_down: false, writes: 0, clock, last_id };
        let fake = Arc::new(Mutex::new(fake));
        let own = fake.clone();
        let routes = axum::Router::new().fallback(move |method: Method, uri: Uri, headers: HeaderMap, body: String| {
            std::future::ready(own.lock().unwrap().handle(method.as_str(), &uri, &headers, body))
        });
        let listener = tokio::net::TcpListener::bind("127.0.0.1:0").await.unwrap();
        let url = format!("http://{}", listener.local_addr().unwrap());
        tokio::spawn(async move { axum::serve(listener, routes).await });
        (fake, Endpoint { url, access_key: "unused".into(), secret_key: "unused".into(), ca: None })
    }

    pub fn versions(&mut self, key: &str) -> &mut Vec<Stored> {
        self.keys.entry(key.into()).or_default()
    }

    /// Puts an object or a delete marker, as a client does.
    pub fn write(&mut self, key: &str, data: Option<String>) -> Stored {
        let stored = Stored { data, ..self.blank() };
        self.insert(key, stored.clone());
        stored
    }

    /// Every version gets a second of its own, so that the test knows which one must be current.
    fn blank(&mut self) -> Stored {
        self.last_id += 1;
        self.clock.set(self.clock.now_millis() + 1_100);
        let id = match self.kind {
            Kind::Minio => format!("{:08x}-0000-4000-8000-000000000000", self.last_id),
            _ => format!("v{}", self.last_id),
        };
        let now = self.clock.now_millis();
        Stored { id, millis: if self.kind == Kind::Aws { now / 1000 * 1000 } else { now }, ..Stored::default() }
    }

    fn insert(&mut self, key: &str, stored: Stored) {
        let versions = self.versions(key);
        versions.retain(|other| other.id != stored.id);
        versions.insert(0, stored);
        versions.sort_by_key(|stored| std::cmp::Reverse(stored.millis));
    }

    fn handle(&mut self, method: &str, uri: &Uri, headers: &HeaderMap, body: String) -> Response {
        let pairs = uri.query().unwrap_or_default().split('&').map(|pair| pair.split_once('=').unwrap_or((pair, "")));
        let query: Query = pairs.map(|(name, value)| (name.into(), decode_query(value).unwrap())).collect();
        let key = uri.path().splitn(3, '/').nth(2).unwrap_or_default();
        if self.is_down {
            return error(403, "AccessDenied");
        }
        if key.is_empty() {
            return self.bucket(uri.path(), &query);
        }
        if matches!(method, "PUT" | "DELETE") && !key.starts_with(".isthmus") {
            self.writes += 1;
            match self.fault.take() {
                Some((0, Fault::Race(data))) => self.raced = Some((key.into(), self.write(key, Some(data)))),
                Some((0, Fault::Fail { takes_effect, stays_down })) => {
                    if takes_effect {
                        self.object(method, key, &query, headers, body);
                    }
                    self.is_down = stays_down;
                    return error(500, "InternalError");
                }
                later => self.fault = later.map(|(writes, fault)| (writes - 1, fault)),
            }
        }
        self.object(method, key, &query, headers, body)
    }

    fn bucket(&self, path: &str, query: &Query) -> Response {
        let body = if path == "/" {
            let bucket = xml("Name", BUCKET) + &xml("CreationDate", "2020-01-01T00:00:00.000Z");
            xml("ListAllMyBucketsResult", xml("Buckets", xml("Bucket", bucket)))
        } else if query.contains_key("versioning") {
            xml("VersioningConfiguration", xml("Status", "Enabled"))
        } else if query.contains_key("object-lock") {
            xml("ObjectLockConfiguration", xml("ObjectLockEnabled", "Enabled"))
        } else {
            let parameter = |name| query.get(name).map_or("", String::as_str);
            let keys = self
                .keys
                .iter()
                .filter(|(key, _)| key.starts_with(parameter("prefix")) && key.as_str() > parameter("key-marker"));
            let entries =
                keys.flat_map(|(key, all)| all.iter().enumerate().map(move |(at, one)| entry(key, at == 0, one)));
            xml("ListVersionsResult", xml("Name", BUCKET) + &xml("IsTruncated", false) + &entries.collect::<String>())
        };
        respond(200, &[], body)
    }

    fn object(&mut self, method: &str, key: &str, query: &Query, headers: &HeaderMap, body: String) -> Response {
        let resource = ["tagging", "legal-hold", "retention"].into_iter().find(|name| query.contains_key(*name));
        let id = query.get("versionId");
        let at = self.versions(key).iter().position(|stored| id.is_none_or(|id| *id == stored.id));
        let is_marker = id.is_none() || at.is_none() && headers.contains_key("x-minio-source-deletemarker");
        let at = match (method, resource, at) {
            ("PUT", None, _) => return self.create(key, query, headers, Some(body)),
            ("DELETE", None, _) if is_marker => return self.create(key, query, headers, None),
            (_, _, None) => return error(404, "NoSuchVersion"),
            (_, _, Some(at)) => at,
        };
        let stored = &mut self.versions(key)[at];
        match (method, resource) {
            ("DELETE", None) if stored.is_held => return error(403, "AccessDenied"),
            ("DELETE", None) => _ = self.versions(key).remove(at),
            _ if stored.data.is_none() => return error(405, "MethodNotAllowed"),
            (_, None) => return read(stored),
            ("GET", Some("tagging")) => {
                let tag = stored.tag.as_ref().map(|value| xml("Tag", xml("Key", "t") + &xml("Value", value)));
                return respond(200, &[], xml("Tagging", xml("TagSet", tag.unwrap_or_default())));
            }
            (_, Some("tagging")) => {
                stored.tag = body.split("<Value>").nth(1).and_then(|rest| rest.split('<').next()).map(str::to_owned)
            }
            ("PUT", Some("legal-hold")) => stored.is_held = body.contains(">ON<"),
            ("GET", Some("legal-hold")) if stored.is_held => {
                return respond(200, &[], xml("LegalHold", xml("Status", "ON")));
            }
            _ => return error(404, "NoSuchObjectLockConfiguration"),
        }
        respond(200, &[], String::new())
    }

    fn create(&mut self, key: &str, query: &Query, headers: &HeaderMap, data: Option<String>) -> Response {
        let header = |name: &str| headers.get(name).map(|value| value.to_str().unwrap());
        let names = headers.keys().map(|name| name.as_str()).filter(|name| name.starts_with("x-amz-meta-"));
        let blank = self.blank();
        let time = header("x-minio-source-mtime").map(|time| time.parse::<jiff::Timestamp>().unwrap());
        let stored = Stored {
            id: query.get("versionId").or(query.get("rgwx-version-id")).cloned().unwrap_or(blank.id),
            millis: time.map_or(blank.millis, |time| time.as_millisecond() as u64),
            data,
            tag: header("x-amz-tagging").map(|tag| tag.trim_start_matches("t=").into()),
            is_held: header("x-amz-object-lock-legal-hold") == Some("ON"),
            metadata: names.map(|name| (name.into(), header(name).unwrap().into())).collect(),
        };
        let response = respond(200, &[("x-amz-version-id", stored.id.clone())], String::new());
        let is_second_marker =
            stored.data.is_none() && self.versions(key).first().is_some_and(|top| top.data.is_none());
        match self.kind {
            Kind::CephPlain if is_second_marker => return respond(204, &[], String::new()),
            Kind::CephSystem if is_second_marker => {}
            _ => self.insert(key, stored),
        }
        response
    }
}

fn entry(key: &str, is_latest: bool, stored: &Stored) -> String {
    let modified = xml("LastModified", format!("{:.3}", time(stored)));
    let common = xml("Key", key) + &xml("VersionId", &stored.id) + &xml("IsLatest", is_latest) + &modified;
    match &stored.data {
        Some(data) => xml("Version", common + &xml("ETag", etag(data)) + &xml("Size", data.len())),
        None => xml("DeleteMarker", common),
    }
}

fn read(stored: &Stored) -> Response {
    let data = stored.data.clone().unwrap_or_default();
    let mut headers = vec![
        ("x-amz-version-id", stored.id.clone()),
        ("etag", etag(&data)),
        ("content-length", data.len().to_string()),
        ("last-modified", time(stored).strftime("%a, %d %b %Y %H:%M:%S GMT").to_string()),
    ];
    headers.extend(stored.tag.as_ref().map(|_| ("x-amz-tagging-count", "1".to_owned())));
    headers.extend(stored.is_held.then(|| ("x-amz-object-lock-legal-hold", "ON".to_owned())));
    headers.extend(stored.metadata.iter().map(|(name, value)| (name.as_str(), value.clone())));
    respond(200, &headers, data)
}

fn time(stored: &Stored) -> jiff::Timestamp {
    jiff::Timestamp::from_millisecond(stored.millis as i64).unwrap()
}

fn etag(data: &str) -> String {
    format!("\"{}\"", hex::encode(fast_md5::digest(data.as_bytes())))
}

fn xml(name: &str, content: impl std::fmt::Display) -> String {
    format!("<{name}>{content}</{name}>")
}

fn error(status: u16, code: &str) -> Response {
    respond(status, &[], xml("Error", xml("Code", code)))
}

fn respond(status: u16, headers: &[(&str, String)], body: String) -> Response {
    let response = Response::builder().status(status).header("content-type", "application/xml");
    headers.iter().fold(response, |response, (name, value)| response.header(*name, value)).body(body.into()).unwrap()
}
