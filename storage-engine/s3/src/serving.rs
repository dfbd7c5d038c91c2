//! The health URLs that tell a load balancer in front of several sites whether to send clients to this one, and the operation
//! with which the replicator reads their state and says whether the site has caught up.
use super::minio::availability::Availability;
use super::minio::health::{HealthCheck, is_unsigned_read, problem};
use super::minio::response;
use hyper::{HeaderMap, Method, StatusCode, Uri};
use s3s::HttpResponse;
use serde::{Deserialize, Serialize};
use serde_json::json;
use storage_object::bucket::name;
pub use storage_object::freshness::{Freshness, Verdict};
use storage_object::{Completeness, Error, Objects};

/// The name of the operation in the private API.
pub const OPERATION: &str = "Serving";

/// Why clients should not be sent to this site.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Serialize, Deserialize)]
#[non_exhaustive]
pub enum Obstacle {
    Standby,
    Drill,
    Resyncing,
    Starting,
    CatchingUp,
    NoSynchronousPeer,
    #[serde(other)]
    Unavailable,
}

impl Obstacle {
    /// Describes the obstacle. Anybody can read this, so it names no site or bucket.
    pub fn message(self) -> &'static str {
        match self {
            Obstacle::Standby => "this site is a standby, or has not confirmed that it is still active",
            Obstacle::Drill => "a failover drill blocks the bucket",
            Obstacle::Resyncing => "this site has lost data and is resyncing",
            Obstacle::Starting => "no replicator has checked the store since it started",
            Obstacle::CatchingUp => "this site is catching up with its peers",
            Obstacle::NoSynchronousPeer => "a synchronous rule cannot reach enough peers",
            Obstacle::Unavailable => "the store cannot serve requests; see isthmus status",
        }
    }

    /// Builds the response of a health URL that fails.
    pub fn response(self) -> HttpResponse {
        answer(StatusCode::SERVICE_UNAVAILABLE, self, self.message())
    }
}

/// The state of the health URLs.
#[derive(Clone, Debug, Serialize, Deserialize)]
#[non_exhaustive]
pub struct Serving {
    pub verdict: Verdict,
    pub reads: Option<Obstacle>,
    pub writes: Option<Obstacle>,
    /// The end of the change feed, from which the replicator detects the loss of all buckets.
    pub end: Vec<u8>,
}

/// Applies a replicator's verdict, if there is one, and returns the state afterwards.
pub async fn exchange(objects: &Objects, verdict: Option<Verdict>) -> Serving {
    let verdict = objects.update_freshness(verdict);
    let reads = Probe { is_write: false, query: None }.obstacle(objects, None).await;
    let writes = Probe { is_write: true, query: None }.obstacle(objects, None).await;
    Serving { verdict, reads, writes, end: objects.end().0.to_vec() }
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
        if !objects.site_role(bucket).await?.takes_clients() {
            return Ok(Some(Obstacle::Standby));
        }
        if bucket.is_some_and(|bucket| objects.fences().check(bucket, self.is_write).is_some()) {
            return Ok(Some(Obstacle::Drill));
        }
        Ok(match objects.update_freshness(None).freshness {
            _ if objects.completeness() == Some(Completeness::Resyncing) => Some(Obstacle::Resyncing),
            Freshness::Resyncing => Some(Obstacle::Resyncing),
            Freshness::CatchingUp => Some(Obstacle::CatchingUp),
            Freshness::Current => {
                (self.is_write && objects.lacks_synchronous_peers(bucket).await?).then_some(Obstacle::NoSynchronousPeer)
            }
            _ => Some(Obstacle::Starting),
        })
    }
}

fn answer(status: StatusCode, code: impl Serialize, message: &str) -> HttpResponse {
    response(status, "application/json", format!("{}\n", json!({ "code": code, "message": message })))
}
