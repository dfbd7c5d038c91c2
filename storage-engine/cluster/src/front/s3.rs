//! Routes each S3 request to the primary, or answers it from the drives if there is none.
use super::forward::{Forwarded, Origin};
use super::{Front, health};
use crate::primary::uploads;
use crate::report::why_no_primary;
use crate::route::Route;
use async_trait::async_trait;
use hyper::body::Incoming;
use hyper::header::{CONNECTION, HeaderValue};
use hyper::{Method, Request};
use s3s::{HttpError, HttpResponse, s3_error};
use std::sync::atomic::Ordering;
use std::time::Duration;
use storage_s3::serving::{Obstacle, Probe};
use storage_s3::{Connection, HealthProbe, RequestRouter, admin};
use tokio::time::{Instant, timeout};

/// How often a request may be forwarded. A node that has just handed over passes on the requests that still reach it.
const HOPS_MAX: u8 = 3;
/// How long a read may take without a primary, whose watchdog would end it.
const READ_MAX: Duration = Duration::from_secs(30);

#[async_trait]
impl RequestRouter for Front {
    async fn answer(&self, request: Request<Incoming>, client: Option<Connection>) -> Result<HttpResponse, HttpError> {
        let is_admin = request.uri().path().starts_with(admin::RESERVED_PREFIX);
        // Nothing is replicated without a primary, and a balancer must not wait for the election.
        if is_admin
            && Probe::of(request.method(), request.uri(), request.headers()).is_some()
            && self.shared.nodes().primary().is_none()
        {
            return Ok(Obstacle::Unavailable.response());
        }
        let mut response = self.route_request(request, client).await?;
        if is_admin {
            // This node's own errors, such as that for a missing primary, are JSON too.
            admin::finish(&mut response);
        }
        Ok(response)
    }
}

impl Front {
    async fn route_request(
        &self,
        mut request: Request<Incoming>,
        client: Option<Connection>,
    ) -> Result<HttpResponse, HttpError> {
        if client.is_some()
            && let Some(probe) = HealthProbe::of(request.method(), request.uri(), request.headers())
            && let Some(response) = health::answer(&self.shared.nodes(), probe)
        {
            return Ok(response);
        }
        let origin = client
            .map(|client| Origin { client, hops: 0, ticket: None, can_repeat: false, can_end_body: false })
            .or_else(|| Origin::take(request.headers_mut()));
        let Some(origin) = origin.filter(|origin| origin.hops <= HOPS_MAX) else {
            return self.refuse("the nodes disagree about their primary");
        };
        let _upload = (client.is_some() && uploads::is_long(&request)).then(|| self.uploads.begin());
        let mut begun = Instant::now();
        loop {
            match self.usable_route(begun).await {
                Route::Here(primary) => {
                    let Ok(admission) = primary.uploads.admit(&request) else {
                        self.pause(&Route::Here(primary)).await;
                        // The pause has its own limit, and must not use up the wait for the next term.
                        begun = Instant::now();
                        continue;
                    };
                    let _in_progress = primary.requests.token();
                    return self.answer_here(&primary, request, origin, admission).await;
                }
                Route::To(node) => match self.forward(node, request, origin).await {
                    Forwarded::Answered(response) => {
                        self.forwarded.fetch_add(1, Ordering::Relaxed);
                        return Ok(response);
                    }
                    Forwarded::Repeatable(again) => {
                        request = again;
                        self.pause(&Route::To(node)).await;
                    }
                    Forwarded::Lost => {
                        return self.unavailable(
                            "the connection to the primary node failed. The request may have taken effect",
                        );
                    }
                },
                Route::ReadOnly => return Box::pin(self.read(request, origin.client)).await,
                Route::Wait => return self.refuse("the primary node does not answer"),
            }
        }
    }

    async fn read(&self, request: Request<Incoming>, client: Connection) -> Result<HttpResponse, HttpError> {
        // Temporary credentials are requested by POST, and are not stored.
        let may_be_read =
            request.method().is_safe() || (request.method() == Method::POST && request.uri().path() == "/");
        let reader = if may_be_read { self.readers.get().await } else { None };
        let no_primary = || why_no_primary(&self.shared.nodes());
        let Some(reader) = reader else { return self.refuse(&no_primary()) };
        if let Some(problem) = &reader.problem {
            return self.refuse(&format!("{}; {problem}", no_primary()));
        }
        let answered = timeout(READ_MAX, reader.store.answer(request, client)).await;
        answered.unwrap_or_else(|_| self.refuse("the drives do not answer"))
    }

    fn refuse(&self, why: &str) -> Result<HttpResponse, HttpError> {
        self.unavailable(&format!("{why}. The request had no effect"))
    }

    fn unavailable(&self, why: &str) -> Result<HttpResponse, HttpError> {
        self.readers.standby.objects().metrics().request("none", 503, None, None);
        let error = s3_error!(ServiceUnavailable, "Please try again: {why}.");
        let mut response = error.to_http_response().map_err(|error| HttpError::from_std_error(Box::new(error)))?;
        // The body may not have been read, and a new connection may reach a better node.
        response.headers_mut().insert(CONNECTION, HeaderValue::from_static("close"));
        Ok(response)
    }
}
