//! Decides whether an object that only a peer's history has was still there at the restored time.
//!
//! An archive gets no expiries, and may get no permanent deletes, so it keeps objects that clients here had lost long before.
use super::key_history::{KeyHistory, is_later, object};
use crate::error::AdminError;
use isthmus_backend::recovery_window::{RecoverableData, Removal};
use isthmus_backend::{Error, Store};
use std::sync::Arc;
use storage_core::lifecycle::{Lifecycle, midnight_after};
use storage_model::version::Version;
use storage_object::AppliedLifecycle;

/// Whether this site's clients could read an object at the restored time.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
enum Presence {
    Present,
    Gone,
    Unknown,
}

/// What this site knows about the restored time, apart from its history.
struct Knowledge {
    to: u64,
    /// Whether this site's recovery window covers that time.
    is_complete: bool,
    /// The lifecycle rules, if they had been in effect for a whole day by then.
    rules: Option<Lifecycle>,
}

/// Merges a peer's history into this site's, without the objects that were already gone here.
pub(super) struct Merger {
    store: Arc<dyn Store>,
    bucket: String,
    knowledge: Knowledge,
}

impl Merger {
    pub async fn new(store: Arc<dyn Store>, bucket: &str, to: u64) -> Result<Merger, AdminError> {
        let incarnations = RecoverableData(&*store).incarnations(bucket).await?;
        let since = super::plan::incarnation_at(&incarnations, to).and_then(|it| it.complete_since_millis);

        let documents = match store.bucket(bucket).await {
            Err(Error::NoSuchBucket(_)) => Vec::new(),
            found => found?.documents,
        };
        let AppliedLifecycle { rules, changed } = AppliedLifecycle::of(&documents).unwrap_or_default();
        let rules = rules.filter(|_| changed.is_some_and(|it| midnight_after(it.hlc.millis(), 1) <= to));

        let knowledge = Knowledge { to, is_complete: since.is_some_and(|since| since <= to), rules };
        Ok(Merger { store, bucket: bucket.into(), knowledge })
    }

    pub async fn merge(&self, own: &mut KeyHistory, mut peer: KeyHistory) -> Result<(), AdminError> {
        for (theirs, ours) in [(&mut peer.then, &own.then), (&mut peer.last_object, &own.last_object)] {
            // Only an object that would replace this site's state needs a judgement.
            let Some(entry) = object(theirs) else { continue };
            if !is_later(theirs, ours) {
                continue;
            }

            let removal =
                RecoverableData(&*self.store).removal(&self.bucket, &entry.version.key, entry.source_id()).await?;
            match self.knowledge.presence(&entry.version, removal) {
                Presence::Present => {}
                Presence::Gone => *theirs = None,
                Presence::Unknown => peer.is_uncertain = true,
            }
        }
        own.merge(peer);
        Ok(())
    }
}

impl Knowledge {
    /// Judges an object that is not in this site's history. `removal` is what its tombstone here says. Pure.
    fn presence(&self, version: &Version, removal: Option<Removal>) -> Presence {
        let gone_if = |is_gone| if is_gone { Presence::Gone } else { Presence::Present };
        let by_rules =
            self.rules.as_ref().and_then(|rules| rules.expiry(version)).map(|(at, _)| at.millis() <= self.to);

        match removal {
            Some(Removal { is_by_lifecycle: false, millis }) => gone_if(millis <= self.to),
            // The window would have kept the object, if it had been current at that time.
            Some(_) if self.is_complete => Presence::Gone,
            // A rule dates its work back, so the tombstone cannot tell when clients lost the object.
            Some(_) => by_rules.map_or(Presence::Unknown, gone_if),
            // The object never arrived, or this site has lost its tombstone with its drives.
            None => gone_if(by_rules == Some(true)),
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use storage_model::version::{Birth, Hlc, Order, Origin, VersionId, VersionKind};

    const DAY: u64 = 86_400_000;

    #[test]
    fn an_archive_supplies_only_what_clients_could_read_at_that_time() {
        let version_id = VersionId::from_bytes([1; 16]);
        let order = Order { hlc: Hlc::from_millis(10 * DAY), origin: Origin::new("fra"), version_id };
        let version =
            Version { birth: Some(Birth::blank(order, VersionKind::Object)), ..Version::blank("log", version_id) };
        let rules = |days: u32| {
            let rule =
                format!("<Rule><Status>Enabled</Status><Filter/><Expiration><Days>{days}</Days></Expiration></Rule>");
            Lifecycle::parse(&format!("<LifecycleConfiguration>{rule}</LifecycleConfiguration>")).unwrap()
        };
        let removal = |day: u64, is_by_lifecycle| Some(Removal { millis: day * DAY, is_by_lifecycle });

        for (removal, is_complete, expiry_days, expected) in [
            (None, true, None, Presence::Present),
            (None, false, Some(7), Presence::Gone),
            (None, false, Some(365), Presence::Present),
            (removal(99, false), false, None, Presence::Gone),
            (removal(101, false), true, None, Presence::Present),
            (removal(50, true), true, None, Presence::Gone),
            (removal(50, true), false, Some(7), Presence::Gone),
            (removal(150, true), false, Some(100), Presence::Present),
            (removal(50, true), false, None, Presence::Unknown),
        ] {
            let knowledge = Knowledge { to: 100 * DAY, is_complete, rules: expiry_days.map(rules) };
            assert_eq!(knowledge.presence(&version, removal), expected, "{removal:?} {is_complete} {expiry_days:?}");
        }
    }
}
