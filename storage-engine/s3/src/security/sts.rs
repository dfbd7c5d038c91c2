//! The AWS Security Token Service (STS), served at the S3 endpoint as in MinIO.
//!
//! AssumeRole issues temporary credentials to the signing user, and AssumeRoleWithWebIdentity to the subject of a token.
//! There are no roles: RoleArn is ignored, because clients must send it. So are ExternalId and session tags, as in MinIO: they
//! only supply condition keys that no policy here can test. Other parameters without effect are refused.
//!
//! Source: AWS Security Token Service API Reference, 2011-06-15.
use super::auth::{RequestLabels, SessionToken};
use crate::request::detour::Detour;
use crate::text::{date, has_parameter, query_pairs};
use hyper::header::{CONTENT_TYPE, HeaderValue};
use hyper::http::Extensions;
use hyper::{HeaderMap, Method, StatusCode, Uri};
use quick_xml::escape::partial_escape;
use s3s::route::S3Route;
use s3s::{Body, HttpResponse, S3Request, S3Response, S3Result};
use serde_json::Value;
use std::collections::BTreeMap;
use std::sync::Arc;
use storage_core::access::USER_ARN;
use storage_core::listen::read_limited;
use storage_object::{Error, Objects};
use storage_services::account::{Accounts, AssumeError, SessionKeys, TokenError};

/// The maximum size of an STS request body, which can hold a web identity token and a policy.
const CALL_BYTES_MAX: usize = 32 << 10;
/// Most parameters of a call, so that their parsed form fits the connection's allowance. AWS's 50 session tags need 150.
const FIELDS_MAX: usize = 256;
/// The maximum size of a session policy, which is embedded in the session token.
const POLICY_BYTES_MAX: usize = 2048;
/// The allowed durations of a session, in seconds.
const SECONDS: std::ops::RangeInclusive<u64> = 900..=86_400;
const SECONDS_DEFAULT: u64 = 3_600;
/// The STS parameters whose values are lists.
const LISTS: [&str; 2] = ["Tags", "TransitiveTagKeys"];

/// Whether a request is an STS call. S3 has no POST to the root path, so the two cannot be confused.
pub fn is_call(method: &Method, uri: &Uri, headers: &HeaderMap) -> bool {
    let kind = headers.get(CONTENT_TYPE).and_then(|kind| kind.to_str().ok()).unwrap_or_default();
    method == Method::POST
        && uri.path() == "/"
        && (kind.starts_with("application/x-www-form-urlencoded") || has_parameter(uri, "Action"))
}

/// The `s3s` route that handles STS calls. It passes all other requests to `detour`.
pub struct StsRoute {
    pub accounts: Arc<Accounts>,
    pub objects: Objects,
    pub detour: Detour,
}

/// The credentials that a request was signed with.
struct Keys {
    access_key: String,
    token: Option<SessionToken>,
}

/// The failure of an STS call: the HTTP status, the error code and the message.
struct Refusal(StatusCode, &'static str, String);

fn refusal(code: &'static str, why: impl Into<String>) -> Refusal {
    Refusal(StatusCode::BAD_REQUEST, code, why.into())
}

#[async_trait::async_trait]
impl S3Route for StsRoute {
    fn is_match(&self, method: &Method, uri: &Uri, headers: &HeaderMap, extensions: &mut Extensions) -> bool {
        is_call(method, uri, headers) || self.detour.is_match(method, uri, headers, extensions)
    }

    /// Each call checks its sender itself.
    async fn check_access(&self, _: &mut S3Request<Body>) -> S3Result<()> {
        Ok(())
    }

    async fn call(&self, request: S3Request<Body>) -> S3Result<S3Response<Body>> {
        if !is_call(&request.method, &request.uri, &request.headers) {
            return self.detour.call(request).await;
        }
        let (status, document) = match self.answer(request).await {
            Ok(document) => (StatusCode::OK, document),
            Err(Refusal(status, code, why)) => (status, error_document(code, &why)),
        };
        let mut response = S3Response::new(Body::from(document));
        response.status = Some(status);
        response.headers.insert(CONTENT_TYPE, HeaderValue::from_static("text/xml"));
        Ok(response)
    }
}

impl StsRoute {
    async fn answer(&self, request: S3Request<Body>) -> Result<String, Refusal> {
        let labels = &request.extensions.get::<RequestLabels>().cloned().unwrap_or_default();
        let token = request.extensions.get::<SessionToken>().cloned();
        let keys = request.credentials.as_ref().map(|signer| Keys { access_key: signer.access_key.clone(), token });
        let fields = Fields::read(request).await?;
        let action = fields.get("Action").unwrap_or_default();
        let known = ["AssumeRole", "AssumeRoleWithWebIdentity", "GetCallerIdentity"];
        let Some(action) = known.into_iter().find(|known| *known == action) else {
            let message = format!("Unsupported action {action:?}; use one of: {}", known.join(", "));
            return Err(refusal("InvalidAction", message));
        };
        if fields.get("Version") != Some("2011-06-15") {
            return Err(refusal("InvalidParameterValue", "The STS Version parameter must be 2011-06-15."));
        }
        let unsigned = || {
            Refusal(StatusCode::FORBIDDEN, "MissingAuthenticationToken", "AssumeRole requires a signed request.".into())
        };
        let result = match action {
            "AssumeRoleWithWebIdentity" => self.with_web_identity(&fields, labels).await?,
            "AssumeRole" => self.assume(&fields, &keys.ok_or_else(unsigned)?, labels).await?,
            _ => self.get_caller_identity(&fields, &keys.ok_or_else(unsigned)?, labels)?,
        };
        Ok(format!(
            "<?xml version=\"1.0\" encoding=\"UTF-8\"?>\n<{action}Response xmlns=\"https://sts.amazonaws.com/doc/2011-06-15/\">\
             <{action}Result>{result}</{action}Result></{action}Response>"
        ))
    }

    /// Returns the name of the user who signed an STS call, and records it for the audit log.
    fn signer(&self, signed: &Keys, labels: &RequestLabels) -> Result<String, Refusal> {
        let token = signed.token.as_ref().map(|token| token.0.as_str());
        let signer = self.accounts.now().signer(&signed.access_key, token, self.objects.now_millis());
        let denied = |_| {
            let message = "The credentials are invalid, expired or revoked.".into();
            Refusal(StatusCode::FORBIDDEN, "InvalidClientTokenId", message)
        };
        let name = signer.map_err(denied)?.name.clone();
        let _ = labels.user.set(name.clone());
        Ok(name)
    }

    fn get_caller_identity(&self, fields: &Fields, signed: &Keys, labels: &RequestLabels) -> Result<String, Refusal> {
        let _ = labels.name.set("GetCallerIdentity".into());
        fields.refuse_unknown(&[])?;
        let name = escape_xml(&self.signer(signed, labels)?);
        Ok(format!("<Arn>{USER_ARN}{name}</Arn><UserId>{name}</UserId><Account></Account>"))
    }

    async fn assume(&self, fields: &Fields, signed: &Keys, labels: &RequestLabels) -> Result<String, Refusal> {
        let _ = labels.name.set("AssumeRole".into());
        fields.refuse_unknown(&[
            "RoleArn",
            "RoleSessionName",
            "DurationSeconds",
            "Policy",
            "ExternalId",
            "Tags",
            "TransitiveTagKeys",
        ])?;
        let name = self.signer(signed, labels)?;
        let keys =
            self.accounts.begin_session(&signed.access_key, fields.seconds()?, fields.policy()?).await.map_err(from)?;
        Ok(credentials(&keys) + &assumed_role_xml(&name, fields))
    }

    async fn with_web_identity(&self, fields: &Fields, labels: &RequestLabels) -> Result<String, Refusal> {
        let _ = labels.name.set("AssumeRoleWithWebIdentity".into());
        fields.refuse_unknown(&["RoleArn", "RoleSessionName", "DurationSeconds", "Policy", "WebIdentityToken"])?;
        let token = fields.get("WebIdentityToken").unwrap_or_default();
        let begun = self.accounts.begin_web_session(token, fields.seconds()?, fields.policy()?).await;
        let (keys, issuer, subject) = begun.map_err(from)?;
        let name = format!("{}:{}", issuer.name, subject.name);
        let _ = labels.user.set(name.clone());
        let (said, audience, provider) =
            (escape_xml(&subject.name), escape_xml(&subject.audience), escape_xml(&issuer.issuer));
        Ok(format!(
            "{}{}<SubjectFromWebIdentityToken>{said}</SubjectFromWebIdentityToken><Audience>{audience}</Audience>\
             <Provider>{provider}</Provider>",
            credentials(&keys),
            assumed_role_xml(&name, fields)
        ))
    }
}

/// The parameters of an STS call, from its query string and its body.
struct Fields(BTreeMap<String, String>);

impl Fields {
    async fn read(request: S3Request<Body>) -> Result<Fields, Refusal> {
        let body = read_limited(request.input, CALL_BYTES_MAX).await;
        let body =
            body.map_err(|_| refusal("ValidationError", "The request body is incomplete or larger than 32 KiB."))?;
        let query = request.uri.query().unwrap_or_default();
        if body.iter().chain(query.as_bytes()).filter(|byte| **byte == b'&').count() >= FIELDS_MAX {
            return Err(refusal("ValidationError", format!("The request has more than {FIELDS_MAX} parameters.")));
        }
        let body = std::str::from_utf8(&body).ok().and_then(query_pairs);
        let query = query_pairs(query);
        let (query, body) = query
            .zip(body)
            .ok_or_else(|| refusal("ValidationError", "The request parameters are not valid URL-encoded UTF-8."))?;
        let all = query.into_iter().chain(body).filter(|(name, _)| !name.to_ascii_lowercase().starts_with("x-amz-"));
        Ok(Fields(all.collect()))
    }

    fn get(&self, name: &str) -> Option<&str> {
        self.0.get(name).map(String::as_str)
    }

    /// Refuses any parameter that is not in `known`, because it would have no effect.
    fn refuse_unknown(&self, known: &[&str]) -> Result<(), Refusal> {
        let is_other = |name: &&String| {
            // The items of a list have names such as `Tags.member.1.Key`.
            let name = name.split(".member.").next().filter(|list| LISTS.contains(list)).unwrap_or(name.as_str());
            !known.contains(&name) && !matches!(name, "Action" | "Version")
        };
        match self.0.keys().find(is_other) {
            Some(name) => Err(refusal("InvalidParameterValue", format!("{name} is not supported by this store."))),
            None => Ok(()),
        }
    }

    fn seconds(&self) -> Result<u64, Refusal> {
        let Some(text) = self.get("DurationSeconds") else { return Ok(SECONDS_DEFAULT) };
        text.parse().ok().filter(|seconds| SECONDS.contains(seconds)).ok_or_else(|| {
            let (least, most) = (SECONDS.start(), SECONDS.end());
            refusal("ValidationError", format!("DurationSeconds must be between {least} and {most}."))
        })
    }

    fn policy(&self) -> Result<Option<Value>, Refusal> {
        let Some(text) = self.get("Policy").filter(|text| !text.is_empty()) else { return Ok(None) };
        if text.len() > POLICY_BYTES_MAX {
            let why = format!("A session policy must not exceed {POLICY_BYTES_MAX} bytes.");
            return Err(refusal("PackedPolicyTooLarge", why));
        }
        let policy = storage_core::json::parse(text);
        policy.map(Some).map_err(|error| {
            refusal("MalformedPolicyDocument", format!("The session policy is not valid JSON: {error}"))
        })
    }
}

fn from(error: AssumeError) -> Refusal {
    let why = error.to_string();
    match error {
        AssumeError::Policy(_) => refusal("MalformedPolicyDocument", why),
        AssumeError::Token(TokenError::Invalid(_)) => refusal("InvalidIdentityToken", why),
        AssumeError::Token(TokenError::Expired) => refusal("ExpiredTokenException", why),
        AssumeError::Token(TokenError::Away(_)) => refusal("IDPCommunicationError", why),
        AssumeError::Denied(_) => Refusal(StatusCode::FORBIDDEN, "AccessDenied", why),
        AssumeError::Store(Error::Invalid(_)) => refusal("ValidationError", why),
        AssumeError::Store(_) => Refusal(StatusCode::SERVICE_UNAVAILABLE, "ServiceUnavailable", why),
    }
}

fn credentials(keys: &SessionKeys) -> String {
    let SessionKeys { access_key, secret_key, token, ends_millis } = keys;
    // Clients want whole seconds.
    let ends = date(ends_millis / 1000 * 1000);
    format!(
        "<Credentials><AccessKeyId>{access_key}</AccessKeyId><SecretAccessKey>{}</SecretAccessKey>\
         <SessionToken>{token}</SessionToken><Expiration>{ends}</Expiration></Credentials>",
        secret_key.0
    )
}

fn assumed_role_xml(name: &str, fields: &Fields) -> String {
    let (name, session) = (escape_xml(name), escape_xml(fields.get("RoleSessionName").unwrap_or_default()));
    format!(
        "<AssumedRoleUser><Arn>{USER_ARN}{name}</Arn><AssumedRoleId>{name}:{session}</AssumedRoleId></AssumedRoleUser>"
    )
}

fn error_document(code: &str, why: &str) -> String {
    format!(
        "<?xml version=\"1.0\" encoding=\"UTF-8\"?>\n<ErrorResponse xmlns=\"https://sts.amazonaws.com/doc/2011-06-15/\">\
         <Error><Type>Sender</Type><Code>{code}</Code><Message>{}</Message></Error></ErrorResponse>",
        escape_xml(why)
    )
}

/// Escapes text for XML, which cannot represent most control characters.
fn escape_xml(plain: &str) -> String {
    partial_escape(plain.replace(|c| c < ' ', "\u{fffd}")).into_owned()
}

/// Converts an S3 error response to the STS error format. Used for errors that occur before the STS call is parsed,
/// such as an invalid signature.
pub fn as_answer(mut response: HttpResponse) -> HttpResponse {
    let document = response.body().bytes().and_then(|bytes| String::from_utf8(bytes.to_vec()).ok()).unwrap_or_default();
    if let Some((before, error)) = document.split_once("<Error>").filter(|_| !document.contains("<ErrorResponse")) {
        *response.body_mut() = Body::from(format!("{before}<ErrorResponse><Error>{error}</ErrorResponse>"));
    }
    response
}
