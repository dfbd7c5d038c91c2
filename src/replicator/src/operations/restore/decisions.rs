//! Reads the histories that a restore uses side by side, and decides on one key after another.
use super::archive::Merger;
use super::history::Keys;
use super::key_history::Times;
use super::plan::{self, Decision, Pass, Scope, Step};
use crate::error::AdminError;
use futures::StreamExt;
use futures::stream::{self, BoxStream};
use std::sync::Arc;
use storage_core::clock::Clock;

/// A cursor over the keys of a restore.
pub(super) struct Decisions {
    pub own: Keys,
    /// The history of the peer that the request names.
    pub peer: Option<(Keys, Merger)>,
    /// The history of the bucket that is written to, if that is another one.
    pub target: Option<Keys>,
    pub times: Times,
    pub scope: Scope,
    pub pass: Pass,
    pub clock: Arc<dyn Clock>,
}

impl Decisions {
    /// Decides on the next key that any of the histories has.
    pub async fn next(&mut self) -> Result<Option<(String, Decision)>, AdminError> {
        let Some(key) = self.next_key().await? else { return Ok(None) };

        let mut source = self.own.take(&key, self.times).await?;
        if let Some((keys, merger)) = &mut self.peer {
            merger.merge(&mut source, keys.take(&key, self.times).await?).await?;
        }
        let mut other = None;
        if let Some(keys) = &mut self.target {
            other = Some(keys.take(&key, self.times).await?);
        }

        let target = other.as_ref().unwrap_or(&source);
        Ok(Some((key, plan::decide(&source, target, self.scope, self.pass, self.clock.now_millis()))))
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
