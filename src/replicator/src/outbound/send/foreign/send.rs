//! Sends one version to an external S3 target as a delete marker, a single PUT, or a multipart upload with the original
//! part sizes. Multipart uploads are recorded in the journal, so an interrupted one resumes with the missing parts.
//! Abandoned uploads are aborted only if this replicator started them.
use super::known::Known;
use super::parts::PartSender;
use super::slices::{SLICE_BYTES, read_in_slices};
use super::{End, Failed, as_sent, state, update};
use crate::outbound::send::push::Route;
use isthmus_backend as store;
use isthmus_backend::s3;
use isthmus_backend::s3::send::{NULL, PutOptions};
use isthmus_backend::s3::upload::Parts;
use isthmus_journal::{Mapped, Upload};
use isthmus_link::Settings;
use isthmus_link::cover::MARKER;
use storage_model::version::{Birth, Version, VersionKind};
use storage_object::Body;

/// Sends a version to the external S3 target and records its version ID there. A version that has since been permanently
/// deleted here is skipped, because the delete is replicated next.
pub(crate) async fn version(
    end: &End,
    route: &Route,
    settings: &Settings,
    known: &mut Known<'_>,
    version: &Version,
) -> Result<(), Failed> {
    let Some(version) = route.prepared(settings, version).await? else { return Ok(()) };
    write(end, route, settings, known, &version, None).await
}

/// Sends an object again as a cover with this date, which then counts as its replica. The earlier replica stays.
pub(super) async fn repeat(
    end: &End,
    route: &Route,
    settings: &Settings,
    known: &mut Known<'_>,
    version: &Version,
    millis: u64,
) -> Result<(), Failed> {
    // The object may be one that another site's link has sent.
    let relaying = Settings { forward_all: true, ..settings.clone() };
    let Some(version) = route.prepared(&relaying, version).await? else { return Ok(()) };
    write(end, route, settings, known, &version, Some(millis)).await
}

async fn write(
    end: &End,
    route: &Route,
    settings: &Settings,
    known: &mut Known<'_>,
    version: &Version,
    cover_millis: Option<u64>,
) -> Result<(), Failed> {
    let sent = as_sent(settings, version, cover_millis);
    let birth = sent.birth.as_ref().expect("only versions with a creation record are sent");
    known.check_lease()?;
    if birth.encryption.is_some() && !birth.is_sealed_by_store() {
        let why = "objects encrypted with a customer-provided key (SSE-C) cannot be sent to an external S3 target; exclude this object from the rule";
        return Err(s3::Error::Refused(why.into()).into());
    }
    if sent.id.is_null() && end.target.dialect().keeps_ids() {
        check_overwrites_nothing(end, &version.key, birth).await?;
    }

    // A marker takes over the covering marker on top. Ceph would create no second one, and if the target is a site that sends to
    // this one, the marker is that cover itself.
    let may_take_over = birth.kind == VersionKind::DeleteMarker && !end.target.dialect().orders_by_time();
    let taken_over = known.covering_marker().filter(|_| may_take_over);
    known.forget_listing();

    // An ETag that ends in `-N` belongs to an object uploaded in N parts.
    let is_in_parts = birth.etag.contains('-');
    let remote_id = match (birth.kind, taken_over) {
        (VersionKind::DeleteMarker, Some(remote_id)) => {
            known.remove(MARKER).await?;
            remote_id
        }
        (VersionKind::DeleteMarker, None) => marker(end, known, version).await?,
        (VersionKind::Object, _) => {
            let body = match body(end, route, version, birth).await {
                Ok(body) => body,
                Err(store::Error::NoSuchVersion | store::Error::NoSuchKey) => {
                    route.dropped();
                    return Ok(());
                }
                Err(e) => return Err(e.into()),
            };
            let terms = PutOptions { object_lock: settings.object_lock, now_millis: end.clock.now_millis() };
            match body {
                Some(body) if is_in_parts => parts(end, route, known, version, &sent, birth, &terms, body).await?,
                body => {
                    let _upload = end.window.start_upload();
                    end.target.put(&sent, birth, &terms, body).await?
                }
            }
        }
    };
    let (key, born) = (version.key.clone(), birth.order.hlc.bits());
    // An upload has the tags and locks of its beginning, which may be long ago, and Ceph's gateway drops even those tags.
    // They are set again below. Until then the state is recorded as unknown, so that a crash cannot skip that step.
    let needs_update = is_in_parts && has_tags_or_locks(end, settings, version);
    let state = if needs_update { 0 } else { state(settings, version) };
    let row = Mapped { key, version_id: version.id, remote_id, born, state };
    known.set(row.clone()).await?;
    if cover_millis.is_none() {
        known.delete_duplicates(version, &row.remote_id).await?;
    }
    if needs_update {
        update(end, settings, known, version, version).await?;
    }
    Ok(())
}

/// Creates a delete marker, and returns its ID at the target.
pub(super) async fn marker(end: &End, known: &Known<'_>, version: &Version) -> Result<String, Failed> {
    if let Some(unlisted) = known.hidden_id(version.id).await? {
        return Ok(unlisted);
    }
    known.check_lease()?;
    Ok(end.target.put_marker(version).await?)
}

/// Whether the target must hold tags or locks for a version. The tag that identifies a version counts too.
fn has_tags_or_locks(end: &End, settings: &Settings, version: &Version) -> bool {
    version.tags.is_some()
        || !end.target.tags_to_send(version).is_ok_and(|tags| tags.is_empty())
        || settings.object_lock && !version.guards().is_empty()
}

/// At a target that keeps IDs, our null version replaces the target's own, which may be the only copy of its content.
async fn check_overwrites_nothing(end: &End, key: &str, birth: &Birth) -> Result<(), s3::Error> {
    match end.target.head(key, NULL).await? {
        Some(own) if own.identity.is_none() && own.etag != birth.etag => Err(s3::Error::Refused(
            "replicating this version would overwrite the target's own null version of this key; copy that version \
             elsewhere, delete it at the target with version ID null, and run `isthmus rule retry --all`"
                .into(),
        )),
        _ => Ok(()),
    }
}

/// Returns a version's data as a stream that is charged to the bandwidth limits as it is read, or `None` for an empty object.
async fn body(end: &End, route: &Route, version: &Version, birth: &Birth) -> Result<Option<Body>, store::Error> {
    if birth.size_bytes == 0 {
        return Ok(None);
    }
    if birth.size_bytes > SLICE_BYTES && end.target.streams_bodies() {
        // A deleted version is skipped, and must not fail in the middle of its request.
        let current = route.store.stat(&route.bucket, &version.key, version.id).await?;
        current.filter(Version::is_live).ok_or(store::Error::NoSuchVersion)?;
        return Ok(Some(read_in_slices(route, version, 0..birth.size_bytes)));
    }
    let body = route.store.read_version(&route.bucket, &version.key, version.id).await?;
    Ok(Some(route.limits.pace(body)))
}

/// Continues the upload recorded in the journal, or begins one. Returns the id of the resulting object. The data is that of
/// `original`, which differs from `version` if that is a cover.
async fn parts(
    end: &End,
    route: &Route,
    known: &Known<'_>,
    original: &Version,
    version: &Version,
    birth: &Birth,
    terms: &PutOptions,
    body: Body,
) -> Result<String, Failed> {
    let (upload_id, held) = if let Some(id) = upload_of(end, version).await?
        && let Some(held) = end.target.parts_of(&version.key, &id).await?
    {
        (id, held)
    } else {
        let id = end.target.begin_upload(version, birth, terms).await?;
        let recorded = end.journal.set_upload(&end.link, known.epoch(), (&version.key, version.id), Some(&id)).await;
        if let Err(e) = recorded {
            // Without a record nobody would ever finish or abort the upload.
            let _ = end.target.abort_upload(&version.key, &id).await;
            return Err(e.into());
        }
        (id, Parts::new())
    };
    let sender = PartSender { end, known, version: original, upload_id: &upload_id, held };
    let sent = if end.target.is_distant() && route.store.pieces().is_some() {
        drop(body);
        sender.in_parallel(&birth.parts, route).await?
    } else {
        sender.in_order(&birth.parts, body).await?
    };
    known.check_lease()?;
    let remote_id = end.target.end_upload(version, &upload_id, &sent).await?;
    end.journal.set_upload(&end.link, known.epoch(), (&version.key, version.id), None).await?;
    Ok(remote_id)
}

async fn upload_of(end: &End, version: &Version) -> Result<Option<String>, Failed> {
    let uploads = end.journal.uploads(&end.link).await?;
    let is_of_version = |u: &Upload| u.version_id == version.id && u.key == version.key;
    Ok(uploads.into_iter().find(is_of_version).map(|u| u.upload_id))
}

/// Aborts the incomplete multipart upload of a version that has been deleted.
pub(crate) async fn forget_upload(end: &End, known: &Known<'_>, version: &Version) -> Result<(), Failed> {
    if let Some(id) = upload_of(end, version).await? {
        known.check_lease()?;
        end.target.abort_upload(&version.key, &id).await?;
        end.journal.set_upload(&end.link, known.epoch(), (&version.key, version.id), None).await?;
    }
    Ok(())
}

/// Aborts multipart uploads from before the last restart whose version is already at the target or was deleted here. Other
/// uploads resume when their version is sent. Only uploads recorded in the journal are considered.
pub(crate) async fn abort_stale_uploads(end: &End, route: &Route) -> Result<(), Failed> {
    for Upload { key, version_id, upload_id } in end.journal.uploads(&end.link).await? {
        let version = route.store.stat(&route.bucket, &key, version_id).await?;
        let known = Known::load(end, route, &key).await?;
        let is_wanted = known.of(version_id).is_none() && version.is_some_and(|v| v.is_live());
        if !is_wanted {
            known.check_lease()?;
            end.target.abort_upload(&key, &upload_id).await?;
            end.journal.set_upload(&end.link, route.claim.epoch, (&key, version_id), None).await?;
        }
    }
    Ok(())
}

/// Aborts all incomplete multipart uploads of a removed link.
pub async fn give_up(end: &End, epoch: u64) -> Result<(), s3::Error> {
    let uploads = end.journal.uploads(&end.link).await.unwrap_or_default();
    for Upload { key, version_id, upload_id } in uploads {
        end.target.abort_upload(&key, &upload_id).await?;
        // If this fails it does not matter: everything about the link is removed from the journal next.
        let _ = end.journal.set_upload(&end.link, epoch, (&key, version_id), None).await;
    }
    Ok(())
}
