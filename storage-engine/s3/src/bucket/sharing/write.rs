//! Creates a shared bucket, or changes its identity and settings.
//!
//! The bucket's own system object is written last. A new bucket therefore appears with all of its settings at once, and a
//! crash leaves nothing that a client can see. Every write is a compare-and-set, so a client's concurrent change is kept.
use super::local::Local;
use super::values;
use crate::bucket::setting;
use crate::handler::S3Handler;
use futures::future::join_all;
use storage_core::seal::KeyError;
use storage_core::shared_buckets::entry::{Register, Setting, SharedBucket};
use storage_core::team_buckets::Team;
use storage_model::version::{Hlc, Origin, Stamp};
use storage_object::bucket::state::Sharing;
use storage_object::{Bucket, BucketDocument, Error, Quota};

/// The validated writes that give a bucket its wanted state.
pub struct Change {
    bucket: Bucket,
    sharing: Sharing,
    /// Each configuration, with the peer's register if that cannot be read back from it.
    documents: Vec<(BucketDocument, Option<Register>)>,
    /// The settings that get another value.
    pub changed: Vec<&'static str>,
    /// A setting that cannot take effect, and the reason.
    pub refused: Option<String>,
}

impl Change {
    /// Prepares to write `bucket` and `sharing`, with the identity and the settings that are `wanted`.
    pub fn new(handler: &S3Handler, local: &Local, bucket: Bucket, sharing: Sharing, wanted: &SharedBucket) -> Change {
        let sharing = Sharing { ids: wanted.ids.clone(), ..sharing };
        let mut change = Change { bucket, sharing, documents: Vec::new(), changed: Vec::new(), refused: None };
        for (setting, value) in &wanted.settings {
            let held = local.notice.bucket.as_ref().and_then(|own| own.settings.get(setting));
            if held == Some(value) {
                continue;
            }
            match change.set(handler, local, *setting, value) {
                Ok(()) if held.and_then(|held| held.digest.as_ref()) == value.digest.as_ref() => {}
                Ok(()) => change.changed.push(setting.name()),
                Err(why) => change.refused = Some(format!("the {}: {why:.300}", setting.name(), why = why.to_string())),
            }
            // The setting stays in the change, so that a shared bucket refuses writes instead of storing them unencrypted.
            if *setting == Setting::Encryption
                && let Err(why) = change.check_keys(handler)
            {
                change.refused = Some(format!("the {}: {why}", setting.name()));
            }
        }
        change.documents.sort_by_key(|(document, _)| setting::write_order(document.kind, document.text.as_deref()));
        change
    }

    fn set(&mut self, handler: &S3Handler, local: &Local, setting: Setting, value: &Register) -> anyhow::Result<()> {
        values::check_register(setting, value, handler.objects.now_millis())?;
        let Some(kind) = setting::kind_of(setting) else {
            if setting == Setting::Team {
                self.set_team(handler, value.text.as_deref().map(values::team).transpose()?);
            } else {
                setting::set_field(handler, &mut self.bucket, setting, value)?;
            }
            if setting == Setting::Owner {
                self.sharing.owner = Some(value.clone());
            } else {
                self.sharing.stamps.insert(setting, (value.hlc, value.origin.clone()));
            }
            return Ok(());
        };
        let held = local.stored.documents.get(&kind).and_then(|held| held.document.text.as_deref());
        let text = values::document(&local.name, kind, value, held)?;
        // A configuration's date says which users of those names it means, and they were matched just now.
        let names_users = !values::grantees(setting, value).is_empty();
        let now = if names_users { handler.objects.clock.present() } else { Hlc::ZERO };
        let stamp = Stamp::new(Hlc::from_bits(value.hlc).max(now), Origin::new(&value.origin));
        self.documents.push((BucketDocument { kind, stamp, text }, names_users.then(|| value.clone())));
        Ok(())
    }

    /// Changes the team, and ends a claim that has no right to the bucket any more.
    fn set_team(&mut self, handler: &S3Handler, team: Option<Team>) {
        if let Some(former) = self.sharing.team.take() {
            let here = Team { site: handler.objects.origin().as_str().into(), is_shared: true, ..former };
            if team.as_ref().is_none_or(|team| !team.is_same(&here)) {
                self.sharing.unbind();
            }
        }
        self.sharing.team = team;
    }

    /// Records that the bucket is empty while it merges with a peer's filled one.
    pub fn await_objects(&mut self) {
        self.sharing.awaits_objects = true;
    }

    /// Checks that the store can encrypt the objects of the changed bucket.
    pub fn check_keys(&self, handler: &S3Handler) -> Result<(), KeyError> {
        setting::check_keys(handler, &self.bucket)
    }

    fn changes_record(&self, local: &Local) -> bool {
        local.stored.held.as_ref().is_none_or(|held| held.bucket != self.bucket)
            || local.sharing() != Some(&self.sharing)
    }

    /// Whether there is nothing to write.
    pub fn is_empty(&self, local: &Local) -> bool {
        self.documents.is_empty() && !self.changes_record(local)
    }

    /// Makes the writes. It fails as a lost race if the bucket has changed since `local` was read.
    pub async fn commit(&self, handler: &S3Handler, local: &Local) -> Result<(), Error> {
        let objects = &handler.objects;
        let mut writes = Vec::new();
        for (document, as_sent) in &self.documents {
            let seen = local.stored.documents.get(&document.kind).map(|held| &held.order);
            writes.push(Box::pin(objects.buckets.swap_bucket_document(&self.bucket, document, as_sent.as_ref(), seen)));
        }
        let held = local.stored.held.as_ref();
        if held.is_none() {
            join_all(writes).await.into_iter().collect::<Result<(), Error>>()?;
        } else {
            for write in writes {
                handler.book.changing(self.bucket.id, write).await?;
            }
        }
        if !self.changes_record(local) {
            return Ok(());
        }
        if held.is_some_and(|held| held.bucket.quota == Quota::default()) && self.bucket.quota != Quota::default() {
            objects.quotas.forget(self.bucket.id);
        }
        let write =
            Box::pin(objects.buckets.swap_shared_bucket(&self.bucket, &self.sharing, held.map(|held| &held.order)));
        if held.is_some_and(|held| held.bucket.owner != self.bucket.owner || held.team() != self.sharing.team.as_ref())
        {
            return handler.book.changing(self.bucket.id, write).await;
        }
        write.await
    }
}
