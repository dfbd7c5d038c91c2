//! Finds the multipart uploads that are open at the old store, and when each was last used.
use super::error::Error;
use super::old_store::{DOCUMENT_BYTES_MAX, body, retry};
use crate::s3;
use crate::s3::rest::{Request, Rest};
use crate::s3::xml::Element;
use hyper::Method;
use isthmus_report::ReasonCode;
use storage_core::percent::decode_query;

/// The most pages of uploads, and of an upload's parts. A page has up to 1,000 entries.
const PAGES_MAX: usize = 100;

/// An open multipart upload. Its time is in Unix milliseconds.
#[derive(Clone, Debug, PartialEq, Eq, PartialOrd, Ord)]
pub struct Upload {
    pub key: String,
    pub id: String,
    pub began_millis: u64,
}

async fn page(request: impl Fn() -> Request, markers: &[(&str, String)], root: &str) -> Result<Element, s3::Error> {
    let request = || markers.iter().fold(request(), |request, (name, value)| request.query(name, value));
    Element::parse(&retry(|| body(request(), DOCUMENT_BYTES_MAX)).await?, &[root])
}

/// Lists a bucket's uploads. MinIO adds those of other buckets, for which [`last_use_millis`] returns `None`.
pub async fn list(rest: &Rest, bucket: &str) -> Result<Vec<Upload>, Error> {
    let subject = format!("the multipart uploads of bucket {bucket}");
    let mut uploads = Vec::new();
    let mut markers = Vec::new();
    for _ in 0..PAGES_MAX {
        let request = || rest.object(Method::GET, bucket, "").query("uploads", "").query("encoding-type", "url");
        let page = match page(request, &markers, "ListMultipartUploadsResult").await {
            Err(error) if error.is_refused_with(501) => return Ok(uploads),
            page => page.map_err(|error| Error::reading(&subject, "s3:ListBucketMultipartUploads", error))?,
        };
        let decode = |key: &str| decode_query(key).filter(|_| page.text("EncodingType") == "url").unwrap_or(key.into());
        uploads.extend(page.all("Upload").map(|upload| Upload {
            key: decode(upload.text("Key")),
            id: upload.text("UploadId").into(),
            began_millis: upload.millis("Initiated"),
        }));
        let Some(last) = uploads.last().filter(|_| page.text("IsTruncated") == "true") else { return Ok(uploads) };
        markers = vec![("key-marker", last.key.clone()), ("upload-id-marker", last.id.clone())];
    }
    Err(Error {
        reason: ReasonCode::OpenUploads,
        message: format!("{subject} are too many to check; abort the unused ones"),
    })
}

/// Returns when an upload began or last got a part, or `None` if it is not open in this bucket.
pub async fn last_use_millis(rest: &Rest, bucket: &str, upload: &Upload) -> Result<Option<u64>, Error> {
    let mut last = upload.began_millis;
    let mut markers = Vec::new();
    for _ in 0..PAGES_MAX {
        let request = || rest.object(Method::GET, bucket, &upload.key).query("uploadId", &upload.id);
        let page = match page(request, &markers, "ListPartsResult").await {
            Err(s3::Error::NotFound) => return Ok(None),
            // The parts of an upload with SSE-C can be listed only with its key.
            Err(s3::Error::Refused(_)) => break,
            page => {
                page.map_err(|error| Error::reading("the parts of an upload", "s3:ListMultipartUploadParts", error))?
            }
        };
        last = page.all("Part").map(|part| part.millis("LastModified")).fold(last, u64::max);
        if page.text("IsTruncated") != "true" {
            break;
        }
        markers = vec![("part-number-marker", page.text("NextPartNumberMarker").into())];
    }
    Ok(Some(last))
}
