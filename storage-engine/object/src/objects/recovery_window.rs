//! Passes each request about recoverable data to the service that answers it.
use super::Services;
use crate::background::erase::Eraser;
use crate::background::recovery_window::{Incarnation, Request, Response};
use crate::metadata::audit::deletes::{DeleteAuthor, with_author};
use crate::{Error, Objects};
use futures::future::BoxFuture;
use storage_core::with_clones;
use storage_model::version::VersionId;

/// Executes a request about recoverable data or the ordered change feed.
pub fn execute_recovery_window(objects: &Objects, request: Request) -> BoxFuture<'_, Result<Response, Error>> {
    let Services { sets, system, buckets, tiers, writer, operations, reader, windows, feed, .. } = &*objects.0;
    Box::pin(async move {
        Ok(match request {
            Request::History(query) => Response::History(reader.history(&query).await?),
            Request::Entry { bucket, key, id } => {
                Response::Entry(reader.history_entry(&bucket, &key, VersionId::from_bytes(id)).await?)
            }
            Request::Incarnations { bucket } => {
                let is_reconciling = Box::pin(objects.refuses_reads(&bucket)).await;
                let outages = objects.coordinator.site_roles.outages(&bucket).await?;
                let all = windows.incarnations(&bucket).await?.into_iter();
                Response::Incarnations(
                    all.map(|it| Incarnation { is_reconciling, outages: outages.clone(), ..it }).collect(),
                )
            }
            Request::SettingChanges { bucket, incarnation, since_millis } => {
                Response::SettingChanges(windows.setting_changes(&bucket, &incarnation, since_millis).await?)
            }
            Request::Usage => Response::Usage(windows.usage().await?),
            Request::Revive { bucket, incarnation, as_of_millis } => {
                windows.revive(&bucket, &incarnation, as_of_millis).await.map(Response::Revive)?
            }
            Request::ReviveOwnSettings { bucket, as_of_millis } => {
                windows.revive_own_settings(&bucket, as_of_millis).await.map(Response::ReviveOwnSettings)?
            }
            Request::PeerClock { site } => Response::PeerClock(buckets.peer_clocks().await?.of(&site)),
            Request::NotePeerClock { site, since_millis, ahead_millis } => {
                buckets.note_peer_clock(&site, since_millis, ahead_millis).await.map(Response::NotePeerClock)?
            }
            Request::SetOrder { bucket, consumer, setting } => {
                Response::SetOrder(feed.set_order(&bucket, &consumer, setting).await?.bits())
            }
            Request::Changes { bucket, consumer, cursor, limit } => {
                Response::Changes(feed.ordered_changes(&bucket, &consumer, cursor.as_ref(), limit).await?)
            }
            Request::Free(request) => Response::Free(windows.free(request).await?),
            Request::Space => Response::Space(objects.space.report().await?),
            Request::FreeOld(request) => {
                Response::FreeOld(Box::pin(objects.lifecycles.free_old(writer, request)).await?)
            }
            Request::FreeWritten(request) => {
                Response::FreeWritten(with_author(DeleteAuthor::Free, Box::pin(windows.free_written(request))).await?)
            }
            Request::Deletes(query) => Response::Deletes(writer.deletes.search(&query).await?),
            Request::Removal { bucket, key, id } => {
                Response::Removal(windows.removal(&bucket, &key, VersionId::from_bytes(id)).await?)
            }
            Request::Erase(request) => {
                let publisher = &objects.publisher;
                let eraser = with_clones!(Eraser { sets, system, buckets, tiers, writer, operations, publisher });
                Response::Erase(with_author(DeleteAuthor::Erase, Box::pin(eraser.erase(request))).await?)
            }
        })
    })
}
