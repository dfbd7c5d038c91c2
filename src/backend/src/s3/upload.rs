//! Multipart uploads. The parts are those of the original upload, so that the ETag is the same. The target knows
//! which parts it already has; the caller remembers the upload's id and decides which part comes next. At Azure, the
//! parts are uncommitted blocks, which need no request to begin and expire after a week.
use super::dialect::Ask;
use super::error::of;
use super::patience::ASSEMBLY_MAX;
use super::send::{BodyReader, PutOptions, content_md5, with_encryption_advice};
use super::{Error, Target, WithExtra, azure};
use crate::s3::xml::Element;
use aws_sdk_s3::config::Builder;
use aws_sdk_s3::config::timeout::TimeoutConfig;
use aws_sdk_s3::types::{CompletedMultipartUpload, CompletedPart};
use hyper::Method;
use std::collections::BTreeMap;
use storage_model::version::{Birth, Part, Version};

/// The uploaded parts by number: ETag and size.
pub type Parts = BTreeMap<u16, (String, u64)>;

impl Target {
    /// Starts an upload; returns the id that the target gave it.
    ///
    /// # Errors
    /// Any [`Error`]; after [`Error::Unreachable`] the target may hold an upload whose id is lost.
    pub async fn begin_upload(&self, version: &Version, birth: &Birth, options: &PutOptions) -> Result<String, Error> {
        let mut extra = self.extra(Ask::Initiate, version);
        extra.headers.extend(self.object_headers(version, birth, options)?);
        extra.headers.extend(self.encryption_headers(birth).await?);
        if self.is_azure() {
            return Ok(storage_drive::entropy::id().simple().to_string());
        }
        // Google requires this header.
        extra.headers.extend(self.is_mirror().then(|| ("content-length".to_owned(), "0".to_owned())));
        let begun = loop {
            let attempt = self.owner_acl.attempt(&version.key);
            let mut extra = extra.clone();
            extra.headers.extend(attempt.header());
            let request = self.client.create_multipart_upload().bucket(&self.bucket).key(&version.key);
            let request = request.customize().with(extra);
            let begun = self.limited(async { request.send().await.map_err(of) }).await;
            if !attempt.finish(&self.bucket, &begun) {
                break begun;
            }
        };
        let begun = begun.map_err(|error| with_encryption_advice(birth, error))?;
        let upload_id = begun.upload_id().map(str::to_string);
        upload_id.ok_or_else(|| Error::Refused("the CreateMultipartUpload response has no upload ID".into()))
    }

    /// Lists the parts of a multipart upload that the target already has. Returns `None` if the upload no longer exists.
    ///
    /// # Errors
    /// Any [`Error`] but [`Error::NotFound`].
    pub async fn parts_of(&self, key: &str, upload_id: &str) -> Result<Option<Parts>, Error> {
        let mut all = Parts::new();
        let mut marker = String::new();
        loop {
            let query = if self.is_azure() {
                [("comp", "blocklist"), ("blocklisttype", "uncommitted")]
            } else {
                [("uploadId", upload_id), ("part-number-marker", marker.as_str())]
            };
            let page = match self.read(self.request(Method::GET, key), &query).await {
                Err(Error::NotFound) => return Ok(None),
                page => Element::parse_any(&page?)?,
            };
            let parts = page.child("UncommittedBlocks").unwrap_or(&page);
            all.extend(parts.children.iter().filter_map(|part| {
                let number = part.get("PartNumber").or(part.text("Name").strip_prefix(upload_id))?;
                let etag = part.text("ETag").trim_matches('"').to_owned();
                Some((number.parse::<u16>().ok()?, (etag, part.text("Size").parse::<u64>().ok()?)))
            }));
            marker = page.text("NextPartNumberMarker").to_owned();
            if page.text("IsTruncated") != "true" || marker.is_empty() {
                return Ok(Some(all));
            }
        }
    }

    /// Sends one part, the next bytes of `body`; returns its ETag.
    ///
    /// # Errors
    /// Any [`Error`]; sending the part again replaces it.
    pub async fn send_part(
        &self,
        version: &Version,
        upload_id: &str,
        part: &Part,
        body: &mut BodyReader,
    ) -> Result<String, Error> {
        let mut extra = self.extra(Ask::Part, version);
        extra.headers.extend(content_md5(&part.etag).map(|md5| ("content-md5".to_owned(), md5)));
        let request = self.request(Method::PUT, &version.key).extra(extra);
        let request = if !self.is_azure() {
            request.query("partNumber", &part.number.to_string()).query("uploadId", upload_id)
        } else if part.size_bytes > 0 {
            request.query("comp", "block").query("blockid", &azure::block_id(upload_id, part.number))
        } else {
            // Azure has no empty blocks.
            return Ok(String::new());
        };
        let saves_memory = self.saves_memory(part.size_bytes);
        let sent = body.feed(part.size_bytes, saves_memory, async |bytes| {
            let sent = request.body(bytes.into_inner(), part.size_bytes).send().await;
            sent.map_err(|error| if saves_memory { self.unsigned_failed(part.size_bytes, error) } else { error })
        });
        Ok(self.limited(sent).await?.etag().to_owned())
    }

    /// Completes the upload; returns the object's id at the target.
    ///
    /// # Errors
    /// Any [`Error`]; [`Error::NotFound`]: the upload no longer exists, perhaps because it is complete.
    pub async fn end_upload(&self, version: &Version, upload_id: &str, parts: &Parts) -> Result<String, Error> {
        let mut extra = self.extra(Ask::Complete, version);
        if let Some(birth) = version.birth.as_ref().filter(|_| self.is_azure()) {
            extra.headers = self.object_headers(version, birth, &PutOptions { object_lock: false, now_millis: 0 })?;
            let mut list = Element::new("BlockList", "");
            for (number, _) in parts.iter().filter(|(_, (_, size_bytes))| *size_bytes > 0) {
                list.children.push(Element::new("Latest", &azure::block_id(upload_id, *number)));
            }
            let request = self.request(Method::PUT, &version.key).query("comp", "blocklist").extra(extra);
            return Ok(self.limited(request.bytes(list.to_string().into()).send()).await?.etag().to_owned());
        }
        let part = |(number, (etag, _)): (&u16, &(String, u64))| {
            CompletedPart::builder().part_number(i32::from(*number)).e_tag(format!("\"{etag}\"")).build()
        };
        let parts = CompletedMultipartUpload::builder().set_parts(Some(parts.iter().map(part).collect())).build();
        let request = self.client.complete_multipart_upload().bucket(&self.bucket).key(&version.key);
        let patience = TimeoutConfig::builder().read_timeout(ASSEMBLY_MAX).build();
        let request = request.upload_id(upload_id).multipart_upload(parts).customize().with(extra);
        let request = request.config_override(Builder::default().timeout_config(patience));
        let done = self.limited(async { request.send().await.map_err(of) }).await?;
        let id = if self.is_mirror() { done.e_tag().map(|etag| etag.trim_matches('"')) } else { done.version_id() };
        self.assigned_version_id(version, id).await
    }

    /// Aborts a multipart upload. Aborting one that does not exist succeeds.
    ///
    /// # Errors
    /// Any [`Error`] but [`Error::NotFound`].
    pub async fn abort_upload(&self, key: &str, upload_id: &str) -> Result<(), Error> {
        if !self.is_azure() {
            self.found(self.request(Method::DELETE, key).query("uploadId", upload_id).bytes("".into())).await?;
        }
        Ok(())
    }
}
