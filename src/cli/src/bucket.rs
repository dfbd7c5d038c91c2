//! `isthmus bucket`: creates, lists, configures and inspects buckets.
pub mod consumers;
pub mod diff;
mod expire;
mod free;
pub mod lifecycle;
pub mod list;
pub mod locks;
mod restore;
mod settings;
pub(crate) mod teams;
mod trace;

use super::RequestArgs;
use crate::shared::client::{TIMEOUT, api, call};
use crate::shared::output::{self, Format};
use crate::shared::remote::Remote;
use crate::shared::resource::Switch;
use crate::shared::socket::Error;
use crate::shared::target;
use crate::shared::values::{NONE, bucket_name, tag_pairs};
use crate::shared::watch::WatchedArgs;
use crate::storage::plan;
use anyhow::{Context, anyhow};
use base64::prelude::{BASE64_STANDARD, Engine};
use hyper::{Method, StatusCode};
use isthmus_admin::operations::BucketQuota;
use isthmus_support::exit;
use serde::Deserialize;

#[derive(clap::Subcommand, Debug)]
pub(super) enum BucketCommand {
    /// List the buckets, with their quota usage, current objects, old versions, recoverable data and open uploads.
    List(WatchedArgs),
    /// Create a bucket, with versioning enabled.
    Add {
        #[command(flatten)]
        bucket: OneBucket,
        /// Enable Object Lock, which cannot be disabled again.
        #[arg(long)]
        object_lock: bool,
        /// Leave versioning off. Replication turns it on.
        #[arg(long, conflicts_with = "object_lock")]
        no_versioning: bool,
    },
    /// Show a bucket's versioning, policy, encryption, retention, tags, lifecycle rules and quota.
    Show(OneBucket),
    /// Change a bucket's versioning, policy, encryption, retention or tags.
    Set {
        #[command(flatten)]
        bucket: OneBucket,
        #[command(flatten)]
        settings: settings::Settings,
    },
    /// Remove an empty bucket. With site replication, peers remove their copies too, unless other versions remain there.
    Remove(OneBucket),
    /// Show who deleted a bucket, when, and from where. For its objects, use `isthmus object who-deleted`.
    WhoDeleted(OneBucket),
    /// Watch the S3 requests as they arrive, for all buckets or for one.
    #[command(visible_alias = "watch")]
    Trace(trace::Args),
    /// Free the old and deleted versions that only a bucket's recovery window keeps at this site.
    Free(free::FreeArgs),
    /// Restore a bucket to an earlier time at all sites, even a deleted one. Without --to, show its changes over time.
    Restore(restore::Args),
    /// Resolve a bucket's conflict in site replication. No object is deleted.
    Resolve {
        #[command(flatten)]
        bucket: OneBucket,
        /// Keep a bucket that was deleted at another site, and replicate it there again.
        #[arg(long, required_unless_present = "merge_with", conflicts_with = "merge_with")]
        keep: bool,
        /// Merge the bucket with this peer's bucket of the same name, whose owner and settings then apply to the objects of
        /// both. This cannot be undone.
        #[arg(long, value_name = "PEER")]
        merge_with: Option<String>,
    },
    /// Give an existing bucket to a team, whose Bucket resource can then bind it. Any other team loses it.
    Assign {
        #[command(flatten)]
        bucket: OneBucket,
        /// Put the bucket in this BucketClass, which replicates it to the class's peers.
        #[arg(long)]
        class: String,
        /// Give the bucket to this namespace.
        #[arg(long)]
        namespace: String,
    },
    /// Take a bucket from its team and its class. It keeps its objects and settings.
    Unassign(OneBucket),
    /// Show or change a bucket's quota.
    Quota {
        #[command(flatten)]
        bucket: OneBucket,
        /// Limit the total size of all versions, for example to 10GiB.
        #[arg(long, value_name = "SIZE|none", value_parser = size_limit)]
        size: Option<Limit>,
        /// Limit the number of versions.
        #[arg(long, value_name = "COUNT|none", value_parser = count_limit)]
        objects: Option<Limit>,
    },
    /// List the teams' Buckets and BucketAccesses, with their readiness, size and lag.
    Teams {
        /// Show only this namespace.
        namespace: Option<String>,
        #[command(flatten)]
        request: RequestArgs,
    },
    /// Delete a bucket's objects, old versions or open uploads automatically after some days.
    Expire(expire::Args),
    /// Preview a bucket's lifecycle rules and show their progress, or apply new rules.
    Lifecycle(lifecycle::Args),
    /// List the Object Lock retention and legal hold of each version in a bucket.
    Locks(locks::Args),
    /// Compare a bucket's versions at two sites.
    Diff {
        /// Name of the bucket.
        bucket: String,
        /// Profile, directory or URL of the first site.
        a: String,
        /// Profile, directory or URL of the second site.
        b: String,
        /// Choose the output format.
        #[arg(short, long, value_enum, default_value_t = Format::Table)]
        output: Format,
    },
    /// List the consumers of the change feeds and their backlog.
    Consumers(WatchedArgs),
    /// Remove an unused change feed consumer, so that the store stops retaining changes for it.
    DropConsumer(consumers::DropArgs),
}

#[derive(clap::Args, Debug)]
pub(super) struct OneBucket {
    /// Name of the bucket.
    #[arg(value_name = "BUCKET", value_parser = bucket_name)]
    name: String,
    #[command(flatten)]
    request: RequestArgs,
}

/// A limit of a quota, or its absence.
type Limit = Option<u64>;

fn size_limit(text: &str) -> anyhow::Result<Limit> {
    let bytes = plan::parse_size(text).filter(|bytes| (0.0..u64::MAX as f64).contains(bytes)).map(|bytes| bytes as u64);
    (text != NONE).then(|| bytes.context("expected a size such as 10GiB, or none")).transpose()
}

fn count_limit(text: &str) -> anyhow::Result<Limit> {
    (text != NONE).then(|| text.parse().context("expected a whole number, or none")).transpose()
}

fn limits(quota: &BucketQuota) -> String {
    let size = quota.bytes.map_or("unlimited".into(), output::bytes);
    let objects = quota.objects.map_or("unlimited".into(), |count| count.to_string());
    let place = quota.declared_in.as_ref().map(|place| format!("; declared in {place}")).unwrap_or_default();
    format!("size {size}, objects {objects}{place}")
}

impl BucketCommand {
    pub async fn run(self) -> Result<u8, Error> {
        Ok(match self {
            Self::List(args) => args.watch.run(async || list::run(&args.request).await).await,
            Self::Add { bucket, object_lock, no_versioning } => {
                Bucket::at(bucket)?.create(object_lock, !no_versioning).await?
            }
            Self::Show(bucket) => settings::show(&Bucket::at(bucket)?).await?,
            Self::Set { bucket, settings } => settings.apply(&Bucket::at(bucket)?).await?,
            Self::Remove(bucket) => {
                let bucket = Bucket::at(bucket)?;
                bucket.write("", None).await?;
                bucket.done("removed")
            }
            Self::WhoDeleted(bucket) => super::object::deletes::of_bucket(&bucket.request, &bucket.name).await?,
            Self::Trace(args) => Box::pin(trace::run(args)).await?,
            Self::Free(args) => free::free(&args).await?,
            Self::Restore(args) => args.run().await?,
            Self::Resolve { bucket, keep, merge_with } => {
                Bucket::at(bucket)?.resolve(merge_with.filter(|_| !keep)).await?
            }
            Self::Assign { bucket, class, namespace } => Bucket::at(bucket)?.assign(&class, &namespace).await?,
            Self::Unassign(bucket) => Bucket::at(bucket)?.unassign().await?,
            Self::Quota { bucket, size, objects } => Bucket::at(bucket)?.quota(size, objects).await?,
            Self::Teams { namespace, request } => teams::run(&request, namespace.as_deref()).await?,
            Self::Expire(args) => Box::pin(args.run()).await?,
            Self::Lifecycle(args) => lifecycle::run(&args).await,
            Self::Locks(args) => locks::run(&args).await,
            Self::Diff { bucket, a, b, output } => {
                let [a, b] = [a, b].map(|site| target::find(&site).map_err(Error::refused));
                diff::run(&a?, &b?, &bucket, output).await
            }
            Self::Consumers(args) => args.watch.run(async || consumers::run(&args).await).await,
            Self::DropConsumer(args) => consumers::drop_one(&args).await,
        })
    }
}

/// A bucket at a site's S3 endpoint.
struct Bucket {
    name: String,
    request: RequestArgs,
    remote: Remote,
}

#[derive(Default, Deserialize)]
#[serde(default, rename_all = "PascalCase")]
struct S3Error {
    code: String,
    message: String,
}

impl Bucket {
    fn at(OneBucket { name, request }: OneBucket) -> Result<Bucket, Error> {
        Ok(Bucket { remote: Remote::of_site(&request.socket)?, name, request })
    }

    /// Sends an S3 request. `query` is empty, or names a setting, as `?tagging` does. Returns `None` if that is not set.
    async fn send(
        &self,
        method: Method,
        query: &str,
        headers: &[(&str, &str)],
        body: &str,
    ) -> Result<Option<String>, Error> {
        let name = &self.name;
        let path = format!("/{name}{query}");
        let is_read = method.is_safe();
        let headers = &[headers, &[("x-standby-repair", "true")]].concat();
        let answer =
            tokio::time::timeout(TIMEOUT, self.remote.send(method, &path, headers, body.to_owned().into())).await;
        let (status, body) = answer.context("the site did not answer").flatten().map_err(Error::Unknown)?;
        let body = String::from_utf8_lossy(&body);
        if status.is_success() {
            return Ok(Some(body.into()));
        }
        let S3Error { code, message } = quick_xml::de::from_str(&body).unwrap_or_default();
        if is_read && status == StatusCode::NOT_FOUND && code != "NoSuchBucket" {
            return Ok(None);
        }
        let error = anyhow!("bucket {name}: {} ({status})", if message.is_empty() { code } else { message });
        Err(if status.is_client_error() { Error::refused(error) } else { Error::Unknown(error) })
    }

    /// Writes a setting, or removes it if there is no document.
    async fn write(&self, query: &str, document: Option<&str>) -> Result<(), Error> {
        let Some(document) = document else { return self.send(Method::DELETE, query, &[], "").await.map(drop) };
        let md5 = BASE64_STANDARD.encode(fast_md5::digest(document.as_bytes()));
        self.send(Method::PUT, query, &[("content-md5", &md5)], document).await.map(drop)
    }

    fn done(&self, what: &str) -> u8 {
        output::done(self.request.output, &format!("bucket {} {what}", self.name))
    }

    async fn create(&self, object_lock: bool, is_versioned: bool) -> Result<u8, Error> {
        // Creating one's own bucket again can succeed, and would then change its versioning.
        if let Ok(Some(_)) = self.send(Method::HEAD, "", &[], "").await {
            return Err(Error::Refused(format!("bucket {} already exists", self.name)));
        }
        let lock = object_lock.then_some(("x-amz-bucket-object-lock-enabled", "true"));
        self.send(Method::PUT, "", lock.as_slice(), "").await?;
        if is_versioned && !object_lock {
            let enabled = self.write("?versioning", Some(&settings::versioning(Switch::On))).await;
            enabled.inspect_err(|_| eprintln!("WARNING  the bucket was created, but without versioning"))?;
        }
        Ok(self.done("created"))
    }

    async fn resolve(&self, merge_with: Option<String>) -> Result<u8, Error> {
        let mut query = vec![("bucket", self.name.as_str())];
        query.extend(merge_with.as_deref().map(|peer| ("merge_with", peer)));
        let resolved =
            call(&self.request.socket, api::RESOLVE_BUCKET).through(&self.remote).query(&query).send().await?;
        let outcome = match resolved.merged_with {
            Some(peer) if resolved.awaits_replicate => {
                format!("allowed to merge with the one at {peer}, which `isthmus replicate` now does")
            }
            Some(peer) => format!("merged with the one at {peer}"),
            None => "kept".into(),
        };
        Ok(self.done(&outcome))
    }

    async fn assign(&self, class: &str, namespace: &str) -> Result<u8, Error> {
        let query = [("bucket", self.name.as_str()), ("class", class), ("namespace", namespace)];
        call(&self.request.socket, api::ASSIGN_BUCKET).through(&self.remote).query(&query).send().await?;
        let teams = call(&self.request.socket, api::GET_TEAMS).query(&[("fresh", "true")]).read().await;
        if let Some(warning) = teams::quota_warning(teams, class, namespace) {
            eprintln!("WARNING  {warning}");
        }
        Ok(self.done(&format!("assigned to namespace {namespace} in class {class}")))
    }

    async fn unassign(&self) -> Result<u8, Error> {
        let query = [("bucket", self.name.as_str())];
        call(&self.request.socket, api::UNASSIGN_BUCKET).through(&self.remote).query(&query).send().await?;
        Ok(self.done("unassigned"))
    }

    async fn quota(&self, bytes: Option<Limit>, objects: Option<Limit>) -> Result<u8, Error> {
        let request =
            |operation| call(&self.request.socket, operation).through(&self.remote).query(&[("bucket", &self.name)]);
        let mut quota = request(api::GET_QUOTA).send().await?;
        if bytes.is_some() || objects.is_some() {
            quota.bytes = bytes.unwrap_or(quota.bytes);
            quota.objects = objects.unwrap_or(quota.objects);
            quota = request(api::SET_QUOTA).json(&quota).send().await?;
        }
        output::data_or(self.request.output, &quota, || say!("QUOTA  bucket {}: {}", self.name, limits(&quota)));
        Ok(exit::OK)
    }
}
