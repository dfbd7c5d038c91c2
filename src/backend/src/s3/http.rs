//! The HTTP client that the AWS SDK uses: `https::transport` with an inactivity timeout (`patience`). It trusts the
//! configured CAs, or else the system's.
use super::distance::Distance;
use super::meter::Meter;
use super::patience::{ANSWER_MAX, Answer, BODY_MAX, Outgoing, Progress};
use aws_sdk_s3::config::{HttpClient, RuntimeComponents};
use aws_sdk_s3::error::ConnectorError;
use aws_sdk_s3::primitives::SdkBody;
use aws_smithy_runtime_api::client::http::{
    HttpConnector as SdkConnector, HttpConnectorFuture, HttpConnectorSettings, SharedHttpConnector,
};
use aws_smithy_runtime_api::client::orchestrator::{HttpRequest, HttpResponse};
use isthmus_support::https::transport::Transport;
use std::sync::Arc;
use std::time::Duration;
use tokio::time::Instant;

/// The end of every User-Agent, by which the policy of a standby's bucket admits replicas.
pub(crate) const AGENT: &str = "isthmus-replicator";
/// The User-Agent of a request that imitates a client, and therefore does not end in `AGENT`.
pub(crate) const CLIENT_AGENT: &str = "isthmus-fence-test";

/// A pool of connections. Clones share the pool.
#[derive(Clone, Debug)]
pub(super) struct Hyper {
    transport: Transport<Outgoing>,
    pub distance: Arc<Distance>,
    meter: Option<Arc<Meter>>,
}

/// Sends the requests of one kind.
#[derive(Debug)]
struct Sender {
    client: Hyper,
    /// The inactivity timeout of a request, or `None` for the default.
    patience: Option<Duration>,
}

impl Hyper {
    /// Builds a client that trusts the CAs in `ca` (PEM), or the system's without it.
    ///
    /// # Errors
    /// Returns a message that says why the CAs are unusable.
    pub(super) fn new(ca: Option<&[u8]>) -> anyhow::Result<Hyper> {
        Ok(Hyper { transport: Transport::new(ca)?, distance: Arc::default(), meter: None })
    }

    /// Counts this client's requests as those to `url`.
    pub(super) fn metered(self, url: &str) -> Hyper {
        Hyper { meter: Some(Meter::of(url)), ..self }
    }

    /// Returns a client for requests to other hosts, which must not count towards the endpoint's distance.
    pub(super) fn for_other_hosts(&self) -> Hyper {
        Hyper { transport: self.transport.clone(), distance: Arc::default(), meter: None }
    }

    /// Sends a request, and returns once the response headers have arrived. `patience` overrides the inactivity timeout.
    pub(super) async fn send(
        &self,
        mut request: hyper::Request<SdkBody>,
        patience: Option<Duration>,
    ) -> Result<hyper::Response<Answer>, ConnectorError> {
        // This header is never signed.
        let agent = request.headers().get("user-agent").and_then(|value| value.to_str().ok()).unwrap_or_default();
        let marked = format!("{agent} {AGENT}").trim().parse::<hyper::header::HeaderValue>();
        if let Some(marked) = marked.ok().filter(|_| agent != CLIENT_AGENT) {
            request.headers_mut().insert("user-agent", marked);
        }
        let is_empty = request.body().content_length() == Some(0);
        let patience = patience.unwrap_or(if is_empty { ANSWER_MAX } else { BODY_MAX });
        let progress = Progress::begin();
        let request = request.map(|body| Outgoing::new(body, progress.clone(), self.distance.clone()));
        let started = Instant::now();
        let answer = progress.watch(patience, self.transport.send(request)).await;
        let late = || ConnectorError::timeout(format!("no progress for {}s", patience.as_secs()).into());
        let response = answer.ok_or_else(late)?.map_err(ConnectorError::io)?;
        self.meter.iter().for_each(|meter| meter.count());
        // An error may come from a proxy nearby.
        if response.status().is_success() {
            self.distance.record_response(started.elapsed());
        }
        Ok(response.map(|body| Answer::new(body, patience, self.distance.clone())))
    }
}

impl HttpClient for Hyper {
    fn http_connector(&self, settings: &HttpConnectorSettings, _: &RuntimeComponents) -> SharedHttpConnector {
        SharedHttpConnector::new(Sender { client: self.clone(), patience: settings.read_timeout() })
    }
}

impl SdkConnector for Sender {
    fn call(&self, request: HttpRequest) -> HttpConnectorFuture {
        let (client, patience) = (self.client.clone(), self.patience);
        HttpConnectorFuture::new(async move {
            let request = request.try_into_http1x().map_err(|e| ConnectorError::user(e.into()))?;
            let response = client.send(request, patience).await?.map(SdkBody::from_body_1_x);
            HttpResponse::try_from(response).map_err(|e| ConnectorError::other(e.into(), None))
        })
    }
}
