//! Reads a few versions, to find missing permissions and to estimate how long reading all of them takes.
use crate::migration::error::Error;
use crate::migration::old_store::retry;
use crate::s3;
use crate::s3::rest::{Request, Rest};
use futures::TryStreamExt;
use hyper::Method;
use isthmus_support::words;
use std::sync::atomic::{AtomicU64, Ordering};
use std::time::Duration;
use tokio::time::{Instant, timeout};

/// Up to this size, the time depends on the number of versions rather than on their bytes.
const SMALL_BYTES_MAX: u64 = 256 << 10;
/// The most versions of each size class that are read, all at once.
const VERSIONS_MAX: usize = 64;
/// The most bytes that are read of one version.
const READ_BYTES_MAX: u64 = 8 << 20;
/// The longest measurement of one size class.
const MEASURE_FOR: Duration = Duration::from_secs(5);

/// One version at the old store.
#[derive(Clone)]
pub struct ListedVersion {
    pub bucket: String,
    pub key: String,
    pub id: String,
    pub size_bytes: u64,
}

/// Small and large versions, spread evenly over all listings.
#[derive(Default)]
pub struct Sample {
    small: SizeClass,
    large: SizeClass,
}

#[derive(Default)]
struct SizeClass {
    /// The sampled versions: one of every `1 << halvings`.
    chosen: Vec<ListedVersion>,
    halvings: u32,
    versions: u64,
    bytes: u64,
}

/// What a measurement has read so far.
#[derive(Default)]
struct Progress {
    versions: AtomicU64,
    bytes: AtomicU64,
}

impl Sample {
    pub fn add(&mut self, version: ListedVersion) {
        let class = if version.size_bytes <= SMALL_BYTES_MAX { &mut self.small } else { &mut self.large };
        class.bytes = class.bytes.saturating_add(version.size_bytes);
        if class.versions.trailing_zeros() >= class.halvings {
            class.chosen.push(version);
        }
        class.versions += 1;
        if class.chosen.len() > VERSIONS_MAX {
            class.chosen = std::mem::take(&mut class.chosen).into_iter().step_by(2).collect();
            class.halvings += 1;
        }
    }

    /// Reads the sample, and extrapolates to all versions that were added.
    pub async fn estimate_seconds(&self, rest: &Rest) -> Result<u64, Error> {
        let small = self.small.extrapolate(rest, self.small.versions, |read| read.versions).await?;
        let large = self.large.extrapolate(rest, self.large.bytes, |read| read.bytes).await?;
        Ok((small + large).ceil() as u64)
    }
}

impl SizeClass {
    /// Returns the seconds that it takes to read `total` of the `unit`.
    async fn extrapolate(&self, rest: &Rest, total: u64, unit: fn(Progress) -> AtomicU64) -> Result<f64, Error> {
        if total == 0 {
            return Ok(0.0);
        }
        // A migration reuses its connections, so opening them must not count.
        let heads: Vec<_> = self.chosen.iter().map(|version| version.request(rest, Method::HEAD).send()).collect();
        drop(timeout(MEASURE_FOR, futures::future::join_all(heads)).await);
        let progress = Progress::default();
        let start = Instant::now();
        let reads: Vec<_> = self.chosen.iter().map(|version| version.read(rest, READ_BYTES_MAX, &progress)).collect();
        let results = timeout(MEASURE_FOR, futures::future::join_all(reads)).await.unwrap_or_default();
        let done = unit(progress).into_inner();
        if done == 0 {
            let error =
                results.into_iter().find_map(Result::err).unwrap_or(s3::Error::Silent("no data arrived".into()));
            return Err(Error::reading("a sample of objects", "s3:GetObject", error));
        }
        Ok(start.elapsed().as_secs_f64() * total as f64 / done as f64)
    }
}

impl ListedVersion {
    fn request(&self, rest: &Rest, method: Method) -> Request {
        rest.object(method, &self.bucket, &self.key).query("versionId", &self.id)
    }

    async fn read(&self, rest: &Rest, bytes_max: u64, progress: &Progress) -> Result<(), s3::Error> {
        let mut request = self.request(rest, Method::GET);
        if self.size_bytes > bytes_max {
            request = request.header("range", format!("bytes=0-{}", bytes_max - 1));
        }
        let mut body = request.send().await?.stream();
        while let Some(chunk) = body.try_next().await.map_err(|error| s3::Error::Unreachable(error.to_string()))? {
            progress.bytes.fetch_add(chunk.len() as u64, Ordering::Relaxed);
        }
        progress.versions.fetch_add(1, Ordering::Relaxed);
        Ok(())
    }

    /// Tries each kind of request that copying this version needs. Without some of these permissions a store omits tags
    /// and locks from its responses instead of failing.
    pub async fn missing_permissions(&self, rest: &Rest, is_minio: bool, has_lock: bool) -> Vec<Error> {
        let read = if is_minio { "s3:GetObject" } else { "s3:GetObjectVersion" };
        let mut queries = vec![("tagging", format!("{read}Tagging"))];
        if has_lock {
            queries.extend([
                ("retention", "s3:GetObjectRetention".into()),
                ("legal-hold", "s3:GetObjectLegalHold".into()),
            ]);
        }
        let progress = Progress::default();
        let mut results = vec![("data", read.to_owned(), retry(|| self.read(rest, 1, &progress)).await)];
        for (query, permission) in queries {
            let result = retry(|| self.request(rest, Method::GET).query(query, "").send()).await;
            results.push((query, permission, result.map(drop)));
        }
        let object = words::object(&self.bucket, &self.key);
        let errors = results.into_iter().filter_map(|(part, permission, result)| match result {
            // The version has no such attribute, or was deleted in the meantime.
            Ok(()) | Err(s3::Error::NotFound | s3::Error::Refused(_)) => None,
            Err(error) => Some(Error::reading(&format!("the {part} of {object}"), &permission, error)),
        });
        errors.collect()
    }
}
