//! Carries the calls of multipart uploads to the site that began them. The stores make the decisions
//! (`storage_s3::remote_upload`).
//!
//! The calling site authorizes its client, so both sites must share their accounts, and replicate the key in both directions.
//! A forced failover gives up the uploads of the lost site, so that their clients start again.
use crate::error::AdminError;
use crate::sharing::members::Members;
use crate::state::outages::Outages;
use futures::StreamExt;
use futures::future::join_all;
use futures::stream::FuturesUnordered;
use isthmus_backend::Provisioning;
use isthmus_peer::channel::{CallError, Caller, SiteChannel};
use isthmus_rule::Resources;
use isthmus_rule::site_replication::{self, Member};
use std::sync::Arc;
use std::sync::atomic::Ordering;
use std::time::Duration;
use storage_s3::remote_upload::{Reply, Request, began_after};
use tokio::sync::watch;
use tokio::time::{Instant, sleep};

const TOPIC: &str = "uploads";
/// How long a site may take to say whether it has an upload.
const SEARCH_TIMEOUT: Duration = Duration::from_secs(10);
/// How long a site may take to list its uploads. A container registry waits for that with each request.
const LIST_TIMEOUT: Duration = Duration::from_secs(5);
/// How long any other step may take. It is below the read timeout of common S3 clients.
const STEP_TIMEOUT: Duration = Duration::from_secs(50);
/// How long a chunk is repeated after the connection to its site has broken, and the pause before each attempt.
const RECONNECT_TIMEOUT: Duration = Duration::from_secs(15);
const RETRY_PAUSE: Duration = Duration::from_millis(200);
/// The end of an outage that still lasts.
const NOT_RETURNED: u64 = u64::MAX;

/// The sites that forced failovers went without.
pub struct LostSites(pub(crate) Arc<Outages>);

impl LostSites {
    /// Returns the time up to which the uploads that began at `site` are given up, in Unix milliseconds.
    ///
    /// They stay so after its return, because it may have completed them as late writes, which clients do not read.
    fn lost_until(&self, site: &str, bucket: &str) -> Option<u64> {
        let forced =
            self.0.find(bucket, |own| own.outages.contains_key(site) && own.term.active.as_deref() != Some(site))?;
        Some(forced.own.outages.get(site)?.returned_at.unwrap_or(NOT_RETURNED))
    }
}

/// Connects the local store with the uploads of other sites.
pub struct RemoteUploads {
    /// The name of the Site resource.
    pub site: String,
    pub rules: watch::Receiver<Resources>,
    pub members: Arc<Members>,
    pub channel: Arc<SiteChannel>,
    pub store: Option<Arc<dyn Provisioning>>,
    pub lost: LostSites,
}

impl RemoteUploads {
    /// Starts answering other sites.
    pub fn start(self) -> Arc<Self> {
        let uploads = Arc::new(self);
        let serving = uploads.clone();
        uploads.channel.serve(TOPIC, move |caller: Caller, request: Request| serving.clone().serve(caller, request));
        uploads
    }

    /// Returns the members with which this site shares the uploads of a request's key, or some of those of a listing. Each
    /// comes with the key prefixes that it shares.
    fn members(&self, request: &Request) -> Result<Vec<(Member, Vec<String>)>, CallError> {
        // An empty list would make the client give up its upload.
        if self.members.is_loading() || self.lost.0.is_loading.load(Ordering::SeqCst) {
            return Err(CallError::Unavailable("the replicator is starting".into()));
        }
        let Request { bucket, key, .. } = request;
        let is_wanted =
            |prefix: &&str| key.starts_with(*prefix) || (request.is_listing() && prefix.starts_with(key.as_str()));

        let snapshot = self.rules.borrow();
        let mut sharing = Vec::new();
        for member in site_replication::members(&snapshot, &self.site) {
            let Some(grant) = snapshot.peers.get(&member.peer).and_then(|peer| peer.grant(bucket)) else { continue };
            let prefixes: Vec<String> = snapshot
                .links_of(&self.site)
                .filter(|(rule, to)| (&rule.bucket, &to.bucket, &to.peer) == (bucket, bucket, &member.peer))
                .filter_map(|(rule, _)| {
                    narrower(&grant.prefix, &rule.filter.prefix).filter(is_wanted).map(String::from)
                })
                .collect();
            if member.accounts && !prefixes.is_empty() {
                sharing.push((member, prefixes));
            }
        }
        Ok(sharing)
    }

    /// Answers another site. One that does not share the key's uploads learns nothing.
    async fn serve(self: Arc<Self>, caller: Caller, mut request: Request) -> Result<Option<Reply>, CallError> {
        let member = self.members(&request)?.into_iter().find(|(member, _)| member.peer == caller.peer);
        let (Some((member, prefixes)), Some(store)) = (member, &self.store) else { return Ok(None) };
        if let Some(scope) = request.scope_mut() {
            scope.prefixes = prefixes;
        }
        if member.is_suspended {
            return Err(CallError::Unavailable("site replication is suspended".into()));
        }
        store.serve_upload(request).await.map_err(|error| CallError::Unavailable(error.to_string()))
    }

    /// Sends a request to its site, or to all members at once if it is a search.
    pub async fn forward(&self, request: &Request) -> Result<Option<(String, Reply)>, AdminError> {
        let mut calls = FuturesUnordered::new();
        for (member, _) in self.members(request).map_err(|error| AdminError::Unavailable(error.to_string()))? {
            let lost_until = self.lost.lost_until(&member.site_id, &request.bucket);
            let may_have_it = lost_until.is_none_or(|until| began_after(&request.upload, until));
            if may_have_it && request.site.as_ref().is_none_or(|site| *site == member.site_id) {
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

    /// Asks all members at once for their part of a listing, except those that are lost.
    pub async fn list(&self, request: &Request) -> Result<Vec<Reply>, AdminError> {
        let bucket = &request.bucket;
        let mut calls = Vec::new();
        for (member, _) in self.members(request).map_err(|error| AdminError::Unavailable(error.to_string()))? {
            let mut request = request.clone();
            let scope =
                request.scope_mut().ok_or_else(|| AdminError::Invalid("the request is not a listing".into()))?;
            scope.lost_until_millis = self.lost.lost_until(&member.site_id, bucket);
            if scope.lost_until_millis != Some(NOT_RETURNED) {
                calls.push(async move { self.call(member, &request).await });
            }
        }

        let mut replies = Vec::new();
        for answer in join_all(calls).await {
            match answer {
                Ok(answer) => replies.extend(answer.map(|(_, reply)| reply)),
                Err(error) => replies.push(Reply::missing(error)),
            }
        }
        Ok(replies)
    }

    async fn call(&self, member: Member, request: &Request) -> Result<Option<(String, Reply)>, AdminError> {
        let site = member.site_id;
        if member.is_suspended {
            return Err(AdminError::Unavailable(format!("site replication with {site} is suspended")));
        }
        let limit = match &request.site {
            Some(_) => STEP_TIMEOUT,
            None if request.is_listing() => LIST_TIMEOUT,
            None => SEARCH_TIMEOUT,
        };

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
            // A site on an external store shares no uploads, and release 0.4.0 lists none.
            Err(CallError::Unsupported) if request.site.is_none() => Ok(None),
            Err(error) => Err(AdminError::Unavailable(format!("site {site} does not answer: {error}"))),
        }
    }
}

/// Returns the prefix of the keys that have both prefixes, or `None` if no key has.
fn narrower<'a>(one: &'a str, other: &'a str) -> Option<&'a str> {
    if one.starts_with(other) { Some(one) } else { other.starts_with(one).then_some(other) }
}
