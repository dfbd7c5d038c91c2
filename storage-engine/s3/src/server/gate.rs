//! The entry point for each S3 request. It runs the checks that precede `s3s`, throttles failed logins, corrects responses where `s3s`
//! differs from S3, and records metrics and the audit log.
use super::budget::Account;
use super::host::Domains;
use super::listener::LocalConnector;
use super::pace::{PACE_LIMIT, paced_body};
use super::proxy::TrustedProxies;
use super::rates::RateLimiter;
use super::{codec, drill_client, preflight, standby};
use crate::admin::history::Answered;
use crate::admin::{self, AdminGate, RESERVED_PREFIX};
use crate::bucket::provision::Provisioner;
use crate::bucket::{listen, request_metrics};
use crate::error::NoMemory;
use crate::handler::KEY_BYTES_MAX;
use crate::minio::compatibility;
use crate::minio::endpoints::{MINIO_PREFIX, MinioEndpoints};
use crate::object::html_form::{FormHandler, is_form};
use crate::object::list::ListRows;
use crate::request::document::Document;
use crate::request::dropped;
use crate::request::withheld::withhold;
use crate::security::access::{Connection, is_write};
use crate::security::audit::watch::RequestHead;
use crate::security::audit::{AuditLog, AuditedRequest, PendingLine};
use crate::security::auth::{self, RequestLabels};
use crate::security::failures::{Failures, PENALTY};
use crate::security::sts;
use crate::serving::{self, Probe};
use crate::text::bucket_of;
use crate::{error, forward, text};
use futures::FutureExt;
use hyper::body::{Body as _, Incoming};
use hyper::header::HeaderValue;
use hyper::http::request::Parts;
use hyper::{Method, Request, StatusCode};
use s3s::service::S3Service;
use s3s::{Body, HttpError, HttpResponse, S3Error, S3ErrorCode, S3Result, s3_error};
use std::path::PathBuf;
use std::sync::Arc;
use std::sync::atomic::Ordering;
use std::time::Duration;
use storage_core::metrics::Metrics;
use storage_core::percent;
use storage_drive::entropy;
use storage_object::audit::deletes::DeleteAuthor;
use storage_object::bucket::name;
use storage_object::{Completeness, Objects};
use tokio::time::{Instant, sleep};

/// The S3 API as a service that answers HTTP requests.
#[derive(Clone)]
pub struct RequestGate {
    pub(crate) codec: S3Service,
    pub admin: Arc<AdminGate>,
    /// The connections of clients in this process, which the listener serves.
    pub local: LocalConnector,
    pub(crate) forms: Arc<FormHandler>,
    pub(crate) minio: Arc<MinioEndpoints>,
    /// The origins that may use buckets without a CORS configuration.
    pub(crate) cors_origins: Arc<[String]>,
    pub(crate) proxies: TrustedProxies,
    /// The service that describes and creates buckets for the replicator. It shares its cache of bucket policies with the S3
    /// operations.
    pub provisioner: Arc<Provisioner>,
    pub(crate) region: Arc<str>,
    pub(crate) domains: Domains,
    pub(crate) failures: Arc<Failures>,
    pub rates: Arc<RateLimiter>,
    /// The directories of this machine's drives, in which slow uploads are spooled.
    pub(crate) drive_paths: Arc<[PathBuf]>,
    pub(crate) audit: Option<Arc<AuditLog>>,
    pub(crate) metrics: Arc<Metrics>,
    /// The object layer. It is used here only to read CORS configurations, and to check whether a failover drill has blocked
    /// a bucket or writes are paused.
    pub(crate) objects: Objects,
}

impl RequestGate {
    /// Answers one request.
    ///
    /// # Errors
    /// Only when no answer can be written; the connection must be closed.
    pub async fn answer(&self, request: Request<Incoming>, from: Connection) -> Result<HttpResponse, HttpError> {
        let start = Instant::now();
        let operation = RequestLabels::default();
        let (mut parts, body) = request.into_parts();
        parts.extensions.insert(operation.clone());
        let client = self.proxies.client_of(from, &parts.headers);
        let from = client.as_ref().map_or(from, |client| *client);
        parts.extensions.insert(from);
        auth::note_session_token(&mut parts);
        auth::sort_signed_headers(&mut parts.headers);
        auth::decode_old_signature(&mut parts.uri);
        dropped::put_back(&mut parts, !body.is_end_stream());
        let is_sts = sts::is_call(&parts.method, &parts.uri, &parts.headers);
        let access_key = auth::access_key(&parts).to_owned();
        let path = self.domains.path(&parts).into_owned();
        let (body, end) = paced_body(body, PACE_LIMIT);
        if parts.method == Method::OPTIONS {
            // Browsers send it without a signature, before the signed request.
            let line = self.pending_line(None, (&parts, &path, from), &operation, start, true);
            let response = Box::pin(self.preflight(&parts, &path)).await?;
            let response = self.finish_response(("Preflight", None), response, end.was_seen(), start);
            if let Some(mut line) = line {
                _ = operation.name.set("Preflight".into());
                line.write(&response, "");
            }
            return Ok(response);
        }
        if parts.uri.path().starts_with(MINIO_PREFIX)
            && client.is_ok()
            && let Some(response) = Box::pin(self.minio.answer(&parts, &bucket_of(&path), from, &self.failures)).await
        {
            return Ok(response);
        }
        let is_admin = path.starts_with(RESERVED_PREFIX)
            || admin::is_replication_metrics(&parts.method, &parts.uri, &path)
            || parts.uri.path().starts_with(MINIO_PREFIX)
                && Box::pin(self.minio.is_admin(&parts, &bucket_of(&path))).await;
        if is_admin && let Some(probe) = Probe::of(&parts.method, &parts.uri, &parts.headers) {
            return Ok(Box::pin(probe.answer(&self.objects)).await);
        }
        // An admin request has no bucket or key.
        let path = if is_admin { "/".to_owned() } else { path };
        let traffic = request_metrics::Traffic::of(&parts);
        let writing = is_write(&parts.method).then(|| {
            Account::begin_write();
            self.objects.fences().enter(&bucket_of(&path), !is_admin)
        });
        let is_guarded = matches!(writing, Some((_, true)));
        let mut audited = self.pending_line(self.audit.as_deref(), (&parts, &path, from), &operation, start, !is_admin);
        let for_pages = preflight::of_answer(&self.objects, &self.cors_origins, &parts, &path).await;
        let admitted = match client {
            Ok(_) if is_admin => match admin::check_mechanism(&parts.headers) {
                Ok(()) => self.admit_signature(&parts).await,
                refused => refused,
            },
            Ok(_) => self.admit(&mut parts, &path).await,
            Err(error) => Err(error),
        };
        let body = if body.is_end_stream() { Body::empty() } else { Body::http_body_unsync(body) };
        let mut response = match admitted {
            Ok(()) if is_admin => Box::pin(self.answer_admin(parts, body, &operation)).await?,
            Ok(()) if is_form(&parts.method, &parts.headers) => {
                let intent = standby::Intent::of(&parts, &path);
                let upload = Box::pin(async { self.forms.upload(parts, &path, body).await.or_else(refused) });
                Box::pin(standby::guarded(&self.objects, &bucket_of(&path), intent, &operation, upload)).await?
            }
            Ok(()) => {
                if let Some(document) = Document::of(&parts, &path, !body.is_end_stream()) {
                    parts.extensions.insert(document);
                }
                let body = withhold(&mut parts, &path, body);
                if is_guarded {
                    let intent = standby::Intent::of(&parts, &path);
                    let call = Box::pin(codec::call(&self.codec, Request::from_parts(parts, body)));
                    Box::pin(standby::guarded(&self.objects, &bucket_of(&path), intent, &operation, call)).await?
                } else {
                    codec::call(&self.codec, Request::from_parts(parts, body)).await?
                }
            }
            Err(error) => refused(error)?,
        };
        let access_key = operation.form_access_key.get().unwrap_or(&access_key);
        if response.status() == StatusCode::NOT_FOUND
            && !is_admin
            && let Some(error) = self.instead_of_absence(&response, &path, &operation)
        {
            response = refused(error)?;
        }
        let name = operation.name.get().map_or("none", String::as_str);
        if operation.name.get().is_none()
            && let Some(reason) = login_failure(&response)
        {
            let wait = self.failures.wait(from.client, access_key, start).filter(|_| reason == "signature");
            // The failure is counted before the delay, during which the client may disconnect.
            if reason == "signature" {
                self.failures.failed(from.client, access_key, start);
            }
            match wait {
                // Only wrong signatures are delayed: the holder of the secret may come from the same address.
                Some(wait) => {
                    self.metrics.login_failed("too_often");
                    sleep(PENALTY).await;
                    response = refused(slow_down(wait))?;
                }
                None => self.metrics.login_failed(reason),
            }
        }
        if is_sts {
            response = sts::as_answer(response);
        }
        response.headers_mut().extend(for_pages);
        let trace_id = operation.trace_id.get().map(String::as_str);
        let mut response = self.finish_response((name, trace_id), response, end.was_seen(), start);
        let admin_error = is_admin.then(|| admin::finish(&mut response));
        let bytes = traffic.count(&self.metrics, &response);
        if !is_admin {
            self.add_to_history(name, bytes, &response);
        }
        if let Some(counted) = operation.counted.get() {
            counted.count(&self.metrics, &response);
        }
        if is_admin && response.status() == StatusCode::OK {
            self.record_command(&operation, access_key, from, start);
        }
        if let Some(line) = &mut audited {
            let document = response.body().bytes().unwrap_or_default();
            let error = if response.status().as_u16() < 400 {
                ""
            } else {
                std::str::from_utf8(&document).map_or("", error_code)
            };
            let error = admin_error.as_deref().unwrap_or(error);
            line.write(&response, error);
        }
        Ok(response)
    }

    /// Begins the line of a request, if it goes to `log` or to a watcher. Only S3 requests are watched.
    fn pending_line<'a>(
        &'a self,
        log: Option<&'a AuditLog>,
        (parts, path, from): (&Parts, &str, Connection),
        labels: &'a RequestLabels,
        start: Instant,
        is_s3: bool,
    ) -> Option<Box<PendingLine<'a>>> {
        let watchers = &*self.provisioner.handler.watchers;
        let is_watched = is_s3 && watchers.is_watched();
        if log.is_none() && !is_watched {
            return None;
        }

        let (accounts, now_millis) = (&self.minio.accounts, self.objects.now_millis());
        let access_key = auth::access_key(parts);
        let request = AuditedRequest::new(from, access_key, path, &parts.uri);
        let request = request.with_console_event(&parts.uri, accounts, now_millis);
        let head = || RequestHead::of(parts, accounts.now().secret(access_key, now_millis).is_some());
        let watched = is_watched.then(|| (watchers, head()));
        Some(Box::new(PendingLine { log, watched, request, labels, objects: &self.objects, start }))
    }

    /// Passes a successful admin request to the delete log, which records those that delete.
    fn record_command(&self, labels: &RequestLabels, access_key: &str, from: Connection, start: Instant) {
        let Some((operation, target)) = labels.name.get().zip(labels.target.get()) else { return };
        let began_millis = self.objects.now_millis().saturating_sub(start.elapsed().as_millis() as u64 + 1);
        self.objects.audit.delete_log().record_command(operation, target, began_millis, || DeleteAuthor::Client {
            user: labels.user.get().cloned(),
            access_key: Some(access_key.into()),
            address: from.client.to_canonical().to_string(),
        });
    }

    fn add_to_history(&self, operation: &str, (received_bytes, sent_bytes): (u64, u64), response: &HttpResponse) {
        let status = response.status().as_u16();
        let document = if status < 400 { None } else { response.body().bytes() };
        let code = document.as_deref().and_then(|bytes| std::str::from_utf8(bytes).ok()).map_or("", error_code);
        self.provisioner.handler.requests.count(&Answered { operation, status, code, received_bytes, sent_bytes });
    }

    /// Returns the error that replaces a 404, because it may be untrue or the client must not know.
    fn instead_of_absence(&self, response: &HttpResponse, path: &str, labels: &RequestLabels) -> Option<S3Error> {
        if labels.hides_absence.load(Ordering::Relaxed) {
            return Some(s3_error!(AccessDenied, "Access Denied"));
        }
        let document = response.body().bytes()?;
        let code = error_code(std::str::from_utf8(&document).ok()?);
        let names_key = path.trim_start_matches('/').split_once('/').is_some_and(|(_, key)| !key.is_empty());
        let is_about_objects = names_key || labels.name.get().is_some_and(|name| serving::depends_on_objects(name));
        serving::doubt_absence(&self.objects, &bucket_of(path), is_about_objects, code)
    }

    async fn answer_admin(&self, parts: Parts, body: Body, labels: &RequestLabels) -> Result<HttpResponse, HttpError> {
        let changes = labels.changes.get_or_init(Default::default).clone();
        let response = changes.collect(codec::call(&self.admin.verifier, admin::request(parts, body))).await;
        // A route takes a body that got no memory for an invalid one, which the client would not send again.
        if Account::current().is_some_and(|account| account.was_refused()) {
            refused(NoMemory.into())
        } else {
            response
        }
    }

    async fn preflight(&self, parts: &Parts, path: &str) -> Result<HttpResponse, HttpError> {
        let answered = match check_bucket_and_key(path) {
            Ok(()) => preflight::answer(&self.objects, &self.cors_origins, parts, path).await,
            Err(error) => Err(error),
        };
        answered.or_else(refused)
    }

    /// Corrects a response, adds its final headers and counts it in the metrics. `was_read` tells whether the
    /// request body was read to its end.
    fn finish_response(
        &self,
        (operation, trace_id): (&str, Option<&str>),
        mut response: HttpResponse,
        was_read: bool,
        start: Instant,
    ) -> HttpResponse {
        correct_response(operation, &self.region, &mut response);
        preflight::add_vary(response.headers_mut());
        if !was_read {
            // The rest of the body would be read as the next request.
            response.headers_mut().insert("connection", HeaderValue::from_static("close"));
        }
        self.metrics.request(operation, response.status().as_u16(), Some(start.elapsed()), trace_id);
        response
    }

    /// Refuses requests that are malformed or that the store cannot accept now. `path` begins with the bucket.
    async fn admit(&self, parts: &mut Parts, path: &str) -> S3Result<()> {
        if let Some(Completeness::Unchecked) = self.objects.completeness.current() {
            return Err(error::try_later(
                "the store started on empty or too few drives, and has not been checked for data loss",
            ));
        }
        self.admit_signature(parts).await?;
        self.domains.check(&self.objects, parts).await?;
        check_bucket_and_key(path)?;
        if is_write(&parts.method)
            && let Some(why) = self.objects.writes_wait()
        {
            return Err(error::try_later(&why));
        }
        if !self.objects.coordinator.site_roles.serves_reads() && !is_write(&parts.method) {
            let bucket = bucket_of(path);
            Box::pin(self.objects.coordinator.site_roles.hold_read(&bucket)).await;
            if Box::pin(self.objects.refuses_reads(&bucket)).await {
                return Err(error::try_later("this site may not show the outcome of a forced failover yet"));
            }
        }
        if compatibility::may_matter(parts, path) {
            Box::pin(compatibility::mark(&self.objects, parts, path)).await?;
        }
        Ok(())
    }

    /// Checks the form of a request's signature. With `minio_compatibility`, it may name any region.
    async fn admit_signature(&self, parts: &Parts) -> S3Result<()> {
        let admit = |region| auth::admit(parts, region, self.objects.now_millis());
        match admit(&self.region) {
            Err(_) if admit(auth::ANY_REGION).is_ok() && compatibility::is_on(&self.objects).await? => Ok(()),
            admitted => admitted,
        }
    }

    /// Makes this gate count failed logins together with `other`, so that a new term does not reset their throttling.
    pub fn sharing_failures_of(self, other: &RequestGate) -> RequestGate {
        RequestGate { failures: other.failures.clone(), ..self }
    }

    /// Makes the drills on `objects` send their requests to the gate's listener.
    pub fn serve_drills_of(&self, objects: &Objects) {
        let listener = self.local.clone();
        _ = objects.s3_client.set(Box::new(move |method, target, body| {
            drill_client::send(listener.clone(), method, target, body).boxed()
        }));
    }
}

pub(super) fn refused(error: S3Error) -> Result<HttpResponse, HttpError> {
    codec::returned(error).to_http_response().map_err(|e| HttpError::from_std_error(Box::new(e)))
}

/// Returns the error for a client with too many failed logins.
fn slow_down(wait: Duration) -> S3Error {
    let seconds = wait.as_secs() + 1;
    let error = s3_error!(SlowDown, "Too many wrong signatures for this access key; try again in {seconds} s.");
    error::with_headers(error, [(error::header("retry-after"), seconds.to_string())])
}

/// Returns the reason for a failed login, one of `LOGIN_FAILURES`. It applies to responses that precede the operation.
fn login_failure(response: &HttpResponse) -> Option<&'static str> {
    if response.status() != StatusCode::FORBIDDEN {
        return None;
    }
    let document = response.body().bytes()?;
    let reasons =
        [("SignatureDoesNotMatch", "signature"), ("RequestTimeTooSkewed", "clock"), ("AccessDenied", "denied")];
    let code = error_code(std::str::from_utf8(&document).ok()?);
    reasons.into_iter().find(|(name, _)| *name == code).map(|(_, reason)| reason)
}

/// Returns the code in an S3 error document, or an empty string if it has none.
fn error_code(document: &str) -> &str {
    document.split_once("<Code>").and_then(|(_, rest)| rest.split_once("</Code>")).map_or("", |(code, _)| code)
}

/// Validates the bucket name and the key. Unlike `s3s`, it says what is wrong with them.
fn check_bucket_and_key(path: &str) -> S3Result<()> {
    let (bucket, key) = path.strip_prefix('/').and_then(|p| p.split_once('/')).unwrap_or((path.trim_matches('/'), ""));
    if !bucket.is_empty() {
        let bucket =
            percent::decode_path(bucket).ok_or_else(|| s3_error!(InvalidURI, "The bucket name is not valid UTF-8."))?;
        name::check(&bucket).map_err(|e| error::from_object(e, false))?;
    }
    // Decoding only makes a key shorter.
    if key.len() > KEY_BYTES_MAX && percent::decode_path(key).is_none_or(|k| k.len() > KEY_BYTES_MAX) {
        return Err(s3_error!(KeyTooLongError, "An object key must not exceed {KEY_BYTES_MAX} bytes of UTF-8."));
    }
    Ok(())
}

/// Corrects responses where s3s differs from S3.
fn correct_response(operation: &str, region: &str, response: &mut HttpResponse) {
    let id = entropy::request_id().as_simple().to_string();
    if response.status().as_u16() >= 400 {
        rewrite(response, |document| complete_error_document(document, region, &id));
    }
    listen::tell(response);
    forward::insert_body(response);
    if let Some(status) = response.extensions_mut().remove::<StatusCode>() {
        *response.status_mut() = status;
    }
    let id = HeaderValue::try_from(id).expect("hexadecimal digits are a header value");
    response.headers_mut().insert("x-amz-request-id", id);
    if let Some(rows) = response.extensions_mut().remove::<ListRows>() {
        rewrite(response, |document| rows.put_into(document));
    }
    if response.headers().get("content-type").is_some_and(|kind| kind == "application/xml")
        && response.body().bytes().is_some_and(|document| !is_plain(&document))
    {
        rewrite(response, text::as_xml_can_hold);
    }
    if response.status() == StatusCode::NOT_MODIFIED {
        response.headers_mut().remove("content-type");
        *response.body_mut() = Body::empty();
    }
    // `s3s` sets the status of a ranged GET, but leaves that of a ranged HEAD at 200.
    if operation == "HeadObject"
        && response.headers().contains_key("content-range")
        && response.status() == StatusCode::OK
    {
        *response.status_mut() = StatusCode::PARTIAL_CONTENT;
    }
}

/// Whether XML can contain these bytes unescaped. The loop has no early exit, so that the compiler can vectorize it.
fn is_plain(document: &[u8]) -> bool {
    document.iter().fold(true, |plain, byte| plain & ((*byte >= b' ') | (*byte == b'\n') | (*byte == b'\t')))
}

/// Adds the request ID to an error response, and a better message than the default of `s3s`. A client that signed for another
/// region learns the right one.
fn complete_error_document(document: &str, region: &str, id: &str) -> String {
    let code = error_code(document);
    let advice = match code {
        // The causes share one answer, so that nobody can find out which keys exist.
        "SignatureDoesNotMatch" => Some(
            "The signature does not match. The secret key is wrong, the request was altered, or the access key is not valid \
             here: it may be unknown, disabled, expired, or valid only at another site.",
        ),
        "IncompleteBody" => Some("The length of the request body does not match Content-Length."),
        "InvalidURI" => Some("The path or query cannot be decoded."),
        "MalformedXML" => Some("The XML is not well-formed or does not match the schema of this operation."),
        "MissingContentLength" => Some("Content-Length is missing."),
        _ => None,
    };
    let default = || Some(quick_xml::escape::escape(S3ErrorCode::from_bytes(code.as_bytes())?.default_message()?));
    let document = match advice.zip(default()) {
        Some((advice, default)) => document.replace(&format!(">{default}</"), &format!(">{advice}</")),
        None => document.to_owned(),
    };
    let message = match document.contains("<Message>") {
        true => String::new(),
        false => format!("<Message>{}</Message>", advice.unwrap_or("The request is not valid.")),
    };
    let region = match code {
        "AuthorizationHeaderMalformed" | "AuthorizationQueryParametersError" => format!("<Region>{region}</Region>"),
        _ => String::new(),
    };
    document.replace("</Error>", &format!("{message}{region}<RequestId>{id}</RequestId></Error>"))
}

/// Changes the XML document of an answer.
fn rewrite(response: &mut HttpResponse, change: impl FnOnce(&str) -> String) {
    let document = response.body().bytes().and_then(|b| String::from_utf8(b.to_vec()).ok());
    if let Some(document) = document.filter(|d| !d.is_empty()) {
        *response.body_mut() = Body::from(change(&document));
    }
}
