//! `mc admin trace`: streams the S3 requests as madmin-go's `TraceInfo`. `mc` prints text as it is, so it is escaped here.
use super::error::MinioError;
use super::request::{Answer, Request, empty, timestamp};
use crate::api::trace::SERVER_TRACE;
use hyper::StatusCode;
use isthmus_support::words::printable;
use jiff::SignedDuration;
use serde_json::{Value, json};
use std::collections::BTreeMap;
use storage_core::clock::{Clock, SystemClock};
use storage_core::percent::encode_component;
use storage_s3::admin::watch::{WatchFormat, WatchedRequest};
use storage_s3::admin::watch_requests;

/// Two bits of madmin-go's `TraceType`. A record of the first kind needs no HTTP request, so it can carry a warning.
const TYPE_OS: u64 = 1;
const TYPE_S3: u64 = 4;

/// The filters that the server applies. `mc` applies all others itself.
struct MinioTrace {
    is_errors_only: bool,
    micros_min: u64,
}

pub async fn start(request: &Request) -> Answer {
    let is_set = |name: &str| request.parameter(name) == Some("true");
    let types = request.parameter("types").and_then(|types| types.parse::<u64>().ok()).unwrap_or(0);
    if !is_set("s3") && !is_set("all") && types & TYPE_S3 == 0 {
        return Err(MinioError::invalid("isthmus traces only S3 calls; leave out --call, or use --call s3"));
    }

    let micros_min = micros(request, "threshold")?.max(micros(request, "threshold-ttfb")?);
    let format = Box::new(MinioTrace { is_errors_only: is_set("err"), micros_min });
    watch_requests(&request.call, SERVER_TRACE, format, None).map_err(MinioError::unknown)?;
    empty(StatusCode::OK)
}

/// Reads a duration in Go's format, such as `1m30s` or `1.5ms`.
fn micros(request: &Request, name: &str) -> Result<u64, MinioError> {
    let Some(text) = request.parameter(name) else { return Ok(0) };
    let micros = text.parse::<SignedDuration>().ok().and_then(|duration| u64::try_from(duration.as_micros()).ok());
    micros.ok_or_else(|| MinioError::invalid(format!("invalid {name} {text:?}: expected a duration such as 5ms")))
}

impl WatchFormat for MinioTrace {
    fn wants(&self, request: &WatchedRequest) -> bool {
        request.duration_micros >= self.micros_min && (request.has_failed() || !self.is_errors_only)
    }

    fn started(&self) -> String {
        String::new()
    }

    fn request(&self, request: &WatchedRequest) -> String {
        let path = Vec::from_iter(request.bucket.iter().chain(&request.key).map(String::as_str)).join("/");
        let path = printable(&format!("/{path}"));
        let pair =
            |(name, value): (&String, &String)| format!("{}={}", encode_component(name), encode_component(value));
        let query = Vec::from_iter(request.query.iter().map(pair)).join("&");
        let (began, nanos) = (timestamp(request.time_millis), request.duration_micros.saturating_mul(1000));

        // The signature is redacted, and the bodies are left out. Added headers name the user and the error.
        let mut request_headers = headers(&request.request_headers);
        for (name, value) in [("X-Isthmus-User", &request.user), ("X-Isthmus-Access-Key", &request.access_key)] {
            request_headers.remove(name);
            request_headers.extend(value.as_deref().map(|value| (name.to_owned(), json!([printable(value)]))));
        }
        let mut response_headers = headers(&request.response_headers);
        let error = request.error.as_ref().or(request.failed_keys.values().next());
        response_headers.extend(error.map(|code| ("X-Isthmus-Error".to_owned(), json!([printable(code)]))));

        let http = json!({
            "request": {
                "time": began, "proto": "HTTP/1.1", "method": request.method, "path": path, "rawquery": query,
                "headers": request_headers, "client": request.client,
            },
            "response": {
                "time": timestamp(request.time_millis + request.duration_micros / 1000),
                "headers": response_headers, "statuscode": request.status,
            },
            "stats": {
                "inputbytes": signed_size(request.received_bytes), "outputbytes": signed_size(request.sent_bytes),
                "latency": nanos, "timetofirstbyte": nanos,
            },
        });
        let host = printable(request.request_headers.get("host").map_or("", String::as_str));
        let (name, bytes) =
            (format!("s3.{}", request.operation), request.received_bytes.saturating_add(request.sent_bytes));
        let info = json!({
            "type": TYPE_S3, "nodename": host, "funcname": name, "time": began, "path": path, "dur": nanos,
            "bytes": signed_size(bytes), "http": http,
        });
        info.to_string()
    }

    fn missed(&self, requests: u64) -> String {
        let error = format!("{requests} requests are missing here, because this client read too slowly");
        let time = timestamp(SystemClock.now_millis());
        json!({"type": TYPE_OS, "funcname": "isthmus.MissedRequests", "time": time, "error": error}).to_string()
    }
}

/// Converts a size to a signed number. A request can declare any size, and `mc` exits at a number that does not fit its type.
fn signed_size(bytes: u64) -> i64 {
    i64::try_from(bytes).unwrap_or(i64::MAX)
}

/// Converts headers to Go's `http.Header`, whose names are capitalized.
fn headers(all: &BTreeMap<String, String>) -> BTreeMap<String, Value> {
    let capitalized = |word: &str| {
        let mut word = word.to_owned();
        if let Some(first) = word.get_mut(..1) {
            first.make_ascii_uppercase();
        }
        word
    };
    let name_of = |name: &str| Vec::from_iter(name.split('-').map(capitalized)).join("-");
    all.iter().map(|(name, value)| (name_of(name), json!([printable(value)]))).collect()
}
