//! Keeps a copy of what holds replication back, such as suspensions, so that it outlives the replicator's journal.
//!
//! Each hold is one system object with a short text, which the store does not interpret. Every pool has a spare copy.
use super::system::SystemObjects;
use super::system::document::{DocumentContent, SystemDocument};
use crate::Error;
use serde::{Deserialize, Serialize};
use std::collections::BTreeMap;

/// The name of a [`Request`] in the private API.
pub const OPERATION: &str = "holds";
const PREFIX: &str = "replication-hold/";
/// The field of the system object that has the text.
const FIELD: &str = "hold";

/// The texts of holds, by name.
pub type Holds = BTreeMap<String, String>;

/// A replicator's request about its holds.
#[derive(Clone, Debug, Serialize, Deserialize)]
#[serde(rename_all = "snake_case")]
pub enum Request {
    /// Returns one hold, if it exists.
    Get { name: String },
    /// Returns the holds whose names begin with `prefix`.
    List { prefix: String },
    /// Saves a hold durably, or removes it if there is no text.
    Set { name: String, text: Option<String> },
}

/// Executes a request, and returns the holds that it has asked for.
///
/// # Errors
/// After [`Error::Unavailable`], a change may still take effect.
pub async fn execute(system: &SystemObjects, request: Request) -> Result<Holds, Error> {
    let found = match request {
        Request::Get { name } => Vec::from_iter(system.document(&format!("{PREFIX}{name}")).await?),
        Request::List { prefix } => system.documents(&format!("{PREFIX}{prefix}")).await?,
        Request::Set { name, text } => {
            let key = format!("{PREFIX}{name}");
            if let Some(text) = text {
                let content = DocumentContent { fields: [(FIELD.into(), text)].into(), ..DocumentContent::default() };
                system.put_document(&key, &content).await?;
            } else if system.document(&key).await?.is_some() {
                system.delete_key(&key).await?;
            }
            Vec::new()
        }
    };
    let hold = |mut it: SystemDocument| Some((it.key.split_off(PREFIX.len()), it.content.fields.remove(FIELD)?));
    Ok(found.into_iter().filter_map(hold).collect())
}
