//! ListenBucketNotification, MinIO's extension behind `mc watch`: a GET of a bucket or of the whole store with `events` in
//! the query. The response streams events until the client disconnects or loses `s3:ListBucket`.
//!
//! `s3s` rejects that parameter, so it is renamed. `s3s` then routes the request as a listing, and the response body is
//! replaced with the event stream.
use crate::handler::S3Handler;
use crate::security::access::ongoing::{self, RequestContext};
use crate::text::{has_parameter, query_pairs};
use bytes::Bytes;
use futures::stream::{BoxStream, StreamExt};
use http_body_util::StreamBody;
use hyper::body::Frame;
use hyper::header::{CONTENT_LENGTH, CONTENT_TYPE, HeaderValue, USER_AGENT};
use hyper::{Method, Uri};
use parking_lot::Mutex;
use s3s::{Body, HttpResponse, S3Request, S3Response, S3Result, s3_error};
use std::io;
use std::sync::Arc;
use std::time::Duration;
use storage_core::access::User;
use storage_model::version::Version;
use storage_object::Error;
use storage_services::account::Credentials;
use storage_services::event::{Audience, SendRule, Wanted};

/// The event stream for a listening client. It travels in the response's extensions until `gate.rs` makes it the body.
#[derive(Clone)]
pub struct Heard(Arc<Mutex<Option<BoxStream<'static, Bytes>>>>);

const EVENTS: &str = "events";
/// The name that the `events` parameter has while the request passes through `s3s`.
const HEARD: &str = "isthmus-events";

/// Whether a request is ListenBucketNotification, for one bucket or for the whole store.
pub fn is_call(method: &Method, uri: &Uri) -> bool {
    method == Method::GET && !uri.path().trim_matches('/').contains('/') && has_parameter(uri, EVENTS)
}

/// Rewrites the URI of a listen request so that `s3s` routes it as a listing.
pub fn as_list(uri: &Uri) -> Uri {
    let renamed = |pair: &str| match pair.split_once('=').unwrap_or((pair, "")) {
        (EVENTS, value) => format!("{HEARD}={value}"),
        _ => pair.to_owned(),
    };
    let query: Vec<String> = uri.query().unwrap_or_default().split('&').map(renamed).collect();
    format!("{}?{}", uri.path(), query.join("&")).parse().unwrap_or_else(|_| uri.clone())
}

/// Whether a listing request is a rewritten listen request, which must be answered with an event stream.
pub fn is_asked(uri: &Uri) -> bool {
    has_parameter(uri, HEARD)
}

/// Starts to listen to a bucket, or to the whole store. The response carries the events in its extensions.
///
/// # Errors
/// 400 for an invalid query; 403 if the sender may not list every key below the requested prefix of `bucket`.
pub async fn begin<I, O: Default>(
    handler: &S3Handler,
    request: &S3Request<I>,
    bucket: Option<&str>,
) -> S3Result<S3Response<O>> {
    let wanted = parse_wanted_events(&request.uri)?;
    if !handler.events.can_send(&wanted.rule) {
        // After NotImplemented, `mc` would claim that the store cannot be watched at all.
        return Err(s3_error!(InvalidArgument, "This store never sends the events {}.", wanted.rule.events.join(", ")));
    }
    let (credentials, context) = ongoing::capture(handler, request)?;
    let user_agent = request.headers.get(USER_AGENT).and_then(|value| value.to_str().ok()).unwrap_or_default();
    let client = Arc::new(Client { handler: handler.clone(), credentials, context, is_mc: is_mc(user_agent) });
    let mut buckets = None;
    if let Some(name) = bucket {
        if !client.may_receive(name).await.map_err(|e| handler.unread(e))? {
            return Err(s3_error!(AccessDenied, "Listening requires s3:ListBucket without a delimiter or max-keys."));
        }
        buckets = Some(vec![handler.objects.buckets.bucket_to_read(name).await.map_err(|e| handler.unread(e))?]);
    }
    let events = handler.events.listen(client, &handler.objects, buckets, &handler.region, wanted).await;
    let events = events.map_err(|e| handler.unread(e))?;
    let mut response = S3Response::new(O::default());
    response.extensions.insert(Heard(Arc::new(Mutex::new(Some(events)))));
    Ok(response)
}

/// An S3 client that is listening for bucket events.
struct Client {
    handler: S3Handler,
    /// The client's credentials, or `None` if it is anonymous.
    credentials: Option<Credentials>,
    context: RequestContext,
    is_mc: bool,
}

impl Client {
    /// The client's user at this moment: `Some(None)` if it is anonymous, `None` if its credentials are no longer valid.
    fn user(&self) -> Option<Option<Arc<User>>> {
        let Some(credentials) = &self.credentials else { return Some(None) };
        self.handler.accounts.now().holder(credentials, self.handler.objects.now_millis()).map(Some)
    }
}

#[async_trait::async_trait]
impl Audience for Client {
    fn is_authenticated(&self) -> bool {
        self.user().is_some()
    }

    async fn may_receive(&self, bucket: &str) -> Result<bool, Error> {
        let Some(user) = self.user() else { return Ok(false) };
        self.context.allows(&self.handler, user.as_deref(), "s3:ListBucket", (bucket, None)).await
    }

    async fn may_read(&self, bucket: &str, version: &Version) -> bool {
        let Some(user) = self.user() else { return false };
        self.context.may_read(&self.handler, user.as_deref(), bucket, version).await
    }

    /// `mc` URL-decodes exactly those keys that contain `%2F`, and would copy or delete `a/b` in place of `a%2Fb`. It gets
    /// such a key encoded, with a leading `%2F` that triggers the decoding and vanishes when `mc` joins the path.
    fn key(&self, key: &str) -> String {
        if self.is_mc && key.contains("%2F") {
            format!("%2F{}", key.replace('%', "%25").replace('+', "%2B"))
        } else {
            key.to_owned()
        }
    }
}

/// Whether a User-Agent is that of MinIO's command-line client, which some distributions install under another name.
fn is_mc(user_agent: &str) -> bool {
    let mut products = user_agent.split(' ').filter_map(|product| product.split_once('/'));
    products.any(|(name, _)| matches!(name, "mc" | "mc.exe" | "mcli" | "minio-client"))
}

fn parse_wanted_events(uri: &Uri) -> S3Result<Wanted> {
    let query = query_pairs(uri.query().unwrap_or_default());
    let query = query.ok_or_else(|| s3_error!(InvalidURI, "The query string is not valid."))?;
    let mut wanted = Wanted { rule: SendRule::default(), ping: None };
    for (name, value) in query {
        match name.as_str() {
            // Clients ask for all of MinIO's event types, so those that this store never sends are accepted too.
            HEARD if value.starts_with("s3:") => wanted.rule.events.push(value),
            HEARD => {
                // MinIO's clients look for this sentence.
                let why = "A specified event is not supported for notifications.";
                return Err(s3_error!(InvalidArgument, "{why} Use a name such as s3:ObjectCreated:*, not {value:?}."));
            }
            "prefix" => wanted.rule.prefix = value,
            "suffix" => wanted.rule.suffix = value,
            "ping" => {
                let seconds = value.parse().ok().filter(|seconds| (1..=3_600).contains(seconds));
                let seconds = seconds
                    .ok_or_else(|| s3_error!(InvalidArgument, "ping must be a number of seconds from 1 to 3600."))?;
                wanted.ping = Some(Duration::from_secs(seconds));
            }
            _ => {}
        }
    }
    Ok(wanted)
}

/// Replaces the response body with the event stream, if the response carries one.
pub fn tell(response: &mut HttpResponse) {
    let Some(Heard(heard)) = response.extensions_mut().remove::<Heard>() else { return };
    let Some(heard) = heard.lock().take() else { return };
    let frames = heard.map(|line| Ok::<_, io::Error>(Frame::data(line)));
    *response.body_mut() = Body::http_body_unsync(StreamBody::new(frames));
    response.headers_mut().remove(CONTENT_LENGTH);
    response.headers_mut().insert(CONTENT_TYPE, HeaderValue::from_static("text/event-stream"));
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_client_says_what_it_wants_to_hear() {
        let read = |query: &str| parse_wanted_events(&as_list(&format!("/logs?{query}").parse().unwrap()));
        let all =
            read("events=s3%3AObjectCreated%3A*&events=s3:ObjectAccessed:*&prefix=in%2F&suffix=.csv&ping=5").unwrap();
        assert_eq!(all.rule.events, ["s3:ObjectCreated:*", "s3:ObjectAccessed:*"]);
        assert_eq!((all.rule.prefix.as_str(), all.rule.suffix.as_str()), ("in/", ".csv"));
        assert_eq!(all.ping, Some(Duration::from_secs(5)));
        for wrong in
            ["events=put", "events=s3:ObjectCreated:*&ping=0", "events=s3:ObjectCreated:*&ping=soon", "events=%zz"]
        {
            assert!(read(wrong).is_err(), "{wrong}");
        }
    }
}
