//! Binds, unbinds or assigns one bucket. The team and the claim are part of the bucket's own system object, so one write both
//! creates and binds it.
use super::follow::is_empty;
use super::local::Local;
use super::write::Change;
use super::{expiry, values};
use crate::handler::S3Handler;
use futures::future::BoxFuture;
use serde_json::json;
use std::collections::BTreeMap;
use storage_core::shared_buckets::entry::{Register, Setting, SharedBucket};
use storage_core::team_buckets::{Claim, Outcome, Reason, Retention, Team};
use storage_model::version::guard::RetentionMode;
use storage_object::audit::deletes::DeleteAuthor;
use storage_object::bucket::state::Sharing;
use storage_object::bucket::team::StoredClaim;
use storage_object::system::document::{RACES_MAX, is_race};
use storage_object::{Bucket, Error, Versioning};

/// The stamps of new buckets' teams count down from here, which is below every real timestamp. When two buckets merge, the
/// site that created its own first thus stays their home, and any later assignment wins over both.
const CREATION_STAMP_MAX: u64 = 1 << 44;

/// Checks that a new bucket could have a claim's settings. It does no I/O.
pub fn check(handler: &S3Handler, claim: &Claim) -> Outcome {
    let absent = Local { name: claim.bucket.clone(), ..Local::default() };
    plan(handler, claim, &absent).map(drop).map_err(|why| Reason::InvalidSetting.because(why))
}

/// Gives an admitted claim its bucket and its settings. It writes nothing if they are in place.
pub async fn bind(handler: &S3Handler, claim: &Claim) -> Outcome {
    match retry_on_race(|| Box::pin(try_bind(handler, claim))).await {
        Ok(outcome) => outcome,
        Err(Error::Invalid(why) | Error::Conflict(why)) => Err(Reason::InvalidSetting.because(why)),
        Err(error) => Err(Reason::StoreUnavailable.because(error)),
    }
}

/// Removes a bucket's claim. If the claim was deleted (`is_gone`) and asked for it, an empty bucket is deleted too.
pub async fn unbind(handler: &S3Handler, name: &str, is_gone: bool) -> Result<(), Error> {
    retry_on_race(|| Box::pin(try_unbind(handler, name, is_gone))).await
}

/// Removes the policy with which a claim has made a bucket public. Any other policy stays.
pub async fn make_private(handler: &S3Handler, name: &str) -> Result<(), Error> {
    retry_on_race(|| Box::pin(try_make_private(handler, name))).await
}

/// Gives a bucket to a team, or to none. The claim of another team loses it.
pub async fn assign(handler: &S3Handler, name: &str, team: Option<&Team>) -> Result<(), Error> {
    retry_on_race(|| Box::pin(try_assign(handler, name, team))).await
}

async fn retry_on_race<'a, T>(attempt: impl Fn() -> BoxFuture<'a, Result<T, Error>>) -> Result<T, Error> {
    for _ in 0..RACES_MAX {
        match attempt().await {
            Err(error) if is_race(&error) || matches!(error, Error::BucketNotEmpty) => {}
            result => return result,
        }
    }
    Err(Error::Unavailable("the bucket is being modified concurrently".into()))
}

async fn try_bind(handler: &S3Handler, claim: &Claim) -> Result<Outcome, Error> {
    let (objects, name) = (&handler.objects, &claim.bucket);
    let local = Local::read(handler, name).await?;
    let held = local.stored.held.as_ref();
    let team = claim.team(objects.origin().as_str());
    // A client or a peer may have taken the name since the claim was admitted.
    let right = match held {
        Some(held) => claim.check_existing(&team.site, held.team(), held.claim().map(|it| it.name.as_str())),
        None => claim.check_new(),
    };
    if right.is_err() {
        return Ok(right);
    }
    let change = plan(handler, claim, &local)?;
    if let Some(held) = held.filter(|held| held.bucket.versioning == Versioning::Enabled)
        && claim.settings.versioning == Some(false)
    {
        Box::pin(objects.bucket_admin.check_suspension(&held.bucket)).await?;
    }
    if !change.is_empty(&local) {
        change.commit(handler, &local).await?;
        let verb = held.map_or("created", |held| if held.claim().is_some() { "updated" } else { "bound" });
        audit_change(handler, &team.namespace, &claim.id.name, format!("{verb} bucket {name}"));
    }
    Ok(Ok(()))
}

/// Returns the validated writes that a claim needs.
fn plan(handler: &S3Handler, claim: &Claim, local: &Local) -> Result<Change, Error> {
    let (objects, name) = (&handler.objects, &claim.bucket);
    let held = local.stored.held.as_ref();
    let team = claim.team(objects.origin().as_str());
    let mut bucket =
        held.map_or_else(|| objects.buckets.new_bucket(name, Versioning::Unversioned), |held| held.bucket.clone());
    let versioning = if claim.settings.object_lock { Some(true) } else { claim.settings.versioning };
    if versioning == Some(true) {
        bucket.versioning = Versioning::Enabled;
    } else if versioning == Some(false) && bucket.versioning == Versioning::Enabled {
        bucket.versioning = Versioning::Suspended;
    }
    bucket.is_versioning_requested |= claim.settings.requests_versioning || bucket.versioning == Versioning::Suspended;

    let mut texts = declared_values(claim, &bucket)?;
    let declared = texts.keys().copied().collect();
    texts.extend(claim.settings.object_lock.then(|| (Setting::Lock, Some("true".to_owned()))));
    if local.notice.bucket.as_ref().is_some_and(|own| values::is_public_read(name, own)) {
        texts.entry(Setting::Policy).or_insert(None);
    }
    // Rules that were deleted from the manifest must not go on deleting objects.
    if held.and_then(|held| held.claim()).is_some_and(|former| former.declared.contains(&Setting::Expiry)) {
        texts.entry(Setting::Expiry).or_insert(None);
    }
    // Only a bucket's home decides whether other sites' namespaces share it.
    if held.and_then(|held| held.team()).is_none_or(|held| held.site == team.site) {
        texts.insert(Setting::Team, Some(json!(team).to_string()));
    }
    let mut sharing = local.sharing().cloned().unwrap_or_default();
    let Claim { history_days, deletes, .. } = *claim;
    sharing.claim = Some(StoredClaim { name: claim.id.name.clone(), declared, versioning, history_days, deletes });
    // With a recovery window, the next round chooses the longer of the two.
    if sharing.recovery.is_none() && (history_days.is_some() || !sharing.is_selected) {
        sharing.set_window(history_days, objects.clock.present());
    }
    let change = prepare(handler, local, bucket, sharing, texts)?;
    change.check_keys(handler).map_err(|why| Error::Invalid(format!("cannot encrypt bucket {name}: {why}")))?;
    Ok(change)
}

/// Returns the declared settings in the form in which sites share them.
fn declared_values(claim: &Claim, bucket: &Bucket) -> Result<BTreeMap<Setting, Option<String>>, Error> {
    let settings = &claim.settings;
    if claim.history_days == Some(0) {
        return Err(Error::Invalid("the history window must be at least one day".into()));
    }
    let retention = |Retention { is_compliance, days }: Retention| {
        let mode = if is_compliance { RetentionMode::Compliance } else { RetentionMode::Governance };
        json!([mode.name(), days, "days"]).to_string()
    };
    let declared = settings.lifecycle.as_deref();
    let rules = declared.map(|xml| if xml.is_empty() { Ok(None) } else { expiry::without_transitions(xml) });
    let rules = rules.transpose().map_err(|error| {
        Error::Invalid(format!("cannot set the lifecycle rules: {}", error.message().unwrap_or("the XML is invalid")))
    })?;
    let all = [
        (Setting::Retention, settings.object_lock.then(|| settings.retention.map(retention))),
        (Setting::Encryption, settings.encryption.map(|is_on| is_on.then(|| json!([null, false]).to_string()))),
        (Setting::Quota, settings.quota_bytes.map(|bytes| Some(json!([bytes, bucket.quota.objects]).to_string()))),
        (Setting::Policy, settings.public_read.then(|| Some(values::public_read(&bucket.name)))),
        (Setting::Expiry, rules),
        (Setting::Cors, settings.cors.clone().map(|xml| (!xml.is_empty()).then_some(xml))),
    ];
    Ok(all.into_iter().filter_map(|(setting, text)| Some((setting, text?))).collect())
}

/// Validates the writes of those settings whose values differ, or were never written and so could not reach a peer.
fn prepare(
    handler: &S3Handler,
    local: &Local,
    bucket: Bucket,
    sharing: Sharing,
    texts: BTreeMap<Setting, Option<String>>,
) -> Result<Change, Error> {
    let objects = &handler.objects;
    let new = || SharedBucket { ids: [(bucket.id.0.as_simple().to_string(), 0)].into(), ..SharedBucket::default() };
    let mut wanted = local.notice.bucket.clone().unwrap_or_else(new);
    for (setting, text) in texts {
        let held = wanted.settings.get(&setting).cloned().unwrap_or_default();
        let digest = values::digest_of(setting, text.as_deref());
        // The digest of expiry rules leaves out their IDs.
        if wanted.settings.contains_key(&setting)
            && held.digest == digest
            && (setting != Setting::Expiry || held.text == text)
        {
            continue;
        }
        let hlc = if setting == Setting::Team && local.stored.held.is_none() {
            CREATION_STAMP_MAX.saturating_sub(objects.now_millis())
        } else {
            objects.clock.present().bits().max(held.hlc.saturating_add(1))
        };
        let origin = objects.origin().as_str().to_owned();
        wanted.settings.insert(setting, Register { hlc, origin, digest, text, ..Register::default() });
    }
    let change = Change::new(handler, local, bucket, sharing, &wanted);
    match &change.refused {
        Some(why) => Err(Error::Invalid(format!("cannot set {why}"))),
        None => Ok(change),
    }
}

async fn try_unbind(handler: &S3Handler, name: &str, is_gone: bool) -> Result<(), Error> {
    let objects = &handler.objects;
    let held = objects.buckets.stored_bucket(name).await?;
    let Some((team, claim)) = held.team().zip(held.claim()) else { return Ok(()) };
    if is_gone && claim.deletes && is_empty(handler, name).await? {
        Box::pin(objects.bucket_admin.delete_stored_bucket(&held)).await?;
        handler
            .note_deleted_bucket(name, DeleteAuthor::Resource { name: format!("{}/{}", team.namespace, claim.name) });
        audit_change(handler, &team.namespace, &claim.name, format!("deleted the empty bucket {name}"));
        return Ok(());
    }
    let mut sharing = held.sharing.as_deref().cloned().unwrap_or_default();
    sharing.unbind();
    objects.buckets.swap_shared_bucket(&held.bucket, &sharing, Some(&held.order)).await?;
    audit_change(handler, &team.namespace, &claim.name, format!("retained bucket {name}"));
    Ok(())
}

async fn try_make_private(handler: &S3Handler, name: &str) -> Result<(), Error> {
    let local = Local::read(handler, name).await?;
    let is_public = local.notice.bucket.as_ref().is_some_and(|own| values::is_public_read(name, own));
    let Some(held) = local.stored.held.as_ref().filter(|_| is_public) else { return Ok(()) };
    let Some(team) = held.team() else { return Ok(()) };
    let mut sharing = local.sharing().cloned().unwrap_or_default();
    if let Some(claim) = &mut sharing.claim {
        claim.declared.remove(&Setting::Policy);
    } else if held.declared_in(Setting::Policy).is_some() {
        // The exchange with that peer decides. Its claim would undo a change that is made here.
        return Ok(());
    }
    let change = prepare(handler, &local, held.bucket.clone(), sharing, [(Setting::Policy, None)].into())?;
    change.commit(handler, &local).await?;
    let claim = held.claim().map_or("-", |claim| claim.name.as_str());
    audit_change(handler, &team.namespace, claim, format!("ended public access to bucket {name}"));
    Ok(())
}

async fn try_assign(handler: &S3Handler, name: &str, team: Option<&Team>) -> Result<(), Error> {
    let local = Local::read(handler, name).await?;
    let held = local.stored.held.as_ref().ok_or_else(|| Error::NoSuchBucket(name.into()))?;
    if team.is_none() && held.team().is_none() {
        return Ok(());
    }
    if team.is_some() && held.bucket.is_migrating() {
        return Err(Error::Conflict(format!("bucket {name} is being migrated; assign it after its cutover")));
    }
    let text = team.map(|team| {
        let shared = Team { is_shared: true, ..team.clone() };
        let stays_shared = held.team().is_some_and(|held| held.is_shared && held.is_same(&shared));
        json!(Team { is_shared: stays_shared, ..shared }).to_string()
    });
    let sharing = local.sharing().cloned().unwrap_or_default();
    let change = prepare(handler, &local, held.bucket.clone(), sharing, [(Setting::Team, text)].into())?;
    change.commit(handler, &local).await
}

fn audit_change(handler: &S3Handler, namespace: &str, claim: &str, change: String) {
    tracing::info!(namespace, claim, change, "Applied a Bucket resource.");
    handler.objects.audit.audit_changes(&format!("Bucket {namespace}/{claim}"), vec![change]);
}
