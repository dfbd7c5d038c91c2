//! Tests against a mock S3 target that records requests. Like MinIO, RustFS and Ceph RGW, it preserves source version
//! IDs when they are sent in its dialect.
use crate::external_targets::site::Rule;
use crate::harness::Site;
use crate::harness::endpoint::{Endpoint, delete, purge, put, put_parts, tag};
use base64::Engine;
use bytes::Bytes;
use http_body_util::{BodyExt, Full};
use hyper::body::Incoming;
use hyper::service::service_fn;
use hyper::{Method, Request, Response, StatusCode};
use hyper_util::rt::TokioIo;
use isthmus_backend::s3::send::PutOptions;
use isthmus_backend::s3::{Dialect, probe};
use std::collections::BTreeMap;
use std::sync::{Arc, Mutex};
use storage_model::version::{Birth, Hlc, Order, Origin, Version, VersionId, VersionKind};
use tokio::net::TcpListener;

/// Which id of the query or headers it keeps.
#[derive(Clone, Copy, PartialEq)]
enum Kind {
    /// `versionId` of a request that calls itself a replication.
    MinIO,
    RustFs,
    /// `rgwx-version-id`.
    Ceph,
}

/// One request as it came.
#[derive(Clone, Debug)]
struct Said {
    method: Method,
    key: String,
    query: BTreeMap<String, String>,
    headers: BTreeMap<String, String>,
}

#[derive(Clone)]
struct Held {
    key: String,
    id: String,
    etag: String,
    size: usize,
    headers: Option<BTreeMap<String, String>>,
}

#[derive(Default)]
struct Bucket {
    said: Vec<Said>,
    /// Oldest first.
    held: Vec<Held>,
    uploads: BTreeMap<String, (String, String, BTreeMap<String, String>)>,
    /// ETags and sizes of parts, by upload and number.
    parts: BTreeMap<(String, String), (String, usize)>,
    /// The second part of an upload was refused once.
    has_failed: bool,
    made: u64,
}

/// What a target does that makes it none.
#[derive(Clone, Copy, PartialEq)]
enum Ill {
    DropsMetadata,
    /// It says that the credentials are over.
    Expired,
    /// Versioning was just enabled, and writes do not know yet: each replaces the one before.
    NotYetVersioned,
    /// The credentials may not write, or not yet.
    Denied,
    /// A bucket policy denies uploads whose body is not signed.
    NeedsSignedBodies,
    /// It responds so late that it counts as distant.
    Distant,
    /// Requests with an ACL get this status.
    RefusesAcls(StatusCode),
}

struct StandIn {
    kind: Kind,
    bucket: Mutex<Bucket>,
    ill: Mutex<Option<Ill>>,
}

fn decoded(text: &str) -> String {
    percent_encoding::percent_decode_str(text).decode_utf8().expect("UTF-8").into_owned()
}

impl StandIn {
    async fn start(kind: Kind) -> (Arc<StandIn>, Endpoint) {
        let listener = TcpListener::bind("127.0.0.1:0").await.expect("a free port");
        let url = format!("http://{}", listener.local_addr().expect("it is bound"));
        let stand_in = Arc::new(StandIn { kind, bucket: Mutex::default(), ill: Mutex::default() });
        let serving = stand_in.clone();
        tokio::spawn(async move {
            while let Ok((stream, _)) = listener.accept().await {
                let serving = serving.clone();
                let service = service_fn(move |request| {
                    let serving = serving.clone();
                    async move { Ok::<_, std::convert::Infallible>(serving.answer(request).await) }
                });
                tokio::spawn(
                    hyper::server::conn::http1::Builder::new().serve_connection(TokioIo::new(stream), service),
                );
            }
        });
        (stand_in, Endpoint { url, access_key: "k".into(), secret_key: "s".into(), ca: None })
    }

    async fn answer(&self, request: Request<Incoming>) -> Response<Full<Bytes>> {
        let pair = |pair: &str| {
            let (name, value) = pair.split_once('=').unwrap_or((pair, ""));
            (decoded(name), decoded(value))
        };
        let query = request.uri().query().unwrap_or_default().split('&').filter(|p| !p.is_empty()).map(pair).collect();
        let path = request.uri().path().trim_start_matches('/');
        let key = decoded(path.split_once('/').map_or("", |(_, key)| key));
        let text = |(name, value): (&hyper::header::HeaderName, &hyper::header::HeaderValue)| {
            (name.as_str().to_string(), value.to_str().unwrap_or_default().to_string())
        };
        let headers = request.headers().iter().map(text).collect();
        let said = Said { method: request.method().clone(), key, query, headers };
        let body = request.into_body().collect().await.map(|b| b.to_bytes()).unwrap_or_default();
        self.bucket.lock().unwrap().said.push(said.clone());
        if *self.ill.lock().unwrap() == Some(Ill::Distant) {
            tokio::time::sleep(std::time::Duration::from_millis(15)).await;
        }
        self.carry_out(&said, body.len())
    }

    /// The id a request asks for, where this kind of server would keep it.
    fn wanted(&self, said: &Said) -> Option<String> {
        let is_on = |name: &str| said.headers.get(name).is_some_and(|v| v == "true");
        match self.kind {
            Kind::MinIO if is_on("x-minio-source-replication-request") => said.query.get("versionId").cloned(),
            Kind::RustFs if is_on("x-rustfs-source-replication-request") => said.query.get("versionId").cloned(),
            Kind::Ceph => said.query.get("rgwx-version-id").cloned(),
            _ => None,
        }
    }

    fn carry_out(&self, said: &Said, length: usize) -> Response<Full<Bytes>> {
        let mut bucket = self.bucket.lock().unwrap();
        bucket.made += 1;
        let id = self.wanted(said).unwrap_or(format!("made-here-{}", bucket.made));
        let has = |name: &str| said.query.contains_key(name);
        let server = match self.kind {
            Kind::MinIO => "MinIO",
            Kind::RustFs => "RustFS",
            Kind::Ceph => "Ceph Object Gateway",
        };
        let answer = || {
            let answer = Response::builder().header("server", server);
            let is_marked = self.kind == Kind::Ceph && said.method == Method::HEAD;
            if is_marked { answer.header("x-rgw-object-type", "Normal") } else { answer }
        };
        let xml = |text: String| answer().body(Full::from(text)).unwrap();
        let plain = |status: StatusCode| answer().status(status).body(Full::default()).unwrap();
        let ill = *self.ill.lock().unwrap();
        if ill == Some(Ill::Expired) {
            let why = "<Error><Code>ExpiredToken</Code><Message>The provided token has expired.</Message></Error>";
            return answer().status(400).body(Full::from(why)).unwrap();
        }
        if let Some(Ill::RefusesAcls(status)) = ill.filter(|_| said.headers.contains_key("x-amz-acl")) {
            return plain(status);
        }
        let is_unsigned = said.headers["x-amz-content-sha256"] == "UNSIGNED-PAYLOAD";
        if ill == Some(Ill::NeedsSignedBodies) && is_unsigned
            || ill == Some(Ill::Denied) && [Method::PUT, Method::DELETE].contains(&said.method)
        {
            let why = "<Error><Code>AccessDenied</Code><Message>Access Denied</Message></Error>";
            return answer().status(403).body(Full::from(why)).unwrap();
        }
        let is_late = ill == Some(Ill::NotYetVersioned);
        match said.method {
            Method::GET if has("versioning") => {
                xml("<VersioningConfiguration><Status>Enabled</Status></VersioningConfiguration>".into())
            }
            Method::GET if has("versions") => xml(list(&bucket, said.query.get("prefix").map_or("", |p| p))),
            Method::GET if has("tagging") => xml("<Tagging><TagSet></TagSet></Tagging>".into()),
            Method::GET if has("uploadId") => {
                let of_it = bucket.parts.iter().filter(|((upload, _), _)| *upload == said.query["uploadId"]);
                let part = |((_, number), (etag, size)): (&(String, String), &(String, usize))| {
                    format!("<Part><PartNumber>{number}</PartNumber><ETag>\"{etag}\"</ETag><Size>{size}</Size></Part>")
                };
                let parts: String = of_it.map(part).collect();
                xml(format!("<ListPartsResult><IsTruncated>false</IsTruncated>{parts}</ListPartsResult>"))
            }
            Method::GET => plain(StatusCode::NOT_FOUND),
            Method::HEAD if said.key.is_empty() => plain(StatusCode::OK),
            Method::HEAD => {
                match bucket.held.iter().find(|h| h.key == said.key && Some(&h.id) == said.query.get("versionId")) {
                    Some(Held { headers: Some(headers), etag, .. }) => {
                        let own = headers
                            .iter()
                            .filter(|(name, _)| name.starts_with("x-amz-meta-") && ill != Some(Ill::DropsMetadata));
                        own.fold(answer().header("etag", format!("\"{etag}\"")), |a, (name, value)| {
                            a.header(name, value)
                        })
                        .body(Full::default())
                        .unwrap()
                    }
                    _ => plain(StatusCode::NOT_FOUND),
                }
            }
            Method::POST if has("uploads") => {
                assert!(self.kind != Kind::Ceph || self.wanted(said).is_none(), "nobody hears it here");
                let upload = format!("upload-{}", bucket.made);
                bucket.uploads.insert(upload.clone(), (said.key.clone(), id, said.headers.clone()));
                xml(format!(
                    "<InitiateMultipartUploadResult><UploadId>{upload}</UploadId></InitiateMultipartUploadResult>"
                ))
            }
            Method::POST => {
                let (key, begun, headers) = bucket.uploads.remove(&said.query["uploadId"]).expect("it was begun");
                // Ceph's gateway hears the id at the end, the others at the beginning.
                let id = if self.kind == Kind::Ceph { id } else { begun };
                let size = bucket
                    .parts
                    .iter()
                    .filter(|((upload, _), _)| *upload == said.query["uploadId"])
                    .map(|p| p.1.1)
                    .sum();
                bucket.held.push(Held { key, id: id.clone(), etag: "x-2".into(), size, headers: Some(headers) });
                let done = "<CompleteMultipartUploadResult><ETag>\"x-2\"</ETag></CompleteMultipartUploadResult>";
                answer().header("x-amz-version-id", id).body(Full::from(done)).unwrap()
            }
            Method::PUT if has("tagging") => plain(StatusCode::OK),
            Method::PUT if has("partNumber") => {
                assert!(length > 0, "a part has bytes");
                if said.query["partNumber"] == "2" && !std::mem::replace(&mut bucket.has_failed, true) {
                    return plain(StatusCode::SERVICE_UNAVAILABLE);
                }
                let etag = etag(said);
                bucket
                    .parts
                    .insert((said.query["uploadId"].clone(), said.query["partNumber"].clone()), (etag.clone(), length));
                answer().header("etag", format!("\"{etag}\"")).body(Full::default()).unwrap()
            }
            Method::PUT => {
                let (key, etag, headers) = (said.key.clone(), etag(said), Some(said.headers.clone()));
                if is_late {
                    bucket.held.retain(|h| h.key != key || h.id != "null");
                    bucket.held.push(Held { key, id: "null".into(), etag, size: length, headers });
                    return plain(StatusCode::OK);
                }
                bucket.held.retain(|h| h.key != key || h.id != id);
                bucket.held.push(Held { key, id: id.clone(), etag, size: length, headers });
                answer().header("x-amz-version-id", id).body(Full::default()).unwrap()
            }
            Method::DELETE => {
                let is_marker = self.wanted(said).is_some() && (self.kind == Kind::Ceph || is_marker_request(said))
                    || !has("versionId");
                if is_marker {
                    let key = said.key.clone();
                    bucket.held.push(Held { key, id: id.clone(), etag: String::new(), size: 0, headers: None });
                    return answer().status(204).header("x-amz-version-id", id).body(Full::default()).unwrap();
                }
                let gone = said.query["versionId"].clone();
                bucket.held.retain(|h| h.id != gone);
                plain(StatusCode::NO_CONTENT)
            }
            _ => plain(StatusCode::NOT_IMPLEMENTED),
        }
    }

    /// What was said of a key, canaries left out.
    fn said(&self, key: &str, method: Method) -> Vec<Said> {
        let bucket = self.bucket.lock().unwrap();
        bucket.said.iter().filter(|s| s.key == key && s.method == method).cloned().collect()
    }
    fn ids(&self) -> Vec<String> {
        self.bucket.lock().unwrap().held.iter().map(|h| h.id.clone()).collect()
    }
}

/// The ETag of what was sent, by the MD5 that it was sent with.
fn etag(said: &Said) -> String {
    let md5 = base64::engine::general_purpose::STANDARD.decode(&said.headers["content-md5"]).unwrap();
    hex::encode(md5)
}

fn is_marker_request(said: &Said) -> bool {
    said.headers.get("x-minio-source-deletemarker").is_some_and(|v| v == "true")
}

/// Newest first within a key.
fn list(bucket: &Bucket, prefix: &str) -> String {
    let mut held: Vec<(usize, &Held)> =
        bucket.held.iter().enumerate().filter(|(_, h)| h.key.starts_with(prefix)).collect();
    held.sort_by_key(|(at, h)| (h.key.clone(), std::cmp::Reverse(*at)));
    let entry = |(at, h): &(usize, &Held)| {
        let kind = if h.headers.is_some() { "Version" } else { "DeleteMarker" };
        let time = format!("2026-01-01T00:{:02}:{:02}Z", at / 60, at % 60);
        let key = h.key.replace('&', "&amp;");
        format!(
            "<{kind}><Key>{key}</Key><VersionId>{}</VersionId><IsLatest>false</IsLatest><LastModified>{time}</LastModified><ETag>\"{}\"</ETag><Size>{}</Size></{kind}>",
            h.id, h.etag, h.size
        )
    };
    let entries: String = held.iter().map(entry).collect();
    format!("<ListVersionsResult><IsTruncated>false</IsTruncated>{entries}</ListVersionsResult>")
}

/// A version id as these servers spell it.
fn uuid(id: &str) -> String {
    [&id[..8], &id[8..12], &id[12..16], &id[16..20], &id[20..]].join("-")
}

/// `fra` sends a version of each kind to a stand-in it finds the dialect of by itself.
async fn sent_to(kind: Kind, dialect: &str) -> (Arc<StandIn>, Vec<String>) {
    let (stand_in, endpoint) = StandIn::start(kind).await;
    let dir = tempfile::tempdir().expect("make a directory");
    let fra = Site::with_buckets(dir.path(), "fra", "{name: orders, versioning: true}");
    fra.peer("far", &endpoint, "Auto");
    fra.rule(Rule { name: "to-far", bucket: "orders", peer: "far", target: "archive", more: "" });
    fra.start().await;
    let here = fra.access().client().await;
    let object = put(&here, "orders", "object", "bytes").await;
    let parts = put_parts(&here, "orders", "parts", &[5 << 20, 10]).await;
    let marker = delete(&here, "orders", "object").await;
    let ended = put(&here, "orders", "ended", "bytes").await;
    fra.drained("to-far").await;
    let link = fra.shows("to-far", "the dialect", |l| l.dialect.is_some()).await;
    assert_eq!(link.dialect.as_deref(), Some(dialect));
    tag(&here, "orders", "object", &object, "later").await;
    purge(&here, "orders", "ended", &ended).await;
    fra.drained("to-far").await;
    assert!(!stand_in.said("object", Method::PUT).last().expect("it was tagged").query["versionId"].is_empty());
    let ids = [object, parts, marker];
    let mut held = stand_in.ids();
    held.sort();
    let mut expected: Vec<String> = ids.iter().chain([&ended]).map(|id| uuid(id)).collect();
    let [cover] = <[Said; 1]>::try_from(stand_in.said("ended", Method::DELETE)).expect("one marker, and no delete");
    expected.push(stand_in.wanted(&cover).expect("the marker has an ID of ours"));
    expected.sort();
    assert_eq!(held, expected, "ids are kept, what ended is covered, and no canary stays");
    (stand_in, ids.to_vec())
}

#[tokio::test(flavor = "multi_thread")]
async fn minio_is_spoken_to_as_its_own_replication_does() {
    let (stand_in, ids) = sent_to(Kind::MinIO, "MinIO").await;
    let put = &stand_in.said("object", Method::PUT)[0];
    assert_eq!(put.query["versionId"], uuid(&ids[0]));
    assert_eq!(put.headers["x-minio-source-replication-request"], "true");
    assert_eq!(put.headers["x-amz-replication-status"], "REPLICA");
    assert_eq!(put.headers["x-minio-source-etag"].len(), 32);
    assert!(put.headers["x-minio-source-mtime"].ends_with('Z') && put.headers["x-minio-source-mtime"].len() >= 20);
    assert_eq!(put.headers["x-amz-meta-colour"], "blue");
    assert_eq!(put.headers["cache-control"], "max-age=7");
    let posts = stand_in.said("parts", Method::POST);
    assert!(!posts[0].headers.contains_key("x-minio-source-mtime"), "it would be cleaned up early");
    assert_eq!(posts[0].query["versionId"], uuid(&ids[1]));
    assert!(posts[1].headers.contains_key("x-minio-source-mtime"));
    assert_eq!(posts[1].headers["x-minio-replication-actual-object-size"], ((5 << 20) + 10).to_string());
    // On a busy machine the target counts as distant, and gets the parts in parallel.
    let mut parts = stand_in.said("parts", Method::PUT);
    parts.sort_by_key(|part| part.query["partNumber"].clone());
    // The second one failed once: it alone went again, in the same upload.
    assert_eq!(parts.iter().map(|p| p.query["partNumber"].as_str()).collect::<Vec<_>>(), ["1", "2", "2"]);
    assert_eq!(posts.len(), 2, "one begin, one end");
    let marker = &stand_in.said("object", Method::DELETE)[0];
    assert_eq!(marker.query["versionId"], uuid(&ids[2]));
    assert_eq!(marker.headers["x-minio-source-deletemarker"], "true");
    let ended = &stand_in.said("ended", Method::DELETE)[0];
    let upload = &stand_in.said("ended", Method::PUT)[0];
    assert_eq!(ended.headers["x-minio-source-deletemarker"], "true");
    assert!(ended.headers["x-minio-source-mtime"] > upload.headers["x-minio-source-mtime"], "it lies on top");
}

#[tokio::test(flavor = "multi_thread")]
async fn rustfs_is_told_under_both_names() {
    let (stand_in, _) = sent_to(Kind::RustFs, "RustFS").await;
    let put = &stand_in.said("object", Method::PUT)[0];
    assert_eq!(put.headers["x-minio-source-replication-request"], "true");
    assert_eq!(put.headers["x-rustfs-source-replication-request"], "true");
}

#[tokio::test(flavor = "multi_thread")]
async fn ceph_is_given_the_id_and_an_acl_for_the_bucket_owner() {
    let (stand_in, ids) = sent_to(Kind::Ceph, "Ceph").await;
    let put = &stand_in.said("object", Method::PUT)[0];
    assert_eq!(put.query["rgwx-version-id"], uuid(&ids[0]));
    for request in [put, &stand_in.said("parts", Method::POST)[0]] {
        assert_eq!(request.headers["x-amz-acl"], "bucket-owner-full-control");
    }
    assert!(put.headers.keys().all(|name| !name.starts_with("x-minio")), "{put:?}");
}

#[tokio::test(flavor = "multi_thread")]
async fn tags_that_an_upload_in_parts_has_lost_are_set_after_it() {
    let (stand_in, endpoint) = StandIn::start(Kind::Ceph).await;
    let dir = tempfile::tempdir().expect("make a directory");
    let fra = Site::with_buckets(dir.path(), "fra", "{name: orders, versioning: true}");
    fra.peer("far", &endpoint, "Auto");
    fra.start().await;
    let here = fra.access().client().await;
    let id = put_parts(&here, "orders", "parts", &[10]).await;
    tag(&here, "orders", "parts", &id, "before it is sent").await;
    fra.rule(Rule { name: "to-far", bucket: "orders", peer: "far", target: "archive", more: "" });
    let is_tagged = || {
        stand_in
            .said("parts", Method::PUT)
            .iter()
            .any(|put| put.query.contains_key("tagging") && put.query["versionId"] == uuid(&id))
    };
    fra.shows("to-far", "the tags", |_| is_tagged()).await;
}

#[tokio::test(flavor = "multi_thread")]
async fn a_target_that_drops_metadata_or_whose_credentials_end_stops_its_own_link_and_says_so() {
    let dir = tempfile::tempdir().expect("make a directory");
    let fra = Site::with_buckets(dir.path(), "fra", "{name: orders, versioning: true}");
    let mut all = Vec::new();
    for (name, ill) in [("good", None), ("drops", Some(Ill::DropsMetadata)), ("expired", Some(Ill::Expired))] {
        let (stand_in, endpoint) = StandIn::start(Kind::Ceph).await;
        *stand_in.ill.lock().unwrap() = ill;
        fra.peer(name, &endpoint, "Auto");
        let filter = format!("  filter: {{prefix: {name}/}}\n");
        fra.rule(Rule { name, bucket: "orders", peer: name, target: "archive", more: &filter });
        all.push(stand_in);
    }
    fra.start().await;
    let here = fra.access().client().await;
    for name in ["good", "drops", "expired"] {
        put(&here, "orders", &format!("{name}/key"), "bytes").await;
    }
    for (rule, reason) in [("drops", "TargetDropsMetadata"), ("expired", "CredentialsExpired")] {
        let link = fra.stopped_by(rule, reason).await;
        assert!(
            link.state == "blocked" && link.conditions.iter().all(|c| c.reason.word() == reason && c.holds),
            "{link:?}"
        );
        let asked = format!("/explain?bucket=orders&key={rule}/key");
        let explained: serde_json::Value = crate::harness::socket::get(&fra.socket(), &asked).await.expect("explain");
        assert!(explained.to_string().contains(reason), "{rule}: {explained}");
    }
    fra.drained("good").await;
    assert_eq!(all[0].said("good/key", Method::PUT).len(), 1);
    assert!(all[1].said("drops/key", Method::PUT).is_empty() && all[2].said("expired/key", Method::PUT).is_empty());
}

/// `fra` sends `orders` to a stand-in for MinIO.
async fn at_minio(dir: &std::path::Path) -> (Arc<StandIn>, Site) {
    let (stand_in, endpoint) = StandIn::start(Kind::MinIO).await;
    let fra = Site::with_buckets(dir, "fra", "{name: orders, versioning: true}");
    fra.peer("far", &endpoint, "Auto");
    fra.rule(Rule { name: "to-far", bucket: "orders", peer: "far", target: "archive", more: "" });
    // Background verification would repair what a test damages, before its command finds it.
    fra.edit("site.yaml", "rules_dir:", "proof_pause_seconds: 3600\nrules_dir:");
    fra.start().await;
    put(&fra.access().client().await, "orders", "before", "bytes").await;
    fra.drained("to-far").await;
    (stand_in, fra)
}

#[tokio::test(flavor = "multi_thread")]
#[ignore = "release: long retry intervals"]
async fn what_a_target_does_not_keep_or_not_allow_yet_waits_and_arrives_once() {
    let dir = tempfile::tempdir().expect("make a directory");
    let (stand_in, fra) = at_minio(dir.path()).await;
    let here = fra.access().client().await;
    for (ill, reason) in [(Ill::NotYetVersioned, "TargetNotVersioned"), (Ill::Denied, "AccessDenied")] {
        *stand_in.ill.lock().unwrap() = Some(ill);
        let mut ids = vec![put(&here, "orders", reason, "first").await, put(&here, "orders", reason, "second").await];
        let link = fra.stopped_by("to-far", reason).await;
        assert_eq!(link.parked_versions, 0, "{link:?}");
        *stand_in.ill.lock().unwrap() = None;
        ids.push(delete(&here, "orders", reason).await);
        fra.drained("to-far").await;
        let held = stand_in.bucket.lock().unwrap().held.clone();
        let held: Vec<String> = held.into_iter().filter(|h| h.key == reason).map(|h| h.id).collect();
        assert_eq!(held, ids.iter().map(|id| uuid(id)).collect::<Vec<_>>(), "in order, and no copy without an id");
    }
}

#[tokio::test(flavor = "multi_thread")]
async fn other_bytes_under_the_same_id_are_found_and_replaced() {
    let dir = tempfile::tempdir().expect("make a directory");
    let (stand_in, fra) = at_minio(dir.path()).await;
    let verify = async |more: &[&str]| fra.cli(&[&["rule", "verify", "to-far"], more].concat()).await.status.code();
    assert_eq!(verify(&[]).await, Some(0));
    let replace = |etag: &str| {
        let mut bucket = stand_in.bucket.lock().unwrap();
        std::mem::replace(&mut bucket.held.iter_mut().find(|h| h.key == "before").unwrap().etag, etag.into())
    };
    let etag = replace("0123456789abcdef0123456789abcdef");
    assert_eq!(verify(&[]).await, Some(1));
    assert_eq!(verify(&["--repair"]).await, Some(0));
    assert_eq!(replace(""), etag);
}

#[tokio::test(flavor = "multi_thread")]
async fn a_target_that_denies_unsigned_bodies_gets_signed_ones() {
    let dir = tempfile::tempdir().expect("make a directory");
    let (stand_in, fra) = at_minio(dir.path()).await;
    *stand_in.ill.lock().unwrap() = Some(Ill::NeedsSignedBodies);
    let id = put(&fra.access().client().await, "orders", "medium", &"x".repeat(300 << 10)).await;
    fra.shows("to-far", "the object", |_| stand_in.ids().contains(&uuid(&id))).await;
    assert_eq!(stand_in.said("medium", Method::PUT).len(), 2);
}

#[tokio::test(flavor = "multi_thread")]
async fn only_ceph_gets_an_acl_and_a_refused_write_is_repeated_without_it() {
    let id = VersionId::from_bytes([7; 16]);
    let canary = probe::Canary { prefix: String::new(), id, now_millis: 1 };
    let options = PutOptions { object_lock: false, now_millis: 1 };
    let order = Order { hlc: Hlc::from_millis(1), origin: Origin::new("fra"), version_id: id };
    let birth = Birth { etag: "0".repeat(32), ..Birth::blank(order, VersionKind::Object) };
    for (kind, status) in [(Kind::Ceph, 400), (Kind::Ceph, 403), (Kind::Ceph, 501), (Kind::MinIO, 403)] {
        let (stand_in, endpoint) = StandIn::start(kind).await;
        *stand_in.ill.lock().unwrap() = Some(Ill::RefusesAcls(StatusCode::from_u16(status).unwrap()));
        let target = probe::open(&endpoint.settings(), "archive", Some(Dialect::Aws), &canary).await.unwrap();
        target.try_again(&canary).await.unwrap();
        let put = async |key: &str, size: usize| {
            let birth = Birth { size_bytes: size as u64, ..birth.clone() };
            let body = futures::stream::iter([Ok(Bytes::from(vec![0; size]))]);
            target.put(&Version::blank(key, id), &birth, &options, Some(Box::pin(body))).await
        };
        let acls = |key, method| -> Vec<bool> {
            stand_in.said(key, method).iter().map(|said| said.headers.contains_key("x-amz-acl")).collect()
        };
        put("small", 10).await.unwrap();
        target.begin_upload(&Version::blank("parts", id), &birth, &options).await.unwrap();
        if put("streamed", 9 << 20).await.is_err() {
            put("streamed", 9 << 20).await.unwrap();
        }
        let expected: &[bool] = if kind == Kind::Ceph { &[true, false] } else { &[false] };
        for (key, method) in [("small", Method::PUT), ("parts", Method::POST), ("streamed", Method::PUT)] {
            assert_eq!(acls(key, method), expected, "{key}, {status}");
        }
        *stand_in.ill.lock().unwrap() = None;
        put("later", 10).await.unwrap();
        assert_eq!(acls("later", Method::PUT), [kind == Kind::Ceph]);
    }
}

#[tokio::test(flavor = "multi_thread")]
#[ignore = "slow"]
async fn a_part_that_a_distant_target_throttles_is_sent_again_in_the_same_attempt() {
    let dir = tempfile::tempdir().expect("make a directory");
    let (stand_in, endpoint) = StandIn::start(Kind::MinIO).await;
    *stand_in.ill.lock().unwrap() = Some(Ill::Distant);
    let fra = Site::with_buckets(dir.path(), "fra", "{name: orders, versioning: true}");
    fra.peer("far", &endpoint, "Auto");
    fra.rule(Rule { name: "to-far", bucket: "orders", peer: "far", target: "archive", more: "" });
    fra.start().await;
    let id = put_parts(&fra.access().client().await, "orders", "parts", &[5 << 20, 10]).await;
    fra.shows("to-far", "the object", |_| stand_in.ids().contains(&uuid(&id))).await;
    let count =
        |method| stand_in.said("parts", method).iter().filter(|said| said.query.contains_key("uploadId")).count();
    assert_eq!((count(Method::PUT), count(Method::GET)), (3, 0), "a second attempt would list the parts");
}
