//! Saves the last known terms of every class, so that they still hold for its buckets while the class is absent.
use serde_json::json;
use storage_core::team_buckets::Classes;
use storage_object::system::document::DocumentContent;
use storage_object::{Error, Objects};

const KEY: &str = "bucket-classes";
const FIELD: &str = "classes";

pub async fn load(objects: &Objects) -> Result<Classes, Error> {
    let content = objects.system.document(KEY).await?.map(|it| it.content).unwrap_or_default();
    let classes = serde_json::from_str(content.fields.get(FIELD).map_or("{}", String::as_str));
    classes.map_err(|error| Error::Corrupt(format!("cannot decode the saved bucket classes: {error}")))
}

pub async fn save(objects: &Objects, classes: &Classes) -> Result<(), Error> {
    let fields = [(FIELD.to_owned(), json!(classes).to_string())].into();
    objects.system.put_document(KEY, &DocumentContent { fields, ..DocumentContent::default() }).await.map(drop)
}
