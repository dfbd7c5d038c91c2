//! MinIO's health URLs, which probes, load balancers and `mc ready` request without credentials.
use super::availability::Availability;
use super::response;
use crate::text::has_parameter;
use hyper::header::AUTHORIZATION;
use hyper::{HeaderMap, Method, StatusCode, Uri};
use s3s::HttpResponse;
use storage_object::{Completeness, Objects};

/// The condition that a health URL checks.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum HealthCheck {
    /// The process answers.
    Live,
    /// This node should get requests.
    Ready,
    /// The store accepts writes.
    Write,
    /// The store serves reads.
    Read,
}

/// A request for a health URL.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct HealthProbe {
    pub check: HealthCheck,
    /// Whether the check must also hold after this node has stopped.
    pub is_for_maintenance: bool,
}

impl HealthProbe {
    /// Recognizes a probe. A signed request is none, because it reads an object in a bucket named `minio`.
    pub fn of(method: &Method, uri: &Uri, headers: &HeaderMap) -> Option<HealthProbe> {
        let check = match uri.path().strip_prefix("/minio/health/")? {
            "live" => HealthCheck::Live,
            "ready" => HealthCheck::Ready,
            "cluster" => HealthCheck::Write,
            "cluster/read" => HealthCheck::Read,
            _ => return None,
        };
        let is_for_maintenance = matches!(check, HealthCheck::Write | HealthCheck::Read)
            && uri.query().is_some_and(|query| query.split('&').any(|pair| pair == "maintenance=true"));
        is_unsigned_read(method, uri, headers).then_some(HealthProbe { check, is_for_maintenance })
    }

    /// Builds the response. Anybody can read `problem`, so it must not name nodes, paths or buckets.
    pub fn response(self, problem: Option<&str>) -> HttpResponse {
        let status = match problem {
            None => StatusCode::OK,
            Some(_) if self.is_for_maintenance => StatusCode::PRECONDITION_FAILED,
            Some(_) => StatusCode::SERVICE_UNAVAILABLE,
        };
        response(status, "text/plain; charset=utf-8", problem.map(|why| format!("{why}\n")).unwrap_or_default())
    }

    /// Answers from the state of the drives. In a store on several nodes, the node that got the probe has already decided
    /// whether it may stop.
    pub(super) fn answer(self, objects: &Objects) -> HttpResponse {
        let sets = Availability::of_sets(objects);
        let is_only_node = self.is_for_maintenance && objects.cluster.cluster_report().is_none();
        let problem = problem(objects, &sets, self.check).or(is_only_node.then_some("this is the store's only node"));
        let mut response = self.response(problem);
        let largest = |of: fn(&Availability) -> usize| sets.iter().map(of).max().unwrap_or_default();
        let quorum = match self.check {
            HealthCheck::Live | HealthCheck::Ready => return response,
            HealthCheck::Write => ("x-minio-write-quorum", largest(|set| set.needed_to_write)),
            HealthCheck::Read => ("x-minio-read-quorum", largest(|set| set.needed_to_read)),
        };
        for (name, count) in [quorum, ("x-minio-healing-drives", sets.iter().map(|set| set.rebuilding).sum())] {
            response.headers_mut().insert(name, count.into());
        }
        response
    }
}

/// Returns why a check fails for one of `sets`, or `None` if it passes. No drive is accessed.
pub(crate) fn problem(objects: &Objects, sets: &[Availability], check: HealthCheck) -> Option<&'static str> {
    match check {
        HealthCheck::Live => None,
        _ if objects.completeness.current() == Some(Completeness::Unchecked) => {
            Some("waiting for the replicator to check for data loss")
        }
        HealthCheck::Ready => None,
        _ if objects.sets.pools_problem().is_some() => Some("a pool is missing"),
        _ if !sets.iter().all(Availability::can_read) => Some("too few drives are online to read"),
        HealthCheck::Read => None,
        _ if objects.cluster.cluster_report().is_some_and(|nodes| nodes.primary.is_none()) => {
            Some("the store has no primary")
        }
        _ if !sets.iter().all(Availability::can_write) => Some("too few drives are online to write"),
        HealthCheck::Write => objects.writes_wait().map(|_| "writes are paused because the clock has jumped"),
    }
}

/// Whether a request is a GET or HEAD without an S3 signature.
pub(crate) fn is_unsigned_read(method: &Method, uri: &Uri, headers: &HeaderMap) -> bool {
    matches!(*method, Method::GET | Method::HEAD)
        && headers.get(AUTHORIZATION).is_none_or(|value| !value.as_bytes().starts_with(b"AWS"))
        && !has_parameter(uri, "X-Amz-Signature")
        && !has_parameter(uri, "Signature")
}
