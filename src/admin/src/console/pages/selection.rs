//! The objects and folders that a user has selected in a listing, and how they are deleted and undeleted.
use super::{Reply, Visit, listing, object};
use crate::console::client::object_path;
use crate::console::error::{Error, Result};
use crate::console::params::{Params, url};
use axum::response::IntoResponse;
use futures::future::join_all;
use hyper::{Method, StatusCode};
use isthmus_support::words::{count, printable};
use serde_json::json;
use std::collections::BTreeSet;
use storage_core::percent::decode_query;

/// The number of keys that are listed at once, and that one request of the script deletes.
pub const BATCH_KEYS: usize = 250;
/// The number of requests that are sent to the store at once.
pub const PARALLEL_REQUESTS: usize = 8;

#[derive(PartialEq, Eq, PartialOrd, Ord)]
enum Kind {
    Object,
    Folder,
}

/// Keys and prefixes, in the order of a listing.
pub struct Selection(BTreeSet<(String, Kind)>);

impl Selection {
    /// Selects everything in a folder. The empty prefix selects the whole bucket.
    pub fn of_folder(prefix: &str) -> Selection {
        Selection(BTreeSet::from([(prefix.to_owned(), Kind::Folder)]))
    }

    /// Reads the percent-encoded fields `selected` and `folder`.
    pub fn of_form(params: &Params) -> Result<Selection> {
        let objects = params.all("selected").into_iter().map(|encoded| (encoded, Kind::Object));
        let folders = params.all("folder").into_iter().map(|encoded| (encoded, Kind::Folder));
        let mut selected = BTreeSet::new();
        for (encoded, kind) in objects.chain(folders) {
            let name = decode_query(&encoded).unwrap_or_default();
            if name.is_empty() || kind == Kind::Folder && !name.ends_with('/') {
                return Err(Error::invalid("The selection has an empty name, or a folder without a final slash."));
            }
            selected.insert((name, kind));
        }
        if selected.is_empty() {
            return Err(Error::invalid("Select at least one object or folder."));
        }
        Ok(Selection(selected))
    }

    /// Returns the selected keys that follow `after`, in order. Only the last batch has fewer than [`BATCH_KEYS`].
    /// A folder stands for its current objects, or for the `deleted` ones.
    pub async fn batch(&self, visit: &Visit<'_>, after: &str, deleted: bool) -> Result<Vec<String>> {
        let mut keys: Vec<String> = Vec::new();
        for (name, kind) in &self.0 {
            let last = keys.last().map_or(after, String::as_str);
            let is_ahead = name.as_str() > last;
            match kind {
                Kind::Object if is_ahead => keys.push(name.clone()),
                Kind::Folder if is_ahead || last.starts_with(name.as_str()) => {
                    let listed = listing::keys_below(visit, name, last, BATCH_KEYS - keys.len(), deleted).await?;
                    keys.extend(listed);
                }
                _ => {}
            }
            if keys.len() >= BATCH_KEYS {
                break;
            }
        }
        Ok(keys)
    }
}

/// Deletes or undeletes the selection, and keeps all versions. The script gets the status 202 after each batch, and continues with
/// the fields of that answer. It can thus show the progress, and a large folder does not reach a proxy's timeout.
pub async fn apply(visit: &Visit<'_>) -> Result<Reply> {
    let undelete = visit.params.has("undelete");
    let verb = if undelete { "Restored" } else { "Deleted" };
    let stopped = |done: u64, at: &str, error: Error| {
        let message = format!("{verb} {}, and stopped at {}. {}", count(done, "object"), printable(at), error.message);
        Error { message, ..error }
    };
    let selection = Selection::of_form(&visit.params)?;
    let mut after = visit.params.text("after").to_owned();
    let mut done = visit.params.number("done")?.unwrap_or(0);
    loop {
        let keys = selection.batch(visit, &after, undelete).await;
        let keys = keys.map_err(|error| stopped(done, "listing a folder", error))?;
        for group in keys.chunks(PARALLEL_REQUESTS) {
            let changes = Vec::from_iter(group.iter().map(|key| change(visit, key, undelete)));
            let results = join_all(changes).await;
            done = done.saturating_add(results.iter().flatten().sum());
            for (key, result) in group.iter().zip(results) {
                result.map_err(|error| stopped(done, key, error))?;
            }
        }
        let Some(last) = keys.get(BATCH_KEYS - 1) else { break };
        after.clone_from(last);
        if visit.is_scripted() {
            let text = format!("{verb} {} so far.", count(done, "object"));
            let progress = json!({ "text": text, "fields": { "after": after, "done": done } });
            return Ok(Reply::Raw((StatusCode::ACCEPTED, axum::Json(progress)).into_response()));
        }
    }
    let back = url("/browse", &[("bucket", visit.bucket()), ("prefix", visit.params.text("prefix"))]);
    Ok(Reply::done(back, format!("{verb} {}.", count(done, "object"))))
}

/// Deletes or undeletes one key, and returns the number of objects that were changed.
async fn change(visit: &Visit<'_>, key: &str, undelete: bool) -> Result<u64> {
    if !undelete {
        return visit.client.send_with_retries(Method::DELETE, &object_path(visit.bucket(), key)?).await.map(|_| 1);
    }
    let Some(version) = listing::deleted_version(visit, key).await? else { return Ok(0) };
    object::make_current(visit, key, &version).await.map(|()| 1)
}
