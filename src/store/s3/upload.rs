//! Multipart uploads. The parts are those of the original upload, so that the ETag is the same. The target knows
//! which parts it already has; the caller remembers the upload's id and decides which part comes next.
use super::dialect::Ask;
use super::error::of;
use super::patience::ASSEMBLY_MAX;
use super::send::{BodyReader, PutOptions, content_md5, with_encryption_advice};
use super::{Error, Target, WithExtra};
use aws_sdk_s3::config::Builder;
use aws_sdk_s3::config::timeout::TimeoutConfig;
use aws_sdk_s3::types::{CompletedMultipartUpload, CompletedPart};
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
        begun
            .upload_id()
            .map(str::to_string)
            .ok_or_else(|| Error::Refused("the CreateMultipartUpload response has no upload ID".into()))
    }

    /// Lists the parts of a multipart upload that the target already has. Returns `None` if the upload no longer exists.
    ///
    /// # Errors
    /// Any [`Error`] but [`Error::NotFound`].
    pub async fn parts_of(&self, key: &str, upload_id: &str) -> Result<Option<Parts>, Error> {
        let mut all = Parts::new();
        let mut marker = None;
        loop {
            let request = self.client.list_parts().bucket(&self.bucket).key(key).upload_id(upload_id);
            let request = request.set_part_number_marker(marker);
            let page = match self.limited(async { request.send().await.map_err(of) }).await {
                Ok(page) => page,
                Err(Error::NotFound) => return Ok(None),
                Err(e) => return Err(e),
            };
            let part = |p: &aws_sdk_s3::types::Part| {
                let number = u16::try_from(p.part_number()?).ok()?;
                let size = u64::try_from(p.size()?).ok()?;
                Some((number, (p.e_tag()?.trim_matches('"').to_string(), size)))
            };
            all.extend(page.parts().iter().filter_map(part));
            marker = page.next_part_number_marker().map(str::to_string);
            if page.is_truncated() != Some(true) || marker.is_none() {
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
        let extra = self.extra(Ask::Part, version);
        let length = i64::try_from(part.size_bytes).map_err(|_| Error::Refused("a part is too large".into()))?;
        let request = self.client.upload_part().bucket(&self.bucket).key(&version.key).upload_id(upload_id);
        let request = request.part_number(i32::from(part.number)).content_length(length);
        let request = request.set_content_md5(content_md5(&part.etag));
        let saves_memory = self.saves_memory(part.size_bytes);
        let sent = body.feed(part.size_bytes, saves_memory, async |bytes| {
            let sent = request.body(bytes).customize().with(extra).send().await.map_err(of);
            sent.map_err(|error| if saves_memory { self.unsigned_failed(part.size_bytes, error) } else { error })
        });
        let sent = self.limited(sent).await?;
        Ok(sent.e_tag().unwrap_or_default().trim_matches('"').to_string())
    }

    /// Completes the upload; returns the object's id at the target.
    ///
    /// # Errors
    /// Any [`Error`]; [`Error::NotFound`]: the upload no longer exists, perhaps because it is complete.
    pub async fn end_upload(&self, version: &Version, upload_id: &str, parts: &Parts) -> Result<String, Error> {
        let extra = self.extra(Ask::Complete, version);
        let part = |(number, (etag, _)): (&u16, &(String, u64))| {
            CompletedPart::builder().part_number(i32::from(*number)).e_tag(format!("\"{etag}\"")).build()
        };
        let parts = CompletedMultipartUpload::builder().set_parts(Some(parts.iter().map(part).collect())).build();
        let request = self.client.complete_multipart_upload().bucket(&self.bucket).key(&version.key);
        let patience = TimeoutConfig::builder().read_timeout(ASSEMBLY_MAX).build();
        let request = request.upload_id(upload_id).multipart_upload(parts).customize().with(extra);
        let request = request.config_override(Builder::default().timeout_config(patience));
        let done = self.limited(async { request.send().await.map_err(of) }).await?;
        self.given_id(version, done.version_id()).await
    }

    /// Aborts a multipart upload. Aborting one that does not exist succeeds.
    ///
    /// # Errors
    /// Any [`Error`] but [`Error::NotFound`].
    pub async fn abort_upload(&self, key: &str, upload_id: &str) -> Result<(), Error> {
        let request = self.client.abort_multipart_upload().bucket(&self.bucket).key(key).upload_id(upload_id);
        match self.limited(async { request.send().await.map_err(of) }).await {
            Ok(_) | Err(Error::NotFound) => Ok(()),
            Err(e) => Err(e),
        }
    }
}
