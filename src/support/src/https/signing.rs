//! Signs requests with Signature Version 4, for every client that does not use the AWS SDK.
use aws_credential_types::Credentials;
use aws_sigv4::http_request::{
    PayloadChecksumKind, PercentEncodingMode, SignableBody, SignableRequest, SignatureLocation, SigningInstructions,
    SigningSettings, UriPathNormalizationMode, sign,
};
use hyper::Request;
use hyper::header::HeaderName;
use serde::{Deserialize, Serialize};
use std::time::{Duration, UNIX_EPOCH};
use storage_core::clock::{Clock, SystemClock};
use storage_core::percent::encode_component;

/// The region for signatures, which every store accepts in addition to its own.
pub const REGION: &str = "us-east-1";

/// Permanent or temporary credentials.
#[derive(Clone, Serialize, Deserialize)]
pub struct Keys {
    pub access_key: String,
    pub secret_key: String,
    pub session_token: Option<String>,
}

impl Keys {
    /// Adds the signature headers to a request with an absolute URL. Without `body`, the body is not signed.
    ///
    /// # Errors
    /// The URL, a header or the access key contains invalid characters.
    pub fn sign<B>(&self, request: &mut Request<B>, body: Option<&[u8]>) -> anyhow::Result<()> {
        let headers = request.headers().iter().map(|(name, value)| Ok((name.as_str(), value.to_str()?)));
        let headers = headers.collect::<anyhow::Result<Vec<_>>>()?;
        let body = body.map_or(SignableBody::UnsignedPayload, SignableBody::Bytes);
        let signable =
            SignableRequest::new(request.method().as_str(), request.uri().to_string(), headers.into_iter(), body)?;
        for (name, value) in self.signature(signable, SigningSettings::default())?.headers() {
            request.headers_mut().insert(HeaderName::try_from(name)?, value.as_bytes().try_into()?);
        }
        Ok(())
    }

    /// Returns `url` with a signature that allows GET requests for `lifetime`.
    ///
    /// # Errors
    /// The URL is invalid.
    pub fn presign(&self, url: &str, lifetime: Duration) -> anyhow::Result<String> {
        let mut settings = SigningSettings::default();
        settings.signature_location = SignatureLocation::QueryParams;
        settings.expires_in = Some(lifetime);
        let signable = SignableRequest::new("GET", url, std::iter::empty(), SignableBody::UnsignedPayload)?;
        let signature = self.signature(signable, settings)?;
        let pairs = signature.params().iter().map(|(name, value)| format!("{name}={}", encode_component(value)));
        let separator = if url.contains('?') { '&' } else { '?' };
        Ok(format!("{url}{separator}{}", pairs.collect::<Vec<_>>().join("&")))
    }

    fn signature(
        &self,
        request: SignableRequest<'_>,
        settings: SigningSettings,
    ) -> anyhow::Result<SigningInstructions> {
        // The library panics on a key or token that is not a header value.
        let mut sent = self.access_key.bytes().chain(self.session_token.iter().flat_map(|token| token.bytes()));
        anyhow::ensure!(
            sent.all(|byte| byte.is_ascii_graphic()),
            "the access key or session token has invalid characters"
        );
        let credentials =
            Credentials::new(&self.access_key, &self.secret_key, self.session_token.clone(), None, "isthmus");
        signature(request, settings, credentials, REGION, "s3")
    }
}

/// Signs a request as of now. Its path is taken as it is, as S3 requires.
///
/// # Errors
/// The URL or a header is invalid.
pub fn signature(
    request: SignableRequest<'_>,
    mut settings: SigningSettings,
    credentials: Credentials,
    region: &str,
    service: &str,
) -> anyhow::Result<SigningInstructions> {
    if settings.signature_location == SignatureLocation::Headers {
        settings.payload_checksum_kind = PayloadChecksumKind::XAmzSha256;
    }
    settings.percent_encoding_mode = PercentEncodingMode::Single;
    settings.uri_path_normalization_mode = UriPathNormalizationMode::Disabled;
    let identity = credentials.into();
    let now = UNIX_EPOCH + Duration::from_millis(SystemClock.now_millis());
    let params = aws_sigv4::sign::v4::SigningParams::builder().identity(&identity).settings(settings);
    let params = params.region(region).name(service).time(now).build()?.into();
    Ok(sign(request, &params)?.into_parts().0)
}
