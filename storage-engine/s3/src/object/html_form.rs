//! PostObject: uploads from a browser with an HTML form.
//!
//! A form is authenticated here and then rewritten as the PutObject request that it stands for. That request goes to the inner s3s
//! service, so policies and the operation treat it exactly like a PUT. The file is streamed. s3s's own support for forms is not
//! used, because it holds the file in memory and rejects a form 15 minutes after it was signed.
//!
//! Source: Amazon S3 API Reference, "Browser-Based Uploads Using POST".
mod fields;
mod parts;
mod policy;
mod response;
mod signature;

use crate::error::{self, WrongSize, custom};
use crate::minio::compatibility;
use crate::request::checksum::UPLOAD_BYTES_MAX;
use crate::request::withheld::{UnsizedBody, data_of};
use crate::security::access::{Connection, Signed};
use crate::security::auth::{RequestLabels, Secrets, SessionToken, check_headers};
use crate::server::codec;
use crate::server::host;
use bytes::BytesMut;
use fields::FormFields;
use futures::{StreamExt, stream};
use hyper::header::CONTENT_TYPE;
use hyper::http::request::Parts;
use hyper::{HeaderMap, Method, Request, StatusCode};
use parts::{FIELDS_BYTES_MAX, FileSplitter, FormHead, boundary, take_head};
use policy::FormPolicy;
use response::FormResponse;
use s3s::auth::S3Auth;
use s3s::service::S3Service;
use s3s::{Body, HttpResponse, S3Result, s3_error};
use signature::FormSignature;
use std::borrow::Cow;
use std::collections::BTreeMap;
use std::io;
use std::ops::RangeInclusive;
use storage_core::percent;
use storage_object::{Body as Bytestream, Objects};

/// The most bytes that may follow the file. Fields after the file are ignored, as in S3.
const REST_BYTES_MAX: usize = 1 << 20;

/// Marks a PutObject request that was converted from a browser form upload. It is stored in the request's extensions.
#[derive(Clone)]
pub struct FormUpload {
    /// `Content-Type` and the other content headers. They bypass s3s, which accepts only ASCII in headers.
    pub content_headers: BTreeMap<String, String>,
}

/// Serves form uploads.
pub struct FormHandler {
    /// The s3s service that authorizes and runs requests whose signature is already verified.
    pub inner: S3Service,
    pub secrets: Secrets,
    pub objects: Objects,
}

/// Whether the request body is a form.
pub fn is_form(method: &Method, headers: &HeaderMap) -> bool {
    method == Method::POST && content_type(headers).trim_start().to_ascii_lowercase().starts_with("multipart/form-data")
}

/// The `Content-Type` header. Its parameters need not be ASCII, and s3s would take such a request for a form.
fn content_type(headers: &HeaderMap) -> Cow<'_, str> {
    String::from_utf8_lossy(headers.get(CONTENT_TYPE).map_or(&[][..], |kind| kind.as_bytes()))
}

impl FormHandler {
    /// Stores the file of a form. `path` begins with the bucket, also for virtual-hosted requests.
    ///
    /// # Errors
    /// 400 for a malformed form, 403 for a wrong signature or a form that its policy does not allow.
    pub async fn upload(&self, mut parts: Parts, path: &str, body: Body) -> S3Result<HttpResponse> {
        let bucket = path.trim_matches('/');
        if bucket.is_empty() || bucket.contains('/') {
            let why = "Post a form to the URL of a bucket, with the object key in a field.";
            return Err(s3_error!(MethodNotAllowed, "{why}"));
        }
        let mut incoming = data_of(body);
        let (head, splitter) = read_head(&parts.headers, &mut incoming).await?;
        let fields = FormFields::new(head)?;
        let key = fields.key()?;
        let key = compatibility::stored_key(&self.objects, bucket, &key).await?.unwrap_or(key);
        let labels = parts.extensions.get::<RequestLabels>().cloned().unwrap_or_default();
        let _ = labels.form_key.set(key.clone()); // a request has one form
        let signed = self.authenticate(&fields, &labels).await?;
        let sizes = match fields.get("policy") {
            Some(policy) => FormPolicy::parse(policy)?.check(&fields, bucket, self.objects.now_millis())?,
            None => 0..=UPLOAD_BYTES_MAX,
        };
        let headers = fields.put_headers(&parts.headers)?;
        check_headers(&Method::PUT, &headers)?;

        let target = format!("{}/{}", parts.uri.path().trim_end_matches('/'), percent::encode_path(&key));
        let location = host::url(parts.extensions.get::<Connection>(), &parts.headers, &target);
        let response = FormResponse::new(&fields, bucket, &key, location)?;
        (parts.method, parts.headers) = (Method::PUT, headers);
        parts.uri = target
            .parse()
            .map_err(|_| s3_error!(InvalidArgument, "The form field 'key' is not a valid object key."))?;
        parts.extensions.insert(FormUpload { content_headers: fields.content_headers()? });
        parts.extensions.insert(UnsizedBody::new(file(incoming, splitter, sizes)));
        if let Some(signed) = signed {
            parts.extensions.insert(signed);
        }
        if let Some(token) = fields.get("x-amz-security-token") {
            parts.extensions.insert(SessionToken(token.to_owned()));
        }
        let stored = self.inner.call(Request::from_parts(parts, Body::empty())).await;
        response.after(stored.map_err(|_| codec::unwritable())?)
    }

    /// Verifies the signature of a form. Returns `None` for an anonymous form.
    async fn authenticate(&self, fields: &FormFields, labels: &RequestLabels) -> S3Result<Option<Signed>> {
        let Some(signature) = FormSignature::of(fields)? else { return Ok(None) };
        let _ = labels.form_access_key.set(signature.access_key.to_owned()); // a request has one form
        signature.verify(self.secrets.get_secret_key(signature.access_key).await?.expose())?;
        Ok(Some(Signed::by_form(signature.access_key, signature.is_version_2())))
    }
}

/// Reads everything before the bytes of the file.
async fn read_head(headers: &HeaderMap, incoming: &mut Bytestream) -> S3Result<(FormHead, FileSplitter)> {
    let malformed = |why: &str| s3_error!(MalformedPOSTRequest, "The body is not a valid upload form: {why}.");
    let boundary = boundary(&content_type(headers)).ok_or_else(|| malformed("its Content-Type has no boundary"))?;
    let mut buffer = BytesMut::new();
    loop {
        if let Some(head) = take_head(&mut buffer, &boundary).map_err(|why| malformed(&why.to_string()))? {
            return Ok((head, FileSplitter::new(&boundary, buffer)));
        }
        if buffer.len() > FIELDS_BYTES_MAX {
            let why = "Your POST request fields preceding the upload file were too large.";
            return Err(custom("MaxPostPreDataLengthExceeded", StatusCode::BAD_REQUEST, why));
        }
        let next = incoming.next().await.ok_or_else(|| malformed("it ends before the file field"))?;
        buffer.extend_from_slice(&next.map_err(error::from_body)?);
    }
}

/// Streams the file. The stream fails if the file's size is outside `allowed`.
fn file(incoming: Bytestream, splitter: FileSplitter, allowed: RangeInclusive<u64>) -> Bytestream {
    let cut = || io::Error::new(io::ErrorKind::UnexpectedEof, "the form data ended before the file was complete");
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
        let too_long =
            || io::Error::new(io::ErrorKind::InvalidInput, "the form has more than 1 MiB of data after the file");
        left = left.checked_sub(bytes?.len()).ok_or_else(too_long)?;
    }
    Ok(())
}

#[cfg(test)]
mod tests {
    use super::*;
    use base64::Engine as _;
    use storage_test_support::fuzz;

    /// The first line of an input is the policy, and each further line is a field.
    #[test]
    fn fuzz_forms() {
        let form = r#"{"expiration":"2099-01-01T00:00:00Z","conditions":[{"bucket":"b"},["starts-with","$key","a"],["content-length-range",1,"9"]]}
key a${filename}
x-amz-algorithm AWS4-HMAC-SHA256
x-amz-credential AK/20260101/us-east-1/s3/aws4_request
x-amz-date 20260101T000000Z
x-amz-signature 00
tagging <Tagging><TagSet><Tag><Key>k</Key><Value>v</Value></Tag></TagSet></Tagging>
redirect https://a.example/?a=1#b"#;
        fuzz("form-fields", &[form], |bytes| {
            let text = String::from_utf8_lossy(bytes);
            let mut lines = text.lines();
            let policy = base64::prelude::BASE64_STANDARD.encode(lines.next()?);
            let fields = lines.filter_map(|line| line.split_once(' ')).chain([("policy", policy.as_str())]);
            let fields = fields.map(|(name, value)| (name.to_owned(), value.to_owned())).collect();
            let fields = FormFields::new(FormHead { fields, filename: Some("f".into()) }).ok()?;
            let signature = FormSignature::of(&fields).ok().flatten();
            assert!(signature.is_none_or(|signature| signature.verify("secret").is_err()));
            Some([
                FormPolicy::parse(&policy).and_then(|policy| policy.check(&fields, "b", 0)).is_ok(),
                fields.put_headers(&HeaderMap::new()).is_ok(),
                FormResponse::new(&fields, "b", "k", String::new()).is_ok(),
            ])
        });
    }
}
