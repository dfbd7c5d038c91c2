//! Reads the histories that a restore uses side by side, and decides on one key after another.
use super::approval::{Loss, Losses};
use super::archive::Merger;
use super::history::Keys;
use super::key_history::{KeyHistory, Times};
use super::plan::{self, Context, Decision, Pass, Scope, Step};
use super::site::Site;
use super::write::may_remove_markers;
use crate::error::AdminError;
use futures::StreamExt;
use futures::stream::{self, BoxStream};
use isthmus_report::restore::RestoreRequest;
use std::sync::Arc;
use storage_core::clock::Clock;

/// A cursor over the keys of a restore.
pub(super) struct Decisions {
    own: Keys,
    /// The history of the peer that the request names.
    peer: Option<(Keys, Merger)>,
    /// The history of the bucket that is written to, if that is another one.
    target: Option<Keys>,
    times: Times,
    scope: Scope,
    pass: Pass,
    may_remove_markers: bool,
    clock: Arc<dyn Clock>,
    /// The objects among the keys so far that the restore takes from clients.
    pub losses: Losses,
}

impl Decisions {
    /// Joins the histories that the request names, from the key after `after` on.
    pub async fn new(
        site: &Site,
        request: &RestoreRequest,
        times: Times,
        pass: Pass,
        after: Option<&str>,
    ) -> Result<Decisions, AdminError> {
        let RestoreRequest { bucket, prefix, from, into, undelete, versions, .. } = request;
        let keys = |bucket: &str, peer: Option<&str>| site.history(bucket, peer).keys(prefix, after);

        let mut peer = None;
        if let Some(name) = from {
            let merger = Merger::new(site.status.store.clone(), bucket, times.to).await?;
            peer = Some((keys(bucket, Some(name)), merger));
        }
        let scope = match (undelete, versions) {
            (true, _) => Scope::Deleted,
            (false, true) => Scope::Versions,
            (false, false) => Scope::Current,
        };
        Ok(Decisions {
            own: keys(bucket, None),
            peer,
            target: into.as_ref().map(|into| keys(into, None)),
            times,
            scope,
            pass,
            may_remove_markers: into.is_none() && may_remove_markers(site, bucket).await?,
            clock: site.status.clock.clone(),
            losses: Losses::default(),
        })
    }

    /// Decides on the next key that any of the histories has.
    pub async fn next(&mut self) -> Result<Option<(String, Decision)>, AdminError> {
        let Some((key, source, other)) = self.next_histories().await? else { return Ok(None) };
        let target = other.as_ref().unwrap_or(&source);
        if let Some(loss) = Loss::of(&key, &source, target, self.scope) {
            self.losses.add(&loss);
        }
        let now = self.clock.now_millis();
        let context = Context { scope: self.scope, pass: self.pass, now, may_remove_markers: self.may_remove_markers };
        Ok(Some((key, plan::decide(&source, target, context))))
    }

    /// Moves on to the next object that the restore takes from clients.
    pub async fn next_loss(&mut self) -> Result<Option<Loss>, AdminError> {
        while let Some((key, source, other)) = self.next_histories().await? {
            if let Some(loss) = Loss::of(&key, &source, other.as_ref().unwrap_or(&source), self.scope) {
                self.losses.add(&loss);
                return Ok(Some(loss));
            }
        }
        Ok(None)
    }

    /// Reads the history of the next key, and also that in the target if that is another bucket.
    async fn next_histories(&mut self) -> Result<Option<(String, KeyHistory, Option<KeyHistory>)>, AdminError> {
        let Some(key) = self.next_key().await? else { return Ok(None) };

        let mut source = self.own.take(&key, self.times).await?;
        if let Some((keys, merger)) = &mut self.peer {
            merger.merge(&mut source, keys.take(&key, self.times).await?).await?;
        }
        let mut other = None;
        if let Some(keys) = &mut self.target {
            other = Some(keys.take(&key, self.times).await?);
        }
        Ok(Some((key, source, other)))
    }

    async fn next_key(&mut self) -> Result<Option<String>, AdminError> {
        let mut first: Option<String> = None;
        let all = [Some(&mut self.own), self.peer.as_mut().map(|(keys, _)| keys), self.target.as_mut()];
        for keys in all {
            let Some(keys) = keys else { continue };
            first = keys.peek().await?.map(String::from).into_iter().chain(first).min();
        }
        Ok(first)
    }

    /// Returns the remaining keys with their steps.
    pub fn into_steps(self) -> BoxStream<'static, Result<(String, Step), AdminError>> {
        let steps = stream::try_unfold(self, |mut decisions| async move {
            let next = decisions.next().await?;
            Ok::<_, AdminError>(next.map(|(key, decision)| ((key, decision.step), decisions)))
        });
        steps.boxed()
    }
}
