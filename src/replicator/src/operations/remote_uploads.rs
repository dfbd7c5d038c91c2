//! Carries the calls of multipart uploads to the site that began them. The stores make the decisions
//! (`storage_s3::remote_upload`).
//!
//! The calling site authorizes its client, so both sites must share their accounts, and replicate the key in both directions.
use crate::error::AdminError;
use crate::sharing::members::Members;
use futures::StreamExt;
use futures::stream::FuturesUnordered;
use isthmus_backend::Provisioning;
use isthmus_peer::channel::{CallError, Caller, SiteChannel};
use isthmus_rule::Resources;
use isthmus_rule::site_replication::{self, Member};
use std::sync::Arc;
use std::time::Duration;
use storage_s3::remote_upload::{Reply, Request};
use tokio::sync::watch;
use tokio::time::{Instant, sleep};

const TOPIC: &str = "uploads";
/// How long a site may take to say whether it has an upload.
const SEARCH_TIMEOUT: Duration = Duration::from_secs(10);
/// How long any other step may take. It is below the read timeout of common S3 clients.
const STEP_TIMEOUT: Duration = Duration::from_secs(50);
/// How long a chunk is repeated after the connection to its site has broken, and the pause before each attempt.
const RECONNECT_TIMEOUT: Duration = Duration::from_secs(15);
const RETRY_PAUSE: Duration = Duration::from_millis(200);

/// Connects the local store with the uploads of other sites.
pub struct RemoteUploads {
    /// The name of the Site resource.
    pub site: String,
    pub rules: watch::Receiver<Resources>,
    pub members: Arc<Members>,
    pub channel: Arc<SiteChannel>,
    pub store: Option<Arc<dyn Provisioning>>,
}

impl RemoteUploads {
    /// Starts answering other sites.
    pub fn start(self) -> Arc<Self> {
        let uploads = Arc::new(self);
        let serving = uploads.clone();
        uploads.channel.serve(TOPIC, move |caller: Caller, request: Request| serving.clone().serve(caller, request));
        uploads
    }

    /// Returns the members with which this site shares the uploads of a request's key.
    fn members(&self, request: &Request) -> Result<Vec<Member>, CallError> {
        // An empty list would make the client give up its upload.
        if self.members.is_loading() {
            return Err(CallError::Unavailable("the replicator is starting".into()));
        }
        let Request { bucket, key, .. } = request;
        let snapshot = self.rules.borrow();
        let mut members = site_replication::members(&snapshot, &self.site);
        members.retain(|member| {
            let grant = snapshot.peers.get(&member.peer).and_then(|peer| peer.grant(bucket));
            member.accounts
                && grant.is_some_and(|grant| key.starts_with(&grant.prefix))
                && snapshot.links_of(&self.site).any(|(rule, to)| {
                    (&rule.bucket, &to.bucket, &to.peer) == (bucket, bucket, &member.peer)
                        && key.starts_with(&rule.filter.prefix)
                })
        });
        Ok(members)
    }

    /// Answers another site. One that does not share the key's uploads learns nothing.
    async fn serve(self: Arc<Self>, caller: Caller, request: Request) -> Result<Option<Reply>, CallError> {
        let member = self.members(&request)?.into_iter().find(|member| member.peer == caller.peer);
        let (Some(member), Some(store)) = (member, &self.store) else { return Ok(None) };
        if member.is_suspended {
            return Err(CallError::Unavailable("site replication is suspended".into()));
        }
        store.serve_upload(request).await.map_err(|error| CallError::Unavailable(error.to_string()))
    }

    /// Sends a request to its site, or to all members at once if it is a search.
    pub async fn forward(&self, request: &Request) -> Result<Option<(String, Reply)>, AdminError> {
        let mut calls = FuturesUnordered::new();
        for member in self.members(request).map_err(|error| AdminError::Unavailable(error.to_string()))? {
            if request.site.as_ref().is_none_or(|site| *site == member.site_id) {
                calls.push(self.call(member, request));
            }
        }
        // An upload is absent only if every site says so.
        let mut result = Ok(None);
        while let Some(answer) = calls.next().await {
            match answer {
                Ok(Some((site, reply))) if reply.is_found() == Some(true) => return Ok(Some((site, reply))),
                Ok(Some((_, reply))) if reply.is_found() == Some(false) => {}
                Ok(None) => {}
                other => result = other,
            }
        }
        result
    }

    async fn call(&self, member: Member, request: &Request) -> Result<Option<(String, Reply)>, AdminError> {
        let site = member.site_id;
        if member.is_suspended {
            return Err(AdminError::Unavailable(format!("site replication with {site} is suspended")));
        }
        let limit = if request.site.is_some() { STEP_TIMEOUT } else { SEARCH_TIMEOUT };

        // A replicator that gets no CPU for a few seconds loses its connections. A part that is under way outlasts that.
        let began = Instant::now();
        let reply: Result<Option<Reply>, CallError> = loop {
            let reply = self.channel.call(&member.peer, TOPIC, request, limit).await;
            let may_repeat = request.is_chunk() && began.elapsed() < RECONNECT_TIMEOUT;
            if !may_repeat || !matches!(reply, Err(CallError::Unreachable(_))) {
                break reply;
            }
            sleep(RETRY_PAUSE).await;
        };

        match reply {
            Ok(reply) => Ok(reply.map(|reply| (site, reply))),
            // A site on an external store shares no uploads.
            Err(CallError::Unsupported) if request.site.is_none() => Ok(None),
            Err(error) => Err(AdminError::Unavailable(format!("site {site} does not answer: {error}"))),
        }
    }
}
