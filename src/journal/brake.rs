//! The state of a link's brake as JSON text: all SQL journals store it in one column, because no query looks inside.
use super::Error;
use crate::link::BrakeState;

/// Encodes the state for the column.
pub fn to_text(brake: &BrakeState) -> String {
    serde_json::to_string(brake).expect("the value serializes to JSON")
}

/// Decodes the column.
///
/// # Errors
/// [`Error::Unusable`]: the text is damaged.
pub fn from_text(text: &str) -> Result<BrakeState, Error> {
    serde_json::from_str(text).map_err(|e| Error::Unusable(format!("invalid brake state: {e}")))
}
