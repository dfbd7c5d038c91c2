//! Passes the changes and polls of ordered links to the store, which stages and publishes them.
use super::SiteReceiver;
use super::epochs::IncomingLink;
use futures::FutureExt;
use isthmus_backend::{Applied, Body, Error};
use isthmus_peer::Ack;
use isthmus_peer::channel::{CallError, Caller, SiteChannel};
use isthmus_peer::ordered::{POLL_TOPIC, Poll, Progress, Refusal};
use std::sync::Arc;
use std::sync::atomic::Ordering;
use storage_object::publication::{Conflicting, Stage};

pub(crate) fn serve(receiver: &Arc<SiteReceiver>, channel: &SiteChannel) {
    let receiver = receiver.clone();
    channel.serve(POLL_TOPIC, move |caller: Caller, poll: Poll| receiver.clone().answer_poll(caller, poll).boxed());
}

impl SiteReceiver {
    /// Stages a version that has passed all checks.
    pub(super) async fn take_staged(&self, stage: Stage, body: Option<Body>) -> Result<Ack, Error> {
        let chunked = stage.piece_bytes.map(|bytes| self.layout(&stage.version, bytes)).transpose()?;
        let bucket = stage.bucket.clone();
        let id = stage.version.id;

        Ok(match (self.store.stage_replica(stage, body).await?, chunked) {
            (Applied::NeedsBody, Some((chunks, layout))) => {
                Ack::NeedsPieces { held: chunks.held_pieces(&bucket, id, layout).await? }
            }
            (Applied::NeedsBody, None) => Ack::NeedsBody,
            (Applied::Applied, _) => Ack::Applied,
            (Applied::AlreadyPresent | Applied::Superseded, _) => Ack::AlreadyPresent,
        })
    }

    /// Stops reporting a bucket as consistent after a change out of commit order, because the sender may be lost before
    /// it reports that itself.
    pub(super) async fn note_disorder(&self, site: &str, bucket: &str) {
        if let Some(saving) = self.figures.doubt(site, bucket) {
            saving.await;
        }
    }

    /// Tells the owner of an ordered link how many of its staged changes the store has published.
    async fn answer_poll(self: Arc<Self>, caller: Caller, poll: Poll) -> Result<Progress, CallError> {
        let unavailable = |error: Error| CallError::Unavailable(error.to_string());
        let link = IncomingLink { site: &caller.site, name: &poll.link };
        let bucket = poll.bucket.clone();

        // A poll can publish staged changes, so it needs a grant and the current epoch, like a version.
        let peer = self.peer_for(&caller.peer, &bucket).await.map_err(unavailable)?;
        if peer.is_none_or(|peer| peer.inbound.is_empty()) {
            return Err(CallError::Unavailable(format!("the peer has no grant for bucket {bucket}")));
        }
        match self.check_epoch(link, poll.epoch).await {
            Ok(()) => {}
            Err(Ack::Fenced { .. }) => return Err(CallError::Unavailable(Refusal::RunReplaced.message().into())),
            Err(_) => {
                return Err(CallError::Unavailable("the peer cannot confirm that this process owns the link".into()));
            }
        }

        // The staging name depends on the forced failovers, which must therefore be known.
        if self.outages.is_loading.load(Ordering::SeqCst) {
            return Err(CallError::Unavailable("the peer has not read its failover groups yet".into()));
        }

        if poll.is_out_of_order {
            self.note_disorder(&caller.site, &bucket).await;
        }
        let link = self.staging_name(link, &bucket).to_string();
        let polled = self.store.poll_publication(Poll { link, ..poll }).await.map_err(unavailable)?;
        let (progress, conflicts) = polled.ok_or(CallError::Unsupported)?;

        // A staged version can conflict only once it is published.
        for Conflicting(version) in conflicts {
            self.note_conflicts(&bucket, &version).await;
        }
        Ok(progress)
    }
}
