//! Serializes a link's [`DeleteHold`] as JSON. The SQL journals store it in the single column `brake`, because no query needs
//! its fields.
use super::Error;
use isthmus_link::DeleteHold;

/// Serializes a hold for its database column.
pub fn to_text(hold: &DeleteHold) -> String {
    serde_json::to_string(hold).expect("the value serializes to JSON")
}

/// Parses a hold from its database column.
///
/// # Errors
/// [`Error::Unusable`]: the text is damaged.
pub fn from_text(text: &str) -> Result<DeleteHold, Error> {
    serde_json::from_str(text).map_err(|e| Error::Unusable(format!("invalid state of a link's deletes: {e}")))
}
