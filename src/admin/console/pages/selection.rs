//! The objects and folders that a user has selected in a listing, and their deletion.
use super::{Reply, Visit, listing};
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
    pub async fn batch(&self, visit: &Visit<'_>, after: &str) -> Result<Vec<String>> {
        let mut keys: Vec<String> = Vec::new();
        for (name, kind) in &self.0 {
            let last = keys.last().map_or(after, String::as_str);
            let is_ahead = name.as_str() > last;
            match kind {
                Kind::Object if is_ahead => keys.push(name.clone()),
                Kind::Folder if is_ahead || last.starts_with(name.as_str()) => {
                    let listed = listing::keys_below(visit, name, last, BATCH_KEYS - keys.len()).await?;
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

/// Deletes the selection, and keeps earlier versions. The script gets the status 202 after each batch, and continues with
/// the fields of that answer. It can thus show the progress, and a large folder does not reach a proxy's timeout.
pub async fn delete(visit: &Visit<'_>) -> Result<Reply> {
    let selection = Selection::of_form(&visit.params)?;
    let mut after = visit.params.text("after").to_owned();
    let mut done = visit.params.number("done")?.unwrap_or(0);
    loop {
        let keys = selection.batch(visit, &after).await.map_err(|error| stopped(done, "listing a folder", error))?;
        for group in keys.chunks(PARALLEL_REQUESTS) {
            let deletes = Vec::from_iter(group.iter().map(|key| delete_object(visit, key)));
            let results = join_all(deletes).await;
            done = done.saturating_add(results.iter().flatten().count() as u64);
            for (key, result) in group.iter().zip(results) {
                result.map_err(|error| stopped(done, key, error))?;
            }
        }
        let Some(last) = keys.get(BATCH_KEYS - 1) else { break };
        after.clone_from(last);
        if visit.is_scripted() {
            let text = format!("Deleted {} so far.", count(done, "object"));
            let progress = json!({ "text": text, "fields": { "after": after, "done": done } });
            return Ok(Reply::Raw((StatusCode::ACCEPTED, axum::Json(progress)).into_response()));
        }
    }
    let back = url("/browse", &[("bucket", visit.bucket()), ("prefix", visit.params.text("prefix"))]);
    Ok(Reply::done(back, format!("Deleted {}.", count(done, "object"))))
}

async fn delete_object(visit: &Visit<'_>, key: &str) -> Result<()> {
    visit.client.send_with_retries(Method::DELETE, &object_path(visit.bucket(), key)?).await.map(drop)
}

fn stopped(done: u64, at: &str, error: Error) -> Error {
    let message = format!("Deleted {}, and stopped at {}. {}", count(done, "object"), printable(at), error.message);
    Error { message, ..error }
}
