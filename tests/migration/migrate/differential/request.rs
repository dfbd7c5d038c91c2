//! Random S3 requests, and their answers in a form that two stores can agree on.
use crate::harness::rng::Rng;
use crate::harness::servers::Endpoint;
use base64::prelude::{BASE64_STANDARD, Engine};
use hyper::Method;
use isthmus_backend::s3::rest::Rest;
use regex::Regex;
use std::collections::BTreeMap;
use std::sync::LazyLock;
use storage_core::percent::encode_path;

pub const KEYS: [&str; 8] =
    ["report", "/report", "/uploads//a.jpg", "uploads/a.jpg", "ü +%&=?.txt", "folder/", "a\\b", "<x>"];
/// Each bucket has this object, so MinIO lists nothing below it.
pub const HIDING: &str = "dir";
const REGIONS: [&str; 4] = ["us-east-1", "us-east-1", "eu-central-1", "auto"];
const OPTIONS: [(&str, &str); 6] = [
    ("x-amz-acl", "public-read"),
    ("content-disposition", "attachment; filename=\"Müller.pdf\""),
    ("x-amz-meta-name", "Müller.pdf"),
    ("x-amz-meta-encoded", "=?UTF-8?B?w6Q=?="),
    ("x-amz-tagging", "stage=new"),
    ("cache-control", "max-age=7"),
];
const READ_HEADERS: [&str; 6] =
    ["content-type", "content-disposition", "cache-control", "content-range", "x-amz-meta-name", "x-amz-meta-encoded"];

static FIELD: LazyLock<Regex> =
    LazyLock::new(|| Regex::new("<(Key|Value|Size|ETag|VersionId|IsLatest|Code|UploadId)>([^<]*)<").unwrap());
static ENTRY: LazyLock<Regex> = LazyLock::new(|| {
    Regex::new("(?s)<(Contents|Version|DeleteMarker|Tag)>(.*?)</(Contents|Version|DeleteMarker|Tag)>").unwrap()
});

#[derive(Clone, Debug, Default, PartialEq)]
pub enum Operation {
    #[default]
    Get,
    GetRange,
    Head,
    GetTags,
    List,
    ListVersions,
    Put,
    PutInParts,
    PutTags,
    CopyFrom(&'static str),
    Delete,
    DeleteInBatch,
}

#[derive(Clone, Debug, Default)]
pub struct Request {
    /// Names the version that the request creates.
    pub number: usize,
    pub operation: Operation,
    pub identity: usize,
    pub region: usize,
    pub bucket: String,
    pub key: String,
    /// The number of the request that created the version.
    pub version: Option<usize>,
    pub options: Vec<(&'static str, &'static str)>,
}

impl Request {
    pub fn random(rng: &mut Rng, bucket: String, key: String) -> Request {
        use Operation::*;
        let copy = CopyFrom(KEYS[rng.index(5)]);
        let others = [
            Get,
            Get,
            GetRange,
            Head,
            GetTags,
            List,
            ListVersions,
            PutInParts,
            PutTags,
            copy,
            Delete,
            Delete,
            DeleteInBatch,
        ];
        let operation = if rng.chance(35) { Put } else { others[rng.index(others.len())].clone() };
        Request {
            // A folder is an empty object.
            operation: if key.ends_with('/') && matches!(operation, PutInParts | CopyFrom(_) | GetRange) {
                Put
            } else {
                operation
            },
            identity: if rng.chance(70) { 0 } else { 1 + rng.index(2) },
            region: rng.index(REGIONS.len()),
            options: OPTIONS.into_iter().filter(|_| rng.chance(20)).collect(),
            bucket,
            key,
            ..Request::default()
        }
    }
}

/// What the applications of one store know.
#[derive(Default)]
pub struct Applications {
    /// The version IDs, by the number of the request that returned each first.
    pub versions: BTreeMap<usize, String>,
    clients: BTreeMap<(String, usize, usize), Rest>,
}

impl Applications {
    /// Sends a request with the keys of `endpoint`. Returns the status and whatever else applications rely on.
    pub async fn send(&mut self, endpoint: &Endpoint, request: &Request) -> String {
        let rest = self.client(endpoint, request).await;
        let id = request.version.map(|number| self.versions.get(&number).map_or("missing", String::as_str));
        let response = exchange(&rest, request, id).await;
        let status = response.status.as_u16();
        let id = response.header("x-amz-version-id").unwrap_or("null").to_owned();
        let headers = READ_HEADERS.map(|name| response.header(name).unwrap_or_default()).join("|");
        let etag = response.header("etag").unwrap_or_default().to_owned();
        let body = String::from_utf8_lossy(&response.bytes(1 << 20).await.unwrap()).into_owned();
        if status >= 300 || request.operation == Operation::DeleteInBatch {
            return format!("{status} {}", fields(&body).remove("Code").unwrap_or_default());
        }
        let details = match request.operation {
            Operation::Get | Operation::GetRange | Operation::Head => {
                format!("{} {etag} {headers} {body}", self.name(&id))
            }
            Operation::GetTags | Operation::List | Operation::ListVersions => self.entries(&body),
            Operation::PutTags => String::new(),
            _ => {
                if request.version.is_none() && id != "null" {
                    self.versions.insert(request.number, id.clone());
                }
                self.name(&id)
            }
        };
        format!("{status} {details}")
    }

    async fn client(&mut self, endpoint: &Endpoint, request: &Request) -> Rest {
        let name = (endpoint.url.clone(), request.identity, request.region);
        if let Some(rest) = self.clients.get(&name) {
            return rest.clone();
        }
        let mut settings = endpoint.settings();
        settings.region = REGIONS[request.region].into();
        self.clients.entry(name).or_insert(Rest::new(&settings).await.unwrap()).clone()
    }

    fn name(&self, id: &str) -> String {
        let found = self.versions.iter().find(|(_, known)| known.replace('-', "") == id.replace('-', ""));
        found.map_or_else(|| if id == "null" { id } else { "unnamed" }.into(), |(number, _)| format!("#{number}"))
    }

    fn entries(&self, document: &str) -> String {
        let mut entries = Vec::new();
        for entry in ENTRY.captures_iter(document) {
            let mut fields = fields(&entry[2]);
            fields.entry("VersionId".into()).and_modify(|id| *id = self.name(id));
            let is_marker = &entry[1] == "DeleteMarker";
            fields.retain(|name, _| !is_marker || name != "ETag" && name != "Size");
            if !fields["Key"].starts_with(&format!("{HIDING}/")) {
                entries.push((is_marker, Vec::from_iter(fields.into_values()).join(" ")));
            }
        }
        // SDKs return the delete markers in a list of their own.
        entries.sort_by_key(|(is_marker, _)| *is_marker);
        entries.into_iter().map(|(_, line)| format!("\n    {line}")).collect()
    }
}

fn fields(xml: &str) -> BTreeMap<String, String> {
    FIELD
        .captures_iter(xml)
        .map(|field| (field[1].into(), quick_xml::escape::unescape(&field[2]).unwrap().into()))
        .collect()
}

async fn exchange(rest: &Rest, request: &Request, id: Option<&str>) -> isthmus_backend::s3::rest::Response {
    let Request { number, bucket, key, .. } = request;
    let object = |method| id.into_iter().fold(rest.object(method, bucket, key), |it, id| it.query("versionId", id));
    let new = |method| {
        let typed = object(method).header("content-type", "text/plain");
        request.options.iter().fold(typed, |it, (name, value)| it.header(*name, *value))
    };
    let with_document = |it: isthmus_backend::s3::rest::Request, xml: String| {
        it.header("content-md5", BASE64_STANDARD.encode(fast_md5::digest(xml.as_bytes()))).bytes(xml.into())
    };
    let data = if key.ends_with('/') { String::new() } else { format!("the data of request {number}") };
    let last = match request.operation {
        Operation::Get => object(Method::GET),
        Operation::GetRange => object(Method::GET).header("range", "bytes=4-"),
        Operation::Head => object(Method::HEAD),
        Operation::GetTags => object(Method::GET).query("tagging", ""),
        Operation::List => rest.object(Method::GET, bucket, "").query("list-type", "2"),
        Operation::ListVersions => rest.object(Method::GET, bucket, "").query("versions", ""),
        Operation::Put => new(Method::PUT).bytes(data.into()),
        Operation::PutTags => with_document(
            object(Method::PUT).query("tagging", ""),
            format!("<Tagging><TagSet><Tag><Key>by</Key><Value>{number}</Value></Tag></TagSet></Tagging>"),
        ),
        Operation::CopyFrom(source) => object(Method::PUT)
            .header("x-amz-copy-source", encode_path(&format!("/{bucket}/{source}")))
            .bytes("".into()),
        Operation::Delete => object(Method::DELETE),
        Operation::DeleteInBatch => with_document(
            rest.object(Method::POST, bucket, "").query("delete", ""),
            format!("<Delete><Object><Key>{}</Key></Object></Delete>", quick_xml::escape::escape(key)),
        ),
        Operation::PutInParts => {
            let begun = new(Method::POST).query("uploads", "").bytes("".into()).send_unchecked().await.unwrap();
            if !begun.status.is_success() {
                return begun;
            }
            let upload = &fields(str::from_utf8(&begun.bytes(1 << 20).await.unwrap()).unwrap())["UploadId"];
            let part = object(Method::PUT).query("uploadId", upload).query("partNumber", "1").bytes(data.into());
            let part = part.send().await.unwrap();
            let part = format!("<Part><PartNumber>1</PartNumber><ETag>{}</ETag></Part>", part.header("etag").unwrap());
            let parts = format!("<CompleteMultipartUpload>{part}</CompleteMultipartUpload>");
            object(Method::POST).query("uploadId", upload).bytes(parts.into())
        }
    };
    last.send_unchecked().await.unwrap()
}
