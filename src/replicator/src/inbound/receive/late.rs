//! Keeps the late writes of a lost site from becoming current.
//!
//! Before the active site stores one, it adds a *cover*: a new version or delete marker that repeats the key's current state.
//! The late write then sorts below the cover at every site. Nothing is removed, so this also works under Object Lock.
use super::epochs::IncomingLink;
use super::version::Delivery;
use super::{SiteReceiver, retry};
use crate::operations::failover::{Purpose, UnsentDelete, write_again};
use crate::state::outages::Intake;
use isthmus_backend::Error;
use isthmus_link::{Reason, Why};
use isthmus_peer::Ack;
use std::fmt;
use storage_model::version::{Hlc, Order, Origin, Stamp, Version, VersionKind, merge};
use storage_object::recovery_window::source_id;

/// The most attempts to cover a late write, while clients or other late writes keep changing its key.
const ATTEMPTS_MAX: usize = 4;

/// The name under which the store stages a link's changes. Its text is `SITE/LINK/TIME`.
///
/// A forced failover gives a lost site's links new names, so that what they staged before it is sent again, and gets its covers.
pub(super) struct StagingName<'a> {
    link: IncomingLink<'a>,
    /// When a forced failover declared the link's site lost, in Unix milliseconds, or 0 if none did.
    forced_at: u64,
}

impl fmt::Display for StagingName<'_> {
    fn fmt(&self, out: &mut fmt::Formatter) -> fmt::Result {
        write!(out, "{}/{}", self.link, self.forced_at)
    }
}

fn order(version: &Version) -> Option<&Order> {
    version.birth.as_ref().map(|birth| &birth.order)
}

/// Whether merging `late` would change what clients read of a key whose latest version or delete marker is `current`.
fn would_show(late: &Version, current: Option<&Version>) -> bool {
    // Another version shows only if it sorts above the current one.
    let Some(current) = current.filter(|it| it.id == late.id || source_id(it) == late.id) else {
        return late.is_live() && order(late) > current.and_then(order);
    };

    // Null versions replace each other, and do not merge.
    if current.id.is_null() {
        return late != current;
    }

    // The change is to the current version itself.
    let mut merged = current.clone();
    merge::join(&mut merged, late);
    !merged.is_live() || merged.tags != current.tags || merged.access != current.access
}

/// Selects the covers whose data an erasure of `late` at the time `at` must remove too. `versions` are newest first.
fn erased_covers<'a>(late: &Version, at: Hlc, versions: &'a [Version]) -> Vec<&'a Version> {
    let mut erased = vec![late.id];
    let mut covers = Vec::new();
    for version in versions.iter().rev().filter(|it| it.is_live() && it.guards().is_empty()) {
        let Some(birth) = version.birth.as_ref().filter(|it| it.is_cover() && it.kind == VersionKind::Object) else {
            continue;
        };

        // The cover of a forced failover can be younger than the erasure, and can repeat another cover.
        let repeats_erased = birth.restored_from().is_some_and(|source| erased.contains(&source));
        if birth.order.hlc <= at || repeats_erased {
            erased.push(version.id);
            covers.push(version);
        }
    }
    covers
}

fn retry_later(why: impl ToString) -> Ack {
    retry(Why::new(Reason::Unavailable, why.to_string()))
}

impl SiteReceiver {
    /// Checks a version from a site that a forced failover has declared lost. Depending on the failover's state, the
    /// sender must retry later, or a cover is written first so that the version does not become current. Without a forced failover,
    /// only a delete from before its site's restart can need a cover.
    pub(super) async fn check_late(&self, delivery: &Delivery<'_>, version: &Version) -> Result<(), Ack> {
        let (site, bucket) = (delivery.link.site, delivery.bucket);
        let intake = self.outages.intake(&*self.store, site, bucket).await.map_err(retry_later)?;

        let erased_at = version.purged().filter(|purge| purge.is_erasure()).map(|purge| purge.hlc);
        if let Some(at) = erased_at
            && !matches!(intake, Intake::Wait(_))
        {
            let erased = Box::pin(self.erase_covers(delivery, version, at)).await;
            return erased.map_err(|error| retry_later(format!("cannot delete the covers of an erased key: {error}")));
        }

        match intake {
            Intake::Take => {
                let Some(delete) = self.unsent.delete_in(bucket, version) else { return Ok(()) };
                let covered = Box::pin(self.cover_unsent(delivery, version, delete)).await;
                covered.map_err(|error| retry_later(format!("cannot cover a late delete: {error}")))
            }
            Intake::Wait(why) => Err(retry_later(why)),
            Intake::Cover { forced_at } => {
                let covered = Box::pin(self.cover(bucket, version, forced_at)).await;
                covered.map_err(|error| retry_later(format!("cannot cover a late write: {error}")))
            }
        }
    }

    pub(super) fn staging_name<'a>(&self, link: IncomingLink<'a>, bucket: &str) -> StagingName<'a> {
        let forced = self.outages.find(bucket, |own| own.outages.contains_key(link.site));
        StagingName { link, forced_at: forced.map_or(0, |it| it.own.outages[link.site].forced_at) }
    }

    /// Permanently deletes the covers of an erased key. The erasing site may not have received them yet.
    async fn erase_covers(&self, delivery: &Delivery<'_>, late: &Version, at: Hlc) -> Result<(), Error> {
        let versions = match self.store.versions_of(delivery.bucket, &late.key).await {
            Err(Error::NoSuchBucket(_)) => return Ok(()),
            listed => listed?,
        };
        for cover in erased_covers(late, at, &versions) {
            let stamp = Stamp::new(at.max(cover.max_hlc().next()), Origin::new(&self.site_id)).erasing();
            let tombstone = Version { purges: stamp.into(), ..Version::blank(&cover.key, cover.id) };
            self.store.apply_version(delivery.target, tombstone, None, None).await?;
        }
        Ok(())
    }

    async fn cover_unsent(&self, delivery: &Delivery<'_>, late: &Version, delete: UnsentDelete) -> anyhow::Result<()> {
        let Delivery { peer, link, bucket, target, .. } = *delivery;

        // A forced failover has its own incident, which lists the delete.
        if self.outages.find(bucket, |own| own.awaits(link.site)).is_some() {
            return Ok(());
        }
        let versions = match self.store.versions_of(bucket, &late.key).await {
            // The merge reports this in the way that the sender expects.
            Err(Error::NoSuchBucket(_)) => return Ok(()),
            listed => listed?,
        };
        match versions.first() {
            Some(current) if would_show(late, Some(current)) => {
                self.unsent.cover(peer, (bucket, target), &delete, current).await
            }
            _ => Ok(()),
        }
    }

    async fn cover(&self, bucket: &str, late: &Version, forced_at: u64) -> Result<(), Error> {
        let after_millis = order(late).map_or(0, |order| order.hlc.millis()).max(forced_at);
        for _ in 0..ATTEMPTS_MAX {
            // The first listing is cheap for a key with a long history, but may omit everything.
            let now = Hlc::from_millis(self.clock.now_millis());
            let mut newest = self.store.versions_since(bucket, &late.key, Some(now)).await?;
            if newest.is_empty() {
                newest = self.store.versions_of(bucket, &late.key).await?;
            }
            let current = newest.first();
            if !would_show(late, current) {
                return Ok(());
            }

            // A cover is dated now, so it cannot hide a later date. The sender retries until the clock has passed that.
            let sorts_above_current = order(late) > current.and_then(order);
            let would_sort_above_cover = order(late).is_some_and(|it| it.hlc >= now);
            if sorts_above_current && would_sort_above_cover {
                return Err(Error::Conflict("it is dated ahead of the active site's clock".into()));
            }

            // The next round confirms the cover, or sees the write of a client that came first.
            write_again(&*self.store, (bucket, &late.key), current, current, Purpose::Cover { after_millis }).await?;
        }
        Err(Error::Conflict("its key keeps changing".into()))
    }
}
