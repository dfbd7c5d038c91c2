//! Sends a version to a target: its bytes and metadata, delete markers, permanent deletes, and later changes to tags,
//! retention and legal hold. Each function sends one request, and repeats it only as `owner_acl` describes.
use super::dialect::{Ask, Extra};
use super::encryption::METHOD;
use super::error::of;
use super::identity::Identity;
use super::patience::PIECE_BYTES;
use super::{Error, Target, WithExtra, azure, record, refusal};
use crate::s3::xml::Element;
use aws_sdk_s3::error::SdkError;
use aws_sdk_s3::primitives::{ByteStream, DateTime, SdkBody};
use aws_sdk_s3::types::{
    ObjectLockLegalHold, ObjectLockLegalHoldStatus, ObjectLockRetention, ObjectLockRetentionMode, Tag, Tagging,
};
use base64::Engine;
use base64::engine::general_purpose::STANDARD;
use bytes::{Bytes, BytesMut};
use futures::channel::mpsc;
use futures::{SinkExt, StreamExt};
use http_body_util::StreamBody;
use hyper::Method;
use hyper::body::Frame;
use std::collections::BTreeMap;
use std::sync::atomic::Ordering;
use storage_core::percent::encode_component;
use storage_model::version::guard::{Retention, RetentionMode};
use storage_model::version::{Birth, Guards, Version};
use storage_object::Body;

/// The S3 null version ID, which an object has in an unversioned bucket. The next write to the key replaces that version.
pub const NULL: &str = "null";
/// Bodies up to this size are sent from memory, unless many are in flight; larger ones are always streamed.
const BUFFER_MAX: u64 = 8 << 20;
/// The largest body whose SHA-256 is signed. The signature of a larger one covers only its MD5, because hashing would slow down
/// both sides.
const HASHED_BYTES_MAX: u64 = 256 << 10;
/// The maximum number of chunks of a streamed body that are buffered between its reader and the socket.
const BUFFERED_CHUNKS_MAX: usize = 4;
/// The maximum number of tags on an S3 object.
const TAGS_MAX: usize = 10;
/// The maximum size of a block in Azure.
const BLOCK_BYTES_MAX: u64 = 4000 << 20;

/// Reads a body piece by piece, in sizes that the caller chooses.
pub struct BodyReader {
    body: Body,
    rest: Bytes,
}

impl BodyReader {
    /// Creates a reader at the start of `body`.
    pub fn new(body: Body) -> Self {
        BodyReader { body, rest: Bytes::new() }
    }

    /// Returns the next chunk of the body, of at most `most` bytes.
    async fn next(&mut self, most: u64) -> Result<Bytes, Error> {
        while self.rest.is_empty() {
            match self.body.next().await {
                Some(Ok(bytes)) => self.rest = bytes,
                Some(Err(e)) => return Err(Error::Body(e.to_string())),
                None => return Err(Error::Body("the data is shorter than the object size".into())),
            }
        }
        let most = usize::try_from(most).unwrap_or(usize::MAX).min(self.rest.len());
        Ok(self.rest.split_to(most))
    }

    /// Skips bytes that the target already has.
    pub async fn skip(&mut self, mut bytes: u64) -> Result<(), Error> {
        while bytes > 0 {
            bytes -= self.next(bytes).await?.len() as u64;
        }
        Ok(())
    }

    async fn collect(&mut self, bytes: u64) -> Result<Bytes, Error> {
        let first = if bytes == 0 { Bytes::new() } else { self.next(bytes).await? };
        if first.len() as u64 == bytes {
            return Ok(first);
        }
        let mut all = BytesMut::with_capacity(usize::try_from(bytes).unwrap_or(0));
        all.extend_from_slice(&first);
        while (all.len() as u64) < bytes {
            let left = bytes - all.len() as u64;
            all.extend_from_slice(&self.next(left).await?);
        }
        Ok(all.freeze())
    }

    /// Passes the next `bytes` bytes of the body to `send`, buffered in memory if they are few and streamed otherwise.
    /// `saves_memory` streams them in any case, and reads ahead very little.
    pub(super) async fn feed<T>(
        &mut self,
        bytes: u64,
        saves_memory: bool,
        send: impl AsyncFnOnce(ByteStream) -> Result<T, Error>,
    ) -> Result<T, Error> {
        if bytes <= BUFFER_MAX && !saves_memory {
            let body = self.collect(bytes).await?;
            return send(ByteStream::from(body)).await;
        }
        let (queued, piece_bytes) =
            if saves_memory { (1, PIECE_BYTES as u64) } else { (BUFFERED_CHUNKS_MAX, u64::MAX) };
        let (mut feed, pieces) = mpsc::channel::<Result<Frame<Bytes>, std::io::Error>>(queued);
        let body = ByteStream::new(SdkBody::from_body_1_x(StreamBody::new(pieces)));
        let reading = async {
            let mut left = bytes;
            while left > 0 {
                let piece = match self.next(left.min(piece_bytes)).await {
                    Ok(piece) => piece,
                    Err(e) => {
                        // The error ends the request, so that the target does not accept a truncated body.
                        let _ = feed.send(Err(std::io::Error::other(e.to_string()))).await;
                        return Err(e);
                    }
                };
                left -= piece.len() as u64;
                if feed.send(Ok(Frame::data(piece))).await.is_err() {
                    // The request ended before the body; its answer says why.
                    return Ok(());
                }
            }
            drop(feed);
            Ok(())
        };
        let (sent, read) = futures::join!(send(body), reading);
        read.and(sent)
    }
}

impl Target {
    pub(super) fn saves_memory(&self, size_bytes: u64) -> bool {
        size_bytes > HASHED_BYTES_MAX && self.streams_bodies()
    }

    /// Handles the error of an upload with an unsigned body. A bucket policy can require signed bodies, so a refusal becomes a
    /// temporary error, and the next attempt is signed.
    pub(super) fn unsigned_failed(&self, size_bytes: u64, error: Error) -> Error {
        if size_bytes > BUFFER_MAX || error.is_refused_with(412) || self.is_mirror() {
            return error;
        }
        if matches!(error, Error::Denied(_) | Error::Refused(_)) {
            self.signing.record_refusal();
        }
        match error {
            Error::Refused(said) => Error::Busy(format!("{said}; will retry with a signed body")),
            error => error,
        }
    }

    /// Puts an object in one request; returns the id that the target gave it.
    ///
    /// # Errors
    /// Any [`Error`]; after [`Error::Unreachable`] or [`Error::Busy`], the object may still have been created.
    pub async fn put(
        &self,
        version: &Version,
        birth: &Birth,
        options: &PutOptions,
        body: Option<Body>,
    ) -> Result<String, Error> {
        let mut extra = self.extra(Ask::Put, version);
        extra.headers.extend(self.object_headers(version, birth, options)?);
        extra.headers.extend(self.encryption_headers(birth).await?);
        // Checksums of the whole object: the target checks the bytes with them, and keeps them.
        let whole = birth.checksums.iter().filter(|(_, value)| !value.contains('-') && !self.is_mirror());
        extra.headers.extend(whole.map(|(name, value)| (format!("x-amz-checksum-{name}"), value.clone())));
        extra.headers.extend(self.is_azure().then(|| ("x-ms-blob-type".to_owned(), "BlockBlob".to_owned())));
        let mut body = BodyReader::new(body.unwrap_or_else(|| futures::stream::empty().boxed()));
        // The ETag of an object from an encrypting external store is not its MD5, but that of its part is.
        let md5 = if let [part] = &birth.parts[..] { &part.etag } else { &birth.etag };
        let md5 = content_md5(md5);
        let skips_hash = md5.is_some()
            && (HASHED_BYTES_MAX + 1..=BUFFER_MAX).contains(&birth.size_bytes)
            && !self.signing.is_required();
        extra.headers.extend(md5.map(|md5| ("content-md5".to_owned(), md5)));
        let request = |acl: Option<(String, String)>, bytes: SdkBody| {
            let request = self.request(Method::PUT, &version.key).extra(extra.clone());
            let request = acl.into_iter().fold(request, |request, (name, value)| request.header(name, value));
            request.body(bytes, birth.size_bytes).unsigned_body(skips_hash)
        };
        let saves_memory = self.saves_memory(birth.size_bytes);
        let put = body.feed(birth.size_bytes, saves_memory, async |bytes| {
            let mut bytes = bytes.into_inner();
            let mut response = loop {
                // A streamed body has no copy, so only the link's next attempt can repeat it.
                let copy = bytes.try_clone();
                let attempt = self.owner_acl.attempt(&version.key);
                let response = request(attempt.header(), bytes).send().await;
                match (attempt.finish(&self.bucket, &response), copy) {
                    (true, Some(copy)) => bytes = copy,
                    _ => break response,
                }
                self.requests_sent.fetch_add(1, Ordering::Relaxed);
            };
            if skips_hash || saves_memory {
                response = response.map_err(|error| self.unsigned_failed(birth.size_bytes, error));
            }
            let response = response?;
            if extra.headers.iter().all(|(name, _)| name != METHOD) {
                self.encryption.is_automatic.store(response.header(METHOD).is_some(), Ordering::Relaxed);
            }
            let id = if self.is_mirror() { Some(response.etag()) } else { response.header("x-amz-version-id") };
            Ok(id.map(str::to_owned))
        });
        match self.limited(put).await {
            Ok(id) => self.assigned_version_id(version, id.as_deref()).await,
            // MinIO: this version already exists, with this ETag.
            Err(e) if self.dialect.keeps_ids() && e.is_refused_with(412) => Ok(self.dialect.remote_id(version.id)),
            Err(e) => Err(with_encryption_advice(birth, e)),
        }
    }

    /// Creates a delete marker; returns the id that the target gave it.
    ///
    /// # Errors
    /// Any [`Error`]; after [`Error::Unreachable`] or [`Error::Busy`], the delete marker may still have been created.
    pub async fn put_marker(&self, version: &Version) -> Result<String, Error> {
        let extra = self.extra(Ask::Marker, version);
        let request = self.client.delete_object().bucket(&self.bucket).key(&version.key).customize().with(extra);
        let made = self.limited(async { request.send().await.map_err(of) }).await?;
        self.assigned_version_id(version, made.version_id()).await
    }

    /// Returns the version ID that the target assigned, from its response. A missing or `null` ID means that versioning is
    /// currently off in the bucket, so the next write to the key would replace this version.
    pub(super) async fn assigned_version_id(&self, version: &Version, answered: Option<&str>) -> Result<String, Error> {
        if let Some(id) = answered.filter(|id| *id != NULL) {
            return Ok(id.into());
        }
        let own = self.dialect.remote_id(version.id);
        // Some servers that keep our ids do not name them in every answer.
        let is_there = self.dialect.keeps_ids()
            && (version.id.is_null() || self.versions_of(&version.key).await?.iter().any(|held| held.remote_id == own));
        if !is_there && version.key.ends_with('/') {
            self.check().await?;
            return Err(Error::Refused("it keeps no versions of a key that ends in a slash; exclude the key".into()));
        }
        if is_there { Ok(own) } else { Err(self.unversioned()) }
    }

    /// Permanently deletes one version by its id at the target; a missing version is no error. A mirror has only one.
    ///
    /// # Errors
    /// Any [`Error`]; after [`Error::Unreachable`] or [`Error::Busy`], the version may still have been deleted.
    pub async fn purge(&self, version: &Version, remote_id: &str) -> Result<(), Error> {
        if self.is_mirror() {
            return self.found(self.request(Method::DELETE, &version.key).bytes(Bytes::new())).await.map(drop);
        }
        let purge = async |bypass: bool| {
            // MinIO ignores every lock for a replicated delete, so an off-site copy gets an ordinary one.
            let must_keep_locks = self.has_lock && self.is_destination;
            let extra = if must_keep_locks { Extra::default() } else { self.extra(Ask::Purge, version) };
            let request = self.client.delete_object().bucket(&self.bucket).key(&version.key).version_id(remote_id);
            let request = request.set_bypass_governance_retention(bypass.then_some(true));
            let request = request.customize().with(extra);
            self.limited(async { request.send().await.map_err(of) }).await
        };
        let purged = match purge(false).await {
            // Retry with the governance bypass: the retention has ended at this site, or a user who may bypass it deleted the
            // version.
            Err(first @ (Error::Refused(_) | Error::Denied(_))) if self.has_lock => match purge(true).await {
                // This may only say that bypassing is not allowed, whereas the first response names the lock.
                Err(Error::Denied(_)) if refusal::protection(&first).is_some() => Err(first),
                bypassed => bypassed,
            },
            purged => purged,
        };
        match purged {
            Ok(_) | Err(Error::NotFound) => Ok(()),
            Err(e) => Err(e),
        }
    }

    /// The tags of a version.
    ///
    /// # Errors
    /// Any [`Error`].
    pub async fn tags(&self, key: &str, remote_id: &str) -> Result<BTreeMap<String, String>, Error> {
        if self.is_azure() {
            let root =
                Element::parse(&self.read(self.request(Method::GET, key), &[("comp", "tags")]).await?, &["Tags"])?;
            let tags = root.all("TagSet").flat_map(|set| set.all("Tag"));
            return Ok(tags.map(|tag| (tag.text("Key").to_owned(), tag.text("Value").to_owned())).collect());
        } else if self.is_mirror() {
            return Ok(BTreeMap::new());
        }
        let request = self.client.get_object_tagging().bucket(&self.bucket).key(key).version_id(remote_id);
        let found = self.limited(async { Ok(request.send().await) }).await?;
        let found = match found {
            // Ceph's gateway gives a system user this response if there are no tags.
            Err(SdkError::ServiceError(e)) if e.raw().status().is_success() && e.raw().body().bytes() == Some(b"") => {
                return Ok(BTreeMap::new());
            }
            found => found.map_err(of)?,
        };
        Ok(found.tag_set().iter().map(|tag| (tag.key().to_string(), tag.value().to_string())).collect())
    }

    /// Sets the tags of a version; an empty set removes them.
    ///
    /// # Errors
    /// Any [`Error`].
    pub async fn set_tags(&self, key: &str, remote_id: &str, set: &BTreeMap<String, String>) -> Result<(), Error> {
        if self.is_azure() {
            let tags: String = set
                .iter()
                .map(|it| format!("<Tag>{}{}</Tag>", Element::new("Key", it.0), Element::new("Value", it.1)))
                .collect();
            let request =
                self.request(Method::PUT, key).query("comp", "tags").header("content-type", "application/xml");
            let request = request.bytes(format!("<Tags><TagSet>{tags}</TagSet></Tags>").into());
            return self.limited(request.send()).await.map(drop);
        }
        if set.is_empty() {
            let request = self.client.delete_object_tagging().bucket(&self.bucket).key(key).version_id(remote_id);
            return self.limited(async { request.send().await.map(drop).map_err(of) }).await;
        }
        let tag = |(name, value): (&String, &String)| Tag::builder().key(name).value(value).build();
        let tags: Result<Vec<Tag>, _> = set.iter().map(tag).collect();
        let tagging = tags.and_then(|tags| Tagging::builder().set_tag_set(Some(tags)).build());
        let tagging = tagging.map_err(|e| Error::Refused(e.to_string()))?;
        let request = self.client.put_object_tagging().bucket(&self.bucket).key(key).version_id(remote_id);
        self.limited(async { request.tagging(tagging).send().await.map(drop).map_err(of) }).await
    }

    /// Sets retention and legal hold of a version to their current state; does nothing if the bucket does not support
    /// them.
    ///
    /// # Errors
    /// Any [`Error`].
    pub async fn guard(&self, key: &str, remote_id: &str, guards: &Guards, now_millis: u64) -> Result<(), Error> {
        if !self.has_lock {
            return Ok(());
        }
        if let Some(retention) = guards.retention().filter(|retention| retention.until_millis > now_millis) {
            let mode = match retention.mode {
                RetentionMode::Compliance => ObjectLockRetentionMode::Compliance,
                RetentionMode::Governance => ObjectLockRetentionMode::Governance,
            };
            let lock =
                ObjectLockRetention::builder().mode(mode).retain_until_date(date(retention.until_millis)).build();
            let set = async |bypass: bool| {
                let request = self.client.put_object_retention().bucket(&self.bucket).key(key).version_id(remote_id);
                let request = request.set_bypass_governance_retention(bypass.then_some(true));
                let request = request.retention(lock.clone());
                self.limited(async { request.send().await.map_err(of) }).await
            };
            match set(false).await {
                // It may shorten the existing retention, which needs the right to bypass governance.
                Err(Error::Refused(_) | Error::Denied(_)) => set(true).await?,
                other => other?,
            };
        }
        if guards.was_held() {
            let status = if guards.is_held() { ObjectLockLegalHoldStatus::On } else { ObjectLockLegalHoldStatus::Off };
            let hold = ObjectLockLegalHold::builder().status(status).build();
            let request = self.client.put_object_legal_hold().bucket(&self.bucket).key(key).version_id(remote_id);
            self.limited(async { request.legal_hold(hold).send().await.map_err(of) }).await?;
        }
        Ok(())
    }

    /// Returns the tags to set on a replica. These are the version's own tags, plus one that identifies the source version if
    /// neither the replica's version ID nor its metadata can do so.
    ///
    /// # Errors
    /// [`Error::Refused`]: the object already has too many tags to add the identity.
    pub fn tags_to_send(&self, version: &Version) -> Result<BTreeMap<String, String>, Error> {
        let mut tags = version.tags.as_ref().map(|tags| tags.set.clone()).unwrap_or_default();
        if self.is_mirror() && !self.is_azure() && !tags.is_empty() {
            let why = "Google Cloud Storage has no object tags; set replicate.tags: Disabled in the rule";
            return Err(Error::Refused(why.into()));
        }
        let Some(birth) = version.birth.as_ref().filter(|_| !self.dialect.keeps_ids() && !self.is_mirror()) else {
            return Ok(tags);
        };
        let identity = Identity::of(birth);
        if identity.to_metadata(&encoded_metadata(birth), false).is_empty() {
            let (name, value) = identity.short();
            if tags.insert(name.to_owned(), value).is_some() || tags.len() > TAGS_MAX {
                return Err(Error::Refused(
                    "cannot record the source version: the object's user metadata and tags are both full; remove a tag"
                        .into(),
                ));
            }
        }
        Ok(tags)
    }

    /// Returns a replica's content headers and user metadata, with its source identity, under the names that S3 has for them.
    pub(super) fn description_headers(&self, birth: &Birth) -> Vec<(String, String)> {
        // Few targets have all storage classes, and one that archives could not be read again.
        let sent = birth.headers.iter().filter(|(name, _)| *name != "x-amz-storage-class");
        let mut headers: Vec<(String, String)> = sent.map(|(name, value)| (name.clone(), value.clone())).collect();
        if !birth.headers.contains_key("content-type") {
            // This is the default that S3 shows for such an object. Other servers have other defaults.
            headers.push(("content-type".into(), "binary/octet-stream".into()));
        }

        let mut metadata = encoded_metadata(birth);
        // Azure and Google allow four times as much metadata as S3, so the identity always fits.
        let counted = if self.is_mirror() { &[][..] } else { &metadata[..] };
        let identity = Identity::of(birth).to_metadata(counted, self.dialect.keeps_ids());
        metadata.extend(identity.into_iter().map(|(name, value)| (name.to_string(), value)));
        metadata.extend(self.cloud.map(|cloud| (record::NAME.to_owned(), record::encode(birth, cloud))));
        headers.extend(metadata.into_iter().map(|(name, value)| (format!("x-amz-meta-{name}"), value)));
        headers
    }

    /// Builds the headers for creating a replica: the object's own headers and metadata, its source identity, tags and Object
    /// Lock settings.
    pub(super) fn object_headers(
        &self,
        version: &Version,
        birth: &Birth,
        options: &PutOptions,
    ) -> Result<Vec<(String, String)>, Error> {
        let mut headers = self.description_headers(birth);
        let tags = self.tags_to_send(version)?;
        if !tags.is_empty() {
            let pairs: Vec<String> =
                tags.iter().map(|(k, v)| format!("{}={}", encode_component(k), encode_component(v))).collect();
            headers.push(("x-amz-tagging".into(), pairs.join("&")));
        }
        if self.has_lock {
            let guards = if options.object_lock { version.guards() } else { Guards::default() };
            let needs_default = self.is_destination && self.dialect.skips_default_retention();
            let default = if needs_default { self.default_retention.at(options.now_millis) } else { None };
            headers.extend(lock_headers(&guards, default, options.now_millis));
        }
        let is_plain = |text: &str| text.chars().all(|c| c == '\t' || !c.is_control());
        match headers.iter().find(|(name, value)| !is_plain(value) || !is_plain(name)) {
            Some((name, _)) => {
                Err(Error::Refused(format!("{name} contains characters that are not allowed in an HTTP header")))
            }
            None if self.is_azure() && birth.parts.iter().any(|part| part.size_bytes > BLOCK_BYTES_MAX) => {
                Err(Error::Refused("Azure takes parts of up to 4,000 MiB; upload the object in smaller ones".into()))
            }
            None if self.is_azure() => azure::headers(headers),
            None => Ok(headers),
        }
    }
}

/// Options of a put that do not come from the version.
#[derive(Clone, Copy, Debug)]
pub struct PutOptions {
    /// Whether the rule replicates retention and legal hold.
    pub object_lock: bool,
    pub now_millis: u64,
}

/// Adds the likely cause to a refusal, because a Ceph gateway that cannot encrypt gives none.
pub(super) fn with_encryption_advice(birth: &Birth, error: Error) -> Error {
    match error {
        Error::Refused(said) if birth.encryption.is_some() => {
            Error::Refused(format!("{said}; the object is encrypted, so check that the endpoint is set up for SSE-S3"))
        }
        error => error,
    }
}

fn lock_headers(guards: &Guards, default: Option<Retention>, now_millis: u64) -> Vec<(String, String)> {
    let mut headers = Vec::new();
    // A date in the past would be refused, and protects nothing.
    if let Some(retention) = guards.retention().filter(|retention| retention.until_millis > now_millis).or(default) {
        headers.push(("x-amz-object-lock-mode".into(), retention.mode.name().to_string()));
        let until = date(retention.until_millis).fmt(aws_sdk_s3::primitives::DateTimeFormat::DateTime);
        headers.push(("x-amz-object-lock-retain-until-date".into(), until.unwrap_or_default()));
    }
    if guards.is_held() {
        headers.push(("x-amz-object-lock-legal-hold".into(), "ON".into()));
    }
    headers
}

fn date(millis: u64) -> DateTime {
    DateTime::from_millis(i64::try_from(millis).unwrap_or(i64::MAX))
}

fn encoded_metadata(birth: &Birth) -> Vec<(String, String)> {
    birth.metadata.iter().map(|(name, value)| (name.clone(), encode_rfc2047(value))).collect()
}

/// Encodes a user metadata value for a header. Non-ASCII characters become RFC 2047 encoded words, as S3 returns them.
fn encode_rfc2047(value: &str) -> String {
    if value.bytes().all(|b| matches!(b, b' '..=b'~')) {
        return value.into();
    }
    // A word has at most 75 characters, and 45 bytes fit into one.
    let (mut words, mut word) = (Vec::new(), String::new());
    for c in value.chars() {
        if word.len() + c.len_utf8() > 45 {
            words.push(std::mem::take(&mut word));
        }
        word.push(c);
    }
    words.push(word);
    let words: Vec<String> = words.iter().map(|word| format!("=?UTF-8?B?{}?=", STANDARD.encode(word))).collect();
    words.join(" ")
}

/// Converts an ETag to a `Content-MD5` value, so that the target can verify the data. The ETag of a single-part object is its
/// MD5; returns `None` for an ETag in another format.
pub(super) fn content_md5(etag: &str) -> Option<String> {
    hex::decode(etag).ok().filter(|digest| digest.len() == 16).map(|digest| STANDARD.encode(digest))
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn metadata_is_sent_as_s3_shows_it() {
        assert_eq!(encode_rfc2047("plain, with = and ?"), "plain, with = and ?");
        assert_eq!(encode_rfc2047("groß"), "=?UTF-8?B?Z3Jvw58=?=");
        let long = encode_rfc2047(&"ß".repeat(60));
        assert_eq!(long.split(' ').count(), 3);
        assert!(long.split(' ').all(|word| word.len() <= 75));
    }
}
