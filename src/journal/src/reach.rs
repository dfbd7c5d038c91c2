//! Serializes a link's backfill state (which existing versions it has replicated) as JSON. The SQL journals store it in
//! a single column because no query needs its fields. Unknown fields from a newer release are an error, because
//! ignoring them could misrepresent what has been replicated.
use super::Error;
use bytes::Bytes;
use isthmus_link::{ExistingPass, Reach, Scope, Since};
use serde::{Deserialize, Serialize};
use storage_core::feed::Cursor;

#[derive(Serialize, Deserialize)]
#[serde(deny_unknown_fields)]
struct ReachColumn {
    covered: Option<Scope>,
    #[serde(default)]
    since: Option<SinceColumn>,
    existing: Option<PassColumn>,
}

#[derive(Serialize, Deserialize)]
#[serde(deny_unknown_fields)]
struct SinceColumn {
    at: u64,
    scope: Scope,
    #[serde(default, skip_serializing_if = "Option::is_none")]
    remade: Option<u64>,
}

/// The stored form of a running backfill. Its cursors, of about a hundred bytes, become JSON arrays of numbers.
#[derive(Serialize, Deserialize)]
#[serde(deny_unknown_fields)]
struct PassColumn {
    cursor: Option<Vec<u8>>,
    until: Vec<u8>,
    except: Option<Scope>,
    #[serde(default)]
    compares: bool,
}

/// Serializes the backfill state as JSON for its database column.
pub fn to_text(reach: &Reach) -> String {
    let pass = |e: &ExistingPass| {
        let cursor = e.cursor.as_ref().map(|c| c.0.to_vec());
        PassColumn { cursor, until: e.until.0.to_vec(), except: e.except.clone(), compares: e.compares }
    };
    let since = reach.since.clone().map(|Since { at, scope, remade }| SinceColumn { at, scope, remade });
    let column = ReachColumn { covered: reach.covered.clone(), since, existing: reach.existing.as_ref().map(pass) };
    serde_json::to_string(&column).expect("the value serializes to JSON")
}

/// Parses the backfill state from its database column.
///
/// # Errors
/// [`Error::Unusable`]: the text is damaged, or a newer version wrote it.
pub fn from_text(text: &str) -> Result<Reach, Error> {
    let column: ReachColumn = serde_json::from_str(text)
        .map_err(|e| Error::Unusable(format!("invalid backfill state in column reach: {e}")))?;
    let cursor = |bytes: Vec<u8>| Cursor(Bytes::from(bytes));
    let pass = |p: PassColumn| ExistingPass {
        cursor: p.cursor.map(cursor),
        until: cursor(p.until),
        except: p.except,
        compares: p.compares,
    };
    let since = column.since.map(|SinceColumn { at, scope, remade }| Since { at, scope, remade });
    Ok(Reach { covered: column.covered, since, existing: column.existing.map(pass) })
}
