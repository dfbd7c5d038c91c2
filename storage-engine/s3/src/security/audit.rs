//! The audit log: one JSON line per request, with the sender, the objects, the result and the policy statement that decided.
//!
//! A line is written to the file before the response is sent, so it survives a crash of the process. A file that is full, or that an
//! earlier process wrote, never changes again and can be archived in a bucket (`keep`). `send` forwards lines to a webhook,
//! and `watch` shows requests to administrators as they arrive.
mod file;
mod keep;
mod pending;
mod send;
pub mod watch;

use super::access::Connection;
use super::auth::RequestLabels;
use crate::text::{date, query_pairs};
use hyper::Uri;
use hyper::http::Extensions;
use parking_lot::Mutex;
use s3s::HttpResponse;
use serde::Serialize;
use sha2::{Digest, Sha256};
use std::io::{self, Write};
use std::path::{Path, PathBuf};
use std::sync::atomic::{AtomicBool, Ordering};
use std::time::Duration;
use storage_core::percent;
use storage_object::audit::deletes::DeleteAuthor;
use storage_object::audit::{AuditEntry, AuditSink, RequestChanges};
use storage_services::account::Accounts;

use file::{AuditFile, FileName};
pub use keep::{ArchivedFile, AuditArchive, AuditKeeper, BucketArchive};
pub use pending::PendingLine;
pub use send::{AuditReceiver, AuditSender};

/// The size at which an audit log file is closed and the next one is started.
const FILE_BYTES_MAX: u64 = 64 << 20;
/// The age at which an audit log file is closed for the audit bucket, so that few entries exist only on the local disk.
const FILE_MILLIS_MAX: u64 = 60 * 60 * 1000;
/// The maximum size of a setting that an audit line quotes.
const DOCUMENT_BYTES_MAX: usize = 2 << 10;
/// Where the console asks for its user's permissions. With the parameter `event`, it reports what the user is doing.
const CONSOLE_PATH: &str = "/_isthmus/console/permissions";
const CONSOLE_EVENTS: [&str; 4] = ["ConsoleLogin", "ConsoleLogout", "ShareObject", REFUSED_FORM];
/// The event for a form that the console has refused without passing it to the store.
const REFUSED_FORM: &str = "ConsoleForm";

/// The audit log of one process.
pub struct AuditLog {
    folder: PathBuf,
    current: Mutex<AuditFile>,
    /// The first file that has not been fully delivered to the webhook, or `None` if no file is needed for delivery.
    needed_from: Mutex<Option<FileName>>,
    /// Whether audit lines are being lost. The flag makes sure that this is logged only once.
    is_broken: AtomicBool,
}

/// The part of an audit line that is known before the request runs.
pub struct AuditedRequest {
    from: Connection,
    access_key: String,
    bucket: Option<String>,
    key: Option<String>,
    version: Option<String>,
    is_presigned: bool,
    /// One of [`CONSOLE_EVENTS`], which replaces the name of the operation.
    event: Option<&'static str>,
    link_seconds: Option<u64>,
    /// The path of a refused form, and the status of the refusal.
    refusal: Option<(String, u16)>,
}

/// The object that CopyObject or UploadPartCopy reads.
#[derive(Clone, Serialize)]
pub struct CopySource {
    pub bucket: String,
    pub key: String,
    #[serde(skip_serializing_if = "Option::is_none")]
    pub version: Option<String>,
}

/// The outcome for one key of DeleteObjects.
#[derive(Serialize)]
pub struct KeyResult {
    pub key: String,
    /// The version that was named, or the delete marker that was created.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub version: Option<String>,
    /// The S3 error code, if the key was not deleted.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub error: Option<String>,
    /// Why the deletion was allowed or denied.
    pub decided: String,
}

#[derive(Serialize)]
struct Line<'a> {
    time: String,
    request: &'a str,
    client: String,
    /// The name of the authenticated user, or `None` if there is none.
    user: Option<&'a str>,
    /// The access key that the request named, whether or not its signature was valid.
    #[serde(skip_serializing_if = "str::is_empty")]
    access_key: &'a str,
    operation: &'a str,
    /// The subject of an admin request, such as a user name.
    #[serde(skip_serializing_if = "Option::is_none")]
    target: Option<&'a String>,
    #[serde(skip_serializing_if = "Option::is_none")]
    bucket: &'a Option<String>,
    #[serde(skip_serializing_if = "Option::is_none")]
    key: Option<&'a String>,
    /// The object keys of a request that names them in its body.
    #[serde(skip_serializing_if = "Vec::is_empty")]
    keys: Vec<&'a String>,
    #[serde(skip_serializing_if = "<[_]>::is_empty")]
    results: &'a [KeyResult],
    #[serde(skip_serializing_if = "Option::is_none")]
    source: Option<CopySource>,
    #[serde(skip_serializing_if = "Option::is_none")]
    version: Option<&'a str>,
    #[serde(skip_serializing_if = "std::ops::Not::not")]
    presigned: bool,
    #[serde(skip_serializing_if = "Option::is_none")]
    link_seconds: Option<u64>,
    #[serde(skip_serializing_if = "Option::is_none")]
    document: Option<&'a String>,
    #[serde(skip_serializing_if = "Vec::is_empty")]
    changes: Vec<String>,
    status: u16,
    #[serde(skip_serializing_if = "str::is_empty")]
    error: &'a str,
    #[serde(skip_serializing_if = "Option::is_none")]
    decided: Option<&'a str>,
    millis: u64,
}

impl AuditLog {
    /// Starts a new audit file in `folder`, and creates the directory if necessary.
    ///
    /// # Errors
    /// The directory cannot be written.
    pub fn open(folder: &Path, now_millis: u64) -> io::Result<AuditLog> {
        storage_core::durable::create_dir_all(folder)?;
        let current = Mutex::new(AuditFile::begin(folder, now_millis)?);
        let (needed_from, is_broken) = (Mutex::default(), AtomicBool::new(false));
        Ok(AuditLog { folder: folder.into(), current, needed_from, is_broken })
    }

    /// Writes the audit entry of a request, just before the response is sent. `error` is the S3 error code, or empty.
    pub fn write(
        &self,
        request: &AuditedRequest,
        labels: &RequestLabels,
        (response, error): (&HttpResponse, &str),
        (now_millis, elapsed): (u64, Duration),
    ) {
        let header = |name| response.headers().get(name).and_then(|value| value.to_str().ok());
        let results = labels.results.get().map_or(&[][..], Vec::as_slice);
        let read_version = header("x-amz-copy-source-version-id").map(str::to_owned);
        let source = labels.source.get().cloned();
        let refusal = request.refusal.as_ref();
        let line = Line {
            time: date(now_millis).to_string(),
            request: header("x-amz-request-id").unwrap_or_default(),
            client: request.from.client.to_canonical().to_string(),
            user: labels.user.get().map(String::as_str),
            access_key: labels.form_access_key.get().unwrap_or(&request.access_key),
            operation: request.event.or(labels.name.get().map(String::as_str)).unwrap_or("none"),
            target: refusal.map(|(path, _)| path).or(labels.target.get()),
            bucket: &request.bucket,
            key: request.key.as_ref().or(labels.form_key.get()),
            keys: results.iter().map(|result| &result.key).chain(labels.form_key.get()).collect(),
            results,
            source: source.map(|source| CopySource { version: source.version.or(read_version), ..source }),
            version: request.version.as_deref().or_else(|| header("x-amz-version-id")),
            presigned: request.is_presigned,
            link_seconds: request.link_seconds,
            document: labels.document.get(),
            changes: labels.changes.get().map(RequestChanges::take).unwrap_or_default(),
            status: refusal.map_or(response.status().as_u16(), |(_, status)| *status),
            error,
            decided: labels.verdict.get().filter(|_| refusal.is_none()).map(String::as_str),
            millis: u64::try_from(elapsed.as_millis()).unwrap_or(u64::MAX),
        };
        self.write_line(&line, now_millis);
    }

    fn write_line(&self, line: &impl Serialize, now_millis: u64) {
        let written = serde_json::to_vec(line).map_err(io::Error::other).and_then(|line| self.append(line, now_millis));
        match written {
            Ok(()) => self.is_broken.store(false, Ordering::Relaxed),
            Err(err) if !self.is_broken.swap(true, Ordering::Relaxed) => {
                tracing::error!(folder = %self.folder.display(), %err, "Writing the audit log failed; entries are lost until it succeeds again.");
            }
            Err(_) => {}
        }
    }

    /// Returns the closed audit log files that are no longer needed for delivery, oldest first. The current file is closed
    /// first if it has lines and is an hour old.
    ///
    /// # Errors
    /// The directory cannot be read, or a new file cannot be created.
    fn finished_files(&self, now_millis: u64) -> io::Result<Vec<FileName>> {
        let mut current = self.current.lock();
        if current.size_bytes > 0 && now_millis.saturating_sub(current.begun_millis) >= FILE_MILLIS_MAX {
            current.file.sync_data()?;
            *current = AuditFile::begin(&self.folder, now_millis)?;
        }
        let needed = self.needed_from.lock();
        let end = needed.as_ref().unwrap_or(&current.name).min(&current.name);
        let mut files = file::files(&self.folder)?;
        files.retain(|name| name < end);
        Ok(files)
    }

    fn current_file(&self) -> FileName {
        self.current.lock().name.clone()
    }
    /// Keeps `file` and all later files from being archived, because their lines have not all been delivered.
    fn retain_from(&self, file: &FileName) {
        *self.needed_from.lock() = Some(file.clone());
    }

    fn append(&self, mut line: Vec<u8>, now_millis: u64) -> io::Result<()> {
        line.push(b'\n');
        let mut current = self.current.lock();
        if current.size_bytes >= FILE_BYTES_MAX {
            current.file.sync_data()?;
            *current = AuditFile::begin(&self.folder, now_millis)?;
        }
        current.file.write_all(&line)?;
        current.size_bytes += line.len() as u64;
        Ok(())
    }
}

impl AuditSink for AuditLog {
    fn record(&self, entry: &AuditEntry, now_millis: u64) {
        self.write_line(entry, now_millis);
    }
}

impl AuditedRequest {
    /// Describes a request. `path` begins with the bucket, also for virtual-hosted requests.
    pub fn new(from: Connection, access_key: &str, path: &str, uri: &Uri) -> AuditedRequest {
        let some = |text: &str| percent::decode_path(text).filter(|text| !text.is_empty());
        let path = path.strip_prefix('/').unwrap_or(path);
        let (bucket, key) = path.split_once('/').unwrap_or((path, ""));
        let query = query_pairs(uri.query().unwrap_or_default()).unwrap_or_default();
        let is_presigned = query.iter().any(|(name, _)| name == "X-Amz-Signature" || name == "Signature");
        let version = query.into_iter().find(|(name, _)| name == "versionId").map(|(_, id)| id);
        AuditedRequest {
            from,
            access_key: access_key.into(),
            bucket: some(bucket),
            key: some(key),
            version,
            is_presigned,
            event: None,
            link_seconds: None,
            refusal: None,
        }
    }

    /// Describes a login, a logout, a shared link or a refused form, if the request reports one. This does not depend on the
    /// signature, so that failed logins are named too.
    pub(crate) fn with_console_event(mut self, uri: &Uri, accounts: &Accounts, now_millis: u64) -> Self {
        // Under a bucket's host name, the path is an object's key.
        if uri.path() != CONSOLE_PATH || self.bucket.is_some() {
            return self;
        }
        let query = query_pairs(uri.query().unwrap_or_default()).unwrap_or_default();
        let value = |wanted: &str| query.iter().find(|(name, _)| name == wanted).map(|(_, value)| value.clone());
        self.event = value("event").and_then(|event| CONSOLE_EVENTS.into_iter().find(|known| *known == event));
        if self.event.is_some() {
            (self.bucket, self.key) = (value("bucket"), value("key"));
            self.link_seconds = value("seconds").and_then(|seconds| seconds.parse().ok());
            if self.event == Some(REFUSED_FORM) {
                self.refusal = value("path").zip(value("status").and_then(|status| status.parse().ok()));
            }
            // An unknown access key may be a secret key that was typed into the wrong field.
            if accounts.now().secret(&self.access_key, now_millis).is_none() {
                self.access_key.clear();
            }
        }
        self
    }
}

/// Returns the author of an authorized request that deletes, for the delete log.
pub fn delete_author(extensions: &Extensions) -> DeleteAuthor {
    let (Some(labels), Some(from)) = (extensions.get::<RequestLabels>(), extensions.get::<Connection>()) else {
        return DeleteAuthor::Unknown;
    };
    let (user, access_key) = (labels.user.get().cloned(), labels.deleting_key.get().cloned());
    DeleteAuthor::Client { user, access_key, address: from.client.to_canonical().to_string() }
}

/// Describes the setting that an operation writes. Policies and tags can hold confidential values, so they are only hashed.
pub fn describe_document(operation: &str, document: &[u8]) -> String {
    if document.len() > DOCUMENT_BYTES_MAX || operation.ends_with("Policy") || operation.ends_with("Tagging") {
        return format!("sha256:{}", hex::encode(Sha256::digest(document)));
    }
    String::from_utf8_lossy(document).into_owned()
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_full_file_is_followed_by_another_and_none_is_written_again() {
        let dir = tempfile::tempdir().unwrap();
        let log = AuditLog::open(dir.path(), 0).unwrap();
        log.append(b"one".to_vec(), 0).unwrap();
        log.current.lock().size_bytes = FILE_BYTES_MAX;
        log.append(b"two".to_vec(), 0).unwrap();
        AuditLog::open(dir.path(), 0).unwrap().append(b"three".to_vec(), 0).unwrap();
        let name = |suffix: &str| dir.path().join(format!("audit-19700101T000000{suffix}.jsonl"));
        for (suffix, line) in [("", "one\n"), ("-1", "two\n"), ("-2", "three\n")] {
            assert_eq!(std::fs::read_to_string(name(suffix)).unwrap(), line);
        }
    }
}
