//! Rewrites authenticated requests into the standard form that authorization and the operations expect.
//!
//! There are two `s3s` services. The outer one verifies the signature of a request as it was sent, and passes requests that
//! need rewriting to this route:
//! - Options in the query become headers (`options.rs`).
//! - XML bodies are read and verified (`document.rs`).
//! - Headers that S3 tolerates are corrected (`lenient.rs`).
//! - Response headers that the query asks for in UTF-8 are set here (`overrides.rs`).
//! - Keys lose their leading slashes as at MinIO (`compatibility.rs`).
//! - Requests to listen for events become listings (`listen.rs`).
//!
//! The rewritten request continues in the inner service, which verifies no signature. Only this route and form uploads
//! (`html_form.rs`) can reach the inner service.
use super::document::{Document, in_one_piece};
use super::{lenient, options, overrides};
use crate::bucket::listen;
use crate::minio::compatibility::Renamed;
use crate::security::access::{Authorizer, Signed};
use crate::security::auth::is_of_signature;
use crate::server::codec;
use hyper::http::Extensions;
use hyper::{HeaderMap, Method, Request, Uri};
use s3s::route::S3Route;
use s3s::service::S3Service;
use s3s::{Body, HttpRequest, S3Request, S3Response, S3Result, TrailingHeaders, s3_error};
use storage_core::percent;

/// The trailers of an aws-chunked body. They are stored in the request's extensions, because `s3s` would otherwise lose them
/// when the request is rewritten.
#[derive(Clone)]
pub struct Trailers(pub TrailingHeaders);

/// The `s3s` route that normalizes an authenticated request and forwards it to the inner service, which runs the operation.
pub struct Detour {
    pub inner: S3Service,
    pub authorizer: Authorizer,
}

#[async_trait::async_trait]
impl S3Route for Detour {
    fn is_match(&self, method: &Method, uri: &Uri, headers: &HeaderMap, extensions: &mut Extensions) -> bool {
        extensions.get::<Document>().is_some()
            || extensions.get::<Renamed>().is_some()
            || options::are_in_query(uri)
            || lenient::is_needed(method, headers)
            || overrides::are_needed(method, uri)
            || listen::is_call(method, uri)
    }

    /// The inner service authorizes the request once it knows the operation.
    async fn check_access(&self, _: &mut S3Request<Body>) -> S3Result<()> {
        Ok(())
    }

    async fn call(&self, mut request: S3Request<Body>) -> S3Result<S3Response<Body>> {
        let overrides = overrides::take(&request.method, &mut request.uri);
        let request = self.normalize(request).await.map_err(codec::returned)?;
        let answered = self.inner.call(request).await.map_err(|_| codec::returned(codec::unwritable()))?;
        let (mut parts, body) = answered.into_parts();
        // Only a successful read of an object has the placeholder.
        for (name, value) in &overrides {
            if let Some(placeholder) = parts.headers.get_mut(name).filter(|sent| *sent == overrides::PLACEHOLDER) {
                *placeholder = value.clone();
            }
        }

        let mut response = S3Response::new(body);
        (response.status, response.headers, response.extensions) =
            (Some(parts.status), parts.headers, parts.extensions);
        Ok(response)
    }
}

impl Detour {
    async fn normalize(&self, mut request: S3Request<Body>) -> S3Result<HttpRequest> {
        if let Some(signer) = &request.credentials {
            let signed = Signed::of(&signer.access_key, &request.uri);
            request.extensions.insert(signed);
        }
        options::merge_query(&request.method, &request.uri, &mut request.headers)?;
        if let Some(renamed) = request.extensions.remove::<Renamed>() {
            renamed.apply(&mut request.uri, &mut request.headers);
        }
        let is_listening = listen::is_call(&request.method, &request.uri);
        request.uri = without_signature(&request.uri);
        if is_listening {
            request.uri = listen::as_list(&request.uri);
        }
        lenient::apply(&request.method, &mut request.headers);
        let Some(document) = request.extensions.remove::<Document>() else { return Ok(with_stream(request)) };
        if request.credentials.is_none() {
            let Document::ForBucket(bucket) = document else { return Err(s3_error!(AccessDenied, "Access Denied")) };
            self.authorizer.check_open_to_anonymous(&bucket).await?;
        }
        in_one_piece(request).await
    }
}

/// Removes the signature and the options from the query. The inner service would try to verify the signature.
fn without_signature(uri: &Uri) -> Uri {
    let is_other = |pair: &&str| {
        !is_of_signature(&percent::decode_query(pair.split('=').next().unwrap_or_default()).unwrap_or_default())
    };
    let query: Vec<&str> = uri.query().unwrap_or_default().split('&').filter(is_other).collect();
    format!("{}?{}", uri.path(), query.join("&")).parse().unwrap_or_else(|_| uri.clone())
}

/// Removes the signature from the headers. The body is still verified while it is read.
fn with_stream(request: S3Request<Body>) -> HttpRequest {
    let S3Request { input, method, uri, mut headers, mut extensions, trailing_headers, .. } = request;
    for name in ["authorization", "x-amz-content-sha256"] {
        headers.remove(name);
    }
    if let Some(trailers) = trailing_headers {
        extensions.insert(Trailers(trailers));
    }
    let mut sent = Request::new(input);
    (*sent.method_mut(), *sent.uri_mut(), *sent.headers_mut(), *sent.extensions_mut()) =
        (method, uri, headers, extensions);
    sent
}
