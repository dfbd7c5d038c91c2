//! The response to a successful form upload: a redirect, an XML body or an empty body, as the form asks. Pure.
use super::fields::FormFields;
use crate::text::to_xml;
use hyper::header::{CONTENT_TYPE, ETAG, HeaderValue, LOCATION};
use hyper::{StatusCode, Uri};
use s3s::dto::PostResponse;
use s3s::{Body, HttpResponse, S3Error, S3Result, s3_error};
use storage_core::percent;

/// How to answer a form. It is built before the upload, so that an invalid redirect stores nothing.
pub struct FormResponse {
    bucket: String,
    key: String,
    /// The URL of the new object.
    location: String,
    redirect: Option<String>,
    status: StatusCode,
}

impl FormResponse {
    /// Prepares the response that the form's fields ask for.
    ///
    /// # Errors
    /// 400 if the redirect is not an absolute URL.
    pub fn new(fields: &FormFields, bucket: &str, key: &str, location: String) -> S3Result<FormResponse> {
        let redirect = fields.expanded("success_action_redirect").or_else(|| fields.expanded("redirect"));
        let redirect = redirect.filter(|url| !url.is_empty()).map(|url| as_url(&url)).transpose()?;
        let status = match fields.get("success_action_status") {
            _ if redirect.is_some() => StatusCode::SEE_OTHER,
            Some("200") => StatusCode::OK,
            Some("201") => StatusCode::CREATED,
            _ => StatusCode::NO_CONTENT,
        };
        Ok(FormResponse { bucket: bucket.to_owned(), key: key.to_owned(), location, redirect, status })
    }

    /// Turns the response of PutObject into that of the form. Errors are passed on unchanged.
    pub fn after(self, mut stored: HttpResponse) -> S3Result<HttpResponse> {
        if !stored.status().is_success() {
            return Ok(stored);
        }
        let etag = stored.headers().get(ETAG).and_then(|etag| etag.to_str().ok()).unwrap_or_default();
        let etag = etag.trim_matches('"').to_owned();
        let location = match &self.redirect {
            Some(url) => {
                let (url, fragment) = url.split_at(url.find('#').unwrap_or(url.len()));
                let separator = if url.contains('?') { '&' } else { '?' };
                let key = percent::encode_component(&self.key);
                format!("{url}{separator}bucket={}&key={key}&etag={etag}{fragment}", self.bucket)
            }
            None => self.location.clone(),
        };
        stored
            .headers_mut()
            .insert(LOCATION, HeaderValue::try_from(location.into_bytes()).map_err(S3Error::internal_error)?);
        if self.status == StatusCode::CREATED {
            let created = PostResponse { location: &self.location, bucket: &self.bucket, key: &self.key, etag: &etag };
            *stored.body_mut() = Body::from(to_xml(&created)?);
            stored.headers_mut().insert(CONTENT_TYPE, HeaderValue::from_static("application/xml"));
        }
        *stored.status_mut() = self.status;
        Ok(stored)
    }
}

/// Percent-encodes the spaces and non-ASCII characters of a redirect URL.
fn as_url(text: &str) -> S3Result<String> {
    let url = percent::encode_url(text);
    let is_absolute =
        url.split(['?', '#']).next().and_then(|url| url.parse::<Uri>().ok()).is_some_and(|url| url.scheme().is_some());
    if !is_absolute || text.contains(char::is_control) {
        return Err(s3_error!(InvalidArgument, "The field success_action_redirect must be an absolute URL."));
    }
    Ok(url)
}
