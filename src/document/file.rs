//! Reads single files of text, however people saved them.
use super::text::decode;
use std::path::Path;

/// The text of a file, without a byte order mark.
///
/// # Errors
/// A sentence that names the file.
pub fn read(file: &Path) -> Result<String, String> {
    let text = std::fs::read(file).map_err(|e| e.to_string()).and_then(decode);
    let text = text.map_err(|why| format!("read {}: {why}", file.display()))?;
    Ok(text.trim_start_matches('\u{feff}').to_owned())
}

/// A password or a key, without the white space at its end.
///
/// # Errors
/// As [`read`].
pub fn read_secret(file: &Path) -> anyhow::Result<String> {
    Ok(read(file).map_err(anyhow::Error::msg)?.trim_end().to_owned())
}
