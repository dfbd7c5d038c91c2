//! The demo's workload: the files of a directory, objects of boundary sizes, overwrites, concurrent writes to one key
//! at two sites, tags, deletes, version deletes, and one multipart upload of 20 MiB.
use super::BUCKET;
use super::files::pattern;
pub use super::files::{Input, inputs};
use super::sites::Site;
use super::steps::Steps;
use anyhow::Context;
use aws_sdk_s3::Client;
use aws_sdk_s3::primitives::ByteStream;
use aws_sdk_s3::types::{CompletedMultipartUpload, CompletedPart, Tag, Tagging};
use bytes::Bytes;
use futures::stream::{self, StreamExt, TryStreamExt};
use std::path::Path;

/// Concurrent requests to each site.
const AT_ONCE: usize = 8;
/// Parts of the multipart upload, each of the least size that S3 allows. Together they exceed the 16 MiB above which a
/// version is replicated in resumable chunks.
const PARTS: usize = 4;
const PART_BYTES: usize = 5 << 20;
/// Object sizes that lie at the limits of inline shards, blocks and stripes.
const SIZES: [usize; 8] = [0, 1, 4 << 10, 64 << 10, (1 << 20) - 1, 1 << 20, (4 << 20) + 1, 9 << 20];
/// One file in this many is overwritten.
const OVERWRITE_EVERY: usize = 7;
/// Keys written on two sites at once.
const CONTESTED: usize = 24;

/// The writes of the demo: before, during and after the outage of a site.
pub struct Load {
    inputs: Vec<Input>,
    steps: Steps,
}

impl Load {
    /// Creates a workload that uploads these files.
    pub fn new(inputs: Vec<Input>) -> Self {
        Load::with_steps(inputs, Steps::default())
    }

    /// Like [`Load::new`], and counts the uploads in `steps`.
    pub(super) fn with_steps(inputs: Vec<Input>, steps: Steps) -> Self {
        Load { inputs, steps }
    }

    /// Runs the phase before the outage: new objects at every site, concurrent writes, a multipart upload and tags.
    pub async fn first_half(&self, sites: &super::sites::Sites) -> anyhow::Result<()> {
        let sites = sites.all();
        let half = self.inputs.len().div_ceil(2);
        self.steps.expect(half + 2 * CONTESTED + PARTS + SIZES.len(), "uploads");

        let contest = self.write_same_keys_concurrently(&sites[0], &sites[1], "first");
        let large = self.multipart(&sites[0].client, "large/multipart.bin");
        let sizes = self.sizes(&sites[sites.len() - 1]);
        tokio::try_join!(self.put_all(sites, &self.inputs[..half]), contest, large, sizes)?;
        self.tag(sites).await
    }

    /// Runs the phase during the outage on the remaining sites: the other files, overwrites, deletes and version
    /// deletes.
    pub async fn second_half(&self, sites: &[Site]) -> anyhow::Result<()> {
        let half = self.inputs.len().div_ceil(2);
        let overwrites = self.inputs.len().div_ceil(OVERWRITE_EVERY);
        self.steps.expect(self.inputs.len() - half + overwrites + 2 * CONTESTED, "uploads");

        let contest = self.write_same_keys_concurrently(&sites[0], &sites[1], "second");
        tokio::try_join!(self.put_all(sites, &self.inputs[half..]), self.overwrite(sites), contest)?;
        self.delete(sites).await
    }

    /// Runs the phase after the outage: writes objects at the restarted site.
    pub async fn after_return(&self, site: &Site) -> anyhow::Result<()> {
        for input in self.inputs.iter().take(10) {
            self.put_file(&site.client, &format!("after/{}", input.key), &input.path).await?;
        }
        Ok(())
    }

    async fn put_all(&self, sites: &[Site], inputs: &[Input]) -> anyhow::Result<()> {
        stream::iter(inputs.iter().enumerate())
            .map(|(i, input)| self.put_file(&sites[i % sites.len()].client, &input.key, &input.path))
            .buffer_unordered(AT_ONCE * sites.len())
            .try_for_each(|()| async { Ok(()) })
            .await
    }

    /// Writes the same keys at two sites concurrently.
    async fn write_same_keys_concurrently(&self, a: &Site, b: &Site, round: &str) -> anyhow::Result<()> {
        stream::iter(0..CONTESTED)
            .map(|i| async move {
                let key = format!("contested/{i}");
                let (on_a, on_b) = (format!("{round} on {}", a.name), format!("{round} on {}", b.name));
                let at_a = self.put_bytes(&a.client, &key, on_a.into());
                let at_b = self.put_bytes(&b.client, &key, on_b.into());
                tokio::try_join!(at_a, at_b)?;
                anyhow::Ok(())
            })
            .buffer_unordered(AT_ONCE)
            .try_for_each(|()| async { Ok(()) })
            .await
    }

    async fn overwrite(&self, sites: &[Site]) -> anyhow::Result<()> {
        stream::iter(self.inputs.iter().step_by(OVERWRITE_EVERY).enumerate())
            .map(|(i, input)| {
                let client = &sites[(i + 1) % sites.len()].client;
                self.put_bytes(client, &input.key, Bytes::from(format!("overwritten {i}: {}", input.key)))
            })
            .buffer_unordered(AT_ONCE)
            .try_for_each(|()| async { Ok(()) })
            .await
    }

    /// Sets tags, often on another site than the one that wrote the object.
    async fn tag(&self, sites: &[Site]) -> anyhow::Result<()> {
        for (i, input) in self.inputs.iter().step_by(20).enumerate() {
            let client = &sites[i % sites.len()].client;
            let tag = Tag::builder().key("demo").value(format!("tag-{i}")).build()?;
            let set = Tagging::builder().tag_set(tag).build()?;
            let tagged = client.put_object_tagging().bucket(BUCKET).key(&input.key).tagging(set).send().await;
            match tagged {
                Ok(_) => {}
                // The object is not at this site yet, because replication is asynchronous.
                Err(e) if e.raw_response().is_some_and(|r| r.status().as_u16() == 404) => {}
                Err(e) => return Err(e).with_context(|| format!("cannot tag {}", input.key)),
            }
        }
        Ok(())
    }

    async fn delete(&self, sites: &[Site]) -> anyhow::Result<()> {
        for (i, input) in self.inputs.iter().step_by(11).enumerate() {
            let client = &sites[i % sites.len()].client;
            let made = client.delete_object().bucket(BUCKET).key(&input.key).send().await;
            let made = made.with_context(|| format!("cannot delete {}", input.key))?;
            if i % 3 == 0 {
                // Removing the marker brings the object back.
                let id = made.version_id().context("the delete response has no version ID")?;
                client.delete_object().bucket(BUCKET).key(&input.key).version_id(id).send().await?;
            }
        }
        for (i, input) in self.inputs.iter().step_by(13).enumerate() {
            let client = &sites[i % sites.len()].client;
            let listed = client.list_object_versions().bucket(BUCKET).prefix(&input.key).send().await?;
            let oldest = listed.versions().iter().rfind(|v| v.key() == Some(&input.key));
            if let Some(id) = oldest.and_then(|v| v.version_id()) {
                client.delete_object().bucket(BUCKET).key(&input.key).version_id(id).send().await?;
            }
        }
        Ok(())
    }

    async fn put_file(&self, client: &Client, key: &str, path: &Path) -> anyhow::Result<()> {
        let bytes = tokio::fs::read(path).await.with_context(|| format!("cannot read {}", path.display()))?;
        self.put_bytes(client, key, bytes.into()).await
    }

    async fn put_bytes(&self, client: &Client, key: &str, bytes: Bytes) -> anyhow::Result<()> {
        let put = client.put_object().bucket(BUCKET).key(key).body(ByteStream::from(bytes));
        let put = put.metadata("written-by", "isthmus demo").content_type("application/octet-stream");
        put.send().await.with_context(|| format!("cannot upload {key}"))?;
        self.steps.advance();
        Ok(())
    }

    /// Writes one object of each of the [`SIZES`].
    async fn sizes(&self, site: &Site) -> anyhow::Result<()> {
        for size in SIZES {
            self.put_bytes(&site.client, &format!("sizes/{size}"), pattern(size, size as u64)).await?;
        }
        Ok(())
    }

    async fn multipart(&self, client: &Client, key: &str) -> anyhow::Result<()> {
        let begun = client.create_multipart_upload().bucket(BUCKET).key(key).send().await;
        let upload = begun.context("cannot start the multipart upload")?;
        let id = upload.upload_id().context("the response has no upload ID")?;
        let parts: Vec<CompletedPart> = stream::iter(1..=PARTS)
            .map(|number| async move {
                let body = ByteStream::from(pattern(PART_BYTES, number as u64));
                let number = i32::try_from(number)?;
                let request = client.upload_part().bucket(BUCKET).key(key).upload_id(id);
                let sent = request.part_number(number).body(body).send().await?;
                self.steps.advance();
                let part = CompletedPart::builder().part_number(number).set_e_tag(sent.e_tag);
                anyhow::Ok(part.set_checksum_crc32(sent.checksum_crc32).build())
            })
            .buffered(2)
            .try_collect()
            .await
            .context("cannot upload a part")?;
        let parts = CompletedMultipartUpload::builder().set_parts(Some(parts)).build();
        let complete = client.complete_multipart_upload().bucket(BUCKET).key(key).upload_id(id).multipart_upload(parts);
        complete.send().await.context("cannot complete the multipart upload")?;
        Ok(())
    }
}
