//! The frames with which sites agree on a deciding site. Their content is defined by the store, and is encoded as JSON.
use super::Error;
use serde::de::DeserializeOwned;
use serde::{Deserialize, Serialize};
use storage_model::wire::Fields;
use storage_protocol::coordination::RoleView;

/// The maximum number of prefixes in one frame.
pub const ROLES_MAX: usize = 4_096;

/// What the sender knows about the deciding site of one prefix. The response has the receiver's view of it.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct RoleNews {
    /// The name of the sender's link.
    pub link: String,
    /// The bucket name at the receiver.
    pub bucket: String,
    pub prefix: String,
    pub view: RoleView,
}

/// The most bytes of JSON in one field. Decoded values take several times the size of their text.
const JSON_BYTES_MAX: usize = 2 << 20;

pub(super) fn put_json<T: Serialize>(fields: &mut Fields, number: u32, value: &T) {
    fields.put(number, &serde_json::to_string(value).expect("all map keys are strings"));
}

pub(super) fn take_json<T: DeserializeOwned>(fields: &mut Fields, number: u32) -> Result<Option<T>, Error> {
    let decode = |text: String| match text.len() {
        0..=JSON_BYTES_MAX => serde_json::from_str(&text).map_err(|error| Error::Malformed(error.to_string())),
        bytes => Err(Error::Malformed(format!("field {number} has {bytes} bytes of JSON"))),
    };
    fields.take::<String>(number)?.map(decode).transpose()
}

pub(super) fn need_json<T: DeserializeOwned>(fields: &mut Fields, number: u32) -> Result<T, Error> {
    take_json(fields, number)?.ok_or_else(|| storage_model::wire::Error::Missing(number).into())
}

pub(super) fn to_fields(news: &[RoleNews]) -> Fields {
    let mut fields = Fields::default();
    put_json(&mut fields, 1, &news);
    fields
}

pub(super) fn from_fields(mut fields: Fields) -> Result<Vec<RoleNews>, Error> {
    let news: Vec<RoleNews> = need_json(&mut fields, 1)?;
    if news.len() > ROLES_MAX { Err(Error::Malformed("the frame lists too many prefixes".into())) } else { Ok(news) }
}
