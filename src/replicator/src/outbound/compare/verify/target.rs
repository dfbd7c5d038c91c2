//! Compares object data and metadata with an external target. The target cannot hash its copy, so every replica is downloaded.
//!
//! A repair deletes a replica that differs, and sends its version again.
use super::content::ContentResult;
use super::{Comparison, REPAIRS_AT_ONCE};
use crate::outbound::compare::content;
use crate::outbound::compare::reconcile::Error;
use crate::outbound::send::foreign::End;
use crate::outbound::send::foreign::content::{self as replica, Replica};
use crate::outbound::send::push::Route;
use futures::{FutureExt, StreamExt, TryStreamExt, stream};
use isthmus_link::reconcile::{Difference, Item};
use isthmus_peer::frame::content::Span;
use isthmus_support::words::shell_word;
use storage_model::version::Version;

/// The result for the data of one version.
enum Verdict {
    Equal,
    Repaired,
    Unlike(String),
}

impl Comparison {
    /// Compares the data of these versions with their replicas.
    pub(super) async fn compare_contents_at_target(&self, end: &End, items: Vec<Item>) -> Result<ContentResult, Error> {
        let route = self.watch.route.borrow().clone();
        let route = route.ok_or_else(|| Error::NotPushedHere("its lease has ended".into()))?;
        let comparing = Vec::from_iter(items.iter().map(|item| self.compare_replica(end, &route, item).boxed()));
        let verdicts: Vec<_> = stream::iter(comparing).buffered(REPAIRS_AT_ONCE).try_collect().await?;

        let mut result = ContentResult::default();
        for (item, compared) in items.iter().zip(verdicts) {
            let Some((size_bytes, verdict)) = compared else { continue };
            result.versions += 1;
            result.bytes_read += size_bytes;
            match verdict {
                Verdict::Equal => {}
                Verdict::Repaired => result.repaired += 1,
                Verdict::Unlike(why) => {
                    let (key, version_id, state) = (item.key.clone(), item.version_id, item.hash.unwrap_or_default());
                    result.unlike.push((Difference::Unlike { key, version_id, state }, why));
                }
            }
        }
        Ok(result)
    }

    /// Returns the version's size and the result, or `None` if there is no data at both ends.
    async fn compare_replica(&self, end: &End, route: &Route, item: &Item) -> Result<Option<(u64, Verdict)>, Error> {
        let stored = self.store.stat(&self.bucket, &item.key, item.version_id).await?;
        let is_object = |version: &Version| version.is_live() && !version.is_delete_marker();
        let Some(version) = stored.filter(is_object) else { return Ok(None) };
        let Some(remote_id) = replica::locate(end, route, &version).await? else { return Ok(None) };
        // An external store's record has no metadata until the object has been read.
        let version = match self.store.prepare(&self.bucket, &version).await {
            Ok(Some(prepared)) if !is_same_write(&prepared, &version) => return Ok(None),
            Ok(prepared) => prepared.unwrap_or(version),
            Err(isthmus_backend::Error::NoSuchVersion) => return Ok(None),
            Err(error) => return Ok(Some((0, unreadable_here(&error)))),
        };
        let bytes = version.birth.as_ref().map_or(0, |birth| birth.size_bytes);

        self.wait_while_paused().await;
        match self.limit.as_ref().filter(|limit| limit.is_limited()) {
            Some(limit) => limit.pass(bytes).await,
            None => route.limits.pass(bytes).await,
        }
        let span = Span { key: item.key.clone(), version_id: item.version_id, offset: 0, bytes };
        let (here, there) =
            tokio::join!(content::read(&*self.store, &self.bucket, &span), replica::read(end, &version, &remote_id));
        let verdict = match (here, there?) {
            (_, Replica::Absent) => return Ok(None),
            (Ok(here), Replica::Read { sha256, edited: None }) if here == sha256 => Verdict::Equal,
            // It was deleted or, as a null version, overwritten while it was read.
            _ if !self.is_unchanged(&version).await? => return Ok(None),
            (Err(error), _) => unreadable_here(&error),
            (_, Replica::Unreadable(why)) => {
                Verdict::Unlike(format!("the object data is unreadable at the target: {why}"))
            }
            (Ok(here), Replica::Read { sha256, edited }) => {
                let part = edited.filter(|_| here == sha256).unwrap_or_else(|| "object data".into());
                self.replace(end, route, &version, &remote_id, &part).await
            }
        };
        Ok(Some((bytes, verdict)))
    }

    async fn is_unchanged(&self, version: &Version) -> Result<bool, Error> {
        let now = self.store.stat(&self.bucket, &version.key, version.id).await?;
        Ok(now.is_some_and(|now| is_same_write(&now, version)))
    }

    /// Replaces a replica of which `part` differs, if this comparison repairs.
    async fn replace(&self, end: &End, route: &Route, version: &Version, remote_id: &str, part: &str) -> Verdict {
        let differs = |more: &str| Verdict::Unlike(format!("the {part} differs at the target; {more}"));
        if !self.repair {
            let rule = shell_word(&self.watch.report.borrow().rule);
            return differs(&format!("to send it again, run: isthmus rule verify {rule} --content --repair"));
        }
        if let Some(why) = self.hold_reason() {
            return differs(&format!("not resent: {why}"));
        }
        if let Err(error) = replica::discard(end, route, version, remote_id).await {
            return differs(&format!("it cannot be deleted there: {error}"));
        }
        match self.resend(&version.key, version.id).await {
            Ok(_) => Verdict::Repaired,
            Err(error) => differs(&format!("it was deleted there, but not resent: {error}")),
        }
    }
}

/// Whether `now` is still the live write that `earlier` was. A null version can be overwritten under the same ID.
fn is_same_write(now: &Version, earlier: &Version) -> bool {
    let order = |version: &Version| version.birth.as_ref().map(|birth| birth.order.clone());
    now.is_live() && order(now) == order(earlier)
}

fn unreadable_here(error: &isthmus_backend::Error) -> Verdict {
    Verdict::Unlike(format!("the object data is unreadable at this site: {error}"))
}
