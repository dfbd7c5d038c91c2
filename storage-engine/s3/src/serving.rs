//! The health URLs that tell a load balancer in front of several sites whether to send clients to this one, and the operation
//! with which the replicator reads their state and says whether the site has caught up. A site in a failover group that has not
//! caught up also refuses to list objects, or to say that one is absent.
use super::minio::availability::Availability;
use super::minio::health::{HealthCheck, is_unsigned_read, problem};
use super::minio::response;
use hyper::{HeaderMap, Method, StatusCode, Uri};
use s3s::{HttpResponse, S3Error, S3Result, s3_error};
use serde::{Deserialize, Serialize};
use serde_json::json;
use std::collections::BTreeMap;
use storage_drive::Space;
use storage_object::bucket::name;
pub use storage_object::freshness::{Freshness, Verdict};
use storage_object::gaps::{Cause, Gap};
use storage_object::pools::{PoolState, SetStatus};
use storage_object::site_roles::Role;
use storage_object::{Completeness, Error, Objects};

/// The name of the operation in the private API.
pub const OPERATION: &str = "Serving";

storage_core::word_enum! {
    /// Why clients should not be sent to this site.
    #[derive(Clone, Copy, Debug, PartialEq, Eq, Serialize, Deserialize)]
    pub enum Obstacle {
        Standby = "this site is a standby, or has not confirmed that it is still active",
        Drill = "a failover drill blocks the bucket",
        Resyncing = "this site has lost data and is resyncing",
        Starting = "no replicator has checked the store since it started",
        CatchingUp = "this site is catching up with its peers",
        NoSynchronousPeer = "a synchronous rule cannot reach enough peers",
        Full = "the drives are full",
        #[serde(other)]
        Unavailable = "the store cannot serve requests; see isthmus status",
    }
    /// Describes the obstacle. Anybody can read this, so it names no site or bucket.
    pub fn message;
}

impl Obstacle {
    /// Builds the response of a health URL that fails.
    pub fn response(self) -> HttpResponse {
        answer(StatusCode::SERVICE_UNAVAILABLE, self, self.message())
    }
}

/// The state of the health URLs.
#[derive(Clone, Debug, Serialize, Deserialize)]
pub struct Serving {
    pub verdict: Verdict,
    pub reads: Option<Obstacle>,
    pub writes: Option<Obstacle>,
    /// The end of the change feed, from which the replicator detects the loss of all buckets.
    pub end: Vec<u8>,
    /// Whether the site is a standby in the group that has all buckets.
    #[serde(default)]
    pub is_standby: bool,
    /// The members of the site's failover groups, each with whether it owes this site a backlog.
    #[serde(default)]
    pub owing: BTreeMap<String, bool>,
    /// The buckets that show only a part of a replicated batch.
    #[serde(default, skip_serializing_if = "Vec::is_empty")]
    pub torn_buckets: Vec<String>,
}

/// Applies a replicator's verdict, if there is one, and returns the state afterwards.
pub async fn exchange(objects: &Objects, verdict: Option<Verdict>) -> Serving {
    let verdict = objects.freshness.update_freshness(verdict);
    let reads = Probe { is_write: false, query: None }.obstacle(objects, None).await;
    let writes = Probe { is_write: true, query: None }.obstacle(objects, None).await;
    let is_standby = matches!(Box::pin(objects.coordinator.site_roles.role(None)).await, Ok(Role::Standby));
    let owing = objects.coordinator.site_roles.owing();
    let torn_buckets = objects.publisher.torn_buckets();
    Serving { verdict, reads, writes, end: objects.feed.end().0.to_vec(), is_standby, owing, torn_buckets }
}

/// A request for one of the health URLs.
#[derive(Clone, Copy, Debug)]
pub struct Probe<'a> {
    is_write: bool,
    query: Option<&'a str>,
}

impl<'a> Probe<'a> {
    /// Recognizes a probe.
    pub fn of(method: &Method, uri: &'a Uri, headers: &HeaderMap) -> Option<Self> {
        let is_write = match uri.path() {
            "/_isthmus/health/read" => false,
            "/_isthmus/health/write" => true,
            _ => return None,
        };
        is_unsigned_read(method, uri, headers).then_some(Probe { is_write, query: uri.query() })
    }

    pub(super) async fn answer(self, objects: &Objects) -> HttpResponse {
        let bucket = self.query.and_then(|query| query.strip_prefix("bucket=")).filter(|it| name::check(it).is_ok());
        if self.query.is_some() && bucket.is_none() {
            return answer(StatusCode::BAD_REQUEST, "InvalidRequest", "the only parameter is bucket=NAME");
        }
        let passed = || answer(StatusCode::OK, "OK", "this site serves clients");
        self.obstacle(objects, bucket).await.map_or_else(passed, Obstacle::response)
    }

    async fn obstacle(self, objects: &Objects, bucket: Option<&str>) -> Option<Obstacle> {
        Box::pin(self.check(objects, bucket)).await.unwrap_or(Some(Obstacle::Unavailable))
    }

    /// The order matters: peers take a site that is catching up for one that could otherwise serve reads.
    async fn check(self, objects: &Objects, bucket: Option<&str>) -> Result<Option<Obstacle>, Error> {
        let check = if self.is_write { HealthCheck::Write } else { HealthCheck::Read };
        if problem(objects, &Availability::of_sets(objects), check).is_some() {
            return Ok(Some(Obstacle::Unavailable));
        }
        let role = objects.coordinator.site_roles.role(bucket).await?;
        let verdict = objects.freshness.update_freshness(None);
        let stands_in =
            role == Role::Standby && verdict.stands_in && !self.is_write && !may_lack(objects, bucket.unwrap_or("*"));
        if !role.takes_clients() && !stands_in {
            return Ok(Some(Obstacle::Standby));
        }
        if self.is_write && is_full(objects) {
            return Ok(Some(Obstacle::Full));
        }
        if bucket.is_some_and(|bucket| objects.fences().check(bucket, self.is_write).is_some()) {
            return Ok(Some(Obstacle::Drill));
        }
        let covers = |gap: &Gap| bucket.is_none_or(|bucket| gap.covers(bucket));
        let is_recovering = objects.completeness.has_gap(|gap| covers(gap) && gap.brings_old_versions());
        let awaits_peer = objects.completeness.has_gap(|gap| covers(gap) && gap.cause != Cause::Unchecked);
        let is_resyncing = objects.completeness.current() == Some(Completeness::Resyncing);
        Ok(match verdict.freshness {
            _ if is_recovering || is_resyncing && !objects.completeness.accepts_loss() => Some(Obstacle::Resyncing),
            Freshness::Resyncing => Some(Obstacle::Resyncing),
            _ if awaits_peer => Some(Obstacle::CatchingUp),
            _ if objects.completeness.has_gap(covers) => Some(Obstacle::Starting),
            Freshness::CatchingUp => Some(Obstacle::CatchingUp),
            Freshness::Current => (self.is_write && objects.coordinator.lacks_synchronous_peers(bucket).await?)
                .then_some(Obstacle::NoSynchronousPeer),
            _ => Some(Obstacle::Starting),
        })
    }
}

/// Whether some keys fit into no pool. A nearly full drive counts, because it has no room for a large object.
fn is_full(objects: &Objects) -> bool {
    let has_room = |set: &SetStatus| {
        let spaces = set.drives.iter().filter(|drive| drive.takes_writes()).map(|drive| drive.space());
        // A drive at another node has the size 0 until it has reported one.
        spaces.filter(|space| space.1 == 0 || !Space::from(*space).is_nearly_full()).count() >= set.quorum.write()
    };
    !objects.pools.statuses().iter().any(|pool| pool.state == PoolState::Active && pool.sets.iter().all(has_room))
}

fn may_lack(objects: &Objects, bucket: &str) -> bool {
    objects.reader.may_lack(bucket) || objects.coordinator.site_roles.is_behind(bucket)
}

fn site_behind_error() -> S3Error {
    s3_error!(
        ServiceUnavailable,
        "This site may lack writes of another site; see `isthmus failover status`. Please try again."
    )
}

/// Refuses the listing of a bucket, or with `*` of all buckets, if the site knows that it would be incomplete.
pub(crate) async fn check_listing(objects: &Objects, bucket: &str) -> S3Result<()> {
    objects.reader.require_complete(bucket).await.map_err(|error| crate::error::from_object(error, false))?;
    if may_lack(objects, bucket) { Err(site_behind_error()) } else { Ok(()) }
}

/// Whether an operation that names no key depends on the objects of its bucket.
pub(crate) fn depends_on_objects(operation: &str) -> bool {
    matches!(operation, "ListObjects" | "ListObjectsV2" | "ListObjectVersions" | "DeleteBucket")
}

/// Returns the error that replaces a 404 with this code, if the site knows that it may be untrue.
pub(crate) fn doubt_absence(objects: &Objects, bucket: &str, is_about_objects: bool, code: &str) -> Option<S3Error> {
    // A request for the bucket itself keeps its 404, because the resync may wait for someone to create that bucket.
    if code == "NoSuchBucket" && is_about_objects && objects.reader.may_lack(bucket) {
        return Some(crate::error::from_object(Error::Incomplete, false));
    }

    // The reader has already applied the gaps to a key.
    let is_absence = matches!(code, "NoSuchBucket" | "NoSuchKey" | "NoSuchVersion");
    let is_resyncing = || code == "NoSuchBucket" && objects.reader.may_lack(bucket) && objects.reader.is_incomplete();
    let roles = &objects.coordinator.site_roles;
    let is_doubtful = is_absence && (roles.is_behind(bucket) || is_resyncing() && roles.has_group(bucket));
    is_doubtful.then(site_behind_error)
}

fn answer(status: StatusCode, code: impl Serialize, message: &str) -> HttpResponse {
    response(status, "application/json", format!("{}\n", json!({ "code": code, "message": message })))
}
