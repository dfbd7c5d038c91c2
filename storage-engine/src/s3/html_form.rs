//! Uploads by HTML form: a browser sends fields and a file, and the policy in the form says what the signer allows.
//!
//! The codec checks the signature and holds the fields against the policy, but it would keep the file in memory. So it gets a
//! stand-in of the least size that the policy allows, and the operation takes the file as it comes, with its size measured
//! here.
//!
//! Source: Amazon S3 API Reference, "Browser-Based Uploads Using POST".
mod parts;

use super::access::sender;
use super::auth::RequestLabels;
use super::body::classify;
use super::error::custom;
use super::{checksum, tag, text};
use crate::object::Body as Bytestream;
use bytes::{Bytes, BytesMut};
use futures::{StreamExt, stream};
use http_body_util::{BodyStream, StreamBody};
use hyper::body::Frame;
use hyper::header::{CONTENT_LENGTH, CONTENT_TYPE};
use hyper::http::Extensions;
use hyper::http::request::Parts;
use hyper::{HeaderMap, Method, StatusCode};
use parts::{FIELDS_BYTES_MAX, FileSplitter, FormHead, boundary, take_head};
use s3s::dto::PutObjectInput;
use s3s::post_policy::PostPolicy;
use s3s::{Body, S3Error, S3Request, S3Result, s3_error};
use std::fmt::Write;
use std::io;
use std::sync::{Arc, LazyLock, Mutex, PoisonError};

/// The bytes of stand-ins. All of them share it, so none takes memory. As a constant it would stand in the binary.
static ZEROS: LazyLock<Vec<u8>> = LazyLock::new(|| vec![0; 1 << 20]);
/// Most bytes of fields after the file; they mean nothing.
const REST_BYTES_MAX: usize = 1 << 20;
/// Boundary of the form that the codec gets.
const BOUNDARY: &str = "isthmus-form";

/// What the operation needs of a form beside what the codec reads.
#[derive(Clone)]
struct Form {
    /// On its way; somebody may have taken it.
    file: Arc<Mutex<Option<Bytestream>>>,
    acl: Option<String>,
    tagging: Option<String>,
}

/// The file is smaller or larger than the policy allows.
#[derive(Clone, Copy, Debug, thiserror::Error)]
pub enum WrongSize {
    #[error("Your proposed upload is smaller than the minimum allowed object size.")]
    TooSmall,
    #[error("Your proposed upload exceeds the maximum allowed object size.")]
    TooLarge,
}

impl WrongSize {
    /// The S3 error, if this is why a body failed.
    pub fn of(error: &io::Error) -> Option<S3Error> {
        let size = error.get_ref()?.downcast_ref::<WrongSize>()?;
        Some(match size {
            WrongSize::TooSmall => s3_error!(EntityTooSmall, "{size}"),
            WrongSize::TooLarge => s3_error!(EntityTooLarge, "{size}"),
        })
    }
}

/// Reads the fields of a form and returns them as a body for the codec. The file is left with the request.
///
/// # Errors
/// 400 for what is no form.
pub async fn without_file(parts: &mut Parts, body: Body) -> S3Result<Body> {
    let malformed = |why: &str| s3_error!(MalformedPOSTRequest, "The body is no form with a file: {why}.");
    let kind = parts.headers.get(CONTENT_TYPE).and_then(|kind| kind.to_str().ok()).unwrap_or_default();
    let boundary = boundary(kind).ok_or_else(|| malformed("its Content-Type has no boundary"))?;
    let mut incoming = body_stream(body);
    let mut buffer = BytesMut::new();
    let head = loop {
        if let Some(head) = take_head(&mut buffer, &boundary).map_err(|why| malformed(&why.to_string()))? {
            break head;
        }
        if buffer.len() > FIELDS_BYTES_MAX {
            let why = "Your POST request fields preceding the upload file were too large.";
            return Err(custom("MaxPostPreDataLengthExceeded", StatusCode::BAD_REQUEST, why));
        }
        let next = incoming.next().await.ok_or_else(|| malformed("it ends early"))?;
        buffer.extend_from_slice(&next.map_err(super::error::from_body)?);
    };
    let policy = head.field("policy").and_then(|policy| PostPolicy::from_base64(policy).ok());
    let (least, most) = policy.and_then(|policy| policy.content_length_range()).unwrap_or((0, u64::MAX));
    let (least, most) = (least.min(checksum::UPLOAD_BYTES_MAX), most.min(checksum::UPLOAD_BYTES_MAX));
    let file = file(incoming, FileSplitter::new(&boundary, buffer), least..=most);
    parts.extensions.insert(Form {
        file: Arc::new(Mutex::new(Some(file))),
        acl: head.field("acl").map(str::to_owned),
        tagging: head.field("tagging").map(str::to_owned),
    });
    let kind = format!("multipart/form-data; boundary={BOUNDARY}");
    parts.headers.insert(CONTENT_TYPE, kind.parse().expect("it is plain text"));
    parts.headers.remove(CONTENT_LENGTH);
    let end = Bytes::from(format!("\r\n--{BOUNDARY}--\r\n"));
    let chunks = [head.before_file()].into_iter().chain(zeros(least)).chain([end]);
    Ok(Body::http_body_unsync(StreamBody::new(stream::iter(
        chunks.map(|bytes| Ok::<_, io::Error>(Frame::data(bytes))),
    ))))
}

/// So many zeros.
fn zeros(count: u64) -> impl Iterator<Item = Bytes> {
    let (whole, rest) = (count / ZEROS.len() as u64, usize::try_from(count % ZEROS.len() as u64).unwrap_or_default());
    (0..whole).map(|_| Bytes::from_static(&ZEROS)).chain([Bytes::from_static(&ZEROS[..rest])])
}

impl FormHead {
    fn field(&self, wanted: &str) -> Option<&str> {
        self.fields.iter().find(|(name, _)| name.eq_ignore_ascii_case(wanted)).map(|(_, value)| value.as_str())
    }

    /// The form up to the bytes of its file. A key may name the file of the user.
    fn before_file(&self) -> Bytes {
        // Some browsers send the whole path.
        let filename = self.filename.as_deref().unwrap_or_default().rsplit(['/', '\\']).next().unwrap_or_default();
        let mut form = String::new();
        for (name, value) in &self.fields {
            let value = match name.eq_ignore_ascii_case("key") {
                true => value.replace("${filename}", filename),
                false => value.clone(),
            };
            let name = name.replace('"', "%22");
            let part = format!("Content-Disposition: form-data; name=\"{name}\"\r\n\r\n{value}\r\n");
            write!(form, "--{BOUNDARY}\r\n{part}").expect("a String takes every text");
        }
        form += &format!("--{BOUNDARY}\r\nContent-Disposition: form-data; name=\"file\"; filename=\"file\"\r\n");
        form += "Content-Type: application/octet-stream\r\n\r\n";
        form.into()
    }
}

/// The data of a body; trailers of a form mean nothing.
fn body_stream(body: Body) -> Bytestream {
    let data = BodyStream::new(body).filter_map(async |frame| match frame {
        Ok(frame) => frame.into_data().ok().map(Ok),
        Err(error) => Some(Err(classify(&*error))),
    });
    data.boxed()
}

/// The bytes of the file, and an error at its end if they are too few or too many.
fn file(incoming: Bytestream, splitter: FileSplitter, allowed: std::ops::RangeInclusive<u64>) -> Bytestream {
    let cut = || io::Error::new(io::ErrorKind::UnexpectedEof, "the form ended before its file");
    let state = (incoming, splitter, 0u64, false);
    let bytes = stream::try_unfold(state, move |(mut incoming, mut splitter, mut size, has_ended)| {
        let allowed = allowed.clone();
        async move {
            if has_ended {
                return Ok(None);
            }
            loop {
                let (bytes, is_end) = splitter.take();
                size += bytes.len() as u64;
                if size > *allowed.end() {
                    return Err(io::Error::other(WrongSize::TooLarge));
                }
                if is_end {
                    if size < *allowed.start() {
                        return Err(io::Error::other(WrongSize::TooSmall));
                    }
                    drain(&mut incoming).await?;
                    return Ok(Some((bytes, (incoming, splitter, size, true))));
                }
                if !bytes.is_empty() {
                    return Ok(Some((bytes, (incoming, splitter, size, false))));
                }
                splitter.push(&incoming.next().await.ok_or_else(cut)??);
            }
        }
    });
    bytes.boxed()
}

/// Reads what follows the file, so that the connection can be used again.
async fn drain(incoming: &mut Bytestream) -> io::Result<()> {
    let mut left = REST_BYTES_MAX;
    while let Some(bytes) = incoming.next().await {
        let too_long = || io::Error::new(io::ErrorKind::InvalidInput, "more than 1 MiB follows the file of the form");
        left = left.checked_sub(bytes?.len()).ok_or_else(too_long)?;
    }
    Ok(())
}

/// The file of a form; `None`: the request is none, or somebody took it.
pub fn file_of(extensions: &Extensions) -> Option<Bytestream> {
    extensions.get::<Form>()?.file.lock().unwrap_or_else(PoisonError::into_inner).take()
}

/// Whether the body is a form.
pub fn is_form(method: &Method, headers: &HeaderMap) -> bool {
    let kind = headers.get("content-type").and_then(|kind| kind.to_str().ok()).unwrap_or_default();
    method == Method::POST && kind.trim_start().to_ascii_lowercase().starts_with("multipart/form-data")
}

/// Makes a request of the codec for a form one that PutObject can carry out: with the headers of the file instead of those
/// of the form. Its sender must be allowed to write the key, which only the form names.
///
/// # Errors
/// 403 if the sender may not; 501 for fields that would have no effect.
pub fn as_put(request: &mut S3Request<PutObjectInput>) -> S3Result<()> {
    let input = &mut request.input;
    if let Some(labels) = request.extensions.get::<RequestLabels>() {
        labels.names_keys([input.key.clone()]);
    }
    let form = request.extensions.get::<Form>().ok_or_else(|| s3_error!(MalformedPOSTRequest, "It is no form."))?;
    // A form has its tags as the document of PutObjectTagging.
    let tags = form.tagging.as_deref().map(tag::from_form).transpose()?.unwrap_or_default();
    let sender = sender(&request.extensions)?.writing(&input.bucket, &input.key, &tags)?;
    input.tagging = (!tags.is_empty()).then(|| text::query(&tags));
    let canned = form.acl.clone().or_else(|| input.acl.as_ref().map(|canned| canned.as_str().to_owned()));
    let stated = [
        ("x-amz-acl", &canned),
        ("content-md5", &input.content_md5),
        ("x-amz-checksum-crc32", &input.checksum_crc32),
        ("x-amz-checksum-crc32c", &input.checksum_crc32c),
        ("x-amz-checksum-crc64nvme", &input.checksum_crc64nvme),
        ("x-amz-checksum-sha1", &input.checksum_sha1),
        ("x-amz-checksum-sha256", &input.checksum_sha256),
        ("x-amz-server-side-encryption-aws-kms-key-id", &input.ssekms_key_id),
        ("x-amz-server-side-encryption-customer-algorithm", &input.sse_customer_algorithm),
        ("x-amz-server-side-encryption-customer-key", &input.sse_customer_key),
        ("x-amz-server-side-encryption-customer-key-md5", &input.sse_customer_key_md5),
    ];
    // The size of the file is not known yet.
    let mut headers = HeaderMap::from_iter([(CONTENT_LENGTH, 0.into())]);
    for (name, value) in stated.into_iter().filter_map(|(name, value)| Some((name, value.as_ref()?))) {
        let value = value.parse().map_err(|_| s3_error!(InvalidArgument, "The field {name} is not valid."))?;
        headers.insert(name, value);
    }
    headers.extend(
        request
            .headers
            .remove("traceparent")
            .map(|value| (hyper::header::HeaderName::from_static("traceparent"), value)),
    );
    request.headers = headers;
    request.extensions.insert(sender);
    Ok(())
}
