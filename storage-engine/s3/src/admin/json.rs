//! Limits the memory that a client's JSON takes once it is parsed. Pure.
//!
//! A limit on the text is not enough: `{"a":0},` has 8 bytes, and becomes a tree node of about 700.

/// The most memory for the tree of one document. A policy of 384 KiB takes about 6 MiB.
const TREE_BYTES_MAX: usize = 8 << 20;
/// The most memory for each byte of an import. Real accounts and policies take 10 to 25.
const IMPORT_FACTOR_MAX: usize = 32;
/// The most that [`tree_bytes`] counts for each byte of valid JSON.
const FACTOR_MAX: usize = 150;
/// The copies of a document that exist at once while it is validated and stored.
const COPIES: usize = 3;

/// What a JSON body holds, which decides how much memory it may take.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum JsonLimit {
    /// One command or policy.
    Document,
    /// Many accounts. The limit grows with the text.
    Import,
}

/// A JSON text would take too much memory.
#[derive(Clone, Copy, Debug, thiserror::Error)]
#[error("the JSON has too many objects and values; split it into smaller documents")]
pub struct TooManyValues;

impl JsonLimit {
    /// Checks a text before it is parsed.
    ///
    /// # Errors
    /// [`TooManyValues`].
    pub fn check(self, text: &[u8]) -> Result<(), TooManyValues> {
        (tree_bytes(text) <= self.tree_bytes_max(text.len())).then_some(()).ok_or(TooManyValues)
    }

    /// Returns the memory to reserve for a request with a text of this size.
    pub(super) fn request_bytes(self, text_bytes: usize) -> u64 {
        let tree = text_bytes.saturating_mul(FACTOR_MAX).min(TREE_BYTES_MAX);
        let document = COPIES.saturating_mul(tree.saturating_add(text_bytes));
        match self {
            JsonLimit::Document => document as u64,
            JsonLimit::Import => document.max(text_bytes.saturating_mul(IMPORT_FACTOR_MAX)) as u64,
        }
    }

    fn tree_bytes_max(self, text_bytes: usize) -> usize {
        match self {
            JsonLimit::Document => TREE_BYTES_MAX,
            JsonLimit::Import => TREE_BYTES_MAX.max(text_bytes.saturating_mul(IMPORT_FACTOR_MAX)),
        }
    }
}

/// Estimates the size of a text's `serde_json::Value`, apart from the contents of its strings.
fn tree_bytes(text: &[u8]) -> usize {
    let mut bytes = text.iter();
    let mut is_in_string = false;
    let mut total = 0usize;
    while let Some(byte) = bytes.next() {
        match byte {
            b'"' => is_in_string = !is_in_string,
            b'\\' => _ = bytes.next(),
            _ if is_in_string => {}
            // An object allocates a whole B-tree node for its first field.
            b'{' if !bytes.as_slice().starts_with(b"}") => total += 640,
            b'[' => total += 128,
            b',' => total += 64,
            b':' => total += 32,
            _ => {}
        }
    }
    total
}
